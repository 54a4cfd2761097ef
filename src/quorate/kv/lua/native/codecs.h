/* Shared definitions for the C versions (twins) of `cjson` and `cmsgpack`.
 *
 * `priced.offer` offers a document to a twin. The twin either returns the same result and price as
 * the Lua code would, or declines and leaves the document to Lua. It declines on every error, on
 * unusual input, and when the price reaches `INSTALMENT`. It therefore needs no error messages and
 * no pause points. A function here that returns false has declined, and may leave anything on Lua's
 * stack.
 *
 * Lua owns all the memory, so a Lua allocation error can safely unwind through these functions.
 */
#pragma once

#include <stdbool.h>
#include <string.h>

#include "lua_api.h"

/* See `codec_prices.py` for the values and meanings of these prices. */
#define FOR_EACH_PRICE(F)                                                                     \
    F(INSTALMENT) F(TABLE) F(ITEM) F(FIELD) F(WRITTEN_ITEM) F(WRITTEN_FIELD)                  \
    F(LONG_STRING_BYTE) F(READ_ESCAPE) F(CODE_UNIT) F(WRITTEN_BYTE) F(WRITTEN_ESCAPE)         \
    F(FRACTION) F(WIDE_NUMBER) F(LONG_NUMBER) F(FREE_NILS) F(HASHED_BYTES) F(MAX_NATIVE_DEPTH)

typedef struct {
#define DECLARE(name) double name;
    FOR_EACH_PRICE(DECLARE)
#undef DECLARE
} Prices;

/* The size of the buffer, and of the longest document that is read. */
enum { MAX_DOCUMENT_BYTES = 64 * 1024 };

/* Lua stack indices during a conversion. All but the last are the conversion's arguments. */
enum {
    INPUT = 1,
    INPUT_COUNT,   /* for `cmsgpack.pack`: the length of the list `INPUT` */
    IS_SHORT_RUN,  /* in a longer run, the pieces between escapes have a price (`priced.piece`) */
    REMOVED,       /* `run.removed` */
    FREE_REMOVALS, /* a table with more has a price for its empty slots (`sandbox.traverse`) */
    TOTALS,        /* `run.bytes_by_length`, or nil */
    CHARGES,       /* nil, or the list that `defer_charge` and `push_new_string` add to */
};

/* `cjson.null`, as an index for Lua's functions. */
#define JSON_NULL lua_upvalueindex(2)

typedef struct {
    lua_State *L;
    const Prices *prices;
    double units; /* the price so far */
    int charge_count;
    bool has_nil_field; /* a map that was read has a key with the value nil */
    const unsigned char *at, *end; /* the rest of the document that is read */
    char *buffer;
    size_t filled;
} Conversion;

typedef struct {
    int count;
    bool is_list; /* the keys are the numbers from 1 to `count` */
} Shape;

/* The twins. Each pushes its result. */
bool read_json(Conversion *c);
bool write_json(Conversion *c);
bool read_msgpack(Conversion *c);
bool write_msgpack(Conversion *c);

/* Adds the twins to the table on top of the stack. The table `sandbox` is at index 1. */
void add_codecs(lua_State *L);

/* Sets `at` and `end` to the string `INPUT`. Lua keeps a zero byte at `end`. */
bool open_document(Conversion *c);

/* Pushes a string that becomes part of the result, and charges for it. */
bool push_new_string(Conversion *c, const void *bytes, size_t size);

/* Mirrors a direct `charge` call in the Lua code. Their order decides when a run ends. */
void defer_charge(Conversion *c, double units);

/* Whether the empty slots of the table on top of the stack have no price. */
bool has_free_traversal(lua_State *L);

/* Finds the shape of the table on top of the stack. */
bool measure_table(Conversion *c, Shape *shape);

/* Adds to the price where the Lua code calls `priced.build` or `priced.work`. */
static inline bool pay(Conversion *c, double units) {
    c->units += units;
    return c->units < c->prices->INSTALMENT;
}

/* Charges for a table. The outermost table has depth 1. */
static inline bool enter_table(Conversion *c, int depth) {
    return depth <= c->prices->MAX_NATIVE_DEPTH && pay(c, c->prices->TABLE);
}

static inline bool append(Conversion *c, const void *bytes, size_t size) {
    if (size > MAX_DOCUMENT_BYTES - c->filled) return false;
    memcpy(c->buffer + c->filled, bytes, size);
    c->filled += size;
    return true;
}

static inline bool append_byte(Conversion *c, unsigned char byte) {
    return append(c, &byte, 1);
}
