"""Counts the hits and misses of the reads that a node answers.

Reads inside entries are left out. Every node executes those, so the sum over the nodes would count
each several times.
"""

from typing import Final

from quorate.kv.data.database import Database
from quorate.kv.data.key_counts import KeyCounts
from quorate.kv.table.definition import Command, Returns
from quorate.protocol.replies import Reply
from quorate.slices import in_parts

_KEYS_PER_PAUSE: Final = 1_000
_VALUES: Final = Returns.VALUES


def count_hits(
    counts: KeyCounts, command: Command, arguments: list[bytes], reply: Reply, database: Database
) -> None:
    """Counts each key of a read that has just succeeded. It may pause."""
    if type(reply) is bytes and command.returns is _VALUES:  # `GET`, whose reply saves a look-up
        counts.hits += 1
    elif reply is None and command.returns is _VALUES:
        counts.misses += 1
    elif command.syntax.keys == (1, 1, 1):
        _count(counts, database, arguments[1])
    elif "readonly" in command.flags:
        for part in in_parts(command.used_keys(arguments), _KEYS_PER_PAUSE):
            for key, _ in part:
                _count(counts, database, key)


def _count(counts: KeyCounts, database: Database, key: bytes) -> None:
    if database.size_of(key) is None:
        counts.misses += 1
    else:
        counts.hits += 1
