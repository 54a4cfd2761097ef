"""What must hold in a simulated run with any workload: after each event, and at the end.

A request takes time to reach a node. So a call that begins in the microsecond in which another has
ended comes after it: all checks, also those of the workloads, compare with `ended <= begun`.
"""
