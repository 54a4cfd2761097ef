"""Makes long strings in parts, with pause points between them and without a second copy."""

from collections.abc import Iterable
from io import BytesIO
from typing import Final

from quorate.slices import pause_point

_COPIED_AT_ONCE: Final = 1024 * 1024


def joined(parts: Iterable[bytes | memoryview], length: int) -> bytes:
    """Returns the parts as one string, filled up with zeros to this length."""
    string = BytesIO(bytes(length))  # it writes into this string, and returns it in the end
    for part in parts:
        string.write(part)
        pause_point()
    return string.getvalue()


def copy_string(value: bytes | bytearray, start: int = 0, stop: int | None = None) -> bytes:
    """Returns `value[start:stop]` in memory of its own."""
    view = memoryview(value)[start:stop]
    if len(view) <= _COPIED_AT_ONCE:
        return bytes(view)
    starts = range(0, len(view), _COPIED_AT_ONCE)
    return joined([view[at : at + _COPIED_AT_ONCE] for at in starts], len(view))


def frozen(value: bytes | bytearray) -> bytes:
    """Returns a string as bytes; a copy only if it can change."""
    return value if isinstance(value, bytes) else copy_string(value)
