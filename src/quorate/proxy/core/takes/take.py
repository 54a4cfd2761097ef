"""The life cycle of a take: its stages and the legal moves.

    with a client:     QUEUED ◄─────► SENT ─────► ANSWERED ─► BUFFERED ─► DELIVERED
                         │             │              │           │
                         ▼             ▼              ▼           │
    without one:     WITHDRAWN ◄─► ABANDONED ─► RETURNING ◄───────┘
                                                      └─► RETURNED

A take that was sent ends as `EMPTY` if it has found nothing, and as `LOST` if its outcome cannot be
learnt. A return that fails also ends as `LOST`. A reply that its client does not want is
`DECLINED`. A take that continues an earlier one already has its reply, and skips `SENT`.

The link makes the moves up to the reply, and `deliveries` decides whether the client gets it.
"""

from collections import Counter
from collections.abc import Callable
from typing import Final

from quorate.client.core.engine.route import BatchSession, Profile, Route
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pops import is_nothing
from quorate.proxy.core.links.execution import WaitQueue
from quorate.proxy.core.links.shared import user_of
from quorate.proxy.core.takes.journal import Journal, Record
from quorate.proxy.core.takes.kinds import Kind


class TakeStage:
    """The stages. They are integers, because compiled code compares those fastest."""

    QUEUED: Final = 0
    SENT: Final = 1
    ANSWERED: Final = 2
    """It has taken a job, and its execution has yet to end."""
    BUFFERED: Final = 3
    """At least the last byte of its reply is still in the proxy."""
    ABANDONED: Final = 4
    """It was sent, and its client has left or has got an error. The link awaits its reply."""
    RETURNING: Final = 5
    WITHDRAWN: Final = 6
    """It was abandoned, and is not executed. Only a link that has yet to hear of that sends it."""
    EMPTY: Final = 7
    DELIVERED: Final = 8
    DECLINED: Final = 9
    """Its client did not want the reply, so it keeps its effect like any other write."""
    RETURNED: Final = 10
    LOST: Final = 11


MOVES: Final = {
    TakeStage.QUEUED: (TakeStage.SENT, TakeStage.WITHDRAWN, TakeStage.ANSWERED),
    TakeStage.SENT: (
        TakeStage.ANSWERED,
        TakeStage.EMPTY,
        TakeStage.QUEUED,
        TakeStage.ABANDONED,
        TakeStage.LOST,
    ),
    TakeStage.ANSWERED: (TakeStage.BUFFERED, TakeStage.RETURNING, TakeStage.DECLINED),
    TakeStage.BUFFERED: (TakeStage.DELIVERED, TakeStage.RETURNING, TakeStage.DECLINED),
    TakeStage.ABANDONED: (
        TakeStage.RETURNING,
        TakeStage.EMPTY,
        TakeStage.WITHDRAWN,
        TakeStage.LOST,
    ),
    TakeStage.RETURNING: (TakeStage.RETURNED, TakeStage.LOST),
    TakeStage.WITHDRAWN: (TakeStage.ABANDONED,),
}
_MOVE_BITS: Final = [
    sum([1 << new for new in MOVES.get(old, ())]) for old in range(TakeStage.LOST + 1)
]


class OpenTakes:
    """What the takes of all clients share.

    A take is *unsettled* while it is `ABANDONED` or `RETURNING`. Commands on the keys that its kind
    guards wait meanwhile. Otherwise a consumer could find the job there, and get it again later.

    Args:
        give_back: is called when a take begins `RETURNING`, and has to end that stage.
    """

    def __init__(
        self, route: Route, journal: Journal | None, give_back: Callable[[Take], None]
    ) -> None:
        self.route, self.journal, self.give_back = route, journal, give_back
        self._last_number = 0
        self.count = 0
        """The takes in a stage before `WITHDRAWN`."""
        self.unsettled = 0
        self.guarded_keys: Counter[bytes] = Counter()
        self.settled = WaitQueue()
        """The queue that is woken whenever a key is no longer guarded."""

    def new(self, command: Words, kind: Kind, profile: Profile) -> Take:
        record = None
        if (journal := self.journal) is not None:
            user = user_of(profile)
            record = journal.new_record(command, user, profile.database, profile.protocol)
        return Take(self, command, kind, profile, record)

    def note_open(self) -> int:
        """Counts a take, and returns a number that is higher than all earlier ones."""
        self.count += 1
        self._last_number += 1
        return self._last_number

    def note_end(self) -> None:
        self.count -= 1

    def guards(self, commands: list[Words]) -> bool:
        """Whether these commands have to wait in `settled`."""
        return len(self.guarded_keys) > 0 and not all(
            map(self.guarded_keys.keys().isdisjoint, commands)
        )

    def guard(self, keys: list[bytes]) -> None:
        self.guarded_keys.update(keys)

    def unsettle(self, keys: list[bytes]) -> None:
        """Guards these keys, and keeps the proxy from being idle, until `settle`."""
        self.unsettled += 1
        self.guard(keys)

    def settle(self, keys: list[bytes]) -> None:
        self.unsettled -= 1
        self.guarded_keys -= Counter(keys)
        if any(key not in self.guarded_keys for key in keys):
            self.settled.wake_all()


class Take:
    """One command that may take a job. It is the `TakeRecord` of that command, and of its return.

    Invariant: its record in the journal is open from `SENT` until the take ends.
    """

    def __init__(
        self, takes: OpenTakes, command: Words, kind: Kind, profile: Profile, record: Record | None
    ) -> None:
        self._takes, self.record = takes, record
        self.command, self.kind, self.profile = command, kind, profile
        self.number = takes.note_open()
        self.stage = TakeStage.QUEUED
        self.reply = b""
        """The socket's buffer refers to the same object, so the job is in memory only once."""
        self.generation = 0
        """The `ClusterPin.generation` of the only cluster that may get its job back."""

    def _move_to(self, stage: int) -> None:
        before, self.stage, takes = self.stage, stage, self._takes
        assert _MOVE_BITS[before] >> stage & 1, "this stage cannot follow the present one"
        if stage >= TakeStage.WITHDRAWN:
            takes.note_end()
            if self.record is not None:
                self.record.close()
        elif before == TakeStage.WITHDRAWN:
            takes.note_open()
        if _is_unsettled(stage) != _is_unsettled(before):
            keys = self.kind.guarded_keys(self.command)
            (takes.unsettle if _is_unsettled(stage) else takes.settle)(keys)
        if stage == TakeStage.RETURNING:
            takes.give_back(self)

    # ------------------------------------------------------------------ what the link reports

    def note_sent(self, command: Words, session: BatchSession, seq: int, now: int) -> None:
        if self.stage == TakeStage.QUEUED:
            self._move_to(TakeStage.SENT)
        elif self.stage == TakeStage.WITHDRAWN:
            self._move_to(TakeStage.ABANDONED)
        if self.record is not None:
            self.record.note_sent(command, session, seq, now)

    def note_unsent(self, command: Words) -> None:
        if self.record is not None:
            self.record.note_unsent(command)
        if self.stage == TakeStage.SENT:
            self._move_to(TakeStage.QUEUED)
        elif self.stage == TakeStage.ABANDONED:
            self._move_to(TakeStage.WITHDRAWN)

    def note_reply(self, reply: RawReply, now: int) -> None:
        if self.record is not None:
            self.record.note_reply(reply, now)
        if self.stage == TakeStage.RETURNING:
            return
        if is_nothing(reply.value):
            self._move_to(TakeStage.EMPTY)
            return
        self.reply, self.generation = reply.data, self._takes.route.pin.generation
        is_awaited = self.stage != TakeStage.ABANDONED
        self._move_to(TakeStage.ANSWERED if is_awaited else TakeStage.RETURNING)

    def lose(self, cause: object) -> None:
        self._move_to(TakeStage.LOST)
        self._takes.route.cluster.outages.note_lost_element(cause)

    # ------------------------------------------------------------------ what the proxy decides

    def inherit(self, reply: bytes, generation: int) -> None:
        """Continues a dead proxy's take, which has a job that no client has received."""
        self._move_to(TakeStage.ANSWERED)
        self.reply, self.generation = reply, generation
        self.abandon()

    def buffer(self) -> None:
        self._move_to(TakeStage.BUFFERED)

    def deliver(self) -> None:
        self._move_to(TakeStage.DELIVERED)

    def decline(self) -> None:
        self._move_to(TakeStage.DECLINED)

    def abandon(self) -> None:
        """Notes that no client will get the reply. Any job is returned, now or when it is known."""
        if self.stage == TakeStage.QUEUED:
            self._move_to(TakeStage.WITHDRAWN)
        elif self.stage == TakeStage.SENT:
            self._move_to(TakeStage.ABANDONED)
        elif self.stage <= TakeStage.BUFFERED:
            self._move_to(TakeStage.RETURNING)

    def finish_return(self) -> None:
        self._move_to(TakeStage.RETURNED)


def _is_unsettled(stage: int) -> bool:
    return TakeStage.ABANDONED <= stage <= TakeStage.RETURNING
