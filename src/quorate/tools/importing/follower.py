"""Brings the cluster to any position of a running source."""

from collections.abc import Iterable, Iterator
from itertools import groupby

from quorate.kv.data.keyspace import DATABASES
from quorate.tools.importing.comparison import note_keys
from quorate.tools.importing.loader import RECORDS_PER_REPORT, Loader, load_code
from quorate.tools.importing.mirror import Mirror
from quorate.tools.importing.replica_link import ReplicaLink
from quorate.tools.importing.reports import Console, ImportFailedError, Omissions, counted, named
from quorate.tools.importing.source import Fetched, Source, SourcePosition
from quorate.tools.importing.spool import ChangeSpool
from quorate.tools.importing.target import Target, check_fatal
from quorate.transfer.rdb import read_dump
from quorate.transfer.records import KeyRecord, LibraryRecord, Record, UnsupportedRecord
from quorate.transfer.replication import ChangeParser, Step
from quorate.transfer.translation import Key

READ_BYTES = 64 * 1024
"""The most bytes of changes that are applied at a time."""
MAX_FETCHED_KEYS = 256
RECORDS_PER_ADVANCE = 5_000
_WAIT_S = 0.1


class SourceFollower:
    """Loads the snapshot of a source, and follows its changes.

    Args:
        source: the connection that fetches single keys.
        link: the replication link that received the snapshot.
        spool: the changes after the snapshot.
        parser: parses the changes from the snapshot's offset on.
        target: the cluster.
        mirror: applies the changes.
        omissions: handles data that the cluster does not support.
        console: shows progress.
        replaces: whether keys and libraries of the cluster may be replaced.
    """

    def __init__(
        self,
        source: Source,
        link: ReplicaLink,
        spool: ChangeSpool,
        parser: ChangeParser,
        target: Target,
        mirror: Mirror,
        omissions: Omissions,
        console: Console,
        *,
        replaces: bool,
    ) -> None:
        self._source = source
        self._link = link
        self._spool = spool
        self._parser = parser
        self._target = target
        self._mirror = mirror
        self._omissions = omissions
        self._console = console
        self._replaces = replaces
        self._read = parser.offset
        self._postponed: list[Step] = []
        self._libraries: list[bytes | None] = []  # the names of the source's libraries

    @property
    def has_stale(self) -> bool:
        return bool(self._mirror.stale) or self._mirror.are_libraries_stale

    def load(self, records: Iterable[Record], keys: int) -> None:
        """Writes the snapshot, which has this number of keys."""
        mirror, done = self._mirror, 0
        if self._replaces:
            note_keys(self._target, mirror.foreign, self._console)
        loader = Loader(self._target, self._skip, mirror.deadlines.hold, may_exist=self._replaces)
        for number, record in enumerate(records, 1):
            if isinstance(record, KeyRecord):
                done += record.is_first
                mirror.foreign.discard((record.database, record.key))
                loader.add(record)
            else:
                loader.flush()
                name = load_code(record, self._target, self._omissions, replaces=self._replaces)
                self._libraries += [name] * isinstance(record, LibraryRecord)
            if number % RECORDS_PER_REPORT == 0:
                self._link.check()
                self._console.show_progress(f"loading: {done:,} of {counted(keys, 'key')}")
            if number % RECORDS_PER_ADVANCE == 0:
                loader.flush()
                mirror.deadlines.advance()
        loader.flush()
        mirror.deadlines.advance()

    def _skip(self, key: Key, reason: str) -> None:
        if self._mirror.skipped.add(key):
            self._omissions.omit(named(key), reason)

    def reach(self, position: SourcePosition) -> None:
        """Applies the changes up to a position, and none after it."""
        for steps in self._steps_before(position):
            self._mirror.apply(steps, position.time_ms)
            self._acknowledge()

    def reach_without_writes(self, position: SourcePosition) -> bool:
        """Like `reach` while keys only expire. Stops before a client's write and returns False."""
        for steps in self._steps_before(position):
            commands = [command for step in steps for command in step.commands]
            if any(self._mirror.is_write(*command, position.time_ms) for command in commands):
                self._postponed = steps
                return False
            self._mirror.apply(steps, position.time_ms)
        return True

    def _steps_before(self, position: SourcePosition) -> Iterator[list[Step]]:
        self._link.check()
        if self._link.history not in position.histories or position.offset < self._read:
            raise ImportFailedError(
                f"the source {self._source.address} was restarted, or another server answers "
                "there now, as behind a load balancer"
            )
        steps, self._postponed = self._postponed, []
        yield steps
        while (behind := position.offset - self._read) > 0:
            self._link.check()
            self._console.show_progress(f"following: {behind:,} bytes behind")
            data = self._spool.read(min(behind, READ_BYTES), _WAIT_S)
            self._read += len(data)
            yield self._parser.receive(data)

    def _acknowledge(self) -> None:
        if not self.has_stale:
            self._link.acknowledged = self._parser.offset

    def refresh(self) -> None:
        """Fetches the keys and libraries that are stale now. Others may become stale meanwhile."""
        mirror = self._mirror
        remaining = len(mirror.stale)
        while remaining > 0 and (keys := mirror.stale.oldest(MAX_FETCHED_KEYS)):
            self._console.show_progress(f"fetching {counted(remaining, 'key')} anew")
            position, fetched = self._source.fetch(keys)
            # The values are valid at exactly this position: no change is then missed or applied
            # twice.
            self.reach(position)
            self._replace(fetched)
            remaining -= max(1, len(fetched))
        if mirror.are_libraries_stale:
            self._replace_libraries()
        self._acknowledge()

    def _replace(self, fetched: list[Fetched]) -> None:
        mirror, refused = self._mirror, set[Key]()

        def skip(key: Key, reason: str) -> None:
            refused.add(key)
            self._skip(key, reason)

        for each in fetched:
            mirror.stale.discard(each.key)
        fetched = sorted(
            e for e in fetched if e.type_name != b"none" or e.key not in mirror.foreign
        )
        for database, group in groupby(fetched, key=lambda each: each.key[0]):
            if database < DATABASES:
                deletions = [[b"DEL", each.key[1]] for each in group]
                for reply in self._target.write(database, deletions):
                    check_fatal(reply)
        loader = Loader(self._target, skip, mirror.deadlines.hold, may_exist=False)
        for each in fetched:
            mirror.foreign.discard(each.key)
            mirror.deadlines.forget(each.key)
            if each.is_hidden:
                mirror.hidden.add(each.key)
            else:
                mirror.hidden.discard(each.key)
            for record in _records_of(each):
                assert isinstance(record, KeyRecord)
                loader.add(record)
        loader.flush()
        for key in {each.key for each in fetched} - refused:
            mirror.skipped.discard(key)
        mirror.deadlines.advance()

    def _replace_libraries(self) -> None:
        """Loads all libraries again. No key depends on them, so they need no position."""
        self._mirror.are_libraries_stale = False
        codes = self._source.libraries()
        for name in filter(None, self._libraries):
            check_fatal(self._target.write(0, [[b"FUNCTION", b"DELETE", name]])[0])
        self._libraries = [
            load_code(LibraryRecord(code), self._target, self._omissions, replaces=self._replaces)
            for code in codes
        ]


def _records_of(fetched: Fetched) -> Iterable[Record]:
    database, name = fetched.key
    if fetched.payload is not None:
        return read_dump(
            fetched.payload, database=database, key=name, deadline_ms=fetched.deadline_ms
        )
    if fetched.type_name == b"none":
        return []
    type_name = fetched.type_name.decode(errors="replace")
    return [UnsupportedRecord(database=database, key=name, type_name=type_name)]
