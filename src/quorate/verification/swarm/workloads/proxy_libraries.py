"""A `--proxy` workload whose clients time out and retry like real libraries with default settings.

No write may be executed twice, whatever the clients retry. They also disconnect when they time out.
Even so, a worker must receive every job that was moved for it, and every stream entry assigned to
it. The workers' proxy is also killed. No proxy can hide a retry after that, so the clients give up.

A client can also time out while it is sending. Such a client has a proxy of its own, whose buffers
are so small that a short pipeline reaches their limits. A client with long runs of scripts also has
its own proxy, because a short `--timeout` would keep its runs short.
"""

import random
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Generator, Iterator
from functools import partial
from typing import Any, ClassVar, NamedTuple, cast

from quorate.client.core.pipelines.requests import Words
from quorate.kv.reads import read
from quorate.node.node import Node
from quorate.protocol.replies import ErrorReply
from quorate.simulator.client_drivers import LinkedClient
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.network import Dial
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.proxy_host import (
    ProcessSocket,
    ProxiedWorkload,
    is_rejection,
)
from quorate.wire.resp_client import ReplyParser, encode_commands

_TIMEOUTS_US = (None, 30_000, 100_000, 300_000)
_MARGIN_US = 100_000
"""A client's timeout is this much longer than an explicit `--timeout`, as the manual advises."""
_PAUSE_US = 200_000
_ATTEMPTS = 4
_LENGTHS = (1, 1, 1, 3, 10, 40)
_SCRIPTED = b"libraries:scripted"
_SCRIPT = b"for _ = 1, ARGV[2] do end return redis.call('RPUSH', KEYS[1], ARGV[1])"
_SCRIPT_CALLS = 80
"""The proxy's runs reach their greatest length within one such pipeline."""
_QUICK_LOOPS = (b"0", b"0", b"25000")
"""With the last value, a node splits a long run."""
_SLOW_LOOPS = b"150000"
_LOG, _QUEUE, _TAKEN, _STREAM = (b"libraries:" + key for key in (b"log", b"queue", b"taken", b"s"))
_BULK = b"libraries:bulk"
_BULK_LENGTHS = (3, 20, 40, 100)
_PADDING = b"x" * 8_000
"""A key that makes a read large. The longest pipeline then exceeds the proxy's buffer limit."""
_SEGMENT_BYTES = 16 * 1024
_SEGMENT_US = 200
_STALLED_US = 5_000
NO_REPLY = ErrorReply("UNKNOWN")

LibraryCall = Generator[list[Words], list[Any]]
"""Yields a pipeline and receives its replies, with `NO_REPLY` where the library gave up."""


class _Library(NamedTuple):
    name: bytes
    version: bytes
    timeout_us: int | None
    """The default timeout. With None, only a closed connection's unanswered commands are resent."""
    times_whole_pipeline: bool = False


REDIS_PY = _Library(b"redis-py", b"8.1.0", 5_000_000)
_LIBRARIES = (
    REDIS_PY,
    _Library(b"go-redis", b"9.7.3", 3_000_000, times_whole_pipeline=True),
    _Library(b"ioredis", b"6.2.0", None),
)


class PushWorkload(ProxiedWorkload):
    """A workload whose clients push unique elements."""

    timeouts_us: ClassVar[tuple[int | None, ...]] = _TIMEOUTS_US

    def __init__(self, cluster: SimulatedCluster, dial: Dial, options: RunOptions) -> None:
        super().__init__(cluster, dial, options, self.timeouts_us)
        self.pushes: dict[bytes, tuple[_Library, object]] = {}
        """The sender of each element, and the reply that it got."""

    def check_pushes(self, stored: Counter[bytes]) -> None:
        for element, (library, reply) in self.pushes.items():
            allowed = {1} if type(reply) is int else {0} if is_rejection(reply) else {0, 1}
            if stored[element] not in allowed:
                raise HistoryError(
                    f"a push of {element!r} by {library.name.decode()} is stored "
                    f"{stored[element]} times, and was answered with {reply}"
                )

    @property
    def memory_in_keys(self) -> int:
        return 4 + self.writes


class SendTimeoutWorkload(PushWorkload):
    name = "senders"
    max_buffer_bytes = 512 * 1024

    def __init__(self, cluster: SimulatedCluster, dial: Dial, options: RunOptions) -> None:
        super().__init__(cluster, dial, options)
        self.clients = {"redis.asyncio": _BulkProducer(self, REDIS_PY)}

    def check(self, node: Node) -> None:
        stored = node.state.query(read(b"LRANGE", _BULK, b"0", b"-1"))
        self.check_pushes(Counter(cast("list[bytes]", stored)))


class LongRunsWorkload(PushWorkload):
    name = "long runs"
    timeouts_us = (None,)

    def __init__(self, cluster: SimulatedCluster, dial: Dial, options: RunOptions) -> None:
        super().__init__(cluster, dial, options)
        self.clients = {"bullmq": _ScriptProducer(self, _LIBRARIES[2])}

    def check(self, node: Node) -> None:
        stored = node.state.query(read(b"LRANGE", _SCRIPTED, b"0", b"-1"))
        self.check_pushes(Counter(cast("list[bytes]", stored)))


class LibrariesWorkload(PushWorkload):
    name = "libraries"
    fates = ("serves", "drains")  # a freeze would make the clients retry

    def __init__(self, cluster: SimulatedCluster, dial: Dial, options: RunOptions) -> None:
        super().__init__(cluster, dial, options)
        self.moved: list[bytes] = []
        self.entries: list[bytes] = []
        self.has_read_all = False
        """Whether the consumer has found the stream empty after the last fault."""
        self.clients = {each.name.decode(): _Producer(self, each) for each in _LIBRARIES}
        self.clients["library worker"] = self._worker = _Worker(self, self.rng.choice(_LIBRARIES))

    def wind_down(self, members: list[SimulatedServer], /) -> Iterator[Callable[[], str]]:
        yield self.describe_succession
        self._worker.read_the_rest()
        yield lambda: "" if self._worker.is_idle else "the consumer has not read its stream"
        yield from super().wind_down(members)

    def check(self, node: Node) -> None:
        log, queue, taken = (
            cast("list[bytes]", node.state.query(read(b"LRANGE", key, b"0", b"-1")))
            for key in (_LOG, _QUEUE, _TAKEN)
        )
        self.check_pushes(Counter([*log, *queue, *taken]))
        moved = self.without_excused(self.moved)
        for element, times in (moved + self.without_excused(self.entries)).items():
            if times > 1:
                raise HistoryError(f"a worker has received {element!r} twice")
        if returned := set(moved) - set(taken):
            raise HistoryError(f"{sorted(returned)} were received, and moved back")
        if len(missed := set(taken) - set(self.moved)) > self.admitted_losses:
            raise HistoryError(f"{sorted(missed)} were moved, but never received")
        if self.has_read_all and not self.admitted_losses:
            listed = node.state.query(read(b"XPENDING", _STREAM, b"g", b"-", b"+", b"1000000"))
            if missed := {each[0] for each in cast("list[Any]", listed)} - set(self.entries):
                raise HistoryError(f"{sorted(missed)} are pending, but were never received")


class LibraryClient(LinkedClient, ABC):
    """One connection of a library, with one pipeline at a time. Subclasses make the calls."""

    extras: ClassVar[tuple[list[Words], ...]] = (
        [],
        [[b"SUBSCRIBE", b"libraries:news"]],
        [[b"CLIENT", b"TRACKING", b"ON", b"OPTIN"]],
    )
    """The possible ends of its handshake."""

    def __init__(self, workload: PushWorkload, library: _Library) -> None:
        super().__init__(workload.links)
        self._run = workload
        self._library = library
        self._rng = random.Random(
            f"{library.name!r} {type(self).__name__} of {workload.options.seed}"
        )
        self._timeout_us = library.timeout_us
        if library.timeout_us is not None and workload.timeout_us is not None:
            self._timeout_us = workload.timeout_us + _MARGIN_US
        self._socket: ProcessSocket | None = None
        self._call: LibraryCall | None = None
        self._commands: list[Words] = []  # the current call's commands
        self._replies: list[Any] = []
        self._handshake: list[Words] = []  # the unanswered handshake commands
        self._attempts = 0
        self._timer = 0  # identifies the current timer; older timers are ignored

    @property
    def is_idle(self) -> bool:
        return self._call is None and not self._links.late

    def start(self) -> None:
        if not self._stopped:
            self._call = self._next_call()
            self._begin(next(self._call))

    @abstractmethod
    def _next_call(self) -> LibraryCall: ...

    def _begin(self, commands: list[Words]) -> None:
        self._commands, self._replies, self._attempts = commands, [], 0
        self._attempt()

    def _attempt(self) -> None:
        self._attempts += 1
        if self._socket is not None and not self._socket.is_closed:
            self._send(self._commands[len(self._replies) :])
            return
        self._socket = self._run.connect(self._read)
        name, version = self._library.name, self._library.version
        self._handshake = [
            [b"HELLO", b"3"],
            [b"CLIENT", b"SETINFO", b"LIB-NAME", name],
            [b"CLIENT", b"SETINFO", b"LIB-VER", version],
            *self._rng.choice(self.extras),
        ]
        self._send(self._handshake)

    def _send(self, commands: list[Words]) -> None:
        assert self._socket is not None
        self._restart_timer()
        self._socket.write(encode_commands(commands))

    def _restart_timer(self) -> None:
        self._timer += 1
        if self._timeout_us is not None:
            self._run.scheduler.after(self._timeout_us, partial(self._time_out, self._timer))

    def _time_out(self, timer: int) -> None:
        self._read()
        if timer == self._timer and self._call is not None and self._socket is not None:
            self._run.counts["timeouts"] += 1
            self._socket.leave()
            self._retry()

    def _read(self) -> None:
        if (socket := self._socket) is None:
            return
        data = socket.take()
        if self._call is None:
            return
        if data and not self._library.times_whole_pipeline:
            self._restart_timer()
        was_shaking_hands = bool(self._handshake)
        for reply in ReplyParser().receive(data):
            if isinstance(reply, list) and reply[:1] == [b"invalidate"]:
                continue
            if self._handshake:
                del self._handshake[0]
            else:
                self._replies.append(reply)
        if len(self._replies) == len(self._commands):
            self._end()
        elif socket.is_closed:
            self._run.counts["connections closed during a call"] += 1
            self._retry()
        elif was_shaking_hands and not self._handshake:
            self._send(self._commands[len(self._replies) :])

    def _retry(self) -> None:
        was_killed = self._socket is not None and self._socket.host.is_dead
        self._socket, self._timer = None, self._timer + 1
        is_in_transaction = self._commands[0] == [b"MULTI"]
        if self._attempts == _ATTEMPTS or was_killed:
            self._end()
            return
        if self._timeout_us is not None or is_in_transaction:
            self._replies = []
        self._run.counts["resends"] += 1
        self._run.scheduler.after(self._rng.randrange(1, 10_000), self._attempt)

    def _end(self) -> None:
        assert self._call is not None
        self._timer += 1
        missing = len(self._commands) - len(self._replies)
        try:
            self._begin(self._call.send(self._replies + [NO_REPLY] * missing))
        except StopIteration:
            self._call = None
            pause_us = self._rng.randrange(1, _PAUSE_US + self._run.options.extra_pause_us)
            self._run.scheduler.after(pause_us, self.start)

    def _push(
        self, key: bytes, count: int, *, in_transaction: bool = False, read_key: bytes = b""
    ) -> LibraryCall:
        """Pushes `count` unique elements, and records the replies.

        Outside a transaction, a slow read follows each push, so that each push takes a round trip.
        """
        elements = [b"%d" % self._run.begin_write().number for _ in range(count)]
        pushes = [[b"RPUSH", key, element] for element in elements]
        if in_transaction:
            *_, result = yield [[b"MULTI"], *pushes, [b"EXEC"]]
            replies = result if isinstance(result, list) else [result] * count
        else:
            slow_read = [b"LRANGE", read_key or key, b"1", b"0"]
            replies = (yield [each for push in pushes for each in (push, slow_read)])[::2]
        self._note_pushes(elements, replies)

    def _note_pushes(self, elements: list[bytes], replies: list[Any]) -> None:
        lengths = [reply for reply in replies if type(reply) is int]
        if lengths != sorted(lengths):
            raise HistoryError(f"the pushes of a pipeline were reordered: {lengths}")
        for element, reply in zip(elements, replies, strict=True):
            self._run.pushes[element] = self._library, reply
            self._run.counts["pushes" if type(reply) is int else "failed pushes"] += 1


class _Producer(LibraryClient):
    def _next_call(self) -> LibraryCall:
        in_transaction = self._rng.random() < 0.2
        return self._push(_LOG, self._rng.choice(_LENGTHS), in_transaction=in_transaction)


class _ScriptProducer(LibraryClient):
    """Sends pipelines of scripts, as BullMQ does. A script may be unexpectedly slow."""

    def _next_call(self) -> LibraryCall:
        elements = [b"%d" % self._run.begin_write().number for _ in range(_SCRIPT_CALLS)]
        loops = self._rng.choice(_QUICK_LOOPS)
        calls = [[b"EVAL", _SCRIPT, b"1", _SCRIPTED, element, loops] for element in elements]
        if self._rng.random() < 0.5:
            self._rng.choice(calls)[-1] = _SLOW_LOOPS
        self._note_pushes(elements, (yield calls))


class _BulkProducer(LibraryClient):
    """Sends a whole pipeline before it reads, with one timeout for sending, as `redis.asyncio`."""

    _unsent = b""

    def _next_call(self) -> LibraryCall:
        return self._push(_BULK, self._rng.choice(_BULK_LENGTHS), read_key=_PADDING)

    def _send(self, commands: list[Words]) -> None:
        self._unsent = encode_commands(commands)
        self._restart_timer()
        self._send_segment(self._timer)

    def _send_segment(self, timer: int) -> None:
        socket, scheduler = self._socket, self._run.scheduler
        if timer != self._timer or socket is None:
            return
        if socket.is_closed:
            self._run.counts["connections closed during a call"] += 1
            self._retry()
            return
        if socket.is_read:
            segment, self._unsent = self._unsent[:_SEGMENT_BYTES], self._unsent[_SEGMENT_BYTES:]
            socket.write(segment)
        if self._unsent:
            delay_us = _SEGMENT_US if socket.is_read else _STALLED_US
            scheduler.after(delay_us, partial(self._send_segment, timer))
        else:
            self._restart_timer()
            scheduler.after(0, self._read)

    def _read(self) -> None:
        if not self._unsent:
            super()._read()


class _Worker(LibraryClient):
    """Adds a job or a stream entry, then takes one. It may block for longer than its timeout."""

    _run: LibrariesWorkload

    def _next_call(self) -> LibraryCall:
        return self._rng.choice((self._move, self._consume))()

    def _move(self) -> LibraryCall:
        yield from self._push(_QUEUE, 1)
        blocking = [b"BLMOVE", _QUEUE, _TAKEN, b"LEFT", b"RIGHT", b"0.5"]
        (job,) = yield [self._rng.choice((blocking, [b"RPOPLPUSH", _QUEUE, _TAKEN]))]
        if isinstance(job, bytes):
            self._run.moved.append(job)
            self._run.counts["jobs moved"] += 1

    def _consume(self) -> LibraryCall:
        self._run.begin_write()
        create = [b"XGROUP", b"CREATE", _STREAM, b"g", b"0", b"MKSTREAM"]
        yield [create, [b"XADD", _STREAM, b"*", b"f", b"v"]]
        yield from self._read_group(self._rng.choice(([], [b"BLOCK", b"500"])))

    def _read_group(self, options: Words) -> Generator[list[Words], list[Any], object]:
        group = [b"XREADGROUP", b"GROUP", b"g", b"c", b"COUNT", b"2"]
        (reply,) = yield [[*group, *options, b"STREAMS", _STREAM, b">"]]
        if isinstance(reply, dict | list):
            ids = [entry[0] for entry in dict(reply)[_STREAM]]
            self._run.entries += ids
            self._run.counts["entries read"] += len(ids)
        return reply

    def read_the_rest(self) -> None:
        """Reads the stream until it is empty. On a slow cluster, every read may time out."""

        def call() -> LibraryCall:
            errors = 0
            while errors < _ATTEMPTS and not self._run.has_read_all:
                reply = yield from self._read_group([])
                errors += isinstance(reply, ErrorReply)
                self._run.has_read_all = reply is None

        self._call = call()
        self._begin(next(self._call))
