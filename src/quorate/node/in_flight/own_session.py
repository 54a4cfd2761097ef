"""The node's own session, in which it safely retries the writes of clients without a session.

The node assigns sequence numbers from one session to the writes of all these *plain* connections,
and retries unanswered writes, oldest first. The session executes writes in sequence, so a write
that overtakes a lost one is rejected, and retried after it. Each connection's writes therefore take
effect in order and at most once, despite lost messages and leader changes.

A write that is not answered in time is abandoned. Its client is told that the outcome is unknown
or, if the write cannot be in any node's log, that it was not executed. Once all earlier writes are
settled too, the next submission acknowledges the abandoned write (`acked`), and from then on it can
no longer be executed. Until then, a retry of earlier writes may still execute it, in its original
position.
"""

import enum
from collections import deque
from collections.abc import Callable, Iterator
from typing import Final

from quorate.codec.batch import (
    BatchOperation,
    OpenedSession,
    OpenSession,
    Refusal,
    Submission,
    SubmissionOutcomes,
)
from quorate.codec.crc32c import value as crc32c
from quorate.kv.reads import Query
from quorate.node.calls.replies import UNKNOWN, EncodeReply, encode_write_reply, has_one_short_reply
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.stages import Stage
from quorate.node.limits import NodeLimits
from quorate.node.turn import TicketHolder
from quorate.protocol.overload import WriteWindow
from quorate.raft.configuration import NodeId
from quorate.replica.outcomes import Completed, NotProposed, Report

MIN_IN_FLIGHT: Final = 256
"""This many commands may be in flight even under overload. Slow ones have their own limit."""
_MAX_SUBMISSION_BYTES: Final = 1024 * 1024
_INCARNATIONS_PER_BOOT = 1 << 20
_NODE_BITS = 31
_SESSION_EXPIRED: Final = Refusal.SESSION_EXPIRED


class PendingWrite:
    """Writes of one plain connection that arrived together. They are submitted together."""

    __slots__ = ("author", "commands", "replies", "sent_at", "seq", "slot", "submissions")

    def __init__(self, slot: ReplySlot, commands: list[bytes]) -> None:
        self.slot = slot
        self.commands = commands
        self.seq = 0
        """The first command's sequence number in the session; 0 until one is assigned."""
        self.submissions = 0
        """How many submissions may have put the commands into a log."""
        self.sent_at = 0
        """When the first of those submissions was made."""
        self.replies: tuple[bytes, ...] = ()
        """The replies known so far, to the first commands."""
        self.author: Query | None = None
        """The `Write.author` of all commands."""

    @property
    def first_unanswered(self) -> int:
        """The number of the first command without a known reply."""
        return self.seq + len(self.replies)


class SubmittedWrites:
    """One submission of consecutive writes; without writes, it opens or renews the session."""

    def __init__(
        self, session: int, epoch: int, first_seq: int, writes: tuple[PendingWrite, ...]
    ) -> None:
        self.session = session
        self.epoch = epoch
        """Increases whenever the session submits all unanswered writes again."""
        self.first_seq = first_seq
        """Number of the first command. Earlier commands of the first write are answered."""
        self.writes = writes


class SessionUse(enum.Enum):
    """The purpose of an additional node session. The value makes its owner id distinct."""

    NODE_WRITES = 1 << 62
    APPLICATION = 1 << 61


class OwnSession(TicketHolder):
    """Numbers, submits and retries the writes of plain connections.

    Args:
        boot: how many times this node has started. Later boots get greater session incarnations.
        data_id: identifies the data directory, where boots are counted. A node that returns with
            another directory owns different sessions.
        started_s: when the process started, in seconds. A boot number may recur after a directory
            is restored from a backup. The new session must not be mistaken for the earlier one, or
            a new write would get an old write's reply.
    """

    def __init__(
        self,
        node: NodeId,
        boot: int,
        limits: NodeLimits,
        data_id: str = "",
        *,
        encode_reply: EncodeReply = encode_write_reply,
        started_s: int = 0,
    ) -> None:
        self._encode_reply = encode_reply
        self._owner = crc32c(data_id.encode()) << _NODE_BITS | node
        self._incarnation = boot * _INCARNATIONS_PER_BOOT + started_s % (
            _INCARNATIONS_PER_BOOT // 2
        )
        self.process = f"{self._owner}/{self._incarnation}".encode()
        """Uniquely identifies this run of the node's process."""
        self._limits = limits
        self._keepalive_us = limits.session_keepalive_us
        self._max_in_flight = limits.own_window
        self.window = WriteWindow(MIN_IN_FLIGHT)
        self.has_outer_queue = False
        """Set by the owner while it delays writes until earlier ones are answered."""
        self._session: int | None = None
        self._opening = False
        self._queued: deque[PendingWrite] = deque()
        self.withheld: deque[PendingWrite] = deque()
        """The queued writes that wait for `release`; read-only."""
        self._outstanding: deque[PendingWrite] = deque()
        self._next_seq = 1
        self._repeat_from: int | None = None  # the number from which writes are submitted again
        self._epoch = 0
        self._retry_at = 0
        self._used_at = 0
        self._attempts: dict[int, SubmittedWrites] = {}
        self.settled: list[ReplySlot] = []
        """What `take_settled` returns next; read-only."""

    @property
    def session(self) -> int | None:
        """The id of the session; None if it is not open."""
        return self._session

    def sibling(self, use: SessionUse, encode_reply: EncodeReply) -> OwnSession:
        """Returns an additional session for this node, with its own owner id."""
        other = OwnSession(NodeId(0), 0, self._limits, encode_reply=encode_reply)
        other._owner = self._owner ^ int(use.value)
        other._incarnation = self._incarnation
        return other

    def replace_if_idle(self, now: int) -> None:
        """Makes the next write open a new session if this one may have expired from disuse.

        Otherwise that write would end as `UNKNOWN`. Call this only when all writes are answered.
        """
        if self._session is not None and now - self._used_at >= self._keepalive_us:
            self._expire()

    def add(self, write: PendingWrite) -> None:
        """Queues writes of a connection."""
        write.slot.move_to(Stage.QUEUED)
        self._queued.append(write)

    def move_last_to_front(self) -> None:
        """Lets the write that was just added overtake those that have no number yet."""
        self._queued.rotate(1)

    def withhold(self, is_withheld: Callable[[PendingWrite], bool]) -> None:
        """Sets queued writes aside. To keep their order, all of a connection's go or all stay."""
        queued, self._queued = self._queued, deque()
        staying: set[Connection] = set()
        for write in queued:
            if write.slot.stage != Stage.QUEUED:
                continue
            connection = write.slot.connection
            if connection not in staying and is_withheld(write):
                self.withheld.append(write)
                continue
            staying.add(connection)
            for earlier in [each for each in self.withheld if each.slot.connection is connection]:
                self.withheld.remove(earlier)
                self._queued.append(earlier)
            self._queued.append(write)

    def release(self) -> None:
        self._queued.extendleft(reversed(self.withheld))
        self.withheld.clear()

    @property
    def queued(self) -> deque[PendingWrite]:
        """The writes without a number, which can still be withdrawn. Some may be settled."""
        return self._queued

    @property
    def room(self) -> int:
        """How many more commands may be submitted before earlier ones are answered."""
        return min(self._max_in_flight, self.window.limit) - self._in_flight

    @property
    def _in_flight(self) -> int:
        return self._next_seq - self._outstanding[0].seq if self._outstanding else 0

    # ------------------------------------------------------------------ submitting

    def take_submissions(self, now: int) -> Iterator[tuple[SubmittedWrites, BatchOperation]]:
        """Yields what to submit now. Call `submitted` with the ticket of each."""
        if now < self._retry_at:
            return
        if self._session is None:
            if not self._opening:
                self._opening = True
                self._incarnation += 1
                operation = OpenSession(owner=self._owner, incarnation=self._incarnation)
                yield SubmittedWrites(0, self._epoch, 0, ()), operation
            return
        for writes in _split_into_submissions(self._take_unsubmitted(now)):
            first, answered = writes[0].first_unanswered, len(writes[0].replies)
            commands = [command for write in writes for command in write.commands]
            self._used_at = now
            yield (
                SubmittedWrites(self._session, self._epoch, first, writes),
                self._submission(first, tuple(commands[answered:])),
            )
        if now - self._used_at >= self._keepalive_us:
            self._used_at = now
            attempt = SubmittedWrites(self._session, self._epoch, self._next_seq, ())
            yield attempt, self._submission(self._next_seq, ())

    def submitted(self, ticket: int, attempt: SubmittedWrites) -> None:
        """Notes the ticket of a submission."""
        self._attempts[ticket] = attempt
        for write in attempt.writes:
            write.submissions += 1
            if write.slot.stage == Stage.NUMBERED:
                write.slot.move_to(Stage.SENT)
                write.sent_at = self._used_at

    def deadline(self) -> int | None:
        """Returns when `take_submissions` has something, if there is a leader then."""
        if self._session is None:
            return None if self._opening else self._retry_at
        return self._next_submission_at()

    def is_due(self, now: int) -> bool:
        """Whether the `deadline` has come."""
        if self._session is None:
            return not self._opening and now >= self._retry_at
        return now >= self._next_submission_at()

    def _next_submission_at(self) -> int:
        has_new = bool(self._queued) and self.room > 0
        if has_new or self._repeat_from is not None:
            return self._retry_at
        return max(self._retry_at, self._used_at + self._keepalive_us)

    def _submission(self, first_seq: int, commands: tuple[bytes, ...]) -> Submission:
        assert self._session is not None
        first = self._outstanding[0].first_unanswered if self._outstanding else self._next_seq
        acked = first - 1
        return Submission(self._session, acked, first_seq, commands, owner=self._owner)

    def _take_unsubmitted(self, now: int) -> list[PendingWrite]:
        writes: list[PendingWrite] = []
        first, self._repeat_from = self._repeat_from, None
        if first is not None:
            writes = [each for each in self._outstanding if each.seq + len(each.commands) > first]
        queued, outstanding = self._queued, self._outstanding
        first_new, end_of_window = self._next_seq, self._next_seq + self.room
        while queued and self._next_seq < end_of_window:
            write = queued.popleft()
            if write.slot.reply is not None:
                continue
            write.slot.move_to(Stage.NUMBERED)
            write.seq = self._next_seq
            self._next_seq += len(write.commands)
            outstanding.append(write)
            writes.append(write)
        if self._next_seq > first_new:
            self.window.note_sent(self._next_seq - first_new, now, in_flight=self._in_flight)
        return writes

    # ------------------------------------------------------------------ outcomes

    def take_report(self, report: Report, now: int) -> None:
        if isinstance(report, Completed):
            self.completed(report, now)
        elif isinstance(report, NotProposed):
            self.not_proposed(report.ticket, now)
        else:
            self.interrupted(report.ticket, now)

    def may_pause(self, report: Report) -> bool:
        return not has_one_short_reply(report)

    def completed(self, outcome: Completed, now: int) -> None:
        """Handles the result of a submission."""
        attempt = self._attempts.pop(outcome.ticket)
        match outcome.result:
            case SubmissionOutcomes(outcomes=outcomes):
                if attempt.session == self._session:
                    self._take_outcomes(attempt, outcomes, now, from_peer=outcome.from_peer)
            case OpenedSession(session=session):
                self._opening = False
                self._session = session
                self._next_seq = 1
                self._used_at = now
            case _:
                # A later incarnation of this node has a session: only its writes count.
                self._opening = False
                self._retry_at = now + self._limits.command_timeout_us

    def not_proposed(self, ticket: int, now: int) -> None:
        """Retries a submission that reached no log, and the writes behind it."""
        attempt = self._attempts.pop(ticket)
        for write in attempt.writes:
            write.submissions -= 1
            if not write.submissions and write.slot.stage == Stage.SENT:
                write.slot.move_to(Stage.NUMBERED)
        if attempt.session == 0:
            self._repeat(attempt)
        elif attempt.epoch == self._epoch:  # earlier writes have outcomes of their own
            first = self._repeat_from
            self._repeat_from = (
                attempt.first_seq if first is None else min(first, attempt.first_seq)
            )
        self._retry_at = now + self._limits.retry_delay_us

    def interrupted(self, ticket: int, now: int) -> None:
        """Retries a submission with an unknown outcome."""
        self._repeat(self._attempts.pop(ticket))
        self._retry_at = now + self._limits.retry_delay_us

    def abandon(self, write: PendingWrite, reason: bytes | None) -> None:
        """Settles a write with its `honest_error`."""
        self._pop_answered()
        if write.slot.stage == Stage.NUMBERED and write is self._outstanding[0]:
            # The next submission skips its number. A later write may still be submitted.
            write.slot.move_to(Stage.QUEUED)
        self._settle_rest(write, write.slot.error(reason))
        while self.withheld and self.withheld[0].slot.reply is not None:
            self.withheld.popleft()
        self._pop_answered()

    def detach(self, write: PendingWrite, slot: ReplySlot) -> None:
        """Answers a write with `UNKNOWN`, but keeps retrying it under a new slot."""
        for stage in range(Stage.QUEUED, write.slot.stage + 1):
            slot.move_to(stage)
        self._settle_rest(write, UNKNOWN)
        write.slot = slot

    def abandon_all(self) -> None:
        """Settles every write with `UNKNOWN`."""
        for write in (*self._outstanding, *self.withheld, *self._queued):
            self._settle_rest(write, UNKNOWN)
        self._pop_answered()

    def take_settled(self) -> list[ReplySlot]:
        """Returns the slots that got their reply since the last call."""
        settled, self.settled = self.settled, []
        return settled

    def _take_outcomes(
        self,
        attempt: SubmittedWrites,
        outcomes: tuple[bytes | Refusal, ...],
        now: int,
        *,
        from_peer: bool,
    ) -> None:
        if _SESSION_EXPIRED in outcomes:
            self._expire()
            return
        begin = 0
        position = attempt.first_seq - attempt.writes[0].seq if attempt.writes else 0
        for write in attempt.writes:
            if len(write.commands) == 1 and type(reply := outcomes[begin]) is bytes:
                slot = write.slot
                if slot.reply is None:
                    slot.finish(self._encode_reply(reply, slot.protocol))
                    self.settled.append(slot)
                begin, position = begin + 1, 0
                continue
            end = begin + len(write.commands) - position
            some = outcomes[begin:end]
            encode, protocol = self._encode_reply, write.slot.protocol
            replies = [encode(reply, protocol) for reply in some if isinstance(reply, bytes)]
            if len(replies) == len(write.commands):
                self._settle(write, b"".join(replies))
            else:
                self._take_each(write, position, some, attempt, now, from_peer=from_peer)
            begin, position = end, 0  # only the first write can omit answered commands
        assert begin == len(outcomes) or not attempt.writes, "one outcome for each command"
        self._pop_answered()
        has_queue = self.has_outer_queue or bool(self._queued)
        self.window.note_answer(now, in_flight=self._in_flight, has_queue=has_queue)

    def _take_each(
        self,
        write: PendingWrite,
        position: int,
        outcomes: tuple[bytes | Refusal, ...],
        attempt: SubmittedWrites,
        now: int,
        *,
        from_peer: bool,
    ) -> None:
        """Handles the outcomes of commands of one write, from this position on."""
        for at, outcome in enumerate(outcomes, position):
            is_answered = write.slot.reply is not None or at < len(write.replies)
            match outcome:
                case bytes() if at == len(write.replies):
                    write.replies += (self._encode_reply(outcome, write.slot.protocol),)
                case bytes() | Refusal.STALE if is_answered:
                    pass  # STALE also follows if the write was abandoned and acknowledged
                case Refusal.OUT_OF_ORDER | Refusal.POSTPONED:
                    self._repeat(attempt)
                case Refusal.BEYOND_WINDOW:
                    self._repeat(attempt)
                    self._retry_at = now + self._limits.retry_delay_us
                case _:
                    # Impossible for numbers that this node gives out. If another node reports it,
                    # the outcome is unknown.
                    assert from_peer, f"{outcome!r} for a write that this node has numbered"
                    write.replies += (UNKNOWN,) * (at + 1 - len(write.replies))
        if len(write.replies) == len(write.commands):
            self._settle(write, b"".join(write.replies))

    def _repeat(self, attempt: SubmittedWrites) -> None:
        if attempt.session == 0:
            self._opening = False
            self._incarnation -= 1  # the same incarnation gets the same session
        elif attempt.epoch == self._epoch:
            # All unanswered writes are submitted again, once for all submissions of this epoch.
            self._repeat_from = 0
            self._epoch += 1

    def _expire(self) -> None:
        # There is no longer a way to know whether these writes were executed. A new session could
        # execute them twice, so they are not retried.
        for write in self._outstanding:
            self._settle_rest(write, UNKNOWN)
        self._outstanding.clear()
        self._session = None
        self._epoch += 1
        self._repeat_from = None

    def _settle_rest(self, write: PendingWrite, reply: bytes) -> None:
        """Gives this reply to all commands of a write that have none."""
        rest = len(write.commands) - len(write.replies)
        self._settle(write, b"".join(write.replies) + reply * rest)

    def _settle(self, write: PendingWrite, reply: bytes) -> None:
        if write.slot.reply is None:
            write.slot.finish(reply)
            self.settled.append(write.slot)

    def _pop_answered(self) -> None:
        for writes in (self._outstanding, self._queued):
            while writes and writes[0].slot.reply is not None:
                writes.popleft()


def _split_into_submissions(writes: list[PendingWrite]) -> Iterator[tuple[PendingWrite, ...]]:
    """Splits consecutive writes into submissions of bounded size."""
    size = 0
    begin = 0
    for position, write in enumerate(writes):
        size += write.slot.size
        if size > _MAX_SUBMISSION_BYTES and position > begin:
            yield tuple(writes[begin:position])
            begin, size = position, write.slot.size
    if begin < len(writes):
        yield tuple(writes[begin:])
