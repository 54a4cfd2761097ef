"""The outline of RDB: a header, items that each begin with one byte, and a checksum.

That byte is the type of a key, or an *opcode*. Their meanings never change, so a version that is
newer than this code is read as long as it uses no new ones.
"""

import io
import re
from collections.abc import Generator, Iterator
from typing import Final

from quorate.transfer.rdb.scanner import Scanner
from quorate.transfer.rdb.skipping import skip_key_metadata, skip_module
from quorate.transfer.rdb.values import REDIS_TYPES, VALKEY_TYPES
from quorate.transfer.records import (
    ByteStream,
    KeyRecord,
    LibraryRecord,
    Record,
    ScriptRecord,
    SourceError,
)

MAX_AUXILIARY_FIELDS = 256
MAX_AUXILIARY_BYTES = 4096
"""Further and longer auxiliary fields are ignored."""

SIGNATURES = (b"REDIS", b"VALKEY")
SIGNATURE_BYTES = 6

_HEADER = re.compile(rb"REDIS(\d{4})|VALKEY(\d{3})")
_HEADER_BYTES = 9
_DUMP_FOOTER_BYTES = 10
"""The version and the checksum."""
_FIRST_WITH_CHECKSUM = 5
_FIRST_OF_VALKEY = 80
_ABANDONED = {6: "4.0", 246: "7.0"}
"""Types that only release candidates of Redis wrote; Redis itself refuses them."""
_HASH_TEMPLATES = (29, 30, 31, 32, 242)
"""The types and the opcode with which Redis 8.10 saves hashes that share their field names."""
_LATEST_OF_REDIS, _LATEST_OF_VALKEY = 14, 81


class _Opcode:
    KEY_METADATA: Final = 243  # to Valkey: slots that are being moved to the server
    SLOT_INFO: Final = 244
    LIBRARY: Final = 245
    MODULE_DATA: Final = 247
    IDLE_TIME: Final = 248
    FREQUENCY: Final = 249
    AUXILIARY: Final = 250
    DATABASE_SIZE: Final = 251
    DEADLINE_MS: Final = 252
    DEADLINE_S: Final = 253
    DATABASE: Final = 254
    END: Final = 255


def read_records(
    stream: ByteStream, auxiliary: dict[bytes, bytes] | None = None
) -> Generator[Record, None, None]:
    """Yields all that RDB data holds, expired keys too, and reads no byte beyond its end.

    The checksum comes last: only then is it known that the records were right.

    Args:
        stream: the source, which is read in small steps and so should be buffered. Its errors pass
            through.
        auxiliary: receives the auxiliary fields, such as `repl-stream-db`, as they are read.
            Servers write them before the first key.

    Raises:
        SourceError: the data is not RDB, is damaged, ends too early, or has an unknown type.
    """
    scanner = Scanner(stream)
    header = _HEADER.fullmatch(scanner.take(_HEADER_BYTES))
    if header is None:
        raise SourceError(
            "the data is no RDB, which has REDIS or VALKEY and a version at byte 0: give a file "
            "that the server has saved, such as dump.rdb"
        )
    version = int(header[1] or header[2])
    yield from _Items(scanner, version).records({} if auxiliary is None else auxiliary)
    if version >= _FIRST_WITH_CHECKSUM:
        _check_sum(scanner)


def read_dump(
    payload: bytes, *, database: int, key: bytes, deadline_ms: int | None = None
) -> Generator[Record, None, None]:
    """Yields the records of a key from the payload of `DUMP` or `RESTORE`.

    Raises:
        SourceError: the payload is damaged, or has an unknown type.
    """
    value_bytes, version = _check_payload(payload)
    scanner = Scanner(io.BytesIO(payload))
    head = KeyRecord(database=database, key=key, deadline_ms=deadline_ms)
    yield from _Items(scanner, version).dumped(head)
    if scanner.offset != value_bytes:
        raise scanner.damaged("the value does not end where the payload does")


def read_libraries(payload: bytes) -> Generator[LibraryRecord, None, None]:
    """Yields the libraries in the payload of `FUNCTION DUMP` or `FUNCTION RESTORE`.

    Raises:
        SourceError: the payload is damaged.
    """
    end, _ = _check_payload(payload)
    scanner = Scanner(io.BytesIO(payload))
    while scanner.offset < end:
        if scanner.byte() != _Opcode.LIBRARY:
            raise scanner.damaged("there is no library")
        yield LibraryRecord(scanner.string())


def _check_payload(payload: bytes) -> tuple[int, int]:
    """Returns the length without the footer, and the version."""
    length = max(0, len(payload) - _DUMP_FOOTER_BYTES)
    whole = Scanner(io.BytesIO(payload))
    whole.skip(length)
    version = whole.integer(2)
    _check_sum(whole)
    return length, version


def _check_sum(scanner: Scanner) -> None:
    computed = scanner.checksum()
    # A server with `rdbchecksum no` writes zero.
    if int.from_bytes(scanner.take(8), "little") not in (computed, 0):
        raise scanner.damaged("the checksum is wrong")


class _Items:
    """Reads the items of one source."""

    def __init__(self, scanner: Scanner, version: int) -> None:
        self._scanner = scanner
        self._version = version
        self._is_valkey = version >= _FIRST_OF_VALKEY
        self._types = VALKEY_TYPES if self._is_valkey else REDIS_TYPES

    def records(self, auxiliary: dict[bytes, bytes]) -> Iterator[Record]:
        """Yields the records up to the opcode that ends a file."""
        scanner = self._scanner
        database, deadline_ms = 0, None
        while (code := scanner.byte()) != _Opcode.END:
            if code in self._types:
                head = KeyRecord(database=database, key=scanner.string(), deadline_ms=deadline_ms)
                yield from self._types[code](scanner, head)
                deadline_ms = None
            elif code == _Opcode.DEADLINE_MS:
                deadline_ms = scanner.integer(8)
            elif code == _Opcode.DEADLINE_S:
                deadline_ms = scanner.integer(4) * 1000
            elif code == _Opcode.DATABASE:
                database = scanner.length()
            elif code == _Opcode.LIBRARY:
                yield LibraryRecord(scanner.string())
            elif code == _Opcode.AUXILIARY:
                yield from self._auxiliary_field(auxiliary)
            elif code == _Opcode.SLOT_INFO:
                scanner.skip_lengths(3)
                auxiliary[b"slot-info"] = b""  # Valkey writes a field of this name instead
            else:
                self._read_other(code)

    def dumped(self, head: KeyRecord) -> Iterator[Record]:
        """Yields the records of one value that has no key before it."""
        code = self._scanner.byte()
        if code == _Opcode.KEY_METADATA and not self._is_valkey:
            skip_key_metadata(self._scanner)
            code = self._scanner.byte()
        read = self._types.get(code)
        if read is None:
            raise self._unknown(code)
        yield from read(self._scanner, head)

    def _auxiliary_field(self, auxiliary: dict[bytes, bytes]) -> Iterator[Record]:
        name, value = self._scanner.string(), self._scanner.string()
        if name == b"lua":  # before Redis 7.0, in the data for a replica
            yield ScriptRecord(value)
        elif len(auxiliary) < MAX_AUXILIARY_FIELDS and len(name + value) <= MAX_AUXILIARY_BYTES:
            auxiliary[name] = value

    def _read_other(self, code: int) -> None:
        """Reads an item that gives no record."""
        scanner = self._scanner
        match code:
            case _Opcode.IDLE_TIME:
                scanner.length()
            case _Opcode.FREQUENCY:
                scanner.byte()
            case _Opcode.DATABASE_SIZE:
                scanner.skip_lengths(2)
            case _Opcode.MODULE_DATA:
                skip_module(scanner)
            case _Opcode.KEY_METADATA if self._is_valkey:
                raise SourceError(
                    f"byte {scanner.offset - 1} of the RDB data says that slots were being moved "
                    "to the server, so some keys may be outdated: wait until that has ended, and "
                    "take the data again"
                )
            case _Opcode.KEY_METADATA:
                skip_key_metadata(scanner)
            case _:
                raise self._unknown(code)

    def _unknown(self, code: int) -> SourceError:
        if code in _ABANDONED:
            return SourceError(
                f"the RDB data has the type {code} at byte {self._scanner.offset - 1}: it is "
                f"damaged, or from a release candidate of Redis {_ABANDONED[code]}; remove the "
                "functions and the keys of modules there, and save it again"
            )
        if self._version <= (_LATEST_OF_VALKEY if self._is_valkey else _LATEST_OF_REDIS):
            return self._scanner.damaged(f"the type {code} is unknown")
        if code in _HASH_TEMPLATES and not self._is_valkey:
            return SourceError(
                f"the RDB data has a hash template of Redis 8.10 at byte {self._scanner.offset - 1}"
                ", which Quorate cannot read: write those hashes anew without templates, and take "
                "the data again"
            )
        return SourceError(
            f"the RDB data has the unknown type {code} at byte {self._scanner.offset - 1}, and its "
            f"version {self._version} is newer than this release of Quorate: install a later one"
        )
