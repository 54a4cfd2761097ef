/* MessagePack's type tags (the first byte of a value), named as in its specification.
 *
 * A tag whose name starts with FIX contains a small number or size itself. The integer tags are in
 * order of width: 8, 16, 32 and 64 bits.
 */
#pragma once

enum {
    FIXMAP = 0x80,
    FIXARRAY = 0x90,
    FIXSTR = 0xa0,
    NIL = 0xc0,
    BOOL_FALSE = 0xc2,
    BOOL_TRUE = 0xc3,
    FLOAT_32 = 0xca,
    FLOAT_64 = 0xcb,
    UINT_8 = 0xcc,
    UINT_64 = 0xcf,
    INT_8 = 0xd0,
    INT_64 = 0xd3,
    STR_8 = 0xd9,
    STR_16 = 0xda,
    ARRAY_16 = 0xdc,
    MAP_16 = 0xde,
    NEGATIVE_FIXINT = 0xe0,
};
