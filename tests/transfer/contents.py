"""What records hold, as plain data that can be compared with what a server answers."""

from typing import NamedTuple

from quorate.transfer.records import (
    PART_MEMBERS,
    HashRecord,
    KeyRecord,
    ListRecord,
    SetRecord,
    SortedSetRecord,
    StringRecord,
    UnsupportedRecord,
)


class Key(NamedTuple):
    """A hash is a dict of pairs: value and deadline. A sorted set is a dict of scores."""

    type: str
    value: object = None
    deadline_ms: int | None = None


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
        assert not isinstance(part.value, list | set | dict) or 0 < len(part.value) <= PART_MEMBERS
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
        case UnsupportedRecord():
            content = record.type_name, None
    return Key(*content, record.deadline_ms)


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
    return None


class Trickle:
    """A stream that gives one byte at a time, as a socket may."""

    def __init__(self, stream):
        self._stream = stream

    def read(self, size):
        return self._stream.read(min(size, 1))
