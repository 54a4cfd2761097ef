"""The expiry clock, and an index of keys sorted by deadline.

Expired keys are freed in order of deadline, then of key bytes. The index needs only 16 bytes per
key: the deadline in an array, and a reference to the key object that the database already holds.

A *rank* is a key's zero-based index in that order. A *position* is a deadline and a key
concatenated into one string, which eviction stores as its clock hand.
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final

from mypy_extensions import i64

from quorate.defragmentation import Mover
from quorate.kv.data.types.sorted_order import LONGEST_CHUNK, Chunks, count_less
from quorate.protocol.integers import MAX_INTEGER, fits_64_bits

NEVER: Final = 2**63
"""Later than any deadline."""

_TIME_BYTES: Final = 8
_SAMPLES: Final = 16
_SAMPLE_END: Final = 2**32 // 32
_LONGEST_SAMPLED_CHUNK: Final = 24
"""With 32 times as many keys, nearly all such chunks have an ordinary length."""


class Clock:
    """The clock that decides when keys expire, in milliseconds.

    All deadlines are stored on this clock, which never goes backwards. Once an operator has
    corrected the cluster's Unix time, the time that clients see differs from this clock by
    `shift_ms`.
    """

    def __init__(self) -> None:
        self.index = 0
        """The index of the entry being applied; 0 at level 1."""
        self.now_ms = 0
        """The time of the entry being applied."""
        self.next_ms = NEVER
        """A lower bound on the next expiry; `NEVER` if no key expires."""
        self.origin_ms = 0
        """This clock minus cluster time. Grows when the clock catches up after an outage."""
        self.shift_ms = 0
        """The Unix time that clients see, minus this clock."""
        self.shifted_index = 0
        """The index of the entry that has set `shift_ms`; 0 if none has."""

    def time_of(self, date_ms: int) -> int:
        """Converts a client's Unix time. The result is at least 1, because 0 means no deadline."""
        return max(1, date_ms - self.shift_ms)

    def date_of(self, time_ms: int) -> int:
        """Converts a time to a Unix time for clients."""
        return shifted(time_ms, self.shift_ms)


class Deadlines(Chunks):
    """A set of keys with one deadline each, sorted by deadline."""

    def __init__(self) -> None:
        super().__init__()
        self.key_bytes = 0
        """The total length of the keys; read-only."""
        self.first_ms = NEVER
        """The earliest deadline; `NEVER` if there is none. Read-only."""
        self._times: list[array[int]] = []  # the deadlines of each chunk of keys
        self._last_times: list[int] = []  # the last deadline and key of each chunk
        self._last_keys: list[bytes] = []
        self._is_sorted: list[bool] = []  # for each chunk; see `load`
        # The latest deadline, and how many keys have it. Both are unknown while the count is 0.
        self._latest_ms = self._latest_count = 0

    def _chunk_for(self, deadline_ms: int, key: bytes) -> int:
        """Returns the number of the chunk for a key. The index must not be empty."""
        last = len(self._chunks) - 1
        if not last or deadline_ms > self._last_times[last - 1]:
            return last
        return min(last, _place(self._last_times, self._last_keys, deadline_ms, key))

    def _sort(self, number: int) -> None:
        if not self._is_sorted[number]:
            times, keys = self._times[number].tolist(), self._chunks[number]
            order = sorted(range(len(keys)), key=keys.__getitem__)
            order.sort(key=times.__getitem__)
            self._times[number] = array("Q", [times[at] for at in order])
            self._chunks[number] = [keys[at] for at in order]
            self._is_sorted[number] = True

    def _find(self, deadline_ms: int, key: bytes) -> tuple[int, int]:
        """Returns the chunk and the offset at which a key belongs. The index must not be empty."""
        number = self._chunk_for(deadline_ms, key)
        self._sort(number)
        return number, _place(self._times[number], self._chunks[number], deadline_ms, key)

    def _rank(self, deadline_ms: int, key: bytes) -> int:
        if not len(self):
            return 0
        number, offset = self._find(deadline_ms, key)
        return self._count_before(number) + offset

    def add(self, deadline_ms: int, key: bytes) -> None:
        """Adds a key, which must not be in the index yet."""
        if not len(self):
            self._regroup(0, 0, [0, 0])
        number = len(self._chunks) - 1
        keys = self._chunks[number]
        # Most new deadlines are the latest, and the writes of one entry often share a deadline.
        if deadline_ms == self._latest_ms and 0 < self._latest_count <= len(keys):
            self._times[number].append(deadline_ms)
            keys.insert(count_less(keys, key, len(keys) - self._latest_count), key)
            self._latest_count += 1
        elif deadline_ms > self._last_times[number]:
            self._times[number].append(deadline_ms)
            keys.append(key)
            self._latest_ms, self._latest_count = deadline_ms, 1
            self._last_times[number], self._last_keys[number] = deadline_ms, key
        else:
            number, offset = self._find(deadline_ms, key)
            self._insert(number, offset, deadline_ms, key)
        self.first_ms = min(self.first_ms, deadline_ms)
        self.key_bytes += len(key)
        self._note_change(number, 1)

    def _insert(self, number: int, offset: int, deadline_ms: int, key: bytes) -> None:
        self._times[number].insert(offset, deadline_ms)
        self._chunks[number].insert(offset, key)
        if deadline_ms == self._latest_ms:
            self._latest_count = 0

    def load(self, deadline_ms: int, key: bytes, key_hash: int) -> None:
        """Does what `add` does, faster if millions of keys arrive in the order of their hashes.

        The first keys are a random sample of all deadlines. They are cut into tiny chunks, which
        the other keys fill up, so that few chunks have to be split later. An inner chunk keeps only
        its last key in place, and is sorted when it is split or read.
        """
        last = len(self._chunks) - 1
        if last < 0:
            self.add(deadline_ms, key)
            return
        number = bisect_left(self._last_times, deadline_ms)
        if number >= last or self._last_times[number] == deadline_ms:
            number = self._chunk_for(deadline_ms, key)
        self._latest_count = 0
        if 0 < number < last:
            self._insert(number, -1, deadline_ms, key)
            self._is_sorted[number] = False
        else:
            self._insert(number, self._find(deadline_ms, key)[1], deadline_ms, key)
            self._note_first()
            self._note_last(number)
        self.key_bytes += len(key)
        self._length += 1
        self._sums.clear()
        length = len(self._chunks[number])
        if length > (_LONGEST_SAMPLED_CHUNK if key_hash < _SAMPLE_END else LONGEST_CHUNK):
            self._regroup(number, number + 1, [0, length // 2, length])

    def remove(self, deadline_ms: int, key: bytes) -> bytes:
        """Removes a key that has this deadline. Returns the key object that the index held."""
        number, offset = self._find(deadline_ms, key)
        del self._times[number][offset]
        held = self._chunks[number].pop(offset)
        self.key_bytes -= len(key)
        self._note_change(number, -1)
        if deadline_ms == self._latest_ms and self._latest_count:
            self._latest_count -= 1
        if not (number or offset):
            self._note_first()
        return held

    def share(self, deadline_ms: int, key: bytes) -> None:
        """Makes the index refer to this object, instead of the equal key with this deadline."""
        number, offset = self._find(deadline_ms, key)
        self._chunks[number][offset] = key
        self._last_keys[number] = self._chunks[number][-1]

    def count_due(self, now_ms: int) -> int:
        """Returns how many deadlines are at or before this time."""
        return 0 if now_ms < self.first_ms else self._rank(now_ms + 1, b"")

    def mean_ms(self, start: int) -> int:
        """Returns the mean of a few evenly spaced deadlines, starting at an existing rank."""
        ranks = range(start, len(self), -((start - len(self)) // _SAMPLES))
        return sum([_deadline_of(self.at(rank)) for rank in ranks]) // len(ranks)

    def at(self, rank: int) -> bytes:
        """Returns the position at `rank`, which must exist."""
        number, offset = self._locate(rank)
        self._sort(number)
        return _position(self._times[number][offset], self._chunks[number][offset])

    def after(self, position: bytes, count: int) -> list[bytes]:
        """Returns up to `count` positions after `position`, which need not exist."""
        found: list[bytes] = []
        if len(self):
            number, start = self._find(_deadline_of(position), key_of(position) + b"\0")
            while len(found) < count and number < len(self._chunks):
                self._sort(number)
                times, keys = self._times[number], self._chunks[number]
                stop = min(len(keys), start + count - len(found))
                found += [_position(times[at], keys[at]) for at in range(start, stop)]
                number, start = number + 1, 0
        return found

    def take_first(self, count: int) -> list[bytes]:
        """Removes and returns the first `count` keys, or all if there are fewer."""
        taken: list[bytes] = []
        while len(taken) < count and len(self):
            keys = self._chunks[0][: count - len(taken)]
            del self._chunks[0][: len(keys)]
            del self._times[0][: len(keys)]
            self.key_bytes -= sum(len(key) for key in keys)
            self._note_change(0, -len(keys))
            taken += keys
        self._latest_count = min(self._latest_count, len(self))
        self._note_first()
        return taken

    def move(self, mover: Mover) -> Iterator[None]:
        """Moves everything except the keys, which need `share`. See `quorate.defragmentation`."""
        number = len(self._chunks)
        while (number := min(number, len(self._chunks)) - 1) >= 0:
            mover.keep((self._chunks[number], self._times[number]))
            self._chunks[number] = self._chunks[number].copy()
            self._times[number] = self._times[number][:]
            self._last_times[number] = mover.integer(self._last_times[number])
            yield
        self._latest_ms = self._latest_count = 0
        self._note_first()
        self._sums, self._length = [], mover.integer(self._length)
        self.key_bytes = mover.integer(self.key_bytes)

    def _note_first(self) -> None:
        self.first_ms = self._times[0][0] if len(self) else NEVER

    def _note_last(self, number: int) -> None:
        key = self._chunks[number][-1]
        if key is not self._last_keys[number]:  # much quicker than reading the array
            self._last_times[number], self._last_keys[number] = self._times[number][-1], key

    def _regroup(self, first: int, stop: int, bounds: list[int]) -> None:
        for number in range(first, stop):
            self._sort(number)
        super()._regroup(first, stop, bounds)
        joined = array("Q", b"".join(self._times[first:stop]))
        chunks = [joined[start:end] for start, end in pairwise(bounds)]
        self._times[first:stop] = chunks
        self._is_sorted[first:stop] = [True] * len(chunks)
        self._last_times[first:stop] = [times[-1] if times else 0 for times in chunks]
        new = self._chunks[first : first + len(chunks)]
        self._last_keys[first:stop] = [keys[-1] if keys else b"" for keys in new]


def _place(times: Sequence[int], keys: list[bytes], deadline_ms: int, key: bytes) -> int:
    """Returns how many of the sorted deadlines and keys are less than this pair."""
    low: i64 = 0
    high: i64 = len(keys)
    low_ms, high_ms = -1, -2  # the deadlines just outside the range, once they are known
    while low < high:
        middle = (low + high) >> 1
        # Reading the array is the slow part, and the writes of one entry often share a deadline.
        time_ms = low_ms if low_ms == high_ms else times[middle]
        if time_ms < deadline_ms or (time_ms == deadline_ms and keys[middle] < key):
            low, low_ms = middle + 1, time_ms
        else:
            high, high_ms = middle, time_ms
    return low


def shifted(time_ms: int, shift_ms: int) -> int:
    """Converts a time to Unix time, capped at 64 bits because clients reject larger integers."""
    date_ms = time_ms + shift_ms
    return date_ms if fits_64_bits(date_ms) else min(date_ms, MAX_INTEGER)


def key_of(position: bytes) -> bytes:
    return position[_TIME_BYTES:]


def _position(deadline_ms: int, key: bytes) -> bytes:
    return deadline_ms.to_bytes(_TIME_BYTES, "big") + key


def _deadline_of(position: bytes) -> int:
    return int.from_bytes(position[:_TIME_BYTES])
