"""The methods on collections, defined once for both Clerks and their transactions.

A *handle* names a key. Its methods only build operations. Its *mode* executes them: at once, in a
coroutine, or as a part of a transaction. The decorators in `methods` join the two, and tell a type
checker what a method returns in each mode.
"""
