"""The Clerk without I/O.

Begin with `core`, which tracks the calls. `core.engine` decides which node they are sent to;
`writes` makes sure that each write is executed at most once.
"""
