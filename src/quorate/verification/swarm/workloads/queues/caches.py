"""Tests client-side caching (`CLIENT TRACKING`) and server-side eviction, for `--queues`.

No cache may stay stale, or miss a write from its own connection pool.
"""

from collections import deque
from functools import partial
from typing import NamedTuple

from quorate.node.connection_table import ConnectionTable
from quorate.simulator.machines.network import ClientStream
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.base import Script
from quorate.verification.swarm.workloads.queues.base import (
    RECONNECTS,
    DrawnCall,
    ListeningClient,
    QueueRun,
)
from quorate.wire.resp_client import PushReply, ReceivedReply

CACHED_KEYS = 60
"""The number of keys that can be evicted."""

_COUNTERS = ("counter-1", "counter-2", "counter-3")
_READS = ("GET {}", "GET {}", "QUORATE.EXEC 0 2 GET {}", "QUORATE.EXEC 0 2 GET {} 2 INCR reads")
_OWN_WRITES = ("INCR {}", "QUORATE.EXEC 0 2 INCR {}")
_MODES = ("", "", "BCAST PREFIX counter-")
_POLICIES = ("volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl")
_ROOM_BYTES = (-3_000, 2_000, 10_000, 10_000)
"""How far a new limit lies above the present size of the data."""
_VALUE_BYTES = 1_000
_CACHE_PAUSE_US = 60_000


class Counters:
    """The counter keys that clients track. Their values only increase."""

    def __init__(self, run: QueueRun) -> None:
        self.known = dict.fromkeys(_COUNTERS, 0)
        """The highest value that a reply has shown, by key."""
        self._run = run

    def draw_increment(self) -> DrawnCall:
        key = self._run.rng.choice(_COUNTERS)
        return DrawnCall(f"INCR {key}", partial(self._end_increment, key))

    def _end_increment(self, key: str, reply: object) -> None:
        if not self._run.has_failed(reply):
            assert isinstance(reply, int), reply
            self.known[key] = max(self.known[key], reply)


class _TrackedRead(NamedTuple):
    """A command of a tracking client."""

    key: str
    is_local: bool
    """Whether the node answers from its own state. `QUORATE.EXEC` is always a write."""
    known: dict[str, int]
    """A copy of `Counters.known` from when the command was sent."""
    applied: dict[str, int]
    """The values that the node was known to have applied by then."""


class TrackingClient(ListeningClient):
    """Caches each counter that it reads, until the counter is invalidated.

    The reply to a `GET` proves that the node has applied all writes that finished before the `GET`.
    Their invalidations must arrive before the reply to any command sent after that reply.
    """

    def __init__(self, run: QueueRun, counters: Counters) -> None:
        super().__init__(run)
        self._counters = counters
        self._cache: dict[str, int] = {}
        self._applied = dict(counters.known)
        self._unanswered: deque[_TrackedRead | None] = deque()

    @property
    def is_idle(self) -> bool:
        return not self._unanswered

    def connected(self) -> None:
        self._unanswered += [None, None]
        self._send("HELLO 3", f"CLIENT TRACKING ON {self._run.rng.choice(_MODES)}")

    def _read(self) -> None:
        rng = self._run.rng
        if rng.random() < RECONNECTS / 2:
            self.break_connection()
            return
        for key in rng.choices(_COUNTERS, k=rng.choice((1, 1, 3))):
            line, known = rng.choice(_READS).format(key), dict(self._counters.known)
            self._unanswered.append(_TrackedRead(key, line.startswith("GET"), known, self._applied))
            self._send(line)

    def _receive(self, reply: ReceivedReply) -> None:
        if isinstance(reply, PushReply):
            self._invalidate(reply[1])
            return
        read = self._unanswered.popleft()
        if self._run.has_failed(reply):
            if read is None:
                self.break_connection()
                return
        elif read is not None:
            self._store(read, reply[0] if isinstance(reply, list) else reply)
        if not self._unanswered:
            self._later(self._read)

    def _invalidate(self, keys: ReceivedReply) -> None:
        self._run.counts["invalidations"] += 1
        if isinstance(keys, list):
            self._cache = {key: n for key, n in self._cache.items() if key.encode() not in keys}
        else:
            self._cache.clear()

    def _store(self, read: _TrackedRead, value: ReceivedReply) -> None:
        assert value is None or isinstance(value, bytes), value
        self._cache[read.key] = int(value or 0)
        if read.is_local:
            self._applied = read.known
        for key, cached in self._cache.items():
            least = (read.known if key == read.key else read.applied)[key]
            if cached < least:
                raise HistoryError(f"a cache is stale: it has {cached} for {key}, not {least}")
        self._run.counts["cached values checked"] += len(self._cache) - 1

    def _forget_connection(self) -> None:
        self._cache.clear()
        self._unanswered.clear()


class PooledClient(ListeningClient):
    """One connection in a pool to one node. As in redis-py, only one is in use at a time.

    No connection may cache a value that is older than a write acknowledged to the pool. The network
    can delay one connection relative to another, so this client processes bytes at the moment when
    the node sends them.
    """

    def __init__(self, run: QueueRun, address: str, pool: list[PooledClient]) -> None:
        super().__init__(run, [address])
        self.cache: dict[bytes, int] = {}
        self._pool = pool
        self._written: dict[bytes, int] = {}  # the values in the replies of one `send`
        self._unanswered: deque[str] = deque()

    @property
    def is_idle(self) -> bool:
        return not self._unanswered

    @property
    def is_open(self) -> bool:
        """Whether the node keeps the connection open. Closing it empties the cache."""
        driver = self._run.cluster.server_at(self._address).driver
        if driver is None:
            return False
        by_id = driver.node.parts.get(ConnectionTable).by_id
        sockets = driver.sockets
        return any(sockets.get(n) is self._stream and not by_id[n].is_closing for n in by_id)

    def connected(self) -> None:
        assert self._stream is not None
        self._stream.tap = partial(self._take_sent, self._stream)
        self._unanswered += ["HELLO 3", f"CLIENT TRACKING ON {self._run.rng.choice(_MODES)}"]
        self._send(*self._unanswered)

    def _call(self) -> None:
        if not all(each.is_idle for each in self._pool):
            self._later(self._call)
            return
        rng = self._run.rng
        for key in rng.choices(_COUNTERS, k=rng.choice((1, 1, 3))):
            self._unanswered.append(rng.choice(_READS + _OWN_WRITES).format(key))
        self._send(*self._unanswered)

    def data_received(self, data: bytes) -> None:
        """Ignores the data, which `_take_sent` has already processed."""

    def _take_sent(self, stream: ClientStream, data: bytes) -> None:
        if stream is not self._stream:
            return
        self._written.clear()
        super().data_received(data)
        for key, written in self._written.items():
            self._run.counts["own writes checked"] += 1
            for each in self._pool:
                if each.cache.get(key, written) < written and (each is self or each.is_open):
                    raise HistoryError(f"a cache misses its own write of {written} to {key!r}")

    def _receive(self, reply: ReceivedReply) -> None:
        if isinstance(reply, PushReply):
            keys = reply[1] if isinstance(reply[1], list) else [*self.cache]
            self.cache = {key: n for key, n in self.cache.items() if key not in keys}
            return
        words = self._unanswered.popleft().split()
        key = next((word.encode() for word in words if word in _COUNTERS), None)
        value = reply[0] if isinstance(reply, list) else reply
        if self._run.has_failed(reply) or self._run.has_failed(value):
            if key is None:
                self.break_connection()
        elif key is not None and isinstance(value, int):
            self._written[key] = value
        elif key is not None:
            assert value is None or isinstance(value, bytes), value
            self.cache[key] = int(value or 0)
        if not self._unanswered:
            self._later(self._call)

    def _forget_connection(self) -> None:
        self.cache.clear()
        self._unanswered.clear()


def new_pool(run: QueueRun, address: str) -> list[PooledClient]:
    pool: list[PooledClient] = []
    pool += [PooledClient(run, address, pool) for _ in range(2)]
    return pool


def fill_cache(run: QueueRun, address: str) -> Script:
    """Sets `maxmemory` near the size of the data, then writes and reads keys with a TTL.

    The chosen policies evict only keys with a TTL. So the other clients' checks detect the eviction
    of a wrong key.
    """
    rng, node = run.rng, run.cluster.server_at(address).node
    if node is None:
        return
    limit = max(_VALUE_BYTES, node.overview.figures.data_bytes + rng.choice(_ROOM_BYTES))
    lines = [f"CONFIG SET maxmemory {limit} maxmemory-policy {rng.choice(_POLICIES)}"]
    while rng.random() > RECONNECTS:
        written, wanted = (f"cached-{rng.randrange(CACHED_KEYS)}" for _ in range(2))
        lines += [f"SET {written} {written:x<{_VALUE_BYTES}} EX {rng.randint(100, 999)}"]
        *replies, value = yield [*lines, f"GET {wanted}"]
        run.counts["OOM"] += sum(run.has_failed(each) and "OOM" in str(each) for each in replies)
        if not run.has_failed(value) and value not in {None, f"{wanted:x<{_VALUE_BYTES}}".encode()}:
            raise HistoryError(f"{wanted} has the value {value!r}")
        lines = []
        yield _CACHE_PAUSE_US
