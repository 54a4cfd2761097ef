/* Exposes the JSON and MessagePack conversions as Lua functions, and tracks their price. */
#include "codecs.h"

/* Lua stack slots: each open table needs one for itself, one for a key and one for its copy. */
enum { SLOTS_PER_DEPTH = 3, SPARE_SLOTS = 8 };

/* Each Lua state has one workspace, which is the twins' first upvalue. */
typedef struct {
    Prices prices;
    char buffer[MAX_DOCUMENT_BYTES];
} Workspace;

bool open_document(Conversion *c) {
    size_t size;
    c->at = (const unsigned char *)lua_tolstring(c->L, INPUT, &size);
    if (!c->at || size > MAX_DOCUMENT_BYTES) return false;
    c->end = c->at + size;
    return true;
}

/* Moves the value on top of the stack to the list `CHARGES`. */
static void add_to_charges(Conversion *c) {
    if (c->charge_count == 0) {
        lua_createtable(c->L, 4, 0);
        lua_replace(c->L, CHARGES);
    }
    lua_rawseti(c->L, CHARGES, ++c->charge_count);
}

void defer_charge(Conversion *c, double units) {
    lua_pushnumber(c->L, units);
    add_to_charges(c);
}

bool push_new_string(Conversion *c, const void *bytes, size_t size) {
    lua_pushlstring(c->L, bytes, size);
    if (size < c->prices->HASHED_BYTES) return true;
    lua_pushvalue(c->L, -1);
    add_to_charges(c);
    return pay(c, c->prices->LONG_STRING_BYTE * size);
}

bool has_free_traversal(lua_State *L) {
    lua_pushvalue(L, -1);
    lua_rawget(L, REMOVED);
    double removals = lua_tonumber(L, -1); /* 0 for nil */
    lua_pop(L, 1);
    return removals <= lua_tonumber(L, FREE_REMOVALS);
}

bool measure_table(Conversion *c, Shape *shape) {
    lua_State *L = c->L;
    if (!has_free_traversal(L)) return false;
    const int max_count = c->prices->INSTALMENT / c->prices->ITEM;
    int count = 0, highest = 0;
    bool has_other_keys = false;
    for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1)) {
        if (++count > max_count) return false;
        double key = lua_type(L, -2) == LUA_TNUMBER ? lua_tonumber(L, -2) : 0;
        if (key < 1 || key > max_count || key != (int)key) {
            has_other_keys = true;
        } else if (key > highest) {
            highest = key;
        }
    }
    *shape = (Shape){.count = count, .is_list = !has_other_keys && highest == count};
    return true;
}

/* Returns to Lua the price, the result and `CHARGES`, or nothing if the twin declines. */
static int run(lua_State *L, bool (*twin)(Conversion *)) {
    Workspace *workspace = lua_touserdata(L, lua_upvalueindex(1));
    Conversion c = {.L = L, .prices = &workspace->prices, .buffer = workspace->buffer};
    lua_settop(L, CHARGES);
    if (!lua_checkstack(L, SLOTS_PER_DEPTH * c.prices->MAX_NATIVE_DEPTH + SPARE_SLOTS)) return 0;
    if (!twin(&c)) return 0;
    lua_pushnumber(L, c.units);
    lua_insert(L, -2);
    lua_pushvalue(L, CHARGES);
    return 3;
}

static int run_read_json(lua_State *L) { return run(L, read_json); }
static int run_write_json(lua_State *L) { return run(L, write_json); }
static int run_read_msgpack(lua_State *L) { return run(L, read_msgpack); }
static int run_write_msgpack(lua_State *L) { return run(L, write_msgpack); }

static void push_workspace(lua_State *L) {
    Workspace *workspace = lua_newuserdata(L, sizeof(Workspace));
    lua_getfield(L, 1, "PRICES");
#define READ(name)                                \
    lua_getfield(L, -1, #name);                   \
    workspace->prices.name = lua_tonumber(L, -1); \
    lua_pop(L, 1);
    FOR_EACH_PRICE(READ)
#undef READ
    lua_pop(L, 1);
}

/* Expects the function table on the stack, with the workspace above it. */
static void add_twin(lua_State *L, const char *name, lua_CFunction function) {
    lua_pushvalue(L, -1);
    lua_getfield(L, 1, "null");
    lua_pushcclosure(L, function, 2);
    lua_setfield(L, -3, name);
}

void add_codecs(lua_State *L) {
    push_workspace(L);
    add_twin(L, "read_json", run_read_json);
    add_twin(L, "write_json", run_write_json);
    add_twin(L, "read_msgpack", run_read_msgpack);
    add_twin(L, "write_msgpack", run_write_msgpack);
    lua_pop(L, 1);
}
