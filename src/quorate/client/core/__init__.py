"""The logic of the Python clients, without I/O. `client.drivers` supplies sockets and a clock.

- `engine` finds a working node and fails over. All other parts build on it.
- `clerk` implements the calls of `Clerk` and `AsyncClerk`.
- `pipelines` implements Redis connections, for `quorate.Redis` and the proxy.
- `coordination` implements locks, and `feeds` reads change feeds.
"""
