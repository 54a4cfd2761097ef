"""A hash table whose order depends only on its keys, with copy-on-write snapshots.

Databases and large collections store their keys in it. It uses extendible hashing: the leading bits
of a fixed hash select a *slot* in a directory, and the slot points to a *bucket* of keys. A bucket
that grows beyond `BUCKET_KEYS` is split in two. As a result:

* The order is the same on every node and after a restore, regardless of earlier insertions and
  removals. A position in the order is a number that stays valid while keys come and go. `SCAN` uses
  it as its cursor.
* No operation takes long, however many keys there are. A growing Python dict, in contrast, may move
  a million keys at once. Two sibling buckets with few keys are merged again.
* A snapshot iterates over the buckets (a *walk*). If a key changes before the walk has reached it,
  the walk saves the old value. A bucket that is split or merged is copied first.

The hash is not cryptographic. Crafted keys can all fall into one bucket, which then behaves like a
single dict.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterator
from itertools import islice
from typing import Any, Final, Self
from weakref import ReferenceType, ref
from zlib import crc32

from mypy_extensions import mypyc_attr

from quorate.defragmentation import Mover
from quorate.kv.parts import PART_STRING_BYTES, length_of_few
from quorate.slices import pause_point

BUCKET_KEYS: Final = 256
"""A bucket with more keys is split."""
MERGED_KEYS: Final = 64
"""Two sibling buckets are merged if together they hold at most this many keys."""

END = 2**32
"""The position after all keys."""

_HASH_BITS: Final = 32
_POPS_PER_MERGE: Final = 16
"""How often removals check for a merge. Checking the sibling every time is not worth the cost."""
LAST_TAKEN = 16
"""This many keys are taken at a time when few are left."""
_TAKES_TO_THE_END = 64
_MAX_DEPTH: Final = 20
"""A bucket that shares this many bits of the hash is not split any more."""
_LONG_KEY_BYTES: Final = PART_STRING_BYTES // BUCKET_KEYS
_REMEMBERED_KEY_BYTES: Final = 256
"""Longer keys are not cached as the last lookup, because that could keep their memory in use."""
_crc32: Final = crc32  # compiled code looks other globals up by name


class HashedDict[ValueT]:
    """Maps keys to values. Values must not be None.

    Args:
        first: the keys of the first bucket. The dict is used directly, not copied.
    """

    __slots__ = (
        "_deepest",
        "_depths",
        "_directory",
        "_last_hash",
        "_last_key",
        "_last_value",
        "_length",
        "_ranks",
        "_shift",
        "_walk",
        "key_bytes",
    )

    def __init__(self, first: dict[bytes, ValueT] | None = None) -> None:
        # Plain dicts: the garbage collector does not look at those that hold only bytes.
        self._directory: list[dict[bytes, ValueT]] = [first or {}]
        self._depths = [0]  # for each slot, the number of hash bits that its bucket's keys share
        self._shift = _HASH_BITS  # a right shift by this turns a hash into its slot
        self._deepest = 1  # how many buckets have one slot
        self._length = len(self._directory[0])
        self._walk: ReferenceType[Walk[ValueT]] | None = None
        self._ranks: _Ranks | None = None  # built by the first call to `key_at`
        self._last_key: bytes | None = None
        self._last_hash = 0
        self._last_value: ValueT | None = None
        self.key_bytes = length_of_few(first) if first else 0
        """The total length of all keys; read-only."""

    def copy(self) -> Self:
        copy = type(self)()
        copy._directory = []  # noqa: SLF001 - of this class
        while (slot := len(copy._directory)) < len(self._directory):  # noqa: SLF001
            pause_point()
            _, slots = self._span(slot)
            copy._directory += [self._directory[slot].copy()] * slots  # noqa: SLF001
        copy._depths = self._depths.copy()  # noqa: SLF001
        copy._shift, copy._deepest = self._shift, self._deepest  # noqa: SLF001
        copy._length = self._length  # noqa: SLF001
        copy.key_bytes = self.key_bytes
        return copy

    def __len__(self) -> int:
        return self._length

    @property
    def is_unused(self) -> bool:
        """Whether the table is like a new one, with no keys and no leftover buckets."""
        return self._length == 0 and len(self._directory) == 1

    @property
    def _bucket_hash(self) -> Callable[[bytes], int]:
        """The function for hashing a whole bucket. It has pause points if the keys are long."""
        return _hash_after_pause if self.key_bytes > _LONG_KEY_BYTES * self._length else _crc32

    def _look_up(self, key: bytes) -> None:
        """Caches a key's hash and value, because a command uses its key many times in a row."""
        self._last_key = key if len(key) <= _REMEMBERED_KEY_BYTES else None
        self._last_hash = _crc32(key)
        self._last_value = self._directory[self._last_hash >> self._shift].get(key)

    def _forget_last(self) -> None:
        self._last_key = None
        self._last_value = None

    def hash_of(self, key: bytes) -> int:
        """Returns the hash of a key, which need not exist."""
        if key is not self._last_key:
            self._look_up(key)
        return self._last_hash

    def __contains__(self, key: bytes) -> bool:
        return self.get(key) is not None

    def get(self, key: bytes) -> ValueT | None:
        if key is not self._last_key:
            self._look_up(key)
        return self._last_value

    def set(self, key: bytes, value: ValueT) -> ValueT | None:
        """Sets the value of a key. Returns the old one, or None if there was none."""
        old, key_hash = self.get(key), self._last_hash
        if old is value:  # such as a collection that has changed in place
            return old
        slot = key_hash >> self._shift
        bucket = self._directory[slot]
        if self._walk is not None:
            self._save_for_walk(slot, key, old)
        bucket[key] = self._last_value = value
        if old is None:
            self._length += 1
            self.key_bytes += len(key)
            if self._ranks is not None:
                self._ranks.add(self._leaf(slot), key_hash, key)
            if len(bucket) > BUCKET_KEYS and self._depths[slot] < _MAX_DEPTH:
                self._split(slot)
        return old

    def load(self, key: bytes, value: ValueT) -> ValueT | None:
        """Does what `set` does, faster if the keys arrive in the order of a walk.

        An empty bucket is split in advance until it is as deep as its predecessor. Otherwise each
        key would be moved by several splits.
        """
        key_hash = self.hash_of(key)
        while not self._directory[slot := key_hash >> self._shift]:
            before = self._span(slot)[0] - 1
            if before < 0 or len(self._directory[before]) < MERGED_KEYS:
                break
            if self._depths[slot] >= self._depths[before]:
                break
            self._split(slot)
        return self.set(key, value)

    def held_key(self, key: bytes) -> bytes:
        """Returns the equal key object that the table holds, or `key` if there is none."""
        probe = _Probe(key)
        bucket: dict[Any, ValueT] = self._directory[self.hash_of(key) >> self._shift]
        return probe.key if probe in bucket else key

    def pop(self, key: bytes) -> ValueT | None:
        """Removes a key. Returns its value, or None if there was none."""
        value, key_hash = self.get(key), self._last_hash
        if value is None:
            return None
        slot = key_hash >> self._shift
        bucket = self._directory[slot]
        if self._walk is not None:
            self._save_for_walk(slot, key, value)
        self._length -= 1
        self.key_bytes -= len(key)
        if self._ranks is not None:
            self._ranks.remove(self._leaf(slot), key_hash, key)
        del bucket[key]
        self._last_value = None
        if len(bucket) <= MERGED_KEYS and len(bucket) % _POPS_PER_MERGE == 0:
            self._merge(slot)
        return value

    def _span(self, slot: int) -> tuple[int, int]:
        """Returns the first slot and the slot count of the bucket that covers `slot`."""
        slots = 1 << (_HASH_BITS - self._shift - self._depths[slot])
        return slot & -slots, slots

    def _leaf(self, slot: int) -> int:
        """Returns the node in `_Ranks` of the bucket that has this slot."""
        bits = _HASH_BITS - self._shift
        return (1 << bits | slot) >> (bits - self._depths[slot])

    def _put(self, bucket: dict[bytes, ValueT], depth: int, first: int) -> None:
        """Enters a bucket in the directory, from its first slot on."""
        slots = 1 << (_HASH_BITS - self._shift - depth)
        self._directory[first : first + slots] = [bucket] * slots
        self._depths[first : first + slots] = [depth] * slots
        if slots == 1:
            self._deepest += 1

    def _split(self, slot: int) -> None:
        if self._depths[slot] == _HASH_BITS - self._shift:
            self._directory = [each for each in self._directory for _ in (0, 1)]
            self._depths = [each for each in self._depths for _ in (0, 1)]
            self._shift -= 1
            self._deepest = 0
            slot *= 2
        first, slots = self._span(slot)
        depth = self._depths[slot] + 1
        if (walk := self._running_walk()) is not None:
            self._copy_for_walk(slot)
            walk.skip((first + slots // 2) << self._shift)
        halves: tuple[dict[bytes, ValueT], dict[bytes, ValueT]] = ({}, {})
        shift, hash_of = _HASH_BITS - depth, self._bucket_hash
        for key, value in self._directory[slot].items():
            halves[hash_of(key) >> shift & 1][key] = value
        if self._ranks is not None:
            self._ranks.split(self._leaf(slot), len(halves[0]), len(halves[1]))
        self._put(halves[0], depth, first)
        self._put(halves[1], depth, first + slots // 2)

    def _merge(self, slot: int) -> None:
        """Merges a bucket with its sibling, repeating while both have few keys."""
        while (depth := self._depths[slot]) > 0:
            first, slots = self._span(slot)
            other = first ^ slots
            bucket, half = self._directory[slot], self._directory[other]
            if self._depths[other] != depth or len(bucket) + len(half) > MERGED_KEYS:
                return
            if self._walk is not None:
                self._copy_for_walk(slot)
                self._copy_for_walk(other)
            if self._ranks is not None:
                self._ranks.drop(self._leaf(slot))
                self._ranks.drop(self._leaf(other))
            if slots == 1:
                self._deepest -= 2
            slot = min(first, other)
            self._put(bucket | half, depth - 1, slot)
            while self._deepest == 0:
                slot //= 2
                self._halve_directory()

    def _halve_directory(self) -> None:
        self._directory = self._directory[::2]
        self._depths = self._depths[::2]
        self._shift += 1
        self._deepest = self._depths.count(_HASH_BITS - self._shift)

    def buckets(self) -> Iterator[dict[bytes, ValueT]]:
        """Yields the buckets, with pause points between them; nothing may change meanwhile."""
        slot = 0
        while slot < len(self._directory):
            if slot:
                pause_point()
            yield self._directory[slot]
            slot += self._span(slot)[1]

    # ------------------------------------------------------------------ in order

    def items(self, start: int = 0, end: int = END) -> Iterator[tuple[int, bytes, ValueT]]:
        """Yields hashes, keys and values in order, from one position up to another, exclusive.

        Nothing may change meanwhile.
        """
        hash_of = self._bucket_hash
        while start < end:
            slot = start >> self._shift
            bucket = self._directory[slot]
            hashes = [(hash_of(key), key) for key in bucket]
            for key_hash, key in sorted([item for item in hashes if start <= item[0] < end]):
                yield key_hash, key, bucket[key]
            start = sum(self._span(slot)) << self._shift
            pause_point()

    def ordered_keys(self) -> list[bytes]:
        """Returns all keys in the order of `items`, and faster."""
        keys: list[bytes] = []
        for bucket in self.buckets():
            keys += in_order(bucket, self._bucket_hash)
        return keys

    def key_at(self, rank: int) -> bytes:
        """Returns `ordered_keys()[rank]`, in logarithmic time."""
        ranks = self._ranks
        if ranks is None:
            leaves: dict[int, int] = {}
            slot = 0
            for bucket in self.buckets():
                leaves[self._leaf(slot)] = len(bucket)
                slot += self._span(slot)[1]
            ranks = self._ranks = _Ranks(leaves)
        leaf, within = ranks.find(rank)
        slots = len(self._directory)
        first = (leaf << (slots.bit_length() - leaf.bit_length())) - slots
        return ranks.order(leaf, self._directory[first], self._bucket_hash)[within]

    def choose(self, below: Callable[[int], int]) -> bytes:
        """Returns a uniformly random key.

        This is slower than `key_at`, but level 2 fixes its results for `RANDOMKEY`.

        Args:
            below: returns a random number that is less than its argument.
        """
        assert self._length > 0
        # Rejection sampling: each region of the hash range holds 16 to 32 keys. Draw a region and
        # one of 100 slots in it until the slot holds a key. This avoids favouring keys that have
        # few neighbours.
        region_bits = max(0, (self._length // 16).bit_length() - 1)
        width = _HASH_BITS - region_bits
        slots = 100 if region_bits else self._length
        while True:
            start = below(1 << region_bits) << width
            region = self.items(start, start + (1 << width))
            chosen = next(islice(region, below(slots), None), None)
            if chosen is not None:
                return chosen[1]

    def take(self, count: int) -> list[tuple[bytes, ValueT]]:
        """Removes up to `count` keys and returns them with their values; none at the end.

        It takes fewer towards the end. Memory returns to the system in large pieces, and most of
        them become free only with the last few thousand keys.

        Afterwards only `take` and a walk that has begun may use this object.
        """
        self._forget_last()
        count = min(count, max(self._length // _TAKES_TO_THE_END, LAST_TAKEN))
        taken: list[tuple[bytes, ValueT]] = []
        while len(taken) < count and self._directory:
            first, _ = self._span(len(self._directory) - 1)
            if self._walk is not None:
                self._copy_for_walk(first)
            if self._ranks is not None:
                self._ranks.drop(self._leaf(first))
            bucket = self._directory[first]
            while bucket and len(taken) < count:
                taken.append(bucket.popitem())
            if not bucket:
                del self._directory[first:]
        self._length -= len(taken)
        return taken

    @property
    def is_taken(self) -> bool:
        """Whether `take` has returned everything."""
        return not self._directory

    def free(self, count: int) -> bool:
        """Frees up to `count` keys by `take`. Returns whether there may be more."""
        self.take(count)
        return not self.is_taken

    def release(self) -> None:
        """Frees all keys now, with pause points. Not even a walk may use this object afterwards."""
        self._ranks = None
        self._forget_last()
        for bucket in self.buckets():
            bucket.clear()

    def move(
        self, mover: Mover, moved: Callable[[ValueT], ValueT]
    ) -> Iterator[dict[bytes, ValueT]]:
        """Copies the buckets (`quorate.defragmentation`), and yields each for reading only.

        Args:
            moved: returns its argument or an equal value, so a walk does not need the old bucket.
        """
        position = 0
        while position < END:
            first, slots = self._span(position >> self._shift)
            position = (first + slots) << self._shift
            bucket = moved_dict(self._directory[first], mover, moved)
            self._directory[first : first + slots] = [bucket] * slots
            self._forget_last()
            if self._ranks is not None:
                mover.keep(self._ranks.take_order(self._leaf(first)))
            yield bucket
        self._ranks = None
        self._length, self.key_bytes = mover.integer(self._length), mover.integer(self.key_bytes)

    # ------------------------------------------------------------------ snapshots

    def walk(self) -> Walk[ValueT]:
        """Returns an ordered iterator over the current content, one dict for each bucket.

        Later changes do not affect the walk. Only the newest walk stays valid. A walk ends when the
        last reference to it is dropped.
        """
        walk = Walk(self)
        self._walk = ref(walk)
        return walk

    def _running_walk(self) -> Walk[ValueT] | None:
        walk = None if self._walk is None else self._walk()
        if walk is None:
            self._walk = None
        return walk

    def _save_for_walk(self, slot: int, key: bytes, old: ValueT | None) -> None:
        if (walk := self._running_walk()) is not None:
            walk.save(self._span(slot)[0] << self._shift, key, old)

    def _copy_for_walk(self, slot: int) -> None:
        if (walk := self._running_walk()) is not None:
            walk.copy_bucket(self._span(slot)[0] << self._shift)

    def bucket_at(self, position: int) -> tuple[int, dict[bytes, ValueT]]:
        """Returns a copy of the bucket that begins at a position, and how many bits it shares."""
        slot = position >> self._shift
        return self._depths[slot], self._directory[slot].copy()


@mypyc_attr(native_class=False)  # for weak references
class Walk[ValueT]:
    """A walk over a `HashedDict` as it was when the walk began; an iterator over dicts."""

    def __init__(self, of: HashedDict[ValueT]) -> None:
        self._of = of
        self._position = 0
        # All of these are keyed by the position at which a bucket starts.
        self._old_values: dict[int, dict[bytes, ValueT | None]] = {}
        self._copies: dict[int, dict[bytes, ValueT]] = {}
        self._depths: dict[int, int] = {}  # of the buckets that are copied or skipped

    def _needs(self, start: int) -> bool:
        return start >= self._position and start not in self._depths

    def save(self, start: int, key: bytes, old: ValueT | None) -> None:
        """Saves the value of a key that is about to change; None if the key is new."""
        if self._needs(start):
            self._old_values.setdefault(start, {}).setdefault(key, old)

    def copy_bucket(self, start: int) -> None:
        """Copies a bucket as it was when the walk began, unless it was returned or copied."""
        if not self._needs(start):
            return
        depth, bucket = self._of.bucket_at(start)
        for key, old in self._old_values.pop(start, {}).items():
            if old is None:
                bucket.pop(key, None)
            else:
                bucket[key] = old
        self._depths[start], self._copies[start] = depth, bucket

    def skip(self, start: int) -> None:
        """Ignores changes to the second half of a split bucket, since copies cover its keys."""
        if self._needs(start):
            self._depths[start] = 0

    def saved(self) -> list[dict[bytes, Any]]:
        """Returns the dicts that would be freed with the walk."""
        return [*self._old_values.values(), *self._copies.values()]

    def has_passed(self, key: bytes) -> bool:
        """Whether the walk is already past this key's position."""
        return _crc32(key) < self._position

    def __iter__(self) -> Iterator[dict[bytes, ValueT]]:
        return self

    def __next__(self) -> dict[bytes, ValueT]:
        if self._position >= END:
            raise StopIteration
        start = self._position
        self.copy_bucket(start)
        self._position += 1 << (_HASH_BITS - self._depths.pop(start))
        return self._copies.pop(start)


class _Probe:
    """Finds a dict's own key object, which a dict reveals only to a comparison."""

    def __init__(self, key: bytes) -> None:
        self.key = key

    def __hash__(self) -> int:
        return hash(self.key)

    def __eq__(self, other: object) -> bool:
        if isinstance(other, bytes) and other == self.key:
            self.key = other
            return True
        return False


class _Ranks:
    """Finds the key that has a given number of keys before it: its *rank*.

    The buckets are the leaves of a binary tree over the bits of the hash. Node 1 is the root, and
    node n has the children 2n and 2n + 1. Each node counts the keys below it, and a bucket is
    sorted when it is first needed. All of this is a cache: ranks follow from the keys alone.

    Args:
        leaves: the number of keys in each bucket, by its node, from left to right.
    """

    def __init__(self, leaves: dict[int, int]) -> None:
        self._orders: dict[int, tuple[array[int], list[bytes]]] = {}  # hashes and keys
        self._counts = counts = leaves.copy()
        for leaf in leaves:
            pause_point()
            node = leaf
            while node > 1 and node & 1:  # a right child completes its parent
                counts[node >> 1] = counts[node - 1] + counts[node]
                node >>= 1

    def find(self, rank: int) -> tuple[int, int]:
        """Returns the leaf that has a rank, and the rank within that leaf."""
        node, counts = 1, self._counts
        while (left := counts.get(2 * node)) is not None:
            node *= 2
            if rank >= left:
                rank -= left
                node += 1
        return node, rank

    def order(
        self, leaf: int, bucket: Collection[bytes], hash_of: Callable[[bytes], int]
    ) -> list[bytes]:
        """Returns the keys of a leaf in order; read-only."""
        order = self._orders.get(leaf)
        if order is None:
            hashes, keys = _hashes_and_keys(bucket, hash_of)
            order = self._orders[leaf] = array("I", hashes), keys
        return order[1]

    def take_order(self, leaf: int) -> object:
        """Removes and returns a leaf's cached key order, if there is one."""
        return self._orders.pop(leaf, None)

    def add(self, leaf: int, key_hash: int, key: bytes) -> None:
        self._count(leaf, 1)
        if (order := self._orders.get(leaf)) is not None:
            hashes, keys = order
            position = _position(hashes, keys, key_hash, key)
            hashes.insert(position, key_hash)
            keys.insert(position, key)

    def remove(self, leaf: int, key_hash: int, key: bytes) -> None:
        self._count(leaf, -1)
        if (order := self._orders.get(leaf)) is not None:
            hashes, keys = order
            position = _position(hashes, keys, key_hash, key)
            del hashes[position]
            del keys[position]

    def _count(self, node: int, change: int) -> None:
        counts = self._counts
        while node:
            counts[node] += change
            node >>= 1

    def split(self, leaf: int, left: int, right: int) -> None:
        """Gives a leaf two children with these numbers of keys."""
        self._orders.pop(leaf, None)
        self._counts[2 * leaf], self._counts[2 * leaf + 1] = left, right

    def drop(self, leaf: int) -> None:
        """Removes a leaf. A node becomes a leaf when both of its children are removed."""
        self._orders.pop(leaf, None)
        self._counts.pop(leaf, None)


def in_order(keys: Collection[bytes], hash_of: Callable[[bytes], int] = _crc32) -> list[bytes]:
    """Returns distinct keys in the order of their hashes, and then of their bytes."""
    return _hashes_and_keys(keys, hash_of)[1]


def _hashes_and_keys(
    keys: Collection[bytes], hash_of: Callable[[bytes], int]
) -> tuple[list[int], list[bytes]]:
    by_hash = dict(zip(map(hash_of, keys), keys, strict=True))
    if len(by_hash) < len(keys):
        ordered = sorted(sorted(keys), key=hash_of)
        return [*map(hash_of, ordered)], ordered
    hashes = sorted(by_hash)
    return hashes, [*map(by_hash.__getitem__, hashes)]


def _position(hashes: array[int], keys: list[bytes], key_hash: int, key: bytes) -> int:
    return bisect_left(keys, key, bisect_left(hashes, key_hash), bisect_right(hashes, key_hash))


def _hash_after_pause(key: bytes) -> int:
    pause_point()
    return _crc32(key)


def moved_dict[ValueT](
    old: dict[bytes, ValueT], mover: Mover, moved: Callable[[ValueT], ValueT]
) -> dict[bytes, ValueT]:
    """Returns a dict with copies of keys and values in the same order; see `HashedDict.move`."""
    mover.keep(old)
    return dict(zip(map(mover.string, old), map(moved, old.values()), strict=True))
