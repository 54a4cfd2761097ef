"""The `--coordination` workload: builds the lock and feed clients, and shuts them down.

Some runs also reach `maxmemory` from time to time, and drain a backlog the way job queue libraries
do. A producer may then get `OOM`. A worker must never get it, and neither must the contenders in
`locks`.
"""

from collections.abc import Callable, Iterator

from quorate.node.node import Node
from quorate.protocol.replies import ErrorReply
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.network import Dial
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.base import Script
from quorate.verification.swarm.workloads.coordination.base import (
    PAUSE_US,
    CoordinationRun,
    CrashingClient,
    Program,
    SimulatedClerk,
    WatchingClient,
)
from quorate.verification.swarm.workloads.coordination.feeds import (
    ChangeReader,
    ConsumingClient,
    Feeds,
    FeedWriter,
    MirrorClient,
    has_expiring_keys,
    last_position,
)
from quorate.verification.swarm.workloads.coordination.locks import (
    ContendingClient,
    ElectionObserver,
    Locks,
    hold_all,
)
from quorate.verification.swarm.workloads.expiry import UnixTimeCheck

_CONTENDERS = 3
_MEMORY_IN_KEYS = 200


class CoordinationWorkload(CoordinationRun):
    def __init__(
        self, cluster: SimulatedCluster, dial: Dial, options: RunOptions, unix_time: UnixTimeCheck
    ) -> None:
        super().__init__(cluster, dial, options)
        self._locks, self._feeds = locks, feeds = Locks(self), Feeds(self, unix_time)
        self._observer = ElectionObserver("observer-0", self, locks)
        self._readers: list[WatchingClient] = [
            *[ChangeReader(f"feed-reader-{number}", self, feeds) for number in range(2)],
            MirrorClient("mirror-0", self, feeds),
        ]
        self._consumers = [ConsumingClient(f"feed-consumer-{n}", self, feeds) for n in range(2)]
        self._crashing: list[CrashingClient] = [
            *[ContendingClient(f"contender-{n}", self, locks) for n in range(_CONTENDERS)],
            *[FeedWriter(f"feed-writer-{number}", self, feeds) for number in range(2)],
            self._observer,
            *self._readers,
            *self._consumers,
        ]
        self.clients = {client.name: client for client in self._crashing}
        if options.has_backlog:
            backlog = _Backlog(self)
            self.clients["backlog-limit"] = self.scripted(backlog.limit_memory)
            self.clients["backlog-producer"] = self.scripted(backlog.produce)
            self.clients["backlog-worker"] = self.scripted(backlog.work)
        self._has_memory_limit = True  # other clients may have set one
        self._last_step = ""

    def wind_down(self, members: list[SimulatedServer]) -> Iterator[Callable[[], str]]:
        """Gives readers and observers a final change and a final leader, then stops them."""
        administrator = self.scripted(self._remove_memory_limit, members)
        administrator.start()
        yield lambda: "maxmemory cannot be changed" if self._has_memory_limit else ""
        administrator.stop()
        last = SimulatedClerk(self)
        last.run(self._work_last(last))
        yield lambda: self._last_step
        yield lambda: self._describe_lag(members[0])
        last.process.kill()
        for client in self._crashing:
            client.kill()
        end = self.now + PAUSE_US
        yield lambda: "requests are still under way" if self.now < end else ""

    def _remove_memory_limit(self, _address: str) -> Script:
        """Removes `maxmemory`. Reruns of this script send nothing, so the log can become idle."""
        while self._has_memory_limit and (yield ["CONFIG SET maxmemory 0"]) != [b"OK"]:
            yield PAUSE_US
        self._has_memory_limit = False

    def _work_last(self, clerk: SimulatedClerk) -> Program[None]:
        self._last_step = "the last write is refused"
        while not (yield from self.attempt(self._feeds.create())):
            yield PAUSE_US
        while (yield from self._feeds.write()) is not None:
            yield PAUSE_US
        self._last_step = "a lock is not granted, though all its contenders have left or died"
        yield from hold_all(self, self._locks, clerk)
        self._last_step = ""

    def _describe_lag(self, member: SimulatedServer) -> str:
        assert member.node is not None
        if has_expiring_keys(member.node):
            return "a key does not expire"
        position = last_position(member.node)
        goals = [(client, position) for client in (*self._readers, *self._consumers)]
        goals.append((self._observer, max(self._locks.election.tokens)))
        for client, goal in goals:
            if client.progress < goal and client.name not in self.options.without:
                return f"{client.name} stays at {client.progress}, and does not reach {goal}"
        return ""

    def check(self, node: Node) -> None:
        self._locks.check(node)
        has_consumer = any(each.name not in self.options.without for each in self._consumers)
        self._feeds.check(node, has_consumer=has_consumer)

    @property
    def memory_in_keys(self) -> int:
        """The memory allowance for the data and a Lua state, as an equivalent number of keys."""
        return _MEMORY_IN_KEYS + self.writes + 2 * _MAX_JOBS * self.options.has_backlog


# ---------------------------------------------------------------------- the backlog

_MAX_JOBS = 40
_JOB_BYTES = 200
_ROOM_BYTES = (-1_000_000, -1_000_000, -3_000, 1_000)
_LIMIT_PAUSE_US = 15 * PAUSE_US
_CAUSED_BY_FAULTS = frozenset({"NOTEXECUTED", "NOTLEADER", "UNAVAILABLE", "UNKNOWN", "EXECUTED"})
_TAKE = (
    "return(redis.call('RPOPLPUSH',KEYS[1],KEYS[2]))and(redis.call('SET',KEYS[3],ARGV[1]))and(1)"
)
_FINISH = "return(redis.call('DEL',KEYS[1],KEYS[2]))"


class _Backlog:
    """The scripts of an operator, a producer and a worker."""

    def __init__(self, run: CoordinationRun) -> None:
        self._run = run
        self._jobs = 0

    def limit_memory(self, address: str) -> Script:
        """Sets a limit near or far below the size of the data, and removes it again."""
        yield _LIMIT_PAUSE_US
        if (node := self._run.cluster.server_at(address).node) is not None:
            limit = max(1, node.overview.figures.data_bytes + self._run.rng.choice(_ROOM_BYTES))
            yield [f"CONFIG SET maxmemory {limit}"]
            yield 3 * _LIMIT_PAUSE_US
            yield ["CONFIG SET maxmemory 0"]

    def produce(self, _address: str) -> Script:
        self._jobs += 1
        job = f"{self._jobs:x<{_JOB_BYTES}}"
        pushed, *_ = yield [
            f"LPUSH backlog:list {job} {job} {job}",
            f"LTRIM backlog:list 1 {_MAX_JOBS}",
            f"XADD backlog:stream MAXLEN {_MAX_JOBS} * job {job}",
        ]
        is_stopped = isinstance(pushed, ErrorReply) and pushed.code == "OOM"
        self._run.counts["producers stopped"] += is_stopped
        yield 2 * PAUSE_US

    def work(self, address: str) -> Script:
        """Registers, takes one job in one of three ways, and removes all that it has added."""
        self._check((yield ["SADD backlog:workers worker", "SET backlog:mutex 1 NX PX 500"]))
        yield from self._run.rng.choice((self._pop, self._take_by_script, self._read_group))()
        self._check((yield ["SREM backlog:workers worker", "DEL backlog:mutex"]))
        if (node := self._run.cluster.server_at(address).node) is not None:
            figures = node.overview.figures
            is_full = 0 < figures.settings.max_memory < figures.data_bytes
            self._run.counts["rounds of work in a full cluster"] += is_full
        yield PAUSE_US

    def _pop(self) -> Script:
        (job,) = replies = yield ["RPOP backlog:list"]
        self._check(replies)
        if isinstance(job, bytes):
            record = f"4 ZADD backlog:times 1 job 4 HSET backlog:taken job {job.decode()}"
            self._check((yield [f"QUORATE.EXEC 0 {record}"]))
            yield PAUSE_US
            self._check((yield ["ZREM backlog:times job", "HDEL backlog:taken job"]))

    def _take_by_script(self) -> Script:
        keys = "backlog:active backlog:owner"
        self._check((yield [f"EVAL {_TAKE} 3 backlog:list {keys} worker"]))
        yield PAUSE_US
        self._check((yield [f"EVAL {_FINISH} 2 {keys}"]))

    def _read_group(self) -> Script:
        replies = yield [
            "XGROUP CREATE backlog:stream workers 0 MKSTREAM",
            "XREADGROUP GROUP workers worker COUNT 3 STREAMS backlog:stream >",
            "XGROUP DELCONSUMER backlog:stream workers worker",
        ]
        self._check(replies, "BUSYGROUP", "NOGROUP", "ERR")  # the creation may have been lost

    def _check(self, replies: object, *codes: str) -> None:
        """Raises `HistoryError` for an error that is neither in `codes` nor due to a fault."""
        if isinstance(replies, list):
            for reply in replies:
                self._check(reply, *codes)
        elif isinstance(replies, ErrorReply):
            is_expected = replies.code in {*_CAUSED_BY_FAULTS, *codes}
            if not is_expected and not self._run.is_too_early(replies.code):
                raise HistoryError(f"a worker was answered {replies!r}")
