"""The proxy without I/O.

`proxy` accepts clients. A `client` buffers its bytes, and has `commands` turn them into requests,
with `transactions`, `logins` and `client_commands`. `links` and `pinned` deliver the requests.
"""
