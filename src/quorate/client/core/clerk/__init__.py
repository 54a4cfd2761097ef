"""The logic behind `Clerk` and `AsyncClerk`, without I/O.

Start with the module `core`, which tracks the calls. `client.core.engine` decides which node
receives them, and `writes` ensures that each write is executed at most once.
"""
