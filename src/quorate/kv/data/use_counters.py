"""The state behind LRU and LFU eviction: key use counters, and the clock hands' positions.

This is the CLOCK page replacement algorithm. A table holds a small counter in each slot, and the
leading bits of a key's hash select the slot. Using a key raises its counter. A clock hand cycles
through each database's keys and lowers the counters that it passes (`kv.eviction`). Keys in the
same slot share a counter, so the table has more slots than there can be keys.
"""

from collections.abc import Iterator
from typing import Final

from quorate.kv.data.settings import EvictionPolicy

_LRU_RAISE: Final = 2
_LRU_GREATEST: Final = 3
"""Under `lru` one use nearly fills a counter, so it shows how long ago the last use was."""
_LFU_RAISE: Final = 1
_LFU_GREATEST: Final = 15
LEAST_SLOTS: Final = 2**12
MOST_SLOTS: Final = 2**24
_BYTES_PER_SLOT: Final = 64
"""Half of the computed memory of the smallest key."""
_HASH_BITS: Final = 32
_PART_SLOTS: Final = 64 * 1024

CountersPart = tuple[int, int, bytes, list[bytes]]
"""A snapshot part: table size, first slot, the counters from that slot, and the clock hands."""


class UseCounters:
    """The counters and clock hands of all databases. They are part of the replicated state.

    The table is allocated when a policy first needs it. Until then all counters are 0. A rollback
    does not restore the counters, since they are equal on all nodes either way.
    """

    def __init__(self, policy: EvictionPolicy, databases: int) -> None:
        self.has_table = False
        self.clock_hands = [b""] * databases
        """For each database, the position just after the last key examined."""
        self._needs_table = policy.has_counters
        self._raise = _LFU_RAISE if policy.is_lfu else _LRU_RAISE
        self._greatest = _LFU_GREATEST if policy.is_lfu else _LRU_GREATEST
        self._table = bytearray(1)
        self._shift = _HASH_BITS

    def fit(self, data_bytes: int) -> None:
        """Starts a new table if the policy needs one and the current size is unsuitable."""
        wanted = 1 << (data_bytes // _BYTES_PER_SLOT).bit_length()
        wanted = min(max(wanted, LEAST_SLOTS), MOST_SLOTS)
        if self._needs_table and not wanted // 2 <= len(self._table) <= 8 * wanted:
            self._begin_table(wanted)

    def _begin_table(self, slots: int) -> None:
        self._table = bytearray(slots)
        self._shift = _HASH_BITS + 1 - slots.bit_length()
        self.has_table = slots > 1

    def get(self, key_hash: int) -> int:
        return self._table[key_hash >> self._shift]

    def note_use(self, key_hash: int) -> None:
        """Raises the counter of a key. The table has to exist."""
        slot = key_hash >> self._shift
        self._table[slot] = min(self._table[slot] + self._raise, self._greatest)

    def lower(self, key_hash: int) -> int:
        """Decrements a key's counter unless it is 0. Returns the previous value."""
        slot = key_hash >> self._shift
        counter = self._table[slot]
        if counter:
            self._table[slot] = counter - 1
        return counter

    def clear(self, key_hash: int) -> None:
        self._table[key_hash >> self._shift] = 0

    # ------------------------------------------------------------------ snapshots

    def saved(self) -> Iterator[CountersPart]:
        """Returns the current state in parts. The initial state needs no parts."""
        if not self.has_table and not any(self.clock_hands):
            return iter(())
        return _parts(bytes(self._table), self.clock_hands.copy())

    def restore(self, part: CountersPart) -> None:
        """Adds a part that `saved` has returned, or raises `ValueError`."""
        slots, start, counters, hands = part
        end = start + len(counters)
        if slots.bit_count() != 1 or not 0 <= start <= end <= slots <= MOST_SLOTS:
            raise ValueError("the counters do not fit their table")
        if len(hands) not in (0, len(self.clock_hands)):
            raise ValueError("each database needs one hand")
        if slots != len(self._table):
            self._begin_table(slots)
        self._table[start:end] = counters
        self.clock_hands = hands or self.clock_hands


def _parts(table: bytes, hands: list[bytes]) -> Iterator[CountersPart]:
    for start in range(0, len(table), _PART_SLOTS):
        yield len(table), start, table[start : start + _PART_SLOTS], [] if start else hands
