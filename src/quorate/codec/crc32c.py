"""CRC32C, the checksum of all files and of all frames between nodes.

google-crc32c computes it in C. Where it has no wheel (Alpine, musl) it falls back to a loop over
the bytes, which is so slow for a large value that a node loses its leadership meanwhile. The Python
code here takes a small fraction of that time.

A message is a polynomial over GF(2), and its checksum the remainder of dividing it by the
polynomial of CRC32C. Dividing that way,

    x^564 = x^110 + x^59 + x^54 + x^32 + x        (mod x^32 + x^28 + x^27 + ... + x^6 + 1)

so the first bits of the message can be removed if five copies of them are added at later positions:
a few shifts and exclusive ors of long integers. Squaring doubles each exponent, so the equation
also holds with all exponents multiplied by a power of two, and each step removes a large part of
the rest.
"""

import warnings
from collections.abc import Callable

_POLYNOMIAL = 0x82F63B78
"""Bits reversed: the highest power is the lowest bit, as in the bytes of a message."""
_FOLDED = 564
_INTO = (110, 59, 54, 32, 1)
_STEP = (_FOLDED - max(_INTO)) // 8 * 8
"""How many bits one step removes, a whole number of bytes, before any doubling."""
_SHIFTS = tuple(_FOLDED - power - _STEP for power in _INTO)


def _table_entry(byte: int) -> int:
    for _ in range(8):
        byte = byte >> 1 ^ (_POLYNOMIAL if byte & 1 else 0)
    return byte


_TABLE = tuple(map(_table_entry, range(256)))


def extend_in_python(checksum: int, data: bytes) -> int:
    """The checksum of a message followed by `data`, given the message's checksum."""
    register = checksum ^ 0xFFFFFFFF
    bits = 8 * len(data)
    if bits >= _FOLDED + _STEP:
        message = int.from_bytes(data, "little") ^ register
        register = 0
        while bits >= _FOLDED + _STEP:
            doublings = (bits // (_FOLDED + _STEP)).bit_length() - 1
            step = _STEP << doublings
            first = message & ((1 << step) - 1)
            message >>= step
            copies = 0
            for shift in _SHIFTS:
                copies ^= first << (shift << doublings)
            message ^= copies
            bits -= step
        data = message.to_bytes(bits // 8, "little")
    for byte in data:
        register = register >> 8 ^ _TABLE[(register ^ byte) & 0xFF]
    return register ^ 0xFFFFFFFF


def value_in_python(data: bytes) -> int:
    return extend_in_python(0, data)


with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # it warns about its slow loop, which is not used here
    import google_crc32c

IS_NATIVE = google_crc32c.implementation == "c"
"""Whether checksums are computed in C."""

value: Callable[[bytes], int] = google_crc32c.value if IS_NATIVE else value_in_python
"""The checksum of a message."""
extend: Callable[[int, bytes], int] = google_crc32c.extend if IS_NATIVE else extend_in_python
"""The checksum of a message followed by more data, given the message's checksum."""
