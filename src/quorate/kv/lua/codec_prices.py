"""The work charged for JSON and MessagePack since level 7, in units of about 10 nanoseconds.

The Lua libraries and their C equivalents read these prices from `sandbox.PRICES`.
"""

from typing import Final

from quorate.kv.lua.similar_strings import HASHED_BYTES

CODEC_PRICES: Final[dict[bytes, float]] = {
    b"INSTALMENT": 50_000,  # a call is charged in instalments of this size, and may then pause
    b"TABLE": 60,
    b"ITEM": 24,  # an item of an array, with its short string or number
    b"FIELD": 48,  # a key and its value, with their short strings or numbers
    b"WRITTEN_ITEM": 36,
    b"WRITTEN_FIELD": 60,
    b"HASHED_BYTES": HASHED_BYTES,  # a string of this length or more is long
    b"LONG_STRING_BYTE": 0.5,  # each byte of a new long string
    b"JSON_BYTE": 1,
    b"READ_ESCAPE": 24,
    b"CODE_UNIT": 80,  # in addition, for an escape with four digits
    b"WRITTEN_BYTE": 2,  # each byte of a long string that is written as JSON
    b"WRITTEN_ESCAPE": 8,
    b"FRACTION": 100,  # a number that is written as JSON, unless it is whole and below 10**14
    b"WIDE_NUMBER": 30,  # a MessagePack number that does not fit into its tag
    b"LONG_NUMBER": 40,  # extra for writing an 8-byte number, as charged by `bytes.lua`
    b"FREE_NILS": 8,  # further nils in a MessagePack map are charged as removals
    b"MAX_NATIVE_DEPTH": 32,  # the C code leaves deeper documents to Lua
}
