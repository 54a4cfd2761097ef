"""The proxy's logic, without I/O.

`proxy` accepts clients. Start reading at `client`, which implements a client's life cycle and
connects its parts: `input`, `output`, the timeouts of its `pipeline`, the `execution` of its
current command, and its `client_links`.

`commands` decides how each command is executed, with the help of `grouping`, `writes`,
`transactions`, `blocking`, `logins`, `client_commands` and `asking`. Requests reach the nodes
through `links`, `checks` and `pinned`. `waiters` and `undelivered` are shared by all clients.
"""
