"""The writes that a node submits on behalf of blocked clients (*waiters*).

An *attempt* runs the non-blocking form of a waiter's command through the log. It cannot be
withdrawn, so it may pop an element for a client that has disconnected. A second write then puts the
element back. To preserve their order, several elements must be put back in the reverse order of
their pops. They are therefore held until all attempts that were in flight with them have completed,
and the node serves no queue meanwhile.

The node retries an attempt until it gets an outcome, even after a long partition. By then the
client has reconnected elsewhere, and would miss a job that `BLMOVE` or `XREADGROUP` takes on its
behalf. So each attempt has a deadline, after which the state machine rejects it.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any, Final, cast

from quorate.kv.definitions.demand import Side
from quorate.kv.errors import printable
from quorate.kv.formats.entries import MAX_PUT_BACK_ELEMENTS, Attempt, PutBack, encode_request
from quorate.node.connections.waiter import Waiter
from quorate.node.in_flight.node_writes import OUTCOME_UNKNOWN, NodeWrites
from quorate.node.monitoring.log_lines import describe_client
from quorate.protocol.replies import ErrorReply, NullArray, Reply
from quorate.protocol.status import Statistics
from quorate.wire.resp_reply import encode_reply

_PUT_BACK_BYTES: Final = 1024 * 1024
"""A `PutBack` takes no more elements once it has reached this size."""


class _Submitted:
    """An attempt in flight."""

    __slots__ = ("began_at", "ticket", "waiter")

    def __init__(self, waiter: Waiter, ticket: int, began_at: int) -> None:
        self.waiter = waiter
        self.ticket = ticket
        self.began_at = began_at


class AttemptOutcome:
    """The result of one attempt."""

    __slots__ = ("encoded", "number", "reply", "ticket", "waiter")

    def __init__(
        self, waiter: Waiter, ticket: int, number: int, reply: Reply, encoded: bytes
    ) -> None:
        self.waiter = waiter
        self.ticket = ticket
        self.number = number
        """A sequence number that increases in execution order."""
        self.reply = reply
        self.encoded = encoded
        """The reply for the client; empty if the attempt found nothing."""


class Attempts:
    """Tracks a node's attempts. Each open connection has at most one."""

    def __init__(self, writes: NodeWrites, statistics: Statistics) -> None:
        self.outcomes: list[AttemptOutcome] = []
        """The outcomes that the caller has not handled yet."""
        self.held: list[AttemptOutcome] = []
        """The outcomes whose elements wait to be put back; read-only."""
        self.lines: list[str] = []
        """Lines for the node's log, about elements that may be lost."""
        self.statistics = statistics
        self._writes = writes
        self._in_flight: dict[int, _Submitted] = {}  # by number
        self._putting_back: dict[int, int] = {}  # writes in flight, by connection id
        self._last_number = 0
        self._held_until = 0  # the number of the last attempt that `held` waits for

    @property
    def waiting_since(self) -> int | None:
        """When the oldest attempt in flight began."""
        for attempt in self._in_flight.values():
            return attempt.began_at
        return None

    @property
    def connections(self) -> set[int]:
        """The ids of the connections whose element could be lost if this process exited now."""
        unsent = [each.waiter.connection.id for each in self.outcomes + self.held]
        unanswered = [each.waiter.connection.id for each in self._in_flight.values()]
        return {*unsent, *unanswered, *self._putting_back}

    def submit(self, waiter: Waiter, ticket: int, now: int, *, deadline_ms: int) -> None:
        """Makes an attempt for a waiter; see `Attempt` for the arguments."""
        waiter.ticket, waiter.attempted_at = ticket, now
        self._last_number += 1
        self._in_flight[self._last_number] = _Submitted(waiter, ticket, now)
        self.statistics.attempts += 1
        user = waiter.connection.state.user
        attempt = Attempt(ticket, waiter.database, user, waiter.arguments, deadline_ms)
        self._writes.add(encode_request(attempt), partial(self._answered, self._last_number), now)

    def _answered(self, number: int, reply: Reply, _now: int) -> None:
        attempt = self._in_flight[number]
        waiter, is_empty = attempt.waiter, reply is None or type(reply) is NullArray
        encoded = b"" if is_empty else encode_reply(reply, waiter.connection.state.protocol)
        del self._in_flight[number]  # only now, since the encoding may pause
        self.outcomes.append(AttemptOutcome(waiter, attempt.ticket, number, reply, encoded))

    # ------------------------------------------------------------------ putting back

    def discard(self, outcome: AttemptOutcome) -> None:
        """Handles an outcome that no client waits for."""
        if outcome.waiter.demand.side is None or not outcome.encoded:
            return
        if outcome.reply is OUTCOME_UNKNOWN:
            self._report_loss(outcome.waiter, outcome.waiter.demand.sources[0][1], OUTCOME_UNKNOWN)
        elif not isinstance(outcome.reply, ErrorReply):
            if not self.held:
                self._held_until = self._last_number
            self.held.append(outcome)

    def put_back_held(self, now: int) -> None:
        """Puts the held elements back, unless an earlier attempt in flight may still add more."""
        if next(iter(self._in_flight), self._held_until + 1) <= self._held_until:
            return
        held, self.held = self.held, []
        for outcome in sorted(held, key=lambda each: each.number, reverse=True):
            for write in _put_backs(outcome.waiter, outcome.reply):
                on_reply = partial(self._put_back, outcome.waiter, write.key, len(write.elements))
                self._count_put_back(outcome.waiter, 1)
                self._writes.add(encode_request(write), on_reply, now)

    def _count_put_back(self, waiter: Waiter, change: int) -> None:
        writes = self._putting_back.pop(waiter.connection.id, 0) + change
        if writes:
            self._putting_back[waiter.connection.id] = writes

    def _put_back(self, waiter: Waiter, key: bytes, elements: int, reply: Reply, _now: int) -> None:
        self._count_put_back(waiter, -1)
        if isinstance(reply, ErrorReply):
            self._report_loss(waiter, key, reply)
        else:
            self.statistics.put_back_elements += elements

    def _report_loss(self, waiter: Waiter, key: bytes, error: ErrorReply) -> None:
        self.statistics.failed_put_backs += 1
        self.lines.append(
            f"what {waiter.command.name.upper()} took from '{printable(key)}' for the closed "
            f"connection of {describe_client(waiter.connection)} may be lost: {error}"
        )


def _put_backs(waiter: Waiter, reply: Reply) -> Iterator[PutBack]:
    """Yields the writes that undo a pop. `reply` is a key followed by an element or an array."""
    side = waiter.demand.side
    assert side is not None
    key, *rest = cast("list[Any]", reply)
    is_scored = side is Side.BY_SCORE
    write, size = PutBack(waiter.database, key, side, [], []), 0
    for item in _as_array(rest, is_scored=is_scored)[::-1]:
        if len(write.elements) == MAX_PUT_BACK_ELEMENTS or size >= _PUT_BACK_BYTES:
            yield write
            write, size = PutBack(waiter.database, key, side, [], []), 0
        write.elements.append(item[0] if is_scored else item)
        size += len(write.elements[-1])
        if is_scored:
            write.scores.append(item[1])
    yield write


def _as_array(popped: list[Any], *, is_scored: bool) -> list[Any]:
    """Returns what follows the key in the reply of a pop, in the form of `BLMPOP` or `BZMPOP`."""
    if isinstance(popped[0], list):
        return popped[0]
    return [popped] if is_scored else popped
