"""Schedules and paces defragmentation, which shrinks the server process after deletions.

`quorate.defragmentation` does the actual copying. A run is triggered by *excess* memory: the
resident size minus the startup size, the data and the log. Part of the excess may really be in use,
for example by clients. Only a run can reveal that, so the excess left after a run becomes the new
baseline.
"""

import asyncio
import logging
import time
from collections.abc import Iterator
from itertools import chain
from typing import NamedTuple

from quorate.defragmentation import Mover
from quorate.kv.machine import KeyValueMachine
from quorate.node.node import Node
from quorate.replica.snapshot_taker import ENTRY_MEMORY_BYTES
from quorate.runtime.process import resident_bytes
from quorate.server.process.memory_tuning import (
    drop_spare_objects,
    exempt_from_collection,
    return_free_pages,
)
from quorate.wire.resp_limits import MIB

LEAST_EXCESS_BYTES = 16 * MIB
PATIENCE_S = 5.0
"""Unless memory is scarce, an excess must last this long, since new data may soon reuse it."""
_SCARCE_SHARE = 0.6
"""Memory is scarce if the process has more than this share of its limit."""
_URGENT_SHARE = 0.75
"""Beyond this share, keeping up with long commands matters more than short pauses."""
_FULL_SHARE = 0.9

_CHECK_PERIOD_S = 0.1
_SLICE_S = 0.002
_REST_S = 0.004
_LONGEST_HOLD_S = 0.02
"""The maximum time that a run delays commands, unless memory is scarce."""
_LONGEST_SCARCE_HOLD_S = 0.08
_LONGEST_URGENT_HOLD_S = 1.0
"""The maximum delay when urgent. It is well below the command timeout, which keeps running."""

log = logging.getLogger("quorate")


class MemoryUse(NamedTuple):
    """The memory of a process, in bytes."""

    resident: int
    startup: int
    """The resident size before the data was loaded."""
    content: int
    """The computed size of the data, plus the size of the log."""
    limit: int
    """The memory limit; 0 if unknown."""
    is_walked: bool = False
    """Whether a snapshot or a digest is being taken, which keeps deleted data alive."""

    @property
    def excess(self) -> int:
        return self.resident - self.startup - self.content

    @property
    def tolerance(self) -> int:
        """The excess that is not worth a run: half of the content, or less near the limit."""
        usual = max(LEAST_EXCESS_BYTES, self.content // 2)
        room = self.limit - self.startup - self.content
        return min(usual, max(room // 3, self.limit // 32)) if self.limit else usual

    @property
    def is_scarce(self) -> bool:
        return self.resident > self.limit * _SCARCE_SHARE > 0

    def hold_s(self, rested_s: float) -> float:
        """Returns how long a run may block commands after they have run for `rested_s`."""
        if self.resident > self.limit * _URGENT_SHARE > 0:
            return min(rested_s, _LONGEST_URGENT_HOLD_S)
        if self.is_scarce:
            return min(rested_s, _LONGEST_SCARCE_HOLD_S)
        return min(rested_s / 3, _LONGEST_HOLD_S)


class RunSchedule:
    """Decides when a run is due."""

    def __init__(self) -> None:
        self._accepted = 0  # the least excess since the last run
        self._most_content = 0  # since the last run began
        self._may_gain = False
        self._retry_s = PATIENCE_S
        self._needless_at_s = 0.0  # the last time at which no run was needed

    def check(self, use: MemoryUse, now_s: float) -> bool:
        """Notes the present use, and returns whether to begin a run."""
        self._accepted = max(0, min(self._accepted, use.excess))
        self._most_content = max(self._most_content, use.content)
        waited_s = now_s - self._needless_at_s
        if use.excess > self._accepted + use.tolerance:
            return use.is_scarce or (waited_s >= PATIENCE_S and not use.is_walked)
        # Deletions during a run, a snapshot, or requests in memory may have spoilt its result.
        has_shrunk = use.content < self._most_content - use.tolerance // 4
        if use.excess > use.tolerance and (self._may_gain or has_shrunk):
            return waited_s >= self._retry_s and (use.is_scarce or not use.is_walked)
        self._needless_at_s = now_s
        return False

    def record_run(self, before: MemoryUse, after: MemoryUse, now_s: float) -> None:
        """Records a run's result. Each retry that does not help doubles the next delay."""
        has_helped = before.excess - after.excess > after.tolerance // 4
        was_retry = before.excess <= self._accepted + before.tolerance
        self._retry_s = 2 * self._retry_s if was_retry and not has_helped else PATIENCE_S
        self._may_gain = has_helped or before.is_walked or after.is_walked
        self._accepted, self._most_content = after.excess, before.content
        self._needless_at_s = now_s


class Defragmenter:
    """Monitors the process's memory, and defragments the data and the log between commands."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._ceiling = 0.0  # the maximum resident size during a round
        self._is_full = False

    async def watch(self) -> None:
        """Runs until it is cancelled."""
        schedule, meter = RunSchedule(), self._node.meter
        while True:
            before = self._measure()
            is_due, is_asked = schedule.check(before, time.monotonic()), meter.keys.purges > 0
            if self._node.replica.is_restoring:
                await self._return_old_state()
            elif is_due or is_asked:
                meter.keys.purges, meter.is_defragmenting = 0, True
                await self._take_steps(self._steps(is_asked=is_asked))
                meter.is_defragmenting = False
                after = self._measure()
                schedule.record_run(before, after, time.monotonic())
                log.debug("defragmented from %s to %s", before, after)
            await asyncio.sleep(_CHECK_PERIOD_S)

    async def _return_old_state(self) -> None:
        """Returns free pages once during a restore, since the new values may not fit the holes."""
        replica = self._node.replica
        if replica.restored_bytes:  # the old state is freed before the first section is read
            await self._take_steps(return_free_pages())
        while replica.is_restoring and replica.restored_bytes:  # noqa: ASYNC110 - it has no events
            await asyncio.sleep(_CHECK_PERIOD_S)

    def _measure(self) -> MemoryUse:
        overview, replica = self._node.overview, self._node.replica
        entries = replica.raft.last_index - replica.raft.log_start.index
        log_bytes = replica.raft_state_bytes + entries * ENTRY_MEMORY_BYTES
        content = overview.figures.data_bytes + log_bytes
        info, is_walked = overview.info, replica.taker.is_walking or replica.digester.is_walking
        return MemoryUse(
            resident_bytes(), info.startup_bytes, content, overview.memory_bytes, is_walked
        )

    def _steps(self, *, is_asked: bool) -> Iterator[None]:
        node, machine, mover = self._node, self._node.state.machine, Mover()
        assert isinstance(machine, KeyValueMachine)
        while machine.free():
            yield
        yield from return_free_pages()
        use = self._measure()
        if use.excess <= use.tolerance // 2 and not is_asked:
            return
        for _ in range(2):
            drop_spare_objects()
            yield
            # A round keeps the originals beside their copies, which must not exhaust the memory.
            self._ceiling = max(use.limit * _FULL_SHARE, resident_bytes() + use.limit // 64)
            self._is_full = False
            moves = chain(machine.move(mover), node.raft.move_log(mover), node.meter.move(mover))
            while not (self._is_full or self._node.replica.is_restoring):
                if next(moves, self) is self:
                    break
                yield
            yield from mover.end_round()
        drop_spare_objects()
        yield
        yield from return_free_pages()

    async def _take_steps(self, steps: Iterator[None]) -> None:
        """Alternates with command execution. If memory is scarce, both get equal time."""
        tasks = self._node.replica.tasks
        while True:
            rested_from_s = time.monotonic()
            await asyncio.sleep(_REST_S)
            tasks.are_held = True  # or a busy node might start its next command immediately
            while tasks.is_running:  # noqa: ASYNC110 - each turn runs a slice of the task
                await asyncio.sleep(0)
            rested_s, use = time.monotonic() - rested_from_s, self._measure()
            self._is_full = use.resident > self._ceiling and use.limit > 0
            has_more = await self._work(steps, until_s=time.monotonic() + use.hold_s(rested_s))
            tasks.are_held = False
            if not has_more:
                return

    async def _work(self, steps: Iterator[None], *, until_s: float) -> bool:
        """Runs `steps`, yielding to Raft between time slices. Returns whether work remains."""
        slice_ends_s = time.monotonic() + _SLICE_S
        for _ in steps:
            if (now_s := time.monotonic()) >= min(until_s, slice_ends_s):
                exempt_from_collection()  # or the GC would scan all copies in one pause
                if now_s >= until_s:
                    return True
                await asyncio.sleep(0)
                slice_ends_s = time.monotonic() + _SLICE_S
        return False
