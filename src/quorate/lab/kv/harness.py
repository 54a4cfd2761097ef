"""The harness of the lab 3 tests: starts, crashes and partitions servers, and creates clients.

Servers and clerks make RPCs through *ends*, the endpoints of the lab's network. A partition
disables only the ends between servers. The clerks' ends stay enabled, so a clerk can be stuck with
a leader that has no majority.
"""

from collections.abc import Iterable, Sequence
from itertools import count

import msgspec

from quorate.lab.environment.network import ClientEnd, LabServer, RpcService
from quorate.lab.environment.persister import Persister
from quorate.lab.environment.world import CheckFailedError, Lab, LabWorld
from quorate.lab.kv.clerk import LabClerk, make_clerk
from quorate.lab.kv.clients import ClientHistory, KvClient, RecordedClerk, RecordedPlainClient
from quorate.lab.kv.server import KvServer, start_kv_server
from quorate.lab.kv.setups import CLERK, Setup
from quorate.replica.settings import NEVER, SessionLimits
from quorate.simulator.machines.tasks import Future


class _Member(msgspec.Struct, eq=False):
    """One server of the cluster across its restarts."""

    persister: Persister | None = None
    ends: tuple[str, ...] = ()
    """The names of this server's ends, one for each server that it can call."""
    server: KvServer | None = None
    """The running server, or None while it is shut down."""


class _FollowerService(msgspec.Struct):
    """Passes the calls of clients to a server, unless it leads."""

    server: KvServer

    def handle(self, method: str, arguments: bytes) -> Future[bytes]:
        if not self.server.get_state().is_leader:
            return self.server.handle(method, arguments)
        failed: Future[bytes] = Future()
        failed.set(b"")
        return failed


class KvCluster:
    """Several servers, the network between them, and the ends of their clients."""

    def __init__(
        self,
        world: LabWorld,
        servers: int,
        *,
        unreliable: bool,
        max_raft_state: int,
        setup: Setup,
        session_limits: SessionLimits | None,
    ) -> None:
        self.size = servers
        self._world = world
        self._network = world.network
        self._max_raft_state = max_raft_state
        self._setup = setup
        self._session_limits = session_limits
        self._end_numbers = count(1)
        self._members = [_Member() for _ in self.all]
        for server in self.all:
            self.start(server)
        self.connect_all()
        self._network.reliable = not unreliable

    @property
    def all(self) -> range:
        """The numbers of all servers."""
        return range(self.size)

    # ------------------------------------------------------------------ starting and stopping

    def start(self, server: int) -> None:
        """Starts a server from its saved state, without connecting it to the others."""
        member = self._members[server]
        member.persister = Persister() if member.persister is None else member.persister.copy()
        member.ends, ends = self.new_ends()
        member.server = start_kv_server(
            ends,
            server,
            member.persister,
            self._max_raft_state,
            tasks=self._world.tasks,
            rng=self._world.new_rng(),
            costs=self._world.costs,
            settings=self._setup.raft,
            snapshots=self._setup.snapshots,
            session_limits=self._session_limits,
        )
        services: dict[str, RpcService] = {"KVServer": member.server, "Raft": member.server.peers}
        if self._setup.only_followers:
            services["KVServer"] = _FollowerService(member.server)
        self._network.add_server(server, LabServer(services))

    def shut_down(self, server: int) -> None:
        """Stops a server, which loses any unsaved state."""
        member = self._members[server]
        assert member.persister is not None
        assert member.server is not None
        self.disconnect(server, self.all)
        self._network.delete_server(server)
        member.persister = member.persister.copy()
        member.server.kill()
        member.server = None

    # ------------------------------------------------------------------ connections

    def connect(self, server: int, others: Iterable[int]) -> None:
        """Connects a server with others, in both directions."""
        self._enable(server, others, enabled=True)

    def disconnect(self, server: int, others: Iterable[int]) -> None:
        """Disconnects a server from others, in both directions."""
        self._enable(server, others, enabled=False)

    def connect_all(self) -> None:
        for server in self.all:
            self.connect(server, self.all)

    def partition(self, side: Sequence[int], other: Sequence[int]) -> None:
        """Connects the servers of each side, and disconnects the two sides."""
        for here, there in ((side, other), (other, side)):
            for server in here:
                self.disconnect(server, there)
                self.connect(server, here)

    def connect_one_way(self, caller: int, called: int) -> None:
        """Lets one server call another and get its replies, but not the reverse."""
        self._network.enable(self._members[caller].ends[called], True)

    def make_partition(self) -> tuple[list[int], list[int]]:
        """Returns a majority and a minority. The leader (or else server 0) is in the minority."""
        leader = self.leader() or 0
        others = [server for server in self.all if server != leader]
        majority = self.size - self.size // 2
        return others[:majority], [*others[majority:], leader]

    def leader(self) -> int | None:
        """Returns the first server that considers itself the leader."""
        for server, member in enumerate(self._members):
            if member.server is not None and member.server.get_state().is_leader:
                return server
        return None

    def _enable(self, server: int, others: Iterable[int], *, enabled: bool) -> None:
        for other in others:
            for caller, called in ((server, other), (other, server)):
                ends = self._members[caller].ends
                if ends:
                    self._network.enable(ends[called], enabled)

    # ------------------------------------------------------------------ client ends

    def new_ends(self) -> tuple[tuple[str, ...], list[ClientEnd]]:
        """Makes a disabled end to each server; returns their names, and the ends."""
        names = tuple(f"end {next(self._end_numbers)}" for _ in self.all)
        ends: list[ClientEnd] = []
        for server, name in enumerate(names):
            ends.append(self._network.make_end(name))
            self._network.connect(name, server)
        return names, ends

    def enable(self, names: tuple[str, ...], servers: Iterable[int]) -> None:
        """Enables the ends to `servers`. `names` must come from one call of `new_ends`."""
        for server in servers:
            self._network.enable(names[server], True)

    # ------------------------------------------------------------------ measurements

    def received(self, server: int, message: str) -> int:
        """Returns how many requests of this kind a server got from others since its start."""
        running = self._members[server].server
        assert running is not None
        return running.peers.received[message]

    def raft_state_size(self) -> int:
        """Returns the size of the largest Raft state that a server has saved."""
        return max(persister.raft_state_size for persister in self._persisters)

    def snapshot_size(self) -> int:
        """Returns the size of the largest snapshot that a server has saved."""
        return max(persister.snapshot_size for persister in self._persisters)

    def replicated_state_size(self) -> int:
        """Returns the size of the largest snapshot that a running server could take now."""
        servers = [member.server for member in self._members if member.server is not None]
        return max(sum(map(len, server.node.state.snapshot())) for server in servers)

    @property
    def _persisters(self) -> list[Persister]:
        return [member.persister for member in self._members if member.persister is not None]


class KvTest:
    """A key/value test: a cluster, its clients and their history.

    Args:
        max_raft_state: the limit of each server's Raft state, in bytes; `NEVER` for no snapshots.
        session_limits: the limits of the session tables; production's by default.
    """

    def __init__(
        self,
        world: LabWorld,
        servers: int,
        setup: Setup = CLERK,
        *,
        unreliable: bool = False,
        max_raft_state: int = NEVER,
        session_limits: SessionLimits | None = None,
    ) -> None:
        if world.takes_snapshots:
            max_raft_state = 1
        self.world = world
        self.setup = setup
        self.max_raft_state = max_raft_state
        self.cluster = KvCluster(
            world,
            servers,
            unreliable=unreliable,
            max_raft_state=max_raft_state,
            setup=setup,
            session_limits=session_limits,
        )
        self._history = ClientHistory()
        self._client_numbers = count()
        self._finished_before = 0
        world.histories.append(self._history.operations)

    def begin(self, title: str) -> None:
        """Prints the title of a part of the test, and starts to count operations."""
        self._finished_before = self._history.finished
        self.world.begin(title)

    def end(self) -> None:
        """Prints the result line of the part."""
        operations = self._history.finished - self._finished_before
        self.world.end(Lab.KEY_VALUE, servers=self.cluster.size, operations=operations)

    # ------------------------------------------------------------------ clients

    def new_clerk(self, servers: Iterable[int] | None = None) -> LabClerk:
        """Creates an unrecorded, uncounted clerk that can reach `servers` (by default, all)."""
        return self.new_clerk_and_ends(servers)[0]

    def new_clerk_and_ends(
        self, servers: Iterable[int] | None = None
    ) -> tuple[LabClerk, tuple[str, ...]]:
        """Makes a clerk as `new_clerk` does; also returns the names of its ends to each server."""
        world, settings = self.world, self.setup.clerk
        assert settings is not None, "this setup has plain clients"
        names, ends = self.cluster.new_ends()
        world.rng.shuffle(ends)
        clerk = make_clerk(ends, tasks=world.tasks, rng=world.new_rng(), settings=settings)
        self.cluster.enable(names, self.cluster.all if servers is None else servers)
        return clerk, names

    def recorded(self, clerk: LabClerk) -> KvClient:
        """Makes a client that uses this clerk, and whose operations are recorded."""
        return RecordedClerk(clerk, self.world.tasks, self._history, next(self._client_numbers))

    def new_client(self, servers: Iterable[int] | None = None) -> KvClient:
        """Creates a recorded client that can reach `servers` (by default, all)."""
        if self.setup.clerk is not None:
            return self.recorded(self.new_clerk(servers))
        names, ends = self.cluster.new_ends()
        self.cluster.enable(names, self.cluster.all if servers is None else servers)
        return RecordedPlainClient(
            ends,
            self.world.new_rng(),
            self.world.tasks,
            self._history,
            next(self._client_numbers),
        )

    async def expect(self, client: KvClient, key: str, wanted: str) -> None:
        """Fails unless the key has this value."""
        value = await client.get(key)
        if value != wanted:
            raise CheckFailedError(f"Get({key}): expected:\n{wanted}\nreceived:\n{value}")

    def is_certain(self, key: str) -> bool:
        """Whether the outcome of each write to the key is known. With clerks it always is."""
        return key not in self._history.uncertain_keys
