"""The proxy's logic, without I/O.

`proxy` accepts clients. Start reading at `client`, which implements a client's life cycle and
connects its parts: `input`, `output` and the limit on these `buffers`, the connection's `context`
and `open_transaction`, the `grouping` of commands, the timeouts of its `pipeline`, the `execution`
of its current command, its `client_links`, and the `invalidations` for its cache. A part's state
changes only in its own methods.

`commands` decides how each command is executed, with the help of `writes`, `transactions`,
`blocking`, `logins`, `client_commands`, `pool_checks`, `caches`, `asking` and `rejections`.
Requests reach the nodes through `links`, `checks` and `pinned`. `waiters`, `undelivered` and the
rules for `jobs` are shared by all clients. The `journal` records the takes in flight, for the next
proxy's `recovery`.
"""
