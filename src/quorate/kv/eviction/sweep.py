"""Cycles through the keys of one database that may be evicted, from the position of its hand.

`allkeys` policies go by the order of the hashes. `volatile` policies go by the order of the
deadlines, so they never meet a key that has none. Both orders are equal on all nodes.
"""

from typing import Final
from zlib import crc32

from quorate.kv.data.database import Database
from quorate.kv.data.deadlines import key_of
from quorate.kv.data.feeds.feed import INTERNAL_PREFIX
from quorate.kv.work import COPIED_PER_STEP
from quorate.slices import pause_point

_PAGE_KEYS: Final = 64
_PAGE_OF_HASHES_STEPS: Final = 600
"""A whole bucket is hashed and sorted for a page."""
_PAGE_OF_DEADLINES_STEPS: Final = 80
_POSITION_BYTES: Final = 5


class Sweep:
    """The candidates of one database. Only evictions may change the database meanwhile.

    Args:
        database: holds the keys.
        hand: the position behind which the sweep begins; empty for the first key.
        is_volatile: whether only keys with a deadline are candidates.

    Attributes:
        database: holds the keys.
        hand: the position behind the last key that was taken or skipped.
        is_exhausted: whether a whole round has had no candidate.
    """

    def __init__(self, database: Database, hand: bytes, *, is_volatile: bool) -> None:
        self.database = database
        self.hand = hand
        self.is_exhausted = False
        self._is_volatile = is_volatile
        self._page: list[tuple[bytes, bytes]] = []  # positions and keys; the next one is last
        self._behind_page = hand
        self._is_round_empty = not hand

    @property
    def keys(self) -> int:
        """How many keys a round passes."""
        return len(self.database.deadlines) if self._is_volatile else self.database.stored[0]

    @property
    def next_position(self) -> bytes:
        """The position of the next candidate; empty if `turn_page` has to come first."""
        return self._page[-1][0] if self._page else b""

    def take(self) -> bytes:
        """Returns the next candidate, which `next_position` has announced."""
        self.hand, key = self._page.pop()
        return key

    def jump(self, rank: int) -> None:
        """Moves the hand of a volatile sweep in front of the key with this rank."""
        self.hand = self._behind_page = self.database.deadlines.at(rank - 1) if rank else b""
        self._page.clear()
        self._is_round_empty = not rank

    def turn_page(self) -> int:
        """Looks for candidates among the next keys. Returns the steps that it took; may pause."""
        pause_point()
        self.hand = self._behind_page
        if self._is_volatile:
            page, steps = self._next_by_deadline(), _PAGE_OF_DEADLINES_STEPS
        else:
            page, steps = self._next_by_hash(), _PAGE_OF_HASHES_STEPS
        self._page = [each for each in reversed(page) if not each[1].startswith(INTERNAL_PREFIX)]
        if self._page:
            self._is_round_empty = False
        elif not self._behind_page:
            self.is_exhausted = self._is_round_empty
            self._is_round_empty = True
        return steps + sum([len(key) for _, key in page]) // COPIED_PER_STEP

    def _next_by_hash(self) -> list[tuple[bytes, bytes]]:
        cursor, keys = self.database.scan(int.from_bytes(self.hand), _PAGE_KEYS)
        self._behind_page = cursor.to_bytes(_POSITION_BYTES) if cursor else b""
        return [((crc32(key) + 1).to_bytes(_POSITION_BYTES), key) for key in keys]

    def _next_by_deadline(self) -> list[tuple[bytes, bytes]]:
        positions = self.database.deadlines.after(self.hand, _PAGE_KEYS)
        self._behind_page = positions[-1] if len(positions) == _PAGE_KEYS else b""
        return [(position, key_of(position)) for position in positions]
