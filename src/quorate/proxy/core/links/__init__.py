"""Takes requests to the cluster, over the links that the proxy's header describes.

`execution` runs a client's current command, and `waiters` coordinates the blocked clients.
`late_messages` publishes what an outage has held up.
"""
