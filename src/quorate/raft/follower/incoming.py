"""A snapshot that arrives from the leader in chunks, and the answer to each chunk.

Only the next expected chunk is passed on for writing, one at a time. Any other chunk is answered at
once with the expected offset, so late and duplicate chunks do no harm and the leader knows where to
continue.

A snapshot is identified by its leader's term, its index and its size. Another leader's snapshot of
the same index holds the same state in different bytes, so their chunks do not fit together.
"""

from quorate.raft.configuration import NodeId
from quorate.raft.messages import InstallSnapshot
from quorate.raft.ready import ReceivedChunk
from quorate.raft.records import TransferProgress


class IncomingSnapshot:
    """The snapshot that this server is receiving, if any."""

    def __init__(self) -> None:
        self._of: tuple[int, int, int] | None = None
        self._next_offset = 0
        self._writing: ReceivedChunk | None = None
        self._newest_id = 0
        self._received: list[ReceivedChunk] = []

    def progress(self, term: int) -> TransferProgress | None:
        """Returns the progress of the snapshot from this term's leader; None if there is none."""
        if self._of is None or self._of[0] != term:
            return None
        _, index, size = self._of
        return TransferProgress(index, self._next_offset, size)

    @property
    def has_received(self) -> bool:
        """Whether `take_received` has a chunk to return."""
        return bool(self._received)

    def receive(self, sender: NodeId, request: InstallSnapshot) -> int | None:
        """Handles a chunk that a leader of the current term has sent.

        Returns:
            The offset to answer; None if there will be an answer when the chunk is written, or none
            at all.
        """
        known = _key(request) == self._of
        if not known and self._of is not None and _key(request)[:2] < self._of[:2]:
            return 0  # overtaken by chunks of a newer snapshot
        if self._writing is not None:
            if not known:
                return None  # as if it were lost: the leader resends it
            if request.offset == self._next_offset:
                self._newest_id = max(self._newest_id, request.id)
                return None
            return self._next_offset
        if not known:
            if request.offset > 0:
                return 0
            self._of = _key(request)
            self._next_offset = 0
        if request.offset != self._next_offset:
            return self._next_offset
        self._writing = ReceivedChunk(sender, request)
        self._newest_id = request.id
        self._received.append(self._writing)
        return None

    def written(self, received: ReceivedChunk, next_offset: int) -> int:
        """Records that a chunk was written.

        Args:
            received: the chunk.
            next_offset: the offset up to which the snapshot is written; 0 if nothing was usable, or
                the snapshot's size if nothing more is needed.

        Returns:
            The id of the request to answer, which is the newest one that carried this chunk.
        """
        assert received == self._writing, "pieces are written one at a time"
        request = received.request
        assert next_offset in (0, request.offset + len(request.data), request.size)
        self._writing = None
        self._next_offset = next_offset
        if next_offset in (0, request.size):
            self._of = None
        return self._newest_id

    def take_received(self) -> list[ReceivedChunk]:
        """Returns the chunks to write now."""
        received, self._received = self._received, []
        return received


def _key(request: InstallSnapshot) -> tuple[int, int, int]:
    return request.term, request.snapshot.index, request.size
