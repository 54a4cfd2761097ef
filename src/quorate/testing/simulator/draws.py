"""Draws the settings of a simulated run independently, from values that make a difference."""

import random

import msgspec

from quorate.client.core.settings import ClerkSettings
from quorate.node.limits import NodeLimits
from quorate.node.settings import NodeSettings
from quorate.raft.settings import Settings
from quorate.replica.settings import LARGE_REPLICA_LIMITS, NEVER, SessionLimits, SnapshotSettings
from quorate.testing.simulator.run import RunOptions
from quorate.testing.simulator.settings import ClientSettings, NetworkFaults, ServerSettings

_EXACT = (1000,)
_GOOD = (990, 1000, 1010)
_BAD = (300, 700, 1000, 1500)
CLOCK_RATES = (_EXACT, _GOOD, _BAD, _BAD)
"""Sets of clock rates in permille. Each run draws a set, and each server a rate from that set."""
RATES_FOR_EXPIRY = (999, 1000, 1001)
"""The clock rates of runs in which keys and leases have to expire on time."""
_COORDINATION_SESSIONS = 8
"""One for each Clerk of `--coordination` that writes."""
_LAG_ELECTION_TIMEOUTS = 4
"""The limit on lag in runs with lagging lines, so that it fits into a run."""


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
    # From generators of their own, so that these draws do not change the others.
    spare_delay_us = random.Random(f"spares of {options.seed}").choice((0, 0, 2_000, 10_000))
    sending_factor = random.Random(f"sending factor of {options.seed}").choice((1, 1, 3, 8))
    # Few sessions that are protected for long could keep a Clerk waiting beyond `HEALING_US`.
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
    if options.has_lagging_lines:
        max_lag_us = _LAG_ELECTION_TIMEOUTS * raft.election_timeout_us
        replica = msgspec.structs.replace(replica, max_lag_us=max_lag_us)
    return ServerSettings(
        node=NodeSettings(
            raft=raft,
            replica=replica,
            limits=NodeLimits(
                command_timeout_us=rng.choice((300_000, 1_000_000, 3_000_000)),
                own_window=rng.choice((4, 32_768)),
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
