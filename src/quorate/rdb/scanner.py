"""The low-level RDB reader: numbers, strings, the checksum, and the error types.

It never reads ahead. It does not trust stored lengths either, and allocates memory only as data
arrives.
"""

import re
import struct
from collections.abc import Callable, Iterator
from typing import Final, Protocol

import anycrc
import lzf

from quorate.slices import pause_point

MAX_STRING_BYTES = 512 * 1024 * 1024
"""The longest string that Redis accepts by default."""

_CHUNK_BYTES: Final = 64 * 1024
_BYTES_PER_PAUSE: Final = 2 * 1024
"""The checksum is updated, with a pause point, whenever this many bytes were read."""
_MAX_LZF_RATIO = 88
"""Three bytes of LZF expand to at most 264 bytes."""

_LENGTH_32, _LENGTH_64 = 0x80, 0x81
_INTEGER_BYTES: Final = {0xC0: 1, 0xC1: 2, 0xC2: 4}
_COMPRESSED: Final = 0xC3

crc64 = anycrc.Model("CRC64-REDIS").calc
_footers = re.compile(rb"\xff(?=.{8})", re.DOTALL).finditer
_double = struct.Struct("<d").unpack


class RdbError(Exception):
    """The data is damaged, or has an unknown type; the message says where, why, and what to do."""

    def __init__(self, message: str, symptom: str = "") -> None:
        super().__init__(message)
        self.symptom = symptom
        """What was found, if both damage and another server's dialect could explain it."""


class ChecksumError(RdbError):
    """The checksum is missing or wrong."""


class LongStringError(RdbError):
    """A string is longer than the reader's limit."""


class ByteStream(Protocol):
    """A source of bytes, such as a file, a pipe or a socket."""

    def read(self, size: int, /) -> bytes:
        """Returns up to `size` bytes. The result is empty only at the end of the stream."""
        ...


class Scanner:
    """Reads RDB data sequentially. Its methods raise `RdbError`, and may pause.

    Args:
        max_string_bytes: limits a long or compressed string, which may be a packed collection.
        max_held_bytes: a longer string is skipped and read as empty. See `unheld_bytes`.
    """

    def __init__(
        self,
        stream: ByteStream,
        max_string_bytes: int = MAX_STRING_BYTES,
        *,
        max_held_bytes: int = MAX_STRING_BYTES,
    ) -> None:
        self.unheld_bytes = 0
        """The length of the last string above `max_held_bytes`. The caller resets it to 0."""
        self.skipped_producers = 0
        """How many producers' states of `XADD ... IDMP` were skipped in streams."""
        self.templates: dict[int, list[bytes]] = {}
        """The field names of the hash templates that the file has defined so far, by id."""
        self._read = stream.read
        self._max_string_bytes = max_string_bytes
        self._max_held_bytes = max_held_bytes
        self._checksum = 0
        self._summed_bytes = 0
        self._unsummed = bytearray()  # calling the CRC library for each number would be slow

    @property
    def offset(self) -> int:
        """How many bytes were read."""
        return self._summed_bytes + len(self._unsummed)

    def damaged(self, reason: str, kind: type[RdbError] = RdbError) -> RdbError:
        """Returns an error that reports corruption in the bytes just read."""
        return kind(
            f"the RDB data is damaged before byte {self.offset}: {reason}; copy it again, or "
            "have the server save it again",
            reason,
        )

    def check_sum(self, *, is_required: bool = False) -> None:
        """Reads and verifies the CRC-64 of all data so far. `rdbchecksum no` makes it zero."""
        self._update_checksum()
        computed = self._checksum
        stored = int.from_bytes(self.take(8), "little")
        if stored != computed and (stored or is_required):
            raise self.damaged("the checksum is wrong", ChecksumError)

    def is_intact(self) -> bool | None:
        """Reads on to a file's checksum without decoding. Returns None if the file has none.

        The CRC of data that ends with its own CRC is zero. Commands may follow in an append-only
        file, so each byte that could be the final opcode is tried.
        """
        self._update_checksum()
        checksum, tail = self._checksum, b""
        while data := self._read(_CHUNK_BYTES):
            start = 0
            for footer in _footers(tail + data):
                end = footer.end() + 8 - len(tail)
                checksum, start = crc64(data[start:end], checksum), end
                if not checksum:
                    return True
            checksum, tail = crc64(data[start:], checksum), (tail + data)[-8:]
        return None if checksum and tail == bytes(8) else not checksum

    def _update_checksum(self) -> None:
        self._checksum = crc64(self._unsummed, self._checksum)
        self._summed_bytes += len(self._unsummed)
        self._unsummed.clear()

    def take(self, size: int) -> bytes:
        """Reads exactly this many bytes."""
        if not 0 < size <= _CHUNK_BYTES:
            self._check_size(size)
            return b"".join(self._chunks(size))
        data = self._read(size)
        self._unsummed += data
        if len(self._unsummed) >= _BYTES_PER_PAUSE:
            self._update_checksum()
            pause_point()
        return data if len(data) == size else data + self._rest(size - len(data))

    def _rest(self, size: int) -> bytes:
        rest = bytearray()
        while len(rest) < size:
            data = self._read(size - len(rest))
            if not data:
                raise RdbError(
                    f"the RDB data ends too early, at byte {self.offset}: copy all of it again",
                    "a value runs past the end",
                )
            self._unsummed += data
            rest += data
        return bytes(rest)

    def _chunks(self, size: int) -> Iterator[bytes]:
        for start in range(0, size, _CHUNK_BYTES):
            yield self.take(min(_CHUNK_BYTES, size - start))

    def _check_size(self, size: int) -> None:
        if size > self._max_string_bytes:
            reason = f"a string has {size} bytes, and the limit is {self._max_string_bytes}"
            raise self.damaged(reason, LongStringError)

    def skip(self, size: int) -> None:
        for _ in self._chunks(size):
            pass

    def byte(self) -> int:
        return self.take(1)[0]

    def integer(self, size: int) -> int:
        """Reads a signed number of this many bytes, little-endian."""
        return int.from_bytes(self.take(size), "little", signed=True)

    def double(self) -> float:
        number: float = _double(self.take(8))[0]
        return number

    def length(self) -> int:
        """Reads a length or another unsigned number; its first byte gives its size."""
        return self._length(self.byte())

    def _length(self, first: int) -> int:
        if first < 0x40:
            return first
        if first < 0x80:
            return (first & 0x3F) << 8 | self.byte()
        if first in (_LENGTH_32, _LENGTH_64):
            return int.from_bytes(self.take(4 if first == _LENGTH_32 else 8))
        raise self.damaged(f"no length begins with the byte {first}")

    def skip_lengths(self, count: int) -> None:
        for _ in range(count):
            self.length()

    def string(self) -> bytes:
        """Reads a string, which may be stored as a number or compressed."""
        first = self.take(1)[0]
        if first < 0x40:  # by far the most frequent
            return self.take(first)
        if first in _INTEGER_BYTES:
            return b"%d" % self.integer(_INTEGER_BYTES[first])
        if first == _COMPRESSED:
            return self._decompress()
        size = self._length(first)
        return self.take(size) if size <= self._max_held_bytes else self._pass_over(size, size)

    def packed(self, unpack: Callable[[bytes], Iterator[bytes]]) -> Iterator[bytes]:
        """Reads the entries of a packed string. There are none once a string was not held."""
        data = self.string()
        return iter(()) if self.unheld_bytes else unpack(data)

    def _pass_over(self, size: int, stored_size: int) -> bytes:
        self._check_size(size)
        self.skip(stored_size)
        self.unheld_bytes = size
        return b""

    def skip_string(self) -> None:
        """Skips a string of any length."""
        first = self.byte()
        if first == _COMPRESSED:
            size = self.length()
            self.length()
        else:
            size = _INTEGER_BYTES.get(first) or self._length(first)
        self.skip(size)

    def _decompress(self) -> bytes:
        compressed_size, size = self.length(), self.length()
        self._check_size(size)
        if not 0 < size <= compressed_size * _MAX_LZF_RATIO:
            raise self.damaged(f"{compressed_size} compressed bytes cannot stand for {size}")
        if size > self._max_held_bytes:
            return self._pass_over(size, compressed_size)
        compressed = self.take(compressed_size)
        try:
            data: bytes | None = lzf.decompress(compressed, size)
        except ValueError:
            data = None
        if data is None or len(data) != size:
            raise self.damaged("a compressed string cannot be unpacked")
        pause_point()
        return data
