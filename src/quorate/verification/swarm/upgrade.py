"""Simulates rolling upgrades between feature levels, and wrong wall clocks.

At least half of the clusters start at an earlier level. Their servers are upgraded one by one, and
the operator raises the level as soon as all servers support it. The other clusters start at the
latest level, although some of their servers do not support it yet. With
`--automatic-raise`, the servers raise the level by themselves, and some first go back to their
earlier release.

Once the cluster reaches the latest level, some machines' wall clocks start to "lie": they report a
time that is far off. In some other runs all clocks are set back together, and the operator corrects
the cluster's Unix time.
"""

import random
from functools import partial

from quorate.cluster.levels import was_written_to
from quorate.cluster.wall_clocks import AGREEMENT_MS
from quorate.protocol.levels import Since
from quorate.protocol.replies import ErrorReply
from quorate.simulator.cluster import SECOND_US, SimulatedCluster, address_of
from quorate.simulator.machines.network import ClientStream, Dial
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.settings import RunOptions
from quorate.verification.swarm.grace_periods import GracePeriods
from quorate.verification.swarm.workloads.expiry import UnixTimeCheck
from quorate.wire.announcement import LEVELS, LEVELS_WITHOUT_DRAFT, Levels
from quorate.wire.resp_client import ReplyParser, encode_command

_FIRST_LEVELS = (
    LEVELS.highest,
    LEVELS.highest - 1,
    Since.COMPACT_LISTS - 1,
    Since.PACKED_COLLECTIONS - 1,
    1,
)
_SHARES = (0.5, 0.2, 0, 0, 0.3)
_SHARES_WITH_COLLECTIONS = (0.25, 0, 0.5, 0.15, 0.1)
"""Level 1 has no collections, so only an upgrade from a later level converts any."""
_PAUSE_US = 200_000
_GOES_BACK = 0.4
"""The probability that an upgraded server tries to go back, with `--automatic-raise`."""
_SPREADS_MS = (0, 0, 900)
"""The largest errors of clocks that do not lie. Two such clocks differ by up to twice as much."""
_LIE_MS = 10_000
"""Each lying clock is wrong by a different multiple of this value."""
_SET_BACK_MS = (0, 3_600_000, 365 * 86_400_000)


class Upgrade:
    """Upgrades a cluster's servers, raises its feature level, and makes clocks lie.

    Args:
        unix_time: the Unix time check, which needs to know how wrong the clocks are.
    """

    def __init__(
        self,
        cluster: SimulatedCluster,
        dial: Dial,
        options: RunOptions,
        unix_time: UnixTimeCheck,
        rng: random.Random,
    ) -> None:
        self._running = running = cluster.in_use
        self._dial = dial
        self._scheduler = scheduler = cluster.scheduler
        self._unix_time = unix_time
        self._rng = rng
        self._stream: ClientStream | None = None
        self._parser = ReplyParser()
        servers = list(cluster.servers.values())
        upgraded_by = options.seconds * SECOND_US // 4
        may_lie = not options.churn  # a sole remaining node would trust its own clock
        minority = (len(running) - 1) // 2
        shares = _SHARES_WITH_COLLECTIONS if options.collections else _SHARES
        (first_level,) = rng.choices(_FIRST_LEVELS, shares)
        begins_with_latest = first_level == LEVELS.highest
        self._earlier = earlier = Levels(1, 1 if begins_with_latest else first_level)
        behind = rng.sample(running, rng.randint(0, minority)) if begins_with_latest else servers
        unix_time.spread_ms = spread_ms = rng.choice(_SPREADS_MS)
        for server in servers:
            server.clock.unix_error_ms = rng.randint(-spread_ms, spread_ms)
            server.levels = earlier if server in behind else LEVELS_WITHOUT_DRAFT
            if server in behind:
                scheduler.at(rng.randrange(1, upgraded_by), partial(self._upgrade, server))
        liars = rng.choice((0, minority, minority + 1)) if may_lie and len(running) > 1 else 0
        self._liars = rng.sample(running, liars)
        self._is_finished = False
        self._set_back_ms = 0
        if may_lie and not liars and not spread_ms:
            self._set_back_ms = rng.choice(_SET_BACK_MS)
        self._request: tuple[str | int, ...] = ("QUORATE.LEVEL", "RAISE")
        self._grace_periods = GracePeriods(cluster) if options.automatic_raise else None
        self._grace_period_us = cluster.settings.node.grace_period_us
        scheduler.after(_PAUSE_US, self._raise_level)

    @property
    def is_complete(self) -> bool:
        """Whether the level is raised, and the Unix time corrected if the clocks were set back."""
        return self.is_raised and (not self._set_back_ms or self._correction_ms() == 0)

    def _correction_ms(self) -> int | None:
        """Returns the correction that the Unix time needs; None without a leader that knows it."""
        for server in self._running:
            dates = None if server.node is None else server.node.level.dates
            if dates is not None and (date_ms := dates.date_as_leader(server.clock.now)):
                by_ms = server.clock.unix_ms - date_ms
                return by_ms if abs(by_ms) > AGREEMENT_MS else 0
        return None

    @property
    def is_raised(self) -> bool:
        nodes = [server.node for server in self._running if server.node is not None]
        return any(node.state.level == LEVELS.highest for node in nodes)

    def finish(self) -> None:
        """Upgrades the servers that are still behind."""
        self._is_finished = True
        for server in self._running:
            self._upgrade(server)

    def _upgrade(self, server: SimulatedServer) -> None:
        self._install(server, LEVELS_WITHOUT_DRAFT)
        if self._grace_periods is not None and self._rng.random() < _GOES_BACK:
            delay_us = self._rng.randrange(1, self._grace_period_us)
            self._scheduler.after(delay_us, partial(self._go_back, server))

    def _go_back(self, server: SimulatedServer) -> None:
        """Downgrades a server for a while, if the manual says that this is still possible."""
        assert self._grace_periods is not None
        may_go_back = server.is_up and self._grace_periods.is_running(server.id)
        if may_go_back and not self._is_finished and any(map(_leads_old_cluster, self._running)):
            server.happened["downgrades"] += 1
            self._install(server, self._earlier)
            delay_us = self._rng.randrange(1, self._grace_period_us // 2)
            self._scheduler.after(delay_us, partial(self._upgrade, server))

    def _install(self, server: SimulatedServer, levels: Levels) -> None:
        server.levels = levels
        if self._grace_periods is not None:
            self._grace_periods.note_start(server)
        if server.node is not None and server.node.level.levels != levels:
            server.kill(power=False)
            server.start()

    def _raise_level(self) -> None:
        """Asks one server after the other to raise the level, until that is done."""
        if not self.is_raised:
            if self._grace_periods is None:
                self._send_request()
            self._scheduler.after(_PAUSE_US, self._raise_level)
        elif self._set_back_ms:
            self._set_clocks_back()
            self._correct_unix_time()
        else:
            self._let_clocks_lie()

    def _set_clocks_back(self) -> None:
        """Sets all clocks back, and reports them to each node as `server.peers.queries` does."""
        for server in self._running:
            server.clock.unix_error_ms = -self._set_back_ms
        for server in self._running:
            if server.node is not None:
                for other in self._running:
                    server.node.level.dates.read(other.id, other.clock.unix_ms, server.clock.now)
                server.node.level.dates.compare(server.clock.now)
        # Until the correction, the cluster cannot make up for the time of an outage.
        self._unix_time.liars = len(self._running)

    def _correct_unix_time(self) -> None:
        """Resends the correction throughout the run, to produce late and duplicate requests."""
        if by_ms := self._correction_ms():
            self._request = ("QUORATE.DATE", "CORRECT", by_ms)
        if by_ms or self._stream is not None or not self._is_finished:
            self._send_request()
        self._scheduler.after(_PAUSE_US, self._correct_unix_time)

    def _send_request(self) -> None:
        if self._stream is not None:
            self._stream.close()
        else:
            self._parser = ReplyParser()
            self._stream = self._dial(address_of(self._rng.choice(self._running).id), self)

    def _let_clocks_lie(self) -> None:
        errors = self._rng.sample([*range(-1_000, 0), *range(1, 1_000)], len(self._liars))
        for server, error in zip(self._liars, errors, strict=True):
            server.clock.unix_error_ms = error * _LIE_MS
        self._unix_time.liars = len(self._liars)

    # ------------------------------------------------------------------ called by its stream

    def connected(self) -> None:
        assert self._stream is not None
        self._stream.send_to_server(encode_command(*self._request))

    def data_received(self, data: bytes) -> None:
        for reply in self._parser.receive(data):
            assert isinstance(reply, bytes | ErrorReply)

    def connection_lost(self) -> None:
        self._stream = None


def _leads_old_cluster(server: SimulatedServer) -> bool:
    """Whether a server leads a cluster that has data, and so does not raise its level at once."""
    if server.node is None or not server.raft.is_leader or not server.has_applied_all:
        return False
    return was_written_to(server.raft) and server.node.level.present < LEVELS.highest
