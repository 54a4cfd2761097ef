"""The session table: makes each client write take effect at most once, with any state machine.

A session gives each write a sequence number. The table stores each write's reply until the client
acknowledges it (`acked`), and answers a retry with the stored reply (dissertation §6.3). The table
is replicated state: it changes only when entries are applied, its decisions depend only on those
entries and on cluster time, and its limits are replicated too.

There are two kinds of sessions. A *client* session can have several writes in flight, which execute
in any order. A *node* session (its `owner` identifies the node) carries the writes of all plain
connections to that node. It is *ordered*: writes take effect in sequence, without gaps, so a lost
write holds back the later ones.
"""

import hashlib
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from typing import Final
from weakref import ReferenceType, ref

import msgspec

from quorate.codec.batch import (
    CLOSING_ACKED,
    OpenedSession,
    OpenSession,
    Outcome,
    Refusal,
    RefusedSession,
    Submission,
    SubmissionOutcomes,
)
from quorate.codec.crc32c import value as crc32c
from quorate.codec.errors import DecodeError
from quorate.replica.session import (
    FOLDED,
    REPLY_BYTES,
    REPLY_MEMORY_BYTES,
    SESSION_BYTES,
    Session,
)
from quorate.replica.session_sections import FrozenSessions, SavedSession, SessionSection
from quorate.replica.settings import SessionLimits
from quorate.replica.state_machine import (
    MEMORY_RESERVE,
    SECTION_BYTES,
    ApplyError,
    Interceptor,
    LeveledMachine,
    Place,
)
from quorate.slices import pause_point

FREED_PER_BATCH: Final = 100
"""How many sessions are freed at a time when the table is dismantled."""

EXPIRED_KEPT: Final = 32
"""How many expired node sessions are kept for `SessionTable.expired_session`."""

MAX_REPLY_BYTES = 64 * 1024 * 1024
"""Since level 2, the limit on the total length of all clients' stored replies."""

UNUSED_PROTECTED_MS: Final = 2_000
"""Since level 8, a session without any writes is protected from eviction only this long."""

_NODE_SHARES: Final = 4
"""Since level 8, a node session's stored replies may use a quarter of all clients' limit."""
_MANY_REPLIES: Final = 16

_MAX_SEQ: Final = 2**63 - 1
"""Larger sequence numbers are outside every window, so all stored numbers can be encoded."""

_encoder: Final = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(SessionSection)


class SessionTable:
    """All sessions in the cluster.

    Times are cluster time in milliseconds and never go backwards. `quorate.codec.batch` explains
    the operations, sequence numbers and refusals.

    A node session does not count towards `client_sessions` and is never evicted for a new session.
    Evicting it would give the in-flight writes of all its connections an *unknown* outcome, and a
    node that restarts must get a session however busy the clients are. The number of nodes bounds
    the number of node sessions. They expire like any other session.

    Args:
        limits: the initial limits; `restore` replaces them with the snapshot's limits.
        keeps_expired: whether to keep expired sessions, with their replies, for `expired_session`.
    """

    def __init__(self, limits: SessionLimits, *, keeps_expired: bool = False) -> None:
        self.interceptor: Interceptor | None = None
        """Executes each write in place of the machine. Only offline tools set it."""
        self.entry_reply_bytes = 0
        """The total length of the replies to the last entry; read-only."""
        self._limits = limits
        self._entry_index = 0
        self._entry_commands = 0  # up to the end of the latest submission
        # In the order of last activity: the session that was idle longest comes first.
        self._sessions: OrderedDict[int, Session] = OrderedDict()
        # The unused sessions, in the same order.
        self._unused: OrderedDict[int, Session] = OrderedDict()
        self._id_of_owner: dict[int, int] = {}
        self._expired: deque[Session] = deque(maxlen=EXPIRED_KEPT if keeps_expired else 0)
        self._all_live_until_ms = -1  # no session expires up to this time
        self._reply_bytes = 0  # stored in the sessions of clients
        self._replies = 0  # the number of those replies
        self._dropped_reply: bytes | None = None
        self._admits_oldest = False
        self._bounds_memory = False
        self._walked: ReferenceType[FrozenSessions] | None = None  # gone if a snapshot is dropped

    def __len__(self) -> int:
        return len(self._sessions)

    def limit_replies(self, dropped: bytes) -> None:
        """Limits all clients' stored replies to `MAX_REPLY_BYTES` from now on.

        Args:
            dropped: replaces an evicted reply. A retry of that write gets this reply, and is not
                executed again.
        """
        self._dropped_reply = dropped

    def admit_oldest_writes(self) -> None:
        """From now on, executes the write after `acked` even if its session is full of replies.

        The stored replies belong to later writes, which the client cannot acknowledge until this
        one has been answered.
        """
        self._admits_oldest = True

    def bound_memory(self) -> None:
        """Enables the rules of `Since.SESSION_MEMORY`. Call `limit_replies` first."""
        self._bounds_memory = True

    def begin_entry(self, index: int) -> None:
        """Records the entry of the next submissions, so that a failed command can be located."""
        self._entry_index, self._entry_commands = index, 0
        self.entry_reply_bytes = 0

    def expire(self, time_ms: int) -> None:
        """Ends sessions that were idle too long. Call it before the operations of each entry."""
        while time_ms > self._all_live_until_ms and self._sessions:
            longest_idle = next(iter(self._sessions.values()))
            self._all_live_until_ms = longest_idle.last_active_ms + self._limits.ttl_ms
            if time_ms > self._all_live_until_ms:
                self._end(longest_idle)
                if longest_idle.is_ordered:
                    self._expired.append(longest_idle)

    def expired_session(self, session_id: int) -> Session | None:
        """Returns a node session's state at expiry; None if this table did not see it expire.

        Snapshots do not contain expired sessions, so no entry may depend on the result.
        """
        for session in self._expired:
            if session.id == session_id:
                return session
        return None

    def end_abandoned(self, time_ms: int, room_bytes: int) -> None:
        """Evicts idle sessions with many replies until the total overhead fits. Level 7 only.

        This is needed because a client that has exited never acknowledges its last writes.
        """
        excess = self._replies - room_bytes // REPLY_MEMORY_BYTES
        abandoned: list[Session] = []
        for session in self._sessions.values():
            if excess <= 0 or time_ms - session.last_active_ms <= self._limits.protected_ms:
                break
            if len(session.stored) > _MANY_REPLIES and not session.is_ordered:
                abandoned.append(session)
                excess -= len(session.stored)
        for session in abandoned:
            self._end(session)

    def end_all(self) -> None:
        for session in list(self._sessions.values()):
            self._end(session)

    def open_session(
        self, request: OpenSession, *, index: int, time_ms: int
    ) -> OpenedSession | RefusedSession:
        """Opens a session, or returns the one that a node opened with the same incarnation.

        When a node session has expired, its incarnation is forgotten, and a repeated request
        opens a new session. The new session has a new id, so no write meant for the old one can get
        into it.

        Args:
            index: the index of the request's entry. It becomes the id of a new session.
        """
        already_opened = index in self._sessions
        if request.owner > 0:
            own = self._sessions.get(self._id_of_owner.get(request.owner, 0))
            if own is not None:
                if request.incarnation < own.incarnation:
                    return RefusedSession(Refusal.SUPERSEDED)
                if request.incarnation == own.incarnation:
                    self._touch(own, time_ms)
                    return OpenedSession(own.id)
                self._end(own)
            self._id_of_owner[request.owner] = index
        elif not self._make_room(time_ms):
            return RefusedSession(Refusal.TOO_MANY_SESSIONS)
        assert not already_opened, "an entry opens at most one session"
        session = self._sessions[index] = Session(
            session_id=index,
            owner=request.owner,
            incarnation=request.incarnation,
            last_active_ms=time_ms,
        )
        if session.is_unused:
            self._unused[index] = session
        return OpenedSession(index)

    def submit(
        self,
        submission: Submission,
        *,
        time_ms: int,
        apply: Callable[[bytes], bytes],
        before: Callable[[int], None] | None = None,
        leveled: LeveledMachine | None = None,
    ) -> SubmissionOutcomes:
        """Executes the writes of a submission, each at most once.

        The submission's `acked` applies to its own commands too. Any submission to an existing
        session counts as activity.

        Args:
            before: called with the number of each write right before it is executed.
            leveled: the state machine, if it limits the work of an entry.

        Raises:
            ApplyError: `apply` has raised an exception.
        """
        commands, owner = submission.commands, submission.owner
        self._entry_commands += len(commands)
        session = self._sessions.get(submission.session)
        if session is None or session.owner != owner:
            return SubmissionOutcomes((Refusal.SESSION_EXPIRED,) * max(1, len(commands)))
        self._touch(session, time_ms)
        before_bytes, before_replies = session.reply_bytes, len(session.stored)
        session.acknowledge(submission.acked)
        kept_bytes = session.reply_bytes
        outcomes = self._execute(session, submission, apply, before, leveled)
        self.entry_reply_bytes += session.reply_bytes - kept_bytes
        if not session.is_ordered:
            self._reply_bytes += session.reply_bytes - before_bytes
            self._replies += len(session.stored) - before_replies
            if (
                self._unused
                and self._unused.pop(session.id, None) is not None
                and session.is_unused
            ):
                self._unused[session.id] = session
            if not self._bounds_memory:
                if self._dropped_reply is not None:
                    self._drop_excess_replies(self._dropped_reply, leveled)
            elif submission.acked == CLOSING_ACKED:
                self._end(session)
            else:
                self._fold_excess_replies(time_ms, leveled)
        return SubmissionOutcomes(outcomes)

    def _execute(
        self,
        session: Session,
        submission: Submission,
        apply: Callable[[bytes], bytes],
        before: Callable[[int], None] | None,
        leveled: LeveledMachine | None,
    ) -> tuple[Outcome, ...]:
        """Executes the commands that may be executed now, in order."""
        acked, last_seq, reply_bytes = session.acked, session.last_seq, session.reply_bytes
        stored, limits, interceptor = session.stored, self._limits, self.interceptor
        ordered = session.is_ordered
        window = limits.ordered_window if ordered else limits.window
        last_in_window = min(acked + window, _MAX_SEQ)
        max_reply_bytes = self._max_reply_bytes(session, leveled)
        has_folded = FOLDED in stored
        outcomes: list[Outcome] = []
        outcome: Outcome
        first_seq = submission.first_seq
        for position, command in enumerate(submission.commands):
            seq = first_seq + position
            if seq <= acked:
                outcome = Refusal.STALE
            elif seq > last_in_window:
                outcome = Refusal.BEYOND_WINDOW
            elif seq in stored:
                checksum, reply = stored[seq]
                outcome = reply if checksum == crc32c(command) else Refusal.MISMATCH
            elif has_folded and session.folded_bits(seq):
                assert self._dropped_reply is not None
                outcome = session.folded_outcome(seq, crc32c(command), self._dropped_reply)
            elif ordered and seq != last_seq + 1:
                outcome = Refusal.OUT_OF_ORDER
            elif reply_bytes >= max_reply_bytes and not (self._admits_oldest and seq == acked + 1):
                outcome = Refusal.BEYOND_WINDOW
            elif leveled is not None and leveled.is_entry_spent:
                outcome = Refusal.POSTPONED
            else:
                if before is not None:
                    before(seq)
                try:
                    outcome = (
                        apply(command)
                        if interceptor is None
                        else interceptor(self._place_of(submission, seq), command, apply)
                    )
                except Exception as error:
                    MEMORY_RESERVE.clear()
                    raise ApplyError(self._place_of(submission, seq), command, error) from error
                stored[seq] = (crc32c(command), outcome)
                reply_bytes += len(outcome)
                if ordered:
                    last_seq = seq
            outcomes.append(outcome)
        session.last_seq, session.reply_bytes = last_seq, reply_bytes
        return tuple(outcomes)

    def _max_reply_bytes(self, session: Session, leveled: LeveledMachine | None) -> int:
        """Returns the length of stored replies at which a session's further writes have to wait."""
        if not session.is_ordered:
            return self._limits.reply_bytes
        if not self._bounds_memory:
            return self._limits.ordered_reply_bytes
        room = _reply_room(leveled) // _NODE_SHARES - REPLY_MEMORY_BYTES * len(session.stored)
        return min(self._limits.ordered_reply_bytes, room)

    def _place_of(self, submission: Submission, seq: int) -> Place:
        """Locates a write of the latest submission in the log."""
        earlier = self._entry_commands - len(submission.commands)
        return Place(self._entry_index, earlier + seq - submission.first_seq + 1)

    @property
    def memory_bytes(self) -> int:
        """The computed memory of the replies stored in client sessions."""
        return self._reply_bytes + REPLY_MEMORY_BYTES * self._replies

    def _fold_excess_replies(self, time_ms: int, leveled: LeveledMachine | None) -> None:
        """Drops replies above the limit.

        Sessions with the largest product of reply memory and idle time go first. A client that has
        just lost one reply can thus still get it, however many unacknowledged replies other clients
        leave behind.
        """
        room = _reply_room(leveled)
        if self.memory_bytes <= room:
            return
        # Folded records stay. Without room for them, each write would search all sessions.
        folded_bytes = REPLY_MEMORY_BYTES + (self._limits.window + 3) // 4
        most = max(room, len(self._sessions) * folded_bytes * 5 // 4)
        if self.memory_bytes <= most:
            return
        holders = [
            session
            for session in self._sessions.values()
            if not session.is_ordered and session.memory_bytes > folded_bytes
        ]
        holders.sort(key=lambda each: each.memory_bytes * (each.last_active_ms - time_ms))
        for session in holders:
            if self.memory_bytes <= most // 8 * 7:
                return
            self._keep_for_snapshot(session)
            self._reply_bytes -= session.reply_bytes
            self._replies -= len(session.stored) - 1
            session.fold_replies()
            self._reply_bytes += session.reply_bytes
            pause_point()

    def _drop_excess_replies(self, marker: bytes, leveled: LeveledMachine | None) -> None:
        """Before level 8, drops replies above the limit, starting with the longest-idle session."""
        most = MAX_REPLY_BYTES
        share = None if leveled is None else leveled.stored_reply_bytes
        if share is not None:
            # Markers cannot be dropped. Without room for them each write would search all sessions.
            most = min(most, share + 2 * len(marker) * self._replies)
        if self._reply_bytes <= most:
            return
        for session in self._sessions.values():
            if self._reply_bytes <= most // 8 * 7:
                return
            if session.reply_bytes and not session.is_ordered:
                self._keep_for_snapshot(session)
                self._reply_bytes -= session.reply_bytes
                session.drop_replies(marker)
                self._reply_bytes += session.reply_bytes

    def earlier_outcomes(self, submission: Submission) -> SubmissionOutcomes | None:
        """Returns the outcomes of a client's submission if all its writes were executed already.

        Returns None for a node session, or if a reply was acknowledged or belongs to another
        command. It also returns None if `acked` has advanced: an acknowledgement takes effect only
        through the log.
        """
        session = self._sessions.get(submission.session)
        if session is None or session.is_ordered or session.owner != submission.owner:
            return None
        if submission.acked > session.acked or not submission.commands:
            return None
        replies: list[Outcome] = []
        for seq, command in enumerate(submission.commands, submission.first_seq):
            checksum, reply = session.stored.get(seq, (None, b""))
            if checksum is None or checksum != crc32c(command):
                return None
            replies.append(reply)
        return SubmissionOutcomes(tuple(replies))

    def snapshot(self) -> Iterator[bytes]:
        """Returns the whole state as of now, limits included, in at least one section.

        The table may change while the sections are fetched; they keep the state as of the call. At
        most one such iterator is in use at a time; it can be dropped.
        """
        assert self._frozen is None, "a snapshot is under way already"
        frozen = FrozenSessions({session.id: session for session in self._sessions.values()})
        self._walked = ref(frozen)
        return self._walk(frozen)

    def restore(self, section: bytes) -> None:
        """Restores the next section of a snapshot into a new table.

        Raises:
            DecodeError: the bytes are not such a section; the table is unchanged.
        """
        try:
            contents = _decoder.decode(section)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise DecodeError(f"not a section of a session table: {error}") from error
        self._limits = contents.limits
        for saved in contents.sessions:
            session = Session(*msgspec.structs.astuple(saved))
            if not session.is_ordered:
                self._reply_bytes += sum(len(reply) for _, reply in session.stored.values())
                self._replies += len(session.stored)
            if session.id in self._sessions:
                self._sessions[session.id].stored.update(session.stored)
                continue
            self._sessions[session.id] = session
            if session.is_unused:
                self._unused[session.id] = session
            if session.is_ordered:
                self._id_of_owner[session.owner] = session.id

    def dismantle(self) -> Iterator[None]:
        """Frees the sessions, `FREED_PER_BATCH` at a time. This table is unusable afterwards."""
        self._unused.clear()
        while self._sessions:
            for _ in range(min(FREED_PER_BATCH, len(self._sessions))):
                self._sessions.popitem()
            yield

    def digest(self) -> bytes:
        """A checksum of the whole state, limits included; equal for equal tables."""
        checksum = hashlib.sha256(_encoder.encode(self._limits))
        for session in self._sessions.values():
            checksum.update(_encoder.encode(_saved(session)))
        return checksum.digest()

    def _walk(self, frozen: FrozenSessions) -> Iterator[bytes]:
        """Yields the sections of a snapshot."""
        sessions: list[SavedSession] = []
        size = 0
        for session in frozen.values():
            assert session is not None
            session_bytes = _snapshot_bytes(session)
            is_large = session_bytes > SECTION_BYTES
            # The copy of a large session is kept until its pieces are fetched. Each piece ends a
            # section, because its `reply_bytes` is that of the whole session.
            pieces = session.copy().pieces() if is_large else (session,)
            frozen[session.id] = None
            for piece in pieces:
                sessions.append(_saved(piece))
                size += _snapshot_bytes(piece) if is_large else session_bytes
                if size >= SECTION_BYTES:
                    yield _encoder.encode(SessionSection(self._limits, sessions))
                    sessions, size = [], 0
        if sessions or not frozen:
            yield _encoder.encode(SessionSection(self._limits, sessions))
        self._walked = None

    @property
    def _frozen(self) -> FrozenSessions | None:
        return None if self._walked is None else self._walked()

    def _keep_for_snapshot(self, session: Session) -> None:
        """Copies a session that is about to change, if a snapshot still needs it."""
        frozen = self._frozen
        if frozen is not None and frozen.get(session.id) is session:
            frozen[session.id] = session.copy()

    def _touch(self, session: Session, time_ms: int) -> None:
        """Marks a session as the most recently active one."""
        self._keep_for_snapshot(session)
        session.last_active_ms = time_ms
        self._sessions.move_to_end(session.id)

    def _end(self, session: Session) -> None:
        del self._sessions[session.id]
        self._unused.pop(session.id, None)
        if session.is_ordered:
            del self._id_of_owner[session.owner]
        else:
            self._reply_bytes -= session.reply_bytes
            self._replies -= len(session.stored)

    def _make_room(self, time_ms: int) -> bool:
        """Makes room for one more client's session; returns False if all others are protected."""
        if len(self._sessions) - len(self._id_of_owner) < self._limits.client_sessions:
            return True
        longest_idle = next(s for s in self._sessions.values() if not s.is_ordered)
        if time_ms - longest_idle.last_active_ms <= self._limits.protected_ms:
            if not (self._bounds_memory and self._unused):
                return False
            longest_idle = next(iter(self._unused.values()))
            if time_ms - longest_idle.last_active_ms <= UNUSED_PROTECTED_MS:
                return False
        self._end(longest_idle)
        return True


def _reply_room(leveled: LeveledMachine | None) -> int:
    """Returns the memory limit for all clients' stored replies, since level 8."""
    share = None if leveled is None else leveled.stored_reply_bytes
    return MAX_REPLY_BYTES if share is None else min(MAX_REPLY_BYTES, share)


def _saved(session: Session) -> SavedSession:
    return SavedSession(*session.numbers, session.stored)


def _snapshot_bytes(session: Session) -> int:
    """Returns the approximate size of a session in a snapshot."""
    return SESSION_BYTES + session.reply_bytes + REPLY_BYTES * len(session.stored)
