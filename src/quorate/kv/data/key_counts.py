"""What has happened to keys on one node, for `INFO` and the metrics."""


class KeyCounts:
    """Counters that are no part of the replicated state.

    They belong to the node, so they go on when a snapshot replaces the machine.

    Attributes:
        hits: the keys that clients' reads have found.
        misses: the keys that clients' reads have not found.
        expired: the expired keys that were freed.
        evicted: the keys that were evicted.
        purges: the calls of `MEMORY PURGE` that the process has yet to act on.
    """

    def __init__(self) -> None:
        self.hits = 0
        self.misses = 0
        self.expired = 0
        self.evicted = 0
        self.purges = 0

    def reset(self) -> None:
        """Sets the statistics to 0."""
        self.hits = self.misses = self.expired = self.evicted = 0
