"""Recognises the errors caused by exceeding a limit, and counts them for metrics and status.

Libraries swallow such errors, so an application can be stuck at a limit without any sign of it.
Errors are recognised by their text, because a stored reply contains nothing else.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from quorate.kv.work import TOO_MUCH_WORK
from quorate.protocol.status import RefusalStatus

RECENT_US = 600_000_000
"""How long a limit stays in the node's status after it was last reached."""


class Limit(NamedTuple):
    """A limit, or several with one remedy."""

    pattern: str
    """A regular expression that finds its errors."""
    advice: str


LIMITS = {
    "work": Limit(TOO_MUCH_WORK, "do less at a time, or raise it with CONFIG SET max-work-ms"),
    "work-before-level-7": Limit(
        "too many (?:members|scripts) for one command|script exceeds its budget|too large for KEYS"
        r"|looks at (?:more than )?\d+ bytes|LCS takes strings of|BITFIELD takes up to",
        "do less at a time, or raise the cluster to level 7; see docs/operate/upgrade.md",
    ),
    "maxmemory": Limit(
        "OOM command not allowed|^-OOM ", "remove keys, or raise it with CONFIG SET maxmemory"
    ),
    "script-memory": Limit(
        "memory exceeds maximum", "use less memory per script, or raise maxmemory"
    ),
    "key-size": Limit("key exceeds maximum", "use shorter keys, or raise --max-key-bytes"),
    "string-size": Limit("string exceeds maximum", "split the value, or raise --max-value-bytes"),
    "reply-size": Limit("reply exceeds maximum", "read the data in parts"),
    "request-size": Limit(
        "request exceeds maximum|Protocol error: too big", "send the arguments in several commands"
    ),
    "transaction-size": Limit(
        "transaction (?:exceeds maximum|has more than)",
        "split the transaction, or send a pipeline without MULTI",
    ),
    "pipeline-size": Limit(
        "pipeline exceeds maximum",
        "send shorter pipelines, free space on the disk, or raise --max-spool-bytes",
    ),
    "subscriptions": Limit(
        "subscriptions of the cluster exceed", "end unused subscriptions, or raise maxmemory"
    ),
    "other": Limit("exceeds? maximum", "the error names the limit; see docs/reference/limits.md"),
}
"""The limits, by the names that metrics, log and status show. The first match wins."""

_SEARCHED_BYTES = 256
"""How much of an error is searched. A script can return an error that is megabytes long."""
_PATTERNS = {name: re.compile(limit.pattern.encode()) for name, limit in LIMITS.items()}
_ANY = re.compile("|".join(limit.pattern for limit in LIMITS.values()).encode())


def limit_of(error: bytes) -> str | None:
    """Returns the name of the limit that has caused an encoded error, if one has."""
    error = error[:_SEARCHED_BYTES]
    if _ANY.search(error) is None:
        return None
    return next(name for name, pattern in _PATTERNS.items() if pattern.search(error))


def advice_on(limit: str) -> str:
    """Returns the advice for a limit. The name may come from a later release."""
    return LIMITS.get(limit, LIMITS["other"]).advice


class _Series(msgspec.Struct):
    """A run of rejections, each less than `RECENT_US` after the previous one."""

    count: int = 0
    last_at: int = 0
    command: str = ""
    client: str = ""

    def add(self, now: int, count: int = 1) -> None:
        self.count, self.last_at = self.count_at(now) + count, now

    def count_at(self, now: int) -> int:
        return self.count if now < self.last_at + RECENT_US else 0


class Refusals:
    """Counts the commands and connections that a node has rejected at a limit or for overload."""

    def __init__(self) -> None:
        self.overload_total = 0
        """The requests rejected for overload since the start; `reset` keeps it."""
        self.reset()

    def reset(self) -> None:
        """Resets the counts, and forgets the recent rejections."""
        # Every limit starts at 0, so that its first rejection shows as an increase.
        self.by_limit = dict.fromkeys(LIMITS, 0)
        self._commands = {limit: _Series() for limit in LIMITS}
        self._connections = _Series()
        self._overload = _Series()

    def add(self, limits: Iterable[str], *, command: str, client: str, now: int) -> None:
        """Counts one rejection for each of these limits."""
        for limit in limits:
            self.by_limit[limit] += 1
            series = self._commands[limit]
            series.add(now)
            series.command, series.client = command, client

    def add_connection(self, now: int) -> None:
        """Counts a connection that was rejected because of the connection limit."""
        self._connections.add(now)

    def add_overload(self, now: int, requests: int = 1) -> None:
        """Counts requests that were rejected because they would not have been answered in time."""
        self.overload_total += requests
        self._overload.add(now, requests)

    def list_recent(self, now: int) -> tuple[RefusalStatus, ...]:
        return tuple(
            RefusalStatus(limit, series.count, series.command, series.client)
            for limit, series in self._commands.items()
            if series.count_at(now)
        )

    def count_recent_connections(self, now: int) -> int:
        return self._connections.count_at(now)

    def count_recent_overload(self, now: int) -> int:
        return self._overload.count_at(now)
