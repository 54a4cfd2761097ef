"""Decodes a command's arguments in chunks, with pause points in between.

Decoding a million arguments in a single call would block the node for 50 ms.
"""

from typing import Final

import msgspec

from quorate.slices import PART_ITEMS, pause_point

# MessagePack: an array of 65,536 items or more, and strings with a length of 1, 2 or 4 bytes.
_LONG_ARRAY: Final = 0xDD
_HEAD_BYTES: Final = 5
_BIN_8: Final = 0xC4
_BIN_16: Final = 0xC5
_BIN_32: Final = 0xC6

_decode: Final = msgspec.msgpack.Decoder(list[bytes]).decode


def decode_arguments(encoded: msgspec.Raw) -> list[bytes]:
    """Decodes an array of arguments, or raises `msgspec.DecodeError`. It may pause."""
    view = memoryview(encoded)
    if view[0] != _LONG_ARRAY:
        return _decode(encoded)
    arguments: list[bytes] = []
    end, length = _HEAD_BYTES, len(view)
    while end < length:
        start, count = end, 0
        while count < PART_ITEMS and end < length:
            kind = view[end]
            if kind == _BIN_8:
                end += 2 + view[end + 1]
            elif kind in (_BIN_16, _BIN_32):
                first = end + (3 if kind == _BIN_16 else 5)
                end = first + int.from_bytes(view[end + 1 : first])
            else:  # no node writes this
                return _decode(encoded)
            count += 1
        arguments += _decode(bytes([_LONG_ARRAY]) + count.to_bytes(4) + view[start:end])
        pause_point()
    return arguments
