"""One simulated run of a whole cluster, drawn from one seed.

First phase, safety: faults of all kinds while clients work. Second phase, liveness: the faults end,
and every call must end soon. If the members never change, a minority stays disabled at first, and
the others must serve alone. Then the final state is compared with the replies that the clients got.
"""

import contextlib
import random
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from quorate.client.core.pipelines.known_cluster import KnownCluster
from quorate.client.core.settings import ClerkSettings
from quorate.kv.errors import RefusedError
from quorate.kv.reads import read
from quorate.node.node import Node
from quorate.raft.configuration import NodeId
from quorate.testing.checker.transactions import Executed, NotSerializableError, check_transactions
from quorate.testing.simulator.checks.healing import (
    CatchingUp,
    check_memory,
    describe_down,
    describe_lag,
)
from quorate.testing.simulator.checks.history import History
from quorate.testing.simulator.checks.lag import LagCheck
from quorate.testing.simulator.cluster import SECOND_US, SimulatedCluster
from quorate.testing.simulator.faults.kinds import ignore
from quorate.testing.simulator.faults.operator import Operator, Tolerance
from quorate.testing.simulator.faults.schedule import Faults
from quorate.testing.simulator.faults.upgrade import Upgrade
from quorate.testing.simulator.foundings import simulate_foundings
from quorate.testing.simulator.machines.network import Dial
from quorate.testing.simulator.machines.server import Hardware, SimulatedServer
from quorate.testing.simulator.machines.timing import DrawnSlices
from quorate.testing.simulator.recording import RunRecorder
from quorate.testing.simulator.settings import (
    CLOCK_RATES,
    RATES_FOR_EXPIRY,
    ClientSettings,
    RunOptions,
    RunReport,
    draw_client_settings,
    draw_network_faults,
    draw_server_settings,
)
from quorate.testing.simulator.violations import HistoryError, LivenessError
from quorate.testing.simulator.workloads.appends import (
    LARGE_VALUE_PAUSE_US,
    LARGEST_VALUE_BYTES,
    ClerkClient,
    Client,
    LargeValuesClient,
    PlainClient,
)
from quorate.testing.simulator.workloads.base import Script, ScriptedClient
from quorate.testing.simulator.workloads.collections import CollectionScripts
from quorate.testing.simulator.workloads.coordination.base import CoordinationRun
from quorate.testing.simulator.workloads.coordination.workload import (
    MAX_JOBS,
    Backlog,
    CoordinationMix,
)
from quorate.testing.simulator.workloads.expiry import CROWD, ExpiringClient, UnixTimeCheck
from quorate.testing.simulator.workloads.pipelines import SimulatedRedisClient, refused_for_memory
from quorate.testing.simulator.workloads.queues.base import QueueRun
from quorate.testing.simulator.workloads.queues.workload import QueueMix
from quorate.testing.simulator.workloads.scripts import MEMORY_IN_KEYS, LuaClients
from quorate.testing.simulator.workloads.serializability import TRANSACTED_KEYS, TransactionClient
from quorate.testing.simulator.workloads.users import GUARDED_KEYS, AdminLogins, UserScripts

HEALING_US = 30 * SECOND_US
"""When all faults have ended, every call must end within this time, and that of `CatchingUp`."""
_QUIET_US = 2 * SECOND_US
"""How long removed servers are watched at the end: they must not disturb the members."""
_SIZES = (1, 2, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 6, 7)
"""How many servers a cluster starts with; repeated values are drawn more often."""
_MAX_SERVERS = 7
"""How many servers there are, members or not, if the members change."""
_LOSES_DISKS = 0.5
"""The share of runs with changing members in which disks are lost."""
_OPERATOR = "operator"


class World:
    """A cluster, its clients and its faults.

    Args:
        options: determine everything that happens.
        recorder: records the run.
    """

    def __init__(self, options: RunOptions, recorder: RunRecorder | None = None) -> None:
        self._options = options
        self._recorder = recorder
        self._notify = ignore if recorder is None else recorder.mark
        self._duration_us = options.seconds * SECOND_US + options.outage_us
        self._rng = rng = random.Random(options.seed)
        self._churn_rng = random.Random(f"churn of {options.seed}") if options.churn else None
        self._cluster = cluster = self._build_cluster()
        self._scheduler = cluster.scheduler
        self._running = cluster.in_use
        self._invariants = cluster.invariants
        self._unix_time = UnixTimeCheck(self._scheduler, self._cluster.network, self._running)
        self._mix = ClientMix(cluster, options, self._unix_time, rng)
        self._operator = self._build_operator()
        self._upgrade = self._build_upgrade()
        self._faults = Faults(
            self._scheduler,
            self._cluster.network,
            self._running,
            list(self._mix.clients.values()),
            can_spare=self._can_spare,
            loses_disks=self._churn_rng is not None and self._churn_rng.random() < _LOSES_DISKS,
            election_timeout_us=self._cluster.settings.node.raft.election_timeout_us,
            options=options,
            rng=self._fork(),
            notify=self._notify,
        )
        if recorder is not None:
            recorder.begin(self._scheduler, self._cluster.servers.values(), self._mix.history)

    @property
    def now(self) -> int:
        """The present time, in virtual microseconds."""
        return self._scheduler.now

    @property
    def faults(self) -> dict[str, int]:
        """How often each kind of fault has happened."""
        return dict(sorted(self._faults.counts.items()))

    @property
    def clients(self) -> tuple[str, ...]:
        """The names of the clients that this run can do without."""
        return tuple(name for name in self._mix.clients if name != _OPERATOR)

    @property
    def nodes(self) -> dict[NodeId, Node]:
        """The running nodes."""
        return {server.id: server.node for server in self._running if server.node is not None}

    def run(self) -> RunReport:
        """Simulates the run to its end.

        Raises:
            AssertionError: the service broke a promise, or an assertion of its own; the text
                says which.
        """
        try:
            return self._run()
        except Exception as error:
            if self._recorder is not None:
                self._recorder.failed(error)
            raise

    def _run(self) -> RunReport:
        for server in self._running:
            server.start()
        for name, client in self._mix.clients.items():
            if name not in self._options.without:
                client.start()
        self._request_snapshots(every_us=self._rng.choice((0, 0, 500_000, 3 * SECOND_US)))
        self._request_comparisons(random.Random(f"comparisons of {self._options.seed}"))
        self._faults.start(until=self._duration_us)
        if self._options.has_lagging_lines:
            self._faults.let_followers_lag()
            LagCheck(
                self._scheduler,
                self._running,
                self._invariants.configurations,
                self._cluster.settings.node,
                until=self._duration_us,
            ).check()
        self._scheduler.run_until(self._duration_us, self._after_event)
        self._faults.heal()
        for client in self._mix.clients.values():
            client.stop()
        if self._upgrade is not None:
            self._upgrade.finish()
        if self._operator is None:
            self._check_majority_serves()
        self._wait_until_healthy(self._describe_problem)
        if self._operator is not None:
            self._check_quiet()
        for describe in self._mix.wind_down(self._members()):
            self._wait_until_healthy(partial(self._describe_problem_or, describe))
        self._check_final_state()
        return self._report()

    # ------------------------------------------------------------------ building

    def _fork(self) -> random.Random:
        """Returns a generator for one part, so that what it draws does not affect other parts."""
        return random.Random(self._rng.getrandbits(64))

    def _build_cluster(self) -> SimulatedCluster:
        rng, options = self._rng, self._options
        network_rng, faults = self._fork(), draw_network_faults(rng)
        settings = draw_server_settings(rng, options)
        size, rates = rng.choice(_SIZES), rng.choice(CLOCK_RATES)
        if options.has_good_clocks:
            rates = RATES_FOR_EXPIRY

        def draw_hardware(node: NodeId) -> Hardware:
            slices_rng = random.Random(f"slices of {node} in {options.seed}")
            return Hardware(
                clock_start_us=rng.randrange(1_000 * SECOND_US),
                clock_rate_permille=rng.choice(rates),
                rng=self._fork(),
                slices=DrawnSlices(slices_rng) if options.slices else None,
            )

        cluster = SimulatedCluster(
            size,
            rng=network_rng,
            settings=settings,
            network=faults,
            handshakes=options.churn or options.upgrade,
            draw_hardware=draw_hardware,
            watcher=self._recorder,
        )
        if options.churn:
            for spare in range(size + 1, _MAX_SERVERS + 1):
                cluster.add(spare)
        return cluster

    def _build_operator(self) -> Operator | None:
        if self._churn_rng is None:
            return None
        operator = Operator(
            self._cluster.servers,
            self._running,
            dial=self._mix.dial,
            scheduler=self._scheduler,
            rng=random.Random(self._churn_rng.getrandbits(64)),
            extra_pause_us=self._options.extra_pause_us,
            notify=self._notify,
        )
        self._mix.clients[_OPERATOR] = operator
        return operator

    def _build_upgrade(self) -> Upgrade | None:
        if not self._options.upgrade:
            return None
        rng = random.Random(f"upgrade of {self._options.seed}")
        self._mix.add_upgrade_clients(rng)
        return Upgrade(
            list(self._cluster.servers.values()),
            self._running,
            dial=self._mix.dial,
            scheduler=self._scheduler,
            unix_time=self._unix_time,
            rng=rng,
            until=self._options.seconds * SECOND_US // 4,
            may_lie=not self._options.churn,
        )

    def _can_spare(self, server: SimulatedServer) -> bool:
        """Whether the cluster can do without the data of a server."""
        if self._operator is None:
            servers = self._running
            others_suffice = len(servers) - 1 > len(servers) // 2
            return others_suffice and not any(other.lacks_its_snapshot for other in servers)
        committed = self._invariants.configurations
        return Tolerance(self._running, committed, self._operator).can_spare(server)

    # ------------------------------------------------------------------ while faults happen

    def _request_snapshots(self, *, every_us: int) -> None:
        """Asks one server after another for a snapshot, at random intervals; never if 0."""
        if every_us == 0:
            return

        def request(number: int) -> None:
            if self._scheduler.now < self._duration_us:
                servers[number % len(servers)].feed(lambda node: node.replica.request_snapshot())
                wait(number)

        def wait(number: int) -> None:
            self._scheduler.after(rng.randrange(1, 2 * every_us), partial(request, number + 1))

        rng, servers = self._fork(), self._running
        wait(rng.randrange(len(servers)))

    def _request_comparisons(self, rng: random.Random) -> None:
        """Asks the leader for a round of comparison, at random intervals."""
        if self._scheduler.now < self._duration_us:
            for server in self._running:
                if server.node is not None and server.node.raft.is_leader:
                    server.feed(partial(_begin_comparison, server))
            again = partial(self._request_comparisons, rng)
            self._scheduler.after(rng.randrange(1, 2 * SECOND_US), again)

    def _after_event(self) -> None:
        if self._recorder is not None:
            self._recorder.after_event()
        if self._mix.queues is not None:
            self._mix.queues.after_event()
        if self._invariants.check():
            if self._upgrade is None:
                self._unix_time.note_applied_time()
            else:
                self._unix_time.after_event()
            self._faults.after_event()

    # ------------------------------------------------------------------ after the faults

    def _check_majority_serves(self) -> None:
        """Disables a minority, and checks that the others answer all clients, and a new one."""
        lacking = sum(server.lacks_its_snapshot for server in self._running)
        most = (len(self._running) - 1) // 2 - lacking
        rng = random.Random(f"minority of {self._options.seed}")
        complete = [server for server in self._running if not server.lacks_its_snapshot]
        minority = rng.sample(complete, rng.randint(0, most)) if most > 0 else []
        self._faults.disable(minority, how=rng.choice(("dead", "cut off", "slow")))
        newcomer = self._mix.build_newcomer(rng)
        newcomer.start()
        newcomer.stop()
        needed = [server for server in self._running if server not in minority]
        self._wait_until_healthy(
            lambda: describe_down(needed) or _describe_busy([*self._mix.clients.values(), newcomer])
        )
        self._faults.heal()

    def _wait_until_healthy(self, describe_problem: Callable[[], str]) -> None:
        """Runs until there is no problem.

        Raises:
            LivenessError: there still is one after `HEALING_US` and the time of catching up.
        """
        begun = self._scheduler.now
        catching_up = CatchingUp(self._invariants.committed, self._cluster.settings.sync_us)
        while problem := describe_problem():
            waited_us = self._scheduler.now - begun
            catching_up.observe(self._members(), waited_us)
            if waited_us >= HEALING_US + catching_up.time_us:
                raise LivenessError(f"{waited_us // SECOND_US} s after the faults ended: {problem}")
            self._scheduler.run_until(self._scheduler.now + SECOND_US // 10, self._after_event)
            self._faults.restart_all()

    def _check_quiet(self) -> None:
        """Checks that removed nodes cause no elections, even if they are unaware of the removal."""
        leaders = self._invariants.leaders
        self._scheduler.run_until(self._scheduler.now + _QUIET_US, self._after_event)
        elected = self._invariants.leaders - leaders
        if elected > 1:  # one election may be due to a slow disk
            raise LivenessError(f"{elected} leaders were elected after the faults had ended")

    def _describe_problem(self) -> str:
        """Returns why the cluster is not healthy yet; empty if it is healthy."""
        members = self._members()
        problem = _describe_busy(self._mix.clients.values()) or describe_down(members)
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
        self._mix.check_scripts(nodes[0])
        self._cluster.compare_states(members)
        for server, node in zip(members, nodes, strict=True):
            check_memory(server.id, node, keys=self._mix.memory_in_keys)
        if self._upgrade is not None:
            self._unix_time.check_end()
        self._mix.check_histories(nodes[0])

    def _report(self) -> RunReport:
        history = self._mix.history
        happened = sum(
            (server.happened for server in self._cluster.servers.values()), Counter[str]()
        )
        if self._operator is not None:
            happened.update(
                {f"operator: {name}": count for name, count in self._operator.counts.items()}
            )
        happened.update(self._mix.count_events())
        happened.update(simulate_foundings(self._options.seed, self._options.foundings))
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


def _begin_comparison(server: SimulatedServer, node: Node) -> None:
    with contextlib.suppress(RefusedError):  # it may no longer lead
        node.comparer.begin_round(server.clock.now)
        server.happened["comparisons begun"] += 1


def _describe_busy(clients: Iterable[Client]) -> str:
    return "" if all(client.is_idle for client in clients) else "calls are not answered"


_LARGE_KEYS = 8
"""The largest number of keys with large values."""
_EXPIRING_PAUSE_US = 300_000
"""The longest pause between two rounds of the client with keys that expire."""
_TRANSACTING = 3
_TRANSACTION_PAUSE_US = 60_000
_CROWDS = (0.0, 0.0, 0.3)
"""The share of rounds in which thousands of keys expire at once; each run draws one."""
_VISITORS = 4
_COLLECTORS = 3
_LUA_CLIENTS = 3
_REDIS_CLIENTS = 2
_REDIS_PAUSE_US = 100_000


class ClientMix:
    """Builds the clients that the options of a run ask for.

    Args:
        cluster: the cluster that the clients use.
        options: the options of the run.
        unix_time: knows the time by which keys expire, and checks that they do.
        rng: draws the settings of the clients that every run has.

    Attributes:
        clients: all clients by name; none is started yet.
        history: the appends and reads of all clients.
        dial: connects a client, with a login if the run has users.
        queues: the clients that block, subscribe and consume, if the run has them.
    """

    def __init__(
        self,
        cluster: SimulatedCluster,
        options: RunOptions,
        unix_time: UnixTimeCheck,
        rng: random.Random,
    ) -> None:
        self._cluster = cluster
        self._scheduler = cluster.scheduler
        self._options = options
        self._unix_time = unix_time
        self._rng = rng
        self._logins = AdminLogins(cluster.server_at, cluster.dial)
        self.history = History()
        self.dial: Dial = self._logins.dial if options.users else cluster.dial
        self.clients = self._build_clients()
        self._users = self._build_users()
        self._collections = self._build_collections()
        self._lua = self._build_lua()
        self._redis = self._build_redis_clients()
        self.queues = self._build_queues()
        self._coordination = self._build_coordination()
        self._expiring: ExpiringClient | None = None
        self._transacting: list[TransactionClient] = []

    # ------------------------------------------------------------------ building

    def _fork(self) -> random.Random:
        return random.Random(self._rng.getrandbits(64))

    def _build_clients(self) -> dict[str, Client]:
        """Builds Clerks, plain clients that use any server, and one reader for each server.

        The readers notice stale reads: some client always asks a server that was left behind.
        """
        addresses = self._cluster.addresses
        # With long names the elements are long, so that writes span sectors and can be torn.
        suffix = self._rng.choice((b"", b"-" + b"x" * 100))
        clients: dict[str, Client] = {}
        for number, concurrency in enumerate((1, 1, 4)):
            clients[f"clerk-{number}"] = ClerkClient(
                b"clerk-%d%b" % (number, suffix),
                servers=addresses,
                dial=self.dial,
                scheduler=self._scheduler,
                history=self.history,
                rng=self._fork(),
                settings=draw_client_settings(self._rng, self._options),
                concurrency=concurrency,
            )
        for number in range(2):
            settings = draw_client_settings(self._rng, self._options)
            name = b"plain-%d%b" % (number, suffix)
            clients[f"plain-{number}"] = self._plain_client(name, addresses, settings)
        reader = ClientSettings(
            reads=1.0,
            pause_us=100_000 + self._options.extra_pause_us,
            deadlines=0.0,
            pipeline=12,
            clerk=ClerkSettings(),
        )
        for number, address in enumerate(addresses):
            name = b"reader-%d" % number
            clients[f"reader-{number}"] = self._plain_client(name, [address], reader)
        max_bytes = self._rng.choice((0, 3_000, LARGEST_VALUE_BYTES, LARGEST_VALUE_BYTES))
        large_values = LargeValuesClient(
            servers=addresses,
            dial=self.dial,
            scheduler=self._scheduler,
            rng=self._fork(),
            max_bytes=max_bytes,
            keys=self._rng.choice((2, _LARGE_KEYS, _LARGE_KEYS)),
            pause_us=LARGE_VALUE_PAUSE_US * self._options.tempo,
        )
        return {**clients, "large-values": large_values} if max_bytes else clients

    def _plain_client(
        self, name: bytes, servers: list[str], settings: ClientSettings
    ) -> PlainClient:
        return PlainClient(
            name,
            servers=servers,
            dial=self.dial,
            scheduler=self._scheduler,
            history=self.history,
            rng=self._fork(),
            settings=settings,
        )

    def _build_users(self) -> UserScripts | None:
        if not self._options.users:
            return None
        rng = random.Random(f"users of {self._options.seed}")
        users = UserScripts(self._logins, self._scheduler, rng)
        visitors = {f"visitor-{number}": users.visit for number in range(_VISITORS)}
        self._add_scripts({"administrator": users.administer, **visitors}, self._cluster.dial, rng)
        return users

    def _build_collections(self) -> CollectionScripts | None:
        options = self._options
        if not options.collections:
            return None
        rng = random.Random(f"collections of {options.seed}")
        scripts = CollectionScripts(self._scheduler, rng, options)
        workers = {f"collections-{number}": scripts.work for number in range(_COLLECTORS)}
        self._add_scripts({"maxmemory": scripts.limit_memory, **workers}, self.dial, rng)
        return scripts

    def _build_lua(self) -> LuaClients | None:
        if not self._options.scripts:
            return None
        rng = random.Random(f"scripts of {self._options.seed}")
        lua = LuaClients(rng)
        self._add_scripts({f"lua-{n}": lua.work for n in range(_LUA_CLIENTS)}, self.dial, rng)
        return lua

    def _build_redis_clients(self) -> list[SimulatedRedisClient]:
        cluster = KnownCluster(tuple(self._cluster.addresses))
        clients: list[SimulatedRedisClient] = []
        for number in range(_REDIS_CLIENTS if self._options.redis_clients else 0):
            self.clients[f"redis-{number}"] = client = SimulatedRedisClient(
                b"redis-%d" % number,
                cluster,
                dial=self.dial,
                scheduler=self._scheduler,
                history=self.history,
                rng=random.Random(f"redis client {number} of {self._options.seed}"),
                pause_us=_REDIS_PAUSE_US + self._options.extra_pause_us,
            )
            clients.append(client)
        return clients

    def _build_queues(self) -> QueueMix | None:
        if not self._options.queues:
            return None
        queues = QueueMix(QueueRun(self._cluster, self.dial, self._options))
        self.clients.update(queues.clients)
        return queues

    def _build_coordination(self) -> CoordinationMix | None:
        if not self._options.coordination:
            return None
        run = CoordinationRun(self._cluster, self.dial, self._options)
        coordination = CoordinationMix(run, self._unix_time)
        self.clients.update(coordination.clients)
        if self._options.has_backlog:
            backlog = Backlog(run)
            scripts: dict[str, Callable[[str], Script]] = {
                "backlog-limit": backlog.limit_memory,
                "backlog-producer": backlog.produce,
                "backlog-worker": backlog.work,
            }
            self._add_scripts(scripts, self.dial, run.rng)
        return coordination

    def _add_scripts(
        self, scripts: dict[str, Callable[[str], Script]], dial: Dial, rng: random.Random
    ) -> None:
        servers = self._cluster.addresses
        for name, script in scripts.items():
            self.clients[name] = ScriptedClient(
                script, servers=servers, dial=dial, scheduler=self._scheduler, rng=rng
            )

    def add_upgrade_clients(self, rng: random.Random) -> None:
        """Adds the clients that need a later feature level: keys that expire, and transactions."""
        own_window = self._cluster.settings.node.limits.own_window
        self.clients["expiring"] = self._expiring = ExpiringClient(
            servers=self._cluster.addresses,
            dial=self.dial,
            scheduler=self._scheduler,
            unix_time=self._unix_time,
            rng=random.Random(rng.getrandbits(64)),
            pause_us=_EXPIRING_PAUSE_US,
            crowds=rng.choice(_CROWDS) if own_window >= CROWD else 0.0,
        )
        for number in range(_TRANSACTING):
            client = TransactionClient(
                f"transactions-{number}",
                servers=self._cluster.addresses,
                dial=self.dial,
                scheduler=self._scheduler,
                rng=random.Random(f"transactions {number} of {self._options.seed}"),
                pause_us=_TRANSACTION_PAUSE_US,
            )
            self._transacting.append(client)
            self.clients[f"transactions-{number}"] = client

    def build_newcomer(self, rng: random.Random) -> ClerkClient:
        """Returns a Clerk that has no session yet, and only writes."""
        return ClerkClient(
            b"newcomer",
            servers=self._cluster.addresses,
            dial=self.dial,
            scheduler=self._scheduler,
            history=self.history,
            rng=rng,
            settings=ClientSettings(
                reads=0.0, pause_us=1_000, deadlines=0.0, pipeline=1, clerk=ClerkSettings()
            ),
            concurrency=1,
        )

    # ------------------------------------------------------------------ the end

    def wind_down(self, members: list[SimulatedServer]) -> Iterator[Callable[[], str]]:
        """Ends the clients that outlast the faults; yields functions that say what is missing."""
        for mix in (self._coordination, self.queues):
            if mix is not None:
                yield from mix.wind_down(members)

    @property
    def memory_in_keys(self) -> int:
        """How much a node may hold for the data of these clients, counted in keys."""
        keys = len(self.history.keys) + _LARGE_KEYS + len(TRANSACTED_KEYS)
        if self._expiring is not None:
            keys += 2 * self._expiring.sent  # a key has a deadline, and its reply may be kept
        if self._users is not None:
            keys += self._users.memory_in_keys
        if self._collections is not None:
            keys += self._collections.memory_in_keys
        if self._lua is not None:
            keys += MEMORY_IN_KEYS
        if self.queues is not None:
            keys += self.queues.memory_in_keys
        if self._coordination is not None:
            keys += self._coordination.memory_in_keys + 2 * MAX_JOBS * self._options.has_backlog
        return keys

    def check_scripts(self, node: Node) -> None:
        """Compares a node's final state with the replies that the scripted clients got."""
        if self._users is not None:
            values = [_value(node, key.encode()) for key in GUARDED_KEYS]
            self._users.history.check_values(b"".join(values))
        if self._collections is not None:
            self._collections.check(node.state.query)
        if self._lua is not None:
            self._lua.check(node.state.query)
        if self.queues is not None:
            self.queues.check(node)
        if self._coordination is not None:
            self._coordination.check(node)

    def check_histories(self, node: Node) -> None:
        """Checks transactions, appends and reads against each other and a node's final state."""
        try:
            check_transactions(self._transactions)
        except NotSerializableError as error:
            raise HistoryError(str(error), *error.transactions) from error
        self.history.check({key: _value(node, key) for key in self.history.keys})
        log, settings = self._cluster.invariants.log, self._cluster.settings.node
        for client in self._redis:
            client.check(partial(_value, node), partial(refused_for_memory, log, settings))

    @property
    def _transactions(self) -> list[Executed]:
        return [each for client in self._transacting for each in client.history]

    def count_events(self) -> Counter[str]:
        """Returns how often each event has happened to the clients, by name."""
        happened: Counter[str] = Counter()
        if self._expiring is not None:
            happened["expiring keys read"] = self._expiring.checked
            happened["transactions"] = len(self._transactions)
        if self._users is not None:
            counts = self._users.history.counts
            happened.update({f"users: {name}": count for name, count in counts.items()})
        if self._collections is not None:
            counts = self._collections.counts
            happened.update({f"collections: {name}": count for name, count in counts.items()})
        if self._lua is not None:
            happened.update({f"scripts: {name}": n for name, n in self._lua.counts.items()})
        if self.queues is not None:
            happened.update({f"queues: {name}": n for name, n in self.queues.counts.items()})
        if self._coordination is not None:
            counts = self._coordination.counts
            happened.update({f"coordination: {name}": count for name, count in counts.items()})
        for client in self._redis:
            happened.update({f"redis: {name}": n for name, n in client.counts.items()})
        return happened


def _value(node: Node, key: bytes) -> bytes:
    value = node.state.query(read(b"GET", key))
    assert value is None or isinstance(value, bytes)
    return value or b""


def is_client_name(name: str) -> bool:
    """Whether a client of some run may have this name."""
    names = (
        r"(clerk|collections|lua|plain|reader|redis|transactions|visitor)-\d"
        r"|((session-)?(producer|subscriber|worker)|cache|consumer|follower|tracker)-\d"
        r"|(contender|observer|mirror|feed-(consumer|reader|writer))-\d"
        "|backlog-(limit|producer|worker)"
        "|administrator|large-values|expiring|maxmemory"
    )
    return re.fullmatch(names, name) is not None
