"""Reads Redis RDB files and `DUMP` payloads as records.

An RDB file consists of a header, a sequence of items, and a checksum. The first byte of an item is
either an *opcode* or a key's type. `quorate.rdb` decodes the values.

Other servers write RDB with additions of their own. An addition is either read or named in an
error. Data that cannot be decoded is called damaged only if its checksum does not prove it intact.
"""

import contextlib
import re
from collections.abc import Generator, Iterator
from typing import Final

from quorate.kv.data.keyspace import LARGEST_VALUE_BYTES
from quorate.rdb.dialects import OF_REDIS_7_4
from quorate.rdb.reader import KEY_METADATA, Encodings, Payload, skip_key_metadata, skip_module
from quorate.rdb.scanner import ByteStream, RdbError, Scanner
from quorate.rdb.values import HashValue
from quorate.transfer.records import (
    HashRecord,
    InlineCommand,
    InlineCommandError,
    KeyRecord,
    LibraryRecord,
    OversizedRecord,
    Record,
    ScriptRecord,
    SourceError,
    StringRecord,
    UnsupportedRecord,
    common_fields,
    value_records,
)

MAX_AUXILIARY_FIELDS = 256
MAX_AUXILIARY_BYTES = 4096
"""Auxiliary fields beyond these limits are ignored."""

MAX_HELD_BYTES: Final = LARGEST_VALUE_BYTES + 64 * 1024
"""No cluster accepts a longer string, even inside a packed collection, so it is never held."""

MODULE_DATA = b"has-module-data"
"""An auxiliary field that we add if modules have saved data besides their keys."""
DEDUPLICATION = b"has-deduplication"
"""An auxiliary field that we add if a stream has the state of `XADD ... IDMP`."""
NO_EVICTION = b"has-blessed-keys"
"""An auxiliary field that we add if `BLESS` protects a key from eviction."""

_HEADER = re.compile(rb"REDIS(\d{4})|VALKEY(\d{3})")
_HEADER_BYTES = 9
_FIRST_WITH_CHECKSUM = 5
_MAX_COUNT_BYTES = 22
"""The longest line that gives the number of a command's arguments, or the length of one."""
_STRING: Final = 0
"""The type of a key that holds a string."""

_OF_OTHER_SERVERS = {
    **dict.fromkeys((22, 31), "Dragonfly's hash with expiring fields"),
    30: "Dragonfly's JSON document",
    32: "Dragonfly's set with expiring members",
    **dict.fromkeys(range(33, 38), "a probabilistic type of Dragonfly, such as a Bloom filter"),
    64: "KeyDB's cron job",
    **dict.fromkeys(range(200, 220), "part of Dragonfly's own snapshot format (use SAVE RDB)"),
    220: "Dragonfly's mark for a sticky key or memcached flags",
}
"""The codes that other servers use in RDB versions before 12. Redis has since assigned some."""


class _OtherServerError(RdbError):
    """The data has one of the codes in `_OF_OTHER_SERVERS`."""


class Opcode:
    """The first bytes of the items that are not keys."""

    NO_EVICTION: Final = 241
    TEMPLATE: Final = 242  # in Valkey: an inline command
    KEY_METADATA: Final = KEY_METADATA  # in Valkey: slots that are being moved to the server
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
) -> Generator[Record]:
    """Like `read_items`, but raises `InlineCommandError` at a command."""
    for item in read_items(stream, {} if auxiliary is None else auxiliary):
        if isinstance(item, InlineCommand):
            raise InlineCommandError("it has commands between its keys: import it as a file")
        yield item


def read_items(
    stream: ByteStream, auxiliary: dict[bytes, bytes]
) -> Generator[Record | InlineCommand]:
    """Yields all records in RDB data, including expired keys, without reading past its end.

    The checksum comes last, so the records are verified only once all have been read.

    Args:
        stream: the source. It is read in small amounts, so it should be buffered. Its errors
            propagate.
        auxiliary: receives the auxiliary fields, such as `repl-stream-db`, as they are read.
            Servers write them before the first key.

    Raises:
        SourceError: the data is not RDB, is damaged or truncated, or contains an unknown type.
    """
    scanner = Scanner(stream, max_held_bytes=MAX_HELD_BYTES)
    with _reading():
        header = _HEADER.fullmatch(scanner.take(_HEADER_BYTES))
        if header is None:
            raise SourceError(
                "the data is not RDB, which has REDIS or VALKEY and a version at byte 0: give a "
                "file that the server has saved, such as dump.rdb"
            )
        version = int(header[1] or header[2])
        try:
            yield from _Items(scanner, version).records(auxiliary)
            if version >= _FIRST_WITH_CHECKSUM:
                scanner.check_sum()
        except RdbError as error:
            raise SourceError(_diagnosis(error, scanner)) from error


def _diagnosis(error: RdbError, scanner: Scanner) -> str:
    """Tells a dialect from damage. Dragonfly writes no checksum, so its codes have to suffice."""
    offset = scanner.offset
    if scanner.unheld_bytes:
        return (
            f"the RDB data has an item of {scanner.unheld_bytes:,} bytes before byte {offset}, and "
            f"the limit is {LARGEST_VALUE_BYTES:,}: remove it in the source, and save it again"
        )
    is_intact = scanner.is_intact() if error.symptom else False
    if is_intact or (is_intact is None and isinstance(error, _OtherServerError)):
        return (
            f"the RDB data is in a dialect that Quorate cannot read, before byte {offset}: "
            f"{error.symptom}; remove such data in the source, and save it again"
        )
    if is_intact is None:
        return f"{error}. It has no checksum, so it may instead be in another server's dialect"
    return str(error)


def read_dump(
    payload: bytes, *, database: int, key: bytes, deadline_ms: int | None = None
) -> Generator[Record]:
    """Yields the records of a key from the payload of `DUMP` or `RESTORE`.

    Raises:
        SourceError: the payload is damaged, or has an unknown type.
    """
    head = KeyRecord(database=database, key=key, deadline_ms=deadline_ms)
    with _reading():
        content = Payload(payload)
        yield from value_records(head, content.value())
        if content.has_more and payload[content.scanner.offset] == Opcode.AUXILIARY:
            raise SourceError(
                "a value is in KeyDB's DUMP format, which omits the deadlines of fields and "
                "members: stop the writers, run SAVE, and import dump.rdb"
            )
        content.check_end()


def read_libraries(payload: bytes) -> Generator[LibraryRecord]:
    """Yields the libraries in the payload of `FUNCTION DUMP` or `FUNCTION RESTORE`.

    Raises:
        SourceError: the payload is damaged.
    """
    with _reading():
        content = Payload(payload)
        while content.has_more:
            if content.scanner.byte() != Opcode.LIBRARY:
                raise content.scanner.damaged("there is no library")
            yield LibraryRecord(content.scanner.string())


@contextlib.contextmanager
def _reading() -> Iterator[None]:
    try:
        yield
    except RdbError as error:
        raise SourceError(str(error)) from error


class _Items:
    """Reads the items of one source."""

    def __init__(self, scanner: Scanner, version: int) -> None:
        self._scanner = scanner
        self._encodings = Encodings(version)
        self._of_other_servers = _OF_OTHER_SERVERS if version < OF_REDIS_7_4 else {}
        self._last_key: KeyRecord | None = None
        self._is_hash = False  # whether `_last_key` is one
        self._expiring_member: bytes | None = None

    def records(self, auxiliary: dict[bytes, bytes]) -> Iterator[Record | InlineCommand]:
        """Yields the records up to the opcode that ends a file."""
        scanner, readers = self._scanner, self._encodings.readers
        database, deadline_ms = 0, None
        while (code := scanner.byte()) != Opcode.END:
            if code in self._of_other_servers:
                symptom = f"the type {code} is {self._of_other_servers[code]}"
                raise scanner.damaged(symptom, _OtherServerError)
            if code == _STRING:
                yield self._string(database, deadline_ms)
                deadline_ms = None
            elif code in readers:
                yield from self._collection(code, database, deadline_ms)
                deadline_ms = None
            elif code == Opcode.DEADLINE_MS:
                deadline_ms = scanner.integer(8)
            elif code == Opcode.DEADLINE_S:
                deadline_ms = scanner.integer(4) * 1000
            elif code == Opcode.DATABASE:
                database = scanner.length()
            elif code == Opcode.LIBRARY:
                yield LibraryRecord(self._whole_string())
            elif code == Opcode.AUXILIARY:
                yield from self._auxiliary_field(auxiliary)
            elif code == Opcode.TEMPLATE and self._encodings.is_valkey:
                yield from self._command(database)
            else:
                self._read_other(code, auxiliary)
        if scanner.skipped_producers:
            auxiliary[DEDUPLICATION] = b""

    def _string(self, database: int, deadline_ms: int | None) -> Record:
        key, value = self._whole_string(), self._scanner.string()
        record = StringRecord(database=database, key=key, deadline_ms=deadline_ms, value=value)
        self._last_key, self._is_hash = record, False
        return self._oversized(record, is_first=True) if self._scanner.unheld_bytes else record

    def _collection(self, code: int, database: int, deadline_ms: int | None) -> Iterator[Record]:
        scanner, is_first = self._scanner, True
        head = KeyRecord(database=database, key=self._whole_string(), deadline_ms=deadline_ms)
        value = self._encodings.readers[code](scanner)
        self._last_key, self._is_hash = head, isinstance(value, HashValue)
        for record in value_records(head, value):
            if not scanner.unheld_bytes:  # otherwise a member is missing
                yield record
                is_first = False
        if scanner.unheld_bytes:
            yield self._oversized(head, is_first=is_first)

    def _oversized(self, head: KeyRecord, *, is_first: bool) -> OversizedRecord:
        length, self._scanner.unheld_bytes = self._scanner.unheld_bytes, 0
        return OversizedRecord(**common_fields(head, 0 if is_first else 1), length=length)

    def _whole_string(self) -> bytes:
        string = self._scanner.string()
        if self._scanner.unheld_bytes:
            raise self._scanner.damaged("a string is too long")
        return string

    def _command(self, database: int) -> Iterator[InlineCommand]:
        take = self._scanner.take
        name, *others = [take(self._count(b"$") + 2)[:-2] for _ in range(self._count(b"*"))]
        if name.upper() not in {b"MULTI", b"EXEC"}:
            yield InlineCommand(database, [name.upper(), *others])

    def _count(self, sign: bytes) -> int:
        """Reads a line of RESP with the number of arguments, or with an argument's length."""
        line = b""
        while len(line) < _MAX_COUNT_BYTES and not line.endswith(b"\n"):
            line += self._scanner.take(1)
        if line[:1] != sign or not re.fullmatch(rb"(?:\$0|.[1-9]\d*)\r\n", line):
            raise self._scanner.damaged("a command is malformed")
        return int(line[1:])

    def _auxiliary_field(self, auxiliary: dict[bytes, bytes]) -> Iterator[Record]:
        name, value = self._whole_string(), self._whole_string()
        if name == b"lua":  # before Redis 7.0, in the data for a replica
            yield ScriptRecord(value)
        elif name == b"keydb-subexpire-key":
            self._expiring_member = value
        elif name == b"keydb-subexpire-when":
            yield self._member_deadline(value)
        elif name == b"cluster-asm-task" and b":import:" in value:
            raise self._moving_slots()
        elif len(auxiliary) < MAX_AUXILIARY_FIELDS and len(name + value) <= MAX_AUXILIARY_BYTES:
            auxiliary[name] = value

    def _member_deadline(self, time_ms: bytes) -> Record:
        """Returns a deadline from KeyDB's `EXPIREMEMBER`, which follows its key, as a last part."""
        key, member, self._expiring_member = self._last_key, self._expiring_member, None
        if key is None or member is None or not re.fullmatch(rb"-?\d{1,19}", time_ms):
            raise self._scanner.damaged("a deadline of KeyDB lacks its key, member or time")
        head = common_fields(key, 1)
        if self._is_hash:
            return HashRecord(**head, fields=[], field_deadlines_ms={member: int(time_ms)})
        return UnsupportedRecord(**head, type_name="set with expiring members (KeyDB)")

    def _read_other(self, code: int, auxiliary: dict[bytes, bytes]) -> None:
        """Reads an item that gives no record."""
        scanner = self._scanner
        if code in {Opcode.MODULE_DATA, Opcode.KEY_METADATA}:
            auxiliary[MODULE_DATA] = b""
        match code:
            case Opcode.NO_EVICTION if not self._encodings.is_valkey:
                auxiliary[NO_EVICTION] = b""
            case Opcode.TEMPLATE:
                template = scanner.length()
                names = [self._whole_string() for _ in range(scanner.length())]
                scanner.templates[template] = names
            case Opcode.SLOT_INFO:
                scanner.skip_lengths(3)
                auxiliary[b"slot-info"] = b""  # Valkey writes a field of this name instead
            case Opcode.IDLE_TIME:
                scanner.length()
            case Opcode.FREQUENCY:
                scanner.byte()
            case Opcode.DATABASE_SIZE:
                scanner.skip_lengths(2)
            case Opcode.MODULE_DATA:
                skip_module(scanner)
            case Opcode.KEY_METADATA if self._encodings.is_valkey:
                raise self._moving_slots()
            case Opcode.KEY_METADATA:
                skip_key_metadata(scanner)
            case _:
                raise self._encodings.unknown(code, scanner)

    def _moving_slots(self) -> SourceError:
        return SourceError(
            f"byte {self._scanner.offset - 1} of the RDB data says that slots were being moved to "
            "the server, so some keys may be outdated: wait until that has ended, and copy the "
            "data again"
        )
