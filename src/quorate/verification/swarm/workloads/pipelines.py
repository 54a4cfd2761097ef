"""The `--redis-clients` workload: pipelines and transactions on the core of `quorate.Redis`.

The appends and reads go into the shared `History`, which checks linearizability. This module adds
two checks. The executed commands of a pipeline must be a prefix of that pipeline. A transaction
must execute atomically, and only if its watched key is unchanged.
"""

import random
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from typing import Any

import msgspec

from quorate.client.core.engine.route import KnownCluster
from quorate.client.core.errors import NotExecutedError, OutcomeUnknownError
from quorate.client.core.pipelines.requests import Words
from quorate.codec.batch import Submission, SubmissionOutcomes, decode_batch
from quorate.kv.errors import out_of_memory
from quorate.kv.formats.reply_encoding import encode_reply
from quorate.kv.formats.short_writes import Append
from quorate.kv.machine import KeyValueMachine
from quorate.kv.writes import decode_write
from quorate.node.node import Node
from quorate.node.settings import NodeSettings
from quorate.protocol.replies import ErrorReply
from quorate.raft.entry import Entry
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.simulator.checks.history import (
    History,
    RecordedAppend,
    RecordedOperation,
    RecordedRead,
    Writer,
)
from quorate.simulator.client_drivers import LinkedClient, SimulatedClientLinks, draw_route
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.network import Dial
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.appends import random_key
from quorate.verification.swarm.workloads.base import Workload, value_at

_CLIENTS = 3  # so that two clients can wait behind the third's batch and be merged
_PAUSE_US = 100_000

_RETRY_TIMEOUTS_US = (1_000, 300_000, 3_000_000, None)
"""The possible retry timeouts. With the shortest, nearly every lost reply fails its call."""
_CANCELLATIONS = (0.0, 0.1)
"""The fraction of calls that the application cancels if they are slow, as asyncio does."""
_CANCELLED_WITHIN_US = 500_000
_LENGTHS = (1, 1, 2, 5, 12)
_NO_ROOM = encode_reply(ErrorReply("OOM", out_of_memory().text))


class PipelineWorkload(Workload):
    """The connections of one pool, which share a link and its batches."""

    name = "redis"

    def __init__(
        self, cluster: SimulatedCluster, dial: Dial, options: RunOptions, history: History
    ) -> None:
        super().__init__(cluster, dial, options)
        self.history = history
        route = draw_route(KnownCluster(tuple(cluster.addresses)), self.rng)
        self.links = SimulatedClientLinks(
            route, dial=self.place_client(), timers=self.scheduler, rng=self.rng
        )
        self.calls: list[PipelinedCall] = []
        self.clients = {f"redis-{n}": _PipeliningClient(self, n) for n in range(_CLIENTS)}

    def check(self, node: Node) -> None:
        keys = {append.key for call in self.calls for append in call.appends}
        values = {key: value_at(node, key) for key in sorted(keys)}
        for call in self.calls:
            try:
                check_pipelined(call, values, set())
            except HistoryError:
                if call.is_transaction:
                    raise
                # Replaying the log is slow, so do it only for a gap whose replies were lost.
                log, settings = self.cluster.invariants.log, self.cluster.settings.node
                check_pipelined(call, values, _refused_for_memory(log, settings))


class PipelinedCall(msgspec.Struct, frozen=True):
    """Operations that the application sends together."""

    operations: list[RecordedOperation]
    """The operations in program order."""
    is_transaction: bool = False
    """Whether the operations are wrapped in `MULTI` and `EXEC`."""
    watched: RecordedRead | None = None
    """The read after `WATCH`; the first operation appends to its key."""

    @property
    def appends(self) -> list[RecordedAppend]:
        return [each for each in self.operations if isinstance(each, RecordedAppend)]


class _PipeliningClient(LinkedClient):
    """One connection of a pool, with one call at a time."""

    def __init__(self, workload: PipelineWorkload, number: int) -> None:
        self._name = b"redis-%d" % number
        self._counts = workload.counts
        self._scheduler = workload.scheduler
        self._history = workload.history
        self._rng = rng = random.Random(f"redis client {number} of {workload.options.seed}")
        self._pause_us = _PAUSE_US + workload.options.extra_pause_us
        self._cancellations = rng.choice(_CANCELLATIONS)
        super().__init__(workload.links)
        self._caller = workload.links.new_caller(rng.choice(_RETRY_TIMEOUTS_US))
        self._writers = 0
        self._writer = self._new_writer()
        self._calls = workload.calls
        self._call: PipelinedCall | None = None

    @property
    def is_idle(self) -> bool:
        return self._call is None and not self._links.late

    def start(self) -> None:
        if self._stopped:
            return
        kind = self._rng.choice(("pipeline", "pipeline", "transaction", "watch"))
        if kind == "watch":
            key = random_key(self._rng, self._scheduler.now)
            read = self._history.begin_read(self._writer, key, self._scheduler.now)
            commands = [[b"UNWATCH"], [b"WATCH", key], [b"GET", key]]
            self._execute(PipelinedCall([read]), commands, partial(self._change_watched, read))
        else:
            self._send(PipelinedCall(self._draw_operations(), is_transaction=kind == "transaction"))

    # ------------------------------------------------------------------ the application

    def _new_writer(self) -> Writer:
        """Returns a new writer for the history, which is needed after an unknown outcome.

        The session that would fence the unknown write may go to another connection.
        """
        self._writers += 1
        return Writer(b"%b-%d" % (self._name, self._writers), is_ordered=True)

    def _draw_operations(self) -> list[RecordedOperation]:
        history, rng, now = self._history, self._rng, self._scheduler.now
        begins = (history.begin_append, history.begin_append, history.begin_read)
        return [
            rng.choice(begins)(self._writer, random_key(rng, now), now)
            for _ in range(rng.choice(_LENGTHS))
        ]

    def _send(self, call: PipelinedCall) -> None:
        self._calls.append(call)
        commands = [
            [b"APPEND", each.key, each.element]
            if isinstance(each, RecordedAppend)
            else [b"GET", each.key]
            for each in call.operations
        ]
        if call.is_transaction:
            first = [] if call.watched is not None else [[b"UNWATCH"]]
            commands = [*first, [b"MULTI"], *commands, [b"EXEC"]]
        self._execute(call, commands, partial(self._take_replies, call))

    def _change_watched(self, read: RecordedRead, replies: list[Any]) -> None:
        self._note(read, replies[-1])
        if read.value is None or replies[1] != b"OK":
            self._pause()
            return
        append = self._history.begin_append(self._writer, read.key, self._scheduler.now)
        self._send(
            PipelinedCall([append, *self._draw_operations()], is_transaction=True, watched=read)
        )

    def _take_replies(self, call: PipelinedCall, replies: list[Any]) -> None:
        outcome = "transactions" if call.is_transaction else "pipelines"
        if call.is_transaction:
            replies = replies[-1]
        if isinstance(replies, list):
            for operation, reply in zip(call.operations, replies, strict=True):
                self._note(operation, reply)
        else:
            outcome = "transactions aborted"
            for append in call.appends:
                self._history.not_executed(append, self._scheduler.now)
        self._counts[outcome] += 1
        self._pause()

    def _note(self, operation: RecordedOperation, reply: object) -> None:
        now = self._scheduler.now
        match operation, reply:
            case RecordedAppend(), int(length):
                self._history.acknowledged(operation, length, now)
            case RecordedAppend(), ErrorReply():
                self._history.not_executed(operation, now)
            case RecordedRead(), bytes() | None:
                self._history.answered(operation, reply or b"", now)
            case RecordedRead(), ErrorReply():
                pass
            case _:
                raise AssertionError(f"{operation} was answered {reply!r}")

    def _pause(self) -> None:
        self._scheduler.after(self._rng.randrange(1, self._pause_us), self.start)

    # ------------------------------------------------------------------ as redis-py's connection

    def _execute(
        self, call: PipelinedCall, commands: list[Words], then: Callable[[list[Any]], None]
    ) -> None:
        self._call = call
        if self._rng.random() < self._cancellations:
            delay_us = self._rng.randrange(1, _CANCELLED_WITHIN_US)
            self._scheduler.after(delay_us, partial(self._cancel, call))
        self._caller.start(commands, self._scheduler.now, partial(self._end, call, then))

    def _end(
        self, call: PipelinedCall, then: Callable[[list[Any]], None], result: list[Any] | Exception
    ) -> None:
        self._call = None
        match result:
            case NotExecutedError():
                self._fail(call, "not executed")
            case OutcomeUnknownError():
                self._fail(call, "unknown")
            case Exception():
                raise result
            case _:
                then(result)

    def _cancel(self, call: PipelinedCall) -> None:
        if call is self._call:
            self._call = None
            self._fail(call, "cancelled")

    def _fail(self, call: PipelinedCall, outcome: str) -> None:
        self._counts[outcome] += 1
        self._caller.leave()
        note = self._history.not_executed if outcome == "not executed" else self._history.unknown
        for append in call.appends:
            note(append, self._scheduler.now)
        if outcome != "not executed":
            self._writer = self._new_writer()
        self._pause()


def _refused_for_memory(log: list[Entry], settings: NodeSettings) -> set[bytes]:
    """Replays a log, and returns the elements of the appends that were executed and got `OOM`."""
    sessions = SessionTable(settings.sessions)
    state = ReplicatedState(KeyValueMachine(), sessions, latest_level=settings.levels.highest)
    refused = set()
    for entry in log:
        results = state.apply(entry)
        for batch, result in zip(decode_batch(entry.data) if results else (), results, strict=True):
            if isinstance(batch, Submission) and isinstance(result, SubmissionOutcomes):
                for command, outcome in zip(batch.commands, result.outcomes, strict=False):
                    if outcome == _NO_ROOM and isinstance(write := decode_write(command), Append):
                        refused.add(write.arg)
    return refused


def check_pipelined(call: PipelinedCall, values: dict[bytes, bytes], refused: set[bytes]) -> None:
    appends = [
        each
        for each in call.appends
        if each.outcome != "not executed" and each.element not in refused
    ]
    places = [(b";" + values[each.key]).find(b";" + each.element) for each in appends]
    for (first, first_place), (second, second_place) in pairwise(zip(appends, places, strict=True)):
        if first_place < 0 <= second_place or (
            call.is_transaction and second_place < 0 <= first_place
        ):
            raise HistoryError(
                f"only one of {first.element!r} and {second.element!r} took effect, which were "
                f"sent in one {'transaction' if call.is_transaction else 'pipeline'}",
                first,
                second,
            )
    if not call.is_transaction or not appends or places[0] < 0:
        return
    ends = {} if call.watched is None else {call.watched.key: len(call.watched.value or b"")}
    for append, place in zip(appends, places, strict=True):
        if ends.get(append.key, place) != place:
            raise HistoryError(
                f"another write came before {append.element!r} in {append.key!r}, within its "
                "transaction or after WATCH",
                append,
            )
        ends[append.key] = place + len(append.element)
