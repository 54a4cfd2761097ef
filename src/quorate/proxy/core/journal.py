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
changes. A checksum, a length and an entry follow. A block whose checksum is wrong is free, so a
kill during a write does no harm. An entry is replaced by writing a new block and then erasing the
old one. If a kill leaves both, either is right, because the proxy has not yet acted on the new one.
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
from quorate.proxy.core.counters import ProxyCounters

GROWTH_BYTES: Final = 64 * 1024
MAX_JOURNAL_BYTES: Final = 128 * 1024 * 1024
_HEADER: Final = struct.Struct("<II")  # the entry's checksum and length
_HEADER_BYTES: Final = 8


class JournalFile(Protocol):
    """Bytes that outlive their process. Only the holder of the file's lock has this object."""

    is_original: bool
    """False for a copy, whose owner may be alive, and after a reboot, which may lose writes."""

    def read(self) -> bytes: ...

    def write(self, offset: int, data: bytes) -> None:
        """Overwrites existing bytes. A kill may leave any part of them unchanged."""

    def grow(self, size: int) -> bool:
        """Appends zeros up to this size. Returns False if there is no room."""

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
_Entry = tuple[int, bytes, int, int, Words, bool, Place | None, ClusterName | None, int, bytes]
"""A record in the file. A change needs a new version in the header of `journal_files`."""

_encoder: Final = msgspec.msgpack.Encoder()
_decoder: Final = msgspec.msgpack.Decoder(_Entry)


def cluster_of(pin: ClusterPin) -> ClusterName | None:
    cluster = pin.cluster
    return None if cluster is None else (cluster.cluster_id, cluster.identity)


class Record:
    """The `TakeRecord` of one take. It is *open* while it has an entry in the file."""

    def __init__(
        self,
        journal: "Journal",
        number: int,
        user: bytes,
        database: int,
        protocol: int,
        command: Words,
    ) -> None:
        self._journal = journal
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
        self.block: tuple[int, int] | None = None
        """The offset and size of its block in the file; None unless it is open."""

    def encode(self, reply: bytes) -> bytes:
        take = self.number, self.user, self.database, self.protocol, self.command
        return _encoder.encode(
            (*take, self.has_taken, self.place, self.cluster, self.written_at, reply)
        )

    def note_sent(self, command: Words, session: BatchSession, seq: int, now: int) -> None:
        self.command, self.place = command, (session.id, session.token, seq, session.next_seq)
        self._journal.write(self, b"", now)

    def note_unsent(self, command: Words) -> None:
        if self.has_taken:
            self.command, self.place = command, None
            self._journal.write(self, b"", self.written_at)
        else:
            self.close()

    def note_reply(self, reply: RawReply, now: int) -> None:
        value = reply.value
        if self.has_taken and is_error(value) and is_out_of_memory(value):
            self.note_unsent(self.command)
        elif self.has_taken or value is None or value == [] or is_error(value):
            self.close()
        else:
            self.has_taken, self.place = True, None
            self._journal.write(self, reply.data, now)

    def close(self) -> None:
        self._journal.erase(self)


class Journal:
    """The blocks of one file, which is either this proxy's own or a dead proxy's."""

    def __init__(
        self, directory: JournalDirectory, pin: ClusterPin, counters: ProxyCounters
    ) -> None:
        self.open_records = 0
        self._directory, self._pin, self._counters = directory, pin, counters
        self._file: JournalFile | None = None  # created for the first entry
        self._size = self._end = 0  # of the file, and of its blocks
        self._free: defaultdict[int, list[tuple[int, int]]] = defaultdict(list)  # by size
        self._last_number = 0

    def new_record(self, command: Words, user: bytes, database: int, protocol: int) -> Record:
        self._last_number += 1
        return Record(self, self._last_number, user, database, protocol, command)

    def load(self, file: JournalFile) -> list[Record]:
        """Continues in a dead proxy's file. Returns its open records, oldest first."""
        data, records = file.read(), dict[int, Record]()
        self._file, self._size = file, len(data)
        while (
            self._end < len(data) and _HEADER_BYTES < 1 << data[self._end] <= len(data) - self._end
        ):
            block = self._end, 1 << data[self._end]
            self._end += block[1]
            if (record := self._decode(data, block)) is None:
                self._free[block[1]].append(block)
                continue
            if file.is_original and record.number in records:
                records[record.number].close()
            records[record.number] = record
            self.open_records += 1
        return [records[number] for number in sorted(records)]

    def _decode(self, data: bytes, block: tuple[int, int]) -> Record | None:
        checksum, length = _HEADER.unpack_from(data, block[0] + 1)
        begin = block[0] + 1 + _HEADER_BYTES
        if not 0 < length < block[1] or zlib.crc32(data[begin : begin + length]) != checksum:
            return None
        entry: _Entry = _decoder.decode(data[begin : begin + length])
        record = Record(self, entry[0], entry[1], entry[2], entry[3], entry[4])
        record.has_taken, record.place, record.cluster, record.written_at, record.reply = entry[5:]
        record.block = block
        return record

    def write(self, record: Record, reply: bytes, now: int) -> None:
        """Replaces a record's entry in the file. Without room, the take proceeds unrecorded."""
        record.cluster, record.written_at, record.reply = cluster_of(self._pin), now, b""
        data = record.encode(reply)
        block = self._allocate(1 << (_HEADER_BYTES + len(data)).bit_length())
        if block is not None and self._file is not None:
            self._file.write(block[0] + 1, _HEADER.pack(zlib.crc32(data), len(data)) + data)
            self.open_records += 1
        elif record.block is not None or not record.has_taken:  # else it was counted already
            self._counters.unjournaled_takes += 1
        self.erase(record)
        record.block = block

    def erase(self, record: Record) -> None:
        block, record.block = record.block, None
        if block is not None and self._file is not None:
            offset, size = block
            self._file.write(offset + 1, bytes(size - 1))
            self._free[size].append(block)
            self.open_records -= 1

    def _allocate(self, size: int) -> tuple[int, int] | None:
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

    def close(self) -> None:
        """Releases the file, and deletes it if no record is open."""
        if self._file is not None:
            self._file.close(keep=self.open_records > 0)
        self._file, self._size, self._end = None, 0, 0
        self._free.clear()
