"""Converts command replies to Lua values, and Lua values to command arguments and replies."""

import codecs
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from quorate.kv.lua.similar_strings import HASHED_BYTES, SimilarStrings
from quorate.protocol.doubles import format_double
from quorate.protocol.replies import (
    OK,
    DoubleText,
    ErrorReply,
    NullArray,
    Reply,
    Shape,
    Shaped,
    SimpleString,
)
from quorate.slices import PART_ITEMS, in_parts, pause_point

BYTES_PER_UNIT: Final = 8
ITEM_UNITS: Final = 50
_TABLE_UNITS: Final = 250
_DOUBLE_UNITS: Final = 300
_MAX_LINE_BYTES: Final = 8000
_QUICK_BYTES: Final = 4096
ITEM_BYTES: Final = 100
TABLE_BYTES: Final = 200
_LONG: Final = 2**63
EXACT: Final = 2**53
"""A double holds every integer up to this one."""
MAX_SINGLE_VALUES: Final = 64
"""Up to this many values are passed to Lua one by one, which is quicker than in a table."""
_BLANKS: Final = bytes.maketrans(b"\r\n", b"  ")
_next: Final = next  # compiled code looks up a built-in function at each use

_Content = Sequence[object] | dict[Any, object]


def number_text(number: float) -> bytes:
    """Formats a number as a command argument."""
    return b"nan" if math.isnan(number) else format_double(number)


def count_slots(count: int) -> int:
    """Returns the size of a Lua table's array part after `count` appends: a power of two.

    That size determines the result of `#` once the table has holes.
    """
    slots = min(count, 1)
    while slots < count:
        slots += slots
    return slots


_PADDINGS: Final = [[None] * (count_slots(count) - count) for count in range(MAX_SINGLE_VALUES + 1)]


def add_slots(values: list[object], items: list[Any]) -> None:
    """Appends up to `MAX_SINGLE_VALUES` items for a Lua table, padded to their `count_slots`."""
    values.extend(items)
    values.extend(_PADDINGS[len(items)])


def error_text(text: bytes) -> bytes:
    """Returns the field `err` for `redis.error_reply`."""
    code, blank, rest = text.partition(b"\0")[0].removeprefix(b"-").partition(b" ")
    return code + b" " + rest.strip(b"\r\n") if blank else b"ERR " + code.strip(b"\r\n")


def items_of(table: Any) -> Iterator[Any]:  # noqa: ANN401  # a value of Lua
    """Yields the items of a long Lua list, with pause points."""
    for number, item in enumerate(table.values()):
        if number % PART_ITEMS == 0 or (type(item) is bytes and len(item) > _QUICK_BYTES):
            pause_point()
        yield item


def read_result(items: Iterator[Any], *, keeps_bytes: bool) -> Reply:
    """Reads one value from the list that `results.lua` has written."""
    return _read_value(_next(items), items, keeps_bytes=keeps_bytes)


def _read_value(item: Any, rest: Iterator[Any], *, keeps_bytes: bool) -> Reply:  # noqa: ANN401
    if type(item) is bytes:
        return item
    if type(item) is int and -EXACT < item < EXACT:
        return item
    if item is False:
        return None
    if item is not True:  # out-of-range numbers convert as in Redis on x86
        return int(item) if -_LONG <= float(item) < _LONG else -_LONG
    kind, value = _next(rest), _next(rest)
    if type(value) is not int:
        return value if type(value) is bool else _read_text(kind, value, keeps_bytes=keeps_bytes)
    inner: list[Any] = []
    if value:
        for first in rest:  # compiled, a loop is several times faster than calls of `next`
            inner.append(_read_value(first, rest, keeps_bytes=keeps_bytes))
            if len(inner) == value:
                break
    return inner if kind == b"array" else Shaped(Shape.MAP if kind == b"map" else Shape.SET, inner)


def _read_text(kind: bytes, text: bytes, *, keeps_bytes: bool) -> Reply:
    if kind == b"double":
        return DoubleText(text) if text == b"nan" else float(text)
    if kind == b"line":
        return text.translate(_BLANKS)
    line = text.partition(b"\0")[0]
    if kind == b"ok":
        return OK if line == b"OK" else SimpleString(as_line(line, keeps_bytes=keeps_bytes))
    code, _, rest = as_line(line.rstrip(b"\r\n"), keeps_bytes=keeps_bytes).partition(" ")
    return ErrorReply(code, rest)


def as_line(text: bytes, *, keeps_bytes: bool = False) -> str:
    """Truncates an error or status to a line that any client accepts, at a character boundary."""
    line = text[:_MAX_LINE_BYTES].translate(_BLANKS)
    if keeps_bytes:
        return codecs.utf_8_decode(line, "surrogateescape", len(line) == len(text))[0]
    return line.decode(errors="replace").encode()[:_MAX_LINE_BYTES].decode(errors="ignore")


def lua_bytes(reply: Reply) -> int:
    """Estimates the memory needed to convert a non-string reply and hold it in Lua."""
    if not isinstance(reply, (list, tuple)):
        return lua_bytes(reply.items) if type(reply) is Shaped else ITEM_BYTES
    if len(reply) > PART_ITEMS:
        return sum(map(lua_bytes, in_parts(reply)))
    size = TABLE_BYTES
    for item in reply:
        size += ITEM_BYTES + len(item) if type(item) is bytes else lua_bytes(item)
    return size


class Tables:
    """Creates Lua tables, with pause points for large ones."""

    def __init__(self, table_from: Callable[[Any], Any], units_at_once: int) -> None:
        self.units_at_once = units_at_once
        self._table_from = table_from

    def make(self, content: _Content, units: int) -> object:
        """Creates a table whose content costs at most `units`. Even one string may be slow."""
        if units <= self.units_at_once:
            return self._table_from(content)
        table = self._table_from(())
        entries = content.items() if isinstance(content, dict) else enumerate(content, 1)
        for number, (key, value) in enumerate(entries):
            if number % PART_ITEMS == 0 or _is_long(key) or _is_long(value):
                pause_point()
            table[key] = value
        return table


def _pairs(items: Sequence[object]) -> Iterator[tuple[object, object]]:
    for part in in_parts(items):
        yield from zip(part[::2], part[1::2], strict=False)


def _is_long(value: object) -> bool:
    return type(value) is bytes and len(value) >= HASHED_BYTES


class Converter:
    """Converts one reply to a Lua value.

    Attributes:
        units: the price so far. Once it exceeds the budget, the value is left incomplete.
    """

    def __init__(self, tables: Tables, strings: SimilarStrings, budget: float, resp: int) -> None:
        self.units = 0
        self._tables = tables
        self._strings = strings
        self._budget = budget
        self._is_resp3 = resp == 3

    def convert_to_list(self, reply: Reply) -> object:
        """Like `convert`, but returns a short array as a list for a Lua table constructor."""
        replies = reply
        if type(reply) is Shaped and reply.shape is not Shape.PAIRED_MAP:
            replies = reply.items
        if self._is_resp3 or type(replies) is not list or len(replies) > MAX_SINGLE_VALUES:
            return self.convert(reply)
        self.units += ITEM_UNITS
        items = self._items(replies)
        return items if self.units <= self._tables.units_at_once else self._table(items)

    def convert(self, reply: Reply) -> object:
        self.units += ITEM_UNITS
        if isinstance(reply, bytes):
            self.units += len(reply) // BYTES_PER_UNIT + self._strings.add(reply)
            if len(reply) > _QUICK_BYTES:
                pause_point()
            return reply
        if type(reply) is list:  # much quicker than by `_content`
            return self._table(self._items(reply))
        if isinstance(reply, int):
            return float(reply)
        if reply is None or isinstance(reply, NullArray):
            return None if self._is_resp3 else False
        if isinstance(reply, str):
            return self.convert(reply.encode())
        if isinstance(reply, (float, DoubleText)):
            self.units += _DOUBLE_UNITS
            text = format_double(reply) if isinstance(reply, float) else reply.text
            return self._table({b"double": float(text)}) if self._is_resp3 else text
        return self._table(self._content(reply))

    def _content(
        self, reply: SimpleString | ErrorReply | Shaped | Sequence[Reply] | Mapping[str, Reply]
    ) -> _Content:
        if isinstance(reply, SimpleString):
            return {b"ok": self.convert(reply.text)}
        if isinstance(reply, ErrorReply):
            return {b"err": self.convert(str(reply)), b"ignore_error_stats_update": True}
        if isinstance(reply, Shaped):
            return self._shaped(reply.shape, reply.items)
        if isinstance(reply, Mapping):
            return self._shaped(Shape.MAP, [each for pair in reply.items() for each in pair])
        return self._items(reply)

    def _shaped(self, shape: Shape, replies: Sequence[Reply]) -> _Content:
        items = self._items(replies)
        if not self._is_resp3 and shape is not Shape.PAIRED_MAP:
            return items
        if shape is Shape.SET:
            members: dict[Any, object] = {item: True for part in in_parts(items) for item in part}
            return {b"set": self._table(members)}
        if self._is_resp3 and shape is not Shape.PAIRS:
            return {b"map": self._table(dict(_pairs(items)))}
        return [self._table(pair) for pair in _pairs(items)]

    def _items(self, replies: Sequence[Reply]) -> list[object]:
        if len(replies) > PART_ITEMS:
            return [item for part in in_parts(replies) for item in self._items(part)]
        items: list[object] = []
        for reply in replies:
            if self.units > self._budget:
                break
            if type(reply) is bytes and len(reply) < HASHED_BYTES:  # saves two calls
                self.units += ITEM_UNITS + len(reply) // BYTES_PER_UNIT
                items.append(reply)
            else:
                items.append(self.convert(reply))
        return items

    def _table(self, content: _Content) -> object:
        self.units += _TABLE_UNITS
        return self._tables.make(content, self.units) if self.units <= self._budget else False
