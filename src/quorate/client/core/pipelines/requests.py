"""`LinkRequest`, a group of commands that a caller passes to a link, and who waits for it."""

import enum
from collections.abc import Callable, Generator
from typing import Any, Final, Protocol

from mypy_extensions import i64

from quorate.client.core.engine.deadlines import DeadlineHeap
from quorate.client.core.engine.interface import CallOutcome, Ticket
from quorate.client.core.engine.route import BatchSession, Profile
from quorate.client.core.errors import is_error
from quorate.client.core.pipelines.stages import MOVE_BITS, LinkStage
from quorate.protocol.command_kinds import NODE_COMMANDS

Words = list[bytes]

UNKNOWN = "the outcome is unknown: each write of this call is executed once or not at all"
CANCELLED = "the call was cancelled, or its connection was closed"
CANCELLED_TIMEOUT_US = 10_000_000
"""How long a cancelled call waits for its outcome. A pop is then resolved in the background."""
FEW_SCRIPTS: Final = 8
"""The usual limit on the scripts and transactions in a batch.

A caller gets no reply until all its commands have run, and any script may suddenly become slow.
This many scripts of 0.3 s still end before the proxy's default timeout.
"""
MANY_SCRIPTS: Final = 32
"""The limit if all callers can wait long. A node takes this many typical scripts at once."""


class Repeat(enum.Enum):
    """Whether and how an unanswered request is retried."""

    FREELY = enum.auto()
    IN_SESSION = enum.auto()
    """The request is retried in a batch, with the same sequence numbers."""
    NEVER = enum.auto()
    """The request is a single write that sessions do not support, so a retry is unsafe."""


FREELY: Final = Repeat.FREELY  # an enum's attributes are slow
IN_SESSION: Final = Repeat.IN_SESSION


class TakeRecord(Protocol):
    """Follows a pop or its put-back, for a caller that puts elements back itself.

    The link calls `note_sent` before it sends, and `note_reply` before the session is used again.
    """

    def note_sent(self, command: Words, session: BatchSession, seq: int, now: int) -> None: ...

    def note_unsent(self, command: Words) -> None:
        """Notes that the command has certainly not been executed."""

    def note_reply(self, reply: Any, now: int) -> None: ...

    def lose(self, cause: object) -> None:
        """Notes that the command may have been executed, and that no reply will follow."""


class LinkRequest:
    """Commands that a link sends together (a *run*; see `runs`).

    The result is the list of replies, a `NoRouteError` or a `ClerkError`.
    """

    def __init__(
        self,
        commands: list[Words],
        repeat: Repeat,
        profile: Profile,
        timeout_us: int | None = None,
        generation: int | None = None,
    ) -> None:
        self.commands = commands
        self.repeat = repeat
        self.profile = profile
        self.timeout_us = timeout_us
        """After this long without progress, the next node failure ends the request."""
        self.generation = generation
        """If set, the request may be sent only in this `ClusterPin.generation`. The link sets this
        field when a reply arrives.
        """
        self.is_private = False
        """Whether the request needs the caller's private link, because it would delay other callers
        or concerns the connection itself.
        """
        self.has_pops = False
        self.is_put_back = False
        """Whether the request puts back popped elements. It is then delivered even if abandoned."""
        self.max_scripts = FEW_SCRIPTS
        """The limit for any batch that contains this request."""
        self.follows_write = False
        """Whether a rejection would leave the caller's pipeline partly executed."""
        self.next_profile: Profile | None = None
        """The connection's new profile if the command succeeds."""
        self.slice_at: Callable[[int, bool], tuple[Words, int]] | None = None
        """For a blocking command: takes the current time and whether the node is known to serve.
        Returns the command to send, and how long it may wait on the node.
        """
        self.gives_up_at: int | None = None
        """After this time, the next node failure ends the request."""
        self.may_hedge = True
        """Whether the link may open a hedged connection if the node is silent. Only for a wait."""
        self.is_cancelled = False
        self.reply_room: int | None = None
        """A limit on the total reply size in bytes, which requires `RawParser`. At the limit, a
        read ends with fewer replies than commands, and a write ends with an unknown outcome.
        """
        self.needs_outcome: Callable[[Words], bool] | None = None
        """Selects the commands whose outcome the link must learn even without a caller."""
        self.records: dict[int, TakeRecord] | None = None
        """The records of its pops or its put-back, by position in `commands`. The link resolves
        them even without a caller.
        """
        self.batch_group: object = None
        """It shares a batch only with requests of the same group."""

        # The link maintains the remaining fields.
        self.stage: i64 = LinkStage.IDLE
        self.ticket: Ticket | None = None
        """Identifies the call; None if no caller is waiting."""
        self.deadline: int | None = None
        self.doubtful_session: BatchSession | None = None
        """Its session, if it had been sent when its call ended without replies."""
        self.replies: list[Any] = []
        self.progress_at = 0
        """When the request started, last received a reply, or ended."""
        self.is_alone = False
        """Whether the request needs its own batch, because a merged batch was rejected."""
        self.was_delayed = False
        """Whether its replies came in parts, or took long because the cluster is busy."""
        self.is_slow = False
        """Whether a node has returned the request as slow, so that it waits in a separate queue."""

    @property
    def is_write(self) -> bool:
        return self.repeat is not FREELY

    @property
    def may_be_executed(self) -> bool:
        """Whether the request may have changed something, or may still do so."""
        return self.is_write and self.stage != LinkStage.IDLE

    @property
    def is_in_progress(self) -> bool:
        return LinkStage.IDLE < self.stage < LinkStage.ANSWERED

    def move_to(self, stage: i64) -> None:
        is_legal = self.stage < LinkStage.ANSWERED and MOVE_BITS >> 9 * self.stage + stage & 1 == 1
        assert is_legal, "this stage cannot follow the present one"
        self.stage = stage

    def unanswered_records(self) -> list[tuple[int, TakeRecord]]:
        records, answered = self.records or {}, len(self.replies)
        return [(at, record) for at, record in records.items() if at >= answered]

    def shows_service(self, last_reply: object) -> bool:
        """Whether a partitioned node would have been unable to give this reply."""
        if is_error(last_reply):
            return False
        if self.slice_at is not None:
            return not isinstance(last_reply, int)  # a node gives tickets without asking its leader
        return self.commands[-1][0].upper() not in NODE_COMMANDS


class LinkCalls:
    """The requests for whose outcomes a caller, or the link itself, is waiting."""

    def __init__(self) -> None:
        self.waiting: dict[Ticket, LinkRequest] = {}
        self.background: dict[LinkRequest, None] = {}
        """The writes, such as pops and put-backs, that the link resolves without a caller."""
        self.deadlines = DeadlineHeap()
        self.outcomes: list[CallOutcome] = []
        self._last_ticket = 0

    @property
    def has_work(self) -> bool:
        return bool(self.waiting or self.background)

    def is_wanted(self, request: LinkRequest) -> bool:
        return request.ticket is not None or request in self.background

    def add(self, request: LinkRequest, now: int, deadline: int | None) -> Ticket:
        self._last_ticket += 1
        ticket = request.ticket = Ticket(self._last_ticket)
        request.progress_at, request.deadline, request.replies = now, deadline, []
        self.waiting[ticket] = request
        if deadline is not None:
            self.deadlines.add(ticket, deadline)
        return ticket

    def end(self, request: LinkRequest, now: int, result: object, replies: object = None) -> None:
        """Detaches a request from its caller, and reports `result` unless it is None."""
        ticket, request.ticket, request.progress_at = request.ticket, None, now
        assert ticket is not None
        del self.waiting[ticket]
        if request.deadline is not None:
            self.deadlines.discard(ticket)
        if result is not None:
            self.outcomes.append(CallOutcome(ticket, result, replies))


type RequestPlan[ResultT] = Generator[LinkRequest, Any, ResultT]
"""A generator that yields requests, and receives the result of each."""
