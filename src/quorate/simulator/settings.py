"""The inputs of a simulated run: its options, and the random settings derived from its seed.

Each setting is drawn independently, from values that lead to different behaviour. A seed must keep
producing the same run as the code evolves. So give every new random choice its own generator, and
never change the string that seeds an existing generator.
"""

import random
from typing import Any

import msgspec

from quorate.client.core.settings import ClerkSettings
from quorate.node.limits import NodeLimits
from quorate.node.settings import NodeSettings
from quorate.node.upkeep.preferred_leader import CHECK_ELECTION_TIMEOUTS
from quorate.raft.settings import Settings
from quorate.replica.settings import LARGE_REPLICA_LIMITS, NEVER, SessionLimits, SnapshotSettings

LARGEST_VALUE_BYTES = 40_000
"""The longest value in a simulated run."""
_OUTAGES_US = (0, 3_000_000, 20_000_000, 60_000_000)
"""The possible lengths of the outage in a run with an upgrade, during which no node can lead."""
_GOOD_CLOCKS = 0.75
"""The fraction of lock runs in which leases must hold. The others rely on fencing tokens alone."""
_LAGGING_FOLLOWERS = 0.3
"""The fraction of runs with lagging followers, among runs long enough to exceed the lag limit."""
_MIN_LAGGING_SECONDS = 10
_OVERLOADS = 0.3
"""The fraction of runs that are followed by overloads, among those not meant to be short."""
_MIN_OVERLOAD_SECONDS = 30
_DISTANCES_US = (500, 2_000, 5_000)
"""The possible one-way delays between zones. The network's usual latency may hide them."""
_BACKLOGS = 0.5
"""The fraction of lock runs that sometimes reach `maxmemory`, if their other options allow it."""


class RunOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of one run, as `quorate swarm` takes them. Equal options give equal runs."""

    seed: int
    seconds: int = 8
    """How long faults are injected, in virtual seconds."""
    churn: bool = False
    """An operator changes the members, servers exchange hellos, and disks are lost."""
    upgrade: bool = False
    """Nodes are upgraded to a later feature level one by one, and keys expire.

    All servers may be down for a while. Wall clocks may be wrong, but no other clock is faulty.
    """
    automatic_raise: bool = False
    """In an upgrade, no operator raises the level, and nodes go back to the previous release."""
    users: bool = False
    """Users, their passwords and their rules change while their clients work."""
    collections: bool = False
    """Clients share lists, hashes, sets and sorted sets, and `maxmemory` changes."""
    scripts: bool = False
    """Clients run Lua scripts and functions, some of which reach a limit."""
    queues: bool = False
    """Clients block, subscribe, consume streams and cache; keys may be evicted."""
    coordination: bool = False
    """Clients contend for locks, observe elections and follow a change feed."""
    redis_clients: bool = False
    """Two connections of `quorate.Redis` send pipelines and transactions."""
    proxy: bool = False
    """Clients of `quorate proxy` write and pop. They disconnect at random, time out and retry."""
    preferred: bool = False
    """Some members are preferred leaders, and fail soon after each time they are elected."""
    slices: bool = False
    """Commands pause at random points, and servers execute them at different speeds."""
    zones: bool = False
    """Servers and clients are spread over three zones, so that clients are nearest to followers."""
    operations: int = 0
    """The minimum number of acknowledged appends and reads.

    If this is set, the Clerks make many concurrent calls. They continue while the cluster heals if
    the minimum has not been reached by then.
    """
    foundings: int = 0
    """The number of separate cluster bootstraps to simulate after the run."""
    tempo: int = 1
    """The factor by which faults become less frequent.

    A higher value also lengthens the clients' pauses and the timeouts between servers.
    """
    without: tuple[str, ...] = ()
    """The fault kinds (`faults.schedule.KINDS`) and clients to disable.

    Everything that does not depend on them stays the same.
    """

    @property
    def timeout_factor(self) -> int:
        """The factor by which the timeouts between servers are lengthened.

        When faults are rare, most of the CPU time goes to heartbeats.
        """
        return max(1, self.tempo // 3)

    @property
    def extra_pause_us(self) -> int:
        """The time added to the clients' maximum pause.

        In an upgrade run, this leaves most of the work to the client that tests key expiry.
        """
        return 45_000 * (self.tempo - 1) + 1_000_000 * self.upgrade

    @property
    def distance_us(self) -> int:
        """The additional one-way delay between two zones."""
        return self.zones * random.Random(f"distance of {self.seed}").choice(_DISTANCES_US)

    @property
    def may_fill_memory(self) -> bool:
        """Whether the run may reach `maxmemory`. The upgrade and user clients expect no `OOM`."""
        return not (self.upgrade or self.users)

    @property
    def has_backlog(self) -> bool:
        """Whether the cluster sometimes reaches `maxmemory` while locks, feeds and a worker run."""
        is_drawn = random.Random(f"backlog of {self.seed}").random() < _BACKLOGS
        return is_drawn and self.coordination and self.may_fill_memory

    @property
    def has_lagging_followers(self) -> bool:
        """Whether followers sometimes fall far behind, because of slow links or processors."""
        is_drawn = random.Random(f"lag of {self.seed}").random() < _LAGGING_FOLLOWERS
        return is_drawn and self.seconds >= _MIN_LAGGING_SECONDS

    @property
    def has_overload(self) -> bool:
        """Whether separate clusters are overloaded after the run (`overload`)."""
        is_drawn = random.Random(f"overload of {self.seed}").random() < _OVERLOADS
        return is_drawn and self.seconds >= _MIN_OVERLOAD_SECONDS

    @property
    def loses_majority(self) -> bool:
        """Whether a separate cluster loses servers under steady writes (`lost_majority`)."""
        return self.seconds >= _MIN_OVERLOAD_SECONDS and not self.has_overload

    @property
    def has_good_clocks(self) -> bool:
        """Whether the nodes' monotonic clocks hardly drift, and never jump or stand still.

        Only then do keys and leases expire on time, and preferred members wait long enough.
        """
        if self.upgrade or self.preferred or not self.coordination:
            return self.upgrade or self.preferred
        return random.Random(f"clocks of {self.seed}").random() < _GOOD_CLOCKS

    @property
    def outage_us(self) -> int:
        """The length of the run's one leaderless outage. This time is added to `seconds`."""
        if not self.upgrade:
            return 0
        return random.Random(f"length of the outage of {self.seed}").choice(_OUTAGES_US)

    @property
    def command(self) -> str:
        """The command that replays the run."""
        words = [f"quorate swarm --first-seed {self.seed} --seconds {self.seconds}"]
        words.append("--churn" if self.churn else "--no-churn")
        words.append("--upgrade" if self.upgrade else "--no-upgrade")
        words += ["--automatic-raise"] * self.automatic_raise
        words += ["--users"] * self.users
        words += ["--collections"] * self.collections
        words += ["--scripts"] * self.scripts
        words += ["--queues"] * self.queues
        words += ["--coordination"] * self.coordination
        words += ["--proxy"] * self.proxy
        words += ["--preferred"] * self.preferred
        words += [f"--operations {self.operations}"] * (self.operations > 0)
        words.append("--redis-clients" if self.redis_clients else "--no-redis-clients")
        words.append("--slices" if self.slices else "--no-slices")
        words.append("--zones" if self.zones else "--no-zones")
        words.append(f"--foundings {self.foundings}")
        words.append(f"--tempo {self.tempo}")
        words += [f'--without "{name}"' for name in self.without]
        return " ".join(words)


_UPGRADES = 0.3
"""The fraction of swarm runs in which servers are upgraded."""
_SLICED = 0.7
"""The fraction of runs in which commands pause."""
_ZONED = 0.4
"""The fraction of runs with zones."""


def draw_options(
    seed: int,
    *,
    churn: bool | None = None,
    upgrade: bool | None = None,
    slices: bool | None = None,
    zones: bool | None = None,
    tempo: int | None = None,
    **others: Any,  # noqa: ANN401 - the other fields of `RunOptions`
) -> RunOptions:
    """Returns the options of a run in a swarm; those that are None are drawn from the seed."""
    rng = random.Random(f"life of {seed}")
    drawn_churn, drawn_tempo = rng.random() < 0.5, rng.choice((12, 18, 24))
    return RunOptions(
        seed=seed,
        churn=drawn_churn if churn is None else churn,
        upgrade=rng.random() < _UPGRADES if upgrade is None else upgrade,
        slices=random.Random(f"slices of {seed}").random() < _SLICED if slices is None else slices,
        zones=random.Random(f"zones of {seed}").random() < _ZONED if zones is None else zones,
        tempo=drawn_tempo if tempo is None else tempo,
        **others,
    )


# ---------------------------------------------------------------------- settings


class NetworkFaults(msgspec.Struct, frozen=True, kw_only=True):
    """How unreliable the network is."""

    loss: float
    """The probability that a message is lost."""
    duplication: float
    """The probability that a message is delivered twice."""
    latency_us: int
    """The longest usual latency."""
    stray: float
    """The probability that a latency is up to 50 times as long."""
    split: float
    """The probability that a stream's data arrives in two pieces."""


PERFECT = NetworkFaults(loss=0.0, duplication=0.0, latency_us=500, stray=0.0, split=0.0)


class ServerSettings(msgspec.Struct, frozen=True, kw_only=True):
    """How a simulated server behaves."""

    node: NodeSettings
    sync_us: int
    """The longest normal duration of an fsync."""
    slow_sync: float
    """The probability that an fsync takes up to 100 times as long."""
    segment_size: int
    """The size of a log segment, in bytes."""
    call_pause_us: int = 100_000
    """The longest pause between two attempts to connect to another server."""
    turn_us: int = 20
    """The delay from an event to the driver's turn, which handles all events received by then."""


HEALTHY = ServerSettings(node=NodeSettings(), sync_us=200, slow_sync=0.0, segment_size=65_536)
"""Production settings with a fast disk."""


class ClientSettings(msgspec.Struct, frozen=True, kw_only=True):
    """How a simulated client behaves."""

    reads: float
    """The fraction of calls that are reads."""
    pause_us: int
    """The longest pause between two calls."""
    deadlines: float
    """The fraction of a Clerk's calls that have a deadline, which is at most two seconds away."""
    pipeline: int
    """The maximum number of commands that a plain client keeps in flight."""
    clerk: ClerkSettings


# ---------------------------------------------------------------------- drawing settings

_EXACT = (1000,)
_GOOD = (990, 1000, 1010)
_BAD = (300, 700, 1000, 1500)
CLOCK_RATES = (_EXACT, _GOOD, _BAD, _BAD)
"""Sets of clock rates in permille. Each run draws a set, and each server a rate from that set."""
RATES_FOR_EXPIRY = (999, 1000, 1001)
"""The clock rates of runs in which keys and leases have to expire on time."""
_COORDINATION_SESSIONS = 8
"""The extra sessions for `--coordination`: one for each Clerk that writes."""
_KEPT_MESSAGE_BYTES = (1_000, 10_000, *[NodeLimits().kept_message_bytes] * 3)
_LAG_ELECTION_TIMEOUTS = 4
"""The lag limit in runs with lagging followers. It is short enough to be reached within a run."""


def fork(rng: random.Random) -> random.Random:
    """Returns a generator for one part of a run, so that its draws do not affect other parts."""
    return random.Random(rng.getrandbits(64))


def draw_network_faults(rng: random.Random) -> NetworkFaults:
    return NetworkFaults(
        loss=rng.choice((0.0, 0.02, 0.1, 0.2)),
        duplication=rng.choice((0.0, 0.02, 0.1)),
        latency_us=rng.choice((200, 1_000, 5_000)),
        stray=rng.choice((0.0, 0.01, 0.05)),
        split=rng.choice((0.0, 0.1)),
    )


def draw_server_settings(rng: random.Random, options: RunOptions) -> ServerSettings:
    """Draws the settings that all servers of a run share."""
    factor = options.timeout_factor
    # These use separate generators, so that they do not affect the other draws.
    spare_delay_us = random.Random(f"spares of {options.seed}").choice((0, 0, 2_000, 10_000))
    sending_factor = random.Random(f"sending factor of {options.seed}").choice((1, 1, 3, 8))
    kept_bytes = random.Random(f"kept messages of {options.seed}").choice(_KEPT_MESSAGE_BYTES)
    # A small session table gets a short protection time. Otherwise a Clerk could wait for a session
    # until after the healing timeout.
    client_sessions, protected_ms = rng.choice(((2, 200), (10_000, 60_000)))
    client_sessions += _COORDINATION_SESSIONS * options.coordination
    max_raft_state = rng.choice((NEVER, NEVER, 1, 500, 2_000, 5_000, 30_000))
    raft = Settings(
        election_timeout_us=factor * rng.choice((60_000, 100_000, 250_000)),
        heartbeat_interval_us=factor * rng.choice((15_000, 30_000, 50_000)),
        append_timeout_us=factor * rng.choice((20_000, 60_000, 150_000)),
        forward_timeout_us=rng.choice((200_000, 1_000_000)),
        spare_delay_us=spare_delay_us,
        max_appends_in_flight=rng.choice((1, 4, 8)),
        max_append_bytes=rng.choice((1, 256, 1024 * 1024)),
        max_write_bytes=rng.choice((1, 512, 8 * 1024 * 1024)),
        max_committed_bytes=rng.choice((1, 1_024, 256 * 1024)),
        max_chunk_bytes=rng.choice((2_000, 20_000, 512 * 1024)),
    )
    replica = LARGE_REPLICA_LIMITS
    if options.has_lagging_followers:
        max_lag_us = _LAG_ELECTION_TIMEOUTS * raft.election_timeout_us
        replica = msgspec.structs.replace(replica, max_lag_us=max_lag_us)
    return ServerSettings(
        node=NodeSettings(
            raft=raft,
            replica=replica,
            preference_wait_us=CHECK_ELECTION_TIMEOUTS * raft.election_timeout_us,
            grace_period_us=1_000_000,
            limits=NodeLimits(
                command_timeout_us=rng.choice((300_000, 1_000_000, 3_000_000)),
                own_window=rng.choice((4, 32_768)),
                kept_message_bytes=kept_bytes,
            ),
            sessions=SessionLimits(
                window=rng.choice((8, 1_024)),
                ordered_window=rng.choice((16, 65_536)),
                reply_bytes=rng.choice((64, 1024 * 1024)),
                ordered_reply_bytes=rng.choice((256, 16 * 1024 * 1024)),
                client_sessions=client_sessions,
                protected_ms=protected_ms,
                ttl_ms=rng.choice((200, 1_000, 1_800_000)),
            ),
            snapshots=SnapshotSettings(
                max_raft_state=max_raft_state,
                part_bytes=rng.choice((1, 128 * 1024)),
                pause_us=rng.choice((0, 2_000, 20_000)),
                retry_us=rng.choice((20_000, 500_000)),
                sending_factor=sending_factor,
                sending_unit_bytes=0,
            ),
        ),
        sync_us=rng.choice((200, 2_000, 10_000)),
        slow_sync=rng.choice((0.0, 0.002, 0.02)),
        segment_size=rng.choice((2_048, 16_384, 262_144)),
        call_pause_us=factor * 100_000,
        turn_us=factor * factor * 20,
    )


def draw_client_settings(rng: random.Random, options: RunOptions) -> ClientSettings:
    """Draws the settings of one client that appends and reads."""
    return ClientSettings(
        reads=rng.choice((0.0, 0.1, 0.3, 0.6)),
        pause_us=options.extra_pause_us + rng.choice((10_000, 30_000, 100_000)),
        deadlines=rng.choice((0.0, 0.1, 0.5)),
        pipeline=rng.choice((5, 12)),
        clerk=ClerkSettings(
            reply_timeout_us=rng.choice((200_000, 1_000_000, 5_000_000)),
            leader_check_us=rng.choice((300_000, 5_000_000)),
        ),
    )
