"""The logic of a Redis connection that survives node failures, without I/O.

`quorate.Redis`, the proxy and a Clerk's waiting calls use this package.

- `client_state` turns an application's commands into `requests`. `waiting` does the same for
  blocking commands.
- A `caller` represents one application connection, and passes each request to a link.
- A `link` is the core that delivers requests, which pass through `stages`. Its `queues` decide when
  a write starts or is rejected, and its `batches` get the write executed exactly once.
- `subscriber` is the core for a pub/sub connection, on which a node pushes messages. Its
  `subscriptions` resume on another node; the proxy uses that module too.
"""
