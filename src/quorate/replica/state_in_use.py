"""The replicated state that a node uses, the one that it restores, and old ones to be freed.

A snapshot is restored section by section into a new state, while the old one keeps answering.
Freeing millions of keys takes long too, so old states are freed a little in each turn. Data that
commands have removed is freed more slowly, because all nodes do that at the same time.
"""

from collections.abc import Callable, Iterator
from itertools import chain
from typing import Final, Generic

from quorate.replica.replicated_state import QueryT, ReplicatedState, ResultT

FREEING_PAUSE_US: Final = 20_000
"""The pause between two steps of freeing removed data.

It allows about 30,000 keys a second. With shorter pauses, commands wait noticeably longer.
"""


class StateInUse(Generic[QueryT, ResultT]):
    """Holds the state and replaces it with a restored one.

    Args:
        new_state: makes an empty state.

    Attributes:
        state: the state as of the last entry applied.
        restored_bytes: how much of the snapshot being restored was read.
    """

    def __init__(self, new_state: Callable[[], ReplicatedState[QueryT, ResultT]]) -> None:
        self._new_state = new_state
        self.state = new_state()
        self.restored_bytes = 0
        self._restoring: ReplicatedState[QueryT, ResultT] | None = None
        self._old: Iterator[None] | None = None
        self._last_turn = 0
        self._next_step_at = 0
        self._has_removed = False

    @property
    def is_restoring(self) -> bool:
        """Whether a snapshot is being restored."""
        return self._restoring is not None

    @property
    def level(self) -> int:
        """The level of the state, or of the one that replaces it."""
        return max(self.state.level, self._restoring.level if self._restoring is not None else 1)

    def begin_restoring(self, now: int) -> None:
        """Starts to restore a snapshot, and drops any restore in progress."""
        if self._restoring is not None:
            self._drop(self._restoring, now)
        self._restoring = self._new_state()
        self.restored_bytes = 0

    def restore(self, section: bytes, now: int) -> bool:
        """Restores the next section; returns whether it was the last and the new state is in use.

        Raises:
            ValueError: the bytes are not the next section of a snapshot.
        """
        assert self._restoring is not None
        self._restoring.restore(section)
        self.restored_bytes += len(section)
        if not self._restoring.is_restored:
            return False
        self._drop(self.state, now)
        self.state, self._restoring = self._restoring, None
        return True

    def _drop(self, state: ReplicatedState[QueryT, ResultT], now: int) -> None:
        self._old = chain(self._old or (), state.dismantle())
        self._last_turn = now

    def free_old(self, now: int) -> None:
        """Takes one step in freeing old states and removed data."""
        self._last_turn = now
        if now >= self._next_step_at:
            self._next_step_at = now + FREEING_PAUSE_US
            self._has_removed = self.state.free()
        if self._old is not None and next(self._old, self) is self:
            self._old = None

    def deadline(self) -> int | None:
        """When to call `free_old` next; None if there is nothing to free."""
        if self._old is not None:
            return self._last_turn
        return self._next_step_at if self._has_removed else None
