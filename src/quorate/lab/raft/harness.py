"""The harness of the lab 2 tests: starts, crashes and partitions Raft servers, and checks them.

The course calls this harness `config`. The checks use the course's waits, limits and messages.
"""

from collections.abc import Sequence

import msgspec

from quorate.lab.environment.network import LabServer
from quorate.lab.environment.persister import Persister
from quorate.lab.environment.world import SECOND_US, CheckFailedError, Lab, LabWorld
from quorate.lab.raft.server import ApplyCommand, ApplySnapshot, Command, RaftServer, StartResult
from quorate.raft.settings import Settings

ONE_LIMIT_US = 10 * SECOND_US
"""How long `one` keeps starting new attempts."""
ATTEMPT_US = 2 * SECOND_US
"""How long `one` waits for a command after a leader has accepted it."""
WAIT_POLLS = 30
LONGEST_POLL_MS = 1280

SNAPSHOT_INTERVAL = 10
"""Commands between two snapshots, in tests whose servers take snapshots."""

TERM_CHANGED = object()
"""The result of `wait` if the term has ended meanwhile."""


class _Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """The content of a snapshot: all commands that the server has applied."""

    last_index: int
    commands: list[Command]


_encode_snapshot = msgspec.msgpack.Encoder().encode
_decode_snapshot = msgspec.msgpack.Decoder(_Snapshot).decode


class RaftHarness:
    """A cluster, and everything that its servers have applied."""

    def __init__(
        self,
        world: LabWorld,
        servers: int,
        settings: Settings,
        *,
        reliable: bool = True,
    ) -> None:
        self.servers = servers
        self.rafts: list[RaftServer | None] = [None] * servers
        """The running servers, with None for each crashed server."""
        self.connected = [False] * servers
        """Whether the course's checks consider each server connected."""
        self.persisters = [Persister() for _ in range(servers)]
        self._world = world
        self._network = world.network
        self._settings = settings
        self._starts = [0] * servers
        # The commands that each server has applied, by index, including those before a crash.
        self._logs: list[dict[int, Command]] = [{} for _ in range(servers)]
        self._highest_index = 0
        self._highest_before = 0
        self._network.reliable = reliable
        self._network.long_delays = True
        for server in range(servers):
            self.start(server)
        for server in range(servers):
            self.connect(server)

    # ------------------------------------------------------------------ test output

    def begin(self, title: str) -> None:
        """Prints the title, and starts to count entries."""
        self._highest_before = self._highest_index
        self._world.begin(title)

    def end(self) -> None:
        """Prints the result line."""
        committed = self._highest_index - self._highest_before
        self._world.end(Lab.RAFT, servers=self.servers, operations=committed)

    # ------------------------------------------------------------------ crashes and connections

    def crash(self, server: int) -> None:
        """Stops a server, which loses any unsaved state."""
        self.disconnect(server)
        self._network.delete_server(server)
        self.persisters[server] = self.persisters[server].copy()
        raft = self.rafts[server]
        if raft is not None:
            raft.kill()
            self.rafts[server] = None

    def start(self, server: int) -> None:
        """Starts a disconnected server from its saved state, crashing it first if it is running."""
        self.crash(server)
        self._starts[server] += 1
        ends = []
        for other in range(self.servers):
            name = self._end_name(server, other)
            ends.append(self._network.make_end(name))
            self._network.connect(name, other)
        raft = self.rafts[server] = RaftServer(
            self._world.tasks,
            ends,
            server,
            self.persisters[server],
            settings=self._settings,
            rng=self._world.new_rng(),
            costs=self._world.costs,
        )
        self._world.tasks.spawn(self._read_applied(server, raft))
        self._network.add_server(server, LabServer({"Raft": raft}))

    def connect(self, server: int) -> None:
        """Connects a server with all connected servers."""
        self.connected[server] = True
        self._enable(server, enabled=True)

    def disconnect(self, server: int) -> None:
        self.connected[server] = False
        self._enable(server, enabled=False)

    def _enable(self, server: int, *, enabled: bool) -> None:
        for other in range(self.servers):
            if enabled and not self.connected[other]:
                continue
            for sender, receiver in ((server, other), (other, server)):
                if self._starts[sender]:
                    self._network.enable(self._end_name(sender, receiver), enabled)

    def partition(self, *groups: Sequence[int]) -> None:
        """Connects the servers of each group with each other, and disconnects all others."""
        for server in range(self.servers):
            self.disconnect(server)
        for group in groups:
            for sender in group:
                self.connected[sender] = True
                for receiver in group:
                    self._network.enable(self._end_name(sender, receiver), enabled=True)

    def connect_one_way(self, caller: int, called: int) -> None:
        """Lets one server call another and get its replies, but not the reverse."""
        self._network.enable(self._end_name(caller, called), enabled=True)

    def _end_name(self, sender: int, receiver: int) -> tuple[int, int, int]:
        return sender, self._starts[sender], receiver

    def running(self, server: int) -> RaftServer:
        """Returns a server that must be running."""
        raft = self.rafts[server]
        assert raft is not None, f"server {server} has crashed"
        return raft

    def start_command(self, server: int, command: Command) -> StartResult:
        return self.running(server).start(command)

    # ------------------------------------------------------------------ applied commands

    async def _read_applied(self, server: int, raft: RaftServer) -> None:
        last_index = 0
        while True:
            match await raft.apply_channel.take():
                case ApplyCommand(command, index):
                    if index != last_index + 1:
                        raise CheckFailedError(
                            f"apply error: server {server} apply out of order {index}"
                        )
                    self._applied(server, index, command)
                    if self._world.takes_snapshots and (index + 1) % SNAPSHOT_INTERVAL == 0:
                        raft.snapshot(index, self._snapshot_of(server, index))
                    last_index = index
                case ApplySnapshot(snapshot, _, index):
                    last_index = self._install(server, snapshot)
                    if last_index != index:
                        raise CheckFailedError(f"server {server} snapshot doesn't match {index}")

    def _snapshot_of(self, server: int, index: int) -> bytes:
        log = self._logs[server]
        return _encode_snapshot(_Snapshot(index, [log[each] for each in range(1, index + 1)]))

    def _install(self, server: int, data: bytes) -> int:
        """Replaces a server's commands by those of a snapshot; returns the last index in it."""
        snapshot = _decode_snapshot(data)
        self._logs[server] = dict(enumerate(snapshot.commands, 1))
        return snapshot.last_index

    def _applied(self, server: int, index: int, command: Command) -> None:
        for other, log in enumerate(self._logs):
            if index in log and log[index] != command:
                raise CheckFailedError(
                    f"apply error: commit index={index} server={server} {command} "
                    f"!= server={other} {log[index]}"
                )
        self._logs[server][index] = command
        self._highest_index = max(self._highest_index, index)

    def committed(self, index: int) -> tuple[int, Command | None]:
        """Returns how many servers have applied an index, crashed ones included, and the command.

        The course's `nCommitted`.
        """
        count, command = 0, None
        for log in self._logs:
            if index in log:
                if count and log[index] != command:
                    raise CheckFailedError(
                        f"committed values do not match: index {index}, {command}, {log[index]}"
                    )
                count, command = count + 1, log[index]
        return count, command

    # ------------------------------------------------------------------ the course's checks

    async def check_one_leader(self) -> int:
        """Waits for a leader, and returns the leader with the highest term."""
        for _ in range(10):
            await self._world.sleep(450 + self._world.rng.randrange(100))
            leaders: dict[int, list[int]] = {}
            for server, raft in enumerate(self.rafts):
                if self.connected[server] and raft is not None:
                    state = raft.get_state()
                    if state.is_leader:
                        leaders.setdefault(state.term, []).append(server)
            for term, claimants in leaders.items():
                if len(claimants) > 1:
                    raise CheckFailedError(f"term {term} has {len(claimants)} (>1) leaders")
            if leaders:
                return leaders[max(leaders)][0]
        raise CheckFailedError("expected one leader, got none")

    def check_terms(self) -> int:
        """Returns the term of the connected servers, which must agree."""
        terms = {
            raft.get_state().term
            for server, raft in enumerate(self.rafts)
            if self.connected[server] and raft is not None
        }
        if len(terms) > 1:
            raise CheckFailedError("servers disagree on term")
        return terms.pop()

    def check_no_leader(self) -> None:
        """Fails if a connected server considers itself the leader."""
        for server, raft in enumerate(self.rafts):
            if self.connected[server] and raft is not None and raft.get_state().is_leader:
                raise CheckFailedError(f"expected no leader, but {server} claims to be leader")

    async def wait(
        self, index: int, servers: int, start_term: int | None = None
    ) -> Command | object:
        """Waits until enough servers have applied an index; returns the command.

        Args:
            start_term: if given, returns `TERM_CHANGED` when a server has a newer term.
        """
        poll_ms = 10
        for _ in range(WAIT_POLLS):
            if self.committed(index)[0] >= servers:
                break
            await self._world.sleep(poll_ms)
            poll_ms = min(2 * poll_ms, LONGEST_POLL_MS)
            if start_term is not None and self.highest_term() > start_term:
                return TERM_CHANGED
        count, command = self.committed(index)
        if count < servers:
            raise CheckFailedError(f"only {count} decided for index {index}; wanted {servers}")
        return command

    def highest_term(self) -> int:
        """Returns the highest term of a running server."""
        return max(raft.get_state().term for raft in self.rafts if raft is not None)

    async def one(self, command: Command, expected: int, *, retry: bool = False) -> int:
        """Commits one command, and returns its index.

        Args:
            command: unique in the test.
            expected: how many servers must apply it.
            retry: whether to submit it again if it was not committed within 2 s.
        """
        tasks = self._world.tasks
        begun = tasks.now
        last = 0
        while tasks.now - begun < ONE_LIMIT_US:
            last, index = self._offer(command, last)
            if index is None:
                await self._world.sleep(50)
                continue
            attempt = tasks.now
            while tasks.now - attempt < ATTEMPT_US:
                count, delivered = self.committed(index)
                if count >= expected and count > 0 and delivered == command:
                    return index
                await self._world.sleep(20)
            if not retry:
                break
        raise CheckFailedError(f"one({_shown(command)}) failed to reach agreement")

    def _offer(self, command: Command, last: int) -> tuple[int, int | None]:
        """Tries each server, starting after `last`, until one accepts the command.

        Returns:
            The last server tried, and the command's index. The index is None if there is no leader.
        """
        for _ in range(self.servers):
            last = (last + 1) % self.servers
            raft = self.rafts[last]
            if raft is not None and self.connected[last]:
                result = raft.start(command)
                if result.is_leader:
                    return last, result.index
        return last, None

    def calls_to_all(self) -> int:
        """Returns how many requests the running servers have received since their start."""
        return sum(self._network.count(server) for server in range(self.servers))

    @property
    def total_bytes(self) -> int:
        return self._network.total_bytes

    @property
    def largest_state_size(self) -> int:
        """The size in bytes of the largest saved Raft state, like the course's `LogSize`."""
        return max(persister.raft_state_size for persister in self.persisters)


def random_command(world: LabWorld) -> int:
    """Returns a number that is large enough to be unique."""
    return world.rng.getrandbits(62)


def _shown(command: Command) -> str:
    text = str(command)
    return text if len(text) <= 40 else f"{text[:40]}..."
