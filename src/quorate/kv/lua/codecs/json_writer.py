"""Writes JSON with msgspec, as `json_encoder.lua` would with its default settings."""

import math
from collections.abc import Callable
from typing import Any, Final

import msgspec

from quorate.kv.lua.codecs.prices import (
    FRACTION,
    WRITTEN_BYTE,
    WRITTEN_ESCAPE,
    WRITTEN_FIELD,
    WRITTEN_ITEM,
    Bill,
    DeclinedError,
)
from quorate.kv.lua.similar_strings import HASHED_BYTES

_ENCODE: Final = msgspec.json.Encoder().encode
_RAW: Final = msgspec.Raw
_WHOLE: Final = 10**14


class JsonWriter:
    """Takes tables that are lists or have only strings as keys, and strings in UTF-8.

    Args:
        table_type: the class that lupa has for tables.
        null_type: the class that lupa has for userdata. `cjson.null` is the only one in a script.
        is_negative: takes a table and a key. lupa hands -0 over as the integer 0.
    """

    def __init__(
        self, table_type: type, null_type: type, is_negative: Callable[[Any, Any], bool]
    ) -> None:
        self._table_type = table_type
        self._null_type = null_type
        self._is_negative = is_negative

    def write(self, table: object, bill: Bill) -> bytes:
        try:
            text = _ENCODE(self._table(table, 1, bill))
        except UnicodeDecodeError:
            raise DeclinedError from None
        text = text.replace(b"/", b"\\/").replace(b"\x7f", b"\\u007f")
        if b"\\" in text:
            bill.add(WRITTEN_ESCAPE * (text.count(b"\\") - text.count(b"\\\\")))
        return bill.add_string(text)

    def _table(self, table: Any, depth: int, bill: Bill) -> object:  # noqa: ANN401  # of Lua
        bill.add_table(depth)
        items: list[object] = []
        fields: dict[str, object] = {}
        for key, value in table.items():
            if type(value) is int and value == 0 and self._is_negative(table, key):
                raise DeclinedError
            if type(key) is bytes and not items:
                bill.add(WRITTEN_FIELD)
                fields[_string(key, bill)] = self._value(value, depth, bill)
            elif type(key) is int and key == len(items) + 1 and not fields:
                bill.add(WRITTEN_ITEM)
                items.append(self._value(value, depth, bill))
            else:
                raise DeclinedError
        return items or fields

    def _value(self, value: object, depth: int, bill: Bill) -> object:
        if type(value) is bytes:
            return _string(value, bill)
        if type(value) is int:
            return value if -_WHOLE < value < _WHOLE else _fraction(float(value), bill)
        if type(value) is bool:
            return value
        if type(value) is self._table_type:
            return self._table(value, depth + 1, bill)
        if type(value) is float:
            return _fraction(value, bill)
        if type(value) is self._null_type:
            return None
        raise DeclinedError


def _string(text: bytes, bill: Bill) -> str:
    if len(text) >= HASHED_BYTES:
        bill.add(WRITTEN_BYTE * len(text))
    return text.decode()


def _fraction(number: float, bill: Bill) -> object:
    if not math.isfinite(number):
        raise DeclinedError
    bill.add(FRACTION)
    return _RAW(b"%.14g" % number)
