"""How the parts of a simulated cluster behave: its network, its servers and its clients."""

import msgspec

from quorate.client.core.settings import ClerkSettings
from quorate.node.settings import NodeSettings


class NetworkFaults(msgspec.Struct, frozen=True, kw_only=True):
    """How unreliable the network is.

    Attributes:
        loss: the probability that a message is lost.
        duplication: the probability that a message is delivered twice.
        latency_us: the longest usual latency.
        stray: the probability that a latency is up to 50 times as long.
        split: the probability that a stream's data arrives in two pieces.
    """

    loss: float
    duplication: float
    latency_us: int
    stray: float
    split: float


PERFECT = NetworkFaults(loss=0.0, duplication=0.0, latency_us=500, stray=0.0, split=0.0)


class ServerSettings(msgspec.Struct, frozen=True, kw_only=True):
    """How a simulated server behaves.

    Attributes:
        node: the settings of its node.
        sync_us: the longest usual time of a sync.
        slow_sync: the probability that a sync takes up to 100 times as long.
        segment_size: the size of a log segment, in bytes.
        call_pause_us: the longest pause between two attempts to connect to another server.
        turn_us: the time from an event to the turn of the driver that handles it, with all other
            events that have arrived by then.
    """

    node: NodeSettings
    sync_us: int
    slow_sync: float
    segment_size: int
    call_pause_us: int = 100_000
    turn_us: int = 20


HEALTHY = ServerSettings(node=NodeSettings(), sync_us=200, slow_sync=0.0, segment_size=65_536)
"""The settings of production, and a fast disk."""


class ClientSettings(msgspec.Struct, frozen=True, kw_only=True):
    """How a simulated client behaves.

    Attributes:
        reads: the share of reads among its calls.
        pause_us: the longest pause between two calls.
        deadlines: the share of a Clerk's calls that have a deadline, within two seconds.
        pipeline: how many commands of a plain client may be unanswered.
        clerk: the settings of a Clerk.
    """

    reads: float
    pause_us: int
    deadlines: float
    pipeline: int
    clerk: ClerkSettings
