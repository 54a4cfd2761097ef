"""The rules that only feature levels 1 to 6 have. These are released, so no result here changes.

Old entries keep their meaning, and a cluster keeps its level until an operator raises it. Nothing
is ever added here for a new command: it exists only from its own level on, and counts its work
with `Context.spend`.

- `level1`: the snapshots of level 1.
- `caps`: the refusals of single commands, which the ceiling on work has replaced.
- `prices`: work that single commands counted in another way.
- `memory_usage`: the reply of `MEMORY USAGE` before level 5.
- `transactions`: the budget of a transaction, and its closed price list.
- `scripts`, `script_prices`: the budget of a script at level 6, and its closed price list.
"""
