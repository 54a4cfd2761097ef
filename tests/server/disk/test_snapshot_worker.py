"""Snapshots are read and written in a thread, which reports to the event loop."""

import asyncio
import threading

import pytest
from tests.support.configurations import configuration_of
from tests.support.event_loops import stepped

from quorate.raft.configuration import NodeId
from quorate.raft.messages import InstallSnapshot
from quorate.raft.ready import ChunkToSend, Envelope, LogWrite, ReceivedChunk
from quorate.raft.snapshot import SnapshotMetadata
from quorate.server.disk.log_writer import LogWriter
from quorate.server.disk.restoring import BYTES_AT_A_TIME, RESTORE_PAUSE_US, SECTIONS_AT_A_TIME
from quorate.server.disk.snapshot_worker import FULL_DISK_PERIOD_S, SnapshotWorker
from quorate.storage.errors import CorruptionError, DiskFailedError, DiskFullError, StorageError
from quorate.storage.snapshot_file import SYNC_BYTES
from quorate.storage.snapshots import SnapshotPart

Event = tuple[object, ...]

LEADER = NodeId(2)


def metadata(index):
    return SnapshotMetadata(index, 1, 0, configuration_of([1]))


def part(index, *sections, first=True, last=True):
    return SnapshotPart(metadata(index), sections, is_first=first, is_last=last)


def piece(index, size, offset, data):
    return ReceivedChunk(LEADER, InstallSnapshot(1, 1, metadata(index), size, offset, data))


class Working:
    """A worker, and its reports in order."""

    def __init__(self, store):
        self.reports: asyncio.Queue[Event] = asyncio.Queue()
        self.warnings: list[str] = []
        self.failures: asyncio.Queue[StorageError] = asyncio.Queue()
        self.goes_on = True
        self.worker = SnapshotWorker(
            store.snapshots,
            asyncio.get_running_loop(),
            on_failure=self.failures.put_nowait,
            on_warning=self.warnings.append,
        )
        self.worker.start(self)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.worker.close()

    def part_written(self, stored):
        self._report("written", stored.metadata.index if stored else None)

    def part_failed(self):
        self._report("failed")

    def chunk_read(self, envelope):
        self._report("read", envelope)

    def snapshot_damaged(self, index):
        self._report("damaged", index)

    def chunk_written(self, chunk, next_offset):
        self._report("received", chunk.request.offset, next_offset)

    def sections_read(self, sections):
        self._report("sections", *sections)
        return self.goes_on and bool(sections)

    def _report(self, *event):
        assert threading.current_thread() is threading.main_thread()
        self.reports.put_nowait(event)

    async def restored(self):
        """Restores the newest snapshot; returns the reports."""
        self.worker.restore()
        events = []
        while (event := await self.reports.get()) != ("sections",):
            events.append(event)
        return events


async def test_parts_are_written_in_order(new_store):
    store = new_store()
    with Working(store) as working:
        working.worker.write(part(7, b"one", last=False))
        working.worker.write(part(7, b"two", first=False))
        assert await working.reports.get() == ("written", None)
        assert await working.reports.get() == ("written", 7)
        assert await working.restored() == [("sections", b"one", b"two")]


async def test_writing_does_not_block_the_loop(new_store, disk):
    with Working(new_store()) as working:
        waits, opened = threading.Event(), threading.Event()

        def wait():
            waits.set()
            opened.wait()

        disk.before_write = wait
        working.worker.write(part(7, b"state"))
        while not waits.is_set():  # noqa: ASYNC110 - a thread brings it about
            await asyncio.sleep(0)
        assert working.reports.empty()
        opened.set()
        assert await working.reports.get() == ("written", 7)


async def test_a_snapshot_is_sent_in_pieces(new_store):
    store = new_store()
    with Working(store) as working:
        working.worker.write(part(7, b"state" * 100))
        await working.reports.get()
        assert store.snapshots.newest is not None
        size = store.snapshots.newest.size
        data = b""
        for offset, length in ((0, 300), (300, size - 300)):
            request = InstallSnapshot(1, 1, metadata(7), size, offset, b"")
            working.worker.read(ChunkToSend(NodeId(3), request, length))
            read, envelope = await working.reports.get()
            assert read == "read"
            assert isinstance(envelope, Envelope)
            assert isinstance(envelope.message, InstallSnapshot)
            assert (envelope.to, envelope.message.offset) == (NodeId(3), offset)
            data += envelope.message.data
        gone = InstallSnapshot(1, 1, metadata(6), size, 0, b"")
        working.worker.read(ChunkToSend(NodeId(3), gone, 10))
        assert await working.reports.get() == ("read", None)
        # Bytes of snapshot 7 cannot be snapshot 8, so the received file is discarded.
        working.worker.receive(piece(8, size, 0, data[:300]))
        working.worker.receive(piece(8, size, 300, data[300:]))
        assert await working.reports.get() == ("received", 0, 300)
        assert await working.reports.get() == ("received", 300, 0)
        assert not working.warnings


async def test_a_doubted_snapshot_is_checked(new_store, disk):
    with Working(new_store()) as working:
        working.worker.write(part(7, b"state" * 100))
        await working.reports.get()
        request = InstallSnapshot(1, 1, metadata(7), 700, 0, b"")
        doubted = ChunkToSend(NodeId(3), request, 100, is_doubted=True)
        working.worker.read(doubted)
        read, envelope = await working.reports.get()
        assert read == "read"
        assert isinstance(envelope, Envelope)
        (name,) = [name for name in disk.names() if name.endswith(".snapshot")]
        disk.open(name).write_at(300, b"damage")
        working.worker.read(doubted)
        assert await working.reports.get() == ("damaged", 7)
        (warning,) = working.warnings
        assert warning.startswith(f"{disk.location(name)} is damaged at byte ")
        assert "another snapshot is taken in its place" in warning
        assert working.failures.empty()


async def test_sections_are_read_in_groups(new_store):
    with Working(new_store()) as working:
        sections = [b"%d" % n for n in range(2 * SECTIONS_AT_A_TIME + 1)]
        working.worker.write(part(7, *sections))
        await working.reports.get()
        first, second, third = await working.restored()
        assert first == ("sections", *sections[:SECTIONS_AT_A_TIME])
        assert second == ("sections", *sections[SECTIONS_AT_A_TIME:-1])
        assert third == ("sections", sections[-1])


async def test_a_long_section_ends_its_group(new_store):
    with Working(new_store()) as working:
        sections = [b"before", b"x" + bytes(BYTES_AT_A_TIME + 1000), b"behind"]
        working.worker.write(part(7, *sections))
        await working.reports.get()
        assert await working.restored() == [("sections", *sections[:2]), ("sections", b"behind")]


async def test_a_restoration_can_be_stopped(new_store):
    with Working(new_store()) as working:
        working.worker.write(part(7, *[b"state"] * 3 * SECTIONS_AT_A_TIME))
        await working.reports.get()
        working.goes_on = False
        working.worker.restore()
        await working.reports.get()
        working.worker.write(part(8, b"state"))
        assert await working.reports.get() == ("written", 8)


async def test_an_overtaken_restoration_stops(new_store):
    # 1. A node restores a snapshot.
    # 2. The leader sends a newer one, whose restoration starts with an empty state.
    # 3. Sections of the old one that are read already must not get into that state.
    with Working(new_store()) as working:
        working.worker.write(part(7, *[b"old"] * 3 * SECTIONS_AT_A_TIME))
        await working.reports.get()
        working.worker.restore()
        await working.reports.get()
        working.worker.write(part(8, b"new"))
        while (await working.reports.get()) != ("written", 8):
            pass
        while not working.reports.empty():  # sections from before the new restoration
            working.reports.get_nowait()
        assert await working.restored() == [("sections", b"new")]
        assert working.reports.empty()


# --------------------------------------------------------------------- a disk that is full or fails


def full():
    raise DiskFullError("snapshot", "write to")


async def test_a_full_disk_fails_only_the_snapshot(new_store, disk):
    with Working(new_store()) as working:
        working.worker.write(part(7, b"one", last=False))
        await working.reports.get()
        disk.before_write = full
        working.worker.write(part(7, b"two", first=False))
        assert await working.reports.get() == ("failed",)
        assert not working.warnings  # the node has a finding for it
        disk.before_write = lambda: None
        working.worker.write(part(8, b"state"))
        assert await working.reports.get() == ("written", 8)
        assert working.failures.empty()


@stepped
async def test_warnings_of_a_full_disk_are_rare(new_store, disk):
    loop = asyncio.get_running_loop()
    with Working(new_store()) as working:
        disk.before_write = full
        for _ in range(3):
            working.worker.receive(piece(7, 1000, 0, bytes(500)))
            assert await working.reports.get() == ("received", 0, 0)
        (warning,) = working.warnings
        assert "the leader's snapshot cannot be stored" in warning
        loop.step(FULL_DISK_PERIOD_S)
        working.worker.receive(piece(7, 1000, 0, bytes(500)))
        assert await working.reports.get() == ("received", 0, 0)
        assert len(working.warnings) == 2
        disk.before_write = lambda: None
        working.worker.receive(piece(7, 1000, 0, bytes(500)))
        assert await working.reports.get() == ("received", 0, 500)
        assert working.failures.empty()


@pytest.mark.parametrize("is_own", [True, False], ids=["taken", "received"])
async def test_a_failed_sync_ends_the_node(new_store, disk, is_own):
    with Working(new_store()) as working:
        error = DiskFailedError("snapshot", "sync", "I/O error")

        def fail():
            raise error

        disk.before_sync = fail
        if is_own:
            working.worker.write(part(8, b"state"))
        else:
            working.worker.receive(piece(8, 2 * SYNC_BYTES, 0, bytes(SYNC_BYTES)))
        assert await working.failures.get() is error
        assert working.reports.empty()


async def test_a_damaged_restoration_ends_the_node(new_store, disk):
    with Working(new_store()) as working:
        working.worker.write(part(7, b"state" * 100))
        await working.reports.get()
        (name,) = [name for name in disk.names() if name.endswith(".snapshot")]
        disk.open(name).write_at(200, b"damage")
        working.worker.restore()
        assert isinstance(await working.failures.get(), CorruptionError)
        assert working.reports.empty()


@pytest.mark.long
async def test_a_restore_pauses_while_a_newer_snapshot_arrives(new_store):
    store, loop = new_store(), asyncio.get_running_loop()
    store.snapshots.write(part(7, b"old"))
    with Working(store) as working:
        began_s = loop.time()
        working.worker.receive(piece(9, 100, 0, b"start"))
        assert await working.restored() == [("received", 0, 5), ("sections", b"old")]
        assert loop.time() >= began_s + RESTORE_PAUSE_US / 1e6


@stepped
async def test_a_paused_restore_does_not_continue_after_closing(new_store):
    store, loop = new_store(), asyncio.get_running_loop()
    store.snapshots.write(part(7, b"old"))
    with Working(store) as working:
        working.worker.receive(piece(9, 100, 0, b"start"))
        working.worker.restore()
        working.worker.receive(piece(9, 100, 5, b"more"))
        assert await working.reports.get() == ("received", 0, 5)
        assert await working.reports.get() == ("received", 5, 9)
    for _ in range(3):
        loop.step(RESTORE_PAUSE_US / 1e6)
        await asyncio.sleep(0)
    assert working.worker.measure_wait_ms() == 0, "no work waits for the stopped thread"


async def test_the_log_is_written_in_a_thread_while_a_snapshot_replaces_another(new_store):
    store, durable = new_store(), asyncio.Queue[int]()
    with Working(store) as working:
        writer = LogWriter(
            store,
            asyncio.get_running_loop(),
            on_failure=working.failures.put_nowait,
            on_warning=working.warnings.append,
            clock=float,
            is_deleting=working.worker.is_deleting,
        )
        writer.start(durable.put_nowait)
        working.worker.write(part(7, b"state"))
        assert not writer.write(LogWrite(1, 1, None))
        assert (await durable.get(), await working.reports.get()) == (1, ("written", 7))
        assert writer.write(LogWrite(2, 2, None))
        writer.close()
