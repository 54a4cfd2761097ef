"""How recently or how often keys were used, and where the search for victims has arrived.

A *mark* is a small number for each *place* of a table; the first bits of a key's hash are its
place. A use raises the mark. A *hand* goes round the keys of each database and lowers the marks
that it passes (`kv.eviction`), as in the CLOCK algorithm for pages. Keys that share a place share a
mark, so the table has more places than there can be keys.
"""

from collections.abc import Iterator
from typing import Final

from quorate.kv.data.settings import EvictionPolicy

_LRU_RAISE: Final = 2
_LRU_GREATEST: Final = 3
"""Under `lru` one use nearly fills a mark, so the mark shows how long ago the last use was."""
_LFU_RAISE: Final = 1
_LFU_GREATEST: Final = 15
LEAST_PLACES: Final = 2**12
MOST_PLACES: Final = 2**24
_BYTES_PER_PLACE: Final = 64
"""Half of the computed memory of the smallest key."""
_HASH_BITS: Final = 32
_PART_PLACES: Final = 64 * 1024

MarksPart = tuple[int, int, bytes, list[bytes]]
"""A part of the state: the size of the table, a place, the marks from there on, and the hands."""


class Marks:
    """The marks and hands of all databases; a part of the replicated state.

    The table is made when a policy first needs it. Until then all marks are 0. Undo leaves marks as
    they are: they are equal on all nodes either way.

    Args:
        policy: the policy in force.
        databases: how many hands there are.

    Attributes:
        has_table: whether uses are marked; read-only.
        hands: by database, the position behind the last key that was looked at.
    """

    def __init__(self, policy: EvictionPolicy, databases: int) -> None:
        self.has_table = False
        self.hands = [b""] * databases
        self._needs_table = policy.has_marks
        self._raise = _LFU_RAISE if policy.counts_uses else _LRU_RAISE
        self._greatest = _LFU_GREATEST if policy.counts_uses else _LRU_GREATEST
        self._table = bytearray(1)
        self._shift = _HASH_BITS

    def fit(self, data_bytes: int) -> None:
        """Begins a new table if the policy needs one and the present one does not suit the data."""
        wanted = 1 << (data_bytes // _BYTES_PER_PLACE).bit_length()
        wanted = min(max(wanted, LEAST_PLACES), MOST_PLACES)
        if self._needs_table and not wanted // 2 <= len(self._table) <= 8 * wanted:
            self._begin_table(wanted)

    def _begin_table(self, places: int) -> None:
        self._table = bytearray(places)
        self._shift = _HASH_BITS + 1 - places.bit_length()
        self.has_table = places > 1

    def get(self, key_hash: int) -> int:
        return self._table[key_hash >> self._shift]

    def note_use(self, key_hash: int) -> None:
        """Raises the mark of a key. The table has to exist."""
        place = key_hash >> self._shift
        self._table[place] = min(self._table[place] + self._raise, self._greatest)

    def lower(self, key_hash: int) -> int:
        """Lowers the mark of a key unless it is 0. Returns what it was."""
        place = key_hash >> self._shift
        mark = self._table[place]
        if mark:
            self._table[place] = mark - 1
        return mark

    def clear(self, key_hash: int) -> None:
        self._table[key_hash >> self._shift] = 0

    # ------------------------------------------------------------------ snapshots

    def saved(self) -> Iterator[MarksPart]:
        """Returns the state as of now in parts; none if it is as at the beginning."""
        if not self.has_table and not any(self.hands):
            return iter(())
        return _parts(bytes(self._table), self.hands.copy())

    def restore(self, part: MarksPart) -> None:
        """Adds a part that `saved` has returned, or raises `ValueError`."""
        places, start, marks, hands = part
        if places.bit_count() != 1 or not 0 <= start <= start + len(marks) <= places <= MOST_PLACES:
            raise ValueError("the marks do not fit their table")
        if len(hands) not in (0, len(self.hands)):
            raise ValueError("each database needs one hand")
        if places != len(self._table):
            self._begin_table(places)
        end = start + len(marks)
        self._table[start:end] = marks
        self.hands = hands or self.hands


def _parts(table: bytes, hands: list[bytes]) -> Iterator[MarksPart]:
    for start in range(0, len(table), _PART_PLACES):
        yield len(table), start, table[start : start + _PART_PLACES], [] if start else hands
