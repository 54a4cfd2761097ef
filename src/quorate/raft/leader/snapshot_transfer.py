"""Sends a leader's snapshot to one follower, piece by piece (Raft §7, InstallSnapshot).

One piece is under way at a time, and the next follows its answer. So a slow follower costs the
leader the memory of one piece. A piece without an answer is sent again after a timeout. The timeout
then grows, because a slow link or disk would otherwise get every piece twice.
"""

from collections import deque

from quorate.raft.records import SentPiece, TransferProgress
from quorate.raft.snapshot import SnapshotMetadata

MAX_REMEMBERED_PIECES = 8
"""How many of the newest requests to a follower may still be answered."""

MAX_BACKOFF = 4
"""The timeout of a piece grows at most by this factor."""

STUCK_AFTER_REPEATS = 4
"""After this many repetitions of a piece, its snapshot may have been removed from the disk."""


class SnapshotTransfer:
    """A snapshot on its way to one follower.

    Within a leader's term a snapshot of one index always has the same bytes. So a follower can
    continue where it was, also after an earlier transfer that was stopped. If the snapshot was
    damaged and replaced meanwhile, the follower finds out at the end and discards it.

    Attributes:
        snapshot: what it covers.
        size: in bytes.
        offset: of the piece under way or to be sent next.
        is_doubted: the follower got everything and discarded it, so the snapshot may be damaged on
            the leader's disk.
    """

    def __init__(self, snapshot: SnapshotMetadata, size: int) -> None:
        self.snapshot = snapshot
        self.size = size
        self.offset = 0
        self.is_doubted = False
        self._expires_at: int | None = None
        self._backoff = 1
        self._repeats = 0
        self._pieces: deque[SentPiece] = deque(maxlen=MAX_REMEMBERED_PIECES)

    @property
    def expires_at(self) -> int | None:
        """When the piece under way counts as lost, in microseconds; None if there is none."""
        return self._expires_at

    @property
    def progress(self) -> TransferProgress:
        """How far the snapshot has arrived."""
        return TransferProgress(self.snapshot.index, self.offset, self.size)

    @property
    def is_stuck(self) -> bool:
        """Whether the piece at `offset` was lost again and again."""
        return self._repeats >= STUCK_AFTER_REPEATS

    def replace(self, snapshot: SnapshotMetadata, size: int) -> None:
        """Starts again with a newer snapshot."""
        assert snapshot.index > self.snapshot.index
        self.snapshot = snapshot
        self.size = size
        self.offset = 0
        self.is_doubted = False
        self._expires_at = None
        self._repeats = 0

    def may_send(self, now: int) -> bool:
        """Whether no piece is under way."""
        return self._expires_at is None or self._expires_at <= now

    def sent(self, request_id: int, length: int, *, now: int, timeout_us: int) -> None:
        """Notes that the piece at `offset` was sent."""
        is_last = self.offset + length == self.size
        self._pieces.append(SentPiece(request_id, self.snapshot.index, self.size, is_last))
        if self._expires_at is not None:
            self._backoff = min(2 * self._backoff, MAX_BACKOFF)
            self._repeats += 1
        self._expires_at = now + self._backoff * timeout_us

    def delivered(self, now: int, timeout_us: int) -> None:
        """Notes that the piece under way has arrived, and still has to be written."""
        if self._expires_at is not None:
            self._expires_at = now + self._backoff * timeout_us

    def restart(self) -> None:
        """Lets the same piece be sent again at once, over a new link."""
        self._expires_at = None
        self._backoff = 1
        self._repeats = 0

    def answered(self, request_id: int, next_offset: int) -> int:
        """Takes in an answer.

        An answer to a piece that was sent again meanwhile counts if it leads further, because a
        follower keeps what it has. An answer to the last request also counts if it leads back: the
        follower has lost or discarded data. Nothing is sent then before that request expires, so
        that a follower that cannot store a snapshot is not flooded.

        Returns:
            The index of a snapshot that the follower has completely and durably now; else 0. It may
            be an earlier one than the present.
        """
        piece = next((piece for piece in self._pieces if piece.id == request_id), None)
        if piece is None:
            return 0
        if piece.index == self.snapshot.index:
            if self.offset < next_offset <= self.size:
                self.offset = next_offset
                self.is_doubted = False
                self._expires_at = None
                self._repeats = 0
            elif piece == self._pieces[-1] and 0 <= next_offset < max(self.offset, 1):
                self.offset = next_offset
                self.is_doubted = self.is_doubted or (piece.is_last and next_offset == 0)
        return piece.index if next_offset == piece.size else 0
