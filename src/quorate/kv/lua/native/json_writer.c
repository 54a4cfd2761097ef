/* The C version of `json_encoder.lua`, for lists and for tables whose keys are all strings.
 *
 * Each writer reads the value on top of Lua's stack, and leaves it there.
 */
#include <math.h>
#include <stdint.h>

#include "codecs.h"

enum { MAX_DIGITS = 14, MILLION = 1000000 };
static const double WHOLE_LIMIT = 1e14; /* from here on, a number has an exponent */

static bool write_value(Conversion *c, int depth);

static bool append_text(Conversion *c, const char *text) {
    return append(c, text, strlen(text));
}

static bool needs_escape(unsigned char byte) {
    static const bool IS_SPECIAL[256] = {['"'] = true, ['\\'] = true, ['/'] = true, [0x7f] = true};
    return byte < ' ' || IS_SPECIAL[byte];
}

static bool write_escape(Conversion *c, unsigned char byte) {
    static const char HEX[] = "0123456789abcdef";
    static const char LETTERS[256] = {
        ['"'] = '"',  ['\\'] = '\\', ['/'] = '/',  ['\b'] = 'b',
        ['\f'] = 'f', ['\n'] = 'n',  ['\r'] = 'r', ['\t'] = 't',
    };
    if (!lua_toboolean(c->L, IS_SHORT_RUN) || !pay(c, c->prices->WRITTEN_ESCAPE)) return false;
    if (LETTERS[byte]) return append(c, (char[]){'\\', LETTERS[byte]}, 2);
    return append(c, (char[]){'\\', 'u', '0', '0', HEX[byte / 16], HEX[byte % 16]}, 6);
}

static bool write_string(Conversion *c, int index) {
    size_t size;
    const char *text = lua_tolstring(c->L, index, &size);
    if (size >= c->prices->HASHED_BYTES && !pay(c, c->prices->WRITTEN_BYTE * size)) return false;
    if (!append_byte(c, '"')) return false;
    for (const char *at = text;; at++) {
        const char *plain = at;
        while (!needs_escape(*at)) at++; /* Lua ends each string with a zero byte */
        if (!append(c, plain, at - plain)) return false;
        if (at == text + size) return append_byte(c, '"');
        if (!write_escape(c, *at)) return false;
    }
}

static bool write_digits(Conversion *c, int64_t value) {
    char digits[MAX_DIGITS];
    size_t first = MAX_DIGITS;
    do {
        digits[--first] = '0' + value % 10;
        value /= 10;
    } while (value);
    return append(c, digits + first, MAX_DIGITS - first);
}

/* Writes `count` / 1,000,000, which must not be an integer. */
static bool write_millionths(Conversion *c, int64_t count) {
    if (!write_digits(c, count / MILLION) || !append_byte(c, '.')) return false;
    for (int64_t rest = count % MILLION; rest; rest = 10 * rest % MILLION) {
        if (!append_byte(c, '0' + 10 * rest / MILLION)) return false;
    }
    return true;
}

static bool write_number(Conversion *c) {
    double value = lua_tonumber(c->L, -1);
    if (!isfinite(value)) return false;
    if (fabs(value) < WHOLE_LIMIT && value == (int64_t)value) {
        if (signbit(value) && !append_byte(c, '-')) return false;
        return write_digits(c, fabs(value));
    }
    if (!pay(c, c->prices->FRACTION)) return false;
    if (value >= 1e-3 && value < WHOLE_LIMIT / MILLION) { /* few digits, and no exponent */
        int64_t count = value * MILLION + 0.5;
        if ((double)count / MILLION == value) return write_millionths(c, count);
    }
    /* Lua's own conversion. It replaces the number on the stack, which is a copy. */
    return append_text(c, lua_tolstring(c->L, -1, NULL));
}

static bool write_array(Conversion *c, int count, int depth) {
    if (!pay(c, c->prices->WRITTEN_ITEM * count)) return false;
    for (int index = 1; index <= count; index++) {
        lua_rawgeti(c->L, -1, index);
        if (!append_byte(c, index == 1 ? '[' : ',') || !write_value(c, depth + 1)) return false;
        lua_pop(c->L, 1);
    }
    return append_byte(c, ']');
}

static bool write_object(Conversion *c, int depth) {
    lua_State *L = c->L;
    if (!has_free_traversal(L)) return false;
    char mark = '{';
    for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1), mark = ',') {
        if (lua_type(L, -2) != LUA_TSTRING || !pay(c, c->prices->WRITTEN_FIELD)) return false;
        if (!append_byte(c, mark) || !write_string(c, -2)) return false;
        if (!append_byte(c, ':') || !write_value(c, depth + 1)) return false;
    }
    return mark == '{' ? append_text(c, "{}") : append_byte(c, '}');
}

static bool write_table(Conversion *c, int depth) {
    Shape shape;
    if (!enter_table(c, depth)) return false;
    lua_rawgeti(c->L, -1, 1);
    bool has_first_item = lua_type(c->L, -1) != LUA_TNIL;
    lua_pop(c->L, 1);
    if (!has_first_item) return write_object(c, depth);
    return measure_table(c, &shape) && shape.is_list && write_array(c, shape.count, depth);
}

static bool write_value(Conversion *c, int depth) {
    switch (lua_type(c->L, -1)) {
    case LUA_TSTRING:
        return write_string(c, -1);
    case LUA_TNUMBER:
        return write_number(c);
    case LUA_TBOOLEAN:
        return append_text(c, lua_toboolean(c->L, -1) ? "true" : "false");
    case LUA_TTABLE:
        return write_table(c, depth);
    case LUA_TNIL:
        return append_text(c, "null");
    default:
        return lua_rawequal(c->L, -1, JSON_NULL) && append_text(c, "null");
    }
}

bool write_json(Conversion *c) {
    lua_pushvalue(c->L, INPUT);
    return write_value(c, 1) && push_new_string(c, c->buffer, c->filled);
}
