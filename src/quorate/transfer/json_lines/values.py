"""Decodes and validates the values in a JSON line, and checks a stream's lines for consistency.

The parameter `where` is a value's path within the line, in jq syntax, for `LineError` messages.
"""

import base64
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import msgspec

from quorate.protocol.doubles import parse_double
from quorate.protocol.stream_ids import MIN_ID, format_id, make_id
from quorate.rdb.values import (
    EntryItem,
    GroupItem,
    HistoryItem,
    PendingRow,
    StreamItem,
    consumer_items,
)

MAX_NUMBER = 2**63 - 1
_MAX_SHOWN = 40
_MIN_DEADLINE_MS = 10**10
"""A time in April 1970.

A smaller number is probably in seconds, a duration, or 0 for never, and the key would expire at
once.
"""

_match_id = re.compile(r"([0-9]{1,20})-([0-9]{1,20})").fullmatch

_Object = dict[str, Any]


class LineError(Exception):
    """A line is wrong; the message names the field, and says what to do."""


@dataclass(frozen=True, slots=True)
class _Fraction:
    """A number with a point or an exponent, as it was written: the value `1.10` is not `1.1`."""

    text: str


_decode = msgspec.json.Decoder(float_hook=_Fraction).decode


def decode_line(text: str) -> dict[str, Any]:
    """Returns the object on a line."""
    try:
        line = _decode(text)
    except UnicodeError as error:
        raise LineError(
            'it is not UTF-8: save the file as UTF-8, and write other bytes as {"base64": "..."}'
        ) from error
    except (msgspec.DecodeError, RecursionError) as error:
        raise LineError(f"{error}: {_advice(text)}") from error
    if not isinstance(line, dict):
        raise LineError(f"it is not a JSON object: {_advice(text)}")
    return line


def check_beginning(text: str) -> None:
    """Rejects a line that cannot be an object, given its first characters without blanks."""
    if text and not text.startswith("{"):
        raise LineError(f"it is not a JSON object: {_advice(text)}")


def _advice(text: str) -> str:
    if text.startswith("["):
        return "write one object on each line; `jq -c '.[]'` does that for an array"
    if text.startswith("{") and not text.endswith("}"):
        return "the file was cut off, or the object has several lines, which `jq -c .` would join"
    if "Infinity" in text:  # as Python's `json` writes it
        return 'write an infinite score as "inf" or "-inf", with the quotes'
    return 'write one object on each line, such as {"key": "greeting", "value": "hello"}'


def shown(value: object) -> str:
    """Formats a value for an error message."""
    if isinstance(value, list | dict):
        return "an array" if isinstance(value, list) else "an object"
    text = value.text if isinstance(value, _Fraction) else msgspec.json.encode(value).decode()
    return text if len(text) <= _MAX_SHOWN else f"{text[:_MAX_SHOWN]}..."


def wrong(where: str, value: object, expected: str) -> LineError:
    """Returns the error for a value that is missing, or is not what it should be."""
    found = "missing or null" if value is None else shown(value)
    return LineError(f"{where} is {found}: write {expected}")


def string(value: object, where: str) -> bytes:
    """Converts a JSON string, a base64 object or a number to bytes."""
    if isinstance(value, str):
        return value.encode()
    if type(value) is int:
        return b"%d" % value
    if isinstance(value, _Fraction):
        return value.text.encode()
    if not isinstance(value, dict) or value.keys() != {"base64"}:
        raise wrong(where, value, 'text in quotes, or {"base64": "..."}')
    try:
        # The program `base64` breaks its output into lines.
        return base64.b64decode("".join(str.split(value["base64"])), validate=True)
    except (ValueError, TypeError) as error:
        raise wrong(f"{where}.base64", value["base64"], "base64 with its padding") from error


def strings(value: object, where: str) -> list[bytes]:
    if not isinstance(value, list):
        raise wrong(where, value, 'an array, such as ["a", "b"]')
    return [
        each.encode() if type(each) is str else string(each, f"{where}[{position}]")
        for position, each in enumerate(value)
    ]


def pairs(value: object, where: str) -> Iterator[tuple[bytes, object, str]]:
    """Yields name, value and path for each item of an object, or of an array of pairs."""
    if isinstance(value, dict):
        for name, each in value.items():
            yield name.encode(), each, f"{where}[{shown(name)}]"
    elif isinstance(value, list):
        for position, pair in enumerate(value):
            path = f"{where}[{position}]"
            if not isinstance(pair, list) or len(pair) != 2:
                raise wrong(path, pair, 'a pair, such as ["a", 1]')
            yield string(pair[0], f"{path}[0]"), pair[1], f"{path}[1]"
    else:
        raise wrong(where, value, 'an object, such as {"a": 1}')


def score(value: object, where: str) -> float:
    """Parses a score, with or without quotes. Accepts what `ZADD` accepts."""
    is_scalar = type(value) in (str, int, _Fraction)
    number = parse_double(string(value, where)) if is_scalar else None
    if number is None:
        raise wrong(where, value, 'a number that fits a double, "inf" or "-inf"')
    return number


def whole_number(value: object, where: str, expected: str) -> int:
    """Returns a non-negative integer. Some programs write 7 as `7.0`."""
    if isinstance(value, _Fraction) and float(value.text).is_integer():
        value = int(float(value.text))
    if type(value) is not int or not 0 <= value <= MAX_NUMBER:
        raise wrong(where, value, expected)
    return value


def deadline_ms(value: object, where: str) -> int | None:
    if value is None:
        return None
    number = whole_number(value, where, "a number of milliseconds since 1970, without quotes")
    if number < _MIN_DEADLINE_MS:
        raise wrong(
            where, value, "milliseconds since 1970, not seconds or a duration; null for never"
        )
    return number


# ---------------------------------------------------------------------- streams


class StreamLines:
    """Parses and validates the successive lines of one stream. Methods raise `LineError`."""

    def __init__(self) -> None:
        self._top_id = MIN_ID
        self._length = 0
        self._has_history = False
        self._groups: set[bytes] = set()

    def read(self, line: _Object, *, is_last: bool) -> list[StreamItem]:
        items: list[StreamItem] = [
            self._entry(entry, where) for entry, where in _objects(line, "", "value", "id fields")
        ]
        if line.get("history") is not None:
            items.append(self._history(line["history"]))
        elif not self._has_history and (is_last or line.get("groups")):
            self._has_history = True
            items.append(HistoryItem(self._top_id, self._length, MIN_ID))
        for group, where in _objects(line, "", "groups", "name last_id entries_read"):
            items.append(self._group(group, where))
        names = "group name seen_at_ms active_at_ms pending"
        for consumer, where in _objects(line, "", "consumers", names):
            items += self._consumer(consumer, where)
        return items

    def _entry(self, entry: _Object, where: str) -> EntryItem:
        entry_id = _id(entry, where, "id")
        if self._has_history:
            raise LineError(f"{where} follows the history or a group: put all entries first")
        if entry_id <= self._top_id:
            raise wrong(
                f"{where}.id", entry["id"], f"an id above {format_id(self._top_id).decode()}"
            )
        fields: list[bytes] = []
        for field, value, path in pairs(entry.get("fields"), f"{where}.fields"):
            fields += [field, string(value, path)]
        if not fields:
            raise LineError(f"{where}.fields is empty: give at least one field")
        self._top_id, self._length = entry_id, self._length + 1
        return EntryItem(entry_id, fields)

    def _history(self, value: object) -> HistoryItem:
        where = ".history"
        history = _object(value, where, "last_id entries_added max_deleted_id")
        item = HistoryItem(
            _id(history, where, "last_id"),
            _number(history, where, "entries_added"),
            _id(history, where, "max_deleted_id"),
        )
        if self._has_history:
            raise LineError(".history comes too late: give it once, before the groups")
        if item.last_id < self._top_id:
            raise wrong(".history.last_id", history["last_id"], "the greatest id of the stream")
        if item.entries_added < self._length:
            raise wrong(".history.entries_added", item.entries_added, f"at least {self._length}")
        self._has_history = True
        return item

    def _group(self, group: _Object, where: str) -> GroupItem:
        name = string(group.get("name"), f"{where}.name")
        if name in self._groups:
            raise wrong(f"{where}.name", group["name"], "each group once")
        self._groups.add(name)
        read = _optional_number(group, where, "entries_read")
        return GroupItem(name, _id(group, where, "last_id"), read)

    def _consumer(self, consumer: _Object, where: str) -> Iterator[StreamItem]:
        group = string(consumer.get("group"), f"{where}.group")
        if group not in self._groups:
            raise wrong(f"{where}.group", consumer["group"], "the name of one of the .groups")
        entries = _objects(consumer, where, "pending", "id delivered_at_ms deliveries")
        pending = [_delivery(entry, path) for entry, path in entries]
        return consumer_items(
            group,
            string(consumer.get("name"), f"{where}.name"),
            _number(consumer, where, "seen_at_ms"),
            _optional_number(consumer, where, "active_at_ms"),
            pending,
        )


def _delivery(entry: _Object, where: str) -> PendingRow:
    time_ms, count = _number(entry, where, "delivered_at_ms"), _number(entry, where, "deliveries")
    return _id(entry, where, "id"), time_ms, count


def _objects(parent: _Object, where: str, name: str, fields: str) -> Iterator[tuple[_Object, str]]:
    """Yields an array's objects with their paths. All arrays except `value` are optional."""
    array = parent.get(name)
    if array is None and name != "value":
        return
    if not isinstance(array, list):
        raise wrong(f"{where}.{name}", array, f"an array of objects with {_listed(fields)}")
    for position, each in enumerate(array):
        path = f"{where}.{name}[{position}]"
        yield _object(each, path, fields), path


def _object(value: object, where: str, fields: str) -> _Object:
    if not isinstance(value, dict):
        raise wrong(where, value, f"an object with {_listed(fields)}")
    if unknown := value.keys() - fields.split():
        raise LineError(
            f"{where} has no field {shown(min(unknown))}: its fields are {_listed(fields)}"
        )
    return value


def _listed(fields: str) -> str:
    return fields.replace(" ", ", ")


def _id(parent: _Object, where: str, name: str) -> bytes:
    value = parent.get(name)
    found = _match_id(value) if isinstance(value, str) else None
    if found is None or max(int(found[1]), int(found[2])) >= 2**64:
        raise wrong(f"{where}.{name}", value, 'an id, such as "1700000000000-0"')
    return make_id(int(found[1]), int(found[2]))


def _number(parent: _Object, where: str, name: str) -> int:
    return whole_number(parent.get(name), f"{where}.{name}", "a whole number without quotes")


def _optional_number(parent: _Object, where: str, name: str) -> int | None:
    return None if parent.get(name) is None else _number(parent, where, name)
