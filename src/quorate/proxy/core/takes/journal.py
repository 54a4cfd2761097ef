"""Records the takes in flight in a file, so that `recovery` can finish them if the proxy is killed.

A take has one `Record`, which is rewritten as the take proceeds:

| its entry in the file has | meaning |
|---|---|
| the take and its `place` | it may have been executed; if so, its session still has the reply |
| the take and its `reply` | it has taken something, which no client has received |
| the put-back and its `place` | the element may have been put back |
| the put-back alone | the element has yet to be put back |

The entry is erased when nothing was taken, when the element is back, or when the kernel has
accepted the last byte of the client's reply.

The file is a sequence of blocks. A block's first byte is the logarithm of its size, and never
changes. A *frame* follows: a checksum, a length and an entry. A block whose checksum is wrong is
free, so a kill during a write does no harm. A take's reply is appended as a second frame if it
fits. Otherwise an entry is replaced by writing a new block and then erasing the old one. If a kill
leaves both, the proxy has not yet acted on the new one, so either is right if it has the element.

A take is recorded before it is sent. Its reply is recorded before the session sends again, because
the next batch frees the stored reply. Sending to the client and erasing the entry cannot be atomic,
so the entry is erased last, which risks a duplicate instead of a loss.
"""

import struct
import zlib
from collections import defaultdict
from typing import Final, Protocol

import msgspec

from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.route import BatchSession
from quorate.client.core.errors import is_error
from quorate.client.core.pipelines.batches import is_out_of_memory
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pops import is_nothing
from quorate.proxy.core.counters import ProxyCounters

GROWTH_BYTES: Final = 64 * 1024
MAX_JOURNAL_BYTES: Final = 128 * 1024 * 1024
_HEADER: Final = struct.Struct("<II")  # the entry's checksum and length
_HEADER_BYTES: Final = 8
_SMALLEST_BLOCK_BYTES: Final = 1024  # has room for most replies


class JournalFile(Protocol):
    """Bytes that outlive their process. Only the holder of the file's lock has this object."""

    name: str
    is_original: bool
    """False for a copy, whose owner may be alive, and after a reboot, which may lose writes."""
    is_predecessors: bool
    """Whether its proxy has served one of this proxy's addresses, and so the same clients."""

    def read(self) -> bytes: ...

    def write(self, offset: int, data: bytes) -> None:
        """Overwrites existing bytes. A kill may leave any part of them unchanged."""

    def grow(self, size: int) -> bool:
        """Appends zeros up to this size. Returns False if there is no room."""

    def renew(self) -> bool:
        """Keeps cleaners of old files away, or restores the file. Returns whether it exists."""

    def close(self, *, keep: bool) -> None:
        """Releases the lock. Deletes the file first, unless `keep` is set."""


class JournalDirectory(Protocol):
    """The journals of all proxies on a machine."""

    def create(self) -> JournalFile | None:
        """Returns an empty file, or None if that is impossible."""

    def take_orphans(self) -> list[JournalFile]:
        """Locks and returns the files that no process holds."""


Place = tuple[bytes, bytes, int, int]
"""A session, its token, a command's sequence number, and the first number after its batch."""
ClusterName = tuple[str, str]
_Block = tuple[int, int]  # its offset and size
_Entry = tuple[int, bytes, int, int, Words, bool, Place | None, ClusterName | None, int, bytes]
"""A record in the file. A change needs a new version in the header of `journal_files`."""

_encoder: Final = msgspec.msgpack.Encoder()
_decoder: Final = msgspec.msgpack.Decoder(_Entry)


def cluster_of(pin: ClusterPin) -> ClusterName | None:
    cluster = pin.cluster
    return None if cluster is None else (cluster.cluster_id, cluster.identity)


def _frame(content: bytes) -> bytes:
    return _HEADER.pack(zlib.crc32(content), len(content)) + content


def _content_of(frame: bytes) -> bytes:
    """Returns the content of the frame at the start of these bytes; empty if it is not intact."""
    length = int.from_bytes(frame[4:_HEADER_BYTES], "little")
    content = frame[_HEADER_BYTES : _HEADER_BYTES + length]
    return content if frame.startswith(_frame(content)) else b""


class Record:
    """What a successor needs to finish one take. It is *open* while it has an entry in the file."""

    def __init__(
        self,
        journal: Journal,
        number: int,
        user: bytes,
        database: int,
        protocol: int,
        command: Words,
    ) -> None:
        self.journal = journal
        self.number = number
        self.user, self.database, self.protocol = user, database, protocol
        self.command = command
        self.has_taken = False
        """Whether an element was taken. Unless there is a `reply`, `command` is its put-back."""
        self.place: Place | None = None
        self.cluster: ClusterName | None = None
        self.written_at = 0
        self.reply = b""
        """Set only in a recovery, or a slow client's replies would be in memory twice."""
        self.block: _Block | None = None
        """None unless the record is open."""
        self._is_inherited = False
        self._used_bytes = 0  # of the block

    def load(self, entry: _Entry, block: _Block, reply: bytes) -> None:
        self.has_taken, self.place, self.cluster = entry[5], entry[6], entry[7]
        self.written_at, self.reply, self.block = entry[8], entry[9], block
        self._is_inherited, self._used_bytes = True, block[1]
        if reply:
            self.has_taken, self.place, self.reply = True, None, reply

    def note_sent(self, command: Words, session: BatchSession, seq: int, now: int) -> None:
        self.command, self.place = command, (session.id, session.token, seq, session.next_seq)
        self._write(b"", now)

    def note_unsent(self, command: Words) -> None:
        if self.has_taken:
            self.command, self.place = command, None
            self._write(b"", self.written_at)
        else:
            self.close()

    def note_reply(self, reply: RawReply, now: int) -> None:
        value = reply.value
        if self.has_taken and is_error(value) and is_out_of_memory(value):
            self.note_unsent(self.command)
        elif self.has_taken or is_nothing(value):
            self.close()
        else:
            self.has_taken, self.place = True, None
            block, used_bytes = self.block, self._used_bytes + _HEADER_BYTES + len(reply.data)
            if block is None or used_bytes > block[1]:
                self._write(reply.data, now)
            else:
                self.journal.write(block[0] + self._used_bytes, _frame(reply.data))
                self._used_bytes = used_bytes

    def _write(self, reply: bytes, now: int) -> None:
        """Replaces its entry in the file. Without room, the take proceeds unrecorded."""
        journal, self.reply = self.journal, reply if self._is_inherited else b""
        self.cluster, self.written_at = cluster_of(journal.pin), now
        entry = (
            self.number,
            self.user,
            self.database,
            self.protocol,
            self.command,
            self.has_taken,
            self.place,
            self.cluster,
            now,
            reply,
        )
        block = journal.add(frame := _frame(_encoder.encode(entry)))
        is_new = self.block is None and not self.has_taken
        if (is_new and journal.is_removed) or (block is None and (is_new or self.block)):
            journal.counters.count_takes(unjournaled=1)
        self.close()
        self.block, self._used_bytes = block, 1 + len(frame)

    def close(self) -> None:
        if self.block is not None:
            self.journal.erase(self.block, self._used_bytes)
            self.block = None


class Journal:
    """The blocks of one file, which is either this proxy's own or a dead proxy's."""

    def __init__(
        self, directory: JournalDirectory, pin: ClusterPin, counters: ProxyCounters
    ) -> None:
        self.open_records = 0
        self.is_predecessors = False
        self.is_removed = False
        """Whether its file was deleted, and could not be restored."""
        self._directory, self.pin, self.counters = directory, pin, counters
        self._file: JournalFile | None = None  # created for the first entry
        self._size = self._end = 0  # of the file, and of its blocks
        self._free: defaultdict[int, list[_Block]] = defaultdict(list)  # by size
        self._last_number = 0

    def new_record(self, command: Words, user: bytes, database: int, protocol: int) -> Record:
        self._last_number += 1
        return Record(self, self._last_number, user, database, protocol, command)

    def load(self, file: JournalFile) -> list[Record]:
        """Continues in a dead proxy's file. Returns its open records, oldest first."""
        data, records = file.read(), dict[int, Record]()
        self._file, self._size, self.is_predecessors = file, len(data), file.is_predecessors
        while self._end < len(data):
            offset, size = self._end, 1 << data[self._end]
            if not _HEADER_BYTES < size <= len(data) - offset:
                break
            self._end += size
            if not (content := _content_of(frames := data[offset + 1 : self._end])):
                if not frames.strip(b"\0"):  # else a torn erasure may have left a reply
                    self._free[size].append((offset, size))
                continue
            entry: _Entry = _decoder.decode(content)
            record = Record(self, entry[0], entry[1], entry[2], entry[3], entry[4])
            record.load(entry, (offset, size), _content_of(frames[_HEADER_BYTES + len(content) :]))
            self.open_records += 1
            if (other := records.setdefault(entry[0], record)) is not record:
                records[entry[0]], spare = (record, other) if record.has_taken else (other, record)
                if file.is_original:
                    spare.close()
        return [records[number] for number in sorted(records)]

    def add(self, frame: bytes) -> _Block | None:
        """Writes a frame into a free block. Returns None if there is no room."""
        block = self._allocate(max(_SMALLEST_BLOCK_BYTES, 1 << len(frame).bit_length()))
        if block is not None:
            self.write(block[0] + 1, frame)
            self.open_records += 1
        return block

    def write(self, offset: int, data: bytes) -> None:
        assert self._file is not None
        self._file.write(offset, data)

    def erase(self, block: _Block, used_bytes: int) -> None:
        self.write(block[0] + 1, b"\0" * (used_bytes - 1))
        self._free[block[1]].append(block)
        self.open_records -= 1

    def _allocate(self, size: int) -> _Block | None:
        if free := self._free[size]:
            return free.pop()
        file = self._file = self._file or self._directory.create()
        offset, end = self._end, self._end + size
        if file is None or end > MAX_JOURNAL_BYTES:
            return None
        if end > self._size:
            if not file.grow(end + GROWTH_BYTES):
                return None
            self._size = end + GROWTH_BYTES
        file.write(offset, bytes([size.bit_length() - 1]))
        self._end = end
        return offset, size

    def renew(self) -> None:
        self.is_removed = self._file is not None and not self._file.renew()

    def close(self) -> None:
        """Releases the file, and deletes it if no record is open."""
        if self._file is not None:
            self._file.close(keep=self.open_records > 0)
        self._file, self._size, self._end = None, 0, 0
        self._free.clear()
