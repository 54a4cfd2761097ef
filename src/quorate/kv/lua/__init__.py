"""Lua 5.1, closed off from Python and the machine, with the same result on every node.

A script has a budget of work. A hook counts its instructions, including those of the libraries.
Where one instruction may do much work, allocate, or depend on the machine, `instrumentation` puts
the call of a guard before it. Memory is counted too (`memory.lua`), so the allocator never decides
anything.

The place at which a script meets its limit follows from each instruction of the `.lua` files. Any
change to their code, or to a price, therefore needs a new level. Each level has a state of Lua of
its own, and `host.Rules` names the files that differ.

The `.lua` files are in `core/` (values, tables, guards), `libraries/`, `interface/` (the table
`redis`, and a run) and `limits/` (what each level counts). A file with a name that ends in `6` is
loaded only at level 6.

JSON and MessagePack are priced by formula from level 7 on (`limits/priced_calls.lua`), and optional
C converts the usual documents (`native/`).
"""
