"""Turns an ordinary typed Python class into a state machine. This package does no I/O.

A user subclasses `replicated.Replicated`, decorates methods with `marks.command` or `marks.query`,
and reads the time from the `context`. `definition` inspects and validates the class, and `versions`
checks that it is compatible with the stored data.

On each node, the `host` encodes calls, the `machine` executes them, and `replies` encodes their
outcomes. `values` serializes arguments, results and the state. `quorate.embedded` runs the node.
"""
