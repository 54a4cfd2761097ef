"""Decides when faults happen in a simulated run, and which kinds.

Each run uses its own subset of the fault kinds, with its own frequency and duration. If every fault
happened all the time, the cluster would make little progress. Many bugs also need the same kind of
fault many times ("swarm testing", Groce et al. 2012).

Times and kinds come from different random number generators than targets and durations. So
replaying a run without one kind of fault leaves all other faults unchanged.
"""

import random
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from itertools import product

from quorate.raft.configuration import NodeId
from quorate.simulator.client_drivers import Client
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.faults.kinds import FaultKinds, Kind, Notify, name_of
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.settings import PERFECT, RunOptions, fork

_OPERATIONS_OF_A_START = 16
"""The approximate number of operations that change the disk during a start."""

_USUAL = (
    FaultKinds.kill,
    FaultKinds.kill_everywhere,
    FaultKinds.lose_power,
    FaultKinds.lose_power_within_a_step,
    FaultKinds.lose_power_between_write_and_sync,
    FaultKinds.lose_power_everywhere,
    FaultKinds.pause,
    FaultKinds.suspend,
    FaultKinds.split,
    FaultKinds.isolate_leader,
    FaultKinds.freeze_leader,
    FaultKinds.ambush_leaders,
    FaultKinds.cut_one_way,
    FaultKinds.flap,
    FaultKinds.slow_link,
    FaultKinds.break_link,
    FaultKinds.jump_clock,
    FaultKinds.stall_disk,
    FaultKinds.disconnect_clients,
    FaultKinds.fail_sync,
    FaultKinds.fill_disk,
    FaultKinds.fill_disk_at_sync,
)
_OF_CLOCKS = (FaultKinds.jump_clock, FaultKinds.suspend)
_OF_SNAPSHOTS = (FaultKinds.ambush_snapshots, FaultKinds.damage_snapshot)
_OF_LOST_DISKS = (FaultKinds.lose_disk, FaultKinds.damage_log)

_RARE = FaultKinds.overtake_former_life
"""This fault happens once in a few runs.

It needs a run without handshakes, because handshakes drop messages from earlier processes.
"""
_RARE_SHARE = 0.03

_OF_LINES = FaultKinds.narrow_lines
"""This fault happens up to `_LINES_TIMES` times in some runs."""
_LINES_SHARE = 0.4
_LINES_TIMES = 12

_OF_LAG = (FaultKinds.starve_follower, FaultKinds.slow_processors)
"""Each of these faults happens once per `_LAG_PERIOD_US` in runs with lagging followers."""
_LAG_PERIOD_US = 60_000_000

_OUTAGE = FaultKinds.end_all_leadership
"""This fault happens once in some runs with an upgrade."""
_OUTAGE_BEGINS = (0.4, 0.8)
"""When the outage starts, as a fraction of the fault phase's length without the outage.

The start is late enough for keys to expire, and early enough to observe the consequences.
"""

OVERLOAD = "overload"
"""This fault strikes clusters of its own, after the run (`swarm.overload`)."""

_IN_RUNS = (*_USUAL, *_OF_SNAPSHOTS, *_OF_LOST_DISKS, _RARE, _OF_LINES, *_OF_LAG, _OUTAGE)
KINDS = (*map(name_of, _IN_RUNS), OVERLOAD)
"""The names of all kinds of faults."""


class Faults:
    """Injects faults until a given time, and then repairs everything.

    Args:
        can_spare: returns whether the cluster can survive the loss of a server's data.
        loses_disks: whether the faults include lost disks and corrupt logs.
    """

    def __init__(
        self,
        cluster: SimulatedCluster,
        clients: Sequence[Client],
        *,
        can_spare: Callable[[SimulatedServer], bool],
        loses_disks: bool,
        options: RunOptions,
        rng: random.Random,
        notify: Notify,
    ) -> None:
        self.counts: Counter[str] = Counter()
        """How often each kind has happened."""
        self._scheduler = cluster.scheduler
        self._network = cluster.network
        self._servers = cluster.in_use
        self._options = options
        self._rng = rng
        self._until = 0
        self._restarting: set[NodeId] = set()
        self._disabled: set[NodeId] = set()
        share = rng.choice((0.2, 0.5, 1.0))
        self._selected: list[Kind] = [kind for kind in _USUAL if rng.random() < share] or [*_USUAL]
        if options.has_good_clocks:
            others = [kind for kind in self._selected if kind not in _OF_CLOCKS]
            self._selected = others or [FaultKinds.kill]
        if rng.random() < 0.5:
            self._selected += _OF_SNAPSHOTS
        if loses_disks:
            self._selected += _OF_LOST_DISKS
        # Faults, and the pauses between them, last for some election timeouts.
        longest_pause_us = cluster.settings.node.raft.election_timeout_us * rng.choice((3, 6, 12))
        self._longest_pause_us = longest_pause_us * options.tempo // options.timeout_factor
        self._longest_outage_us = longest_pause_us * rng.choice((1, 2, 3)) // 2
        self._stops_in_starts = rng.choice((0.0, 0.2))
        self._restart_rng = fork(rng)
        self._kinds = FaultKinds(
            cluster,
            clients,
            can_spare=can_spare,
            longest_outage_us=self._longest_outage_us,
            outage_us=options.outage_us,
            seed=rng.getrandbits(64),
            notify=notify,
        )

    def start(self, *, until: int) -> None:
        """Schedules the first faults; none begins after `until`."""
        self._until = self._kinds.phase_ends_at = until
        self._schedule_next()
        rng = random.Random(f"what comes seldom in {self._options.seed}")
        if rng.random() < _RARE_SHARE and not self._options.churn:
            self._scheduler.at(rng.randrange(until), partial(self._inject, _RARE))
        rng = random.Random(f"lines of {self._options.seed}")
        if rng.random() < _LINES_SHARE:
            for _ in range(rng.randint(1, _LINES_TIMES)):
                self._scheduler.at(rng.randrange(until), partial(self._inject, _OF_LINES))
        if self._options.outage_us:
            rng = random.Random(f"outage of {self._options.seed}")
            begins = rng.uniform(*_OUTAGE_BEGINS) * (until - self._options.outage_us)
            self._scheduler.at(round(begins), partial(self._inject, _OUTAGE))

    def let_followers_lag(self) -> None:
        """Schedules faults that make followers fall far behind. Call it after `start`."""
        rng = random.Random(f"lagging lines of {self._options.seed}")
        for kind, begin in product(_OF_LAG, range(0, self._until, _LAG_PERIOD_US)):
            span = min(_LAG_PERIOD_US, self._until - begin)
            self._scheduler.at(begin + rng.randint(0, span // 3), partial(self._inject, kind))

    def after_event(self) -> None:
        """Checks the ambushes' triggers, and schedules the restart of servers that are down."""
        if self._scheduler.now >= self._until:
            return
        ambushes = self._kinds.ambushes
        if ambushes:
            for ambush in ambushes:
                ambush.check()
            self._kinds.ambushes = [ambush for ambush in ambushes if not ambush.is_over]
        for server in self._servers:
            if server.node is None and server.id not in self._restarting:
                self._restarting.add(server.id)
                outage = 1 + self._restart_rng.randrange(self._longest_outage_us)
                self._scheduler.after(outage, partial(self._restart, server))

    def heal(self) -> None:
        """Repairs everything: network, disks, clocks and servers."""
        self._kinds.end()
        self._network.heal()
        self._network.faults = PERFECT
        self._stops_in_starts = 0.0
        self._disabled.clear()
        for server in self._servers:
            server.disk.files.limit_capacity(None)
            server.correct_clock()
        self.restart_all()

    def keep_down(self, server: SimulatedServer) -> None:
        """Kills a server, and does not restart it until `heal` is called."""
        self._disabled.add(server.id)
        server.kill(power=False)

    def restart_all(self) -> None:
        """Starts every server that is down and not disabled, as a supervisor would."""
        for server in self._servers:
            if not server.is_up and server.id not in self._disabled:
                server.start()

    def _schedule_next(self) -> None:
        self._scheduler.after(self._rng.randrange(self._longest_pause_us), self._inject_next)

    def _inject_next(self) -> None:
        if self._scheduler.now < self._until:
            self._inject(self._rng.choice(self._selected))
            self._schedule_next()

    def _inject(self, kind: Kind) -> None:
        if name_of(kind) not in self._options.without:
            self.counts[name_of(kind)] += self._kinds.inject(kind)

    def _restart(self, server: SimulatedServer) -> None:
        if self._scheduler.now < self._kinds.power_returns_at:
            self._scheduler.at(self._kinds.power_returns_at, partial(self._restart, server))
            return
        self._restarting.remove(server.id)
        if server.is_up or server.id in self._disabled:
            return
        if self._restart_rng.random() < self._stops_in_starts:
            server.disk.files.stop_after(self._restart_rng.randrange(_OPERATIONS_OF_A_START))
        server.start()
