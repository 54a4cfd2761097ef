"""Runs a node's background tasks: clock and file checks, logging of findings, and archiving."""

import asyncio
import contextlib
import logging
import sys
import threading
import time
from collections.abc import Iterator

from quorate.node.findings.catalogue import FINDINGS
from quorate.node.findings.definition import Occurrence
from quorate.node.findings.disk import HANG_S
from quorate.node.findings.tracker import FindingChange
from quorate.node.monitoring.meter import DiskMeter
from quorate.node.node import Node
from quorate.protocol.status import ArchiveStatus, FileProblem
from quorate.runtime.background import running_tasks
from quorate.runtime.clock import monotonic_us
from quorate.server.archiving.archiver import Archiver
from quorate.server.archiving.losses import MemoryKeeper
from quorate.server.file_checks import FileWatch
from quorate.server.life.running_node import RunningNode
from quorate.server.peers.queries import CLOCK_PERIOD_S, reading_clocks

CHECK_PERIOD_S = 1.0

_STALLED_PERIODS = round(HANG_S / CHECK_PERIOD_S)
_LOG_LEVELS = {"notice": logging.INFO, "warning": logging.WARNING, "critical": logging.ERROR}

log = logging.getLogger("quorate")


class Upkeep:
    """Runs one node's file checks and archiving, and provides `ServerFacts` for its status.

    A node started without an archive still remembers an archive that it wrote earlier.
    """

    def __init__(self, running: RunningNode) -> None:
        config, node, store = running.config, running.node, running.store
        self._running = running
        self._files = FileWatch(
            node, store, running.tls, config.next_start, running.connect_address
        )
        self._keeper = MemoryKeeper(store.disk)
        self._is_archiving = False
        self._archiver = None
        if config.archive is not None:
            self._archiver = Archiver(config.archive, node, store, self._keeper)

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Reads clocks, checks files, samples the load and logs findings, within the context."""
        running, node = self._running, self._running.node
        with (
            reading_clocks(node, running.links, running.raiser),
            self._files.running(),
            running_tasks(
                _sample_load(running), _count_grace_period(running), _log_overridden_limit(running)
            ),
            _logging_findings(node),
        ):
            yield

    def start_archiving(self) -> None:
        self._is_archiving = True
        self._keeper.start()
        if self._archiver is not None:
            self._archiver.start()

    async def stop_archiving(self, *, writes_rest: bool) -> None:
        """Stops archiving. With `writes_rest`, first tries briefly to write the last entries."""
        if not self._is_archiving:
            return
        if self._archiver is not None:
            await self._archiver.stop(writes_rest=writes_rest)
        await self._keeper.stop()

    # ------------------------------------------------------------------ as `ServerFacts`

    def list_file_problems(self) -> tuple[FileProblem, ...]:
        return self._files.list_problems()

    def describe_archive(self) -> ArchiveStatus | None:
        return None if self._archiver is None else self._archiver.status()

    def former_archive(self) -> str:
        return self._keeper.former_location

    def acknowledge(self, finding: str) -> bool:
        return self._keeper.acknowledge(finding)


async def _sample_load(running: RunningNode) -> None:
    load, flow = running.node.overview.load, running.node.replica.flow
    while True:
        now, worked_s = monotonic_us(), time.process_time() + running.log_writer.blocked_s
        if sys.platform != "linux":  # macOS delays timers to save energy, so none counts as late
            load.due_at = now
        load.sample(now, worked_us=int(worked_s * 1e6), is_throttling=flow.is_limiting)
        await asyncio.sleep((load.due_at - now) / 1e6)


async def _count_grace_period(running: RunningNode) -> None:
    while True:
        await asyncio.sleep(CLOCK_PERIOD_S)
        running.advance_grace_period()


async def _log_overridden_limit(running: RunningNode) -> None:
    """Logs once that `CONFIG SET` has overridden the node's option."""
    option = running.config.settings.max_memory
    while option is not None:
        await asyncio.sleep(CHECK_PERIOD_S)
        stored = running.node.overview.figures.settings
        if stored.is_max_memory_chosen and stored.max_memory != option:
            log.warning("the option maxmemory has no effect, because CONFIG SET overrides it")
            return


@contextlib.contextmanager
def _logging_findings(node: Node) -> Iterator[None]:
    """Logs when each finding starts and ends, even if no client requests the status."""
    stalls = _StallWatch(node.meter.disk)
    threading.Thread(target=stalls.run, name="stall-watch", daemon=True).start()
    try:
        with running_tasks(_watch(node, stalls)):
            yield
    finally:
        stalls.stop.set()


async def _watch(node: Node, stalls: _StallWatch) -> None:
    while True:
        await asyncio.sleep(CHECK_PERIOD_S)
        stalls.checks += 1
        node.status()
        for change in node.overview.findings.take_changes():
            _log_change(change)


def _log_change(change: FindingChange) -> None:
    finding = change.finding
    if change.has_ended:
        subject = finding.subject and f" ({finding.subject})"
        log.info("finding %s%s has ended", finding.name, subject)
    else:
        level = _LOG_LEVELS[finding.severity]
        log.log(level, "finding %s: %s: %s", finding.name, finding.cause, finding.action)


class _StallWatch:
    """Logs `disk-hangs` from a thread, since an event loop blocked in fsync cannot log it.

    The thread counts its own wakeups instead of reading a clock, so suspending the process causes
    no false alarm.
    """

    def __init__(self, disk: DiskMeter) -> None:
        self.checks = 0
        """A counter that the event loop increments, to show that it runs."""
        self.stop = threading.Event()
        """Set this to stop the thread."""
        self._disk = disk

    def run(self) -> None:
        definition = next(each for each in FINDINGS if each.name == "disk-hangs")
        cause = f"its disk has not synced the log for {HANG_S} s, and the node answers nothing"
        finding = definition.describe(Occurrence(cause), age_ms=0)
        before, periods = (0, self._disk.write_began_at), 0
        while not self.stop.wait(CHECK_PERIOD_S):
            present = (self.checks, self._disk.write_began_at)
            if present == before and present[1] is not None:
                periods += 1
                if periods == _STALLED_PERIODS:
                    _log_change(FindingChange(finding, has_ended=False))
            else:
                if periods >= _STALLED_PERIODS:
                    _log_change(FindingChange(finding, has_ended=True))
                before, periods = present, 0
