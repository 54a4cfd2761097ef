"""Where a node archives, and how often."""

from dataclasses import dataclass

from quorate.archive.object_store import ObjectStore

DEFAULT_PERIOD_S = 1.0
"""The time between two writes of the writer."""
STANDBY_S = 5.0
"""How long another node leaves entries to the writer at that period, at least; also the writer's
pause after a failure."""
WRITER_LISTING_S = 10.0
"""After this time the writer notices a second one, or that the archive has lost its end."""
IDLE_LISTING_S = 60.0
"""The time between two listings of an idle node in a bucket, where each request costs money."""
FIRST_RECHECK_S = 3.0
"""After this time a node notices that a fresh loss or gap has ended."""
FINAL_WRITE_TIMEOUT_S = 3.0
"""How long a stopping node tries to archive its last entries."""


def standby_s(node: int) -> float:
    """Returns `STANDBY_S` for a node. Nodes differ, so that only one takes over."""
    return STANDBY_S * (1 + (node - 1) % 5 / 10)


@dataclass(frozen=True, slots=True, kw_only=True)
class ArchiveSettings:
    """The options of an archive.

    Attributes:
        store: has a folder for each cluster.
        hold_bytes: how much of its log a node keeps for an archive that is behind.
        keep_ms: points in time of this age stay restorable; None to remove nothing.
        period_s: the time between two writes, unless a full piece is ready sooner.
    """

    store: ObjectStore
    hold_bytes: int = 0
    keep_ms: int | None = None
    period_s: float = DEFAULT_PERIOD_S

    @property
    def idle_listing_s(self) -> float:
        """The time between two listings of a node that has nothing to write."""
        return IDLE_LISTING_S if "://" in self.store.location("") else WRITER_LISTING_S
