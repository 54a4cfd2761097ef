/* The C version of `json_decoder.lua`. It parses RFC 8259 JSON, allowing any bytes in strings.
 *
 * The document ends with a zero byte and no function advances past one, so no length checks are
 * needed.
 */
#include <stdint.h>

#include "codecs.h"

enum { MAX_EXACT_DIGITS = 15 }; /* a double holds every integer of this length */
enum { HIGH_SURROGATES = 0xd800, LOW_SURROGATES = 0xdc00, AFTER_SURROGATES = 0xe000 };

static bool read_value(Conversion *c, int depth);

static bool take(Conversion *c, unsigned char byte) {
    if (*c->at != byte) return false;
    c->at++;
    return true;
}

static bool take_word(Conversion *c, const char *word) {
    while (*word) {
        if (!take(c, *word++)) return false;
    }
    return true;
}

static void skip_space(Conversion *c) {
    while (*c->at == ' ' || *c->at == '\n' || *c->at == '\r' || *c->at == '\t') c->at++;
}

static bool take_token(Conversion *c, unsigned char byte) {
    skip_space(c);
    return take(c, byte);
}

/* Returns the number of digits skipped. */
static size_t skip_digits(Conversion *c) {
    const unsigned char *start = c->at;
    while (*c->at >= '0' && *c->at <= '9') c->at++;
    return c->at - start;
}

/* Takes a few digits, which may have a point. Both operands are exact, so the quotient is rounded
 * as by `strtod` (Clinger, "How to read floating point numbers accurately", 1990). */
static double value_of(const unsigned char *at, const unsigned char *end) {
    int64_t value = 0, divisor = 1;
    for (; at < end && *at != '.'; at++) value = 10 * value + (*at - '0');
    for (at++; at < end; at++, divisor *= 10) value = 10 * value + (*at - '0');
    return (double)value / divisor;
}

static bool read_number(Conversion *c) {
    const unsigned char *start = c->at;
    bool is_negative = take(c, '-');
    const unsigned char *digits = c->at;
    size_t count = skip_digits(c);
    if (count == 0 || (count > 1 && *digits == '0')) return false;
    if (take(c, '.') && !skip_digits(c)) return false;
    if (take(c, 'e') || take(c, 'E')) {
        if (*c->at == '+' || *c->at == '-') c->at++;
        if (!skip_digits(c)) return false;
    } else if (c->at - digits <= MAX_EXACT_DIGITS) {
        double value = value_of(digits, c->at);
        lua_pushnumber(c->L, is_negative ? -value : value);
        return true;
    }
    size_t size = c->at - start;
    if (size >= c->prices->HASHED_BYTES) return false; /* the text would have a price */
    lua_pushlstring(c->L, (const char *)start, size);
    lua_pushnumber(c->L, lua_tonumber(c->L, -1)); /* so that it rounds as `tonumber` does */
    lua_replace(c->L, -2);
    return true;
}

static int hex_value(unsigned char digit) {
    if (digit >= '0' && digit <= '9') return digit - '0';
    if (digit >= 'a' && digit <= 'f') return digit - 'a' + 10;
    if (digit >= 'A' && digit <= 'F') return digit - 'A' + 10;
    return -1;
}

/* Reads the four digits after `\u`. */
static bool read_code_unit(Conversion *c, int32_t *unit) {
    *unit = 0;
    for (int count = 0; count < 4; count++, c->at++) {
        int digit = hex_value(*c->at);
        if (digit < 0) return false;
        *unit = 16 * *unit + digit;
    }
    return pay(c, c->prices->READ_ESCAPE + c->prices->CODE_UNIT);
}

static bool append_utf8(Conversion *c, int32_t point) {
    static const unsigned char FIRST_BITS[] = {0x00, 0xc0, 0xe0, 0xf0};
    int following = (point >= 0x80) + (point >= 0x800) + (point >= 0x10000);
    if (!append_byte(c, FIRST_BITS[following] | point >> 6 * following)) return false;
    while (following--) {
        if (!append_byte(c, 0x80 | (point >> 6 * following & 0x3f))) return false;
    }
    return true;
}

static bool read_code_point(Conversion *c) {
    int32_t high, low;
    if (!read_code_unit(c, &high)) return false;
    if (high < HIGH_SURROGATES || high >= AFTER_SURROGATES) return append_utf8(c, high);
    if (high >= LOW_SURROGATES || !take_word(c, "\\u") || !read_code_unit(c, &low)) return false;
    if (low < LOW_SURROGATES || low >= AFTER_SURROGATES) return false;
    return append_utf8(c, 0x10000 + (high - HIGH_SURROGATES) * 0x400 + (low - LOW_SURROGATES));
}

/* Reads what follows a backslash into the buffer. */
static bool read_escape(Conversion *c) {
    static const unsigned char MEANINGS[256] = {
        ['"'] = '"',  ['\\'] = '\\', ['/'] = '/',  ['b'] = '\b',
        ['f'] = '\f', ['n'] = '\n',  ['r'] = '\r', ['t'] = '\t',
    };
    if (take(c, 'u')) return read_code_point(c);
    unsigned char meaning = MEANINGS[*c->at];
    if (!meaning) return false;
    c->at++;
    return append_byte(c, meaning) && pay(c, c->prices->READ_ESCAPE);
}

/* Skips to the next quote, backslash or zero byte. Returns the distance. */
static size_t skip_plain(Conversion *c) {
    size_t size = strcspn((const char *)c->at, "\"\\");
    c->at += size;
    return size;
}

/* This reader and the next two start after the opening byte. */
static bool read_string(Conversion *c) {
    const unsigned char *plain = c->at;
    size_t size = skip_plain(c);
    if (take(c, '"')) return push_new_string(c, plain, size);
    if (!lua_toboolean(c->L, IS_SHORT_RUN)) return false;
    c->filled = 0;
    while (take(c, '\\')) {
        if (!append(c, plain, size) || !read_escape(c)) return false;
        plain = c->at;
        size = skip_plain(c);
    }
    return take(c, '"') && append(c, plain, size) && push_new_string(c, c->buffer, c->filled);
}

/* Tables start empty and grow, as in the Lua code, because size affects the order of `pairs`. */
static bool read_array(Conversion *c, int depth) {
    if (!enter_table(c, depth)) return false;
    lua_createtable(c->L, 0, 0);
    if (take_token(c, ']')) return true;
    int count = 0;
    do {
        if (!pay(c, c->prices->ITEM) || !read_value(c, depth + 1)) return false;
        lua_rawseti(c->L, -2, ++count);
    } while (take_token(c, ','));
    return take(c, ']');
}

static bool read_object(Conversion *c, int depth) {
    if (!enter_table(c, depth)) return false;
    lua_createtable(c->L, 0, 0);
    if (take_token(c, '}')) return true;
    do {
        if (!pay(c, c->prices->FIELD) || !take_token(c, '"') || !read_string(c)) return false;
        if (!take_token(c, ':') || !read_value(c, depth + 1)) return false;
        lua_rawset(c->L, -3);
    } while (take_token(c, ','));
    return take(c, '}');
}

static bool read_value(Conversion *c, int depth) {
    if (take_token(c, '"')) return read_string(c);
    if (take(c, '{')) return read_object(c, depth);
    if (take(c, '[')) return read_array(c, depth);
    switch (*c->at) {
    case 't':
        lua_pushboolean(c->L, true);
        return take_word(c, "true");
    case 'f':
        lua_pushboolean(c->L, false);
        return take_word(c, "false");
    case 'n':
        lua_pushvalue(c->L, JSON_NULL);
        return take_word(c, "null");
    default:
        return read_number(c);
    }
}

bool read_json(Conversion *c) {
    if (!open_document(c) || !read_value(c, 1)) return false;
    skip_space(c);
    return c->at == c->end;
}
