"""Decides when a node takes a snapshot of its state, and takes it while the node keeps serving.

A snapshot is due when the persisted Raft state exceeds its bound, when a replay of the log would
take long, or on request. It is written in parts with pauses between them, so that however large the
state, no turn has to produce more than one part. A small state is a single part.

The bound may grow with the last snapshot, so that the cost of snapshots follows the writes and not
the size of the data. Memory and the counted work limit that growth. If applying the log has taken
longer than restoring the snapshot would, the bound falls again, so that a restart stays quick. It
falls at most so far that snapshots are twice as frequent, which protects the disk.

A snapshot is *late* if the node has postponed it while catching up. Until that snapshot is durable,
another restart would repeat the whole replay. So its parts are larger whenever no entries wait.
"""

from collections.abc import Iterator
from typing import Final

from quorate.raft.entry import Entry
from quorate.raft.log import entry_bytes
from quorate.raft.snapshot import SnapshotMetadata
from quorate.replica.history import ENTRY_OVERHEAD_STEPS
from quorate.replica.pressure import MemoryPressure
from quorate.replica.settings import NEVER, SnapshotSettings
from quorate.replica.state_machine import SnapshotRefusedError
from quorate.storage.snapshots import SnapshotPart

MAX_DELAY_US: Final = 10_000_000
"""Once long commands have delayed a snapshot this long, it gets a fifth of the time."""
_HURRY_FACTOR: Final = 8
"""The size of a large part, in ordinary parts."""

ENTRY_MEMORY_BYTES: Final = 140
"""An entry takes this much more in memory than on disk."""
_SNAPSHOT_BYTES_PER_REPLAY_STEP: Final = 32
_LEAST_REPLAY_STEPS: Final = 30_000_000
"""The bound grows until the log holds this much work, or more after a very large snapshot."""
_RESTORED_BYTES_PER_US: Final = 100
"""The speed of restoring a snapshot of short keys."""
_LEAST_REPLAY_US: Final = 2_500_000
"""A shorter replay is not worth an early snapshot. Staggering lowers this to 2 s."""


class _Walk:
    """A snapshot in progress, with an iterator over its remaining sections."""

    def __init__(self, metadata: SnapshotMetadata, sections: Iterator[bytes]) -> None:
        self.metadata = metadata
        self.sections = sections
        self.bytes_taken = 0
        self.is_whole = False


class SnapshotTaker:
    """Takes the snapshots of one node, one at a time. The attributes are read-only."""

    def __init__(self, settings: SnapshotSettings, pressure: MemoryPressure | None = None) -> None:
        self._settings = settings
        self._pressure = pressure or MemoryPressure()
        self._is_wanted = False
        self._is_late = False
        self._applied_entries = 0
        self._applied_bytes = 0
        self._applied_steps = 0
        self._applied_us = 0
        self._delay_us = 0
        self.priority_until = 0
        """No long task should start before this time."""
        self._walk: _Walk | None = None
        self._yields_to_digest = False
        self._is_part_pending = False
        self._not_before = 0
        self._replaced_until = 0
        self.completed = 0
        self.began_at = 0
        self.last_duration_us = 0
        self.has_failed = False
        """Whether the last attempt ran out of disk space or was rejected by the machine."""
        self.refusal = ""
        """Why the machine rejected the last attempt; empty if it did not."""

    # ------------------------------------------------------------------ when

    def applied(self, entry: Entry, steps: int = 0) -> None:
        """Counts an entry that the next snapshot will cover, and its work."""
        self._applied_entries += 1
        self._applied_bytes += entry_bytes(entry)
        self._applied_steps += steps

    def record_work(self, cpu_us: int) -> None:
        """Counts the CPU time of applying entries, which a replay would take again."""
        self._applied_us += cpu_us

    def record_delay(self, duration_us: int, now: int) -> None:
        """Records how long a command ran, during which no part could be taken."""
        if self._walk is not None or self._yields_to_digest:
            self._delay_us += duration_us
            if self._delay_us > MAX_DELAY_US:
                self.priority_until = now + duration_us // 4

    def want(self) -> None:
        """Requests a snapshot. If one is being taken, another one follows it."""
        self._is_wanted = True

    def want_at_once(self) -> None:
        """Requests a snapshot for an operator, who may have freed space after a failure."""
        self._is_wanted = True
        if self.has_failed:
            self.has_failed = False
            self._not_before = 0

    def replace_damaged(self, now: int) -> None:
        """Requests a snapshot in place of the newest one, which cannot be read any more.

        If the disk damages the new one too, the next attempt waits for `retry_us`.
        """
        if self._walk is None and not self._is_wanted and now >= self._replaced_until:
            self._is_wanted = True
            self._replaced_until = now + self._settings.retry_us

    def cancel_request(self) -> None:
        """Drops a request, because nothing was applied since the last snapshot."""
        self._is_wanted = False

    def may_be_due(self, raft_state_bytes: int, *, snapshot_bytes: int) -> bool:
        """Whether a snapshot is under way, requested, or due by size or work; cheap."""
        if self._walk is not None or self._is_wanted:
            return True
        least = self._settings.max_raft_state
        if least == NEVER:
            return False
        if self._applied_steps > self._settings.max_work_steps:
            return True
        return raft_state_bytes > least // 2 and (
            raft_state_bytes > self._bound(raft_state_bytes, snapshot_bytes)
        )

    def _bound(self, raft_state_bytes: int, snapshot_bytes: int) -> int:
        """Returns the size at which a log with entries like the present ones needs a snapshot."""
        settings, bound = self._settings, self._grown_bound(raft_state_bytes, snapshot_bytes)
        if settings.large_snapshot_bytes is None or settings.max_extra_bytes is None:
            return bound
        replay_us = max(_LEAST_REPLAY_US, snapshot_bytes // _RESTORED_BYTES_PER_US)
        if self._applied_us <= replay_us * settings.max_raft_state / settings.large_snapshot_bytes:
            return bound
        return (bound + settings.trailing_bytes) // 2  # the trailing bytes outlast each snapshot

    def _grown_bound(self, raft_state_bytes: int, snapshot_bytes: int) -> int:
        settings, entries = self._settings, self._applied_entries
        least, large = settings.max_raft_state, settings.large_snapshot_bytes
        if large is None or self._pressure.is_scarce:
            return least
        size = float(snapshot_bytes)
        if settings.max_extra_bytes is not None and entries:
            memory = raft_state_bytes + entries * ENTRY_MEMORY_BYTES
            steps = self._applied_steps + entries * ENTRY_OVERHEAD_STEPS
            most_steps = max(_LEAST_REPLAY_STEPS, snapshot_bytes // _SNAPSHOT_BYTES_PER_REPLAY_STEP)
            room = min((large + settings.max_extra_bytes) / memory, most_steps / steps)
            size = min(size, raft_state_bytes * room)
        return max(least, int(least * (size / large)))  # keeps the nodes' snapshots staggered

    def is_due(
        self,
        raft_state_bytes: int,
        now: int,
        *,
        is_catching_up: bool = False,
        snapshot_bytes: int = 0,
    ) -> bool:
        """Whether to begin a snapshot now.

        Args:
            is_catching_up: whether this node or one of its followers is far behind. A snapshot
                would be outdated at once, or would drop the entries that the follower needs.
            snapshot_bytes: the size of the newest snapshot.
        """
        if self._walk is not None or self._is_part_pending or now < self._not_before:
            return False
        if self._is_wanted:
            return True
        settings = self._settings
        if settings.max_raft_state == NEVER:
            return False
        if self._applied_steps > settings.max_work_steps and not is_catching_up:
            return True
        grace = settings.catch_up_bytes if is_catching_up else 0
        if raft_state_bytes <= self._bound(raft_state_bytes, snapshot_bytes) + grace:
            return False
        # Entries that are not applied stay in the log, and some of the applied ones too. A snapshot
        # that would free next to nothing is not worth writing.
        return 4 * self._applied_bytes >= raft_state_bytes

    def mark_late(self) -> None:
        """Records that this node's recovery postpones a snapshot, unless one is under way."""
        if self._walk is None:
            self._is_late = True

    def begin(self, metadata: SnapshotMetadata, sections: Iterator[bytes]) -> None:
        self._is_wanted = False
        self._applied_entries = self._applied_bytes = self._applied_steps = self._applied_us = 0
        self._delay_us = 0
        self._walk = _Walk(metadata, sections)

    def abandon(self) -> None:
        """Drops the current snapshot, because a newer one was received."""
        self._walk, self._is_late = None, False
        self._applied_entries = self._applied_bytes = self._applied_steps = self._applied_us = 0
        self.priority_until = 0
        self.has_failed, self.refusal = False, ""

    def yield_to_digest(self) -> None:
        """Lets a digest walk the state until `digest_ended`, with a snapshot's share of the time.

        A snapshot that is under way is dropped, and begins again afterwards.
        """
        self._yields_to_digest, self._delay_us = True, 0
        if self.is_walking:
            self._walk, self._is_wanted = None, True

    def digest_ended(self) -> None:
        """Allows snapshots again after the digest has ended."""
        self._yields_to_digest, self.priority_until = False, 0

    # ------------------------------------------------------------------ how fast

    @property
    def snapshot_under_way(self) -> SnapshotMetadata | None:
        """The metadata of the snapshot in progress; None if there is none."""
        return None if self._walk is None else self._walk.metadata

    @property
    def is_walking(self) -> bool:
        """Whether the current snapshot still has state left to read."""
        return self._walk is not None and not self._walk.is_whole

    @property
    def bytes_taken(self) -> int:
        """How many bytes of the current snapshot have been taken so far."""
        return 0 if self._walk is None else self._walk.bytes_taken

    @property
    def is_behind(self) -> bool:
        """Whether the log has grown by more than is allowed since the current snapshot began."""
        walk = self._walk
        if walk is None or (most := self._settings.max_growth_bytes) is None:
            return False
        return self._applied_bytes - walk.bytes_taken // 2 > most

    @property
    def _hurries(self) -> bool:
        """Whether parts must be large, and follow each other without a pause."""
        return self.is_behind or self._pressure.is_scarce

    def take_part(self, now: int, *, has_backlog: bool = False) -> SnapshotPart | None:
        """Returns the next part if it is time for it; then call `written` or `failed`."""
        walk = self._walk
        if walk is None or self._is_part_pending or now < self._not_before:
            return None
        if not walk.bytes_taken:
            self.began_at = now
        sections: list[bytes] = []
        size = 0
        is_last = False
        is_large = self._hurries or (self._is_late and not has_backlog)
        part_bytes = self._settings.part_bytes * (_HURRY_FACTOR if is_large else 1)
        while size < part_bytes and not is_last:
            try:
                section = self._next_section(walk)
            except SnapshotRefusedError as error:
                self.failed(now, str(error))
                return None
            if section is None:
                is_last = True
            elif not section:  # the state has spent this step on cleaning up
                break
            else:
                sections.append(section)
                size += len(section)
        if not sections and not is_last:
            self._not_before = now + (0 if self._hurries else self._settings.pause_us)
            return None
        part = SnapshotPart(
            walk.metadata, tuple(sections), is_first=not walk.bytes_taken, is_last=is_last
        )
        walk.bytes_taken += size
        walk.is_whole = is_last
        self._is_part_pending = True
        return part

    def _next_section(self, walk: _Walk) -> bytes | None:
        """Returns the next section; None after the last.

        After an error the walk would seem to be at its end, so it is dropped.
        """
        try:
            return next(walk.sections, None)
        except BaseException:
            self._walk = None
            raise

    def written(self, now: int) -> None:
        """Records that a part has been written. After the last part the snapshot is durable."""
        self._is_part_pending = False
        if self._walk is not None and self._walk.is_whole:
            self._walk, self._is_late = None, False
            self.completed += 1
            self.last_duration_us = now - self.began_at
            self.priority_until = 0
            self.has_failed, self.refusal = False, ""
        pauses = self._walk is not None and not self._hurries
        self._not_before = now + (self._settings.pause_us if pauses else 0)

    def failed(self, now: int, refusal: str = "") -> None:
        """Records a full disk or a machine's refusal. Keeps the old snapshot; schedules a retry."""
        self._is_part_pending = False
        self._walk = None
        self._is_wanted = True
        self.has_failed, self.refusal = True, refusal
        self._not_before = now + self._settings.retry_us

    def deadline(self) -> int | None:
        """Returns when to call `take_part` or `is_due` next; None if only a larger log matters."""
        if self._is_part_pending or (self._walk is None and not self._is_wanted):
            return None
        return self._not_before
