"""Python helpers for the sandbox's Lua string libraries.

They process long strings, which needs pause points. They also format numbers for `string.format`
where C's output would depend on the CPU or the locale.
"""

import hashlib
import io
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from quorate.slices import pause_point

_PART_BYTES: Final = 256 * 1024


def _parts(text: bytes) -> Iterator[bytes]:
    for start in range(0, len(text), _PART_BYTES):
        if start:
            pause_point()
        yield text[start : start + _PART_BYTES]


def join(parts: Iterable[bytes]) -> bytes:
    """Joins strings. Unlike `bytes.join`, it holds only one part in memory at a time."""
    joined = io.BytesIO()
    for part in parts:
        joined.write(part)
    return joined.getvalue()


def convert(change: Callable[[bytes], bytes], text: bytes) -> bytes:
    return change(text) if len(text) <= _PART_BYTES else join(map(change, _parts(text)))


def reverse(text: bytes) -> bytes:
    joined = io.BytesIO()
    for end in range(len(text), 0, -_PART_BYTES):
        joined.write(text[max(0, end - _PART_BYTES) : end][::-1])
        pause_point()
    return joined.getvalue()


def sha1hex(text: bytes) -> bytes:
    digest = hashlib.sha1(usedforsecurity=False)
    for part in _parts(text):
        digest.update(part)
    return digest.hexdigest().encode()


def format_float(directive: bytes, precision: int, value: float) -> bytes:
    """Returns the digits without a sign."""
    return directive % (precision, abs(float(value)))


def format_unsigned(directive: bytes, value: float) -> bytes:
    """Returns the digits of the lowest 64 bits."""
    # On ARM, lupa hands 2**63 over as the integer 2**63 - 1, because its cast saturates there.
    return directive % (int(float(value)) % 2**64)
