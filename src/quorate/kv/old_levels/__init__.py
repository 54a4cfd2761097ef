"""Behaviour specific to feature levels 1 to 6. These are released, so results must not change.

This code is needed because old log entries keep their meaning, and a cluster stays at its level
until an operator raises it. A new command never needs anything here: it does not exist at these
levels, and it counts its work with `Context.spend`.

- `level1`: the snapshot format of level 1.
- `caps`: per-command limits, since replaced by the general work limit.
- `prices`: work that individual commands counted differently.
- `memory_usage`: the reply to `MEMORY USAGE` before level 5.
- `transactions`: a transaction's budget, and its frozen cost table.
- `scripts`, `script_prices`: a script's budget at level 6, and its frozen cost table.

The Lua sandbox is a lower layer, so its own rules for old levels are in `kv/lua/host.py` and
`kv/lua/frozen/`.
"""
