"""Implements each kind of simulated fault, and chooses its target servers and its duration.

Files are corrupted only in places where the server can detect it. The module `schedule` decides
when faults happen, and which kinds.
"""

import random
from collections.abc import Callable, Sequence
from functools import partial

from quorate.node.node import Node
from quorate.raft.configuration import NodeId
from quorate.raft.core import Raft
from quorate.simulator.client_drivers import Client
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.faults.ambushes import Inject, LeaderAmbush, SnapshotAmbush
from quorate.simulator.machines.network import Link, links_between
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.settings import LARGEST_VALUE_BYTES

_OVERRUN_US = 15_000_000
"""How long a pause or a disk stall may outlast the fault phase: half of the time for healing."""
_OFFER_PERIOD_US = 1_500_000
_MAX_STEP_NS = 1_000_000
"""The time between two steps of work that `slow_processors` assumes for an idle cluster."""
_STARVATION_US = 4_000_000
"""The base duration of the faults that cause lag: a command timeout and many election timeouts."""
_STARVING_BYTES_PER_S = (2_000, 10_000, 50_000)

Notify = Callable[[str, Sequence[NodeId], int | None], None]
"""A callback that receives an event's name, the affected servers, and its end time if any."""


def ignore(_event: str, _nodes: Sequence[NodeId], _until: int | None) -> None:
    """A `Notify` that does nothing."""


class FaultKinds:
    """Provides one public method per kind of fault, which returns whether it had any effect.

    The method names are the fault names that `quorate swarm --without` accepts.

    Args:
        can_spare: returns whether the cluster can survive the loss of a server's data.
        longest_outage_us: the longest normal duration of a fault.
        outage_us: the duration of `end_all_leadership`.
        seed: determines targets and durations. Each kind has its own random number generator, so
            the number of faults of one kind does not affect the other kinds.
    """

    def __init__(
        self,
        cluster: SimulatedCluster,
        clients: Sequence[Client],
        *,
        can_spare: Callable[[SimulatedServer], bool],
        longest_outage_us: int,
        outage_us: int,
        seed: int,
        notify: Notify,
    ) -> None:
        self.ambushes: list[LeaderAmbush | SnapshotAmbush] = []
        """The ambushes that still wait for their trigger; check them after each event."""
        self.power_returns_at = 0
        """No server may start before this virtual time."""
        self.phase_ends_at = 0
        """The virtual time at which the fault phase ends."""
        self._scheduler = cluster.scheduler
        self._network = cluster.network
        self._servers = cluster.in_use
        self._clients = clients
        self._can_spare = can_spare
        self._election_timeout_us = cluster.settings.node.raft.election_timeout_us
        self._longest_outage_us = longest_outage_us
        self._outage_us = outage_us
        self._seed = seed
        self._rngs: dict[str, random.Random] = {}
        self._rng = random.Random(seed)
        self._notify = notify
        self._is_over = False

    def inject(self, kind: Kind) -> bool:
        """Injects a fault of a kind; returns whether it had any effect."""
        name = name_of(kind)
        if name not in self._rngs:
            self._rngs[name] = random.Random(f"{name} of {self._seed}")
        self._rng = self._rngs[name]
        return kind(self)

    def end(self) -> None:
        """Stops the recurring faults: ambushes and flapping links."""
        self._is_over = True
        self.ambushes.clear()

    def _draw_outage(self) -> int:
        return 1 + self._rng.randrange(self._longest_outage_us)

    def _limit_overrun(self, duration_us: int) -> int:
        """Shortens a fault that cannot be repaired, so that the cluster has time to heal."""
        return min(duration_us, self.phase_ends_at + _OVERRUN_US - self._scheduler.now)

    def _draw_server(self) -> SimulatedServer:
        # Leaders are chosen more often, because their faults have more consequences.
        leaders = self._leaders()
        return self._rng.choice(leaders if leaders and self._rng.random() < 0.4 else self._servers)

    def _leaders(self) -> list[SimulatedServer]:
        return [s for s in self._servers if s.node is not None and s.node.raft.is_leader]

    def _report(self, fault: str, *servers: SimulatedServer, lasts_us: int | None = None) -> None:
        until = None if lasts_us is None else self._scheduler.now + lasts_us
        self._notify(fault, [server.id for server in servers], until)

    # ------------------------------------------------------------------ processes and machines

    def kill(self) -> bool:
        """Kills a process without cutting the machine's power."""
        return self._kill(self._draw_server(), power=False)

    def _kill(self, server: SimulatedServer, *, power: bool) -> bool:
        if not server.is_up:
            return False
        self._report("without power" if power else "killed", server)
        server.kill(power=power)
        return True

    def kill_everywhere(self) -> bool:
        killed = [self._kill(server, power=False) for server in self._servers]
        return any(killed)

    def lose_power(self) -> bool:
        return self._kill(self._draw_server(), power=True)

    def lose_power_everywhere(self) -> bool:
        killed = [self._kill(server, power=True) for server in self._servers]
        return any(killed)

    def end_all_leadership(self) -> bool:
        """Causes a leaderless outage: all servers lose power, or all links are cut."""
        if self._rng.random() < 0.5:
            self.power_returns_at = self._scheduler.now + self._outage_us
            return self.lose_power_everywhere()
        links = [(one.id, to.id) for one in self._servers for to in self._servers if one is not to]
        self._report("all cut off", *self._servers, lasts_us=self._outage_us)
        self._network.cut(links)
        self._scheduler.after(self._outage_us, partial(self._network.restore, links))
        return True

    def lose_power_within_a_step(self) -> bool:
        """Cuts the power at one of the next operations of a disk."""
        server = self._draw_server()
        self._report("power goes soon", server)
        server.disk.files.stop_after(self._rng.randrange(6))
        return server.is_up

    def lose_power_between_write_and_sync(self) -> bool:
        """Cuts the power between a write and its fsync, so that the write may be torn."""
        server = self._draw_server()
        self._report("power goes at a sync", server)
        server.disk.files.stop_at_sync(sectors=self._rng.randrange(4))
        return server.is_up

    def pause(self) -> bool:
        """Pauses a process for a while. Its clock keeps running."""
        duration = self._limit_overrun(self._draw_outage())
        server = self._draw_server()
        self._report("paused", server, lasts_us=duration)
        server.pause(duration)
        return server.is_up

    def suspend(self) -> bool:
        """Suspends and partitions a machine for long enough that a new leader can be elected.

        After the machine resumes, it runs for a while before the partition heals.
        """
        server = self._draw_server()
        duration = self._limit_overrun(2 * self._election_timeout_us + self._draw_outage())
        self._report("suspended", server, lasts_us=duration)
        server.suspend(duration)
        self._isolate([server], at_least_us=duration)
        return server.is_up

    def jump_clock(self) -> bool:
        server = self._draw_server()
        self._report("clock jumps", server)
        server.jump_ahead(self._draw_outage())
        return server.is_up

    # ------------------------------------------------------------------ the network

    def split(self) -> bool:
        """Partitions some servers from the others."""
        return self._isolate([server for server in self._servers if self._rng.random() < 0.5])

    def isolate_leader(self) -> bool:
        return self._isolate(self._leaders())

    def cut_one_way(self) -> bool:
        """Cuts the link from one server to another, in that direction only."""
        sender, to = self._draw_server(), self._rng.choice(self._servers)
        if sender is to:
            return False
        self._report("unheard", sender, to, lasts_us=self._cut([(sender.id, to.id)]))
        return True

    def flap(self) -> bool:
        """Cuts the links between two servers and restores them, several times."""
        one, other = self._draw_server(), self._rng.choice(self._servers)
        if one is other:
            return False
        period = 1 + self._rng.randrange(self._election_timeout_us)
        times = 2 + self._rng.randrange(10)
        self._report("link flaps", one, other, lasts_us=2 * period * times)
        self._flap(links_between({one.id}, {other.id}), period, times)
        return True

    def _flap(self, links: list[Link], period: int, times: int) -> None:
        if self._is_over:
            return
        self._network.cut(links)
        self._scheduler.after(period, partial(self._network.restore, links))
        if times > 1:
            self._scheduler.after(2 * period, partial(self._flap, links, period, times - 1))

    def slow_link(self) -> bool:
        """Delays everything that one server sends to another."""
        sender, to = self._draw_server(), self._rng.choice(self._servers)
        if sender is to:
            return False
        duration = self._draw_outage()
        links = [(sender.id, to.id)]
        self._report("slow link", sender, to, lasts_us=duration)
        self._network.slow_down(links, 1 + self._rng.randrange(self._election_timeout_us))
        self._scheduler.after(duration, partial(self._network.speed_up, links))
        return True

    def narrow_lines(self) -> bool:
        """Limits the outgoing bandwidth of one server or of all servers.

        At the lowest bandwidth, sending the largest value takes longer than an election timeout.
        """
        servers = self._servers if self._rng.random() < 0.5 else [self._draw_server()]
        links = [(one.id, to.id) for one in servers for to in self._servers if one is not to]
        duration = 4 * self._election_timeout_us + self._draw_outage()
        largest_us = self._rng.choice((4, 1, 0.2)) * self._election_timeout_us
        self._report("slow lines", *servers, lasts_us=duration)
        self._network.limit_speed(links, round(LARGEST_VALUE_BYTES * 1_000_000 / largest_us))
        self._scheduler.after(duration, partial(self._network.end_limit, links))
        return bool(links)

    def starve_follower(self) -> bool:
        """Makes the links to a follower too slow for the write load, for several seconds."""
        followers = [server for server in self._servers if server not in self._leaders()]
        if len(followers) < 2:  # the other servers would not form a majority
            return False
        server, network = self._rng.choice(followers), self._network
        links = [(other.id, server.id) for other in self._servers if other is not server]
        duration = _STARVATION_US + self._rng.randrange(5, 25) * self._election_timeout_us
        self._report("lagging line", server, lasts_us=duration)
        if self._rng.random() < 0.5:
            network.congest(links)
            self._scheduler.after(duration, partial(network.end_congestion, links))
        else:
            network.limit_speed(links, self._rng.choice(_STARVING_BYTES_PER_S))
            self._scheduler.after(duration, partial(network.end_limit, links))
        return True

    def slow_processors(self) -> bool:
        """Makes some servers apply entries more slowly than the clients write, for a while."""
        servers = self._rng.sample(
            self._servers, self._rng.choice((1, len(self._servers) // 2 + 1))
        )
        duration = self._limit_overrun(
            _STARVATION_US + self._rng.randrange(5, 25) * self._election_timeout_us
        )
        self._report("slow processor", *servers, lasts_us=duration)
        steps = max(
            (each.node.replica.history.steps for each in self._servers if each.node), default=0
        )
        usual_ns = min(1000 * self._scheduler.now // max(1, steps), _MAX_STEP_NS)
        for server in servers:
            server.set_speed(step_ns=self._rng.choice((2, 5)) * usual_ns)
            self._scheduler.after(duration, partial(server.set_speed, step_ns=0))
            for at in range(0, duration, _OFFER_PERIOD_US):
                self._scheduler.after(at, partial(self._offer_snapshot, server))
        return True

    def _offer_snapshot(self, follower: SimulatedServer) -> None:
        """Forces an offer (`replica.catch_up`), since simulated backlogs are too small for one."""

        def offer(node: Node) -> None:
            assert isinstance(node.raft, Raft)
            node.raft.offer_snapshot(follower.id)

        for leader in [] if self._is_over else self._leaders():
            leader.feed(lambda node: node.replica.request_snapshot())
            self._scheduler.after(self._election_timeout_us, partial(leader.feed, offer))

    def overtake_former_life(self) -> bool:
        """Restarts a server, so that messages of its former process arrive after newer ones."""
        server = self._draw_server()
        if not server.is_up:
            return False
        links = [(server.id, other.id) for other in self._servers if other is not server]
        delay = 4 * self._election_timeout_us
        self._report("messages of a former process", server, lasts_us=delay)
        self._network.slow_down(links, delay)
        server.kill(power=False)
        server.start()
        self._scheduler.after(self._election_timeout_us, partial(self._restart_fast, server, links))
        return True

    def _restart_fast(self, server: SimulatedServer, links: list[Link]) -> None:
        self._network.speed_up(links)
        if server.is_up and not self._is_over:
            server.kill(power=False)
            server.start()

    def break_link(self) -> bool:
        """Closes the connections between two servers, and blocks new ones for a while."""
        one, other = self._draw_server(), self._rng.choice(self._servers)
        if one is other:
            return False
        duration = self._draw_outage()
        links = links_between({one.id}, {other.id})
        self._report("link broken", one, other, lasts_us=duration)
        self._network.cut(links)
        one.break_link(other.id)
        other.break_link(one.id)
        self._scheduler.after(duration, partial(self._restore_link, one, other, links))
        return True

    def _restore_link(
        self, one: SimulatedServer, other: SimulatedServer, links: list[Link]
    ) -> None:
        self._network.restore(links)
        one.restore_link(other.id)
        other.restore_link(one.id)

    def freeze_leader(self) -> bool:
        """Partitions a leader, and pauses it when the partition heals, so messages queue up."""
        leaders = self._leaders()
        for server in leaders:
            alone = 1 + self._rng.randrange(self._election_timeout_us)
            drawn = alone + 4 * self._election_timeout_us + self._draw_outage()
            frozen = self._limit_overrun(drawn) - alone
            links = links_between({server.id}, {other.id for other in self._servers} - {server.id})
            self._report("cut off and frozen", server, lasts_us=alone + frozen)
            self._network.cut(links)
            self._scheduler.after(alone, partial(self._freeze, server, frozen))
            self._scheduler.after(alone, partial(self._network.restore, links))
        return bool(leaders)

    def _freeze(self, server: SimulatedServer, duration_us: int) -> None:
        if not self._is_over:
            server.pause(duration_us)

    def _isolate(self, side: Sequence[SimulatedServer], at_least_us: int = 0) -> bool:
        ids = {server.id for server in side}
        others = {server.id for server in self._servers} - ids
        duration = self._cut(links_between(ids, others), at_least_us)
        if not ids or not others:
            return False
        self._report("cut off", *side, lasts_us=duration)
        return True

    def _cut(self, links: list[Link], at_least_us: int = 0) -> int:
        duration = at_least_us + self._draw_outage()
        self._network.cut(links)
        self._scheduler.after(duration, partial(self._network.restore, links))
        return duration

    def disconnect_clients(self) -> bool:
        """Breaks the connections of half of the clients."""
        self._report("clients disconnected")
        for client in self._clients:
            if self._rng.random() < 0.5:
                client.break_connection()
        return True

    # ------------------------------------------------------------------ disks

    def stall_disk(self) -> bool:
        """Blocks all fsyncs on one server for a while."""
        duration = self._limit_overrun(self._draw_outage())
        server = self._draw_server()
        self._report("disk stalls", server, lasts_us=duration)
        server.disk.stall(duration)
        return server.is_up

    def fail_sync(self) -> bool:
        return self._fail_sync(self._draw_server(), is_full=False)

    def _fail_sync(self, server: SimulatedServer, *, is_full: bool) -> bool:
        self._report("disk full at a sync" if is_full else "sync fails", server)
        server.disk.files.fail_next_sync(is_full=is_full)
        return server.is_up

    def fill_disk_at_sync(self) -> bool:
        """Makes an fsync report that the disk is full, as network file systems do."""
        return self._fail_sync(self._draw_server(), is_full=True)

    def fill_disk(self) -> bool:
        return self._fill(self._draw_server())

    def _fill(self, server: SimulatedServer) -> bool:
        duration = self._draw_outage()
        self._report("disk full", server, lasts_us=duration)
        server.disk.files.limit_capacity(0)
        self._scheduler.after(duration, lambda: server.disk.files.limit_capacity(None))
        return server.is_up

    def damage_snapshot(self) -> bool:
        """Changes a byte of a snapshot, if the other servers have everything that it covers."""
        return self._damage_snapshot(self._draw_server(), restarts=self._rng.random() < 0.5)

    def _damage_snapshot(self, server: SimulatedServer, *, restarts: bool) -> bool:
        if not self._can_spare(server) or not _damage_snapshot_file(server, restarts=restarts):
            return False
        self._report("snapshot damaged", server)
        return True

    def damage_log(self) -> bool:
        """Changes a byte of a log; the server loses its disk and has to be added again."""
        server = self._draw_server()
        if not self._can_spare(server) or not damage_log(server):
            return False
        self._report("log damaged", server)
        server.happened["disks lost"] += 1
        return True

    def lose_disk(self) -> bool:
        """Replaces a server's disk with an empty one. The server keeps its id."""
        server = self._draw_server()
        if not self._can_spare(server):
            return False
        self._report("disk lost", server)
        server.happened["disks lost"] += 1
        server.lose_disk()
        return True

    # ------------------------------------------------------------------ ambushes

    def ambush_leaders(self) -> bool:
        """Hits the next few leaders when they start to lead, or first commit."""
        self._report("leaders ambushed")
        hits = 1 + self._rng.randrange(6)
        self.ambushes.append(
            LeaderAmbush(
                self._servers,
                hits=hits,
                inject=partial(self._inject_with, self._rng, self._hit_leader),
                rng=self._rng,
            )
        )
        return True

    def _inject_with(self, rng: random.Random, inject: Inject, server: SimulatedServer) -> None:
        """Injects an ambush's fault, drawn from the generator of the ambush's kind."""
        self._rng = rng
        inject(server)

    def _hit_leader(self, server: SimulatedServer) -> None:
        match self._rng.choice(("dies", "loses power", "is alone", "is alone")):
            case "dies":
                self._kill(server, power=False)
            case "loses power":
                self._kill(server, power=True)
            case _:
                self._isolate([server])

    def ambush_snapshots(self) -> bool:
        """Hits the next few servers that work on a snapshot."""
        self._report("snapshots ambushed")
        self.ambushes.append(
            SnapshotAmbush(
                self._scheduler,
                self._servers,
                hits=1 + self._rng.randrange(6),
                inject=partial(self._inject_with, self._rng, self._hit_snapshot),
                rng=self._rng,
            )
        )
        return True

    def _hit_snapshot(self, server: SimulatedServer) -> None:
        match self._rng.choice(("power", "power", "kill", "sync", "full", "damage")):
            case "power":
                self._report("power goes soon", server)
                server.disk.files.stop_after(self._rng.randrange(10))
            case "kill":
                self._kill(server, power=False)
            case "sync":
                self._fail_sync(server, is_full=False)
            case "damage":
                self._damage_snapshot(server, restarts=False)
            case _:
                self._fill(server)


Kind = Callable[[FaultKinds], bool]


def name_of(kind: Kind) -> str:
    return kind.__name__.replace("_", " ")


def _damage_snapshot_file(server: SimulatedServer, *, restarts: bool) -> bool:
    """Corrupts one byte of a server's snapshot.

    Args:
        restarts: whether to kill the server, so that it detects the corruption at startup.
            Otherwise the server detects it when sending the snapshot.

    Returns:
        False if nothing was changed, for example because the server has no snapshot or several.
    """
    if server.node is None or not server.disk.has_one_snapshot:
        return False
    status = server.node.status()
    if status.snapshot_taking or status.snapshot_receiving or status.snapshot_restoring:
        return False
    if restarts:
        server.kill(power=False)
        server.why_down = "killed, and its snapshot is damaged"
    elif server.disk.record.snapshot is None:
        return False  # the server does not use this file
    server.disk.damage_snapshot(is_noticed=restarts)
    return True


def damage_log(server: SimulatedServer) -> bool:
    """Corrupts one byte of a server's log. The server must detect it, and gets an empty disk.

    Returns:
        False if nothing was changed, because the log contains only its newest write.
    """
    damage = server.disk.draw_damage_to_log()
    if damage is None:
        return False
    server.kill(power=False)
    server.disk.damage_log(*damage)
    server.happened["damaged logs noticed"] += 1
    server.lose_disk()
    return True
