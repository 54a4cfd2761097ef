/* The C version of `cmsgpack.pack`.
 *
 * Each writer reads the value on top of Lua's stack, and leaves it there.
 */
#include <float.h>
#include <math.h>
#include <stdint.h>

#include "codecs.h"
#include "msgpack.h"

enum { MAX_DEPTH = 16 }; /* the Lua code packs deeper tables as nil */
enum { MAX_FIXSTR = 31, MAX_FIXED_COUNT = 15, MIN_FIXINT = -32 };

static bool write_value(Conversion *c, int depth);

/* Appends a tag and the lowest `width` bytes of `bits`, in big-endian order. */
static bool append_tagged(Conversion *c, int tag, int width, uint64_t bits) {
    unsigned char bytes[1 + sizeof bits] = {tag};
    for (int at = width; at > 0; at--, bits >>= 8) bytes[at] = bits;
    return append(c, bytes, 1 + width);
}

static bool append_number(Conversion *c, int tag, int width, uint64_t bits) {
    if (width == sizeof bits) defer_charge(c, c->prices->LONG_NUMBER);
    return pay(c, c->prices->WIDE_NUMBER) && append_tagged(c, tag, width, bits);
}

static bool write_integer(Conversion *c, int64_t value) {
    if (value >= MIN_FIXINT && value <= INT8_MAX) return append_byte(c, value);
    int doublings = value < 0 ? (value < INT8_MIN) + (value < INT16_MIN) + (value < INT32_MIN)
                              : (value > UINT8_MAX) + (value > UINT16_MAX) + (value > UINT32_MAX);
    return append_number(c, (value < 0 ? INT_8 : UINT_8) + doublings, 1 << doublings, value);
}

static bool write_number(Conversion *c) {
    double value = lua_tonumber(c->L, -1);
    if (!isfinite(value)) return false;
    if (value >= -0x1p63 && value < 0x1p63 && value == (int64_t)value) {
        return write_integer(c, value);
    }
    if (fabs(value) <= FLT_MAX && value == (float)value) {
        union { float value; uint32_t bits; } narrow = {.value = value};
        return append_number(c, FLOAT_32, 4, narrow.bits);
    }
    union { double value; uint64_t bits; } wide = {.value = value};
    return append_number(c, FLOAT_64, 8, wide.bits);
}

static bool append_string_size(Conversion *c, size_t size) {
    if (size <= MAX_FIXSTR) return append_byte(c, FIXSTR + size);
    if (size <= UINT8_MAX) return append_tagged(c, STR_8, 1, size);
    return size <= UINT16_MAX && append_tagged(c, STR_16, 2, size);
}

static bool write_string(Conversion *c) {
    size_t size;
    const char *text = lua_tolstring(c->L, -1, &size);
    return append_string_size(c, size) && append(c, text, size);
}

static bool append_count(Conversion *c, int fixed_tag, int wide_tag, int count) {
    if (count <= MAX_FIXED_COUNT) return append_byte(c, fixed_tag + count);
    return append_tagged(c, wide_tag, 2, count);
}

/* Writes the first `count` values of a list. */
static bool write_items(Conversion *c, int count, int depth) {
    if (!pay(c, c->prices->ITEM * count)) return false;
    for (int index = 1; index <= count; index++) {
        lua_rawgeti(c->L, -1, index);
        if (!write_value(c, depth)) return false;
        lua_pop(c->L, 1);
    }
    return true;
}

static bool write_fields(Conversion *c, int count, int depth) {
    lua_State *L = c->L;
    if (!pay(c, 2 * c->prices->ITEM * count)) return false;
    for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1)) {
        lua_pushvalue(L, -2);
        if (!write_value(c, depth)) return false;
        lua_pop(L, 1);
        if (!write_value(c, depth)) return false;
    }
    return true;
}

static bool write_table(Conversion *c, int depth) {
    Shape shape;
    if (depth > MAX_DEPTH || !enter_table(c, depth) || !measure_table(c, &shape)) return false;
    int count = shape.count;
    if (shape.is_list) {
        return append_count(c, FIXARRAY, ARRAY_16, count) && write_items(c, count, depth + 1);
    }
    return append_count(c, FIXMAP, MAP_16, count) && write_fields(c, count, depth + 1);
}

static bool write_value(Conversion *c, int depth) {
    switch (lua_type(c->L, -1)) {
    case LUA_TSTRING:
        return write_string(c);
    case LUA_TNUMBER:
        return write_number(c);
    case LUA_TBOOLEAN:
        return append_byte(c, lua_toboolean(c->L, -1) ? BOOL_TRUE : BOOL_FALSE);
    case LUA_TTABLE:
        return write_table(c, depth);
    default:
        return append_byte(c, NIL);
    }
}

bool write_msgpack(Conversion *c) {
    int count = lua_tonumber(c->L, INPUT_COUNT);
    lua_pushvalue(c->L, INPUT);
    return write_items(c, count, 1) && push_new_string(c, c->buffer, c->filled);
}
