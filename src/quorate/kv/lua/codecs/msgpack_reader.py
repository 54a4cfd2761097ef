"""Reads one value of MessagePack, as `cmsgpack.lua` would.

msgspec would not tell how wide a number was or that a key was repeated, which both have a price.
"""

import struct
from typing import Final

from quorate.kv.lua.codecs.prices import FREE_NILS, ITEM, WIDE_NUMBER, Bill, DeclinedError

_FIRST_NUMBER: Final = 0xCA
# Redis reads 0xcf, the unsigned integer of 64 bits, with a sign.
_NUMBERS: Final = tuple(struct.Struct(f">{letter}") for letter in "fdBHIqbhiq")


def read_msgpack(data: bytes, bill: Bill) -> object:
    """Takes maps that have only strings as keys, and sizes of up to 16 bits."""
    reader = _Reader(data, bill)
    bill.add(ITEM)
    try:
        value = reader.read(1)
    except (IndexError, struct.error):
        raise DeclinedError from None
    if reader.at != len(data):  # more values follow, or a string is cut short
        raise DeclinedError
    return value


class _Reader:
    def __init__(self, data: bytes, bill: Bill) -> None:
        self.at = 0
        self._data = data
        self._bill = bill

    def read(self, depth: int) -> object:
        data, at = self._data, self.at + 1
        tag = data[at - 1]
        if 0xA0 <= tag < 0xC0:  # a short string, which has no price of its own
            self.at = end = at + tag - 0xA0
            return data[at:end]
        self.at = at
        if tag < 0x80:
            return tag
        if tag < 0x90:
            return self._map(tag - 0x80, depth)
        if tag < 0xA0:
            return self._array(tag - 0x90, depth)
        return tag - 0x100 if tag >= 0xE0 else self._read_other(tag, depth)

    def _read_other(self, tag: int, depth: int) -> object:
        if tag == 0xC0:
            return None
        if 0xC2 <= tag <= 0xC3:
            return tag == 0xC3
        if _FIRST_NUMBER <= tag <= 0xD3:
            return self._number(_NUMBERS[tag - _FIRST_NUMBER])
        if 0xD9 <= tag <= 0xDA:
            return self._string(self._byte() if tag == 0xD9 else self._size())
        if tag == 0xDC:
            return self._array(self._size(), depth)
        if tag == 0xDE:
            return self._map(self._size(), depth)
        raise DeclinedError

    def _byte(self) -> int:
        self.at += 1
        return self._data[self.at - 1]

    def _size(self) -> int:
        high = self._byte()
        return high * 256 + self._byte()

    def _number(self, layout: struct.Struct) -> float:
        self._bill.add(WIDE_NUMBER)
        number = float(layout.unpack_from(self._data, self.at)[0])
        self.at += layout.size
        return number

    def _string(self, size: int) -> bytes:
        start = self.at
        self.at += size
        return self._bill.add_string(self._data[start : self.at])

    def _array(self, size: int, depth: int) -> list[object]:
        self._bill.add_table(depth, ITEM * size)
        return [self.read(depth + 1) for _ in range(size)]

    def _map(self, size: int, depth: int) -> dict[bytes, object]:
        self._bill.add_table(depth, 2 * ITEM * size)
        fields: dict[bytes, object] = {}
        nils = 0
        for _ in range(size):
            key = self.read(depth + 1)
            if type(key) is not bytes:
                raise DeclinedError
            fields[key] = value = self.read(depth + 1)
            if value is None:
                nils += 1
        if len(fields) != size or nils > FREE_NILS:
            raise DeclinedError
        return fields
