"""The client-side logic of locks, semaphores and elections, without I/O.

The state of a lock is stored in keys, which the script `lock.lua` updates. `scripts` builds the
calls to that script, `contender` holds the state of one attempt to acquire a lock, and `keeper`
decides when to acquire, renew and release.
"""
