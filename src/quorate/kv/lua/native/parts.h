/* Each of these adds its functions to the table on top of the stack, which becomes
 * `sandbox.native`. The table `sandbox` is at index 1.
 */
#pragma once

#include "lua_api.h"

void add_blocks(lua_State *L);
void add_codecs(lua_State *L);
void add_crossing(lua_State *L);
