"""Nodes that run inside an application and replicate one of its classes or state machines.

The application starts and stops a node (`nodes`, `replicated_machine`) and makes calls through the
node's `handle`. The `link` passes the calls to `node.features.local_calls`, which is responsible
for ordering and retries. The `runner` runs the same life cycle that a server uses.

A process without a node calls the class through a `client`, which sends the `call_commands` to a
node.
"""
