"""Reads change feeds, without I/O.

Work that takes several commands is a *plan*: a generator that yields an `Operation`, and is sent
its result or thrown its `ClerkError`. A thread, a task and the simulator drive the same plans. A
plan that fails or is dropped loses no change: the next one continues at the same position.
"""
