"""The HyperLogLog algorithm, with the same hash function and estimator as Redis.

An element's hash determines a register and a *rank*, the position of the first set bit. Each
register keeps the highest rank it has seen. This module represents the registers as a string with
one byte per register.

This module must not be compiled; `trigonometry` explains why.
"""

import math
import struct
from collections.abc import Iterable
from itertools import chain

from quorate.protocol.integers import MAX_INTEGER
from quorate.slices import pause_point

_INDEX_BITS = 14
REGISTERS = 1 << _INDEX_BITS
_RANK_BITS = 64 - _INDEX_BITS

_MASK = 2**64 - 1
_SEED = 0xADC83B19
_FACTOR = 0xC6A4A7935BD1E995
_words = struct.Struct("<Q").iter_unpack
_HASHED_PER_PAUSE = 8 * 1024

_HIGH_BITS = int.from_bytes(b"\x80" * REGISTERS)
_ALPHA = 0.7213475204444817  # 1 / (2 ln 2)


def _hash(element: bytes) -> int:
    """MurmurHash64A, by Austin Appleby."""
    length = len(element)
    whole = length & ~7
    state = _SEED ^ (length * _FACTOR & _MASK)
    start = 0
    while start < whole:
        if start:
            pause_point()
        stop = start + _HASHED_PER_PAUSE
        for (word,) in _words(element[start : min(whole, stop)]):
            mixed = word * _FACTOR & _MASK
            state = (state ^ (mixed ^ mixed >> 47) * _FACTOR) * _FACTOR & _MASK
        start = stop
    if whole < length:
        state = (state ^ int.from_bytes(element[whole:], "little")) * _FACTOR & _MASK
    state = (state ^ state >> 47) * _FACTOR & _MASK
    return state ^ state >> 47


def register_and_rank(element: bytes) -> tuple[int, int]:
    bits = _hash(element)
    rest = bits >> _INDEX_BITS | 1 << _RANK_BITS
    return bits & REGISTERS - 1, (rest & -rest).bit_length()


def union(several: Iterable[bytes]) -> bytes:
    """Returns the highest rank of each register."""
    others = iter(several)
    first, second = next(others, bytes(REGISTERS)), next(others, None)
    if second is None:
        return first
    highest = int.from_bytes(first)
    for ranks in map(int.from_bytes, chain([second], others)):
        # One subtraction compares all bytes: a high bit stays where the new rank is not lower.
        differences = (ranks | _HIGH_BITS) - highest
        not_lower = differences & _HIGH_BITS
        highest += differences & not_lower - (not_lower >> 7)
    return highest.to_bytes(REGISTERS)


def estimate(registers: bytes) -> int:
    """Returns about how many distinct elements were added.

    Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches", algorithm 6.
    """
    counts = [registers.count(rank) if rank in registers else 0 for rank in range(_RANK_BITS + 2)]
    empty, *between, full = counts
    if empty == REGISTERS:
        return 0
    total = REGISTERS * _tau(1 - full / REGISTERS)
    for count in reversed(between):
        total = (total + count) / 2
    total += REGISTERS * _sigma(empty / REGISTERS)
    if not total:
        return MAX_INTEGER
    halves = int(2 * (_ALPHA * REGISTERS * REGISTERS / total))
    return min((halves + 1) // 2, MAX_INTEGER)


def _sigma(share: float) -> float:
    """The correction for the share of empty registers, which is less than 1."""
    before, total, weight = -1.0, share, 1.0
    while total != before:
        share *= share
        before, total, weight = total, total + share * weight, 2 * weight
    return total


def _tau(share: float) -> float:
    """The correction for the share of registers below the highest rank."""
    if not share:
        return 0.0
    before, total, weight = -1.0, 1 - share, 0.5
    while total != before:
        share = math.sqrt(share)
        before, total, weight = total, total - (1 - share) * (1 - share) * weight, weight / 2
    return total / 3
