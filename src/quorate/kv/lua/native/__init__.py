"""Optional, faster C implementations (*twins*) of some functions in the `.lua` files.

They are used since level 7. The Lua code defines the results, errors and prices. A script cannot
tell which implementation ran, so a cluster may mix nodes with and without the C code. The C code
uses the Lua interpreter bundled with lupa (`lua_api.h`).
"""
