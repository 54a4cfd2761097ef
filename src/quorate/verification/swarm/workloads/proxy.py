"""The `--proxy` workload: clients that use the core of `quorate proxy` and disconnect at random.

The appends and reads go into the shared `History`, which checks linearizability. This module also
checks that:

- a transaction is atomic and respects `WATCH`;
- the proxy returns no error that would prompt a client to retry;
- no reply arrives later than the timeout;
- each job reaches one client or stays in its list.

There is no latency between a client and the proxy, so a job may be missing only if a proxy has
reported a loss, although proxies are killed. A job may be duplicated only by a kill between its
reply and the mark in the journal.
"""

import random
from collections.abc import Generator
from functools import partial
from itertools import islice
from typing import Any, cast

from quorate.client.core.pipelines.requests import Words
from quorate.kv.reads import read
from quorate.node.node import Node
from quorate.protocol.replies import ErrorReply
from quorate.simulator.checks.history import (
    History,
    RecordedAppend,
    RecordedOperation,
    RecordedRead,
    Writer,
)
from quorate.simulator.client_drivers import LinkedClient
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.network import Dial
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.appends import random_key
from quorate.verification.swarm.workloads.base import value_at
from quorate.verification.swarm.workloads.pipelines import PipelinedCall, check_pipelined
from quorate.verification.swarm.workloads.proxy_host import (
    ProcessSocket,
    ProxiedWorkload,
    is_rejection,
)
from quorate.wire.resp_client import ReplyParser, encode_commands

_CLIENTS = 4
_PAUSE_US = 100_000
_TIMEOUTS_US = (0, 0, 30_000, 300_000, 2_800_000)
_DEPARTURES = (0.0, 0.1, 0.4)
"""The fraction of calls during which a client disconnects, if the call takes long enough."""
_LEAVES_WITHIN_US = (2, 5_000, 50_000, 2_000_000)
_LENGTHS = (1, 1, 2, 5, 20)
_JOBS = b"proxy:jobs"
_POPS = ([b"LPOP", _JOBS], [b"RPOP", _JOBS], [b"BLPOP", _JOBS, b"0.2"], [b"BRPOP", _JOBS, b"1"])
_REFUSALS = frozenset({"NOTEXECUTED", "UNAVAILABLE", "OOM", "EXECABORT"})
_DELAYING_FATES = ("drains", "freezes")
"""A proxy that stops holds replies back until it has seen the end of their pipeline."""
_UNKNOWN = ErrorReply("UNKNOWN")

_Program = Generator[list[Words], list[Any]]
"""Yields a pipeline and receives its replies, with `_UNKNOWN` for those lost in a disconnect."""


class ProxyWorkload(ProxiedWorkload):
    name = "proxy"
    fates = ("serves", *_DELAYING_FATES)

    def __init__(
        self, cluster: SimulatedCluster, dial: Dial, options: RunOptions, history: History
    ) -> None:
        super().__init__(cluster, dial, options, _TIMEOUTS_US)
        self.history = history
        self.transactions: list[PipelinedCall] = []
        self.pushes: dict[bytes, object] = {}
        """The reply to the push of each job."""
        self.popped: list[bytes] = []
        self.clients = {f"proxied-{n}": _ProxiedClient(self, n) for n in range(_CLIENTS)}

    def check(self, node: Node) -> None:
        for call in self.transactions:
            values = {append.key: value_at(node, append.key) for append in call.appends}
            check_pipelined(call, values, set())
        left = cast("list[bytes]", node.state.query(read(b"LRANGE", _JOBS, b"0", b"-1")))
        found = [*self.popped, *left]
        for job, times in self.without_excused(found).items():
            if times > 1 or is_rejection(self.pushes[job]):
                raise HistoryError(f"job {job!r} is {times} times in the proxy's queue")
        lost = {job for job, reply in self.pushes.items() if type(reply) is int} - set(found)
        if len(lost) > self.admitted_losses:
            raise HistoryError(f"jobs {sorted(lost)} are lost behind the proxy")

    @property
    def memory_in_keys(self) -> int:
        return 1 + len(self.pushes) - len(self.popped)


class _ProxiedClient(LinkedClient):
    """An application with one connection, which sends one pipeline at a time."""

    def __init__(self, workload: ProxyWorkload, number: int) -> None:
        super().__init__(workload.links)
        self._run = workload
        self._rng = random.Random(f"proxied client {number} of {workload.options.seed}")
        is_worker = number % 2
        self._departures = max(_DEPARTURES) if is_worker else self._rng.choice(_DEPARTURES)
        self._pause_us = (_PAUSE_US + workload.options.extra_pause_us) // (4 if is_worker else 1)
        self._kinds = (
            (self._push, self._pop)
            if is_worker
            else (self._pipeline, self._transact, self._pipeline_with_transactions)
        )
        self._writer = self._new_writer()
        self._socket: ProcessSocket | None = None
        self._program: _Program | None = None
        self._commands: list[Words] = []
        self._replies: list[Any] = []
        self._heard_at = 0

    @property
    def is_idle(self) -> bool:
        return self._program is None and not self._links.late

    def start(self) -> None:
        if self._stopped:
            return
        if self._socket is None or self._socket.is_closed:
            self._socket = self._run.connect(self._read)
            self._program = self._greet()
        else:
            self._program = self._rng.choice(self._kinds)()
        self._send(next(self._program))

    # ------------------------------------------------------------------ the programs

    def _greet(self) -> _Program:
        yield [[b"HELLO", self._rng.choice((b"2", b"2", b"3"))]]

    def _pipeline(self) -> _Program:
        operations = self._draw_operations()
        self._note(operations, (yield list(map(_command_of, operations))))

    def _transact(self) -> _Program:
        history, watched = self._run.history, None
        operations: list[RecordedOperation] = []
        if self._rng.random() < 0.5:
            key = random_key(self._rng, self._run.now)
            watched = history.begin_read(self._writer, key, self._run.now)
            self._note([watched], (yield [[b"WATCH", key], [b"GET", key]])[1:])
            operations.append(history.begin_append(self._writer, key, self._run.now))
        operations += self._draw_operations()
        is_known = watched is not None and watched.value is not None
        self._run.transactions.append(
            PipelinedCall(operations, is_transaction=True, watched=watched if is_known else None)
        )
        *_, result = yield [[b"MULTI"], *map(_command_of, operations), [b"EXEC"]]
        self._note_transaction(operations, result)

    def _pipeline_with_transactions(self) -> _Program:
        parts = [(self._draw_operations(), self._rng.random() < 0.7) for _ in range(3)]
        commands: list[Words] = []
        for operations, is_transaction in parts:
            part = list(map(_command_of, operations))
            commands += [[b"MULTI"], *part, [b"EXEC"]] if is_transaction else part
            if is_transaction:
                self._run.transactions.append(PipelinedCall(operations, is_transaction=True))
        replies = iter((yield commands))
        for operations, is_transaction in parts:
            if is_transaction:
                *_, result = islice(replies, len(operations) + 2)
                self._note_transaction(operations, result)
            else:
                self._note(operations, list(islice(replies, len(operations))))

    def _push(self) -> _Program:
        job = b"%d" % self._run.begin_write().number
        (self._run.pushes[job],) = yield [[b"RPUSH", _JOBS, job]]

    def _pop(self) -> _Program:
        match (yield [list(self._rng.choice(_POPS))]):
            case [bytes(job)] | [[_, bytes(job)]]:
                self._run.popped.append(job)
                self._run.counts["jobs popped"] += 1

    def _new_writer(self) -> Writer:
        return Writer(b"proxied-%d" % self._run.begin_write().number, is_ordered=True)

    def _draw_operations(self) -> list[RecordedOperation]:
        history, rng, now = self._run.history, self._rng, self._run.now
        begins = (history.begin_append, history.begin_append, history.begin_read)
        return [
            rng.choice(begins)(self._writer, random_key(rng, now), now)
            for _ in range(rng.choice(_LENGTHS))
        ]

    def _note_transaction(self, operations: list[RecordedOperation], result: object) -> None:
        self._run.counts["transactions"] += isinstance(result, list)
        failed = [result or ErrorReply("EXECABORT")] * len(operations)
        self._note(operations, result if isinstance(result, list) else failed)

    def _note(self, operations: list[RecordedOperation], replies: list[Any]) -> None:
        history, now = self._run.history, self._run.now
        for operation, reply in zip(operations, replies, strict=True):
            if isinstance(operation, RecordedRead):
                if not isinstance(reply, ErrorReply):
                    history.answered(operation, reply or b"", now)
            elif isinstance(reply, int):
                history.acknowledged(operation, reply, now)
            elif is_rejection(reply):
                history.not_executed(operation, now)
            else:
                history.unknown(operation, now)
                self._writer = self._new_writer()  # the write may take effect after later ones

    # ------------------------------------------------------------------ the connection

    def _send(self, commands: list[Words]) -> None:
        assert self._socket is not None
        self._commands, self._replies, self._heard_at = commands, [], self._run.now
        data, rng = encode_commands(commands), self._rng
        if rng.random() < self._departures:
            data = data[: rng.choice((None, None, None, rng.randrange(len(data))))]
            delay_us = rng.randrange(1, rng.choice(_LEAVES_WITHIN_US))
            self._run.scheduler.after(delay_us, partial(self._leave, self._socket, commands))
        self._socket.write(data)
        self._read()

    def _leave(self, socket: ProcessSocket, commands: list[Words]) -> None:
        if commands is self._commands:
            self._run.counts["clients that left during a call"] += 1
            # A client that left a frozen proxy would be like a worker that dies with its job.
            socket.host.process.do(self._rng.choice((socket.abort, socket.client.input_ended)))

    def _read(self) -> None:
        if self._program is None or self._socket is None:
            return
        for reply in ReplyParser().receive(self._socket.take()):
            self._check_reply(self._commands[len(self._replies)], reply)
            self._replies.append(reply)
        missing = len(self._commands) - len(self._replies)
        if missing and not self._socket.is_closed:
            return
        try:
            self._send(self._program.send(self._replies + [_UNKNOWN] * missing))
        except StopIteration:
            self._program, self._commands = None, []
            self._run.scheduler.after(self._rng.randrange(1, self._pause_us), self.start)

    def _check_reply(self, command: Words, reply: object) -> None:
        run = self._run
        waited_us, self._heard_at = run.now - self._heard_at, run.now
        assert self._socket is not None
        may_wait = (
            command[0] in {b"HELLO", b"BLPOP", b"BRPOP"}
            or self._socket.host.fate in _DELAYING_FATES
        )
        if 0 < (run.timeout_us or 0) < waited_us and not may_wait:
            raise HistoryError(f"the proxy has answered {command} only after {waited_us} µs")
        if isinstance(reply, ErrorReply):
            run.counts[f"replies {reply.code}"] += 1
            if reply.code not in {"UNKNOWN", *_REFUSALS} and not run.is_too_early(reply.code):
                raise HistoryError(f"the proxy has answered {command} with {reply}")


def _command_of(operation: RecordedOperation) -> Words:
    if isinstance(operation, RecordedAppend):
        return [b"APPEND", operation.key, operation.element]
    return [b"GET", operation.key]
