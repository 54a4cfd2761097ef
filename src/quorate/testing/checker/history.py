"""The operations that a history consists of, in any order.

All times are read from one clock, in any unit; only their order matters. An operation takes effect
at one instant between `called` and `returned`, both included. So two operations are concurrent if
one returns at the instant at which the other is called.
"""

import enum

import msgspec


class Kind(enum.StrEnum):
    """What an operation does to its key."""

    GET = "get"
    PUT = "put"
    APPEND = "append"
    DELETE = "delete"


class Operation(msgspec.Struct, frozen=True, kw_only=True):
    """One operation of one client.

    An operation whose outcome is unknown is *pending*, without a `returned`: it takes effect at any
    time after its call, or never. An operation that is known not to have been executed must be left
    out of the history.

    Attributes:
        client: the name of the client; a client may have several operations at a time.
        kind: get, put, append or delete.
        key: the key that it operates on.
        argument: the value of a put or an append; None for other kinds.
        result: for a get, the value, or None if the key did not exist; an empty value is also
            accepted for a missing key. For an append, the new length in bytes, or None if unknown.
            For a delete, how many keys were removed (0 or 1), or None if unknown. For a put and for
            pending operations, None.
        called: when the call began.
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
