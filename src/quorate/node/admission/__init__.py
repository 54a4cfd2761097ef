"""Decides when a request starts, how long it waits, and when it is given up.

A new rule about overload, stalls or timeouts belongs in `verdicts`, whose functions only decide.
They know the client from `patience`, and the node from `condition`. `admission` and `timeouts`
carry out the verdicts. `slow_writes` and `slow_gate` limit the writes that may take long.
"""
