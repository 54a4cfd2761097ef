"""The functions to which Lua offers a document (`priced.offer`)."""

from collections.abc import Callable
from typing import Any, Final

from quorate.kv.lua.codecs.json_reader import read_json
from quorate.kv.lua.codecs.json_writer import JsonWriter
from quorate.kv.lua.codecs.msgpack_reader import read_msgpack
from quorate.kv.lua.codecs.prices import Bill, DeclinedError

_IS_NEGATIVE: Final = b"return function(entries, key) return 1 / rawget(entries, key) < 0 end"

_Answer = tuple[object, ...] | None
"""The price, the result and its new long strings; None for a document that is declined."""


class Offers:
    """Serves one state of Lua."""

    def __init__(self, lua: Any, null: object) -> None:  # noqa: ANN401  # lupa has no types
        self._table_from: Callable[..., object] = lua.table_from
        self._lua_null = null
        self._writer = JsonWriter(type(lua.table()), type(null), lua.execute(_IS_NEGATIVE))

    def read_json(self, document: bytes) -> _Answer:
        bill = Bill()
        try:
            return self._answer(read_json(document, self._lua_null, bill), bill)
        except DeclinedError:
            return None

    def write_json(self, table: object) -> _Answer:
        bill = Bill()
        try:
            return self._answer(self._writer.write(table, bill), bill)
        except DeclinedError:
            return None

    def read_msgpack(self, data: bytes) -> _Answer:
        bill = Bill()
        try:
            return self._answer(read_msgpack(data, bill), bill)
        except DeclinedError:
            return None

    def _answer(self, value: object, bill: Bill) -> _Answer:
        """As Lua does, lupa fills an empty table entry by entry, so `pairs` has the same order."""
        if type(value) is dict or type(value) is list:
            value = self._table_from(value, recursive=True)
        return bill.units, value, *bill.long_strings
