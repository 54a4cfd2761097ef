"""A small log of three segments, and the contents after each of its writes.

Its writes change the term, the vote, the start and the entries. The last frame spans several
sectors, one of which holds only zeros.
"""

from tests.storage.logs import BEGINNING, entry, write

from quorate.raft.entry import Entry, EntryKind
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.frames import scan_frames
from quorate.storage.recovery import LogContents, recover_log
from quorate.storage.segments import segment_name, segment_numbers
from quorate.storage.wal import WriteAheadLog

SEGMENT_SIZE = 2048
SEGMENTS = (1, 2, 3)


WRITES = (
    write(1),
    write(1, voted_for=2),
    write(1, Entry(1, 1, 10, EntryKind.NO_OP, b""), voted_for=2),
    write(1, entry(2, 1, b"a" * 30), entry(3, 1, b"b" * 700), entry(4, 1, b"c"), voted_for=2),
    write(1, entry(5, 1, b"d" * 600), voted_for=2),
    write(2),
    write(2, entry(4, 2, b"e" * 500), voted_for=3),  # truncates
    write(2, entry(5, 2, b"f" * 30), entry(6, 2, b"g" * 400), voted_for=3),
    write(2, voted_for=3, start=(2, 1)),  # begins later
    write(3, entry(5, 3, b"h" * 900)),  # truncates
    write(3, voted_for=1),
    write(3, entry(6, 3, b"i" * 50), voted_for=1),
    write(3, entry(7, 3, b"j" * 300 + bytes(800) + b"k" * 200), voted_for=1),
)


def reopen(disk: MemoryDisk) -> tuple[WriteAheadLog, LogContents]:
    found = recover_log(disk)
    return WriteAheadLog.open(disk, found, segment_size=SEGMENT_SIZE), found.contents


def states() -> tuple[LogContents, ...]:
    """The contents after each number of writes, computed with a plain list."""
    found = [LogContents(0, None, BEGINNING)]
    start, entries = BEGINNING, list[Entry]()
    for each in WRITES:
        if each.start is not None:
            start = each.start
            entries = [old for old in entries if old.index > start.index]
        if each.entries:
            entries = [old for old in entries if old.index < each.entries[0].index]
            entries.extend(each.entries)
        found.append(LogContents(each.term, each.voted_for, start, tuple(entries)))
    return tuple(found)


def written_log() -> dict[int, bytes]:
    """The segment files by number."""
    disk = MemoryDisk()
    WriteAheadLog.create(disk, segment_size=SEGMENT_SIZE)
    log, _ = reopen(disk)
    for each in WRITES:
        log.append(each)
        log.sync()
    assert segment_numbers(disk) == list(SEGMENTS)
    return {number: disk.open(segment_name(number)).read_all() for number in SEGMENTS}


STATES = states()
LOG = written_log()
FRAMES = {number: scan_frames(data).frames for number, data in LOG.items()}
LAST_FRAME = FRAMES[3][-1]


def disk_with(files: dict[int, bytes]) -> MemoryDisk:
    disk = MemoryDisk()
    for number, data in files.items():
        file = disk.create(segment_name(number))
        file.write_at(0, data)
        file.sync()
    disk.sync_directory()
    return disk


def recovered(files: dict[int, bytes]) -> LogContents:
    """The contents of the log. Checks that it can be repaired and written to."""
    disk = disk_with(files)
    log, state = reopen(disk)
    last = state.entries[-1].index if state.entries else 0
    more = entry(last + 1, 9, b"more")
    log.append(write(9, more, voted_for=1))
    log.sync()
    again = reopen(disk)[1]
    assert again.entries == (*state.entries, more)
    return state


def writes_before(number: int, size: int) -> int:
    """The number of complete writes if the log ends at `size` in this segment."""
    frames = [FRAMES[before] for before in SEGMENTS if before < number]
    frames.append(tuple(frame for frame in FRAMES[number] if frame.end <= size))
    # The first frame of each segment is its header, not a write.
    return sum(max(0, len(segment) - 1) for segment in frames)


def state_at(number: int, size: int) -> LogContents:
    """The contents if the log ends at `size` in this segment."""
    return STATES[writes_before(number, size)]
