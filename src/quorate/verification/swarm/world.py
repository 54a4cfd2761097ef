"""One simulated run of a whole cluster: builds the servers, workloads and faults from a seed.

The first phase tests safety: faults of all kinds are injected while the clients work. The second
phase tests liveness: the faults stop, and every call must finish soon. At first a minority of the
servers stays faulty, and the others must serve in spite of it. Then everything heals. Finally, the
cluster's state is checked against the replies that the clients received.
"""

import contextlib
import random
import re
from collections.abc import Callable, Iterable
from functools import partial

import msgspec

from quorate.kv.errors import RefusedError
from quorate.node.findings.catalogue import findings_of
from quorate.node.node import Node
from quorate.raft.configuration import Configuration, NodeId
from quorate.simulator.checks.healing import (
    CatchingUp,
    check_memory,
    describe_down,
    describe_lag,
    holds_long_batch,
)
from quorate.simulator.checks.lag import LagCheck
from quorate.simulator.client_drivers import Client
from quorate.simulator.cluster import SECOND_US, SimulatedCluster
from quorate.simulator.faults.kinds import ignore
from quorate.simulator.faults.minority import Minority
from quorate.simulator.faults.operator import Operator
from quorate.simulator.faults.preference import FailingPreferred
from quorate.simulator.faults.schedule import OVERLOAD, Faults
from quorate.simulator.machines.network import Dial
from quorate.simulator.machines.server import Hardware, SimulatedServer
from quorate.simulator.machines.timing import DrawnSlices
from quorate.simulator.recording import RunRecorder
from quorate.simulator.run_loop import RunLoop
from quorate.simulator.settings import (
    CLOCK_RATES,
    RATES_FOR_EXPIRY,
    RunOptions,
    draw_network_faults,
    draw_server_settings,
    fork,
)
from quorate.simulator.violations import InvariantError, LivenessError
from quorate.verification.swarm.foundings import simulate_foundings
from quorate.verification.swarm.lost_majority import simulate_lost_majority
from quorate.verification.swarm.overload import simulate_overloads
from quorate.verification.swarm.throttled_locks import simulate_throttled_locks
from quorate.verification.swarm.unequal_speeds import simulate_unequal_speeds
from quorate.verification.swarm.upgrade import Upgrade
from quorate.verification.swarm.workloads.appends import AppendWorkload
from quorate.verification.swarm.workloads.base import Workload
from quorate.verification.swarm.workloads.collections import CollectionWorkload
from quorate.verification.swarm.workloads.coordination.workload import CoordinationWorkload
from quorate.verification.swarm.workloads.expiry import ExpiryWorkload, UnixTimeCheck
from quorate.verification.swarm.workloads.pipelines import PipelineWorkload
from quorate.verification.swarm.workloads.proxy import ProxyWorkload
from quorate.verification.swarm.workloads.proxy_caches import CachesWorkload
from quorate.verification.swarm.workloads.proxy_libraries import (
    LibrariesWorkload,
    LongRunsWorkload,
    SendTimeoutWorkload,
)
from quorate.verification.swarm.workloads.proxy_outages import OutagesWorkload
from quorate.verification.swarm.workloads.queues.workload import QueueWorkload
from quorate.verification.swarm.workloads.scripts import ScriptWorkload
from quorate.verification.swarm.workloads.serializability import (
    TRANSACTED_KEYS,
    TransactionWorkload,
)
from quorate.verification.swarm.workloads.users import AdminLogins, UserWorkload

_REQUESTS_EXPIRE_US = 10 * SECOND_US
_QUIET_US = 2 * SECOND_US
"""How long removed servers are watched at the end: they must not disturb the members."""
_SIZES = (1, 2, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 6, 7)
"""How many servers a cluster starts with; repeated values are drawn more often."""
_MAX_SERVERS = 7
"""The total number of servers, including non-members, in a run with membership changes."""
_LOSES_DISKS = 0.5
"""The fraction of runs with membership changes in which disks are lost."""
_OPERATOR = "operator"


class RunReport(msgspec.Struct, frozen=True):
    """What happened in one run."""

    seed: int
    servers: int
    """How many servers were ever started."""
    members: int
    """How many members the cluster had at the end."""
    changes: int
    """How often the members changed."""
    virtual_us: int
    acknowledged: int
    """Appends that were acknowledged."""
    unknown: int
    """Appends whose client does not know the outcome."""
    not_executed: int
    reads: int
    """Reads that were answered."""
    leaders: int
    """Terms with a leader."""
    committed: int
    """Entries committed."""
    messages: int
    """Messages sent between servers."""
    happened: dict[str, int]
    """How often each event happened, by name."""
    trace: int
    """The checksum of everything that was sent, and when."""


class World(RunLoop):
    """A cluster, its clients and its faults. The options determine everything that happens."""

    def __init__(self, options: RunOptions, recorder: RunRecorder | None = None) -> None:
        self._options = options
        self._rng = rng = random.Random(options.seed)
        cluster = _draw_cluster(rng, options, recorder)
        super().__init__(cluster, options.seconds * SECOND_US + options.outage_us, recorder)
        self._running = cluster.in_use
        self._invariants = cluster.invariants
        self._unix_time = UnixTimeCheck(cluster)
        logins = AdminLogins(cluster)
        self._dial: Dial = logins.dial if options.users else cluster.dial
        self._clients: dict[str, Client] = {}
        """The clients by name, in start order."""
        self._features: list[Workload] = []
        """The workloads that are checked first, since `memory_in_keys` may depend on the check."""
        self._histories: list[Workload] = []
        """The workloads that are checked last, after the nodes' states and memory."""
        self._appends = AppendWorkload(cluster, self._dial, options, rng)
        self._queues: QueueWorkload | None = None
        self._add_workloads(logins)
        notify = ignore if recorder is None else recorder.mark
        churn_rng = random.Random(f"churn of {options.seed}")
        self._operator: Operator | None = None
        if options.churn:
            self._clients[_OPERATOR] = self._operator = Operator(
                cluster,
                dial=self._dial,
                rng=fork(churn_rng),
                extra_pause_us=options.extra_pause_us,
                notify=notify,
            )
        self._upgrade = self._build_upgrade() if options.upgrade else None
        self._preference: FailingPreferred | None = None
        if options.preferred:
            preference_rng = random.Random(f"preference of {options.seed}")
            self._preference = FailingPreferred(cluster, preference_rng, until=self._faults_us)
        self._faults = Faults(
            cluster,
            list(self._clients.values()),
            can_spare=self._can_spare if self._operator is None else self._operator.can_spare,
            loses_disks=options.churn and churn_rng.random() < _LOSES_DISKS,
            options=options,
            rng=fork(rng),
            notify=notify,
        )
        if recorder is not None:
            recorder.begin(self._scheduler, cluster.servers.values(), self._appends.history)

    @property
    def faults(self) -> dict[str, int]:
        """How often each kind of fault has happened."""
        return dict(sorted(self._faults.counts.items()))

    @property
    def clients(self) -> tuple[str, ...]:
        """The names of the clients that can be left out of this run."""
        return tuple(name for name in self._clients if name != _OPERATOR)

    @property
    def nodes(self) -> dict[NodeId, Node]:
        """The running nodes."""
        return {server.id: server.node for server in self._running if server.node is not None}

    def run(self) -> RunReport:
        """Simulates the run to its end.

        Raises:
            AssertionError: Quorate violated a guarantee or one of its own assertions; the message
                says which.
        """
        try:
            self._run_phases()
            return self._report()
        except Exception as error:
            if self._recorder is not None:
                self._recorder.failed(error)
            raise

    # ------------------------------------------------------------------ building

    def _add_workloads(self, logins: AdminLogins) -> None:
        cluster, dial, options = self._cluster, self._dial, self._options

        def add(group: list[Workload], workload: Workload) -> None:
            group.append(workload)
            self._clients |= workload.clients

        add(self._histories, self._appends)
        if options.users:
            add(self._features, UserWorkload(cluster, logins, options))
        if options.collections:
            add(self._features, CollectionWorkload(cluster, dial, options))
        if options.scripts:
            add(self._features, ScriptWorkload(cluster, dial, options))
        if options.redis_clients:
            add(self._histories, PipelineWorkload(cluster, dial, options, self._appends.history))
        if options.proxy:
            add(self._features, ProxyWorkload(cluster, dial, options, self._appends.history))
            add(self._features, LibrariesWorkload(cluster, dial, options))
            add(self._features, SendTimeoutWorkload(cluster, dial, options))
            add(self._features, LongRunsWorkload(cluster, dial, options))
            add(self._features, CachesWorkload(cluster, dial, options))
            add(self._features, OutagesWorkload(cluster, dial, options))
        if options.queues:
            self._queues = QueueWorkload(cluster, dial, options)
            add(self._features, self._queues)
        if options.coordination:
            add(self._features, CoordinationWorkload(cluster, dial, options, self._unix_time))

    def _build_upgrade(self) -> Upgrade:
        """Builds the upgrade, and adds the workloads that need a later feature level."""
        cluster, dial, options = self._cluster, self._dial, self._options
        rng = random.Random(f"upgrade of {options.seed}")
        expiry = ExpiryWorkload(cluster, dial, options, self._unix_time, rng)
        transactions = TransactionWorkload(cluster, dial, options)
        self._histories = [expiry, transactions, *self._histories]
        self._clients |= expiry.clients | transactions.clients
        return Upgrade(cluster, dial, options, self._unix_time, rng)

    def _can_spare(self, _server: SimulatedServer) -> bool:
        """Whether a cluster with fixed members can survive the loss of one server's data."""
        servers = self._running
        others_suffice = len(servers) - 1 > len(servers) // 2
        return others_suffice and not any(other.lacks_its_snapshot for other in servers)

    # ------------------------------------------------------------------ while faults happen

    def _begin(self) -> None:
        for server in self._running:
            server.start()
        for name, client in self._clients.items():
            if name not in self._options.without:
                client.start()
        self._request_snapshots(every_us=self._rng.choice((0, 0, 500_000, 3 * SECOND_US)))
        self._request_comparisons(random.Random(f"comparisons of {self._options.seed}"))
        self._faults.start(until=self._faults_us)
        if self._preference is not None:
            self._preference.operate()
        if self._options.has_lagging_followers:
            self._faults.let_followers_lag()
            LagCheck(
                self._scheduler,
                self._running,
                self._invariants.configurations,
                self._cluster.settings.node,
                until=self._faults_us,
            ).check()

    def _request_snapshots(self, *, every_us: int) -> None:
        """Asks one server after another for a snapshot, at random intervals; never if 0."""
        if every_us == 0:
            return

        def request(number: int) -> None:
            if self._has_faults:
                servers[number % len(servers)].feed(lambda node: node.replica.request_snapshot())
                wait(number)

        def wait(number: int) -> None:
            self._scheduler.after(rng.randrange(1, 2 * every_us), partial(request, number + 1))

        rng, servers = fork(self._rng), self._running
        wait(rng.randrange(len(servers)))

    def _request_comparisons(self, rng: random.Random) -> None:
        """Asks the leader to compare the replicas, at random intervals."""
        if self._has_faults:
            for server in self._running:
                if server.node is not None and server.node.raft.is_leader:
                    server.feed(partial(_begin_comparison, server))
            again = partial(self._request_comparisons, rng)
            self._scheduler.after(rng.randrange(1, 2 * SECOND_US), again)

    def _check_event(self) -> None:
        if self._queues is not None:
            self._queues.after_event()
        if self._invariants.check():
            if self._upgrade is None:
                self._unix_time.note_applied_time()
            else:
                self._unix_time.after_event()
            if self._preference is not None:
                self._preference.after_event()
            self._faults.after_event()

    # ------------------------------------------------------------------ after the faults

    def _recover(self) -> None:
        self._faults.heal()
        for client in self._clients.values():
            client.stop()
        if (upgrade := self._upgrade) is not None:
            upgrade.finish()
            # Workloads wait for the new level, and raising it needs every member.
            self._wait_until_healthy(lambda: "" if upgrade.is_raised else "the level is not raised")
        self._check_majority_serves()
        self._wait_until_healthy(self._describe_problem)
        self._acknowledge_long_batches()
        if self._operator is not None:
            self._check_quiet()
        members = self._members()
        for workload in reversed(self._features):
            for describe in workload.wind_down(members):
                self._wait_until_healthy(partial(self._describe_problem_or, describe))
        self._check_final_state()

    def _check_majority_serves(self) -> None:
        """Disables a minority, and checks that the rest serve all clients, including a new one."""
        rng = random.Random(f"minority of {self._options.seed}")
        minority = Minority(self._cluster, self._possible_configurations, rng)
        clients = [client for name, client in self._clients.items() if name != _OPERATOR]
        writers = []
        if minority.servers:
            minority.disable(self._faults.keep_down)
            minority.servers[0].happened[f"lasting faults: {minority.fault}"] += 1
            writers.append(self._appends.build_large_writer(minority.servers[0].id, fork(rng)))
            writers[0].start()
            # The minority gets time to disrupt the others.
            until = self.now + 2 * self._cluster.settings.node.raft.election_timeout_us
            self._wait_for(lambda: "" if self.now >= until else "time stands still")
        newcomer = self._appends.build_newcomer(rng)
        newcomer.start()
        newcomer.stop()

        def describe_problem() -> str:
            needed = [server for server in self._members() if server not in minority.servers]
            problem = describe_down(needed) or _describe_busy([*clients, newcomer])
            if not problem or not minority.leaves_a_majority:
                return ""
            if faulty := [server.id for server in minority.servers]:
                problem += f", with lasting faults ({minority.fault}) on nodes {faulty}"
            return problem

        self._wait_until_healthy(describe_problem)
        self._faults.heal()
        for writer in writers:
            writer.stop()
        self._wait_until_healthy(lambda: _describe_busy([*writers, newcomer]))

    def _possible_configurations(self) -> Iterable[Configuration]:
        if self._operator is None:
            return [self._invariants.configurations.latest]
        return self._operator.possible_configurations()

    def _acknowledge_long_batches(self) -> None:
        """Writes once through each member if the replies to a long batch are still stored.

        A node acknowledges its last batch only with its next write, or with its keepalive minutes
        later. The replies to a removed node stay until its session expires.

        Other runs skip these writes, because a write advances cluster time. That can expire a
        session, and so hide replies that it has leaked.
        """
        members = self._members()
        if not holds_long_batch(self.nodes[members[0].id]):
            return
        members[0].happened["long last batches"] += 1
        writers = [self._appends.build_single_writer(server.id) for server in members]
        for writer in writers:
            writer.start()
        self._wait_until_healthy(lambda: _describe_busy(writers) or self._describe_problem())

    def _wait_until_healthy(self, describe_problem: Callable[[], str]) -> None:
        """Waits, and does not count the time in which members catch up on old entries."""
        catching_up = CatchingUp(self._invariants.committed, self._cluster.settings.sync_us)

        def extension_us(waited_us: int) -> int:
            catching_up.observe(self._members(), waited_us)
            return catching_up.time_us

        self._wait_for(describe_problem, extension_us=extension_us)

    def _timeout_error(self, problem: str, waited_us: int) -> LivenessError:
        return LivenessError(f"{waited_us // SECOND_US} s after a majority was repaired: {problem}")

    def _after_poll(self) -> None:
        self._faults.restart_all()
        if self._upgrade is None and self._cluster.has_lost_first_level:
            for server in self._cluster.leaders:
                assert server.node is not None
                server.learn_levels_and_clocks()
                if any(
                    each.name == "level-not-raised" for each in findings_of(server.node.status())
                ):
                    server.feed(partial(_raise_level, server))

    def _check_quiet(self) -> None:
        """Checks that removed nodes cause no elections, even if they are unaware of the removal."""
        leaders = self._invariants.leaders
        self._run_for(_QUIET_US)
        elected = self._invariants.leaders - leaders
        if elected > 1:  # one election may be due to a slow disk
            raise LivenessError(f"{elected} leaders were elected after the faults had ended")

    def _describe_problem(self) -> str:
        """Returns why the cluster is not healthy yet; empty if it is healthy."""
        members = self._members()
        problem = _describe_busy(self._clients.values()) or describe_down(members)
        if problem:
            return problem
        if self._upgrade is not None and not self._upgrade.is_complete:
            return "the level of the cluster is not raised, or its date is not corrected"
        return describe_lag(members, self._cluster.settings.node.snapshots.max_raft_state)

    def _describe_problem_or(self, describe: Callable[[], str]) -> str:
        return self._describe_problem() or describe()

    def _members(self) -> list[SimulatedServer]:
        members = self._invariants.configurations.latest.members
        return [self._cluster.servers[member.id] for member in members]

    def _check_final_state(self) -> None:
        members = self._members()
        nodes = [self.nodes[server.id] for server in members]
        for workload in self._features:
            workload.check(nodes[0])
        self._cluster.compare_states(members)
        workloads = self._features + self._histories
        keys = len(TRANSACTED_KEYS) + sum(workload.memory_in_keys for workload in workloads)
        try:
            self._check_memory(members, keys)
        except InvariantError:  # a node may hold the requests of departed clients until they expire
            self._run_for(_REQUESTS_EXPIRE_US)
            self._check_memory(members, keys)
        for workload in self._histories:
            workload.check(nodes[0])

    def _check_memory(self, members: list[SimulatedServer], keys: int) -> None:
        for server in members:
            check_memory(server.id, self.nodes[server.id], keys=keys, clients=server.clients)

    def _report(self) -> RunReport:
        history, happened = self._appends.history, self.happened
        if self._operator is not None:
            happened.update(
                {f"operator: {name}": count for name, count in self._operator.counts.items()}
            )
        for workload in self._features + self._histories:
            happened.update(workload.happened)
        happened.update(simulate_foundings(self._options.seed, self._options.foundings))
        if self._options.has_lagging_followers:
            seed = self._options.seed
            simulate = simulate_unequal_speeds if seed % 2 else simulate_throttled_locks
            happened.update(simulate(seed))
        if self._options.has_overload and OVERLOAD not in self._options.without:
            self._faults.counts[OVERLOAD] += 1
            happened.update(simulate_overloads(self._options.seed))
        if self._options.loses_majority:
            happened.update(simulate_lost_majority(self._options.seed))
        happened["synced entries overwritten"] = sum(
            server.disk.record.overwritten for server in self._cluster.servers.values()
        )
        return RunReport(
            seed=self._options.seed,
            servers=len(self._running),
            members=len(self._members()),
            changes=self._invariants.configurations.changes,
            virtual_us=self._scheduler.now,
            acknowledged=history.count("acknowledged"),
            unknown=history.count("unknown"),
            not_executed=history.count("not executed"),
            reads=history.reads,
            leaders=self._invariants.leaders,
            committed=self._invariants.committed,
            messages=self._cluster.network.sent,
            happened=dict(sorted(happened.items())),
            trace=self._cluster.trace.checksum,
        )


def _draw_cluster(
    rng: random.Random, options: RunOptions, recorder: RunRecorder | None
) -> SimulatedCluster:
    network_rng, faults = fork(rng), draw_network_faults(rng)
    settings = draw_server_settings(rng, options)
    size, rates = rng.choice(_SIZES), rng.choice(CLOCK_RATES)
    if options.has_good_clocks:
        rates = RATES_FOR_EXPIRY

    def draw_hardware(node: NodeId) -> Hardware:
        slices_rng = random.Random(f"slices of {node} in {options.seed}")
        return Hardware(
            clock_start_us=rng.randrange(1_000 * SECOND_US),
            clock_rate_permille=rng.choice(rates),
            rng=fork(rng),
            slices=DrawnSlices(slices_rng) if options.slices else None,
            step_ns=0 if options.has_lagging_followers else None,
        )

    cluster = SimulatedCluster(
        size,
        rng=network_rng,
        settings=settings,
        network=faults,
        handshakes=options.churn or options.upgrade,
        draw_hardware=draw_hardware,
        watcher=recorder,
    )
    cluster.network.distance_us = options.distance_us
    if options.churn:
        for spare in range(size + 1, _MAX_SERVERS + 1):
            cluster.add(spare)
    return cluster


def _begin_comparison(server: SimulatedServer, node: Node) -> None:
    with contextlib.suppress(RefusedError):  # it may no longer lead
        node.comparer.begin_round(server.clock.now)
        server.happened["comparisons begun"] += 1


def _raise_level(server: SimulatedServer, node: Node) -> None:
    with contextlib.suppress(RefusedError):  # it may no longer lead
        node.level.raise_to_latest(server.clock.now, leader_address=None)


def _describe_busy(clients: Iterable[Client]) -> str:
    return "" if all(client.is_idle for client in clients) else "calls are not answered"


def is_client_name(name: str) -> bool:
    """Whether a client of some run may have this name."""
    names = (
        r"(clerk|collections|lua|plain|pooled|proxied|reader|redis|transactions|visitor)-\d"
        r"|((session-)?(producer|worker)|subscriber|cache|consumer|counter|follower|tracker)-\d"
        r"|(contender|observer|mirror|feed-(consumer|reader|writer))-\d"
        "|backlog-(limit|producer|worker)"
        "|administrator|large-values|expiring|idle-collections|maxmemory"
        r"|bullmq|go-redis|ioredis|redis-py|redis\.asyncio|library worker|proxied-cache-\d"
        "|late (publisher|subscriber)|short taker"
    )
    return re.fullmatch(names, name) is not None
