"""`quorate import --check`: predicts whether a migration will work, and changes nothing.

`migration` runs the check and compares the results with the cluster's limits. `server` checks what
a source says about itself. `census` examines the keys, which it reads through `reading` and sizes
in a `scratch` state machine. `peak` estimates how large the data has been. `nodes` finds the memory
and options that the keys need. All of them write to one `report`.
"""
