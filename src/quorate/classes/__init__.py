"""Turns an ordinary typed class into a state machine. Nothing here does I/O.

A user derives from `replicated.Replicated`, puts `marks` on its methods, and reads the time from
its `context`. `definition` reads and checks the class, and `versions` compares it with the stored
data. On each node the `host` turns calls into bytes, the `machine` executes them, and `replies`
carries their results back. `values` encodes arguments, results and the state.
"""
