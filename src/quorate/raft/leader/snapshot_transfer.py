"""Sends a leader's snapshot to one follower, in chunks (Raft §7, InstallSnapshot).

One chunk is in flight at a time, and the next follows its answer. So a slow follower costs the
leader the memory of one chunk. A chunk without an answer is sent again after a timeout. The timeout
then grows, because a slow link or disk would otherwise get every chunk twice.
"""

from collections import deque
from typing import Final

from quorate.raft.records import SentChunk, TransferProgress
from quorate.raft.snapshot import SnapshotMetadata

MAX_REMEMBERED_CHUNKS: Final = 8
"""How many of the newest requests to a follower may still be answered."""

MAX_BACKOFF: Final = 4
"""The timeout of a chunk grows at most by this factor."""


class SnapshotTransfer:
    """A snapshot being sent to one follower.

    Within a leader's term a snapshot of one index always has the same bytes. So a follower can
    continue where it was, even after an earlier transfer that was stopped. If the snapshot was
    damaged and replaced meanwhile, the follower finds out at the end and discards it.

    Attributes:
        snapshot: the snapshot's metadata.
        size: its size in bytes.
        offset: the offset of the chunk in flight or to be sent next.
        is_doubted: whether the follower received all chunks and then discarded the snapshot, which
            may therefore be damaged on the leader's disk.
    """

    def __init__(self, snapshot: SnapshotMetadata, size: int) -> None:
        self.snapshot = snapshot
        self.size = size
        self.offset = 0
        self.is_doubted = False
        self._expires_at: int | None = None
        self._backoff = 1
        self._chunks: deque[SentChunk] = deque(maxlen=MAX_REMEMBERED_CHUNKS)

    @property
    def expires_at(self) -> int | None:
        """When the chunk in flight counts as lost, in microseconds; None if there is none."""
        return self._expires_at

    @property
    def progress(self) -> TransferProgress:
        """How much of the snapshot has arrived."""
        return TransferProgress(self.snapshot.index, self.offset, self.size)

    def replace(self, snapshot: SnapshotMetadata, size: int) -> None:
        """Starts again with a newer snapshot."""
        assert snapshot.index > self.snapshot.index
        self.snapshot = snapshot
        self.size = size
        self.offset = 0
        self.is_doubted = False
        self._expires_at = None

    def may_send(self, now: int) -> bool:
        """Whether no chunk is in flight."""
        return self._expires_at is None or self._expires_at <= now

    def sent(self, request_id: int, length: int, *, now: int, timeout_us: int) -> None:
        """Notes that the chunk at `offset` was sent."""
        is_last = self.offset + length == self.size
        self._chunks.append(SentChunk(request_id, self.snapshot.index, self.size, is_last))
        if self._expires_at is not None:
            self._backoff = min(2 * self._backoff, MAX_BACKOFF)
        self._expires_at = now + self._backoff * timeout_us

    def delivered(self, now: int, timeout_us: int) -> None:
        """Notes that the chunk in flight has arrived, and still has to be written."""
        if self._expires_at is not None:
            self._expires_at = now + self._backoff * timeout_us

    def restart(self) -> None:
        """Lets the same chunk be sent again at once, over a new link."""
        self._expires_at = None
        self._backoff = 1

    def answered(self, request_id: int, next_offset: int) -> int:
        """Handles an answer.

        A late answer to a chunk that was resent counts if it advances the offset, because a
        follower keeps what it has. An answer to the latest request also counts if it lowers the
        offset, which means that the follower has lost or discarded data. Nothing is then sent until
        that request expires, so that a follower that cannot store a snapshot is not flooded.

        Returns:
            The index of a snapshot that the follower has completely and durably now; else 0. It may
            be older than the snapshot being sent now.
        """
        chunk = next((chunk for chunk in self._chunks if chunk.id == request_id), None)
        if chunk is None:
            return 0
        if chunk.index == self.snapshot.index:
            if self.offset < next_offset <= self.size:
                self.offset = next_offset
                self.is_doubted = False
                self._expires_at = None
            elif chunk == self._chunks[-1] and 0 <= next_offset < max(self.offset, 1):
                self.offset = next_offset
                self.is_doubted = self.is_doubted or (chunk.is_last and next_offset == 0)
        return chunk.index if next_offset == chunk.size else 0
