"""The clients of a random run: which of them work, and the checks of their replies."""

import random
import re
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial

from quorate.client.core.pipelines.known_cluster import KnownCluster
from quorate.client.core.settings import ClerkSettings
from quorate.kv.query import read
from quorate.node.node import Node
from quorate.testing.checker.transactions import (
    Executed,
    NotSerializableError,
    check_transactions,
)
from quorate.testing.simulator.checks.history import History
from quorate.testing.simulator.checks.unix_time import UnixTimeCheck
from quorate.testing.simulator.checks.user_history import GUARDED_KEYS
from quorate.testing.simulator.cluster import SimulatedCluster
from quorate.testing.simulator.draws import (
    draw_client_settings,
)
from quorate.testing.simulator.errors import HistoryError
from quorate.testing.simulator.machines.server import SimulatedServer
from quorate.testing.simulator.machines.stream import Dial
from quorate.testing.simulator.run import RunOptions
from quorate.testing.simulator.settings import ClientSettings
from quorate.testing.simulator.workloads.admin_logins import AdminLogins
from quorate.testing.simulator.workloads.clients import (
    LARGE_VALUE_PAUSE_US,
    LARGEST_VALUE_BYTES,
    ClerkClient,
    Client,
    LargeValuesClient,
    PlainClient,
)
from quorate.testing.simulator.workloads.collection_scripts import CollectionScripts
from quorate.testing.simulator.workloads.coordination.backlog import MAX_JOBS, Backlog
from quorate.testing.simulator.workloads.coordination.mix import CoordinationMix
from quorate.testing.simulator.workloads.coordination.surroundings import CoordinationRun
from quorate.testing.simulator.workloads.expiring_client import CROWD, ExpiringClient
from quorate.testing.simulator.workloads.lua_clients import MEMORY_IN_KEYS, LuaClients
from quorate.testing.simulator.workloads.queues.calls import QueueRun
from quorate.testing.simulator.workloads.queues.mix import QueueMix
from quorate.testing.simulator.workloads.redis_client import (
    SimulatedRedisClient,
    refused_for_memory,
)
from quorate.testing.simulator.workloads.scripted_client import Script, ScriptedClient
from quorate.testing.simulator.workloads.transaction_client import (
    TRANSACTED_KEYS,
    TransactionClient,
)
from quorate.testing.simulator.workloads.user_scripts import UserScripts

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
