"""What a replica asks of its driver."""

import msgspec

from quorate.raft.ready import ChunkToSend, Envelope, LogWrite, ReceivedChunk
from quorate.raft.snapshot import SnapshotMetadata
from quorate.storage.snapshots import SnapshotPart


class ReplicaReady(msgspec.Struct, frozen=True):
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

    messages: list[Envelope]
    write: LogWrite | None
    chunks_to_send: list[ChunkToSend]
    received_chunks: list[ReceivedChunk]
    snapshot_part: SnapshotPart | None = None
    restore_from: SnapshotMetadata | None = None
