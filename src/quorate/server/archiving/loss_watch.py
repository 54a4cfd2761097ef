"""Compares the archive with the node's memory of it, to notice lost objects and gaps."""

import secrets
from functools import partial

from msgspec.structs import replace

from quorate.archive.archive import Archive
from quorate.archive.gaps import Gap, find_gaps
from quorate.archive.memory import find_loss, is_back
from quorate.archive.names import MARKERS
from quorate.archive.view import ArchiveView, Bookmark
from quorate.runtime.background import in_background
from quorate.runtime.clock import monotonic_us
from quorate.server.archiving.memory_keeper import MemoryKeeper
from quorate.server.archiving.settings import FIRST_RECHECK_S, IDLE_LISTING_S


class LossWatch:
    """Watches one archive. Its coroutines run one at a time, and raise `ArchiveError`.

    An operator's acknowledgement may change the memory while a coroutine waits.
    """

    def __init__(self, archive: Archive, keeper: MemoryKeeper, *, keep_ms: int | None) -> None:
        self._archive = archive
        self._keeper = keeper
        self._keep_ms = keep_ms
        self._noticed_at_us = monotonic_us()

    @property
    def recheck_s(self) -> float:
        """The longest time between two listings: short while a loss or a gap is fresh."""
        memory = self._keeper.memory
        if memory.loss is None and not memory.gaps:
            return IDLE_LISTING_S
        age_s = (monotonic_us() - self._noticed_at_us) / 1e6
        return min(IDLE_LISTING_S, max(FIRST_RECHECK_S, age_s / 10))

    @property
    def lost_after(self) -> int | None:
        """The index after which an archive that has disappeared would need the log."""
        loss = self._keeper.memory.loss
        return None if loss is None else loss.reached

    async def add_marker(self) -> None:
        """Writes the object that distinguishes this archive from a later one in its place."""
        marker = self._keeper.memory.marker or MARKERS + secrets.token_hex(8)
        await in_background(partial(self._archive.add_marker, marker))
        self._keeper.update(replace(self._keeper.memory, marker=marker))

    async def check_return(self) -> bool:
        """Ends a loss if the archive is back; returns whether it is."""
        loss = self._keeper.memory.loss
        if loss is None:
            return False
        if not await in_background(partial(is_back, self._archive, loss, keep_ms=self._keep_ms)):
            return False
        self._keeper.update(self._keeper.memory.before_loss())
        return True

    async def check_witnesses(self) -> None:
        """Records a loss if a witness, an object that was seen before, is gone."""
        loss = await in_background(
            partial(find_loss, self._archive, self._keeper.memory, keep_ms=self._keep_ms)
        )
        if loss is not None:
            self._keeper.update(self._keeper.memory.with_loss(loss))
            self._noticed_at_us = monotonic_us()

    def note_witnesses(self, bookmark: Bookmark) -> None:
        """Remembers the objects that the next listing has to find again."""
        parts = (bookmark.snapshot or bookmark.first_piece, bookmark.piece)
        self._keeper.update(self._keeper.memory.with_witnesses(parts))

    async def check_known_gaps(self) -> None:
        """Drops gaps that were filled, or removed with the points in time before them."""
        remaining: list[Gap] = []
        for gap in self._keeper.memory.gaps:
            remaining += await self._find_gaps(after=gap.first - 1, until=gap.last + 1)
        if self._keeper.memory.gaps:
            self._keeper.update(self._keeper.memory.with_gaps(remaining))

    async def follow(self, view: ArchiveView) -> None:
        """Records the archive's progress. A snapshot may have bridged a gap.

        The archive also goes back, if a piece after its newest snapshot is removed.
        """
        reached, restorable = self._keeper.memory.reached, view.restorable_index
        if restorable == reached:
            return
        found = []
        if view.snapshot is not None and 0 < reached < view.snapshot.last - 1:
            found = await self._find_gaps(after=reached, until=view.snapshot.last)
        if found:
            self._noticed_at_us = monotonic_us()
        memory = self._keeper.memory
        self._keeper.update(replace(memory.with_gaps((*memory.gaps, *found)), reached=restorable))

    async def _find_gaps(self, *, after: int, until: int) -> list[Gap]:
        return await in_background(partial(find_gaps, self._archive, after=after, until=until))
