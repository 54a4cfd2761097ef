r"""Defines the checker's input, a *history* of client operations, and two ways to encode it.

A history may list its operations in any order. All times must come from one clock. The unit is
arbitrary, because only the order matters. An operation takes effect at one instant between `called`
and `returned`, inclusive. Two operations are therefore concurrent if one returns at the same
instant as the other is called.

Users' history files are JSON Lines (docs/checker.md, "The format"). Keys, arguments and values are
bytes, but JSON only supports text. They are written as UTF-8, with `\xNN` for each byte that is not
valid UTF-8, and `\\` for a backslash.

Our own tests use a *packed* encoding. Their clients repeatedly read values that grow by short
appends, so the full values of one test add up to hundreds of megabytes. A packed read stores only
the bytes that were added since the previous read of that key.
"""

import enum
import re
from collections.abc import Iterable, Iterator

import msgspec


class Kind(enum.StrEnum):
    """What an operation does to its key."""

    GET = "get"
    PUT = "put"
    APPEND = "append"
    DELETE = "delete"


class Operation(msgspec.Struct, frozen=True, kw_only=True):
    """One operation by one client.

    An operation whose outcome is unknown is *pending* and has no `returned` time. It may take
    effect at any time after its call, or never. An operation that is known not to have been
    executed must be left out of the history.

    Attributes:
        client: the client's name. A client may run several operations concurrently.
        kind: get, put, append or delete.
        key: the key that the operation reads or writes.
        argument: the value of a put or an append; None for other kinds.
        result: for a get, the value, or None if the key did not exist; an empty value is also
            accepted for a missing key. For an append, the new length in bytes, or None if unknown.
            For a delete, how many keys were removed (0 or 1), or None if unknown. For a put and for
            pending operations, None.
        called: when the call started.
        returned: when the call returned; None if the operation is pending.

    Raises:
        ValueError: the attributes contradict each other.
    """

    client: str
    kind: Kind
    key: bytes
    argument: bytes | None = None
    result: bytes | int | None = None
    called: float
    returned: float | None = None

    def __post_init__(self) -> None:
        if (self.argument is None) is (self.kind in (Kind.PUT, Kind.APPEND)):
            needs = "needs an argument" if self.argument is None else "takes no argument"
            raise ValueError(f"a {self.kind} {needs}")
        if self.returned is None:
            if self.result is not None:
                raise ValueError("a pending operation, one that has not returned, has no result")
            return
        if not self.called <= self.returned:
            raise ValueError(f"it returned at {self.returned}, before its call at {self.called}")
        match self.kind, self.result:
            case (Kind.GET, bytes()) | (_, None):
                return
            case (Kind.GET, _):
                raise ValueError("the result of a get is a value, or nothing for a missing key")
            case (Kind.PUT, _):
                raise ValueError("a put has no result")
            case (Kind.APPEND, int(length)) if length >= 0:
                return
            case (Kind.APPEND, _):
                raise ValueError("the result of an append is a length, or nothing")
            case (_, result):
                if result not in (0, 1):
                    raise ValueError("the result of a delete is 0 or 1, or nothing")


# ---------------------------------------------------------------------- JSON Lines


class HistoryFormatError(ValueError):
    """A line is not a valid operation.

    Args:
        line: the number of the line, from 1.
        problem: what is wrong, and how to correct it.
    """

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(f"line {line}: {problem}")
        self.line = line
        self.problem = problem


class _Record(
    msgspec.Struct,
    frozen=True,
    kw_only=True,
    forbid_unknown_fields=True,
    rename={"return_": "return"},
):
    client: str | int
    operation: Kind
    key: str
    argument: str | None = None
    result: str | int | msgspec.UnsetType | None = msgspec.UNSET
    call: int | float
    return_: int | float | None


_line_decoder = msgspec.json.Decoder(_Record)
_ESCAPE = re.compile(rb"\\(\\|x[0-9a-fA-F]{2})?")


def encode_operation(operation: Operation) -> bytes:
    """Returns an operation as a line, without the line break."""
    result = operation.result
    return msgspec.json.encode(
        _Record(
            client=operation.client,
            operation=operation.kind,
            key=to_text(operation.key),
            argument=None if operation.argument is None else to_text(operation.argument),
            result=to_text(result) if isinstance(result, bytes) else result,
            call=operation.called,
            return_=operation.returned,
        )
    )


def read_history(lines: Iterable[str | bytes]) -> Iterator[Operation]:
    """Yields the operations of a file, and skips empty lines.

    Raises:
        HistoryFormatError: a line is not a valid operation.
    """
    for number, line in enumerate(lines, start=1):
        if line.strip():
            try:
                yield _decode(line)
            except ValueError as error:
                raise HistoryFormatError(number, str(error)) from error


def to_text(data: bytes) -> str:
    """Returns bytes as text from which `to_bytes` can restore them."""
    return data.replace(b"\\", b"\\\\").decode(errors="backslashreplace")


def to_bytes(text: str) -> bytes:
    """Returns the bytes that `to_text` has turned into this text.

    Raises:
        ValueError: a backslash is not followed by another one, or by `x` and two digits.
    """
    return _ESCAPE.sub(_unescape, text.encode())


def _unescape(found: re.Match[bytes]) -> bytes:
    match found[1]:
        case None:
            raise ValueError(
                r"a backslash in a key, argument or value is written \\, and a byte \xNN (in JSON "
                r"each backslash is doubled once more)"
            )
        case b"\\":
            return b"\\"
        case code:
            return bytes([int(code[1:], 16)])


def _decode(line: str | bytes) -> Operation:
    record = _line_decoder.decode(line)
    result = record.result
    if result is msgspec.UNSET:
        if record.operation is Kind.GET and record.return_ is not None:
            raise ValueError(
                "the get has returned, so it needs a `result`: what it read, or null if there was "
                "no such key"
            )
        result = None
    return Operation(
        client=str(record.client),
        kind=record.operation,
        key=to_bytes(record.key),
        argument=None if record.argument is None else to_bytes(record.argument),
        result=to_bytes(result) if isinstance(result, str) else result,
        called=record.call,
        returned=record.return_,
    )


# ---------------------------------------------------------------------- packed


class _Packed(msgspec.Struct, frozen=True, array_like=True):
    """One packed operation.

    The value of a read is the first `shared` bytes of the key's previous read, then `result`.
    """

    client: str
    kind: Kind
    key: bytes
    argument: bytes | None
    result: bytes | int | None
    shared: int
    called: int | float
    returned: int | float | None


_packed_decoder = msgspec.msgpack.Decoder(list[_Packed])


def pack(history: Iterable[Operation]) -> bytes:
    last_read: dict[bytes, bytes] = {}
    packed = []
    for operation in history:
        result, shared = operation.result, 0
        if isinstance(result, bytes):
            value, before = result, last_read.get(operation.key, b"")
            last_read[operation.key] = value
            if value.startswith(before) or before.startswith(value):
                shared = min(len(value), len(before))
                result = value[shared:]
        packed.append(
            _Packed(
                operation.client,
                operation.kind,
                operation.key,
                operation.argument,
                result,
                shared,
                operation.called,
                operation.returned,
            )
        )
    return msgspec.msgpack.encode(packed)


def unpack(data: bytes) -> list[Operation]:
    last_read: dict[bytes, bytes] = {}
    history = []
    for packed in _packed_decoder.decode(data):
        result = packed.result
        if isinstance(result, bytes):
            result = last_read.get(packed.key, b"")[: packed.shared] + result
            last_read[packed.key] = result
        history.append(
            Operation(
                client=packed.client,
                kind=packed.kind,
                key=packed.key,
                argument=packed.argument,
                result=result,
                called=packed.called,
                returned=packed.returned,
            )
        )
    return history
