/* Work counting, and C versions (twins) of the most common guards and library functions. */
#include "twins.h"

#include <math.h>
#include <string.h>

enum { SMALL_UNITS = 8192 };                                        /* `limits/meter.lua` */
enum { CONCAT_UNITS = 30, NUMBER_TEXT_UNITS = 60 };                 /* `core/guards.lua` */
enum { READING_UNITS = 20, READ_BYTE_UNITS = 2 };                   /* `core/values.lua` */
enum { HASHED_BYTES = 32, FREE_BYTES = 32768, PYTHON_UNITS = 60 };  /* `core/values.lua` */
enum { MAX_EXACT_DIGITS = 15 };

int call_original(lua_State *L) {
    lua_pushvalue(L, ORIGINAL);
    lua_insert(L, 1);
    lua_call(L, lua_gettop(L) - 1, LUA_MULTRET);
    return lua_gettop(L);
}

size_t write_decimal(int64_t value, char text[MAX_INTEGER_BYTES]) {
    size_t size = 1 + (value < 0);
    uint64_t rest = value < 0 ? -(uint64_t)value : (uint64_t)value;
    for (uint64_t power = 10; power <= rest; power *= 10) size++;
    text[0] = '-';
    for (size_t at = size; at > (value < 0); rest /= 10) text[--at] = '0' + rest % 10;
    return size;
}

/* ------------------------------------------------------------------ the count */

double read_counter(lua_State *L, int counter) {
    lua_getupvalue(L, COUNTERS, counter);
    double value = lua_tonumber(L, -1);
    lua_pop(L, 1);
    return value;
}

static void write_counter(lua_State *L, int counter, double value) {
    lua_pushnumber(L, value);
    lua_setupvalue(L, COUNTERS, counter);
}

/* Charges the units, unless that would trigger a checkpoint. */
bool try_charge(lua_State *L, double units) {
    double near = read_counter(L, NEAR) - units;
    if (near >= 0) write_counter(L, NEAR, near);
    return near >= 0;
}

void charge(lua_State *L, double units) {
    if (try_charge(L, units)) return;
    lua_getfield(L, SANDBOX, "charge");
    lua_pushnumber(L, units);
    lua_call(L, 1, 0);
}

/* ------------------------------------------------------------------ guards */

static bool are_numbers(lua_State *L) {
    return lua_type(L, 1) == LUA_TNUMBER && lua_type(L, 2) == LUA_TNUMBER;
}

static int return_number(lua_State *L, double value) {
    lua_pushnumber(L, value);
    return 1;
}

/* Whether an argument is a key of one of the shared tables. */
static bool is_in(lua_State *L, int table, int argument) {
    lua_rawgeti(L, SHARED, table);
    lua_pushvalue(L, argument);
    lua_rawget(L, -2);
    bool is_found = lua_toboolean(L, -1);
    lua_pop(L, 2);
    return is_found;
}

/* Concatenates a short result here, because Lua's instruction formats numbers slowly. */
static int join_short(lua_State *L, int count) {
    char text[HASHED_BYTES], digits[MAX_INTEGER_BYTES];
    size_t filled = 0, size;
    for (int index = 1; index <= count; index++, filled += size) {
        const char *part = digits;
        if (lua_type(L, index) == LUA_TSTRING) {
            part = lua_tolstring(L, index, &size);
        } else {
            double value = lua_tonumber(L, index);
            if (value == 0 || !is_whole(value, 1e14)) return 0; /* a sign, or an exponent */
            size = write_decimal(value, digits);
        }
        if (filled + size >= HASHED_BYTES) return 0;
        memcpy(text + filled, part, size);
    }
    lua_rawgeti(L, SHARED, JOINED);
    lua_pushlstring(L, text, filled);
    lua_rawseti(L, -2, 1);
    return 1;
}

static int twin_concat(lua_State *L) {
    int count = lua_gettop(L), numbers = 0;
    double bytes = 0;
    for (int index = 1; index <= count; index++) {
        int type = lua_type(L, index);
        if (type == LUA_TSTRING) {
            bytes += lua_objlen(L, index);
        } else if (type == LUA_TNUMBER && fabs(lua_tonumber(L, index)) < 1e20) {
            numbers++;
        } else {
            return call_original(L);
        }
    }
    double units = CONCAT_UNITS + NUMBER_TEXT_UNITS * numbers + bytes / BYTES_PER_UNIT;
    if (units > SMALL_UNITS || !try_charge(L, units)) return call_original(L);
    write_counter(L, CLAIMED, read_counter(L, CLAIMED) + units);
    return numbers ? join_short(L, count) : 0;
}

/* When called as a guard, this receives only long strings, and its result is unused. */
static int twin_made(lua_State *L) {
    size_t size;
    const char *text = lua_tolstring(L, 1, &size);
    if (!text || size > FREE_BYTES) return call_original(L);
    lua_rawgeti(L, SHARED, BYTES_BY_LENGTH);
    lua_rawgeti(L, -1, size);
    double total = lua_tonumber(L, -1); /* 0 for nil */
    if (total > FREE_BYTES) {
        charge(L, PYTHON_UNITS + price_of_string(L, text, size));
    } else {
        lua_pushnumber(L, total + size);
        lua_rawseti(L, -3, size);
    }
    return 0;
}

static int twin_modulo(lua_State *L) {
    if (!are_numbers(L)) return call_original(L);
    double dividend = lua_tonumber(L, 1), divisor = lua_tonumber(L, 2);
    volatile double product = floor(dividend / divisor) * divisor; /* rounded separately */
    return return_number(L, dividend - product);
}

static int twin_operand(lua_State *L) {
    if (lua_type(L, 1) != LUA_TSTRING) return call_original(L);
    charge(L, READING_UNITS + READ_BYTE_UNITS * lua_objlen(L, 1));
    return 0;
}

static int twin_store(lua_State *L) {
    int key_type = lua_type(L, 2);
    bool is_plain_key = key_type == LUA_TNUMBER || (key_type == LUA_TSTRING && !is_in(L, LINKS, 2));
    if (!is_plain_key || lua_type(L, 3) == LUA_TNIL) return call_original(L);
    return is_in(L, FROZEN, 1) || is_in(L, USAGES, 1) ? call_original(L) : 0;
}

/* ------------------------------------------------------------------ library functions */

static int twin_tonumber(lua_State *L) {
    int type = lua_type(L, 1);
    if (lua_gettop(L) != 1) return call_original(L);
    if (type == LUA_TNUMBER) return 1;
    if (type == LUA_TSTRING) {
        size_t size, at = 0;
        const char *text = lua_tolstring(L, 1, &size);
        charge(L, READING_UNITS + READ_BYTE_UNITS * size);
        double value = 0;
        while (at < MAX_EXACT_DIGITS && text[at] >= '0' && text[at] <= '9') {
            value = 10 * value + (text[at++] - '0');
        }
        if (at > 0 && at == size) return return_number(L, value);
        value = lua_tonumber(L, 1);
        if (value != 0 || lua_isnumber(L, 1)) return return_number(L, value);
    }
    lua_pushnil(L);
    return 1;
}

static int twin_ceil(lua_State *L) {
    if (lua_type(L, 1) != LUA_TNUMBER) return call_original(L);
    return return_number(L, ceil(lua_tonumber(L, 1)));
}

static int twin_floor(lua_State *L) {
    if (lua_type(L, 1) != LUA_TNUMBER) return call_original(L);
    return return_number(L, floor(lua_tonumber(L, 1)));
}

static int choose(lua_State *L, int direction) {
    if (lua_gettop(L) != 2 || !are_numbers(L)) return call_original(L);
    double one = lua_tonumber(L, 1), other = lua_tonumber(L, 2);
    return return_number(L, other * direction > one * direction ? other : one);
}

static int twin_max(lua_State *L) { return choose(L, 1); }
static int twin_min(lua_State *L) { return choose(L, -1); }

static int twin_insert(lua_State *L) {
    bool appends = lua_gettop(L) == 2 && lua_type(L, 1) == LUA_TTABLE && lua_toboolean(L, 2);
    if (!appends || is_in(L, FROZEN, 1) || is_in(L, USAGES, 1)) return call_original(L);
    lua_pushnumber(L, lua_objlen(L, 1) + 1);
    lua_insert(L, 2);
    lua_rawset(L, 1);
    return 0;
}

static int twin_next_item(lua_State *L) {
    if (lua_type(L, 1) != LUA_TTABLE || lua_type(L, 2) != LUA_TNUMBER) return call_original(L);
    lua_pushnumber(L, lua_tonumber(L, 2) + 1);
    lua_pushvalue(L, -1);
    lua_rawget(L, 1);
    return lua_type(L, -1) == LUA_TNIL ? 0 : 2;
}

/* ------------------------------------------------------------------ making twins */

#define TWIN(name) {#name, twin_##name}
static const struct {
    const char *name;
    lua_CFunction function;
} TWINS[] = {
    TWIN(call),      TWIN(ceil),    TWIN(concat), TWIN(flatten), TWIN(floor),
    TWIN(insert),    TWIN(made),    TWIN(max),    TWIN(min),     TWIN(modulo),
    TWIN(next_item), TWIN(operand), TWIN(pcall),  TWIN(store),   TWIN(tonumber),
};
enum { COMMON_UPVALUES = 4 };

/* Takes a name and the original. Returns the twin, or nothing if there is none. */
static int make_twin(lua_State *L) {
    for (size_t index = 0; index < sizeof TWINS / sizeof *TWINS; index++) {
        if (strcmp(TWINS[index].name, lua_tolstring(L, 1, NULL)) != 0) continue;
        for (int at = 1; at <= COMMON_UPVALUES; at++) lua_pushvalue(L, lua_upvalueindex(at));
        lua_pushvalue(L, 2);
        lua_pushcclosure(L, TWINS[index].function, COMMON_UPVALUES + 1);
        return 1;
    }
    return 0;
}

/* Takes `sandbox` and `counters`. Sets `sandbox.link`, and returns `make_twin`. */
int open_twins(lua_State *L) {
    *(Link *)lua_newuserdata(L, sizeof(Link)) = (Link){0};
    lua_pushvalue(L, -1);
    lua_setfield(L, 1, "link");
    lua_insert(L, 1);
    lua_getfield(L, 2, "shared");
    lua_pushcclosure(L, make_twin, COMMON_UPVALUES);
    return 1;
}
