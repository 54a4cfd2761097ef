"""Builds the clients of `--coordination`, and leads them through the end of the run."""

from collections import Counter
from collections.abc import Callable, Iterator

from quorate.node.node import Node
from quorate.testing.simulator.checks.unix_time import UnixTimeCheck
from quorate.testing.simulator.cluster import address_of
from quorate.testing.simulator.machines.server import SimulatedServer
from quorate.testing.simulator.workloads.coordination.clerk import (
    CrashingClient,
    SimulatedClerk,
    WatchingClient,
)
from quorate.testing.simulator.workloads.coordination.feeds import (
    ChangeReader,
    ConsumingClient,
    Feeds,
    FeedWriter,
    MirrorClient,
    has_expiring_keys,
    last_position,
)
from quorate.testing.simulator.workloads.coordination.locks import (
    ContendingClient,
    ElectionObserver,
    Locks,
    hold_all,
)
from quorate.testing.simulator.workloads.coordination.surroundings import (
    PAUSE_US,
    CoordinationRun,
    Program,
)
from quorate.testing.simulator.workloads.scripted_client import Script, ScriptedClient

_CONTENDERS = 3
_MEMORY_IN_KEYS = 200


class CoordinationMix:
    """The clients and their checks.

    Attributes:
        clients: by name; none is started yet.
    """

    def __init__(self, run: CoordinationRun, unix_time: UnixTimeCheck) -> None:
        self._run = run
        self._locks, self._feeds = locks, feeds = Locks(run), Feeds(run, unix_time)
        self._observer = ElectionObserver("observer-0", run, locks)
        self._readers: list[WatchingClient] = [
            *[ChangeReader(f"feed-reader-{number}", run, feeds) for number in range(2)],
            MirrorClient("mirror-0", run, feeds),
        ]
        self._consumers = [ConsumingClient(f"feed-consumer-{n}", run, feeds) for n in range(2)]
        clients: list[CrashingClient] = [
            *[ContendingClient(f"contender-{n}", run, locks) for n in range(_CONTENDERS)],
            *[FeedWriter(f"feed-writer-{number}", run, feeds) for number in range(2)],
            self._observer,
            *self._readers,
            *self._consumers,
        ]
        self.clients = {client.name: client for client in clients}
        self._has_memory_limit = True  # other clients may have set one
        self._last_step = ""

    def wind_down(self, members: list[SimulatedServer]) -> Iterator[Callable[[], str]]:
        """Takes the last steps in a healthy cluster; yields what to wait for after each.

        Contenders and writers have ended, but readers and observers go on. Each function describes
        a problem, or returns an empty text.
        """
        run = self._run
        administrator = ScriptedClient(
            self._remove_memory_limit,
            servers=[address_of(member.id) for member in members],
            dial=run.dial,
            scheduler=run.scheduler,
            rng=run.rng,
        )
        administrator.start()
        yield lambda: "maxmemory cannot be changed" if self._has_memory_limit else ""
        administrator.stop()
        last = SimulatedClerk(run)
        last.run(self._work_last(last))
        yield lambda: self._last_step
        yield lambda: self._describe_lag(members[0])
        last.process.kill()
        for client in self.clients.values():
            client.kill()
        end = self._run.now + PAUSE_US
        yield lambda: "requests are still under way" if self._run.now < end else ""

    def _remove_memory_limit(self, _address: str) -> Script:
        """Its client runs it again and again, but the log has to come to rest."""
        while self._has_memory_limit and (yield ["CONFIG SET maxmemory 0"]) != [b"OK"]:
            yield PAUSE_US
        self._has_memory_limit = False

    def _work_last(self, clerk: SimulatedClerk) -> Program[None]:
        self._last_step = "the last write is refused"
        while not (yield from self._run.attempt(self._feeds.create())):
            yield PAUSE_US
        while (yield from self._feeds.write()) is not None:
            yield PAUSE_US
        self._last_step = "a lock is not granted, though all its contenders have left or died"
        yield from hold_all(self._run, self._locks, clerk)
        self._last_step = ""

    def _describe_lag(self, member: SimulatedServer) -> str:
        assert member.node is not None
        if has_expiring_keys(member.node):
            return "a key does not expire"
        position = last_position(member.node)
        goals = [(client, position) for client in (*self._readers, *self._consumers)]
        goals.append((self._observer, max(self._locks.election.tokens)))
        for client, goal in goals:
            if client.progress < goal and client.name not in self._run.options.without:
                return f"{client.name} stays at {client.progress}, and does not reach {goal}"
        return ""

    def check(self, node: Node) -> None:
        """Compares a node's final state with all that the clients have seen."""
        self._locks.check(node)
        has_consumer = any(each.name not in self._run.options.without for each in self._consumers)
        self._feeds.check(node, has_consumer=has_consumer)

    @property
    def counts(self) -> Counter[str]:
        """How often each event happened, by name."""
        return self._run.counts

    @property
    def memory_in_keys(self) -> int:
        """The memory of the data and of a Lua state, as an equivalent number of keys."""
        return _MEMORY_IN_KEYS + self._run.writes
