"""Archives of the recorded logs, whose state after each entry is known."""

import functools

from tests.archive.memory_store import MemoryStore
from tests.replica.recorded_logs.log import load
from tests.support.configurations import configuration_of

from quorate.archive.archive import Archive
from quorate.archive.contents import PieceContents
from quorate.codec.log import decode_record
from quorate.raft.snapshot import SnapshotMetadata
from quorate.restore.replay import ArchiveReader, Replay
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.readables import ReadableBytes
from quorate.storage.snapshot_file import SnapshotWriter

WRITER = "0123abcd"
CLOCK_OFFSETS = {1: 1_600_000_000_000}


class History:
    """The entries of a level's log, and the digests that were recorded with them."""

    def __init__(self, level):
        self._steps = load(level, "default")
        self.entries = tuple(decode_record(step.record).entries[0] for step in self._steps)
        self.last = len(self.entries)

    def is_state_at(self, index, replay):
        return replay.index == index and replay.state.digest().startswith(
            self._steps[index - 1].digest
        )

    def replay(self, index):
        replay = Replay()
        for entry in self.entries[:index]:
            replay.apply(entry, replay.date_of(entry, CLOCK_OFFSETS), "the log")
        return replay

    @functools.cache  # noqa: B019 - there is one history for each level
    def snapshot(self, index):
        entry = self.entries[index - 1]
        file = MemoryDisk().create("snapshot")
        metadata = SnapshotMetadata(index, entry.term, entry.time_ms, configuration_of([1]))
        sections = tuple(filter(None, self.replay(index).state.snapshot()))
        SnapshotWriter(file, metadata).write(sections, is_last=True)
        return ReadableBytes(file.read_all())


history_of = functools.cache(History)


class Archived:
    """An archive in memory, with the pieces and snapshots of a history that a test adds."""

    def __init__(self, level=1, *, pieces=(), snapshots=()):
        self.history = history_of(level)
        self.store = MemoryStore()
        self.archive = Archive(self.store, "c")
        self.archive.add_label()
        self.pieces = [self.add_piece(*each) for each in pieces]
        self.snapshots = [self.add_snapshot(index) for index in snapshots]

    def add_piece(self, first, last, writer=WRITER):
        entries = self.history.entries[first - 1 : last]
        return self.archive.add_piece(PieceContents(entries, CLOCK_OFFSETS), writer)

    def add_snapshot(self, index, writer=WRITER):
        file = self.history.snapshot(index)
        return self.archive.add_snapshot(file, "own", writer, CLOCK_OFFSETS)

    def damage(self, part):
        data = bytearray(self.store.contents[f"c/{part.name}"])
        data[len(data) // 2] ^= 1
        self.store.contents[f"c/{part.name}"] = bytes(data)

    def reader(self):
        return ArchiveReader(self.archive)
