"""Clients that wait for an element. They are local to their node, and write nothing while idle.

`clients` handles a call from its arrival to its reply. It uses `probes` to see what the node's
state holds, `queues` for the order of waiters, `turns` for the share of this node, `batch` for the
pushes that are about to be submitted, and `attempts` for the writes. Many readers of one stream
share a read index (`read_groups`) and a reply (`shared_replies`).
"""
