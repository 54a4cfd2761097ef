"""The computed memory of all databases, and the removed values that wait to be freed."""

from collections import deque
from typing import Final

from quorate.kv.data.types.collection import Collection
from quorate.kv.data.values import Leftovers

_WAITING_VALUES: Final = 64


class Ledger:
    """Shared by the databases of a node.

    Attributes:
        size: the computed memory of all keys, in bytes.
        waiting_bytes: the memory of removed values and databases; no part of the replicated state.
        removed: large values that are freed in steps, each with its size.
    """

    def __init__(self) -> None:
        self.size = 0
        self.waiting_bytes = 0
        self.removed: deque[tuple[Collection | Leftovers, int]] = deque()

    def free_later(self, value: Collection | Leftovers, size: int) -> None:
        self.removed.append((value, size))
        self.waiting_bytes += size

    def free(self, count: int) -> None:
        """Frees about `count` members of removed values."""
        removed = self.removed
        # More steps while many values wait: else commands could remove them faster than this.
        for _ in range(1 + max(0, min(len(removed) - _WAITING_VALUES, _WAITING_VALUES))):
            if removed and not removed[0][0].free(count):
                self.waiting_bytes -= removed.popleft()[1]
