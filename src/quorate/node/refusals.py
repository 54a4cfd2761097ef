"""Refusals at a limit: which limit an error names, and what a node counts, logs and reports.

Libraries swallow such errors, so a program can be stuck at a limit without any sign of it. Errors
are recognised by their texts, because those are all that is left of them in a stored reply.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from quorate.kv.work import TOO_MUCH_WORK

LOG_PERIOD_US = 60_000_000
"""Each limit gets at most one line of the log in this time."""
RECENT_US = 600_000_000
"""A node's status names a limit until it has not been reached for this long."""


class Limit(NamedTuple):
    """A limit, or several with one remedy.

    Attributes:
        pattern: a regular expression that finds its errors.
        advice: what an operator or a programmer can do.
    """

    pattern: str
    advice: str


LIMITS = {
    "work": Limit(TOO_MUCH_WORK, "do less at a time, or raise it with CONFIG SET max-work-ms"),
    "work-before-level-7": Limit(
        "too many (?:members|scripts) for one command|script exceeds its budget|too large for KEYS"
        r"|looks at (?:more than )?\d+ bytes|LCS takes strings of|BITFIELD takes up to",
        "do less at a time, or raise the cluster to level 7; see docs/upgrade.md",
    ),
    "maxmemory": Limit(
        "OOM command not allowed|^-OOM ", "remove keys, or raise it with CONFIG SET maxmemory"
    ),
    "script-memory": Limit("memory exceeds maximum", "hold less in one script, or raise maxmemory"),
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
    "other": Limit("exceeds? maximum", "the error names the limit; see docs/limits.md"),
}
"""By the names that metrics, log and status show. The first one that matches counts."""

_SEARCHED_BYTES = 256
"""A script can answer with an error of megabytes."""
_PATTERNS = {name: re.compile(limit.pattern.encode()) for name, limit in LIMITS.items()}
_ANY = re.compile("|".join(limit.pattern for limit in LIMITS.values()).encode())


def limit_of(error: bytes) -> str | None:
    """Returns the name of the limit that has caused an encoded error, if one has."""
    error = error[:_SEARCHED_BYTES]
    if _ANY.search(error) is None:
        return None
    return next(name for name, pattern in _PATTERNS.items() if pattern.search(error))


class RefusalStatus(msgspec.Struct, frozen=True):
    """A limit at which a node has refused commands lately.

    Attributes:
        limit: its name in `LIMITS`.
        count: of the refusals since the last time without any that was as long as `RECENT_US`.
        command: the name of the last one; empty if it is not known.
    """

    limit: str
    count: int
    command: str


def describe_refusals(refusals: RefusalStatus, client: str = "") -> str:
    """Returns a text that follows the name of a node, with what to do."""
    count = "1 command" if refusals.count == 1 else f"{refusals.count:,} commands"
    last = (
        f"{refusals.command.upper() or 'one'} of {client}" if client else refusals.command.upper()
    )
    advice = LIMITS.get(refusals.limit, LIMITS["other"]).advice  # a later release may know more
    return (
        f"has refused {count} at the limit `{refusals.limit}`{last and f', last {last}'}: {advice}"
    )


class _Recent(msgspec.Struct):
    log_at: int
    count: int = 0
    logged: int = 0
    last_at: int = 0
    command: str = ""
    client: str = ""

    @property
    def deadline(self) -> int:
        return self.log_at if self.count > self.logged else self.last_at + RECENT_US


class Refusals:
    """The refusals of one node.

    Attributes:
        by_limit: how many there were; read-only. It has every limit from the start, so that the
            first refusal shows as an increase.
        deadline: when `take_lines` has something to do; read-only.
    """

    def __init__(self) -> None:
        self.by_limit = dict.fromkeys(LIMITS, 0)
        self.deadline: int | None = None
        self._recent: dict[str, _Recent] = {}

    def reset(self) -> None:
        """Counts from 0 again, and forgets the recent ones."""
        self.by_limit = dict.fromkeys(LIMITS, 0)
        self.deadline = None
        self._recent.clear()

    def add(self, limits: Iterable[str], *, command: str, client: str, now: int) -> None:
        """Counts one refusal at each of these limits."""
        for limit in limits:
            self.by_limit[limit] += 1
            recent = self._recent.setdefault(limit, _Recent(log_at=now))
            recent.count += 1
            recent.last_at, recent.command, recent.client = now, command, client
        self.deadline = now

    def take_lines(self, now: int) -> list[str]:
        """Returns the lines that are due for the node's log, and forgets old refusals."""
        lines = []
        for limit, recent in list(self._recent.items()):
            if recent.deadline > now:
                continue
            if recent.count == recent.logged:
                del self._recent[limit]
                continue
            new = RefusalStatus(limit, recent.count - recent.logged, recent.command)
            lines.append(f"this node {describe_refusals(new, recent.client)}")
            recent.logged, recent.log_at = recent.count, now + LOG_PERIOD_US
        self.deadline = min((recent.deadline for recent in self._recent.values()), default=None)
        return lines

    def list_recent(self) -> tuple[RefusalStatus, ...]:
        return tuple(
            RefusalStatus(limit, recent.count, recent.command)
            for limit, recent in self._recent.items()
        )
