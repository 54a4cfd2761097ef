"""Detects lost objects and gaps, by comparing the archive with the node's record of it.

That record is called the *memory* (`archive.memory`). It includes *witnesses*: objects that the
node has seen and expects to find again. The memory is saved in the data directory, so a loss or gap
remains a finding across restarts, until it is repaired or an operator acknowledges it.
"""

import asyncio
import contextlib
import logging
import math
import secrets
from functools import partial

from msgspec.structs import replace

from quorate.archive.archive import Archive
from quorate.archive.memory import ArchiveMemory, find_loss, is_back, load_memory, save_memory
from quorate.archive.names import MARKERS
from quorate.archive.view import ArchiveView, Bookmark, Gap, find_gaps
from quorate.codec.errors import DecodeError
from quorate.node.findings.archive import BEGUN_ANEW, GAP, STOPPED
from quorate.runtime.background import in_background, report_failure
from quorate.runtime.clock import monotonic_us
from quorate.storage.disk import Disk
from quorate.storage.errors import StorageError

SAVE_S = 60.0
"""How often ordinary progress is saved. Older witnesses do nearly as well as the latest ones."""
_FINAL_SAVE_TIMEOUT_S = 2.0

FIRST_RECHECK_S = 3.0
"""The initial interval for checking whether a new loss or gap has been repaired."""

log = logging.getLogger("quorate")


class MemoryKeeper:
    """Saves the `ArchiveMemory` in the background, between `start` and `stop`, on every node."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._saved: ArchiveMemory | None = None
        try:
            self._saved = load_memory(disk)
        except DecodeError as error:
            log.warning("%s: the node cannot tell whether its archive has lost objects", error)
        self._memory = self._saved
        self.former_location = "" if self._saved is None else self._saved.location
        """The location of an archive that the node no longer writes; else empty."""
        self._is_due = asyncio.Event()
        self._is_stopping = False
        self._task: asyncio.Task[None]

    def use_location(self, location: str) -> None:
        """Records where the node archives. A changed location is taken as intended, not a loss."""
        self.former_location = ""
        if self._memory is None or self._memory.location != location:
            if self._memory is not None:
                log.info("this node's data was archived in %s before", self._memory.location)
            self._memory = ArchiveMemory(location)

    @property
    def memory(self) -> ArchiveMemory:
        """The node's record of the archive. Call `use_location` first."""
        assert self._memory is not None
        return self._memory

    def update(self, memory: ArchiveMemory) -> None:
        before, self._memory = self.memory, memory
        is_progress = (
            (memory.loss, memory.gaps, memory.marker) == (before.loss, before.gaps, before.marker)
            and memory.reached >= before.reached
            and len(memory.witnesses) <= len(before.witnesses)
        )
        if not is_progress:
            self._is_due.set()

    def start(self) -> None:
        self._is_due.set()
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(report_failure)

    async def stop(self) -> None:
        self._is_stopping = True
        self._is_due.set()
        await asyncio.wait((self._task,), timeout=_FINAL_SAVE_TIMEOUT_S)
        self._task.cancel()

    def acknowledge(self, finding: str) -> bool:
        """Clears a finding about the archive. Returns whether the finding was active."""
        memory = self._memory
        if finding == STOPPED and self.former_location:
            self._memory, self.former_location = None, ""
        elif finding == BEGUN_ANEW and memory is not None and memory.loss is not None:
            self._memory = replace(memory, loss=None)
        elif finding == GAP and memory is not None and memory.gaps:
            self._memory = replace(memory, gaps=())
        else:
            return False
        log.info("an operator has acknowledged %s", finding)
        self._is_due.set()
        return True

    async def _run(self) -> None:
        has_failed = is_last = False
        while not is_last:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(SAVE_S):
                    await self._is_due.wait()
            self._is_due.clear()
            memory, is_last = self._memory, self._is_stopping
            if memory == self._saved:
                continue
            try:
                await in_background(partial(save_memory, self._disk, memory))
            except StorageError as error:
                if not has_failed:
                    log.warning("the node cannot save its record of the archive: %s", error)
                has_failed = True
            else:
                self._saved, has_failed = memory, False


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
        """The maximum time between listings, which is short after a recent loss or gap."""
        memory = self._keeper.memory
        if memory.loss is None and not memory.gaps:
            return math.inf
        age_s = (monotonic_us() - self._noticed_at_us) / 1e6
        return max(FIRST_RECHECK_S, age_s / 10)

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
        """Clears the recorded loss if the archive has reappeared, and returns whether it has."""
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
        """Forgets gaps that were filled, or whose preceding history has been removed."""
        remaining: list[Gap] = []
        for gap in self._keeper.memory.gaps:
            remaining += await self._find_gaps(after=gap.first - 1, until=gap.last + 1)
        if self._keeper.memory.gaps:
            self._keeper.update(self._keeper.memory.with_gaps(remaining))

    async def follow(self, view: ArchiveView) -> None:
        """Records the archive's restorable index, and any gap that a new snapshot has skipped.

        The index can also decrease, if a piece after the newest snapshot is removed.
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
