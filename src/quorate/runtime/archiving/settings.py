"""Where a node archives, and how often."""

from dataclasses import dataclass

from quorate.archive.object_store import ObjectStore

WRITE_S = 1.0
"""Between two writes of the writer."""
STANDBY_S = 5.0
"""How long another node leaves entries to the writer, at least; also the pause after a failure."""
WRITER_LISTING_S = 10.0
"""After this time the writer notices a second one, or that the archive has lost its end."""
IDLE_LISTING_S = 60.0
"""After this time a node without new entries notices that."""
FINAL_WRITE_TIMEOUT_S = 3.0
"""How long a stopping node tries to archive its last entries."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ArchiveSettings:
    """The options of an archive.

    Attributes:
        store: has a folder for each cluster.
        keep_ms: moments of this age stay restorable; None to remove nothing.
    """

    store: ObjectStore
    keep_ms: int | None = None
