"""Finds the strings that a source has changed without telling its replicas.

`BITFIELD` lengthens or makes its key with zeros before it tries its writes. If they all fail under
`OVERFLOW FAIL`, Redis counts no change, and sends nothing.
"""

import re
from collections.abc import Iterator

from quorate.kv.data.keyspace import DATABASES
from quorate.tools.importing.comparison import scan
from quorate.tools.importing.following.shards import Shards
from quorate.tools.importing.reports import Console, counted
from quorate.tools.importing.source import Source
from quorate.tools.importing.target import Target
from quorate.transfer.translation import Key


class UnsentChanges:
    """Counts the source's `BITFIELD` calls. Create it before the source takes its snapshot."""

    def __init__(self, shards: Shards, target: Target, console: Console) -> None:
        self._shards = shards
        self._target = target
        self._console = console
        self._calls_before = sum(map(_calls_of, shards))
        self._is_announced = False

    def are_possible(self, sent_calls: int) -> bool:
        """Whether the source has executed calls of `BITFIELD` that it has not sent."""
        return sum(map(_calls_of, self._shards)) != self._calls_before + sent_calls

    def announce_once(self, sent_calls: int) -> None:
        """Warns the operator of a long switch before the writers are stopped for it."""
        if not self._is_announced and self.are_possible(sent_calls):
            self._is_announced = True
            self._console.say(
                "the source executes BITFIELD, and does not send all its effects. So the switch "
                "may have to compare the lengths of all strings: allow a minute for each million "
                "keys"
            )

    def differing_keys(self) -> Iterator[Key]:
        """Yields the strings that differ in length."""
        done = 0
        for source in self._shards:
            for database in filter(source.has_database, range(DATABASES)):
                for names in scan(source, database):
                    done += len(names)
                    self._console.show_progress(f"comparing lengths: {counted(done, 'key')}")
                    yield from self._differing(source, database, names)

    def _differing(self, source: Source, database: int, names: list[bytes]) -> Iterator[Key]:
        commands = [[b"STRLEN", name] for name in names]
        here, there = (side.read(database, commands) for side in (self._target, source))
        for name, own, true in zip(names, here, there, strict=True):
            if isinstance(true, int) and true != own:
                yield database, name


def _calls_of(source: Source) -> int:
    counts = source.info(b"commandstats").get("cmdstat_bitfield", "")
    found = re.match(r"calls=(\d+)", counts)
    return int(found[1]) if found else 0
