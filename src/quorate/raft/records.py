"""Data types with which Raft tracks work in progress.

They describe pending reads, forwarded proposals, snapshot transfers, and the state that must be
durable before a message is sent.
"""

from typing import final

import msgspec

from quorate.raft.configuration import NodeId


class Promise(msgspec.Struct, frozen=True, gc=False):
    """The state that must be durable before a message is sent in the current term.

    Attributes:
        write: the number of the write that makes term and vote durable.
        last_index: the index up to which the log, or a snapshot, is durable. Within the term no
            such entry is truncated: it came from the only leader of the term, which never deletes
            entries (§5.3), and whose snapshots are of the same log.
    """

    write: int
    last_index: int


@final
class LocalRead(msgspec.Struct, frozen=True, gc=False):
    """A read at this server."""

    ticket: int


@final
class RemoteRead(msgspec.Struct, frozen=True, gc=False):
    """A follower's `ReadIndex` request."""

    origin: NodeId
    request_id: int


Read = LocalRead | RemoteRead


class SentReadIndex(msgspec.Struct, gc=False):
    """The `ReadIndex` request in flight. It covers the first `reads` of the waiting ones."""

    request_id: int
    reads: int
    leader: NodeId
    expires_at: int


class SentForward(msgspec.Struct, gc=False):
    """A `Forward` request in flight.

    `latest_at` limits how long a busy leader postpones it. `index` is where the leader has appended
    it in `term`; 0 if that is not known.
    """

    ticket: int
    leader: NodeId
    term: int
    expires_at: int
    latest_at: int
    index: int = 0


class TransferProgress(msgspec.Struct, frozen=True, gc=False):
    """How much of a snapshot a follower has received.

    Attributes:
        index: the index of the last entry that it covers.
        offset: the number of bytes known to have arrived.
        size: the snapshot's size in bytes.
    """

    index: int
    offset: int
    size: int


class SentChunk(msgspec.Struct, frozen=True, gc=False):
    """An `InstallSnapshot` request that was sent."""

    id: int
    index: int
    size: int
    is_last: bool
