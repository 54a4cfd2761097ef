"""Reconstructs states from a stopped node's data directory, using its snapshot and later log.

The directory is only read. It does not record how much of the log was committed, so the whole log
is replayed.
"""

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager

from quorate.archive.archive import read_head
from quorate.archive.contents import DamageError, NoSuchPointInTimeError
from quorate.archive.memory import load_memory
from quorate.codec.batch import Submission, decode_batch
from quorate.codec.errors import DecodeError
from quorate.raft.entry import EntryKind
from quorate.raft.snapshot import LogStart
from quorate.replica.records import Calendar, SectionHead
from quorate.replica.replicated_state import calendar_after, decode_level
from quorate.replica.state_machine import Interceptor, Place
from quorate.restore.date_search import DateSearch
from quorate.restore.points_in_time import LATEST, PointInTime, advice_on_unix_time
from quorate.restore.replay import LogPoint, Replay
from quorate.storage.disk import Disk, Readable
from quorate.storage.errors import CorruptionError
from quorate.storage.identity import load_identity
from quorate.storage.restart import examine_log, last_index
from quorate.storage.segments import segment_name, segment_numbers
from quorate.storage.snapshots import snapshot_name


class NodeData:
    """A stopped node's data. The constructor loads the log into memory and checks the snapshot.

    Raises:
        DamageError: the directory holds no complete state.
        StorageError: the directory cannot be read.
    """

    def __init__(self, disk: Disk) -> None:
        self.location = disk.location("")
        try:
            self.identity = load_identity(disk)
            restart = examine_log(disk, self.identity)
        except CorruptionError as error:  # its advice applies to running a node, not to a restore
            raise DamageError(
                f"{error.file} is damaged at byte {error.offset}: {error.reason}. Use another "
                "node's data"
            ) from error
        if restart.state.snapshot_is_lost:
            raise DamageError(f"{self.location} has lost its snapshot: use another node's data")
        self.damage = restart.warnings
        """A message for each damaged file whose contents are covered by other files."""
        self.snapshot_index = restart.state.snapshot.index
        """The index of the last entry in the snapshot; 0 without one."""
        self.last_index = last_index(restart.state)
        self._disk = disk
        self._snapshot = restart.state.snapshot
        self._entries = restart.state.entries

    @property
    def cluster_id(self) -> str:
        return self.identity.cluster_id

    @property
    def archive_location(self) -> str:
        """The node's archive location. Empty if it never archived, or the record is unreadable."""
        try:
            memory = load_memory(self._disk)
        except DecodeError:
            return ""
        return "" if memory is None else memory.location

    @property
    def is_sole_voter(self) -> bool:
        """Whether this node has been the only voter since its snapshot."""
        later = [entry for entry in self._entries if entry.index > self.snapshot_index]
        configurations = [self._snapshot.configuration, *(entry.configuration for entry in later)]
        voters = {voter.id for each in configurations if each is not None for voter in each.voters}
        return voters == {self.identity.node}

    @property
    def committed_index(self) -> int:
        """The last index known to be committed. A sole voter commits what it has stored."""
        return self.last_index if self.is_sole_voter else self.snapshot_index

    def level_and_date(self) -> tuple[int, int]:
        """Returns the feature level and Unix time at the end of the log, without a replay."""
        level, time_ms, calendar = 1, 0, Calendar()
        if self.snapshot_index:
            head = self._read_head()
            level, time_ms, calendar = head.level, head.time_ms, head.calendar
        for entry in self._entries:
            if entry.index > self.snapshot_index:
                time_ms, calendar = entry.time_ms, calendar_after(calendar, entry, level)
                if entry.kind is EntryKind.LEVEL:
                    level = decode_level(entry.data).level
        return level, time_ms + calendar.offset_ms

    def _read_head(self) -> SectionHead:
        with closing(self._disk.open(self._snapshot_name)) as file:
            return read_head(file, self._disk.location(self._snapshot_name))

    @contextmanager
    def open_files(self) -> Iterator[dict[str, Readable]]:
        """Opens the snapshot and the segments of the log, and yields them by name."""
        names = list(map(segment_name, segment_numbers(self._disk)))
        if self.snapshot_index:
            names.append(self._snapshot_name)
        with ExitStack() as stack:
            yield {name: stack.enter_context(closing(self._disk.open(name))) for name in names}

    def command_at(self, place: Place) -> bytes | None:
        """Returns a command of the log after the snapshot; None if there is no such command."""
        if not self.snapshot_index < place.entry <= self.last_index:
            return None
        entry = self._entries[place.entry - self._entries[0].index]
        operations = decode_batch(entry.data) if entry.kind is EntryKind.DATA else ()
        commands = [c for each in operations if isinstance(each, Submission) for c in each.commands]
        return commands[place.position - 1] if place.position <= len(commands) else None

    def locate(self, point: PointInTime, *, clock_ms: int) -> tuple[PointInTime, tuple[str, ...]]:
        """Resolves an operator's point in time for `replay`, and returns it with any remarks.

        Raises:
            NoSuchPointInTimeError: the time does not identify exactly one state.
        """
        if point.date_ms is None:
            return point, ()
        search = DateSearch(point.date_ms)
        if self.snapshot_index and not self._has_whole_log:
            search.begin_with(self._read_head())
        for entry in self._entries:
            if entry.index > search.index:
                search.add_entry(entry, {})
        found = search.conclude(self.location, clock_ms=clock_ms)
        return point if found.index is None else PointInTime(index=found.index), found.remarks

    @property
    def _has_whole_log(self) -> bool:
        return bool(self._entries) and self._entries[0].index == 1

    @property
    def _snapshot_name(self) -> str:
        return snapshot_name(LogStart(self._snapshot.index, self._snapshot.term))

    def replay(self, point: PointInTime = LATEST, interceptor: Interceptor | None = None) -> Replay:
        """Returns the state at a point in time.

        Raises:
            NoSuchPointInTimeError: the point is before the snapshot or after the log.
            ApplyError: a command has failed.
            ArchiveError: the snapshot cannot be read.
        """
        until = self.last_index if point.index is None else point.index
        if not 0 < until <= self.last_index:
            advice = advice_on_unix_time(until)
            raise self._lacks(point, f"its log ends with index {self.last_index}{advice}")
        replay = self._begin(point)
        replay.sessions.interceptor = interceptor
        for entry in self._entries:
            if replay.index < entry.index <= until:
                date_ms = replay.state.date_of(entry)
                if _is_after(date_ms, point):
                    break
                replay.apply(entry, date_ms, self.location)
        if point.date_ms is not None:
            if replay.date_ms is None:
                raise self._lacks(
                    point, "it has no entry with a Unix time before that: give an index"
                )
            if replay.index == until and replay.date_ms < point.date_ms:
                reason = f"it ends with {replay.position}: leave out --at to use that point"
                raise self._lacks(point, reason)
        return replay

    def _begin(self, point: PointInTime) -> Replay:
        """Returns the latest state in the directory that is not after `point`."""
        first = LogPoint(self.snapshot_index)
        if self.snapshot_index == 0:
            return Replay()
        if point.index is None or point.index >= self.snapshot_index:
            name = self._snapshot_name
            with closing(self._disk.open(name)) as file:
                replay = Replay.of_snapshot(file, self._disk.location(name))
            if not _is_after(replay.date_ms, point):
                return replay
            first = replay.position
        if self._has_whole_log:
            return Replay()
        raise self._lacks(point, f"it begins with the snapshot of {first}")

    def _lacks(self, point: PointInTime, reason: str) -> NoSuchPointInTimeError:
        return NoSuchPointInTimeError(f"{self.location} does not have {point}; {reason}")


def _is_after(date_ms: int | None, point: PointInTime) -> bool:
    return date_ms is not None and point.date_ms is not None and date_ms > point.date_ms
