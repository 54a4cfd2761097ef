"""The web console's API calls for browsing and editing keys. Each reads a bounded amount.

The page in the browser may be minutes old. A call that replaces or deletes a string therefore
includes the value that the user saw, and does nothing if the value has changed since.
"""

import re
from collections import Counter
from functools import partial
from heapq import nlargest
from http import HTTPStatus
from typing import Annotated, Any

import msgspec

from quorate.kv.machine import KeyValueMachine
from quorate.server.web.api_call import TOO_LARGE, ApiCall, NodeClient, checked
from quorate.server.web.http_connection import HttpError, HttpResponse, json_response, text_response

SCAN_COUNT = 250
MAX_SCANS = 40
"""With `SCAN_COUNT`, one call examines about 10,000 keys."""
ENOUGH_NAMES = 100
"""A call scans no further when it has found this many keys and prefixes."""
SHOWN_STRING_BYTES = 16 * 1024
SHOWN_ELEMENT_BYTES = 1024
SHOWN_LONG_BYTES = 1024 * 1024
"""Replaces both limits if the user asks for long values."""
ELEMENTS_PER_CALL = 100
ELEMENT_BYTES_PER_CALL = 1024 * 1024
"""Fewer elements are read if their mean size says that they would exceed this."""
SHOWN_FIELDS = 32
"""The maximum number of fields shown per stream entry."""
SHOWN_GROUPS = 20
SHOWN_CONSUMERS = 50
"""The maximum number of consumers shown per group."""
_NO_SUCH_KEY = "there is no such key: it may have expired"
_SEPARATOR = b":"
_DELETE_IF_EQUAL = ("WATCH KEY", "MULTI", "EXEC")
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
_DatabaseNumber = Annotated[int, msgspec.Meta(ge=0, le=15)]

_Seconds = Annotated[int, msgspec.Meta(ge=1)]  # `EXPIRE` deletes the key at 0
_HAS_CHANGED = "the key has changed since the page showed it, so nothing was done"


# --------------------------------------------------------------------- showing


class _Search(msgspec.Struct, forbid_unknown_fields=True):
    database: _DatabaseNumber = 0
    prefix: bytes = b""
    contains: bytes = b""
    cursor: _Cursor = "0"


class _Lookup(msgspec.Struct, forbid_unknown_fields=True):
    key: bytes
    database: _DatabaseNumber = 0
    cursor: _ValueCursor = "0"
    shows_long: bool = False


class Excerpt(msgspec.Struct):
    """The first bytes of a string, and the string's full size."""

    data: bytes
    size: int


async def list_keys(call: ApiCall) -> HttpResponse:
    """Lists the keys with a prefix, grouped by longer prefixes unless a text is searched for."""
    search, client = call.arguments(_Search), call.client
    await _select(client, search.database)
    pattern = literal(search.prefix) + b"*"
    if search.contains:
        pattern += literal(search.contains) + b"*"
    keys: list[bytes] = []
    groups: Counter[bytes] = Counter()
    cursor = search.cursor.encode()
    exact = search.prefix + search.contains  # a scan may come to it last
    if cursor == b"0" and call.may("TYPE KEY", key=exact):
        keys += [exact] * (await client.call("TYPE", exact) != b"none")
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
    examples = [search.prefix, *call.node.gateway.clients.key_patterns(client.id)]
    return json_response(
        {
            "keys": [*dict.fromkeys(keys)],
            "groups": list(groups.items()),
            "cursor": cursor.decode(),
            "may_create": any(call.may("SET KEY - NX", key=each) for each in examples),
        }
    )


async def show_key(call: ApiCall) -> HttpResponse:
    """Describes a key, and lists the rows of its value starting at a cursor."""
    lookup, client = call.arguments(_Lookup), call.client
    key = lookup.key
    await _select(client, lookup.database)
    kind, ttl_ms, memory = await client.pipeline(
        ("TYPE", key), ("PTTL", key), ("MEMORY", "USAGE", key)
    )
    kind = checked(kind)
    if kind not in _LENGTH_COMMANDS:
        raise HttpError(HTTPStatus.NOT_FOUND, _NO_SUCH_KEY)
    length = await client.call(_LENGTH_COMMANDS[kind], key)
    memory = memory if isinstance(memory, int) else None  # the user may lack the permission
    count = max(1, min(ELEMENTS_PER_CALL, ELEMENT_BYTES_PER_CALL * length // (memory or 1)))
    may = _possible_changes(call, key, is_short=kind == b"string" and length <= SHOWN_STRING_BYTES)
    try:
        if kind == b"stream":
            content = await _read_stream(client, lookup, count)
        else:
            cursor, rows = await _read(client, kind, lookup, count=count, length=length)
            content = {"rows": rows, "cursor": str(cursor)}
    except HttpError as error:
        if str(error) != TOO_LARGE:
            raise
        content = {"rows": [], "cursor": "0", "problem": TOO_LARGE}
    return json_response(
        {
            "type": kind.decode(),
            "ttl_ms": ttl_ms if isinstance(ttl_ms, int) else None,
            "memory": memory,
            "length": length,
            "may": may,
            **content,
        }
    )


def _possible_changes(call: ApiCall, key: bytes, *, is_short: bool) -> dict[str, bool]:
    calls = {
        "edit": ["SET KEY - IFEQ - KEEPTTL"],
        "expire": ["EXPIRE KEY 1", "PERSIST KEY"],
        "delete": ["DEL KEY", *_DELETE_IF_EQUAL * is_short],
    }
    machine = call.node.replica.state.machine
    is_feed = isinstance(machine, KeyValueMachine) and key in machine.feeds.by_stream
    return {name: not is_feed and call.may(*each, key=key) for name, each in calls.items()}


async def _read(
    client: NodeClient, kind: bytes, lookup: _Lookup, *, count: int, length: int
) -> tuple[int, list[list[Excerpt]]]:
    """Returns the next cursor, which is 0 at the end, and the rows."""
    key, rows = lookup.key, partial(_rows, lookup)
    start = int(lookup.cursor) if lookup.cursor.isdigit() else 0  # the key may have been a stream
    last = start + count - 1
    following = last + 1 if last + 1 < length else 0
    match kind:
        case b"string":
            shown = SHOWN_LONG_BYTES if lookup.shows_long else SHOWN_STRING_BYTES
            return 0, [[Excerpt(await client.call("GETRANGE", key, 0, shown - 1), length)]]
        case b"list":
            return following, rows(await client.call("LRANGE", key, start, last), 1)
        case b"zset":
            return following, rows(await client.call("ZRANGE", key, start, last, "WITHSCORES"), 2)
        case b"hash":
            cursor, found = await client.call("HSCAN", key, start, "COUNT", count)
            return int(cursor), rows(found, 2)
        case _:
            cursor, found = await client.call("SSCAN", key, start, "COUNT", count)
            return int(cursor), rows(found, 1)


async def _read_stream(client: NodeClient, lookup: _Lookup, count: int) -> dict[str, object]:
    """Returns the entries before a cursor, the newest first, and the first groups."""
    key, end = lookup.key, "+" if lookup.cursor == "0" else f"({lookup.cursor}"
    entries = await client.call("XREVRANGE", key, end, "-", "COUNT", count + 1)
    rows = [
        {
            "id": entry_id.decode(),
            "fields": _rows(lookup, fields[: 2 * SHOWN_FIELDS], 2),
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


def _excerpt(element: bytes, shown: int = SHOWN_ELEMENT_BYTES) -> Excerpt:
    return Excerpt(element[:shown], len(element))


def _rows(lookup: _Lookup, elements: list[bytes], width: int) -> list[list[Excerpt]]:
    shown = SHOWN_LONG_BYTES if lookup.shows_long else SHOWN_ELEMENT_BYTES
    cells = [_excerpt(each, shown) for each in elements]
    return [cells[start : start + width] for start in range(0, len(cells), width)]


async def _select(client: NodeClient, database: int) -> None:
    if database:  # a user of database 0 needs no permission for `SELECT`
        await client.call("SELECT", database)


def literal(text: bytes) -> bytes:
    """Returns the pattern that matches only this text."""
    return re.sub(rb"[\\*?\[]", rb"\\\g<0>", text)


# --------------------------------------------------------------------- changing


class _Key(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    key: bytes
    database: _DatabaseNumber = 0


class _Creation(_Key):
    value: bytes
    ttl_s: _Seconds | None = None


class _Edit(_Key):
    seen: bytes
    value: bytes


class _Expiry(_Key):
    ttl_s: _Seconds | None


class _Deletion(_Key):
    seen: bytes | None = None


async def create(call: ApiCall) -> HttpResponse:
    """Creates a string, unless the key exists."""
    new, client = call.arguments(_Creation), call.client
    await _select(client, new.database)
    expiry = () if new.ttl_s is None else ("EX", new.ttl_s)
    if await client.call("SET", new.key, new.value, "NX", *expiry) is None:
        raise HttpError(HTTPStatus.CONFLICT, "this key exists: edit it, or choose another name")
    return text_response("the key is created")


async def edit(call: ApiCall) -> HttpResponse:
    """Replaces a string if it still has the value that the user saw. Keeps its time to live."""
    change, client = call.arguments(_Edit), call.client
    await _select(client, change.database)
    if await client.call("SET", change.key, change.value, "IFEQ", change.seen, "KEEPTTL") is None:
        raise HttpError(HTTPStatus.CONFLICT, _HAS_CHANGED)
    return text_response("the value is saved")


async def expire(call: ApiCall) -> HttpResponse:
    """Sets or removes a key's time to live."""
    change, client = call.arguments(_Expiry), call.client
    await _select(client, change.database)
    if change.ttl_s is None:
        exists = await client.call("PERSIST", change.key) or await client.call("EXISTS", change.key)
    else:
        exists = await client.call("EXPIRE", change.key, change.ttl_s)
    if not exists:
        raise HttpError(HTTPStatus.NOT_FOUND, _NO_SUCH_KEY)
    return text_response("the time to live is " + ("removed" if change.ttl_s is None else "set"))


async def delete(call: ApiCall) -> HttpResponse:
    """Deletes a key. With `seen`, deletes it only if it still has that value."""
    chosen, client = call.arguments(_Deletion), call.client
    await _select(client, chosen.database)
    if chosen.seen is not None:
        if not await _delete_if_equal(client, chosen.key, chosen.seen):
            raise HttpError(HTTPStatus.CONFLICT, _HAS_CHANGED)
    elif not await client.call("DEL", chosen.key):
        raise HttpError(HTTPStatus.NOT_FOUND, _NO_SUCH_KEY)
    return text_response("the key is deleted")


async def _delete_if_equal(client: NodeClient, key: bytes, value: bytes) -> bool:
    """Emulates `DELIFEQ`, which is available only since feature level 7."""
    await client.call("WATCH", key)
    if await client.call("TYPE", key) != b"string":
        return False
    # Read one extra byte, to detect a longer string without reading all of it.
    if await client.call("GETRANGE", key, 0, len(value)) != value:
        return False
    await client.call("MULTI")  # not pipelined: if it fails, `DEL` would run unconditionally
    await client.call("DEL", key)
    replies = await client.call("EXEC")
    return replies is not None and checked(replies[0]) == 1
