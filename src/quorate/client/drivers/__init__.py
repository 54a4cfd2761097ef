"""The drivers, which give the I/O-free cores in `client.core` real sockets and a clock.

`blocking` is for threads, and `asynchronous` is for asyncio. Both can run any core, and share their
socket handling in `sockets`. The proxy needs no coroutines, and uses `event_loop` directly.
"""
