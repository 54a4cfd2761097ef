"""The combinations of servers and clients that the lab 3 tests run with."""

import msgspec

from quorate.client.core.settings import ClerkSettings
from quorate.lab.kv.clerk import COURSE_CLERK
from quorate.lab.kv.server import COURSE_RAFT, COURSE_SNAPSHOTS
from quorate.raft.settings import SPARE_DELAY_US, Settings
from quorate.replica.settings import SnapshotSettings


class Setup(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a test's servers and clients."""

    raft: Settings
    snapshots: SnapshotSettings
    """The pacing of snapshots. Each test sets its own `max_raft_state`."""
    clerk: ClerkSettings | None
    """None for plain Redis clients.

    Once their write has an unknown outcome, only the linearizability check verifies its key.
    """
    only_followers: bool = False
    """Whether a leader fails the calls of clients, so that each command goes through a follower."""


CLERK = Setup(raft=COURSE_RAFT, snapshots=COURSE_SNAPSHOTS, clerk=COURSE_CLERK)
"""The service that the course describes, in which a clerk searches for the leader."""
PLAIN = Setup(
    raft=msgspec.structs.replace(COURSE_RAFT, forwarding=True),
    snapshots=COURSE_SNAPSHOTS,
    clerk=None,
)
"""Clients without a session, which send each command to any server."""
DEFAULTS = Setup(
    raft=Settings(spare_delay_us=SPARE_DELAY_US),
    snapshots=SnapshotSettings(),
    clerk=ClerkSettings(),
)
"""The settings of `quorate serve` and of `Clerk()`."""
FOLLOWERS = msgspec.structs.replace(DEFAULTS, only_followers=True)
