"""The Clerk without I/O.

Begin with `core`, which tracks the calls. `connections` decides which node they are sent to;
`writes` makes sure that each write is executed at most once.
"""
