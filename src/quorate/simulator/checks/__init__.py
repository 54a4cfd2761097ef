"""The checks that apply to every workload, either after each event or at the end of a run.

A request takes time to reach a node. So if one call starts in the same microsecond in which another
ends, it is ordered after the other. All checks, including those in the workloads, therefore compare
with `ended <= begun`.
"""
