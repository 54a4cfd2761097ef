"""One entry of the replicated log.

`data` is opaque to Raft. Raft itself uses the other fields: the position, the term, the kind, the
time, and any change of members.
"""

import enum
from typing import Final

import msgspec

from quorate.raft.configuration import Configuration


class EntryKind(enum.IntEnum):
    """The purpose of an entry."""

    NO_OP = 0
    """A leader's first entry of its term (Raft §8), or one that only records the time.

    It is empty, unless cluster time has paused. Then it holds the Unix time (`encode_date`).
    """
    DATA = 1
    """Bytes for the replicated state machine."""
    CONFIGURATION = 2
    """The members of the cluster from here on (dissertation §4.1).

    The entry has data only if it bootstraps a recovered cluster (`storage.disaster`).
    """
    LEVEL = 3
    """Sets the feature level: the rules by which later entries are applied."""
    DATE = 4
    """An operator's correction of the cluster's Unix time (`encode_date`). Since level 7."""
    COMPARISON = 7
    """Makes each server compute a digest of its contents, and changes nothing. Since level 7."""
    VERSION = 8
    """Sets the version of an application's state machine. Never in a key/value server's log."""
    RULING = 9
    """Says if an application's state machine skips a step of an earlier entry. Since level 8."""
    PREFERENCE = 10
    """Sets the members that are preferred as leader. Since level 8."""


ENTRY_HEADER_BYTES: Final = 35
"""The maximum encoded size of an entry without its data. Size limits add it for each entry."""


LARGE_DATA_BYTES: Final = 1024 * 1024
"""An entry with more data than this is written to disk in a separate thread."""


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An entry of the log.

    Attributes:
        index: position in the log; the first entry has index 1.
        term: the term of the leader that created it.
        time_ms: cluster time in milliseconds; never less than that of the entry before.
        kind: the purpose of the entry.
        data: the payload; opaque to Raft, unless it is a Unix time.
        configuration: the members; None unless `kind` is `CONFIGURATION`.
    """

    index: int
    term: int
    time_ms: int
    kind: EntryKind
    data: bytes = b""
    configuration: Configuration | None = None

    @property
    def size(self) -> int:
        """The entry's size in bytes, as counted against size limits."""
        size = ENTRY_HEADER_BYTES + len(self.data)
        return size if self.configuration is None else size + self.configuration.size


NO_DATE: Final = b"\0"
"""In the first entry of a term: cluster time has paused, and the Unix time is not known yet."""


def encode_date(date_ms: int) -> bytes:
    """Encodes the Unix time in the first entry of a term, in milliseconds since 1970."""
    return date_ms.to_bytes(8)


def decode_date(data: bytes) -> int:
    """Decodes the result of `encode_date`; 0 if there is none."""
    return int.from_bytes(data)


# Several modules decode this class, so analyse it under this module's import lock.
msgspec.msgpack.Decoder(Entry)
