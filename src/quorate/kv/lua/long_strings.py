"""What the libraries leave to Python, for strings of any length: it has pause points."""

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
    """Unlike `bytes.join`, it holds only one of the parts at a time."""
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
