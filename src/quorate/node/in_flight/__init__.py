"""Gets each request that has begun executed exactly once, or answers it with an honest error.

`in_flight` passes a plain write to `own_session`, and a write that its client has numbered to
`session_requests`. Both retry with the same number, which `replica.sessions` executes only once.
This package never imports `admission`: it stays correct whenever a request is given up.
"""
