"""Turns an ordinary typed class into a state machine. Nothing here does I/O.

A user derives from `replicated.Replicated` and puts `marks` on its methods. `definition` reads and
checks the class. On each node a `host.ClassHost` turns calls into bytes and replies into results,
and a `machine.ClassMachine` gives the committed calls to the `executor`. `values` encodes
arguments, results and the state.
"""
