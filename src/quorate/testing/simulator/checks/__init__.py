"""What must hold in a simulated run: invariants, and the histories of its clients.

A request takes time to reach a node. So a call that begins in the microsecond in which another has
ended comes after it: the checks compare with `ended <= begun`.
"""
