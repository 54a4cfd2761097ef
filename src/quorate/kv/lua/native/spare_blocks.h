#pragma once

#include "lua_api.h"

/* Replaces the allocator of a Lua state until the state is closed. */
void reuse_spare_blocks(lua_State *L);
