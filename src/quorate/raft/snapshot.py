"""What Raft knows of a snapshot (Raft §7): what it covers, not its contents."""

import msgspec

from quorate.raft.configuration import Configuration


class SnapshotMetadata(msgspec.Struct, frozen=True, array_like=True):
    """The last entry that a snapshot covers, and the members as of that entry.

    A log that was never compacted begins after a snapshot of index 0 and term 0. It covers nothing,
    and holds the configuration that the cluster was started with.

    Attributes:
        index: the index of the last entry covered.
        term: the term of that entry.
        time_ms: the cluster time of that entry, in milliseconds.
        configuration: the members as of that entry.
    """

    index: int
    term: int
    time_ms: int
    configuration: Configuration


class LogStart(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The entry just before the log, whose first entry therefore has `index` + 1.

    A snapshot covers everything up to here. If an older log holds this exact entry, the entries
    after it stay. If not, the snapshot has replaced them all (Raft §7, InstallSnapshot, steps 6 and
    7).

    Attributes:
        index: the index of the last entry that is not in the log any more.
        term: the term of that entry.
    """

    index: int
    term: int


# Several modules decode this class, so analyse it under this module's import lock.
msgspec.msgpack.Decoder(SnapshotMetadata)
