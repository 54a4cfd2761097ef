/* The C version of `cmsgpack.unpack`, for a single value with size fields of up to 16 bits. */
#include <math.h>
#include <stdint.h>

#include "codecs.h"
#include "msgpack.h"

enum { FREE_BYTES = 32768 }; /* `core/values.lua` */

static bool read_value(Conversion *c, int depth);

/* Reads `width` bytes in big-endian order. */
static bool read_bits(Conversion *c, int width, uint64_t *bits) {
    if (c->end - c->at < width) return false;
    for (*bits = 0; width > 0; width--) *bits = *bits << 8 | *c->at++;
    return true;
}

static bool read_integer(Conversion *c, int width, bool is_signed) {
    uint64_t bits;
    if (!read_bits(c, width, &bits)) return false;
    uint64_t sign = is_signed ? UINT64_C(1) << (8 * width - 1) : 0;
    lua_pushnumber(c->L, (int64_t)((bits ^ sign) - sign));
    return pay(c, c->prices->WIDE_NUMBER);
}

static bool read_float(Conversion *c, int width) {
    uint64_t bits;
    if (!read_bits(c, width, &bits)) return false;
    union { uint32_t bits; float value; } narrow = {.bits = bits};
    union { uint64_t bits; double value; } wide = {.bits = bits};
    double value = width == sizeof(float) ? narrow.value : wide.value;
    if (isnan(value)) return false; /* the Lua code maps all NaNs to one value */
    lua_pushnumber(c->L, value);
    return pay(c, c->prices->WIDE_NUMBER);
}

static bool read_string(Conversion *c, int size) {
    if (c->end - c->at < size) return false;
    c->at += size;
    return push_new_string(c, c->at - size, size);
}

/* Tables start empty and grow, as in the Lua code, because their sizes affect `#` and the order
 * of `pairs`. */
static bool read_array(Conversion *c, int count, int depth) {
    if (!enter_table(c, depth)) return false;
    lua_createtable(c->L, 0, 0);
    for (int index = 1; index <= count; index++) {
        if (!read_value(c, depth + 1)) return false;
        lua_rawseti(c->L, -2, index);
    }
    return true;
}

static bool read_map(Conversion *c, int count, int depth) {
    if (!enter_table(c, depth)) return false;
    lua_createtable(c->L, 0, 0);
    for (int nils = 0; count > 0; count--) {
        if (!read_value(c, depth + 1) || !read_value(c, depth + 1)) return false;
        int key_type = lua_type(c->L, -2);
        if (key_type == LUA_TNIL || key_type == LUA_TTABLE) return false;
        if (lua_type(c->L, -1) == LUA_TNIL) {
            if (++nils > c->prices->FREE_NILS) return false;
            c->has_nil_field = true;
        }
        lua_rawset(c->L, -3);
    }
    return true;
}

/* Reads a value with a tag that holds no number. */
static bool read_tagged(Conversion *c, int tag, int depth) {
    if (tag >= UINT_8 && tag < UINT_64) return read_integer(c, 1 << (tag - UINT_8), false);
    if (tag >= INT_8 && tag <= INT_64) return read_integer(c, 1 << (tag - INT_8), true);
    uint64_t size;
    switch (tag) {
    case NIL:
        lua_pushnil(c->L);
        return true;
    case BOOL_FALSE:
    case BOOL_TRUE:
        lua_pushboolean(c->L, tag == BOOL_TRUE);
        return true;
    case UINT_64:
        return read_integer(c, 8, true); /* Redis reads it as signed */
    case FLOAT_32:
        return read_float(c, 4);
    case FLOAT_64:
        return read_float(c, 8);
    case STR_8:
        return read_bits(c, 1, &size) && read_string(c, size);
    case STR_16:
        return read_bits(c, 2, &size) && read_string(c, size);
    case ARRAY_16:
        return read_bits(c, 2, &size) && read_array(c, size, depth);
    case MAP_16:
        return read_bits(c, 2, &size) && read_map(c, size, depth);
    default:
        return false;
    }
}

static bool read_value(Conversion *c, int depth) {
    if (c->at == c->end || !pay(c, c->prices->ITEM)) return false;
    int tag = *c->at++;
    if (tag < FIXMAP || tag >= NEGATIVE_FIXINT) {
        lua_pushnumber(c->L, (int8_t)tag);
        return true;
    }
    if (tag < FIXARRAY) return read_map(c, tag - FIXMAP, depth);
    if (tag < FIXSTR) return read_array(c, tag - FIXARRAY, depth);
    if (tag < NIL) return read_string(c, tag - FIXSTR);
    return read_tagged(c, tag, depth);
}

/* Whether `sandbox.made` will charge for none of the long strings. */
static bool are_strings_free(Conversion *c) {
    lua_State *L = c->L;
    for (int index = 1; index <= c->charge_count; index++) {
        if (lua_type(L, TOTALS) != LUA_TTABLE) return false;
        lua_rawgeti(L, CHARGES, index);
        lua_rawgeti(L, TOTALS, lua_objlen(L, -1));
        if (lua_tonumber(L, -1) + lua_objlen(L, INPUT) > FREE_BYTES) return false;
        lua_pop(L, 2);
    }
    return true;
}

bool read_msgpack(Conversion *c) {
    if (!open_document(c) || !read_value(c, 1) || c->at != c->end) return false;
    /* A charge may trigger a garbage collection, which drops the keys that hold nil. In the Lua
     * code it would drop only the keys read before the charge, so later keys would take
     * different slots. */
    return !c->has_nil_field || are_strings_free(c);
}
