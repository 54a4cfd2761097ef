"""What a replica asks of its driver."""

from quorate.raft.ready import Ready
from quorate.raft.snapshot import SnapshotMetadata
from quorate.storage.snapshots import SnapshotPart


class ReplicaReady:
    """Work for the driver; each list is in order.

    Attributes:
        messages: send these to other nodes immediately.
        write: make this durable, then call `Replica.persisted`.
        chunks_to_send: read these chunks of the local snapshot and send them; see `ChunkToSend`.
        received_chunks: write these chunks of the leader's snapshot, then call
            `Replica.chunk_written` for each.
        snapshot_part: write this, then call `Replica.snapshot_written` or `snapshot_failed`.
        restore_from: read the sections of this snapshot and pass them to `Replica.restore`, in
            order.
    """

    def __init__(
        self,
        of_raft: Ready,
        snapshot_part: SnapshotPart | None = None,
        restore_from: SnapshotMetadata | None = None,
    ) -> None:
        self.messages = of_raft.messages
        self.write = of_raft.write
        self.chunks_to_send = of_raft.chunks
        self.received_chunks = of_raft.received
        self.snapshot_part = snapshot_part
        self.restore_from = restore_from
