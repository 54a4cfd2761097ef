"""One session: which of its writes were executed, and the replies to them."""

from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

from quorate.replica.machines.state_machine import SECTION_BYTES
from quorate.replica.settings import SessionLimits

SESSION_BYTES: Final = 32
REPLY_BYTES: Final = 16
"""Approximate sizes in a snapshot, without the bytes of the replies."""


class Session(msgspec.Struct, array_like=True):
    """One session: what it has executed, and when it was last used.

    Attributes:
        id: index of the entry that opened it.
        owner: identifies the node of a node session; 0 for a client's session.
        incarnation: increases with each new session of the same node.
        last_active_ms: cluster time of its last operation.
        acked: the highest acknowledged sequence number; no write up to it is executed any more.
        last_seq: for a node session, the highest number executed or acknowledged. Only the next
            number can be executed.
        reply_bytes: total length of the replies in `stored`.
        stored: the command's checksum and the reply, by number, of each executed write above
            `acked`.
    """

    id: int
    owner: int
    incarnation: int
    last_active_ms: int
    acked: int = 0
    last_seq: int = 0
    reply_bytes: int = 0
    stored: dict[int, tuple[int, bytes]] = msgspec.field(default_factory=dict)

    @property
    def is_ordered(self) -> bool:
        return self.owner > 0

    def copy(self) -> "Session":
        """Returns a copy of the session as it is now. It shares the replies, which never change."""
        return msgspec.structs.replace(self, stored=self.stored.copy())

    def pieces(self) -> Iterator["Session"]:
        """Splits the session by its replies, into pieces not much larger than a section."""
        stored: dict[int, tuple[int, bytes]] = {}
        size = 0
        for seq, (checksum, reply) in self.stored.items():
            stored[seq] = (checksum, reply)
            size += REPLY_BYTES + len(reply)
            if size >= SECTION_BYTES:
                yield msgspec.structs.replace(self, stored=stored)
                stored, size = {}, 0
        if stored:
            yield msgspec.structs.replace(self, stored=stored)

    def acknowledge(self, acked: int) -> None:
        """Frees the replies up to `acked`, and excludes these numbers from execution."""
        if acked <= self.acked:
            return
        if self.is_ordered and acked >= self.last_seq:  # all of them; by far the most frequent
            self.stored.clear()
            self.reply_bytes = 0
            self.acked = self.last_seq = acked
            return
        newly_acked: Iterable[int] = range(self.acked + 1, acked + 1)
        if acked - self.acked > len(self.stored):  # a fence: look only at what is there
            newly_acked = [seq for seq in self.stored if seq <= acked]
        for seq in newly_acked:
            stored = self.stored.pop(seq, None)
            if stored is not None:
                self.reply_bytes -= len(stored[1])
        self.acked = acked
        self.last_seq = max(self.last_seq, acked)

    def drop_replies(self, marker: bytes) -> None:
        """Replaces each reply that is longer than the marker with the marker."""
        for seq, (checksum, reply) in self.stored.items():
            if len(reply) > len(marker):
                self.stored[seq] = (checksum, marker)
                self.reply_bytes -= len(reply) - len(marker)


class FrozenSessions(dict[int, Session | None]):
    """The sessions as of the beginning of a snapshot, by id, in the order of their table.

    A session that is about to change is replaced here by a copy, and one that is already in the
    snapshot by None.
    """


class SessionSection(msgspec.Struct, frozen=True, array_like=True):
    """A part of the session table; the session that was idle longest comes first.

    A session with many replies is spread over several sections.
    """

    limits: SessionLimits
    sessions: list[Session]
