"""Optional twins in C of some functions of the `.lua` files, from level 7 on.

The Lua defines results, errors and prices. A script cannot tell whether C has done the work, so the
nodes of a cluster may differ in that. The C runs on the Lua that lupa contains (`lua_api.h`).
"""
