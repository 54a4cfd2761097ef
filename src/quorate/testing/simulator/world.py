"""One simulated run of a whole cluster, drawn from one seed.

First phase, safety: faults of all kinds while clients work. Second phase, liveness: the faults end,
and every call must end soon. If the members never change, a minority stays disabled at first, and
the others must serve alone. Then the final state is compared with what the clients were told.
"""

import random
import re
from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial

from quorate.client.core.pipelines.known_cluster import KnownCluster
from quorate.client.core.settings import ClerkSettings
from quorate.kv.query import read
from quorate.node.node import Node
from quorate.raft.configuration import Member, NodeId
from quorate.replica.settings import NEVER
from quorate.testing.checker.transactions import (
    Executed,
    NotSerializableError,
    check_transactions,
)
from quorate.testing.simulator.checks.alarms import describe_alarm
from quorate.testing.simulator.checks.dates import Dates
from quorate.testing.simulator.checks.history import History
from quorate.testing.simulator.checks.invariants import Invariants
from quorate.testing.simulator.checks.memory import check_memory
from quorate.testing.simulator.checks.user_history import GUARDED_KEYS
from quorate.testing.simulator.draws import (
    CLOCK_RATES,
    RATES_FOR_EXPIRY,
    draw_client_settings,
    draw_network_faults,
    draw_server_settings,
)
from quorate.testing.simulator.errors import HistoryError, LivenessError
from quorate.testing.simulator.faults.kinds import ignore
from quorate.testing.simulator.faults.schedule import Faults
from quorate.testing.simulator.faults.tolerance import Tolerance
from quorate.testing.simulator.faults.upgrade import Upgrade
from quorate.testing.simulator.foundings import simulate_foundings
from quorate.testing.simulator.machines.clock import Clock
from quorate.testing.simulator.machines.network import Network
from quorate.testing.simulator.machines.scheduler import Scheduler, Trace
from quorate.testing.simulator.machines.server import SimulatedServer
from quorate.testing.simulator.machines.slices import DrawnSlices
from quorate.testing.simulator.machines.snapshot_jobs import AppliedState
from quorate.testing.simulator.machines.stream import Stream, StreamClient
from quorate.testing.simulator.recorder import Recorder
from quorate.testing.simulator.run import Report, RunOptions
from quorate.testing.simulator.settings import ClientSettings
from quorate.testing.simulator.workloads.admin_logins import AdminLogins
from quorate.testing.simulator.workloads.clients import (
    LARGE_VALUE_PAUSE_US,
    LARGEST_VALUE_BYTES,
    ClerkClient,
    Client,
    Dial,
    LargeValuesClient,
    PlainClient,
)
from quorate.testing.simulator.workloads.collection_scripts import CollectionScripts
from quorate.testing.simulator.workloads.expiring_client import CROWD, ExpiringClient
from quorate.testing.simulator.workloads.lua_clients import MEMORY_IN_KEYS, LuaClients
from quorate.testing.simulator.workloads.operator import Operator
from quorate.testing.simulator.workloads.redis_client import RedisClient
from quorate.testing.simulator.workloads.scripted_client import Script, ScriptedClient
from quorate.testing.simulator.workloads.transaction_client import (
    TRANSACTED_KEYS,
    TransactionClient,
)
from quorate.testing.simulator.workloads.user_scripts import UserScripts

SECOND_US = 1_000_000
HEALING_US = 30 * SECOND_US
"""When all faults have ended, every call must end within this time."""
_QUIET_US = 2 * SECOND_US
"""How long removed servers are watched at the end: they must not disturb the members."""
_SIZES = (1, 2, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 6, 7)
"""How many servers a cluster starts with, by frequency."""
_MAX_SERVERS = 7
"""How many servers there are, members or not, if the members change."""
_LOSES_DISKS = 0.5
"""The share of runs with changing members in which disks are lost."""
_LARGE_KEYS = 8
"""The largest number of keys with large values."""
_MIN_RAFT_STATE = 256
"""Term, vote and an entry without data take fewer bytes than this."""
_EXPIRING_PAUSE_US = 300_000
"""The longest pause between two rounds of the client with keys that expire."""
_TRANSACTING = 3
_TRANSACTION_PAUSE_US = 60_000
_CROWDS = (0.0, 0.0, 0.3)
"""The share of rounds in which thousands of keys expire at once, by frequency."""
_VISITORS = 4
_COLLECTORS = 3
_LUA_CLIENTS = 3
_REDIS_CLIENTS = 2
_REDIS_PAUSE_US = 100_000
_OPERATOR = "operator"


class World:
    """A cluster, its clients and its faults.

    Args:
        options: determine everything that happens.
        recorder: records it.
    """

    def __init__(self, options: RunOptions, recorder: Recorder | None = None) -> None:
        self._options = options
        self._recorder = recorder
        self._notify = ignore if recorder is None else recorder.mark
        self._duration_us = options.seconds * SECOND_US + options.outage_us
        self._rng = rng = random.Random(options.seed)
        self._scheduler = Scheduler()
        self._trace = Trace(self._scheduler)
        self._network = Network(
            self._scheduler, self._fork(), draw_network_faults(rng), self._trace, recorder
        )
        self._history = History()
        self._server_settings = draw_server_settings(rng, options)
        self._churn_rng = random.Random(f"churn of {options.seed}") if options.churn else None
        self._has_handshakes = options.churn or options.upgrade
        self._servers = self._build_servers()
        self._running = [server for server in self._servers.values() if server.founders]
        self._invariants = Invariants(self._running)
        self._dates = Dates(self._scheduler, self._running)
        self._logins = AdminLogins(self._server_at, self._connect)
        self._dial = self._logins.dial if options.users else self._connect
        self._clients = self._build_clients()
        self._users = self._build_users()
        self._collections = self._build_collections()
        self._lua = self._build_lua()
        self._redis = self._build_redis_clients()
        self._operator = self._build_operator()
        self._expiring: ExpiringClient | None = None
        self._transacting: list[TransactionClient] = []
        self._upgrade = self._build_upgrade()
        self._faults = Faults(
            self._scheduler,
            self._network,
            self._running,
            list(self._clients.values()),
            can_spare=self._can_spare,
            loses_disks=self._churn_rng is not None and self._churn_rng.random() < _LOSES_DISKS,
            election_timeout_us=self._server_settings.node.raft.election_timeout_us,
            options=options,
            rng=self._fork(),
            notify=self._notify,
        )
        if recorder is not None:
            recorder.begin(self._scheduler, self._servers.values(), self._history)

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
        return tuple(name for name in self._clients if name != _OPERATOR)

    @property
    def nodes(self) -> dict[NodeId, Node]:
        """The running nodes."""
        return {server.id: server.node for server in self._running if server.node is not None}

    def run(self) -> Report:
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

    def _run(self) -> Report:
        for server in self._running:
            server.start()
        for name, client in self._clients.items():
            if name not in self._options.without:
                client.start()
        self._request_snapshots(every_us=self._rng.choice((0, 0, 500_000, 3 * SECOND_US)))
        self._request_comparisons(random.Random(f"comparisons of {self._options.seed}"))
        self._faults.start(until=self._duration_us)
        self._scheduler.run_until(self._duration_us, self._after_event)
        self._faults.heal()
        for client in self._clients.values():
            client.stop()
        if self._upgrade is not None:
            self._upgrade.finish()
        if self._operator is None:
            self._check_majority_serves()
        self._wait_until_healthy(self._describe_problem)
        if self._operator is not None:
            self._check_quiet()
        self._check_final_state()
        return self._report()

    # ------------------------------------------------------------------ building

    def _fork(self) -> random.Random:
        """Returns a generator for one part, so that what it draws does not affect other parts."""
        return random.Random(self._rng.getrandbits(64))

    def _build_servers(self) -> dict[NodeId, SimulatedServer]:
        count = self._rng.choice(_SIZES)
        last = count if self._churn_rng is None else _MAX_SERVERS
        everyone = tuple(
            Member(id=NodeId(number), client_address=_address(number))
            for number in range(1, last + 1)
        )
        founders = everyone[:count]
        rates = self._rng.choice(CLOCK_RATES)
        if self._options.upgrade:
            rates = RATES_FOR_EXPIRY
        servers: dict[NodeId, SimulatedServer] = {}
        for member in everyone:
            servers[member.id] = SimulatedServer(
                member,
                founders if member in founders else (),
                scheduler=self._scheduler,
                network=self._network,
                clock=Clock(
                    self._scheduler,
                    start=self._rng.randrange(1_000 * SECOND_US),
                    rate_permille=self._rng.choice(rates),
                ),
                rng=self._fork(),
                settings=self._server_settings,
                peer=servers.__getitem__,
                handshakes=self._has_handshakes,
                slices=self._draw_slices(member.id),
            )
        return servers

    def _build_operator(self) -> Operator | None:
        if self._churn_rng is None:
            return None
        operator = Operator(
            self._servers,
            self._running,
            dial=self._dial,
            scheduler=self._scheduler,
            rng=random.Random(self._churn_rng.getrandbits(64)),
            extra_pause_us=self._options.extra_pause_us,
            notify=self._notify,
        )
        self._clients[_OPERATOR] = operator
        return operator

    def _build_upgrade(self) -> Upgrade | None:
        if not self._options.upgrade:
            return None
        rng = random.Random(f"upgrade of {self._options.seed}")
        own_window = self._server_settings.node.limits.own_window
        self._clients["expiring"] = self._expiring = ExpiringClient(
            servers=[_address(node) for node in self._servers],
            dial=self._dial,
            scheduler=self._scheduler,
            dates=self._dates,
            rng=random.Random(rng.getrandbits(64)),
            pause_us=_EXPIRING_PAUSE_US,
            crowds=rng.choice(_CROWDS) if own_window >= CROWD else 0.0,
        )
        for number in range(_TRANSACTING):
            client = TransactionClient(
                f"transactions-{number}",
                servers=[_address(node) for node in self._servers],
                dial=self._dial,
                scheduler=self._scheduler,
                rng=random.Random(f"transactions {number} of {self._options.seed}"),
                pause_us=_TRANSACTION_PAUSE_US,
            )
            self._transacting.append(client)
            self._clients[f"transactions-{number}"] = client
        return Upgrade(
            list(self._servers.values()),
            self._running,
            dial=self._dial,
            scheduler=self._scheduler,
            dates=self._dates,
            rng=rng,
            until=self._options.seconds * SECOND_US // 4,
            may_lie=not self._options.churn,
        )

    def _build_users(self) -> UserScripts | None:
        if not self._options.users:
            return None
        rng = random.Random(f"users of {self._options.seed}")
        users = UserScripts(self._logins, self._scheduler, rng)
        visitors = {f"visitor-{number}": users.visit for number in range(_VISITORS)}
        self._add_scripts({"administrator": users.administer, **visitors}, self._connect, rng)
        return users

    def _build_collections(self) -> CollectionScripts | None:
        options = self._options
        if not options.collections:
            return None
        rng = random.Random(f"collections of {options.seed}")
        scripts = CollectionScripts(self._scheduler, rng, options)
        workers = {f"collections-{number}": scripts.work for number in range(_COLLECTORS)}
        self._add_scripts({"maxmemory": scripts.limit_memory, **workers}, self._dial, rng)
        return scripts

    def _build_lua(self) -> LuaClients | None:
        if not self._options.scripts:
            return None
        rng = random.Random(f"scripts of {self._options.seed}")
        lua = LuaClients(rng)
        self._add_scripts({f"lua-{n}": lua.work for n in range(_LUA_CLIENTS)}, self._dial, rng)
        return lua

    def _build_redis_clients(self) -> list[RedisClient]:
        cluster = KnownCluster(tuple(_address(node) for node in self._servers))
        clients: list[RedisClient] = []
        for number in range(_REDIS_CLIENTS if self._options.redis_clients else 0):
            self._clients[f"redis-{number}"] = client = RedisClient(
                b"redis-%d" % number,
                cluster,
                dial=self._dial,
                scheduler=self._scheduler,
                history=self._history,
                rng=random.Random(f"redis client {number} of {self._options.seed}"),
                pause_us=_REDIS_PAUSE_US + self._options.extra_pause_us,
            )
            clients.append(client)
        return clients

    def _add_scripts(
        self, scripts: dict[str, Callable[[str], Script]], dial: Dial, rng: random.Random
    ) -> None:
        servers = [_address(node) for node in self._servers]
        for name, script in scripts.items():
            self._clients[name] = ScriptedClient(
                script, servers=servers, dial=dial, scheduler=self._scheduler, rng=rng
            )

    def _can_spare(self, server: SimulatedServer) -> bool:
        """Whether the cluster can do without the data of a server."""
        if self._operator is None:
            servers = self._running
            others_suffice = len(servers) - 1 > len(servers) // 2
            return others_suffice and not any(other.lacks_its_snapshot for other in servers)
        committed = self._invariants.configurations
        return Tolerance(self._running, committed, self._operator).can_spare(server)

    def _build_clients(self) -> dict[str, Client]:
        """Builds Clerks, plain clients that use any server, and one reader for each server.

        The readers notice stale reads: some client always asks a server that was left behind.
        """
        addresses = [_address(node) for node in self._servers]
        # With long names the elements are long, so that writes span sectors and can be torn.
        suffix = self._rng.choice((b"", b"-" + b"x" * 100))
        clients: dict[str, Client] = {}
        for number, concurrency in enumerate((1, 1, 4)):
            clients[f"clerk-{number}"] = ClerkClient(
                b"clerk-%d%b" % (number, suffix),
                servers=addresses,
                dial=self._dial,
                scheduler=self._scheduler,
                history=self._history,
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
            dial=self._dial,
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
            dial=self._dial,
            scheduler=self._scheduler,
            history=self._history,
            rng=self._fork(),
            settings=settings,
        )

    def _connect(self, address: str, client: StreamClient) -> Stream:
        return Stream(self._scheduler, self._network, self._server_at(address), client)

    def _server_at(self, address: str) -> SimulatedServer:
        return self._servers[NodeId(int(address.rpartition(":")[2]))]

    # ------------------------------------------------------------------ while faults happen

    def _request_snapshots(self, *, every_us: int) -> None:
        """Asks one server after another for a snapshot, at random intervals; never if 0."""
        if every_us == 0:
            return

        def request(number: int) -> None:
            if self._scheduler.now < self._duration_us:
                servers[number % len(servers)].ask_for_snapshot()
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
                    server.ask_for_comparison()
            again = partial(self._request_comparisons, rng)
            self._scheduler.after(rng.randrange(1, 2 * SECOND_US), again)

    def _after_event(self) -> None:
        if self._recorder is not None:
            self._recorder.after_event()
        if self._invariants.check():
            if self._upgrade is not None:
                self._dates.after_event()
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
        newcomer = ClerkClient(
            b"newcomer",
            servers=[_address(node) for node in self._servers],
            dial=self._dial,
            scheduler=self._scheduler,
            history=self._history,
            rng=rng,
            settings=ClientSettings(
                reads=0.0, pause_us=1_000, deadlines=0.0, pipeline=1, clerk=ClerkSettings()
            ),
            concurrency=1,
        )
        newcomer.start()
        newcomer.stop()
        needed = [server for server in self._running if server not in minority]
        self._wait_until_healthy(
            lambda: _describe_down(needed) or _describe_busy([*self._clients.values(), newcomer])
        )
        self._faults.heal()

    def _wait_until_healthy(self, describe_problem: Callable[[], str]) -> None:
        """Runs until there is no problem.

        Raises:
            LivenessError: there still is one after `HEALING_US`.
        """
        deadline = self._scheduler.now + HEALING_US
        while problem := describe_problem():
            if self._scheduler.now >= deadline:
                raise LivenessError(
                    f"{HEALING_US // SECOND_US} s after the faults ended: {problem}"
                )
            self._scheduler.run_until(self._scheduler.now + SECOND_US // 10, self._after_event)
            self._faults.restart_all()

    def _check_quiet(self) -> None:
        """Checks that removed servers, which may not know that, don't cause elections."""
        leaders = self._invariants.leaders
        self._scheduler.run_until(self._scheduler.now + _QUIET_US, self._after_event)
        elected = self._invariants.leaders - leaders
        if elected > 1:  # one election may be due to a slow disk
            raise LivenessError(f"{elected} leaders were elected after the faults had ended")

    def _describe_problem(self) -> str:
        """Returns what is not as it should be; empty if everything is."""
        members = self._members()
        problem = _describe_busy(self._clients.values()) or _describe_down(members)
        if problem:
            return problem
        if self._upgrade is not None and not self._upgrade.is_complete:
            return "the level of the cluster is not raised, or its date is not corrected"
        applied: set[int] = set()
        max_raft_state = self._server_settings.node.snapshots.max_raft_state
        for server in members:
            assert server.node is not None
            # Not only equal: after a restart, all may have applied equally little.
            if not server.has_applied_all:
                return f"node {server.id} has not applied its whole log"
            if server.node.raft.durable_index < server.node.raft.last_index:
                return f"node {server.id} has not synced its whole log"
            applied.add(server.node.state.last_applied)
            size = server.node.status().raft_state_bytes
            if max_raft_state != NEVER and size > 2 * max_raft_state + _MIN_RAFT_STATE:
                return f"the log of node {server.id} has {size} bytes"
            if alarm := describe_alarm(server.node.status()):
                return alarm
        return "the logs differ in length" if len(applied) > 1 else ""

    def _draw_slices(self, node: NodeId) -> DrawnSlices | None:
        if not self._options.slices:
            return None
        return DrawnSlices(random.Random(f"slices of {node} in {self._options.seed}"))

    def _members(self) -> list[SimulatedServer]:
        members = self._invariants.configurations.latest.members
        return [self._servers[member.id] for member in members]

    def _check_final_state(self) -> None:
        keys = len(self._history.keys) + _LARGE_KEYS + len(TRANSACTED_KEYS)
        if self._expiring is not None:
            keys += 2 * self._expiring.sent  # a key has a deadline, and its reply may be kept
        if self._users is not None:
            keys += self._users.memory_in_keys
            values = [self._value(key.encode()) for key in GUARDED_KEYS]
            self._users.history.check_values(b"".join(values))
        if self._collections is not None:
            self._collections.check(self.nodes[self._members()[0].id].state.query)
            keys += self._collections.memory_in_keys
        if self._lua is not None:
            self._lua.check(self.nodes[self._members()[0].id].state.query)
            keys += MEMORY_IN_KEYS
        for server in self._members():
            assert server.node is not None
            state = server.node.state
            applied = AppliedState(state.last_applied, state.digest())
            self._invariants.check_state(server.id, applied)
            check_memory(server.id, server.node, keys=keys)
        if self._upgrade is not None:
            self._dates.check_end()
            self._check_transactions()
        self._history.check({key: self._value(key) for key in self._history.keys})
        for client in self._redis:
            client.check(self._value)

    @property
    def _transactions(self) -> list[Executed]:
        return [each for client in self._transacting for each in client.history]

    def _check_transactions(self) -> None:
        try:
            check_transactions(self._transactions)
        except NotSerializableError as error:
            raise HistoryError(str(error), *error.transactions) from error

    def _value(self, key: bytes) -> bytes:
        node = self._members()[0].node
        assert node is not None
        value = node.state.query(read(b"GET", key))
        assert value is None or isinstance(value, bytes)
        return value or b""

    def _report(self) -> Report:
        history = self._history
        happened = sum((server.happened for server in self._servers.values()), Counter[str]())
        if self._operator is not None:
            happened.update(
                {f"operator: {name}": count for name, count in self._operator.counts.items()}
            )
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
        for client in self._redis:
            happened.update({f"redis: {name}": n for name, n in client.counts.items()})
        happened.update(simulate_foundings(self._options.seed, self._options.foundings))
        happened["synced entries overwritten"] = sum(
            server.disk.record.overwritten for server in self._servers.values()
        )
        return Report(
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
            messages=self._network.sent,
            happened=dict(sorted(happened.items())),
            trace=self._trace.checksum,
        )


def _describe_down(servers: Iterable[SimulatedServer]) -> str:
    """Returns which server is down, and why; empty if none is."""
    down = (server for server in servers if server.node is None)
    return next((f"node {server.id} is down: {server.failure}" for server in down), "")


def _describe_busy(clients: Iterable[Client]) -> str:
    return "" if all(client.is_idle for client in clients) else "calls are not answered"


def is_client_name(name: str) -> bool:
    """Whether a client of some run may have this name."""
    names = (
        r"(clerk|collections|lua|plain|reader|redis|transactions|visitor)-\d"
        "|administrator|large-values|expiring|maxmemory"
    )
    return re.fullmatch(names, name) is not None


def _address(number: int) -> str:
    return f"server:{number}"
