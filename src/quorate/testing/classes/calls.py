"""Records the calls of all simulated clients, and checks that they are linearizable.

The simulator's `History` only understands appends and reads. So each command is recorded as if it
appended its own name to one shared value, and each query as if it read that value. The history
check then finds stale queries, and commands that were lost, duplicated or reordered.

The `Inspector` checks that all nodes have the same state at each length of the value. A result is
therefore correct if it was computed at the correct length.
"""

import asyncio
import random
from collections.abc import Callable
from contextvars import ContextVar
from typing import NamedTuple

import msgspec

from quorate.classes.errors import VersionNotInForceError
from quorate.classes.host import QueryCall
from quorate.client.core.errors import ClerkError
from quorate.embedded.link import EventListener, NodeLink
from quorate.node.features.local_calls import CallEnding, LocalCall
from quorate.simulator.checks.history import (
    History,
    RecordedAppend,
    RecordedOperation,
    RecordedRead,
    Writer,
)
from quorate.simulator.machines.scheduler import Scheduler
from quorate.simulator.violations import HistoryError
from quorate.testing.classes.frozen_copies import shorten
from quorate.testing.classes.steps import MistakeError, tag

_KEY = b"the log"
_MAX_PAUSE_S = 0.4
_TICK_S = 0.125


class ClientRound(NamedTuple):
    """One run of a client's function."""

    writer: Writer
    listeners: list[EventListener]
    """The callbacks that the function has added. They are removed when the function ends."""


CLIENT_ROUND: ContextVar[ClientRound] = ContextVar("client round")
"""The current round. It is set in a client's task, and inherited by the client's subtasks."""


class PlacedQuery(msgspec.Struct):
    """A query that records where in the command sequence the state machine answers it."""

    query: QueryCall
    operation: RecordedRead
    lengths: list[tuple[bytes, int]] = []
    """Each answer from the state machine, with the length of `CallLog.value` at that time."""


class CallLog:
    """Records calls and their executions."""

    def __init__(self, scheduler: Scheduler) -> None:
        self.history = History()
        self.commands: list[RecordedAppend] = []
        """The recorded command calls, indexed by the number in their tag."""
        self.value = b""
        """The names of the executed commands, in order."""
        self._scheduler = scheduler
        self._texts: dict[RecordedOperation, tuple[str, str]] = {}
        self._executions: dict[RecordedAppend, tuple[bytes, int]] = {}
        self._open: dict[RecordedOperation, None] = {}

    def begin_command(self, writer: Writer, text: str) -> RecordedAppend:
        """Records the start of a command call. Its number is the last index of `commands`."""
        append = self.history.begin_append(writer, _KEY, self._scheduler.now)
        self.commands.append(append)
        self._texts[append], self._open[append] = (shorten(text), ""), None
        return append

    def begin_query(self, writer: Writer, text: str) -> RecordedRead:
        read = self.history.begin_read(writer, _KEY, self._scheduler.now)
        self._texts[read], self._open[read] = (shorten(text), ""), None
        return read

    def executed(self, append: RecordedAppend, reply: bytes) -> None:
        """Records that a command took effect after all previously executed commands."""
        self.value += append.element
        self._executions[append] = reply, len(self.value)

    def set_result(self, operation: RecordedOperation, text: str) -> None:
        self._texts[operation] = self._texts[operation][0], text

    def end(self, operation: RecordedOperation, call: LocalCall) -> None:
        """Records what a caller knows of its call when it stops waiting."""
        del self._open[operation]
        now, is_answered = self._scheduler.now, call.ending is CallEnding.ANSWERED
        if isinstance(operation, RecordedRead):
            if is_answered:
                assert isinstance(call.query, PlacedQuery)
                length = next(at for reply, at in call.query.lengths if reply is call.result)
                self.history.answered(operation, self.value[:length], now)
        elif is_answered:
            reply, length = self._executions.get(operation, (None, 0))
            # A wrong reply is recorded as a wrong length, which the history's check reports.
            self.history.acknowledged(operation, length if reply == call.result else 0, now)
        elif call.ending is CallEnding.NOT_EXECUTED:
            self.history.not_executed(operation, now)
        else:
            self.history.unknown(operation, now)

    def oldest_open(self) -> RecordedOperation | None:
        """Returns the call that has been waiting longest."""
        return next(iter(self._open), None)

    def describe(self, operation: RecordedOperation) -> tuple[str, str]:
        """Returns the texts of a call and of its result."""
        return self._texts[operation]

    def check(self) -> None:
        """Raises `MistakeError` unless the calls are linearizable and none is lost or doubled."""
        try:
            self.history.check({_KEY: self.value})
        except HistoryError as error:
            lines = [
                f"{self._texts[call][0]} by {client_of(call)}"
                for call in error.calls
                if isinstance(call, RecordedOperation)
            ]
            text = "\n".join(("The calls are not linearizable, which is a bug in Quorate.", *lines))
            raise MistakeError(f"{text}\n{error}", *error.calls) from error


def client_of(operation: RecordedOperation) -> str:
    """Returns the name of the client that has made a call."""
    return operation.writer.name.decode().rpartition("-")[0]


class RecordingLink(NodeLink):
    """The `NodeLink` of a simulated process. It records every call in a `CallLog`.

    Args:
        describe: formats an encoded call as text.
    """

    def __init__(
        self, node_id: int, log: CallLog, describe: Callable[[bytes], str], rng: random.Random
    ) -> None:
        super().__init__(node_id)
        self._log = log
        self._describe = describe
        self._rng = rng
        self._under_way: dict[RecordedOperation, LocalCall] = {}
        self._is_dead = False
        self._callbacks = ClientRound(Writer(b"callbacks %d-1" % node_id), [])

    async def run(self, call: LocalCall, name: str, *, deadline: float | None) -> None:
        if self._is_dead:
            raise asyncio.CancelledError
        operation = self._begin(call)
        try:
            try:
                await super().run(call, name, deadline=deadline)
            finally:
                if operation in self._under_way:
                    self._log.end(operation, self._under_way.pop(operation))
        except ClerkError, VersionNotInForceError:
            await asyncio.sleep(self._draw_pause())
            raise
        await asyncio.sleep(self._draw_pause())

    def _draw_pause(self) -> float:
        """Returns a random delay before a client gets its result, as on a busy machine.

        The delay lets other clients' commands run between this client's calls, and limits a client
        that never sleeps to about ten calls per second. Many delays end at the same tick, which
        provokes races between clients.
        """
        until_tick_s = _TICK_S - asyncio.get_running_loop().time() % _TICK_S
        return self._rng.choice((0, until_tick_s, until_tick_s, self._rng.uniform(0, _MAX_PAUSE_S)))

    def _begin(self, call: LocalCall) -> RecordedOperation | None:
        """Records a call, and tags it so that its execution can be identified."""
        writer = CLIENT_ROUND.get(self._callbacks).writer
        operation: RecordedOperation
        if call.command is not None:
            operation = self._log.begin_command(writer, self._describe(call.command))
            call.command = tag(call.command, len(self._log.commands) - 1)
        elif isinstance(call.query, QueryCall):
            operation = self._log.begin_query(writer, self._describe(call.query.data))
            call.query = PlacedQuery(call.query, operation)
        else:
            return None  # the node's own `EmptyQuery`
        self._under_way[operation] = call
        return operation

    def listen_to_leader(self, listener: EventListener) -> None:
        CLIENT_ROUND.get(self._callbacks).listeners.append(listener)
        super().listen_to_leader(listener)

    def listen_to_changes(self, listener: EventListener) -> None:
        CLIENT_ROUND.get(self._callbacks).listeners.append(listener)
        super().listen_to_changes(listener)

    def die(self) -> None:
        """Records that the process has died. Its pending calls never get a result."""
        self._is_dead = True
        under_way, self._under_way = self._under_way, {}
        for operation, call in under_way.items():
            self._log.end(operation, call)
