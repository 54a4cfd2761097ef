"""Lua 5.1, closed off from Python and the machine, with the same result on every node.

A script has a budget of work. Where one instruction may do much work, allocate, or depend on the
machine, `instrumentation` puts the call of a guard before it. Memory is counted too (`memory.lua`),
so the allocator never decides anything. Each level has a state of Lua of its own, and `host.Rules`
names the files that differ.

At levels 6 and 7 a hook counts all instructions, including those of the `.lua` files, so their code
is frozen. From level 8 on a script counts its own instructions (`counting`), and a library pays by
formula. In a shared file, the lines that begin with `--|` are code only from level 8 on.
docs/internals/levels.md says what may change without a level.

The `.lua` files are in `core/` (values, tables, guards), `libraries/`, `interface/` (the table
`redis`, and a run) and `limits/` (what each level counts). A file with a name that ends in `6` is
loaded only at level 6.

JSON and MessagePack are priced by formula from level 7 on (`limits/priced_calls.lua`), and optional
C converts the usual documents (`native/`). From level 8 on it also has calls and guards.
"""
