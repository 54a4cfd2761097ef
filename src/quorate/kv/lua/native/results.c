/* The twin of `flatten` in `interface/results.lua`, for short results made of plain arrays. */
#include "twins.h"

enum { ITEM_UNITS = 60, TAGGED_UNITS = 250 }; /* `interface/results.lua`, like the next two */
enum { PART_ITEMS = 64, PART_UNITS = 1000 };
enum { ITEM_BYTES = 56, SMALL_BYTES = 65536 };
enum { USUAL_LENGTH = 32 };
enum { MAX_DEPTH = 8 };   /* each level takes one of the 20 stack slots that Lua grants */
enum { VALUE = 1, LIST }; /* stack positions */

typedef struct {
    lua_State *L;
    int length;
    size_t text_bytes;
    double units;
} Result;

static bool write_value(Result *result, int depth);

/* Moves the value on top of the stack to the list. Returns whether the result is still short. */
static bool append(Result *result) {
    lua_rawseti(result->L, LIST, ++result->length);
    return (size_t)result->length * ITEM_BYTES + result->text_bytes <= SMALL_BYTES;
}

/* Whether the table on top of the stack may be another kind of reply than an array. */
static bool may_have_field(lua_State *L) {
    static const char *const FIELDS[] = {
        "err", "ok", "double", "big_number", "verbatim_string", "map", "set",
    };
    if (lua_getmetatable(L, -1)) return true;
    for (size_t index = 0; index < sizeof FIELDS / sizeof *FIELDS; index++) {
        lua_getfield(L, -1, FIELDS[index]);
        if (lua_toboolean(L, -1)) return true;
        lua_pop(L, 1);
    }
    return false;
}

static bool uses_resp_3(lua_State *L) {
    lua_getfield(L, SANDBOX, "run");
    lua_getfield(L, -1, "resp");
    bool is_used = lua_tonumber(L, -1) == 3;
    lua_pop(L, 2);
    return is_used;
}

static bool write_array(Result *result, int depth) {
    lua_State *L = result->L;
    bool is_long = lua_objlen(L, -1) > SMALL_BYTES / ITEM_BYTES; /* saves a futile attempt */
    if (is_long || depth > MAX_DEPTH || may_have_field(L)) return false;
    lua_pushboolean(L, true);
    append(result);
    lua_pushlstring(L, "array", sizeof "array" - 1);
    append(result);
    lua_pushnumber(L, 0);
    if (!append(result)) return false;
    int place = result->length, count = 0;
    for (lua_rawgeti(L, -1, 1); lua_type(L, -1) != LUA_TNIL; lua_rawgeti(L, -1, ++count + 1)) {
        if (!write_value(result, depth)) return false;
    }
    lua_pushnumber(L, count);
    lua_rawseti(L, LIST, place);
    lua_pop(L, 2);
    result->units += TAGGED_UNITS + ITEM_UNITS * count + PART_UNITS * (count / PART_ITEMS);
    return true;
}

/* Writes and pops the value on top of the stack. Returns false if the original must do the work. */
static bool write_value(Result *result, int depth) {
    lua_State *L = result->L;
    switch (lua_type(L, -1)) {
    case LUA_TTABLE:
        return write_array(result, depth + 1);
    case LUA_TSTRING:
        result->text_bytes += lua_objlen(L, -1);
        return append(result);
    case LUA_TNUMBER:
        return append(result);
    case LUA_TBOOLEAN:
        return !lua_toboolean(L, -1) && !uses_resp_3(L) && append(result);
    default:
        return false;
    }
}

int twin_flatten(lua_State *L) {
    int type = lua_type(L, VALUE);
    if (type != LUA_TTABLE && type != LUA_TSTRING) return call_original(L);
    Result result = {.L = L};
    lua_createtable(L, type == LUA_TTABLE ? USUAL_LENGTH : 1, 0);
    lua_pushvalue(L, VALUE);
    if (write_value(&result, 0)
        && try_charge(L, result.units + (double)result.text_bytes / BYTES_PER_UNIT)) {
        return 1;
    }
    lua_settop(L, VALUE);
    return call_original(L);
}
