"""Reads valid JSON with msgspec, as `json_decoder.lua` would."""

import re
from typing import Any, Final

import msgspec

from quorate.kv.lua.codecs.prices import CODE_UNIT, FIELD, ITEM, READ_ESCAPE, Bill, DeclinedError
from quorate.kv.lua.similar_strings import HASHED_BYTES

_LONG_INTEGER: Final = 1e29
"""Lua pays for the text of a number of `HASHED_BYTES` or more. A smaller integer is shorter."""


def _read_fraction(text: str) -> float:
    """Python's `float` rounds correctly, as `strtod` does, whatever msgspec would do."""
    if len(text) >= HASHED_BYTES:
        raise DeclinedError
    return float(text)


_DECODE: Final = msgspec.json.Decoder(float_hook=_read_fraction).decode
_NEGATIVE_ZERO: Final = re.compile(rb"-0(?:[,\]}\s]|$)")


def read_json(document: bytes, null: object, bill: Bill) -> object:
    """Returns the value with the strings as bytes, and with `null` in place of None."""
    reader = _Reader(null, bill)
    try:
        value = reader.convert(_DECODE(document), 1)
    except (msgspec.DecodeError, ValueError, OverflowError, RecursionError):
        raise DeclinedError from None
    quotes = document.count(b'"')
    if b"\\" in document:
        rest = document.replace(b"\\\\", b"")
        escapes = (len(document) - len(rest)) // 2 + rest.count(b"\\")
        bill.add(READ_ESCAPE * escapes + CODE_UNIT * rest.count(b"\\u"))
        quotes -= rest.count(b'\\"')
    if quotes != 2 * reader.strings:  # a key is repeated, and its earlier value has a price too
        raise DeclinedError
    if reader.has_zero and _NEGATIVE_ZERO.search(document):  # an `int` has lost the sign
        raise DeclinedError
    return value


class _Reader:
    def __init__(self, null: object, bill: Bill) -> None:
        self.strings = 0
        self.has_zero = False
        self._lua_null = null
        self._bill = bill

    def convert(self, value: Any, depth: int) -> object:  # noqa: ANN401  # any value of JSON
        if type(value) is str:
            return self._string(value)
        if type(value) is int:
            return self._integer(float(value))
        if type(value) is dict:
            return self._object(value, depth)
        if type(value) is list:
            return self._array(value, depth)
        return self._lua_null if value is None else value

    def _integer(self, number: float) -> float:
        if abs(number) >= _LONG_INTEGER:
            raise DeclinedError
        self.has_zero = self.has_zero or number == 0
        return number

    def _string(self, text: str) -> bytes:
        self.strings += 1
        return self._bill.add_string(text.encode())

    def _object(self, fields: dict[str, object], depth: int) -> dict[bytes, object]:
        self._bill.add_table(depth, FIELD * len(fields))
        converted: dict[bytes, object] = {}
        for name, value in fields.items():
            key = self._string(name)
            converted[key] = self.convert(value, depth + 1)
        return converted

    def _array(self, items: list[object], depth: int) -> list[object]:
        self._bill.add_table(depth, ITEM * len(items))
        return [self.convert(item, depth + 1) for item in items]
