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

    It has data only if it founds a recovered cluster (`storage.disaster`).
    """
    LEVEL = 3
    """The rules by which entries are applied from here on.

    Release 0.1.0 refuses a message with such an entry, so it never stores one.
    """
    DATE = 4
    """An operator's correction: the Unix time of this entry (`encode_date`). From level 7 on."""
    COMPARISON = 7
    """Each server computes a digest of its contents here; from level 7 on. It changes nothing."""
    VERSION = 8
    """The version of a program's state machine from here on; never in a key/value server's log."""
    RULING = 9
    """Whether a program's state machine skips a step of an earlier entry; from level 8 on."""
    PREFERENCE = 10
    """The members that should lead from here on; from level 8 on."""


ENTRY_HEADER_BYTES: Final = 35
"""The longest encoding of an entry without its data. Limits in bytes count it for each entry."""


LARGE_DATA_BYTES: Final = 1024 * 1024
"""An entry with more data is written in a thread."""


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
        """Its size in bytes, as limits count it."""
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
