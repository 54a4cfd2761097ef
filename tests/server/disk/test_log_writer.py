"""Writes go to the event loop while the disk is quick, and otherwise to a thread."""

import asyncio
import threading
from functools import partial

import pytest
from tests.support.configurations import configuration_of
from tests.support.event_loops import stepped

from quorate.raft.configuration import NodeId
from quorate.raft.entry import LARGE_DATA_BYTES, Entry, EntryKind
from quorate.raft.ready import LogWrite
from quorate.raft.snapshot import LogStart, SnapshotMetadata
from quorate.server.disk.log_writer import (
    FAST_SYNC_S,
    QUICK_WRITES,
    RETRY_PREPARATION_S,
    SLOW_SYNC_S,
    SLOW_WRITES,
    LogWriter,
)
from quorate.storage.errors import DiskFailedError, DiskFullError, StorageError
from quorate.storage.snapshots import SnapshotPart

SEGMENT_SIZE = 8192
MORE_THAN_HALF = 5000
"""An entry of this size fills more than half of a segment, so the next one needs a new segment."""


class Stopwatch:
    """The clock that measures the writes: only the test moves it."""

    def __init__(self):
        self._seconds = 0.0

    def __call__(self):
        return self._seconds

    def add(self, seconds):
        self._seconds += seconds


class Writing:
    """A log writer, and what it has reported."""

    def __init__(self, store):
        self.clock = Stopwatch()
        self.durable: asyncio.Queue[int] = asyncio.Queue()
        self.failures: asyncio.Queue[StorageError] = asyncio.Queue()
        self.warnings: asyncio.Queue[str] = asyncio.Queue()
        self.store = store
        self.log = LogWriter(
            store,
            asyncio.get_running_loop(),
            on_failure=self.failures.put_nowait,
            on_warning=self.warnings.put_nowait,
            clock=self.clock,
        )
        self.log.start(self.durable.put_nowait)
        self._number = 0
        self._start: LogStart | None = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.log.close()

    def write(self, size=10, *, is_large=False):
        """Writes the next entry; returns whether it is durable at once."""
        self._number += 1
        entry = Entry(self._number, 1, 0, EntryKind.DATA, b"x" * size)
        start, self._start = self._start, None
        return self.log.write(LogWrite(self._number, 1, NodeId(1), (entry,), start, is_large))

    def snapshot(self):
        """Takes a snapshot of everything written; the next write tells the log about it."""
        metadata = SnapshotMetadata(self._number, 1, 0, configuration_of([1]))
        self.store.snapshots.write(SnapshotPart(metadata, (b"",), is_first=True, is_last=True))
        self._start = LogStart(self._number, 1)

    async def write_durably(self, size=10, *, is_large=False):
        """Writes the next entry and waits until it is durable; returns whether that was at once.

        Raises:
            StorageError: it has failed, on the event loop or in the thread.
        """
        at_once = self.write(size, is_large=is_large)
        if not at_once:
            outcomes = [asyncio.create_task(q.get()) for q in (self.durable, self.failures)]
            done, _ = await asyncio.wait(outcomes, return_when=asyncio.FIRST_COMPLETED)
            for task in outcomes:
                task.cancel()
            (outcome,) = [task.result() for task in done]
            if isinstance(outcome, StorageError):
                raise outcome
            assert outcome == self._number
        return at_once


class Gate:
    """Blocks the threads of the log until the test opens it."""

    def __init__(self):
        self._opened = threading.Event()
        self.has_waiting = threading.Event()

    def pass_through(self):
        """Blocks the calling thread, unless that runs the event loop."""
        if threading.current_thread() is not threading.main_thread():
            self.has_waiting.set()
            self._opened.wait()

    def open(self):
        self._opened.set()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.open()  # otherwise a failed test would wait for ever when the log is closed


async def until(condition):
    """Runs the event loop until a condition holds that nothing reports."""
    while not condition():  # noqa: ASYNC110 - a thread brings it about
        await asyncio.sleep(0)


async def test_a_quick_write_is_durable_at_once(new_store):
    store = new_store()
    with Writing(store) as writing:
        before = store.raft_state_bytes
        assert writing.write()
        assert writing.log.raft_state_bytes == store.raft_state_bytes > before
    assert writing.durable.empty()


async def test_a_slow_write_moves_the_next_to_a_thread(new_store, disk):
    with Writing(new_store()) as writing:
        disk.before_sync = lambda: writing.clock.add(0.9 * SLOW_SYNC_S)
        for _ in range(3):
            assert await writing.write_durably()
        disk.before_sync = lambda: writing.clock.add(1.1 * SLOW_SYNC_S)
        assert await writing.write_durably(), "it was started on the loop"
        assert not await writing.write_durably()


async def written_on_loop(writing, disk, durations_s):
    """Makes writes that take these times. Returns for each whether it blocked the event loop."""
    on_loop = []
    for seconds in durations_s:
        disk.before_sync = partial(writing.clock.add, seconds)
        on_loop.append(await writing.write_durably())
    return on_loop


async def test_a_network_disk_rarely_blocks_the_loop(new_store, disk):
    """With an fsync of a few milliseconds, every write blocked the loop, and so delayed reads."""
    expected = [True] * SLOW_WRITES + ([False] * QUICK_WRITES + [True]) * 2
    with Writing(new_store()) as writing:
        assert await written_on_loop(writing, disk, [0.003] * len(expected)) == expected


async def test_a_fast_disk_stays_on_the_loop_of_a_busy_host(new_store, disk):
    """A saturated cluster on two cores used the thread, and so a quarter more CPU time."""
    with Writing(new_store()) as writing:
        assert all(await written_on_loop(writing, disk, [0.0002, *[0.004] * 20] * 5))


async def test_waiting_for_the_gil_keeps_no_fast_disk_in_the_thread(new_store, disk):
    with Writing(new_store()) as writing:
        await written_on_loop(writing, disk, [2 * SLOW_SYNC_S, *[0.005] * QUICK_WRITES])
        assert all(await written_on_loop(writing, disk, [FAST_SYNC_S / 2, 0.005] * 3))


async def test_a_large_entry_goes_to_the_thread(new_store):
    with Writing(new_store()) as writing:
        assert await writing.write_durably()  # keeps the first segment from being removed
        assert not await writing.write_durably(LARGE_DATA_BYTES + 1, is_large=True)
        assert await writing.write_durably()


async def test_quick_writes_return_to_the_loop(new_store, disk):

    async def write_slowly():
        disk.before_sync = lambda: writing.clock.add(2 * SLOW_SYNC_S)
        at_once = await writing.write_durably()
        disk.before_sync = lambda: writing.clock.add(SLOW_SYNC_S / 2)
        return at_once

    with Writing(new_store()) as writing:
        assert await write_slowly()
        for _ in range(QUICK_WRITES - 1):
            assert not await writing.write_durably()
        assert not await write_slowly(), "it starts the count again"
        for _ in range(QUICK_WRITES):
            assert not await writing.write_durably()
        assert await writing.write_durably()


async def test_a_slow_sync_does_not_block_the_loop(new_store, disk):
    gate = Gate()
    with Writing(new_store()) as writing, gate:
        disk.before_sync = lambda: writing.clock.add(2 * SLOW_SYNC_S)
        writing.write()
        disk.before_sync = gate.pass_through
        assert not writing.write()
        await until(gate.has_waiting.is_set)
        assert writing.durable.empty()
        gate.open()
        assert await writing.durable.get() == 2


async def test_closing_waits_for_the_write(new_store, disk):
    gate = Gate()
    synced: list[str] = []

    def sync():
        gate.pass_through()
        synced.append("the second write")

    with Writing(new_store()) as writing:
        disk.before_sync = lambda: writing.clock.add(2 * SLOW_SYNC_S)
        writing.write()
        disk.before_sync = sync
        assert not writing.write()
        await until(gate.has_waiting.is_set)
        assert not synced
        gate.open()
    assert synced
    await asyncio.sleep(0)
    assert writing.durable.empty(), "a result that comes after closing is dropped"


@pytest.mark.parametrize(
    "error", [DiskFailedError("wal", "sync", "I/O error"), DiskFullError("wal", "write to")]
)
async def test_a_failure_on_the_loop_is_final(new_store, disk, error):
    def fail():
        raise error

    with Writing(new_store()) as writing:
        disk.before_sync = fail
        with pytest.raises(StorageError):
            writing.write()
        disk.before_sync = lambda: None
        with pytest.raises(StorageError):
            writing.write()
    assert writing.durable.empty()


async def test_a_failure_in_the_thread_is_final(new_store, disk):
    def fail():
        raise DiskFailedError("wal", "sync", "I/O error")

    with Writing(new_store()) as writing:
        disk.before_sync = lambda: writing.clock.add(2 * SLOW_SYNC_S)
        writing.write()
        disk.before_sync = fail
        assert not writing.write()
        assert isinstance(await writing.failures.get(), DiskFailedError)
        disk.before_sync = lambda: None
        assert not writing.write()
        assert isinstance(await writing.failures.get(), DiskFailedError)
    assert writing.durable.empty()


async def test_no_space_for_a_spare_segment_is_a_warning(new_store, disk):
    def refuse():
        raise DiskFullError("wal.spare", "preallocate")

    with Writing(new_store(segment_size=8192)) as writing:
        disk.before_preallocate = refuse
        await writing.write_durably(5000)
        await writing.write_durably()  # the segment is half full
        assert "no space for the next segment" in await writing.warnings.get()
        await writing.write_durably()
        with pytest.raises(DiskFullError):
            await writing.write_durably(5000)


@stepped
async def test_preparing_is_retried_after_a_pause(new_store, disk):
    attempts: list[float] = []

    loop = asyncio.get_running_loop()

    def refuse():
        attempts.append(loop.time())
        raise DiskFullError("wal.spare", "preallocate")

    store = new_store(segment_size=SEGMENT_SIZE)
    with Writing(store) as writing:
        disk.before_preallocate = refuse
        await writing.write_durably(MORE_THAN_HALF)
        await writing.warnings.get()
        await writing.write_durably()
        loop.step(0.9 * RETRY_PREPARATION_S)
        await writing.write_durably()
        loop.step(0.2 * RETRY_PREPARATION_S)
        await writing.warnings.get()
        disk.before_preallocate = lambda: None
        loop.step(1.1 * RETRY_PREPARATION_S)
        await until(lambda: not store.needs_next_segment)
    assert attempts == pytest.approx([0, 1.1 * RETRY_PREPARATION_S])
    assert writing.warnings.empty()


# --------------------------------------------------------------------- preparing segments


class Preparers:
    """Notes the threads that preallocate segments, and blocks all but the event loop's."""

    def __init__(self, disk):
        self.gate = Gate()
        self._disk = disk
        self._threads: list[threading.Thread] = []

    @property
    def on_loop(self):
        """Tells for each segment whether a write on the event loop had to create it."""
        return [thread is threading.main_thread() for thread in self._threads]

    def __enter__(self):
        self._disk.before_preallocate = self._preallocating
        return self

    def __exit__(self, *_):
        self.gate.open()

    def _preallocating(self):
        self._threads.append(threading.current_thread())
        self.gate.pass_through()


@pytest.mark.parametrize("is_slow", [False, True], ids=["on the loop", "in the thread"])
async def test_half_a_segment_starts_the_next(new_store, disk, is_slow):
    store = new_store(segment_size=SEGMENT_SIZE)
    with Writing(store) as writing, Preparers(disk) as preparers:
        preparers.gate.open()
        if is_slow:
            disk.before_sync = lambda: writing.clock.add(2 * SLOW_SYNC_S)
        await writing.write_durably()
        assert preparers.on_loop == []
        for count in range(1, 6):
            assert await writing.write_durably(MORE_THAN_HALF) is not is_slow
            await until(lambda: not store.needs_next_segment)  # without another write
            assert preparers.on_loop == [False] * count


async def test_a_half_full_log_starts_the_next(new_store, disk):
    with Writing(new_store(segment_size=SEGMENT_SIZE)) as writing, Preparers(disk) as preparers:
        writing.write(MORE_THAN_HALF)
        await until(preparers.gate.has_waiting.is_set)
    store = new_store(segment_size=SEGMENT_SIZE)
    with Preparers(disk) as preparers, Writing(store):
        preparers.gate.open()
        await until(lambda: not store.needs_next_segment)
        assert preparers.on_loop == [False]


async def test_preparing_does_not_delay_writes(new_store, disk):
    store = new_store(segment_size=SEGMENT_SIZE)
    with Writing(store) as writing, Preparers(disk) as preparers:
        assert writing.write(MORE_THAN_HALF)
        await until(preparers.gate.has_waiting.is_set)
        for _ in range(10):
            assert writing.write()
        assert preparers.on_loop == [False]


async def test_writes_may_outrun_the_preparation(new_store, disk):
    store = new_store(segment_size=SEGMENT_SIZE)
    with Writing(store) as writing, Preparers(disk) as preparers:
        assert writing.write(MORE_THAN_HALF)
        await until(preparers.gate.has_waiting.is_set)
        assert writing.write(MORE_THAN_HALF)
        assert preparers.on_loop == [False, True]
        preparers.gate.open()
        await until(lambda: not store.needs_next_segment)
        assert writing.write(MORE_THAN_HALF)  # into the one that was late
        await until(lambda: not store.needs_next_segment)
        assert preparers.on_loop == [False, True, False]


async def test_a_segment_filled_before_its_report(new_store, disk):
    # 1. The thread has prepared a segment, and its report waits for the event loop's next turn.
    # 2. In the present turn half of that segment is filled. The next one is not started, because
    #    the event loop still sees a preparation under way.
    # 3. The next turn takes the report. No write follows, but the next segment must be started now,
    #    because the next write may need it.
    store = new_store(segment_size=SEGMENT_SIZE)
    with Writing(store) as writing, Preparers(disk) as preparers:
        preparers.gate.open()
        assert writing.write(MORE_THAN_HALF)
        while store.needs_next_segment:
            pass  # the thread works, the loop stands still
        assert writing.write(MORE_THAN_HALF)
        assert store.needs_next_segment
        await until(lambda: not store.needs_next_segment)
        assert preparers.on_loop == [False, False]


# --------------------------------------------------------------------- removing segments


def segments(disk):
    return sorted(name for name in disk.names() if name.endswith(".wal"))


@pytest.mark.long
@pytest.mark.parametrize("is_slow", [False, True], ids=["on the loop", "in the thread"])
async def test_old_segments_are_removed_in_a_thread(new_store, disk, is_slow):
    store = new_store(segment_size=SEGMENT_SIZE)
    with Writing(store) as writing:
        removers = set()
        disk.before_remove = lambda _: removers.add(threading.current_thread())
        if is_slow:
            disk.before_sync = lambda: writing.clock.add(2 * SLOW_SYNC_S)
        for _ in range(4):
            await writing.write_durably(MORE_THAN_HALF)
        full = segments(disk)[:3]
        writing.snapshot()
        assert set(full) <= set(segments(disk)), "the log does not know about the snapshot yet"
        await writing.write_durably()
        await until(lambda: not set(full) & set(segments(disk)))
        assert removers
        assert threading.main_thread() not in removers
        assert writing.failures.empty()


async def test_removing_does_not_delay_writes(new_store, disk):
    store = new_store(segment_size=SEGMENT_SIZE)
    with Writing(store) as writing, Gate() as gate:
        for _ in range(4):
            assert writing.write(MORE_THAN_HALF)
            await until(lambda: not store.needs_next_segment)
        writing.snapshot()
        disk.before_remove = lambda _: gate.pass_through()
        assert writing.write()
        await until(gate.has_waiting.is_set)
        for _ in range(4):
            assert not await writing.write_durably(MORE_THAN_HALF), "its fsync may be slow now"
        covered = segments(disk)[:-2]
        disk.before_remove = lambda _: None
        writing.snapshot()
        assert not await writing.write_durably()
        assert set(covered) <= set(segments(disk))
        gate.open()
        await until(lambda: not set(covered) & set(segments(disk)))  # without another write


async def test_a_failed_removal_ends_the_node(new_store, disk):
    error = DiskFailedError("0000000001.wal", "remove", "I/O error")

    def fail(_):
        raise error

    with Writing(new_store(segment_size=SEGMENT_SIZE)) as writing:
        for _ in range(3):
            await writing.write_durably(MORE_THAN_HALF)
        writing.snapshot()
        disk.before_remove = fail
        await writing.write_durably()
        assert await writing.failures.get() is error
