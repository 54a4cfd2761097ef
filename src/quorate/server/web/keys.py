"""The calls by which the web console lists keys and shows values, a bounded part at a time."""

import re
from collections import Counter
from heapq import nlargest
from http import HTTPStatus
from typing import Annotated, Any

import msgspec

from quorate.server.web.api_call import ApiCall
from quorate.server.web.messages import HttpError, HttpResponse, json_response
from quorate.server.web.node_client import NodeClient, checked

SCAN_COUNT = 250
MAX_SCANS = 40
"""With `SCAN_COUNT`, one call examines about 10,000 keys."""
ENOUGH_NAMES = 100
"""A call scans no further when it has found this many keys and prefixes."""
SHOWN_STRING_BYTES = 16 * 1024
SHOWN_ELEMENT_BYTES = 1024
ELEMENTS_PER_CALL = 100
ELEMENT_BYTES_PER_CALL = 1024 * 1024
"""Fewer elements are read if their mean size says that they would exceed this."""
SHOWN_FIELDS = 32
"""Of each entry of a stream."""
SHOWN_GROUPS = 20
SHOWN_CONSUMERS = 50
"""Of each group."""
NO_SUCH_KEY = "there is no such key: it may have expired"
_SEPARATOR = b":"
_LENGTH_COMMANDS = {
    b"string": "STRLEN",
    b"list": "LLEN",
    b"hash": "HLEN",
    b"set": "SCARD",
    b"zset": "ZCARD",
    b"stream": "XLEN",
}

_Cursor = Annotated[str, msgspec.Meta(pattern=r"\A[0-9]{1,20}\Z")]  # too large for JavaScript
_ValueCursor = Annotated[str, msgspec.Meta(pattern=r"\A[0-9]{1,20}(-[0-9]{1,20})?\Z")]
"""For a stream, the id of the last entry that was shown."""
DatabaseNumber = Annotated[int, msgspec.Meta(ge=0, le=15)]


class _Search(msgspec.Struct, forbid_unknown_fields=True):
    database: DatabaseNumber = 0
    prefix: bytes = b""
    contains: bytes = b""
    cursor: _Cursor = "0"


class _Lookup(msgspec.Struct, forbid_unknown_fields=True):
    key: bytes
    database: DatabaseNumber = 0
    cursor: _ValueCursor = "0"


class Excerpt(msgspec.Struct):
    """The beginning of a text, and the size of all of it."""

    data: bytes
    size: int


async def list_keys(call: ApiCall) -> HttpResponse:
    """Lists the keys with a prefix, grouped by longer prefixes unless a text is searched for."""
    search, client = call.arguments(_Search), call.client
    await select(client, search.database)
    pattern = literal(search.prefix) + b"*"
    if search.contains:
        pattern += literal(search.contains) + b"*"
    keys: list[bytes] = []
    groups: Counter[bytes] = Counter()
    cursor = search.cursor.encode()
    for _ in range(MAX_SCANS):
        cursor, found = await client.call("SCAN", cursor, "MATCH", pattern, "COUNT", SCAN_COUNT)
        for key in found:
            end = -1 if search.contains else key.find(_SEPARATOR, len(search.prefix))
            if end < 0:
                keys.append(key)
            else:
                groups[key[: end + 1]] += 1
        if cursor == b"0" or len(keys) + len(groups) >= ENOUGH_NAMES:
            break
    return json_response({"keys": keys, "groups": list(groups.items()), "cursor": cursor.decode()})


async def show_key(call: ApiCall) -> HttpResponse:
    """Describes a key, and lists the rows of its value from a cursor on."""
    lookup, client = call.arguments(_Lookup), call.client
    key = lookup.key
    await select(client, lookup.database)
    kind, ttl_ms, memory = await client.pipeline(
        ("TYPE", key), ("PTTL", key), ("MEMORY", "USAGE", key)
    )
    kind = checked(kind)
    if kind not in _LENGTH_COMMANDS:
        raise HttpError(HTTPStatus.NOT_FOUND, NO_SUCH_KEY)
    length = await client.call(_LENGTH_COMMANDS[kind], key)
    memory = memory if isinstance(memory, int) else None  # the user may lack the permission
    count = max(1, min(ELEMENTS_PER_CALL, ELEMENT_BYTES_PER_CALL * length // (memory or 1)))
    if kind == b"stream":
        content = await _read_stream(client, key, lookup.cursor, count)
    else:
        start = int(lookup.cursor) if lookup.cursor.isdigit() else 0  # it may have been a stream
        cursor, rows = await _read(client, kind, key, start, count=count, length=length)
        content = {"rows": rows, "cursor": str(cursor)}
    return json_response(
        {
            "type": kind.decode(),
            "ttl_ms": ttl_ms if isinstance(ttl_ms, int) else None,
            "memory": memory,
            "length": length,
            **content,
        }
    )


async def _read(
    client: NodeClient, kind: bytes, key: bytes, start: int, *, count: int, length: int
) -> tuple[int, list[list[Excerpt]]]:
    """Returns the next cursor, which is 0 at the end, and the rows."""
    last = start + count - 1
    following = last + 1 if last + 1 < length else 0
    match kind:
        case b"string":
            return 0, [
                [Excerpt(await client.call("GETRANGE", key, 0, SHOWN_STRING_BYTES - 1), length)]
            ]
        case b"list":
            return following, _rows(await client.call("LRANGE", key, start, last), 1)
        case b"zset":
            return following, _rows(await client.call("ZRANGE", key, start, last, "WITHSCORES"), 2)
        case b"hash":
            cursor, found = await client.call("HSCAN", key, start, "COUNT", count)
            return int(cursor), _rows(found, 2)
        case _:
            cursor, found = await client.call("SSCAN", key, start, "COUNT", count)
            return int(cursor), _rows(found, 1)


async def _read_stream(
    client: NodeClient, key: bytes, cursor: str, count: int
) -> dict[str, object]:
    """Returns the entries before a cursor, the newest first, and the first groups."""
    end = "+" if cursor == "0" else f"({cursor}"
    entries = await client.call("XREVRANGE", key, end, "-", "COUNT", count + 1)
    rows = [
        {
            "id": entry_id.decode(),
            "fields": _rows(fields[: 2 * SHOWN_FIELDS], 2),
            "field_count": len(fields) // 2,
        }
        for entry_id, fields in entries[:count]
    ]
    groups = await client.call("XINFO", "GROUPS", key)
    return {
        "rows": rows,
        "cursor": rows[-1]["id"] if len(entries) > count else "0",
        "groups": [await _group(client, key, _as_dict(each)) for each in groups[:SHOWN_GROUPS]],
        "group_count": len(groups),
    }


async def _group(client: NodeClient, key: bytes, group: dict[bytes, Any]) -> dict[str, object]:
    """Describes a group, and those of its consumers that have the most pending entries."""
    consumers = map(_as_dict, await client.call("XINFO", "CONSUMERS", key, group[b"name"]))
    return {
        "name": _excerpt(group[b"name"]),
        "last_id": group[b"last-delivered-id"].decode(),
        "pending": group[b"pending"],
        "lag": group[b"lag"],
        "consumer_count": group[b"consumers"],
        "consumers": [
            {"name": _excerpt(each[b"name"]), "pending": each[b"pending"], "idle_ms": each[b"idle"]}
            for each in nlargest(SHOWN_CONSUMERS, consumers, key=lambda each: each[b"pending"])
        ],
    }


def _as_dict(flat: list[Any]) -> dict[bytes, Any]:
    return dict(zip(flat[::2], flat[1::2], strict=True))


def _excerpt(element: bytes) -> Excerpt:
    return Excerpt(element[:SHOWN_ELEMENT_BYTES], len(element))


def _rows(elements: list[bytes], width: int) -> list[list[Excerpt]]:
    cells = [*map(_excerpt, elements)]
    return [cells[start : start + width] for start in range(0, len(cells), width)]


async def select(client: NodeClient, database: int) -> None:
    if database:  # a user of database 0 needs no permission for `SELECT`
        await client.call("SELECT", database)


def literal(text: bytes) -> bytes:
    """Returns the pattern that matches only this text."""
    return re.sub(rb"[\\*?\[]", rb"\\\g<0>", text)
