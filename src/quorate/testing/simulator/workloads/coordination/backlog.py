"""Fills the cluster now and then, and works off a backlog as the libraries for jobs do.

A producer may get `OOM`. A worker never may, and neither may the contenders of `locks`.
"""

from quorate.protocol.replies import ErrorReply
from quorate.testing.simulator.errors import HistoryError
from quorate.testing.simulator.workloads.coordination.surroundings import PAUSE_US, CoordinationRun
from quorate.testing.simulator.workloads.scripted_client import Script

MAX_JOBS = 40
_JOB_BYTES = 200
_ROOM_BYTES = (-1_000_000, -1_000_000, -3_000, 1_000)
_LIMIT_PAUSE_US = 15 * PAUSE_US
_CAUSED_BY_FAULTS = frozenset({"NOTEXECUTED", "NOTLEADER", "UNAVAILABLE", "UNKNOWN", "EXECUTED"})
_TAKE = (
    "return(redis.call('RPOPLPUSH',KEYS[1],KEYS[2]))and(redis.call('SET',KEYS[3],ARGV[1]))and(1)"
)
_FINISH = "return(redis.call('DEL',KEYS[1],KEYS[2]))"


class Backlog:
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
            f"LTRIM backlog:list 1 {MAX_JOBS}",
            f"XADD backlog:stream MAXLEN {MAX_JOBS} * job {job}",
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
        """Raises `HistoryError` for an error that has none of these codes, nor that of a fault."""
        if isinstance(replies, list):
            for reply in replies:
                self._check(reply, *codes)
        elif isinstance(replies, ErrorReply) and replies.code not in {*_CAUSED_BY_FAULTS, *codes}:
            raise HistoryError(f"a worker was answered {replies!r}")
