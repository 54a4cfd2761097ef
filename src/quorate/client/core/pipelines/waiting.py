"""Executes a blocking command once, whichever nodes fail while it waits.

Waiting and taking are separate. `QUORATE.AWAIT` is a read that waits for this client's *turn*, so
any node may be asked again. The *attempt* that follows never waits. It is an ordinary write of a
session, so a lost reply is fetched again, with its element. An empty attempt has used its number
too, and no late copy of it can take anything.

The wait is cut into slices, so that a silent node is noticed. Each slice states how long the call
has waited, which keeps its place in the queue.
"""

from typing import Any

from quorate.client.core.errors import NotExecutedError, OutcomeUnknownError, is_busy
from quorate.client.core.pipelines.blocking_commands import BlockingCommand
from quorate.client.core.pipelines.failover import Failover, NoRouteError
from quorate.client.core.pipelines.sender import Sender
from quorate.client.core.pipelines.steps import Steps, Words

MAX_SLICE_US = 2_000_000
MIN_SLICE_US = 100_000
"""A short timeout for outages shortens the slices no further."""
BUSY_QUEUE_US = 10_000
"""After a turn that came this quickly, the next call begins with an attempt."""

_CANCELLED = "the call was cancelled, or its connection was closed"
_UNBLOCKED = 0


class BlockingCalls:
    """The blocking commands of one connection.

    Args:
        failover: the connection's link.
        sender: the connection's sender.
        reply_timeout_us: how long the driver waits for a reply.

    Attributes:
        is_popping: whether an element may have left its key without having reached the driver.
    """

    def __init__(self, failover: Failover, sender: Sender, reply_timeout_us: int) -> None:
        self.is_popping = False
        self._failover = failover
        self._sender = sender
        self._slice_us = min(MAX_SLICE_US, reply_timeout_us // 2)
        self._is_queue_busy = False
        self._undo: Words | None = None  # of the last call
        self._began_at = 0
        self._ends_at: int | None = None

    def execute(self, command: BlockingCommand) -> Steps[Any]:
        """Returns the command's reply; raises `NoRouteError` if `Failover.cancel` ends the wait."""
        failover = self._failover
        self._undo, self._began_at = None, failover.now
        self._ends_at = failover.now + command.timeout_us if command.timeout_us else None
        try:
            return (yield from self._read(command) if command.is_read else self._take(command))
        except (NoRouteError, NotExecutedError, OutcomeUnknownError):
            self.is_popping = False
            raise

    def put_back(self) -> Steps[Any]:
        """Undoes the last call if it has popped; raises `NoRouteError` if it then has no effect."""
        undo, self._undo = self._undo, None
        if undo is not None:
            reply = yield from self._sender.undo(undo)
            if isinstance(reply, Exception):
                raise OutcomeUnknownError(f"what was popped from {undo[1]!r} is lost: {reply}")
        raise NoRouteError(_CANCELLED)

    def _take(self, command: BlockingCommand) -> Steps[Any]:
        is_empty = False
        if self._is_queue_busy:
            reply = yield from self._attempt(command, command.words)
            if reply is not None:
                return reply
            is_empty, self._is_queue_busy = True, False
        while not (is_empty and self._is_over):
            turn = yield from self._wait(self._await(command), may_end=is_empty)
            if turn == _UNBLOCKED:
                return None
            if isinstance(turn, Exception):
                return (yield from self._own_error(command, turn))
            if turn is not None:
                is_quick = self._failover.now - self._began_at < BUSY_QUEUE_US
                attempt = [b"QUORATE.ATTEMPT", b"%d" % turn, *command.words]
                if (reply := (yield from self._attempt(command, attempt))) is not None:
                    self._is_queue_busy = is_quick and not isinstance(reply, Exception)
                    return reply
            is_empty = True
        return None

    def _attempt(self, command: BlockingCommand, attempt: Words) -> Steps[Any]:
        self._check_cancelled()
        self.is_popping = command.is_pop
        reply = yield from self._sender.attempt(attempt)
        if command.is_pop:
            if isinstance(reply, list):
                self._undo = command.undo(reply)
            if self._failover.is_cancelled:
                yield from self.put_back()
        self.is_popping = False
        return reply

    def _read(self, command: BlockingCommand) -> Steps[Any]:
        words, is_empty = list(command.words), False
        if b"$" in words:  # it would mean another id in each slice
            fixed = yield from self._wait(self._await(command), may_end=False)
            if isinstance(fixed, Exception):
                return (yield from self._own_error(command, fixed))
            if isinstance(fixed, list):
                words = fixed
        while not (is_empty and self._is_over):
            words[command.timeout_at] = self._slice_ms()
            if (reply := (yield from self._wait(list(words), may_end=is_empty))) is not None:
                return reply
            is_empty = True
        return None

    def _own_error(self, command: BlockingCommand, error: Exception) -> Steps[Any]:
        """Lets a cluster of an earlier level refuse the program's command, not `QUORATE.AWAIT`."""
        if "unknown command" not in str(error):
            return error
        return (yield from self._sender.attempt(command.words))

    # ------------------------------------------------------------------ slices

    def _wait(self, request: Words, *, may_end: bool) -> Steps[Any]:
        """Sends one slice. Returns None if the command has found nothing at some instant.

        Args:
            request: a read that waits.
            may_end: whether the command has found nothing before, so that nil is a true reply. Then
                a failure ends this slice, and the command's timeout ends the search for a node.
        """
        failover = self._failover
        failover.deadline = self._ends_at if may_end else None
        try:
            return (yield from self._send_slice(request, may_end=may_end))
        except NoRouteError as failure:
            if may_end and self._is_over and not failover.is_cancelled and not failure.refusal:
                return None
            raise
        finally:
            failover.deadline = None

    def _send_slice(self, request: Words, *, may_end: bool) -> Steps[Any]:
        while True:
            self._check_cancelled()
            result = yield from self._sender.exchange([request])
            reply = result.failure or result.replies[0]
            if result.is_refusal:
                raise NoRouteError(str(reply), reply)
            self._check_cancelled()
            if result.failure is None and not is_busy(reply):
                self._failover.note_progress()
                return reply
            yield from self._failover.move_on(reply)
            if may_end:
                return None

    def _await(self, command: BlockingCommand) -> Words:
        waited_ms = (self._failover.now - self._began_at) // 1000
        return [b"QUORATE.AWAIT", b"%d" % waited_ms, self._slice_ms(), *command.words]

    def _slice_ms(self) -> bytes:
        slice_us = self._slice_us
        if (timeout_us := self._failover.timeout_us) is not None:
            # A slice that fails counts as part of the outage. Most of the time must be left then.
            slice_us = min(slice_us, max(MIN_SLICE_US, timeout_us // 4))
        if self._ends_at is not None:
            slice_us = min(slice_us, self._ends_at - self._failover.now)
        return b"%d" % max(1, -(-slice_us // 1000))

    @property
    def _is_over(self) -> bool:
        return self._ends_at is not None and self._failover.now >= self._ends_at

    def _check_cancelled(self) -> None:
        if self._failover.is_cancelled:
            raise NoRouteError(_CANCELLED)
