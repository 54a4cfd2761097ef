"""Encodes stream entry ids (milliseconds and a sequence number) as 16 bytes that sort in order."""

from struct import Struct
from typing import Final

ID_BYTES: Final = 16
MAX_ID_PART: Final = 2**64 - 1
MIN_ID: Final = bytes(ID_BYTES)
"""0-0, which no entry has."""
MAX_ID: Final = b"\xff" * ID_BYTES

_pack: Final = Struct(">QQ").pack
_unpack: Final = Struct(">QQ").unpack
_TEXT = b"%d-%d"  # with a literal format, mypyc never frees a number of 63 bits
_BYTES: Final = [bytes([value]) for value in range(256)]


def make_id(time_ms: int, sequence: int) -> bytes:
    """Returns an id. Both parts are from 0 to `MAX_ID_PART`."""
    return _pack(time_ms, sequence)


def split_id(entry_id: bytes) -> tuple[int, int]:
    """Returns the milliseconds and the sequence number."""
    time_ms, sequence = _unpack(entry_id)
    return time_ms, sequence


def format_id(entry_id: bytes) -> bytes:
    """Returns an id as clients see it, such as `1700000000000-3`."""
    return _TEXT % _unpack(entry_id)


def next_id(entry_id: bytes) -> bytes:
    """Returns the next higher id. The argument must not be `MAX_ID`."""
    head, last = entry_id[:-1], entry_id[-1] + 1
    return head + _BYTES[last] if last < len(_BYTES) else next_id(head) + _BYTES[0]


def previous_id(entry_id: bytes) -> bytes:
    """Returns the next lower id. The argument must not be `MIN_ID`."""
    return (int.from_bytes(entry_id) - 1).to_bytes(ID_BYTES)
