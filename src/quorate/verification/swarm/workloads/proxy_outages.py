"""A `--proxy` workload whose outages end at every phase of a client's timeout.

Each message must reach the subscriber once and in order, unless the subscriber was disconnected.
Each job must reach the worker or stay in its list. The worker stops reading when it times out, and
disconnects a moment later, as `redis.asyncio` does.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import cast

from quorate.kv.reads import read
from quorate.node.calls.replies import NOT_EXECUTED
from quorate.node.node import Node
from quorate.protocol.replies import ErrorReply
from quorate.simulator.client_drivers import LinkedClient
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.network import Dial
from quorate.simulator.machines.process import ClientProcess
from quorate.simulator.machines.scheduler import ServerClock
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.proxy_host import ProcessSocket, is_rejection
from quorate.verification.swarm.workloads.proxy_libraries import (
    NO_REPLY,
    REDIS_PY,
    LibraryCall,
    LibraryClient,
    PushWorkload,
)
from quorate.wire.resp_client import ReplyParser, encode_command

_JOBS, _CHANNEL = b"outages:jobs", b"outages:news"
_TAKES = [[[b"BRPOP", _JOBS, b"0.2"]]] * 3 + [[[b"MULTI"], [b"RPOP", _JOBS], [b"EXEC"]]]
_LENGTHS = (1, 1, 2, 10)
_LEAVES_US = 50_000
"""How long a client that has timed out may need to disconnect."""
_RECONNECT_US = 100_000
(_OUTAGE,) = ReplyParser().receive(NOT_EXECUTED)


class OutagesWorkload(PushWorkload):
    name = "outages"
    timeouts_us = (None, 500_000, 500_000)

    def __init__(self, cluster: SimulatedCluster, dial: Dial, options: RunOptions) -> None:
        clock = ServerClock(cluster.scheduler, start=cluster.scheduler.now)
        self._network = ClientProcess(cluster.scheduler, clock, dial)
        super().__init__(cluster, self._network.dial, options)
        self.received: list[bytes] = []
        self.due: list[int] = []
        """The numbers of the messages that the proxy has published, or has promised to."""
        self._subscriber = _Subscriber(self)
        self.clients = {
            "late publisher": _Publisher(self, REDIS_PY),
            "late subscriber": self._subscriber,
            "short taker": _Taker(self, REDIS_PY),
        }

    def begin_outage(self, timeout_us: int) -> None:
        """Holds back all that the nodes send to the proxy. Many outages end at the timeout."""
        if self.rng.random() < 0.6:
            self._network.pause(timeout_us + self.rng.randrange(-_LEAVES_US // 2, _LEAVES_US))
        else:
            self._network.pause(self.rng.randrange(1, 3 * timeout_us))
        if self.rng.random() < 0.3:
            self._network.break_connections()
        self.counts["outages"] += 1

    def wind_down(self, members: list[SimulatedServer], /) -> Iterator[Callable[[], str]]:
        yield lambda: "late messages are waiting" * bool(self.metric("late_messages"))
        yield self._describe_missed
        self._subscriber.leave()
        yield from super().wind_down(members)

    def _describe_missed(self) -> str:
        """Only an expired session or a low feature level excuses a loss that the proxy reports."""
        is_excused = self.may_expire_sessions or self.may_lack_commands
        missed = self._subscriber.missed(self.due)
        if len(missed) > is_excused * self.metric("lost_messages_total"):
            return f"the subscriber has missed the messages {missed} without a sign"
        return ""

    def check(self, node: Node) -> None:
        left = cast("list[bytes]", node.state.query(read(b"LRANGE", _JOBS, b"0", b"-1")))
        found = Counter([*self.received, *left])
        lost = [job for job, (_, reply) in self.pushes.items() if type(reply) is int]
        lost = [job for job in lost if job not in found]
        if len(lost) > self.admitted_losses:
            raise HistoryError(f"jobs {lost} were lost as an outage ended")
        self.check_pushes(found + Counter(lost))


class _Publisher(LibraryClient):
    """Messages keep their order only within a connection, and nothing makes it lose this one."""

    _run: OutagesWorkload
    extras = ([],)

    def _next_call(self) -> LibraryCall:
        numbers = [self._run.begin_write().number for _ in range(self._rng.choice(_LENGTHS))]
        replies = yield [[b"PUBLISH", _CHANNEL, b"%d" % number] for number in numbers]
        for number, reply in zip(numbers, replies, strict=True):
            if reply == _OUTAGE:
                raise HistoryError(f"an outage has dropped the message {number}")
            if reply is not NO_REPLY and not is_rejection(reply):
                self._run.due.append(number)
                self._run.counts["late messages"] += isinstance(reply, ErrorReply)


class _Subscriber(LinkedClient):
    def __init__(self, workload: OutagesWorkload) -> None:
        super().__init__(workload.links)
        self._run = workload
        self._socket: ProcessSocket | None = None
        self._last = 0
        self._heard: dict[int, list[int]] = {}
        """The messages on each connection, by the last write before it was subscribed."""
        self._since: int | None = None  # that key for the open connection

    @property
    def is_idle(self) -> bool:
        return True

    def start(self) -> None:
        if not self._stopped:
            self._socket = self._run.connect(self._read)
            self._socket.write(encode_command(b"SUBSCRIBE", _CHANNEL))

    def leave(self) -> None:
        if self._socket is not None:
            self._socket.leave()

    def missed(self, due: list[int]) -> list[int]:
        """A closed connection excuses only the messages after its last one."""
        missed: list[int] = []
        for since, heard in self._heard.items():
            last = self._run.writes if since == self._since else max(heard, default=0)
            missed += sorted({each for each in due if since < each <= last} - set(heard))
        return missed

    def _read(self) -> None:
        if (socket := self._socket) is None:
            return
        for reply in ReplyParser().receive(socket.take()):
            match reply:
                case [b"subscribe", *_]:
                    self._since = self._run.writes
                    self._heard[self._since] = []
                case [b"message", _, bytes(number)] if self._since is not None:
                    if int(number) <= self._last:
                        raise HistoryError(f"the message {number!r} came after {self._last}")
                    self._last = int(number)
                    self._heard[self._since].append(self._last)
                case _:
                    socket.leave()
        if socket.is_closed:
            self._socket = self._since = None
            self._run.scheduler.after(_RECONNECT_US, self.start)


class _Taker(LibraryClient):
    _run: OutagesWorkload
    _is_deaf = False

    def _next_call(self) -> LibraryCall:
        yield from self._push(_JOBS, 1)
        if self._rng.random() < 0.5 and self._timeout_us and not self._stopped:
            self._run.begin_outage(self._timeout_us)
        match (yield self._rng.choice(_TAKES)):
            case [[_, bytes(job)]] | [_, _, [bytes(job)]]:
                self._run.received.append(job)

    def _time_out(self, timer: int) -> None:
        self._read()
        if timer == self._timer:
            self._is_deaf = True
            self._run.scheduler.after(_LEAVES_US, partial(self._leave, timer))

    def _leave(self, timer: int) -> None:
        super()._time_out(timer)
        self._is_deaf = False

    def _read(self) -> None:
        if not self._is_deaf:
            super()._read()
