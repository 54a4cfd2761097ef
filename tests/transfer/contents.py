"""What records hold, as plain data that can be compared with what a server answers."""

from typing import NamedTuple

from quorate.protocol.stream_ids import format_id
from quorate.rdb.values import PART_MEMBERS, ConsumerItem, EntryItem, GroupItem, HistoryItem
from quorate.transfer.records import (
    HashRecord,
    KeyRecord,
    ListRecord,
    SetRecord,
    SortedSetRecord,
    StreamRecord,
    StringRecord,
    UnsupportedRecord,
)


class Key(NamedTuple):
    """A hash is a dict of pairs: value and deadline. A sorted set is a dict of scores.

    A stream is a dict too: see `_stream`.
    """

    type: str
    value: object = None
    deadline_ms: int | None = None


def replicated_part(stream):
    """Leaves out of a stream what Redis does not send to a replica, or not in every release."""
    kept = {"entry": slice(None), "history": slice(None), "group": slice(1), "pending": slice(2)}
    return {name: value[kept[name[0]]] for name, value in stream.items() if name[0] in kept}


def keys_in(records):
    """Joins the parts of all keys, and checks that they follow each other. Returns them by
    database and name."""
    keys, last = {}, None
    for record in records:
        if not isinstance(record, KeyRecord):
            continue
        name, part = (record.database, record.key), _key_of(record)
        if record.is_first:
            assert name not in keys
            keys[name] = part
        else:
            whole = keys[name]
            assert (last, whole.type, whole.deadline_ms) == (name, part.type, part.deadline_ms)
            (whole.value.extend if part.type == "list" else whole.value.update)(part.value)
        members = record.items if part.type == "stream" else part.value
        assert not isinstance(members, list | set | dict) or 0 < len(members) <= PART_MEMBERS
        last = name
    return keys


def _key_of(record):
    match record:
        case StringRecord():
            content = "string", record.value
        case ListRecord():
            content = "list", list(record.elements)
        case SetRecord():
            content = "set", set(record.members)
        case SortedSetRecord():
            content = "zset", dict(record.members)
        case HashRecord():
            deadlines_ms = record.field_deadlines_ms
            content = "hash", {f: (value, deadlines_ms.get(f)) for f, value in record.fields}
        case StreamRecord():
            content = "stream", dict(pair for item in record.items for pair in _pairs_of(item))
        case UnsupportedRecord():
            content = record.type_name, None
    return Key(*content, record.deadline_ms)


def _pairs_of(item):
    match item:
        case EntryItem(entry_id, fields):
            yield ("entry", format_id(entry_id)), fields
        case HistoryItem(last_id, added, max_deleted_id):
            yield ("history",), (format_id(last_id), added, format_id(max_deleted_id))
        case GroupItem(name, last_id, read):
            yield ("group", name), (format_id(last_id), read)
        case ConsumerItem(group, name, seen_ms, active_ms, pending):
            yield ("consumer", group, name), (seen_ms, -1 if active_ms is None else active_ms)
            for entry_id, time_ms, count in pending:
                yield ("pending", group, format_id(entry_id)), (name, count, time_ms)


def keys_of_server(execute, databases, *, has_field_deadlines=True):
    """Asks Redis or Quorate for all keys; `execute` takes words and returns a reply of RESP2."""
    keys = {}
    for database in databases:
        execute("SELECT", database)
        for key in execute("KEYS", "*"):
            kind = execute("TYPE", key).decode()
            deadline_ms = execute("PEXPIRETIME", key)
            value = _value(execute, key, kind, has_field_deadlines)
            keys[database, key] = Key(kind, value, None if deadline_ms == -1 else deadline_ms)
    execute("SELECT", 0)
    return keys


def _value(execute, key, kind, has_field_deadlines):
    match kind:
        case "string":
            return execute("GET", key)
        case "list":
            return execute("LRANGE", key, 0, -1)
        case "set":
            return set(execute("SMEMBERS", key))
        case "zset":
            flat = execute("ZRANGE", key, 0, -1, "WITHSCORES")
            return dict(zip(flat[::2], map(float, flat[1::2]), strict=True))
        case "hash":
            flat = execute("HGETALL", key)
            fields = flat[::2]
            deadlines_ms = [-1] * len(fields)
            if has_field_deadlines:
                deadlines_ms = execute("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
            return {
                field: (value, None if deadline_ms == -1 else deadline_ms)
                for field, value, deadline_ms in zip(fields, flat[1::2], deadlines_ms, strict=True)
            }
        case "stream":
            return _stream(_as_dict(execute("XINFO", "STREAM", key, "FULL", "COUNT", 0)))
    return None


def _stream(info):
    history = info[b"last-generated-id"], info[b"entries-added"], info[b"max-deleted-entry-id"]
    stream = {("entry", entry_id): fields for entry_id, fields in info[b"entries"]}
    stream["history",] = history
    for group in map(_as_dict, info[b"groups"]):
        name = group[b"name"]
        stream["group", name] = group[b"last-delivered-id"], group[b"entries-read"]
        for each in map(_as_dict, group[b"consumers"]):
            seen_ms = each[b"seen-time"]
            stream["consumer", name, each[b"name"]] = seen_ms, each.get(b"active-time", seen_ms)
        for entry_id, consumer, time_ms, count in group[b"pending"]:
            stream["pending", name, entry_id] = consumer, count, time_ms
    return stream


def _as_dict(flat):
    return dict(zip(flat[::2], flat[1::2], strict=True))


class Trickle:
    """A stream that gives one byte at a time, as a socket may."""

    def __init__(self, stream):
        self._stream = stream

    def read(self, size):
        return self._stream.read(min(size, 1))
