"""Lua 5.1, closed off from Python and the machine, with the same result on every node.

A script has one budget. A hook counts its instructions, and those of the libraries. Where one
instruction may do much work, allocate, or depend on the machine, `instrumentation` puts the call of
a guard before it. All memory is paid for from the budget, so the allocator never decides anything.

The place at which a script meets its limit follows from each instruction of the `.lua` files. Any
change to their code, or to a price, therefore needs a new level.
"""
