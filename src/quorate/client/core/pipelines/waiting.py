"""Executes a blocking command, such as `BLPOP`, only once even if nodes fail while it waits.

The command is split into two requests:

1. `QUORATE.AWAIT` waits until this client may take an element, and returns a *ticket*. It is a
   read, so it can be retried at any node.
2. The *attempt* executes the command without waiting. It is an ordinary write in a session, so a
   retry recovers a lost reply, including the popped element. An attempt that finds nothing also
   uses up its sequence number, so a delayed duplicate cannot pop anything.

The wait is divided into short requests (*slices*), so that the client notices a silent node. Each
slice says how long the call has already waited, which preserves the client's place in the queue.

During a slice, a node that cannot serve looks like a node with an empty queue. So a node gets a
slice of normal length only after it has served the connection. Until then, a slice is as short as
possible, and its reply is due at once. Otherwise an application that abandons each call during its
first slice would never find out that it needs another node.

A Clerk uses a separate connection for each waiting call, so its fence does not cover that call.
"""

import math
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from quorate.client.core.errors import is_error
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.replies import value_of
from quorate.client.core.pipelines.requests import CANCELLED, Repeat, RequestPlan, Words
from quorate.client.core.pipelines.sender import Sender
from quorate.client.core.pops import ATTEMPT, POPS, undo_of
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.integers import MAX_INTEGER

_TIMEOUT_AT: Final = {
    **dict.fromkeys([b"BLPOP", b"BRPOP", b"BZPOPMIN", b"BZPOPMAX", b"BLMOVE", b"BRPOPLPUSH"], -1),
    **dict.fromkeys([b"BLMPOP", b"BZMPOP"], 1),
}
STREAM_OPTIONS = {b"BLOCK": 2, b"COUNT": 2, b"GROUP": 3, b"NOACK": 1}
"""The number of words of each option before `STREAMS`."""

MAY_BLOCK: Final = frozenset({*_TIMEOUT_AT, b"XREAD", b"XREADGROUP"})


class BlockingCommand:
    """A command that waits if it finds nothing.

    Attributes:
        words: the command.
        timeout_at: the position of its timeout.
        timeout_us: that timeout; 0 for no limit.
    """

    def __init__(self, words: Words, timeout_at: int, timeout_us: int) -> None:
        self.words, self.timeout_at, self.timeout_us = words, timeout_at, timeout_us
        self.is_read = (name := words[0].upper()) == b"XREAD"
        self.is_pop = name in POPS
        """Whether the reply is the only copy of the elements that the command removes."""


def blocking_command(words: Words) -> BlockingCommand | None:
    """Parses a blocking command; returns None for a command that never waits.

    That includes a malformed command, which a node rejects immediately.
    """
    name = words[0].upper()
    if name not in MAY_BLOCK or len(words) < 3:
        return None
    position = _TIMEOUT_AT.get(name) or _block_position(words)
    if position is None:
        return None
    parse, per_second = (float, 1) if name in _TIMEOUT_AT else (int, 1000)
    try:
        timeout: Any = parse(words[position])  # as a `float`, a compiled integer would be rounded
    except ValueError:
        return None
    if not 0 <= timeout * (1000 // per_second) <= MAX_INTEGER:  # exact for milliseconds
        return None
    return BlockingCommand(words, position, math.ceil(timeout / per_second * 1e6))


def _block_position(words: Words) -> int | None:
    """Returns the index of the `XREAD` or `XREADGROUP` timeout; None if the call never waits."""
    position, found = 1, None
    while position < len(words) and (option := words[position].upper()) in STREAM_OPTIONS:
        if option == b"BLOCK":
            found = position + 1
        position += STREAM_OPTIONS[option]
    if position >= len(words) or words[position].upper() != b"STREAMS":
        return None
    ids = words[(position + 1 + len(words)) // 2 :]
    reads_history = words[0].upper() == b"XREADGROUP" and any(each != b">" for each in ids)
    return None if reads_history else found


MAX_SLICE_US = 2_000_000
HEDGING_SLICE_US = 400_000
"""The slice length with hedging. Hedging replaces a silent node 0.5 s after the end of a slice,
so the client leaves a frozen node within a second.
"""
MIN_SLICE_US = 100_000
"""A short retry timeout shortens the slices, but not below this length."""
_BUSY_ROUND_TRIPS = 2
"""A queue is busy if waiting for a ticket took at most this many times as long as the pop. The next
call then tries to pop before it waits.
"""

_SHORTEST_SLICE_MS = 1  # 0 would mean no limit
_UNBLOCKED = 0


def slice_for(settings: ClerkSettings, *, hedges: bool = False) -> int:
    """Returns a slice length at which hedging and a short reply timeout also work for waits."""
    return min(HEDGING_SLICE_US if hedges else MAX_SLICE_US, settings.reply_timeout_us // 2)


class BlockingCalls:
    """The blocking commands of one connection."""

    def __init__(self, sender: Sender, slice_us: int) -> None:
        self._sender = sender
        self._max_slice_us = slice_us
        self.next_slice_us = slice_us
        """The length of the next slice. It returns to the default after one request."""
        self._is_queue_busy = False
        self._began_at = 0
        self._ends_at: int | None = None

    def execute(self, command: BlockingCommand) -> RequestPlan[Any]:
        """Returns the reply; None at the timeout. A cancellation raises `NoRouteError`."""
        self._begin(command)
        return self._read(command) if command.is_read else self._take(command)

    def await_ticket(self, command: BlockingCommand) -> RequestPlan[Any]:
        """Waits as `execute` does, but takes nothing. Returns the reply to `QUORATE.AWAIT`."""
        self._begin(command)
        reply = yield from self._wait(partial(self._await_at, command), may_end=False)
        while value_of(reply) is None and not self._is_over:
            reply = yield from self._wait(partial(self._await_at, command), may_end=True)
        return reply

    def _begin(self, command: BlockingCommand) -> None:
        self._began_at = now = self._sender.now
        self._ends_at = now + command.timeout_us if command.timeout_us else None

    def _take(self, command: BlockingCommand) -> RequestPlan[Any]:
        is_empty = False
        if self._is_queue_busy:
            reply = yield from self._attempt(command, command.words)
            if value_of(reply) is not None:
                return reply
            is_empty, self._is_queue_busy = True, False
        while not (is_empty and self._is_over):
            reply = yield from self._wait(partial(self._await_at, command), may_end=is_empty)
            if (ticket := value_of(reply)) == _UNBLOCKED:
                return None
            if is_error(ticket):
                return (yield from self._own_error(command, reply))
            if ticket is not None:
                ticket_at = self._sender.now
                reply = yield from self._attempt(command, [ATTEMPT, b"%d" % ticket, *command.words])
                if (value := value_of(reply)) is not None:
                    waited_us, pop_us = ticket_at - self._began_at, self._sender.now - ticket_at
                    is_quick = waited_us <= _BUSY_ROUND_TRIPS * pop_us
                    self._is_queue_busy = is_quick and not is_error(value)
                    return reply
            is_empty = True
        return None

    def _attempt(self, command: BlockingCommand, attempt: Words) -> RequestPlan[Any]:
        sender = self._sender
        if sender.cancelled_at is None:
            reply = yield from sender.attempt(attempt, is_pop=command.is_pop)
            if not self._is_cancelled or not command.is_pop:
                return reply
            if (undo := undo_of(command.words, value_of(reply))) is not None:
                yield from sender.undo(undo)
        raise NoRouteError(CANCELLED)

    def _read(self, command: BlockingCommand) -> RequestPlan[Any]:
        is_empty = False
        if b"$" in command.words:  # it would mean another id in each slice
            reply = yield from self._wait(partial(self._await_at, command), may_end=False)
            if is_error(fixed := value_of(reply)):
                return (yield from self._own_error(command, reply))
            if isinstance(fixed, list):
                command = BlockingCommand(fixed, command.timeout_at, command.timeout_us)
        while not (is_empty and self._is_over):
            reply = yield from self._wait(partial(self._read_at, command), may_end=is_empty)
            if value_of(reply) is not None:
                return reply
            is_empty = True
        return None

    def _own_error(self, command: BlockingCommand, error: object) -> RequestPlan[Any]:
        """Returns the error to report after `QUORATE.AWAIT` has failed.

        A cluster at an earlier feature level does not know that command. The application's own
        command is sent in that case, so that the error refers to it.
        """
        if "unknown command" not in str(value_of(error)):
            return error
        return (yield from self._attempt(command, command.words))

    # ------------------------------------------------------------------ slices

    def _wait(
        self, slice_at: Callable[[int, bool], tuple[Words, int]], *, may_end: bool
    ) -> RequestPlan[Any]:
        """Sends one slice. The reply is nil if the command found nothing at some instant.

        Args:
            may_end: whether the command has already found nothing once, so that nil is a valid
                result. If so, the search for a working node ends at the command's timeout.
        """
        request = self._sender.request([[]], Repeat.FREELY)
        request.is_private, request.slice_at = True, slice_at
        request.gives_up_at = self._ends_at if may_end else None
        try:
            (reply,) = yield from self._sender.send(request)
        except NoRouteError as failure:
            if may_end and self._is_over and not self._is_cancelled and not failure.refusal:
                return None
            raise
        return reply

    def _await_at(self, command: BlockingCommand, now: int, has_served: bool) -> tuple[Words, int]:  # noqa: FBT001 - a callback
        waited = b"%d" % ((now - self._began_at) // 1000)
        slice_ms = self._slice_ms(now) if has_served else _SHORTEST_SLICE_MS
        return [b"QUORATE.AWAIT", waited, b"%d" % slice_ms, *command.words], slice_ms * 1000

    def _read_at(self, command: BlockingCommand, now: int, has_served: bool) -> tuple[Words, int]:  # noqa: FBT001 - a callback
        words = list(command.words)
        slice_ms = self._slice_ms(now) if has_served else _SHORTEST_SLICE_MS
        words[command.timeout_at] = b"%d" % slice_ms
        return words, slice_ms * 1000

    def _slice_ms(self, now: int) -> int:
        slice_us, self.next_slice_us = self.next_slice_us, self._max_slice_us
        if (timeout_us := self._sender.timeout_us) is not None:
            # A failed slice counts as part of the outage, so it must leave most of the timeout for
            # retries.
            slice_us = min(slice_us, max(MIN_SLICE_US, timeout_us // 4))
        if self._ends_at is not None:
            slice_us = min(slice_us, self._ends_at - now)
        return max(_SHORTEST_SLICE_MS, -(-slice_us // 1000))

    @property
    def _is_over(self) -> bool:
        return self._ends_at is not None and self._sender.now >= self._ends_at

    @property
    def _is_cancelled(self) -> bool:
        return self._sender.cancelled_at is not None
