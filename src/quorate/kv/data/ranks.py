"""Finds the key of a `HashedDict` that has a given number of keys before it: its *rank*.

The buckets are the leaves of a binary tree over the bits of the hash. Node 1 is the root, and node
n has the children 2n and 2n + 1. All of this is a cache: ranks follow from the keys alone.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection
from zlib import crc32

from quorate.slices import pause_point


def in_order(keys: Collection[bytes], hash_of: Callable[[bytes], int] = crc32) -> list[bytes]:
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


def _position(hashes: "array[int]", keys: list[bytes], key_hash: int, key: bytes) -> int:
    return bisect_left(keys, key, bisect_left(hashes, key_hash), bisect_right(hashes, key_hash))


class Ranks:
    """Counts the keys below each node, and sorts a bucket when it is first needed.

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
        """Removes and returns what holds the keys of a leaf, if it was sorted."""
        return self._orders.pop(leaf, None)

    def add(self, leaf: int, key_hash: int, key: bytes) -> None:
        """Counts a new key."""
        self._count(leaf, 1)
        if (order := self._orders.get(leaf)) is not None:
            hashes, keys = order
            position = _position(hashes, keys, key_hash, key)
            hashes.insert(position, key_hash)
            keys.insert(position, key)

    def remove(self, leaf: int, key_hash: int, key: bytes) -> None:
        """Stops counting a key."""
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
