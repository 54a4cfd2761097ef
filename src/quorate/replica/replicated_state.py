"""Applies log entries to the replicated state: state machine, sessions, cluster time and index.

A `ReplicatedState` depends only on the entries applied to it, and is the same on every node that
has applied the same entries. It knows nothing about leaders, waiting clients, or the meaning of
commands.

A snapshot is restored section by section into a new state. The old state either keeps answering
reads meanwhile, or is *discarded* first to make room. Freeing millions of keys is slow too, so old
states are freed a little in each turn. Data removed by commands is freed more slowly still, because
all nodes free it at the same time.
"""

import hashlib
from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain, repeat
from typing import Final

import msgspec

from quorate.codec.batch import BatchOperation, OperationResult, Submission, decode_batch
from quorate.codec.errors import DecodeError
from quorate.protocol.levels import Since
from quorate.raft.entry import Entry, EntryKind, decode_date
from quorate.replica.reads import ReadsBeforeWrites
from quorate.replica.records import Calendar, LevelChange, SectionHead, StateSection
from quorate.replica.session import Session
from quorate.replica.sessions import SessionTable
from quorate.replica.state_machine import (
    SECTION_BYTES,
    ExpiringMachine,
    LeveledMachine,
    NewHistory,
    StateMachine,
    declare,
)
from quorate.wire.announcement import LEVELS, describe_rules

_DATA: Final = EntryKind.DATA
_encoder: Final = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(StateSection)
_level_decoder = msgspec.msgpack.Decoder(LevelChange)

FREEING_PAUSE_US: Final = 20_000
"""The pause between two steps of freeing removed data.

It allows about 30,000 keys a second. With shorter pauses, commands wait noticeably longer.
"""


class ReplicatedState[QueryT, ResultT]:
    """Applies committed entries to a machine and its sessions. Nothing else may change them."""

    def __init__(
        self,
        machine: StateMachine[QueryT, ResultT],
        sessions: SessionTable,
        *,
        latest_level: int = 1,
    ) -> None:
        self.latest_level = latest_level
        """The highest feature level at which this node can apply entries."""
        self.is_entry_open = False
        """Whether `apply` has begun and not ended. If it has paused (`quorate.slices`), the entry
        is half applied, and nothing else may use the machine."""
        self._machine = machine
        self._leveled = machine if isinstance(machine, LeveledMachine) else None
        self._expiring = machine if isinstance(machine, ExpiringMachine) else None
        self._sessions = sessions
        self._last_applied = 0
        self._last_applied_term = 0
        self._time_ms = 0
        self._level = 1
        self.calendar = Calendar()
        """Converts cluster time to the cluster's Unix time, since level 2; read-only."""
        self.preference = b""
        """The data of the last `PREFERENCE` entry (`node.upkeep.preferred_leader`); read-only."""
        self._sections = 0
        self._is_restored = False
        self._restored_head: SectionHead | None = None

    @property
    def machine(self) -> StateMachine[QueryT, ResultT]:
        """The state machine; read-only."""
        return self._machine

    @property
    def is_restored(self) -> bool:
        """Whether `restore` has received a whole snapshot."""
        return self._is_restored

    @property
    def last_applied(self) -> int:
        """The index of the last entry applied; 0 at first (Figure 2)."""
        return self._last_applied

    @property
    def last_applied_term(self) -> int:
        return self._last_applied_term

    @property
    def sessions(self) -> int:
        """How many sessions there are."""
        return len(self._sessions)

    def expired_session(self, session_id: int) -> Session | None:
        """Returns a node session's state at expiry, if this state saw it expire."""
        return self._sessions.expired_session(session_id)

    @property
    def time_ms(self) -> int:
        """The cluster time of the last applied entry, in milliseconds; initially 0."""
        return self._time_ms

    @property
    def level(self) -> int:
        """The feature level, which selects the rules by which entries are applied."""
        return self._level

    @property
    def date_ms(self) -> int:
        """The shown Unix time of the last entry, in milliseconds. Valid since level 2."""
        return self._time_ms + self.calendar.offset_ms

    def apply(
        self, entry: Entry, reads: ReadsBeforeWrites[QueryT, ResultT] | None = None
    ) -> tuple[OperationResult, ...]:
        """Applies the next committed entry, and returns the result of each operation in it.

        Sessions expire first, whatever the entry contains, so that the log alone decides whether an
        operation finds its session.

        A committed entry's data is a batch with at most one `OpenSession`. The leader either builds
        the batch itself or validates another node's batch before proposing it. Anything else is a
        bug and fails an assertion: every node would hit it, and no result would be correct.
        """
        assert entry.index == self._last_applied + 1, "entries are applied one after the other"
        assert entry.time_ms >= self._time_ms, "cluster time never goes back"
        self.is_entry_open = True
        results = self._execute(entry, reads)
        self.is_entry_open = False
        self._last_applied = entry.index
        self._last_applied_term = entry.term
        return results

    def _execute(
        self, entry: Entry, reads: ReadsBeforeWrites[QueryT, ResultT] | None
    ) -> tuple[OperationResult, ...]:
        index, self._time_ms = entry.index, entry.time_ms
        self._sessions.begin_entry(index)
        self._sessions.expire(self._time_ms)
        if entry.kind != _DATA:
            self._set_calendar(calendar_after(self.calendar, entry, self._level))
            if entry.kind == EntryKind.LEVEL:
                change = decode_level(entry.data)
                check_level(change.level, change.draft, latest=self.latest_level)
                self._level = change.level
            self._enter(index)
            if entry.kind == EntryKind.CONFIGURATION and entry.data:
                self._enter_history(NewHistory.decode(entry.data))
            elif entry.kind == EntryKind.VERSION:
                declare(self._machine, entry.data)
            elif entry.kind == EntryKind.PREFERENCE and self._level >= Since.PREFERRED_LEADER:
                self.preference = entry.data
            return ()
        self._enter(index)
        try:
            operations = decode_batch(entry.data)
        except DecodeError as error:
            raise AssertionError(f"entry {index} is committed but no batch") from error
        return tuple([self._perform(operation, index, reads) for operation in operations])

    @property
    def entry_steps(self) -> int:
        """How much work the last entry has done, if the machine counts it."""
        return 0 if self._leveled is None else self._leveled.entry_steps

    @property
    def entry_reply_bytes(self) -> int:
        """The total length of the replies to the last entry."""
        return self._sessions.entry_reply_bytes

    def earlier_result(self, operation: BatchOperation) -> OperationResult | None:
        """Returns the result of a client's writes if they were all executed by earlier entries."""
        if self.is_entry_open or not isinstance(operation, Submission):
            return None
        return self._sessions.earlier_outcomes(operation)

    def query(self, query: QueryT) -> ResultT:
        """Answers a read from the state as of `last_applied`."""
        return self._machine.query(query)

    def snapshot(self) -> Iterator[bytes]:
        """Returns the whole state as of now, limits included, in sections of about `SECTION_BYTES`.

        Entries may be applied while the sections are fetched; the sections keep the state as of the
        call. An empty section holds nothing and is not stored. At most one such iterator is in use
        at a time; it can be dropped.
        """
        return _assemble(self._head, self._sessions.snapshot(), self._machine.snapshot())

    def restore(self, section: bytes) -> None:
        """Restores the next section of a snapshot into a new state.

        `is_restored` becomes true when all sections have arrived. No entry may be applied before
        that.

        Raises:
            ValueError: the bytes are not the next section. The state is then undefined.
        """
        contents = decode_section(section)
        is_next = contents.number == self._sections + 1 and not self._is_restored
        if not is_next or (self._sections > 0 and contents.head != self._restored_head):
            raise DecodeError(f"section {contents.number} of a replicated state is out of place")
        if self._sections == 0:
            self._begin_restoring(contents.head)
        for part in contents.sessions:
            self._sessions.restore(part)
        for part in contents.machine:
            self._machine.restore(part)
        self._sections = contents.number
        self._is_restored = contents.is_last

    def begin_new_history(self, history: NewHistory, *, index: int, term: int) -> None:
        """Turns this into a new cluster's state at `index`. Keeps the data, ends all sessions."""
        assert index > self._last_applied, "the data remember at which indices they changed"
        self._sessions.end_all()
        self._last_applied, self._last_applied_term = index, term
        self._enter(index)
        self._enter_history(history)

    def _enter_history(self, history: NewHistory) -> None:
        self.preference = b""  # it names members of the old cluster
        if self._leveled is not None and self._level >= Since.TOKENS:
            self._leveled.begin_history(date_ms=history.date_ms, least_token=history.least_token)

    def free(self) -> bool:
        """Frees some of the data that commands have removed; returns whether more remains."""
        return self._leveled is not None and self._leveled.free()

    def dismantle(self) -> Iterator[None]:
        """Frees everything, a little with each step. This object is unusable afterwards."""
        return chain(self._machine.dismantle(), self._sessions.dismantle())

    def digest(self) -> bytes:
        """Returns a checksum of the whole state: equal on nodes that applied the same entries.

        It may take long.
        """
        parts = (self._head, self._sessions.digest(), self._machine.digest())
        return hashlib.sha256(_encoder.encode(parts)).digest()

    def _set_calendar(self, calendar: Calendar) -> None:
        if self._leveled is not None:
            self._leveled.set_origin(calendar.stored_offset_ms)
            if calendar.corrected_index != self.calendar.corrected_index:
                self._leveled.shift_dates(calendar.shift_ms, index=calendar.corrected_index)
        self.calendar = calendar

    def _enter(self, index: int) -> None:
        if self._leveled is not None:
            date_ms = self._time_ms + self.calendar.stored_offset_ms
            self._leveled.enter(index=index, date_ms=date_ms, level=self._level)
            if self._level >= Since.STORED_REPLY_LIMIT:
                self._sessions.limit_replies(self._leveled.dropped_reply)
            if self._level >= Since.OLDEST_WRITES:
                self._sessions.admit_oldest_writes()
            if self._level >= Since.SESSION_MEMORY:
                self._sessions.bound_memory()

    def set_time(self, time_ms: int) -> None:
        """Sets the current cluster time, for reads that depend on the time."""
        if self._level >= Since.DATES and self._leveled is not None:
            self._leveled.set_date(self.stored_date_at(time_ms))

    def stored_date_at(self, time_ms: int) -> int:
        """Returns the stored Unix time at a cluster time, or at the last entry if later."""
        return max(time_ms, self._time_ms) + self.calendar.stored_offset_ms

    def date_of(self, entry: Entry) -> int | None:
        """Returns `date_ms` as it would be after this next entry; None at level 1."""
        if self._level < Since.DATES and entry.kind != EntryKind.LEVEL:
            return None
        return entry.time_ms + calendar_after(self.calendar, entry, self._level).offset_ms

    @property
    def next_deadline_ms(self) -> int | None:
        """The cluster time at which the machine needs an entry; None if it needs none."""
        if self._level < Since.DATES or self._leveled is None:
            return None
        date_ms = self._leveled.next_deadline_ms
        return None if date_ms is None else date_ms - self.calendar.stored_offset_ms

    def is_overdue(self, query: QueryT, time_ms: int) -> bool:
        """Whether a query reads data that an entry at this cluster time would expire."""
        if self._expiring is None or time_ms <= self._time_ms:
            return False
        return self._expiring.is_overdue(query, self.stored_date_at(time_ms))

    @property
    def _head(self) -> tuple[int | bytes, ...]:
        """The fields of a `SectionHead` that are stored."""
        head = (self._last_applied, self._last_applied_term, self._time_ms)
        if self._level < Since.DATES:
            return head
        if self.calendar.corrected_index or self.preference:
            offset_ms, *correction = self.calendar
            preference = [self.preference] if self.preference else []
            draft = LEVELS.draft_of(self._level)
            return (*head, self._level, offset_ms, draft, *correction, *preference)
        return (*head, self._level, self.calendar.stored_offset_ms, *_stored_draft(self._level))

    def _begin_restoring(self, head: SectionHead) -> None:
        check_level(head.level, head.draft, latest=self.latest_level)
        self._restored_head = head
        self._last_applied = head.last_applied
        self._last_applied_term = head.last_applied_term
        self._time_ms = head.time_ms
        self._level = head.level
        self.preference = head.preference
        self._set_calendar(head.calendar)
        self._enter(head.last_applied)

    def _perform(
        self,
        operation: BatchOperation,
        index: int,
        reads: ReadsBeforeWrites[QueryT, ResultT] | None,
    ) -> OperationResult:
        if isinstance(operation, Submission):
            before = None
            if reads is not None and reads.has_reads_for(operation.session):
                before = partial(reads.answer, query=self._machine.query)
            return self._sessions.submit(
                operation,
                time_ms=self._time_ms,
                apply=self._machine.apply,
                before=before,
                leveled=self._leveled,
            )
        room_bytes = None if self._leveled is None else self._leveled.stored_reply_bytes
        if room_bytes is not None and self._level < Since.SESSION_MEMORY:
            self._sessions.end_abandoned(self._time_ms, room_bytes)
        return self._sessions.open_session(operation, index=index, time_ms=self._time_ms)


class StateInUse[QueryT, ResultT]:
    """Holds a node's current state, the state being restored, and old states to be freed."""

    def __init__(self, new_state: Callable[[], ReplicatedState[QueryT, ResultT]]) -> None:
        self._new_state = new_state
        self.state = new_state()
        self._is_discarded = False
        self.restored_bytes = 0
        """How much of the snapshot being restored was read."""
        self._restoring: ReplicatedState[QueryT, ResultT] | None = None
        self._old: Iterator[None] | None = None
        self._last_turn = 0
        self._next_freeing_at = 0
        self._has_removed = False

    @property
    def is_restoring(self) -> bool:
        return self._restoring is not None

    @property
    def level(self) -> int:
        """The level of the state, or of the one that replaces it."""
        return max(self.state.level, self._restoring.level if self._restoring is not None else 1)

    @property
    def has_old(self) -> bool:
        """Whether an old state is still being freed."""
        return self._old is not None

    def discard(self, now: int) -> None:
        """Starts to free the current state, which keeps only its index, level and time."""
        if not self._is_discarded:
            self._is_discarded = True
            self._drop(self.state, now)

    def begin_restoring(self, now: int) -> None:
        """Starts to restore a snapshot, and drops any restore in progress."""
        if self._restoring is not None:
            self._drop(self._restoring, now)
        self._restoring = self._new_state()
        self.restored_bytes = 0

    def restore(self, section: bytes, now: int) -> bool:
        """Restores the next section; returns whether it was the last and the new state is in use.

        Raises:
            ValueError: the bytes are not the next section of a snapshot.
        """
        assert self._restoring is not None
        self._restoring.restore(section)
        self.restored_bytes += len(section)
        if not self._restoring.is_restored:
            return False
        self.replace(self._restoring, now)
        self._restoring = None
        return True

    def replace(self, state: ReplicatedState[QueryT, ResultT], now: int) -> None:
        self.discard(now)
        self.state, self._is_discarded = state, False

    def _drop(self, state: ReplicatedState[QueryT, ResultT], now: int) -> None:
        self._old = chain(self._old or (), state.dismantle())
        self._last_turn = now

    def free_old(self, now: int) -> None:
        """Takes one step in freeing old states and removed data."""
        self._last_turn = now
        if now >= self._next_freeing_at:
            self._next_freeing_at = now + FREEING_PAUSE_US
            self._has_removed = not self._is_discarded and self.state.free()
        self.dismantle_old()

    def dismantle_old(self) -> None:
        """Takes one step in freeing old states."""
        if self._old is not None and next(self._old, self) is self:
            self._old = None

    def deadline(self) -> int | None:
        """When to call `free_old` next; None if there is nothing to free."""
        if self._old is not None:
            return self._last_turn
        return self._next_freeing_at if self._has_removed else None


# ---------------------------------------------------------------------- levels and sections


class UnknownLevelError(Exception):
    """The data was written at a feature level that this release does not support."""


def check_level(level: int, draft: int, *, latest: int) -> None:
    """Raises `UnknownLevelError` unless a node with levels up to `latest` can use the data."""
    if level > latest:
        raise UnknownLevelError(
            f"the cluster has level {level}, and this server supports levels up to {latest}: "
            "start it with the release that wrote its data, or a later one"
        )
    if draft != LEVELS.draft_of(level):
        raise UnknownLevelError(
            f"the data has {describe_rules(level, draft)}, and this release knows "
            f"{describe_rules(level, LEVELS.draft_of(level))}: use the release that wrote it. "
            "To move the keys to a new cluster, run `quorate export` with that release, then "
            "`quorate import`"
        )


def encode_level(change: LevelChange) -> bytes:
    """Encodes the data of an entry that sets the level."""
    return _encoder.encode((change.level, change.date_ms, *_stored_draft(change.level)))


def decode_level(data: bytes) -> LevelChange:
    """Decodes the data of an entry that sets the level."""
    return _level_decoder.decode(data)


def _stored_draft(level: int) -> tuple[int, ...]:
    draft = LEVELS.draft_of(level)
    return (draft,) if draft else ()


def calendar_after(calendar: Calendar, entry: Entry, level: int) -> Calendar:
    """Returns the calendar from the next entry on; `level` is in force before that entry."""
    if entry.kind == EntryKind.LEVEL:
        return calendar.caught_up(entry, decode_level(entry.data).date_ms)
    if entry.kind == EntryKind.NO_OP and level >= Since.DATES:
        return calendar.caught_up(entry, decode_date(entry.data))
    if entry.kind == EntryKind.DATE and level >= Since.DATE_CORRECTION:
        return calendar.corrected(entry, decode_date(entry.data))
    return calendar


def decode_section(section: bytes) -> StateSection:
    """Decodes a section of a snapshot, or raises `DecodeError`."""
    try:
        return _decoder.decode(section)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise DecodeError(f"not a section of a replicated state: {error}") from error


def _assemble(
    head: tuple[int | bytes, ...], sessions: Iterator[bytes], machine: Iterator[bytes]
) -> Iterator[bytes]:
    """Combines session and machine sections into sections of up to `SECTION_BYTES`.

    A section is held back until the next one starts, so that the last one can be marked as such.
    """
    number, size = 1, 0
    of_sessions: list[bytes] = []
    of_machine: list[bytes] = []
    tagged = chain(zip(repeat(of_sessions), sessions), zip(repeat(of_machine), machine))
    for part, section in tagged:
        if not section:
            yield section
            continue
        if size > 0 and size + len(section) > SECTION_BYTES:
            yield _encoder.encode((head, number, False, of_sessions, of_machine))
            of_sessions.clear()
            of_machine.clear()
            number, size = number + 1, 0
        part.append(section)
        size += len(section)
    yield _encoder.encode((head, number, True, of_sessions, of_machine))
