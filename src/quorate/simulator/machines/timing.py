"""Decides when a simulated server runs each driver operation, and where long commands pause.

As in production, four activities proceed independently: turns, log writes, the removal of obsolete
log segments, and background snapshot tasks. Each operation takes a random time, so the server can
crash or its disk can fail before, during or after any of them.
"""

import random
from collections.abc import Callable
from functools import partial
from typing import Protocol

from quorate.raft.messages import PeerMessage
from quorate.replica.history import ApplyHistory
from quorate.server.batching import Postponer
from quorate.simulator.machines.driver import MemoryDriver, WriteChunk, WritePart
from quorate.simulator.machines.process import Process
from quorate.simulator.machines.scheduler import ServerClock

_BATCHING = 0.1
"""The chance that a turn leaves clients' commands to the next turn, to batch them."""
_UNSYNCED_TASK_US = 200
"""The maximum duration of a background task that needs no fsync."""
_SLICE_CHANCES = (0.01, 0.05, 0.3)
_SLICE_DURATIONS_US = (20, 1_000, 10_000)
_BUSY_TURN_US = 5_000
"""The time between the turns of a server whose `Processor` is busy."""


class Timing(Protocol):
    """Schedules the operations of one driver."""

    def schedule_turn(self) -> None:
        """Schedules a turn, because an event has changed the node."""

    def message_received(self, message: PeerMessage) -> None:
        """Schedules the work that another server's message has caused."""

    def schedule_alarm(self) -> None:
        """Schedules the driver's alarm, or does so again because the clock has changed."""


class DrawnTiming:
    """Runs each driver operation after a random delay.

    Args:
        turn_us: the delay from an event to the turn that handles it.
        slice_us: the additional delay while a command is paused.
    """

    def __init__(
        self,
        driver: MemoryDriver,
        process: Process,
        *,
        clock: ServerClock,
        rng: random.Random,
        draw_sync_time: Callable[[], int],
        turn_us: int,
        slice_us: int,
        processor: Processor | None,
        turn_ended: Callable[[], None],
    ) -> None:
        self._driver = driver
        self._process = process
        self._clock = clock
        self._rng = rng
        self._draw_sync_time = draw_sync_time
        self._turn_us = turn_us
        self._slice_us = slice_us
        self._processor = processor
        self._turn_ended = turn_ended
        # The postponer is not told about client data. That would suspend postponing so often that
        # few turns would be postponed.
        self._postponer = Postponer(driver.node.raft)
        self._is_turn_due = False
        self._is_turn_postponed = False
        self._is_batching = False
        self._is_syncing = False
        self._is_cleaning = False
        self._is_in_disk_task = False

    # ------------------------------------------------------------------ turns

    def schedule_turn(self) -> None:
        if not self._is_turn_due:
            self._is_turn_due = True
            delay_us = self._turn_us + self._slice_us * self._driver.node.replica.tasks.is_busy
            self._process.after(delay_us + min(self._busy_us(), _BUSY_TURN_US), self._run_turn)

    def _busy_us(self) -> int:
        return 0 if self._processor is None else self._processor.busy_us(self._clock.now)

    def message_received(self, message: PeerMessage) -> None:
        if self._is_turn_due or not self._postponer.may_postpone([message], self._clock.now):
            self.schedule_turn()
        else:
            self._is_turn_postponed = True
            self._run_urgent()

    def _run_urgent(self) -> None:
        while self._driver.run_urgent():
            self._begin_disk_task()
            self._begin_write()

    def _run_turn(self) -> None:
        self._is_turn_due = self._is_turn_postponed = False
        self._run_urgent()
        self._is_batching = not self._is_batching and self._rng.random() < _BATCHING
        if self._processor is not None:
            self._driver.node.replica.tasks.are_held = self._busy_us() > 0
        self._driver.run_turn(submits=not self._is_batching)
        self._begin_disk_task()
        self._begin_write()
        if self._busy_us() or self._is_batching:
            self.schedule_turn()
        now, replica = self._clock.now, self._driver.node.replica
        self._postponer.turn_ended(now, now, awaits_commits=replica.awaits_commits)
        self._turn_ended()
        if self._driver.advance_alarm():
            self.schedule_alarm()

    def schedule_alarm(self) -> None:
        if alarm := self._driver.alarm:
            self._process.at(self._clock.virtual_time(alarm), partial(self._wake, alarm))

    def _wake(self, alarm: int) -> None:
        if self._driver.wake(alarm):
            self.schedule_turn()

    # ------------------------------------------------------------------ the log

    def _begin_write(self) -> None:
        if self._driver.write is not None and not self._is_syncing:
            self._is_syncing = True
            if self._driver.store.needs_next_segment:
                self._driver.store.prepare_next_segment()
            self._driver.append()
            self._process.after(self._draw_sync_time(), self._sync)

    def _sync(self) -> None:
        self._is_syncing = False
        self._driver.sync()
        if self._driver.store.has_dead_segments and not self._is_cleaning:
            self._is_cleaning = True
            self._process.after(self._draw_sync_time(), self._clean)
        if self._is_turn_postponed:  # as in production after a fast fsync
            self._run_urgent()
        else:
            self.schedule_turn()

    def _clean(self) -> None:
        self._is_cleaning = False
        self._driver.store.remove_dead_segments()

    # ------------------------------------------------------------------ background disk tasks

    def _begin_disk_task(self) -> None:
        if self._driver.disk_tasks and not self._is_in_disk_task:
            self._is_in_disk_task = True
            task = self._driver.disk_tasks[0]
            syncs = isinstance(task, WritePart | WriteChunk) and task.is_last
            delay_us = self._draw_sync_time() if syncs else self._draw_short_time()
            self._process.after(delay_us, self._run_disk_task)

    def _run_disk_task(self) -> None:
        self._driver.run_disk_task()
        self._process.after(self._draw_short_time(), self._report_disk_task)

    def _report_disk_task(self) -> None:
        self._is_in_disk_task = False
        self._driver.report_disk_task()
        self._begin_disk_task()
        self.schedule_turn()

    def _draw_short_time(self) -> int:
        return 1 + self._rng.randrange(_UNSYNCED_TASK_US)


class Slices(Protocol):
    """A `SliceTimer` whose slices take virtual time."""

    duration_us: int
    """The time between two slices of a paused command."""

    def begin(self) -> None:
        """Starts a slice."""

    def is_over(self, *, may_vary: bool = False) -> bool:
        """Whether the command that asks has to pause."""


class EvenSlices:
    """Ends each slice after the same number of pause points, so a long command takes long."""

    def __init__(self, points: int, duration_us: int) -> None:
        self.duration_us = duration_us
        self._points = points
        self._passed = 0

    def begin(self) -> None:
        self._passed = 0

    def is_over(self, *, may_vary: bool = False) -> bool:
        if may_vary:
            return False
        self._passed += 1
        return self._passed > self._points


class DrawnSlices:
    """A `SliceTimer` that ends slices at random. Each server has a speed of its own."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._chance = rng.choice(_SLICE_CHANCES)
        self.duration_us = rng.choice(_SLICE_DURATIONS_US)
        self._is_over = False
        self._ended_in_a_row = 0

    def begin(self) -> None:
        self._ended_in_a_row = self._ended_in_a_row + 1 if self._is_over else 0
        self._is_over = False

    def is_over(self, *, may_vary: bool = False) -> bool:
        if may_vary:
            return False
        # The probability shrinks, so that thousands of pause points lead to only dozens of slices.
        chance = self._chance / (1 + self._ended_in_a_row) ** 2
        self._is_over = self._is_over or self._rng.random() < chance
        return self._is_over


class Processor:
    """A `SliceTimer` for a server that needs virtual time to apply entries.

    An entry is applied at once, and the node's tasks are then held until its time has passed. Raft
    keeps running meanwhile, as it does between the slices of a real node.
    """

    def __init__(self, step_ns: int, slices: Slices | None) -> None:
        self.step_ns = step_ns
        """How long one step of work takes (`kv.work`). It may be changed at any time."""
        self._slices = slices
        self._history = ApplyHistory()
        self._paid_steps = 0
        self._busy_until = 0

    def attach(self, history: ApplyHistory) -> None:
        """Starts to run a new process."""
        self._history, self._paid_steps, self._busy_until = history, 0, 0

    def begin(self) -> None:
        if self._slices is not None:
            self._slices.begin()

    def is_over(self, *, may_vary: bool = False) -> bool:
        if not may_vary and self._unpaid_us >= _BUSY_TURN_US:
            return True
        return self._slices is not None and self._slices.is_over(may_vary=may_vary)

    def busy_us(self, now: int) -> int:
        """Returns how long the entries that were applied so far still take."""
        if unpaid_us := self._unpaid_us:
            self._busy_until = max(self._busy_until, now) + unpaid_us
        self._paid_steps = self._history.steps
        return max(0, self._busy_until - now) if self.step_ns else 0

    @property
    def _unpaid_us(self) -> int:
        return (self._history.steps - self._paid_steps) * self.step_ns // 1000
