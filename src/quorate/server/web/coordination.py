"""The calls by which the web console shows locks and feeds."""

from importlib.resources import files
from typing import Any

import msgspec

from quorate.server.web.api_call import ApiCall
from quorate.server.web.keys import SCAN_COUNT, Excerpt, literal
from quorate.server.web.messages import HttpResponse, json_response

SHOWN_LOCKS = 50
SHOWN_CONTENDERS = 20
"""Of the holders of each lock, and of its waiters."""
SHOWN_TEXT_BYTES = 256
"""Of the name of a lock, and of the id and the value of a contender."""
SHOWN_FEEDS = 500
MAX_LOCK_SCANS = 80
"""With `SCAN_COUNT`, one call examines about 20,000 names."""

_NAMES_KEY = b"quorate:locks"
_LOCKS_SCRIPT = files(__package__).joinpath("locks.lua").read_bytes()
_LIMITS = (SHOWN_LOCKS, MAX_LOCK_SCANS, SCAN_COUNT, SHOWN_CONTENDERS, SHOWN_TEXT_BYTES)


class _NameFilter(msgspec.Struct, forbid_unknown_fields=True):
    contains: bytes = b""


async def locks(call: ApiCall) -> HttpResponse:
    """Describes some of the locks that the user may read, in the order of their names."""
    pattern = b"*" + literal(call.arguments(_NameFilter).contains) + b"*"
    found, unreadable, is_cut = [], 0, 0
    count = await call.client.call("ZCARD", _NAMES_KEY)
    if count:  # else the cluster's level may be too low for the script
        script = ("EVAL_RO", _LOCKS_SCRIPT, 1, _NAMES_KEY)
        found, unreadable, is_cut = await call.client.call(*script, pattern, *_LIMITS)
    shown = [_lock(lock) for lock in sorted(found, key=lambda lock: lock[0])]
    return json_response(
        {"count": count, "locks": shown, "unreadable": unreadable, "is_cut": bool(is_cut)}
    )


def _lock(lock: list[Any]) -> dict[str, object]:
    name, limit, holder_count, holders, waiter_count, waiters = lock
    return {
        "name": Excerpt(*name),
        "limit": limit,
        "holder_count": holder_count,
        "holders": [_contender(each) for each in sorted(holders, key=lambda each: each[2])],
        "waiter_count": waiter_count,
        "waiters": [_contender(each) for each in waiters],
    }


def _contender(contender: list[Any]) -> dict[str, object]:
    name, value, token, lease_ms = contender
    return {
        "id": Excerpt(*name),
        "value": value and Excerpt(*value),
        "token": token and token.decode(errors="replace"),  # too large for JavaScript
        "lease_ms": lease_ms,
    }


async def feeds(call: ApiCall) -> HttpResponse:
    """Returns the first rows of `QUORATE.FEED LIST` with a text in the name of their stream."""
    contains = call.arguments(_NameFilter).contains
    rows = await call.client.call("QUORATE.FEED", "LIST")
    matching = [row for row in rows if contains in row[0]]
    shown = [
        {
            "stream": stream,
            "prefix": prefix,
            "max_length": max_length,
            "length": length,
            "last": last.decode(),
            "oldest": oldest.decode(),
        }
        for stream, prefix, max_length, length, last, oldest in matching[:SHOWN_FEEDS]
    ]
    return json_response({"count": len(rows), "feeds": shown, "is_cut": len(shown) < len(matching)})
