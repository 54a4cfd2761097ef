"""The state of one session (see `sessions`): which writes it has executed, and their replies."""

import sys
from collections.abc import Iterator
from typing import Final

from quorate.codec.batch import Outcome, Refusal
from quorate.replica.state_machine import SECTION_BYTES

SESSION_BYTES: Final = 32
REPLY_BYTES: Final = 16
"""Approximate sizes in a snapshot, without the bytes of the replies."""
REPLY_MEMORY_BYTES: Final = 210
"""The memory overhead of one stored reply."""

FOLDED: Final = 0
"""The key in `Session.stored` for the record of `fold_replies`. No write uses this number."""
_EXECUTED: Final = 1
_LEFT_EMPTY: Final = 2
"""The bit values in a folded record. A command in a batch is empty if its node rejected it."""
_SLOT_BYTES: Final = 128
"""The most that a dictionary takes for each item, unless it was larger before."""


class Session:
    """One session: what it has executed, and when it was last used."""

    def __init__(
        self,
        session_id: int,
        owner: int,
        incarnation: int,
        last_active_ms: int,
        acked: int = 0,
        last_seq: int = 0,
        reply_bytes: int = 0,
        stored: dict[int, tuple[int, bytes]] | None = None,
    ) -> None:
        self.id = session_id
        """The index of the entry that opened the session."""
        self.owner = owner
        """Identifies the node of a node session; 0 for a client's session."""
        self.is_ordered = owner > 0
        self.incarnation = incarnation
        """Increases with each new session of the same node."""
        self.last_active_ms = last_active_ms
        """The cluster time of the session's last operation."""
        self.acked = acked
        """The highest acknowledged sequence number; no write up to it is executed any more."""
        self.last_seq = last_seq
        """For a node session, the highest number executed or acknowledged. Only the next number can
        be executed."""
        self.reply_bytes = reply_bytes
        """Total length of the replies in `stored`."""
        self.stored = stored or {}
        """The command checksum and reply of each executed write above `acked`, by number.

        It may also contain the record made by `fold_replies`.
        """

    @property
    def numbers(self) -> tuple[int, int, int, int, int, int, int]:
        """The arguments of the constructor before `stored`."""
        return (
            self.id,
            self.owner,
            self.incarnation,
            self.last_active_ms,
            self.acked,
            self.last_seq,
            self.reply_bytes,
        )

    @property
    def is_unused(self) -> bool:
        """Whether it is a client's session that has executed and acknowledged nothing."""
        return not (self.stored or self.acked or self.is_ordered)

    @property
    def memory_bytes(self) -> int:
        """The computed memory of the stored replies."""
        return self.reply_bytes + REPLY_MEMORY_BYTES * len(self.stored)

    def copy(self) -> Session:
        """Returns a copy of the session as it is now. It shares the replies, which never change."""
        return Session(*self.numbers, self.stored.copy())

    def pieces(self) -> Iterator[Session]:
        """Splits the session by its replies, into pieces not much larger than a section."""
        stored: dict[int, tuple[int, bytes]] = {}
        size = 0
        for seq, (checksum, reply) in self.stored.items():
            stored[seq] = (checksum, reply)
            size += REPLY_BYTES + len(reply)
            if size >= SECTION_BYTES:
                yield Session(*self.numbers, stored)
                stored, size = {}, 0
        if stored:
            yield Session(*self.numbers, stored)

    def acknowledge(self, acked: int) -> None:
        """Frees the replies up to `acked`, and excludes these numbers from execution."""
        if acked <= self.acked:
            return
        if self.is_ordered and acked >= self.last_seq:  # all writes; by far the most frequent
            self.stored.clear()
            self.reply_bytes = 0
            self.acked = self.last_seq = acked
            return
        if acked - self.acked >= len(self.stored):  # a large jump, as by a fence: scan `stored`
            newly_acked = [seq for seq in self.stored if FOLDED < seq <= acked]
        else:
            newly_acked = list(range(self.acked + 1, acked + 1))
        for seq in newly_acked:
            stored = self.stored.pop(seq, None)
            if stored is not None:
                self.reply_bytes -= len(stored[1])
        if FOLDED in self.stored and self.stored[FOLDED][0] <= acked:
            self.reply_bytes -= len(self.stored.pop(FOLDED)[1])
        # A dictionary keeps its size when items are removed: 36 KB after a full window.
        if not self.stored:
            self.stored.clear()
        elif sys.getsizeof(self.stored) > _SLOT_BYTES * (len(self.stored) + 2):
            self.stored = dict(self.stored.items())
        self.acked = acked
        self.last_seq = max(self.last_seq, acked)

    def fold_replies(self) -> None:
        """Drops all replies, and keeps only a record of which sequence numbers were executed.

        The record consists of the highest executed number, and two bits for each number from there
        down to `acked`.
        """
        earlier_last, earlier = self.stored.pop(FOLDED, (self.acked, b""))
        last = max([earlier_last, *self.stored])
        bits = int.from_bytes(earlier, "little") << 2 * (last - earlier_last)
        for seq, (checksum, _) in self.stored.items():
            bits |= (_EXECUTED if checksum else _LEFT_EMPTY) << 2 * (last - seq)
        count = last - self.acked
        record = (bits & ((1 << 2 * count) - 1)).to_bytes((count + 3) // 4, "little")
        self.stored, self.reply_bytes = {FOLDED: (last, record)}, len(record)

    def folded_bits(self, seq: int) -> int:
        """Returns the folded record's two bits for a number above `acked`; 0 if there are none."""
        last, record = self.stored[FOLDED]
        return 0 if seq > last else record[(last - seq) // 4] >> (last - seq) % 4 * 2 & 3

    def folded_outcome(self, seq: int, checksum: int, marker: bytes) -> Outcome:
        """Answers a retry of a write whose reply was dropped by `fold_replies`."""
        is_same = self.folded_bits(seq) == (_EXECUTED if checksum else _LEFT_EMPTY)
        return marker if is_same else Refusal.MISMATCH

    def drop_replies(self, marker: bytes) -> None:
        """Replaces each reply that is longer than the marker with the marker; before level 8."""
        for seq, (checksum, reply) in self.stored.items():
            if len(reply) > len(marker):
                self.stored[seq] = (checksum, marker)
                self.reply_bytes -= len(reply) - len(marker)
