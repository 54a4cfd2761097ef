"""Detects that a replay of the log gives other replies than the first execution did.

That happens if a new release of an application has changed a command. Nodes cannot detect it by
comparing their replies, because all of them replay alike.

Each entry has a record in a ring: the checksum of its replies, and a *seal*. The seal covers that
checksum, the entry's position, and the history to which the data directory belongs. A record that
is torn, outdated or foreign therefore means "unknown", so the ring needs no fsync and no cleanup.
"""

import struct
from zlib import crc32

from quorate.raft.entry import Entry
from quorate.replica.state_machine import IncompatibleClassError
from quorate.storage.identity import Adoption, Identity

RING_ENTRIES = 2**20
"""How many of the latest entries have a record."""
_RECORD = struct.Struct(">II")
_SEALED = struct.Struct(">QQQI")


class ReplayCheck:
    """Checks and records the replies of one run of a node.

    Args:
        ring: the records of earlier runs.
        location: the name of their file, for the operator.
    """

    def __init__(self, ring: bytes, identity: Identity, location: str) -> None:
        self._ring = ring
        self._location = location
        adoption = identity.adoption or Adoption()
        self._history = crc32(f"{identity.data_id} {adoption.date_ms}".encode())
        self._unsaved: list[tuple[int, bytearray]] = []
        self._next_offset = 0

    def add(self, entry: Entry, checksum: int) -> None:
        """Records the checksum of an entry's replies.

        Raises:
            IncompatibleClassError: an earlier run has recorded another checksum.
        """
        offset = entry.index % RING_ENTRIES * _RECORD.size
        if offset + _RECORD.size <= len(self._ring):
            recorded, seal = _RECORD.unpack_from(self._ring, offset)
            if recorded != checksum and seal == self._seal(entry, recorded):
                raise IncompatibleClassError(
                    f"a command in entry {entry.index} of the log now gives another reply than it "
                    "did, so this release would change the acknowledged state. Start the previous "
                    "release, wait for a call to succeed, and close its node, which saves that "
                    f"state. To accept the new results instead, delete {self._location}"
                )
        if not self._unsaved or offset != self._next_offset:
            self._unsaved.append((offset, bytearray()))
        self._unsaved[-1][1].extend(_RECORD.pack(checksum, self._seal(entry, checksum)))
        self._next_offset = offset + _RECORD.size

    def take_unsaved(self) -> list[tuple[int, bytearray]]:
        """Returns the new records, with their offsets in the ring."""
        unsaved, self._unsaved = self._unsaved, []
        return unsaved

    def _seal(self, entry: Entry, checksum: int) -> int:
        return crc32(_SEALED.pack(entry.index, entry.term, entry.time_ms, checksum), self._history)
