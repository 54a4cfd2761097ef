"""Simulates a cluster bootstrap in which members start late, are partitioned, crash or lose disks.

Each server always starts with the bootstrap command. So a server that loses its disk tries to
bootstrap the cluster again. Any number of disks may be lost. In some runs, a majority has already
agreed to a bootstrap without the other servers, as release 0.7.0 allowed.

Faults happen at random times, and also when a server agrees to a bootstrap, becomes leader, or
receives its first entry. In some runs, a minority receives no entry until the other servers have
committed one and then failed.

After each event, each cluster identity must have a single history. A second bootstrap is allowed
only if at least half of the disks were lost. Even then, the two histories must never mix. After the
faults end, a leader must commit an entry, unless too few disks have survived.
"""

import random
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial

import msgspec

from quorate.codec.origin import new_origin
from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry
from quorate.raft.server_state import ServerState
from quorate.simulator.cluster import SECOND_US, SimulatedCluster
from quorate.simulator.machines.network import Link, links_between
from quorate.simulator.machines.server import Hardware, SimulatedServer
from quorate.simulator.run_loop import RunLoop
from quorate.simulator.settings import (
    PERFECT,
    RunOptions,
    draw_network_faults,
    draw_server_settings,
    fork,
)
from quorate.simulator.violations import InvariantError, LivenessError
from quorate.storage.identity import load_identity, save_identity

_SIZES = (2, 3, 3, 3, 3, 4, 5, 5)
_SEEDS_OF_A_RUN = 1_000_000
_FAULTS_US = 6_000_000
_STEP_US = 250_000


def simulate_foundings(seed: int, count: int) -> Counter[str]:
    """Simulates `count` bootstraps for a run; returns how often each event happened."""
    worlds = (FoundingWorld(seed * _SEEDS_OF_A_RUN + number) for number in range(count))
    happened = sum((world.run() for world in worlds), Counter[str]())
    return Counter({f"foundings: {name}": times for name, times in happened.items()})


def agree_in_advance(servers: Sequence[SimulatedServer]) -> None:
    """Stores an origin that lists only these servers on their disks, before they start."""
    origin = new_origin({server.id: server.disk.data_id for server in servers})
    for disk in (server.disk.files for server in servers):
        save_identity(disk, msgspec.structs.replace(load_identity(disk), origin=origin))


class FoundingWorld(RunLoop):
    """The initial members of one cluster, and the faults during their bootstrap."""

    _poll_us = _STEP_US

    def __init__(self, seed: int) -> None:
        self._rng = rng = random.Random(f"founding {seed}")
        network_rng, faults = fork(rng), draw_network_faults(rng)
        settings = draw_server_settings(rng, RunOptions(seed=seed))
        size = rng.choice(_SIZES)
        cluster = SimulatedCluster(
            size,
            rng=network_rng,
            settings=settings,
            network=faults,
            handshakes=True,
            draw_hardware=lambda _: Hardware(clock_start_us=rng.randrange(10**9), rng=fork(rng)),
        )
        super().__init__(cluster, _FAULTS_US)
        self._network = cluster.network
        self._servers = cluster.in_use
        self._history = _OneHistory(self._servers)
        self._losses_left = rng.choice((0, 1, 1, 1, 2, size, 2 * size))
        self._ambush_share = rng.choice((0.0, 0.2, 0.5))
        self._longest_pause_us = rng.choice((300_000, 1_000_000, 2_000_000))
        self._longest_outage_us = rng.choice((300_000, 2_000_000, _FAULTS_US))
        left_out = rng.choice((0, 0, (size - 1) // 2))
        self._left_out = rng.sample(self._servers, left_out)
        self._cuts_at_first_answer = rng.random() < 0.5
        self._stages: dict[NodeId, tuple[object, ...]] = {}
        self._heals = 0
        self._happened: Counter[str] = Counter()

    def run(self) -> Counter[str]:
        """Simulates the bootstrap; returns how often each event happened.

        Raises:
            AssertionError: a guarantee was violated; the message says which.
        """
        self._run_phases()
        self._happened["second histories, kept apart"] += self._history.count > 1
        return self._happened

    def _begin(self) -> None:
        rng, scheduler = self._rng, self._scheduler
        if rng.random() < 0.25:
            agree_in_advance(rng.sample(self._servers, len(self._servers) // 2 + 1))
            self._happened["begun by a majority"] += 1
        for server in self._servers:
            delay_us = rng.choice((0, 0, 0, self._draw_outage()))
            scheduler.after(delay_us, partial(self._start, server))
        for _ in range(rng.randrange(3)):
            rng.choice((self._isolate, self._cut_pair))(rng.choice(self._servers))
        for server in self._left_out:  # it hears of one random server only through the others
            self._network.cut(
                links_between({server.id}, {rng.choice(self._servers).id} - {server.id})
            )
        self._schedule_fault()

    def _check_event(self) -> None:
        for server in self._servers:
            if server.has_acted:
                server.has_acted = False
                self._history.check(server)
                self._ambush(server)

    # ------------------------------------------------------------------ faults

    def _draw_outage(self) -> int:
        return 1 + self._rng.randrange(self._longest_outage_us)

    def _schedule_fault(self) -> None:
        def inject() -> None:
            self._strike(self._rng.choice(self._servers))
            self._schedule_fault()

        if self._has_faults:
            self._scheduler.after(self._rng.randrange(self._longest_pause_us), inject)

    def _ambush(self, server: SimulatedServer) -> None:
        """May inject a fault when a server reaches the next stage of the bootstrap."""
        if server.node is None:
            return
        raft, founding = server.node.raft, server.node.founding
        has_answer = len(founding.silent_members(server.clock.now)) < len(self._servers) - 1
        stage = (
            self._cuts_at_first_answer and server in self._left_out and has_answer,
            founding.origin.identity,
            founding.has_data,
            raft.is_leader,
            raft.commit_index > 0,
        )
        if self._stages.setdefault(server.id, stage) != stage:
            self._stages[server.id] = stage
            if server in self._left_out:
                self._network.cut(self._cluster.links_of(server))
            elif self._left_out and raft.commit_index:
                self._favour_left_out()
            if self._rng.random() < self._ambush_share:
                victim = self._rng.choice((server, self._rng.choice(self._servers)))
                self._scheduler.after(self._rng.randrange(2_000), partial(self._strike, victim))

    def _favour_left_out(self) -> None:
        """Reconnects the left-out servers to empty servers while those with data are down."""
        others = [server for server in self._servers if server not in self._left_out]
        self._left_out = []
        self._rng.shuffle(others)
        self._heal()
        self._lose_disk(others[0])
        for server in others[1:]:  # until the faults end
            server.kill(power=self._rng.random() < 0.5)

    def _strike(self, server: SimulatedServer) -> None:
        kinds: list[Callable[[SimulatedServer], None]]
        kinds = [self._crash, self._pause, self._isolate, self._cut_pair, self._lose_disk]
        if self._has_faults:
            self._rng.choice(kinds)(server)

    def _start(self, server: SimulatedServer) -> None:
        if not server.is_up:
            server.start()

    def _crash(self, server: SimulatedServer) -> None:
        server.kill(power=self._rng.random() < 0.5)
        self._scheduler.after(self._draw_outage(), partial(self._start, server))

    def _pause(self, server: SimulatedServer) -> None:
        server.pause(self._draw_outage())

    def _isolate(self, server: SimulatedServer) -> None:
        self._cut(self._cluster.links_of(server))
        self._happened["members cut off"] += 1

    def _cut_pair(self, server: SimulatedServer) -> None:
        other = self._rng.choice([each for each in self._servers if each is not server])
        self._cut(links_between({server.id}, {other.id}))

    def _cut(self, links: list[Link]) -> None:
        heals = self._heals

        def restore() -> None:
            if self._heals == heals:
                self._network.restore(links)

        self._network.cut(links)
        self._scheduler.after(self._draw_outage(), restore)

    def _heal(self) -> None:
        self._network.heal()
        self._heals += 1

    def _lose_disk(self, server: SimulatedServer) -> None:
        """Empties a disk; often another server fails too, as in a power failure."""
        if not self._losses_left:
            return
        self._losses_left -= 1
        is_empty = server.node is not None and not server.node.founding.has_data
        self._happened["disks lost before the first entry" if is_empty else "disks lost"] += 1
        self._history.disk_lost(server.id)
        server.lose_disk(founds_again=True)
        self._scheduler.after(self._rng.randrange(_STEP_US), partial(self._start, server))
        if self._rng.random() < 0.5:
            self._crash(self._rng.choice(self._servers))

    # ------------------------------------------------------------------ after the faults

    def _recover(self) -> None:
        self._left_out = []
        self._heal()
        self._network.faults = PERFECT
        for server in self._servers:
            self._start(server)
        self._run_for(4 * _STEP_US)  # entries in flight may change the result of `_can_elect`
        self._wait_for(self._describe_problem)
        self._happened["left for an operator"] += not self._has_committed()

    def _describe_problem(self) -> str:
        return "" if self._has_committed() or not self._can_elect() else "no cluster is founded"

    def _timeout_error(self, problem: str, waited_us: int) -> LivenessError:
        return LivenessError(f"{problem} {waited_us // SECOND_US} s after the faults ended")

    def _has_committed(self) -> bool:
        return any(leader.raft.has_committed_in_term for leader in self._cluster.leaders)

    def _can_elect(self) -> bool:
        """Whether a leader can still be elected.

        That requires all disks to be empty, or a majority of servers that hold data from the same
        bootstrap or are listed in it with their current disks.
        """
        nodes = {server: server.node for server in self._servers if server.node is not None}
        holders = {
            server: node.founding.origin for server, node in nodes.items() if node.founding.has_data
        }
        for origin in holders.values():
            able = [
                server
                for server in self._servers
                if holders.get(server, origin) == origin
                and (
                    origin.founders.get(server.id) == server.disk.data_id
                    or (server in holders and not self._history.has_lost_disk(server.id))
                )
            ]
            if len(able) > len(self._servers) // 2:
                return True
        return not holders


class _OneHistory:
    """Checks that each cluster identity has a single history, across restarts and lost disks."""

    def __init__(self, servers: Sequence[SimulatedServer]) -> None:
        self._servers = servers
        self._lost: set[NodeId] = set()
        self._identities: dict[str, str] = {}  # by data id, once an entry has reached that disk
        self._leaders: dict[tuple[str, int], str] = {}
        self._entries: dict[tuple[str, int, int], Entry] = {}
        self._committed: dict[str, dict[int, Entry]] = {}

    @property
    def count(self) -> int:
        """The number of bootstraps that have committed an entry."""
        return len(self._committed)

    def disk_lost(self, node: NodeId) -> None:
        self._lost.add(node)

    def has_lost_disk(self, node: NodeId) -> bool:
        return node in self._lost

    def check(self, server: SimulatedServer) -> None:
        """Raises `InvariantError` if a server's state contradicts what was seen before."""
        node = server.node
        if node is None or not node.founding.has_data:
            return
        raft, identity, data_id = node.raft, node.founding.origin.identity, server.disk.data_id
        if not identity:
            raise InvariantError(f"one history: node {server.id} has entries, but no identity")
        if raft.durable_index and self._identities.setdefault(data_id, identity) != identity:
            raise InvariantError(f"one history: the data of node {server.id} have a new identity")
        if raft.is_leader:
            leader = self._leaders.setdefault((identity, raft.current_term), data_id)
            if leader != data_id:
                raise InvariantError(
                    f"one history: {leader} and {data_id} both lead term {raft.current_term}"
                )
        self._check_log(raft, identity)

    def _check_log(self, raft: ServerState, identity: str) -> None:
        for index in range(raft.log_start.index + 1, raft.last_index + 1):
            entry = raft.entry_at(index)
            key = (identity, index, entry.term)
            if key not in self._entries and not raft.is_leader:
                self._check_has_leader(raft.me, identity, entry)
            is_spliced = self._entries.setdefault(key, entry) != entry
            if index <= raft.commit_index:
                self._check_is_allowed(identity)
                is_spliced |= self._committed[identity].setdefault(index, entry) != entry
            if is_spliced:
                raise InvariantError(f"one history: node {raft.me} has another entry {index}")

    def _check_has_leader(self, node: NodeId, identity: str, entry: Entry) -> None:
        if (identity, entry.term) not in self._leaders:
            raise InvariantError(
                f"one history: node {node} has entry {entry.index} of term {entry.term}, but its "
                "founding had no leader in that term"
            )

    def _check_is_allowed(self, identity: str) -> None:
        self._committed.setdefault(identity, {})
        if self.count > 1 and len(self._lost) <= (len(self._servers) - 1) // 2:
            raise InvariantError(
                f"one history: a second cluster has begun, with {len(self._lost)} of "
                f"{len(self._servers)} disks lost"
            )
