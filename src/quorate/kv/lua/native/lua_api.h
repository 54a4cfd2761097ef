/* The part of Lua 5.1's C API that this extension uses (Lua 5.1 Reference Manual, §3).
 *
 * lupa contains Lua but not its headers. The functions are pointers, which `bind` looks up in
 * lupa's library. Linking by name would need that library's symbols to be global, and they would
 * then replace those of any other Lua in the process.
 */
#pragma once

#include <stddef.h>

typedef struct lua_State lua_State;
typedef int (*lua_CFunction)(lua_State *);
typedef void *(*lua_Alloc)(void *state, void *block, size_t old_size, size_t size);

enum {
    LUA_TNONE = -1,
    LUA_TNIL,
    LUA_TBOOLEAN,
    LUA_TLIGHTUSERDATA,
    LUA_TNUMBER,
    LUA_TSTRING,
    LUA_TTABLE,
    LUA_TFUNCTION,
    LUA_TUSERDATA,
    LUA_TTHREAD,
};

enum { LUA_MULTRET = -1, LUA_REGISTRYINDEX = -10000 };

#define lua_upvalueindex(position) (-10002 - (position))
#define lua_pop(L, count) lua_settop(L, -(count) - 1)

#define FOR_EACH_LUA_FUNCTION(F)                                          \
    F(int, luaL_ref, (lua_State *, int index))                            \
    F(void, lua_call, (lua_State *, int arguments, int results))          \
    F(int, lua_checkstack, (lua_State *, int slots))                      \
    F(void, lua_createtable, (lua_State *, int items, int fields))        \
    F(int, lua_error, (lua_State *))                                      \
    F(lua_Alloc, lua_getallocf, (lua_State *, void **state))              \
    F(void, lua_getfield, (lua_State *, int index, const char *name))     \
    F(int, lua_getmetatable, (lua_State *, int index))                    \
    F(int, lua_gettop, (lua_State *))                                     \
    F(const char *, lua_getupvalue, (lua_State *, int index, int number)) \
    F(void, lua_insert, (lua_State *, int index))                         \
    F(int, lua_isnumber, (lua_State *, int index))                        \
    F(lua_State *, lua_newthread, (lua_State *))                          \
    F(void *, lua_newuserdata, (lua_State *, size_t size))                \
    F(int, lua_next, (lua_State *, int index))                            \
    F(size_t, lua_objlen, (lua_State *, int index))                       \
    F(int, lua_pcall, (lua_State *, int arguments, int results, int))     \
    F(void, lua_pushboolean, (lua_State *, int value))                    \
    F(void, lua_pushcclosure, (lua_State *, lua_CFunction, int upvalues)) \
    F(void, lua_pushlightuserdata, (lua_State *, void *))                 \
    F(void, lua_pushlstring, (lua_State *, const char *, size_t size))    \
    F(void, lua_pushnil, (lua_State *))                                   \
    F(void, lua_pushnumber, (lua_State *, double value))                  \
    F(void, lua_pushvalue, (lua_State *, int index))                      \
    F(int, lua_rawequal, (lua_State *, int one, int other))               \
    F(void, lua_rawget, (lua_State *, int index))                         \
    F(void, lua_rawgeti, (lua_State *, int index, int key))               \
    F(void, lua_rawset, (lua_State *, int index))                         \
    F(void, lua_rawseti, (lua_State *, int index, int key))               \
    F(void, lua_replace, (lua_State *, int index))                        \
    F(void, lua_setallocf, (lua_State *, lua_Alloc, void *state))         \
    F(void, lua_setfield, (lua_State *, int index, const char *name))     \
    F(int, lua_setmetatable, (lua_State *, int index))                    \
    F(void, lua_settop, (lua_State *, int index))                         \
    F(const char *, lua_setupvalue, (lua_State *, int index, int number)) \
    F(int, lua_toboolean, (lua_State *, int index))                       \
    F(const char *, lua_tolstring, (lua_State *, int index, size_t *))    \
    F(double, lua_tonumber, (lua_State *, int index))                     \
    F(void *, lua_touserdata, (lua_State *, int index))                   \
    F(int, lua_type, (lua_State *, int index))

#define DECLARE(result, name, parameters) extern result(*name) parameters;
FOR_EACH_LUA_FUNCTION(DECLARE)
#undef DECLARE
