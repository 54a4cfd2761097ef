"""Lua scripts and functions as commands. The interpreter and its sandbox are in `kv.lua`."""
