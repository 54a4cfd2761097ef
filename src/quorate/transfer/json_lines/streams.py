"""Reads the lines of a stream, and checks that together they describe a valid one."""

import re
from collections.abc import Iterator
from typing import Any

from quorate.protocol.stream_ids import MIN_ID, format_id, make_id
from quorate.rdb.values import (
    EntryItem,
    GroupItem,
    HistoryItem,
    PendingRow,
    StreamItem,
    consumer_items,
)
from quorate.transfer.json_lines import values
from quorate.transfer.json_lines.values import LineError, shown, wrong

_match_id = re.compile(r"([0-9]{1,20})-([0-9]{1,20})").fullmatch

_Object = dict[str, Any]


class StreamLines:
    """The lines of one stream so far. Methods raise `LineError`."""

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
        for field, value, place in values.pairs(entry.get("fields"), f"{where}.fields"):
            fields += [field, values.string(value, place)]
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
        name = values.string(group.get("name"), f"{where}.name")
        if name in self._groups:
            raise wrong(f"{where}.name", group["name"], "each group once")
        self._groups.add(name)
        read = _optional_number(group, where, "entries_read")
        return GroupItem(name, _id(group, where, "last_id"), read)

    def _consumer(self, consumer: _Object, where: str) -> Iterator[StreamItem]:
        group = values.string(consumer.get("group"), f"{where}.group")
        if group not in self._groups:
            raise wrong(f"{where}.group", consumer["group"], "the name of one of the .groups")
        entries = _objects(consumer, where, "pending", "id delivered_at_ms deliveries")
        pending = [_delivery(entry, place) for entry, place in entries]
        return consumer_items(
            group,
            values.string(consumer.get("name"), f"{where}.name"),
            _number(consumer, where, "seen_at_ms"),
            _optional_number(consumer, where, "active_at_ms"),
            pending,
        )


def _delivery(entry: _Object, where: str) -> PendingRow:
    time_ms, count = _number(entry, where, "delivered_at_ms"), _number(entry, where, "deliveries")
    return _id(entry, where, "id"), time_ms, count


def _objects(parent: _Object, where: str, name: str, fields: str) -> Iterator[tuple[_Object, str]]:
    """Yields the objects of an array with their places. Only `value` may not be missing."""
    array = parent.get(name)
    if array is None and name != "value":
        return
    if not isinstance(array, list):
        raise wrong(f"{where}.{name}", array, f"an array of objects with {_listed(fields)}")
    for position, each in enumerate(array):
        place = f"{where}.{name}[{position}]"
        yield _object(each, place, fields), place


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
    return values.whole_number(parent.get(name), f"{where}.{name}", "a whole number without quotes")


def _optional_number(parent: _Object, where: str, name: str) -> int | None:
    return None if parent.get(name) is None else _number(parent, where, name)
