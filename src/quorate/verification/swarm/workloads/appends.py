"""The basic workload of every run: Clerks and plain Redis connections that append and read.

The clients append unique elements, and record every outcome in a `History`, which checks
linearizability. A Clerk runs the production client core. A plain client has no session and never
retries. One additional client writes large values, whose outcomes are not recorded.
"""

import random
from collections import deque
from functools import partial

import msgspec

from quorate.client.core.clerk import operations
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.errors import ClerkError, NotExecutedError, OutcomeUnknownError
from quorate.client.core.settings import ClerkSettings
from quorate.node.node import Node
from quorate.protocol.replies import ErrorReply
from quorate.raft.configuration import NodeId
from quorate.simulator.checks.history import (
    History,
    RecordedAppend,
    RecordedOperation,
    RecordedRead,
    Writer,
)
from quorate.simulator.client_drivers import Client, SimulatedDriver
from quorate.simulator.cluster import SimulatedCluster, address_of
from quorate.simulator.machines.network import ClientStream, Dial
from quorate.simulator.settings import (
    LARGEST_VALUE_BYTES,
    ClientSettings,
    RunOptions,
    draw_client_settings,
    fork,
)
from quorate.verification.swarm.workloads.base import (
    ClientSetup,
    ConnectingClient,
    Workload,
    value_at,
)
from quorate.wire.pieces import LARGE_MESSAGE_BYTES
from quorate.wire.resp_client import encode_command

_BUSY_PAUSE_US = 100_000
_LARGE_VALUE_PAUSE_US = 300_000
"""The default for the maximum pause between two large values."""
_LARGE_KEYS = 8
"""The largest number of keys with large values."""
_ONLY_WRITES = ClientSettings(
    reads=0.0, pause_us=1_000, deadlines=0.0, pipeline=1, clerk=ClerkSettings()
)

_KEYS = 3
_KEYS_LAST_US = 8_000_000
"""Clients switch to new keys at this interval, because growing values would slow down reads."""


class AppendWorkload(Workload):
    """Clerks, plain clients that use any server, and one reader for each server.

    The readers detect stale reads: whichever server falls behind, some client is reading from it.
    """

    name = "appends"

    def __init__(
        self, cluster: SimulatedCluster, dial: Dial, options: RunOptions, rng: random.Random
    ) -> None:
        super().__init__(cluster, dial, options)
        self.history = history = History()
        # With long names the elements are long, so that writes span sectors and can be torn.
        suffix = rng.choice((b"", b"-" + b"x" * 100))
        for number, concurrency in enumerate((1, 50, 50) if options.operations else (1, 1, 4)):
            setup, settings = self.setup(rng=fork(rng)), draw_client_settings(rng, options)
            if options.operations:
                settings = msgspec.structs.replace(settings, pause_us=_BUSY_PAUSE_US)
            self.clients[f"clerk-{number}"] = _ClerkClient(
                setup,
                b"clerk-%d%b" % (number, suffix),
                history,
                settings,
                concurrency=concurrency,
                least_operations=options.operations,
            )
        for number in range(2):
            settings, setup = draw_client_settings(rng, options), self.setup(rng=fork(rng))
            name = b"plain-%d%b" % (number, suffix)
            self.clients[f"plain-{number}"] = PlainClient(setup, name, history, settings)
        pause_us = 100_000 + options.extra_pause_us
        reader = ClientSettings(
            reads=1.0, pause_us=pause_us, deadlines=0.0, pipeline=12, clerk=ClerkSettings()
        )
        for number, address in enumerate(cluster.addresses):
            setup, name = self.setup([address], rng=fork(rng)), b"reader-%d" % number
            self.clients[f"reader-{number}"] = PlainClient(setup, name, history, reader)
        max_bytes = rng.choice((0, 3_000, LARGEST_VALUE_BYTES, LARGEST_VALUE_BYTES))
        large_values = LargeValuesClient(
            self.setup(rng=fork(rng)),
            max_bytes=max_bytes,
            keys=rng.choice((2, _LARGE_KEYS, _LARGE_KEYS)),
            pause_us=_LARGE_VALUE_PAUSE_US * options.tempo,
        )
        if max_bytes:
            self.clients["large-values"] = large_values

    def build_newcomer(self, rng: random.Random) -> Client:
        """Returns a Clerk that has no session yet, and only writes."""
        setup = self.setup(rng=rng)
        return _ClerkClient(setup, b"newcomer", self.history, _ONLY_WRITES, concurrency=1)

    def build_large_writer(self, node: NodeId, rng: random.Random) -> Client:
        """Returns a plain client of this node, whose values are sent in pieces between servers."""
        return LargeValuesClient(
            self.setup([address_of(node)], rng=rng),
            min_bytes=LARGE_MESSAGE_BYTES + 1,
            max_bytes=LARGEST_VALUE_BYTES,
            keys=1,
        )

    def build_single_writer(self, node: NodeId) -> Client:
        """Returns a plain client that sends one append through this node."""
        setup = self.setup([address_of(node)])
        return _SingleWriter(setup, b"single-%d" % node, self.history, _ONLY_WRITES)

    def check(self, node: Node) -> None:
        self.history.check({key: value_at(node, key) for key in self.history.keys})

    @property
    def memory_in_keys(self) -> int:
        return len(self.history.keys) + _LARGE_KEYS


def random_key(rng: random.Random, now: int) -> bytes:
    return b"key-%d" % (now // _KEYS_LAST_US * _KEYS + rng.randrange(_KEYS))


class _ClerkClient:
    """A Clerk with up to `concurrency` calls at a time."""

    def __init__(
        self,
        setup: ClientSetup,
        name: bytes,
        history: History,
        settings: ClientSettings,
        *,
        concurrency: int,
        least_operations: int = 0,
    ) -> None:
        servers, dial, self._scheduler, self._rng = setup
        self._writer = Writer(name, is_ordered=concurrency == 1, settles=True)
        self._history = history
        self._settings = settings
        self._concurrency = concurrency
        self._least_operations = least_operations
        core = ClerkCore(servers, self._rng, settings.clerk)
        self._driver = SimulatedDriver(core, dial=dial, timers=self._scheduler)
        self._is_started = self._stopped = False

    @property
    def is_idle(self) -> bool:
        return self._driver.is_idle and not self._goes_on

    @property
    def _goes_on(self) -> bool:
        """Whether the run's clients have yet to reach the minimum number of operations."""
        if not (self._is_started and self._least_operations):
            return False
        return self._history.count("acknowledged") + self._history.reads < self._least_operations

    def start(self) -> None:
        self._is_started = True
        for _ in range(self._concurrency):
            self._call()

    def stop(self) -> None:
        self._stopped = True

    def break_connection(self) -> None:
        self._driver.break_connections()

    def _call(self) -> None:
        if self._stopped and not self._goes_on:
            return
        now = self._scheduler.now
        key = random_key(self._rng, now)
        deadline = None
        if self._rng.random() < self._settings.deadlines:
            deadline = now + self._rng.randrange(2_000_000)
        if self._rng.random() < self._settings.reads:
            read = self._history.begin_read(self._writer, key, now)
            self._driver.call(operations.get(key), deadline, partial(self._ended, read))
        else:
            append = self._history.begin_append(self._writer, key, now)
            operation = operations.append(key, append.element)
            self._driver.call(operation, deadline, partial(self._ended, append))

    def _ended(self, recorded: RecordedOperation, result: object) -> None:
        now = self._scheduler.now
        match recorded, result:
            case RecordedAppend() as append, NotExecutedError():
                self._history.not_executed(append, now)
            case RecordedAppend() as append, OutcomeUnknownError():
                self._history.unknown(append, now)
            case RecordedAppend() as append, int(length):
                self._history.acknowledged(append, length, now)
            case RecordedRead() as read, bytes(value):
                self._history.answered(read, value, now)
            case RecordedRead(), ClerkError():
                pass
            case call, unexpected:
                raise AssertionError(f"{call} ended with {unexpected!r}")
        self._scheduler.after(self._rng.randrange(1, self._settings.pause_us), self._call)


class PlainClient(ConnectingClient):
    """A client without a session that pipelines commands on one connection.

    When the connection breaks, the client reconnects, possibly to another server. Each connection
    is a separate writer in the history, because commands sent on an earlier connection may still
    take effect later.
    """

    def __init__(
        self, setup: ClientSetup, name: bytes, history: History, settings: ClientSettings
    ) -> None:
        super().__init__(setup)
        self._name = name
        self._history = history
        self._settings = settings
        self._connections = 0
        self._writer = Writer(b"")
        self._pending: deque[RecordedOperation] = deque()

    @property
    def is_idle(self) -> bool:
        return not self._pending

    def _connect(self) -> None:
        self._connections += 1
        self._writer = Writer(b"%b-%d" % (self._name, self._connections), is_ordered=True)
        super()._connect()

    def _send_commands(self, stream: ClientStream) -> None:
        """Sends a few commands, and again after a pause, until the connection ends."""
        if self._stopped or self._stream is not stream:
            return
        room = self._settings.pipeline - len(self._pending)
        commands = [self._command() for _ in range(min(room, self._rng.choice((1, 1, 2, 5))))]
        if commands:
            stream.send_to_server(b"".join(commands))
        pause = self._rng.randrange(1, self._settings.pause_us)
        self._scheduler.after(pause, partial(self._send_commands, stream))

    def _command(self) -> bytes:
        now = self._scheduler.now
        key = random_key(self._rng, now)
        if self._rng.random() < self._settings.reads:
            self._pending.append(self._history.begin_read(self._writer, key, now))
            return encode_command("GET", key)
        append = self._history.begin_append(self._writer, key, now)
        self._pending.append(append)
        return encode_command("APPEND", key, append.element)

    # ------------------------------------------------------------------ called by its stream

    def connected(self) -> None:
        assert self._stream is not None
        self._send_commands(self._stream)

    def data_received(self, data: bytes) -> None:
        for reply in self._parser.receive(data):
            self._ended(self._pending.popleft(), reply)

    def connection_lost(self) -> None:
        self._stream = None
        for call in self._pending:
            if isinstance(call, RecordedAppend):
                self._history.unknown(call, self._scheduler.now)
        self._pending.clear()
        self._scheduler.after(self._rng.randrange(1, 10 * self._settings.pause_us), self.start)

    def _ended(self, call: RecordedOperation, reply: object) -> None:
        now = self._scheduler.now
        match call, reply:
            case RecordedAppend(), int(length):
                self._history.acknowledged(call, length, now)
            case RecordedAppend(), ErrorReply(code="UNKNOWN"):
                self._history.unknown(call, now)
            case RecordedAppend(), ErrorReply(code="NOTEXECUTED" | "NOTLEADER" | "OOM"):
                self._history.not_executed(call, now)
            case RecordedRead(), bytes(value):
                self._history.answered(call, value, now)
            case RecordedRead(), None:
                self._history.answered(call, b"", now)
            case RecordedRead(), ErrorReply(code="UNAVAILABLE" | "NOTLEADER"):
                pass
            case _:
                raise AssertionError(f"{call} was answered {reply!r}")


class _SingleWriter(PlainClient):
    """A plain client that sends one command, and closes its connection after the reply."""

    @property
    def is_idle(self) -> bool:
        return self._stopped and self._stream is None

    def _send_commands(self, stream: ClientStream) -> None:
        stream.send_to_server(self._command())
        self.stop()

    def _ended(self, call: RecordedOperation, reply: object) -> None:
        super()._ended(call, reply)
        self.break_connection()


class LargeValuesClient(ConnectingClient):
    """A plain connection that sets large values, one at a time.

    Snapshots then have several sections, and writes are so long that power can fail in the middle
    of one. A lost value shows up when the states of the nodes are compared.

    Args:
        max_bytes: values are shorter than this.
        keys: how many keys it writes to.
    """

    def __init__(
        self,
        setup: ClientSetup,
        *,
        max_bytes: int,
        keys: int,
        min_bytes: int = 1,
        pause_us: int = _LARGE_VALUE_PAUSE_US,
    ) -> None:
        super().__init__(setup)
        self._min_bytes = min_bytes
        self._max_bytes = max_bytes
        self._keys = keys
        self._pause_us = pause_us
        self._is_waiting = False

    @property
    def is_idle(self) -> bool:
        return not self._is_waiting

    def _write(self, stream: ClientStream | None) -> None:
        if self._stopped or stream is None or self._stream is not stream:
            return
        key = b"large-%d" % self._rng.randrange(self._keys)
        value = self._rng.randbytes(self._rng.randrange(self._min_bytes, self._max_bytes))
        stream.send_to_server(encode_command("SET", key, value))
        self._is_waiting = True

    # ------------------------------------------------------------------ called by its stream

    def connected(self) -> None:
        self._write(self._stream)

    def data_received(self, data: bytes) -> None:
        if data.endswith(b"\n"):  # the reply is complete; continue after both OK and errors
            self._is_waiting = False
            pause = self._rng.randrange(1, self._pause_us)
            self._scheduler.after(pause, partial(self._write, self._stream))

    def connection_lost(self) -> None:
        self._stream = None
        self._is_waiting = False
        self._scheduler.after(self._rng.randrange(1, self._pause_us), self.start)
