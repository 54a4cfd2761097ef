"""The logic of a Redis connection that survives node failures, without I/O.

`quorate.Redis`, the proxy and a Clerk's waiting calls use this package.

- `client_state` turns an application's commands into `requests`. `waiting` does the same for
  blocking commands.
- A `caller` represents one application connection, and passes each request to a link.
- A `link` is the core that delivers requests to the cluster and retries them safely. Under
  `overload`, it rejects the writes that would time out.
- `subscriber` is the core for a pub/sub connection, on which a node pushes messages.
"""
