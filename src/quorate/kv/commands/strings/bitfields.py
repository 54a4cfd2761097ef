"""`BITFIELD` and `BITFIELD_RO`, which treat a string's bits as integers of arbitrary width."""

from collections.abc import Iterator

import msgspec

from quorate.kv.commands.strings.basic import lengthened, string_in
from quorate.kv.commands.strings.bits import parse_offset
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.definitions.access import READ, WRITE, UsedKeys
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import syntax_error
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.kv.old_levels import caps
from quorate.kv.parts import release
from quorate.protocol.replies import Reply
from quorate.slices import in_parts, pause_point

BITFIELDS = Family("bitmap")

_LENGTHS = {b"GET": 3, b"SET": 4, b"INCRBY": 4, b"OVERFLOW": 2}
_OVERFLOWS = (b"WRAP", b"SAT", b"FAIL")
_ARGUMENT_STEPS = 16
_OPERATIONS_PER_PART = 256
_WRONG_TYPE = (
    "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."
)


class _Field(msgspec.Struct, frozen=True, gc=False):
    """The position and type of an integer in a string.

    Attributes:
        start: its first bit.
        bits: its width.
        least: the least integer that it can hold.
    """

    start: int
    bits: int
    least: int

    @property
    def end(self) -> int:
        """The first bit after the field."""
        return self.start + self.bits

    def read(self, string: bytes | bytearray) -> int:
        """Returns the integer; bits beyond the end of the string count as 0."""
        first, last = self.start // 8, -(-self.end // 8)
        part = int.from_bytes(string[first:last].ljust(last - first, b"\0"))
        return self._wrapped(part >> -self.end % 8)

    def write(self, string: bytearray, number: int) -> None:
        """Writes an integer into a string that is long enough."""
        first, last = self.start // 8, -(-self.end // 8)
        shift, mask = -self.end % 8, (1 << self.bits) - 1
        others = int.from_bytes(string[first:last]) & ~(mask << shift)
        string[first:last] = (others | (number & mask) << shift).to_bytes(last - first)

    def _wrapped(self, number: int) -> int:
        return (number - self.least & (1 << self.bits) - 1) + self.least

    def fit(self, number: int, overflow: bytes) -> int | None:
        """Applies the overflow policy to a number. Returns None if the operation fails."""
        most = self.least + (1 << self.bits) - 1
        if self.least <= number <= most:
            return number
        if overflow == b"FAIL":
            return None
        if overflow == b"SAT":
            return most if number > most else self.least
        return self._wrapped(number)


class _Operation(msgspec.Struct, frozen=True, gc=False):
    """One operation; `number` is the value or the increment."""

    name: bytes
    field: _Field
    overflow: bytes
    number: int = 0


def _field(context: Context, type_: bytes, offset: bytes) -> _Field:
    try:
        bits = parse_integer(type_[1:])
    except RefusedError:
        bits = 0
    is_signed = type_[:1] == b"i"
    if type_[:1] not in {b"i", b"u"} or not 0 < bits <= 63 + is_signed:
        raise RefusedError(_WRONG_TYPE)
    unit = bits if offset.startswith(b"#") else 1
    start = unit * parse_offset(context, offset.removeprefix(b"#"), unit)
    return _Field(start, bits, -(1 << bits - 1) if is_signed else 0)


def _operations(context: Context, arguments: tuple[bytes, ...]) -> list[_Operation]:
    context.spend(_ARGUMENT_STEPS * len(arguments))
    return caps.bitfield_operations(context, _parse(context, arguments))


def _parse(context: Context, arguments: tuple[bytes, ...]) -> Iterator[_Operation]:
    overflow, position = b"WRAP", 0
    while position < len(arguments):
        pause_point()
        name = arguments[position].upper()
        length = _LENGTHS.get(name, 0)
        operands = arguments[position + 1 : position + length]
        if not length or len(operands) < length - 1:
            raise syntax_error()
        position += length
        if name == b"OVERFLOW":
            overflow = operands[0].upper()
            if overflow not in _OVERFLOWS:
                raise RefusedError("Invalid OVERFLOW type specified")
            continue
        field = _field(context, operands[0], operands[1])
        number = parse_integer(operands[2]) if length == _LENGTHS[b"SET"] else 0
        yield _Operation(name, field, overflow, number)


def _execute(string: bytearray, operation: _Operation) -> tuple[int | None, bool]:
    """Executes an operation; returns its reply, and whether the string has changed."""
    field, number = operation.field, operation.number
    old = field.read(string)
    if operation.name == b"GET":
        return old, False
    if operation.name == b"INCRBY":
        number += old
    elif field.least == 0:
        number &= 2**64 - 1
    new = field.fit(number, operation.overflow)
    if new is None:
        return None, False
    field.write(string, new)
    return new if operation.name == b"INCRBY" else old, new != old


def _each(operations: list[_Operation]) -> Iterator[_Operation]:
    """Yields the operations, with pause points."""
    for part in in_parts(operations, _OPERATIONS_PER_PART):
        yield from part


def _key_of_bitfield(arguments: list[bytes]) -> UsedKeys:
    writes = any(
        each[:7].upper() in {b"SET", b"INCRBY"} for part in in_parts(arguments[2:]) for each in part
    )
    return [(arguments[1], READ | WRITE if writes else READ)]


@BITFIELDS.command(
    "BITFIELD key [operation ...]",
    "write denyoom",
    "Reads and writes integers of any width in a string. Each operation is `GET type offset`, "
    "`SET type offset value` or `INCRBY type offset increment`, with a type such as u8 or i16. "
    "`OVERFLOW WRAP`, `SAT` or `FAIL` selects how overflow is handled. Returns an array.",
    level=3,
    keys=_key_of_bitfield,
)
def bitfield(context: Context, key: bytes, *arguments: bytes) -> Reply:
    operations = _operations(context, arguments)
    value = string_in(context, key)
    end = max((each.field.end for each in _each(operations) if each.name != b"GET"), default=0)
    if not end:
        return [each.field.read(value or b"") for each in _each(operations)]
    length = -(-end // 8)
    has_changed = length > len(value or b"")
    lengthened(context, key, value, length, [(0, 0)])  # a rollback needs the old length
    replies: list[int | None] = []
    for part in in_parts(operations, _OPERATIONS_PER_PART):
        fields = [each.field for each in part if each.name != b"GET"]
        written = [(field.start // 8, -(-field.end // 8)) for field in fields]
        string = context.database.growing(key, length, written)
        for each in part:
            reply, is_change = _execute(string, each)
            replies.append(reply)
            has_changed |= is_change
    release(operations)
    if has_changed:
        context.notify(EventClass.STRING, b"setbit", key)
    return replies


@BITFIELDS.command(
    "BITFIELD_RO key [operation ...]",
    "readonly fast",
    "Like `BITFIELD`, but supports only `GET`.",
    level=3,
)
def bitfield_ro(context: Context, key: bytes, *arguments: bytes) -> Reply:
    operations = _operations(context, arguments)
    if any(each.name != b"GET" for each in _each(operations)):
        raise RefusedError("BITFIELD_RO only supports the GET subcommand")
    value = string_in(context, key) or b""
    return [each.field.read(value) for each in _each(operations)]
