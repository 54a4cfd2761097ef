"""The proxy without I/O.

`proxy` accepts clients. Start reading at `client`, which has a client's life cycle and joins its
parts: `input`, `output`, the timeouts of its `pipeline`, the `execution` of its current command,
and its `client_links`.

`commands` decides how each command is executed, with the help of `writes`, `transactions`,
`blocking`, `logins`, `client_commands` and `asking`. Requests reach the nodes through `links`,
`checks` and `pinned`. `waiters` and `undelivered` work for all clients together.
"""
