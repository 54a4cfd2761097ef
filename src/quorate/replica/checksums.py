"""Checksums of recent entries and their results, which nodes compare to detect divergence.

Each checksum covers exactly one entry. A restart or a snapshot therefore never leaves a range
partly covered, a single write can be compared without waiting for more, and a mismatch identifies
its entry.

Nodes running different releases compare these numbers, so changing the definition requires a new
feature (`wire.announcement`).
"""

from typing import Final

from quorate.codec import crc32c
from quorate.codec.batch import OperationResult, SubmissionOutcomes, encode_results
from quorate.raft.entry import Entry

CHECKSUM_BYTES: Final = 4
KEPT_CHECKSUMS: Final = 65_536
"""A `Window` keeps between this many checksums and twice as many."""
_KEPT_BYTES: Final = KEPT_CHECKSUMS * CHECKSUM_BYTES
_MAX_COPIED_BYTES: Final = 256 * 1024
_extend_crc: Final = crc32c.extend


def checksum_of(entry: Entry, results: tuple[OperationResult, ...], reply_bytes: int) -> bytes:
    """Returns the checksum of an entry and its replies, whose total length is `reply_bytes`."""
    checksum = _extend_crc((entry.term + entry.time_ms) & 0xFFFF_FFFF, entry.data)
    if reply_bytes <= _MAX_COPIED_BYTES:
        checksum = _extend_crc(checksum, encode_results(results))
    else:
        for result in results:
            checksum = _extend_without_copy(checksum, result)
    return checksum.to_bytes(CHECKSUM_BYTES, "big")


def _extend_without_copy(checksum: int, result: OperationResult) -> int:
    if not isinstance(result, SubmissionOutcomes):
        return _extend_crc(checksum, encode_results((result,)))
    for outcome in result.outcomes:
        reply = outcome if isinstance(outcome, bytes) else bytes([outcome])
        checksum = _extend_crc(checksum, reply)
    return checksum


class Window:
    """The checksums of the entries in [`first_index`, `next_index`). Both are read-only."""

    def __init__(self) -> None:
        self.first_index = 0
        self.next_index = 0
        self._checksums = bytearray()

    def add(self, first_index: int, checksums: bytes) -> None:
        """Appends the checksums that are new. After a gap, the earlier ones are dropped."""
        if first_index > self.next_index:
            self._checksums.clear()
            self.first_index = self.next_index = first_index
        elif first_index < self.next_index:
            checksums = checksums[(self.next_index - first_index) * CHECKSUM_BYTES :]
        self._checksums += checksums
        self.next_index += len(checksums) // CHECKSUM_BYTES
        if len(self._checksums) > 2 * _KEPT_BYTES:
            del self._checksums[:-_KEPT_BYTES]
            self.first_index = self.next_index - KEPT_CHECKSUMS

    def between(self, start: int, stop: int) -> bytes:
        """Returns the checksums in [`start`, `stop`); empty if `start` is outside the window."""
        if not self.first_index <= start < stop:
            return b""
        offset = (start - self.first_index) * CHECKSUM_BYTES
        return bytes(self._checksums[offset : offset + (stop - start) * CHECKSUM_BYTES])

    def at(self, index: int) -> bytes:
        """Returns the checksum of an entry; empty if it is missing."""
        return self.between(index, index + 1)
