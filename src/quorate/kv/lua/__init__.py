"""A deterministic Lua 5.1 sandbox, isolated from Python and the operating system.

Every node runs every script, so results and limits must be the same everywhere. A script has a work
budget, counted in *units*; an operation's *price* is the number of units charged for it. Where a
single instruction may do much work, allocate memory or depend on the platform, `instrumentation`
inserts a call to a *guard* function before it. Memory is counted too (`memory.lua`), so no result
depends on the allocator. Each feature level has its own Lua state, and `host.Rules` lists the files
that differ between levels.

A script cannot pause while Lua grows a table, copies a string or compiles source text. That blocks
the node for about 0.1 s with a table of half a million keys, a million strings, a string of 50 MB
or 1 MB of source text.

At levels 6 and 7 a hook counts all instructions, including those in our `.lua` files, so their code
must not change. Since level 8 a script counts its own instructions (`counting`), and library calls
are priced by formula. A local variable named `holding` only declares a value as counted memory
(`limits/stacks.lua`).

Levels 6 and 7 load a file from `frozen/` if it is there, and otherwise share the current file.
Before you edit a shared file, even a comment, copy it there (docs/internals/changing.md#scripts).

The `.lua` files are in `core/` (values, tables, guards), `libraries/`, `interface/` (the `redis`
table, and running a script) and `limits/` (what each level counts). A file whose name ends in `6`
is loaded only at level 6.

Since level 7, JSON and MessagePack are priced by formula (`limits/priced_calls.lua`), and optional
C code converts typical documents (`native/`). Since level 8, the C code also implements calls and
guards.
"""
