"""Stores what a node remembers of its archive (`archive.memory`), and handles acknowledgements."""

import asyncio
import contextlib
import logging
from functools import partial

from msgspec.structs import replace

from quorate.archive.memory import ArchiveMemory, load_memory, save_memory
from quorate.codec.errors import DecodeError
from quorate.node.findings.archive import BEGUN_ANEW, GAP, STOPPED
from quorate.runtime.background import in_background
from quorate.server.tasks import report_failure
from quorate.storage.disk import Disk
from quorate.storage.errors import StorageError

SAVE_S = 60.0
"""How often ordinary progress is saved. Older witnesses do nearly as well as the latest ones."""
_FINAL_SAVE_TIMEOUT_S = 2.0

log = logging.getLogger("quorate")


class MemoryKeeper:
    """Saves the memory in the background, between `start` and `stop`. Every node has one.

    Args:
        disk: the data directory.

    Attributes:
        former_location: the location of an archive that the node no longer writes; else empty.
    """

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._saved: ArchiveMemory | None = None
        try:
            self._saved = load_memory(disk)
        except DecodeError as error:
            log.warning("%s: the node cannot tell whether its archive has lost objects", error)
        self._memory = self._saved
        self.former_location = "" if self._saved is None else self._saved.location
        self._is_due = asyncio.Event()
        self._is_stopping = False
        self._task: asyncio.Task[None]

    def use_location(self, location: str) -> None:
        """Records where the node archives. A changed location is taken as intended, not a loss."""
        self.former_location = ""
        if self._memory is None or self._memory.location != location:
            if self._memory is not None:
                log.info("its data was archived in %s before", self._memory.location)
            self._memory = ArchiveMemory(location)

    @property
    def memory(self) -> ArchiveMemory:
        """Available after `use_location`."""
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
        """Ends a finding about the archive; returns whether the node had it."""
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
                    log.warning("the node cannot save what it knows of its archive: %s", error)
                has_failed = True
            else:
                self._saved, has_failed = memory, False
