"""Encodes exported data as JSON Lines, the output format of `quorate export`."""

import base64
import math
import re
from collections.abc import Iterable, Iterator
from itertools import chain, pairwise

import msgspec

from quorate.protocol.stream_ids import format_id
from quorate.rdb.values import ConsumerItem, EntryItem, GroupItem, HistoryItem, StreamItem
from quorate.transfer.records import (
    HashRecord,
    KeyRecord,
    LibraryRecord,
    ListRecord,
    Record,
    ScriptRecord,
    SetRecord,
    SortedSetRecord,
    StreamRecord,
    StringRecord,
)

VERSION = 1

_find_control = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f]").search
_encode = msgspec.json.Encoder().encode


def lines_of(records: Iterable[Record]) -> Iterator[bytes]:
    """Yields the lines of a file, each with its newline. `UnsupportedRecord` is not allowed.

    If `records` raises an exception, the end line is omitted, so readers can tell that the file is
    incomplete.
    """
    yield _line({"export": "begin", "version": VERSION})
    part = 0
    for record, following in pairwise(chain(records, [None])):
        assert record is not None
        if isinstance(record, LibraryRecord | ScriptRecord):
            kind = "library" if isinstance(record, LibraryRecord) else "script"
            yield _line({"type": kind, "value": json_of_bytes(record.code)})
            continue
        line: dict[str, object] = {"db": record.database, "key": json_of_bytes(record.key)}
        line |= _content(record)
        if record.deadline_ms is not None:
            line["expires_at_ms"] = record.deadline_ms
        part = 1 if record.is_first else part + 1
        has_more = isinstance(following, KeyRecord) and not following.is_first
        if has_more or part > 1:
            line |= {"part": part, "more": has_more}
        yield _line(line)
    yield _line({"export": "end"})


def _line(content: dict[str, object]) -> bytes:
    return _encode(content) + b"\n"


def _content(record: KeyRecord) -> dict[str, object]:
    match record:
        case StringRecord():
            return {"type": "string", "value": json_of_bytes(record.value)}
        case ListRecord():
            return {"type": "list", "value": [json_of_bytes(each) for each in record.elements]}
        case SetRecord():
            return {"type": "set", "value": [json_of_bytes(each) for each in record.members]}
        case SortedSetRecord():
            scores = [(member, _score(score)) for member, score in record.members]
            return {"type": "zset", "value": _mapping(scores)}
        case HashRecord():
            values = [(field, json_of_bytes(value)) for field, value in record.fields]
            content = {"type": "hash", "value": _mapping(values)}
            if record.field_deadlines_ms:
                content["fields_expire_at_ms"] = _mapping(record.field_deadlines_ms.items())
            return content
        case StreamRecord():
            return _stream(record.items)
    raise AssertionError(f"{type(record).__name__} has no line")


def _stream(items: list[StreamItem]) -> dict[str, object]:
    entries: list[object] = []
    history: dict[str, object] = {}
    groups: list[object] = []
    consumers: list[object] = []
    for item in items:
        match item:
            case EntryItem(entry_id, fields):
                pairs = zip(fields[::2], map(json_of_bytes, fields[1::2]), strict=True)
                entries.append({"id": _id(entry_id), "fields": _mapping(pairs)})
            case HistoryItem(last_id, added, max_deleted_id):
                history["last_id"], history["entries_added"] = _id(last_id), added
                history["max_deleted_id"] = _id(max_deleted_id)
            case GroupItem(name, last_id, read):
                groups.append(
                    {"name": json_of_bytes(name), "last_id": _id(last_id), "entries_read": read}
                )
            case ConsumerItem():
                consumers.append(_consumer(item))
    optional = {"history": history, "groups": groups, "consumers": consumers}
    given = {name: content for name, content in optional.items() if content}
    return {"type": "stream", "value": entries, **given}


def _consumer(item: ConsumerItem) -> dict[str, object]:
    return {
        "group": json_of_bytes(item.group),
        "name": json_of_bytes(item.name),
        "seen_at_ms": item.seen_ms,
        "active_at_ms": item.active_ms,
        "pending": [
            {"id": _id(entry_id), "delivered_at_ms": time_ms, "deliveries": count}
            for entry_id, time_ms, count in item.pending
        ],
    }


def _id(raw: bytes) -> str:
    return format_id(raw).decode()


def json_of_bytes(data: bytes) -> str | dict[str, str]:
    """Returns text as it is, and other bytes in base64."""
    if _find_control(data) is None:
        try:
            return data.decode()
        except UnicodeDecodeError:
            pass
    return {"base64": base64.b64encode(data).decode()}


def _score(score: float) -> float | str:
    return str(score) if math.isinf(score) else score


def _mapping(pairs: Iterable[tuple[bytes, object]]) -> object:
    """Returns an object if all names are distinct text, else an array of pairs."""
    named = [(json_of_bytes(name), value) for name, value in pairs]
    by_text = {name: value for name, value in named if isinstance(name, str)}
    return by_text if len(by_text) == len(named) else named
