"""Defines the checker's input, a *history* of client operations, and its compact encoding.

A history may list its operations in any order. All times must come from one clock. The unit is
arbitrary, because only the order matters. An operation takes effect at one instant between `called`
and `returned`, inclusive. Two operations are therefore concurrent if one returns at the same
instant as the other is called.

Our own tests use a *packed* encoding. Their clients repeatedly read values that grow by short
appends, so the full values of one test add up to hundreds of megabytes. A packed read stores only
the bytes that were added since the previous read of that key.
"""

import enum
from collections.abc import Iterable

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
