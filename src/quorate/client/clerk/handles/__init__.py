"""The methods on collections, defined once for both Clerks and their transactions.

A *handle*, such as the result of `clerk.list("jobs")`, refers to one key. Its methods only build
operations. The handle's *mode* executes those operations: immediately, in a coroutine, or as part
of a transaction. The decorators in `methods` connect each method to the mode, and tell a type
checker what the method returns in each mode.
"""
