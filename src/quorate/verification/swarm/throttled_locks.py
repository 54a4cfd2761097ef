"""Holds locks while slow followers make the leader throttle a flood of slow scripts.

The locks are an application's own: a key with a time to live, which a script or `PEXPIRE` renews.
One debt of the leader (`replica.flow`) lasts longer than that time, so a renewal must never wait
for it. Flood and locks use every route: plain connections to the leader and to a follower, a link
as in the proxy, and a Clerk. The link and the Clerk carry both the flood and renewals. The
Clerk's renewals are marked like those of its own locks, because other calls wait for earlier ones.
"""

import random
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.route import KnownCluster, Route
from quorate.client.core.errors import NotExecutedError
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.requests import IN_SESSION, LinkRequest
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.client_libraries import DEFAULT_TIMEOUT_US
from quorate.protocol.replies import ErrorReply
from quorate.simulator.client_drivers import SimulatedDriver
from quorate.simulator.cluster import SECOND_US, SentCommand
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.settings import fork
from quorate.simulator.violations import InvariantError, LivenessError
from quorate.verification.swarm.unequal_speeds import BusyCluster
from quorate.verification.swarm.workloads.base import value_at

STEP_NS: Final = 800
_LOOP: Final = b"for i = 1, 2600 do redis.call('SET', 'k', i) end return redis.call('INCR', 'n')"
SLOW_SCRIPT: Final = [b"EVAL", _LOOP, b"0"]
"""This takes about 0.2 s at `STEP_NS`."""
ROUTES: Final = ("leader", "follower", "link", "clerk")
_RENEW: Final = b"return redis.call('PEXPIRE', KEYS[1], ARGV[1])"
_RENEWAL_US: Final = 300_000
_SLOWDOWN: Final = 10
_CLIENTS_PER_ROUTE: Final = 12
_FLOOD_US: Final = 12 * SECOND_US
_MAX_BACKLOG: Final = 4
"""The most scripts that the majority may lack at the end. Two nodes may each start one at once."""
_POLL_US: Final = 5_000
NOT_EXECUTED: Final = "not executed"
UNKNOWN: Final = "unknown"

OnResult = Callable[[object], None]
"""Receives a write's reply, `NOT_EXECUTED` or `UNKNOWN`."""


class Routes:
    """Sends writes to a cluster by any of the `ROUTES`."""

    def __init__(self, cluster: BusyCluster) -> None:
        self._cluster = cluster
        self._servers = {"leader": cluster.leader, "follower": cluster.followers[0]}
        known = KnownCluster(tuple(cluster.addresses))
        self._route = route = Route(known, ClusterPin(), ClerkSettings(), follows_leader=True)
        drive = partial(SimulatedDriver, dial=cluster.dial, timers=cluster.scheduler)
        self.link: SimulatedDriver[Any] = drive(CommandLink(route, fork(cluster.rng), 2))
        self._clerk: SimulatedDriver[Any] = drive(ClerkCore(route, fork(cluster.rng)))
        self._plain: list[tuple[SentCommand, OnResult]] = []
        self._renewals: list[LinkRequest] = []

    @property
    def is_link_renewing(self) -> bool:
        """If so, a lost connection could leave a renewal in doubt, in one batch with a script."""
        return any(each.ticket is not None for each in self._renewals)

    def send(
        self, route: str, words: list[bytes], on_result: OnResult, *, keeps_lease: bool = False
    ) -> None:
        deadline = self._cluster.now + DEFAULT_TIMEOUT_US
        if route == "link":
            request = LinkRequest([words], IN_SESSION, self._route.profile)
            self._renewals += [request] * keeps_lease
            self.link.call(request, deadline, lambda end: on_result(_of_link(request, end)))
        elif route == "clerk":
            write = Operation(tuple(words), True, lambda reply: reply, keeps_lease=keeps_lease)
            self._clerk.call(write, deadline, lambda end: on_result(_of_clerk(end)))
        else:
            self._plain.append((self._cluster.client(self._servers[route]).send(*words), on_result))

    def run(self, duration_us: int) -> None:
        for _ in range(duration_us // _POLL_US):
            self._cluster.run(_POLL_US)
            answered = [each for each in self._plain if each[0].is_answered]
            self._plain = [each for each in self._plain if not each[0].is_answered]
            for sent, on_result in answered:
                on_result(_of_node(sent.reply))


def _of_link(request: LinkRequest, end: object) -> object:
    if isinstance(end, list):
        return end[0]
    return UNKNOWN if request.may_be_executed else NOT_EXECUTED


def _of_clerk(end: object) -> object:
    if isinstance(end, NotExecutedError):
        return NOT_EXECUTED
    return UNKNOWN if isinstance(end, Exception) else end


def _of_node(reply: object) -> object:
    if not isinstance(reply, ErrorReply):
        return reply
    return NOT_EXECUTED if reply.code == "NOTEXECUTED" else UNKNOWN


class Flood:
    """Clients that run `SLOW_SCRIPT` again and again. They count their results."""

    def __init__(self, routes: Routes) -> None:
        self.acknowledged: Counter[str] = Counter()
        """The executed scripts, by route."""
        self.in_doubt = 0
        """The scripts that are unanswered, or whose outcome is unknown."""
        self.rejected = 0
        self._routes = routes

    def add_client(self, route: str) -> None:
        self.in_doubt += 1
        self._routes.send(route, SLOW_SCRIPT, partial(self._answered, route))

    def _answered(self, route: str, result: object) -> None:
        self.in_doubt -= result != UNKNOWN
        self.rejected += result == NOT_EXECUTED
        self.acknowledged[route] += isinstance(result, int)
        self.add_client(route)


def hold_lock(
    cluster: BusyCluster, routes: Routes, route: str, *, has_script: bool, lease_ms: int = 1_500
) -> None:
    """Acquires a lock, and renews it for ever. The simulation stops if it is lost."""
    key, lease = b"%b lock %d" % (route.encode(), has_script), b"%d" % lease_ms
    renewal = [*([b"EVAL", _RENEW, b"1"] if has_script else [b"PEXPIRE"]), key, lease]

    def renew() -> None:
        routes.send(route, renewal, check, keeps_lease=True)

    def check(result: object) -> None:
        if result == 0:
            raise LivenessError(f"{key.decode()} was lost while the leader throttled writes")
        cluster.scheduler.after(_RENEWAL_US, renew)

    routes.send(route, [b"SET", key, b"1", b"PX", lease], check)


def slow_cluster(seed: int) -> tuple[BusyCluster, Routes]:
    """Returns a cluster that has run `SLOW_SCRIPT` once, and whose followers are now slow."""
    cluster = BusyCluster(seed=seed, step_ns=STEP_NS)
    cluster.start()
    routes = Routes(cluster)
    cluster.call(cluster.leader, *SLOW_SCRIPT)
    routes.run(SECOND_US // 2)
    for server in cluster.followers:
        server.set_speed(step_ns=_SLOWDOWN * STEP_NS)
    return cluster, routes


def executed_scripts(server: SimulatedServer) -> int:
    """Returns how many times a server has executed `SLOW_SCRIPT`."""
    assert server.node is not None
    return int(value_at(server.node, b"n"))


def simulate_throttled_locks(seed: int) -> Counter[str]:
    """Floods random routes, and checks the locks, the scripts' replies and the backlog.

    Returns:
        How often each event happened, by name.
    """
    rng = random.Random(f"throttled locks of {seed}")
    cluster, routes = slow_cluster(seed)
    for route in ROUTES:
        hold_lock(cluster, routes, route, has_script=False)
        hold_lock(cluster, routes, route, has_script=True)
    routes.run(_RENEWAL_US // 2)
    flood = Flood(routes)
    for route in rng.sample(ROUTES, rng.randint(1, len(ROUTES))) * _CLIENTS_PER_ROUTE:
        flood.add_client(route)
    for _ in range(_FLOOD_US // SECOND_US):
        routes.run(SECOND_US)
        if rng.random() < 1 / 4 and not routes.is_link_renewing:
            routes.link.break_connections()
    executed, acknowledged = executed_scripts(cluster.leader) - 1, flood.acknowledged.total()
    if not acknowledged <= executed <= acknowledged + flood.in_doubt:
        raise InvariantError(f"{executed} scripts ran, but {acknowledged} were acknowledged")
    if executed + 1 - max(map(executed_scripts, cluster.followers)) > _MAX_BACKLOG:
        raise InvariantError("the leader ran ahead of the majority with slow scripts")
    return Counter({"throttled locks": 1, "throttled locks: scripts rejected": flood.rejected})
