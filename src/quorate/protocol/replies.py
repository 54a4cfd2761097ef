"""Replies of commands, as values. Each connection encodes them in its version of the protocol."""

import enum
from collections.abc import Mapping, Sequence
from typing import TypeAlias

import msgspec


class ErrorReply(msgspec.Struct, frozen=True, gc=False):
    """An error as a client sees it: `-CODE text`.

    Attributes:
        code: for programs, one word in capitals: `ERR`, `UNKNOWN`.
        text: for people; may be empty.
    """

    code: str
    text: str = ""

    def __str__(self) -> str:
        return f"{self.code} {self.text}".rstrip()


class SimpleString(msgspec.Struct, frozen=True, gc=False):
    """A status such as `OK`, as opposed to a string of data."""

    text: str


class NullArray(msgspec.Struct, frozen=True, gc=False):
    """Null where an array was expected, which RESP2 tells from other nulls."""


class DoubleText(msgspec.Struct, frozen=True, gc=False):
    """A double that is sent with exactly these digits."""

    text: bytes


class Shape(enum.IntEnum):
    """What RESP3 makes of a flat array. The numbers are those of the stored replies."""

    SET = 5
    MAP = 6
    """Each key stands before its value."""
    PAIRS = 7
    """An array of arrays of two."""


class Shaped(msgspec.Struct, frozen=True, gc=False):
    """A reply that is a flat array in RESP2."""

    shape: Shape
    items: "Sequence[Reply]"


Reply: TypeAlias = (
    "int | float | bytes | str | ErrorReply | SimpleString | NullArray | DoubleText | Shaped "
    "| Sequence[Reply] | Mapping[str, Reply] | None"
)
"""What a command answers. A str is sent as a bulk string in UTF-8. Only scripts give a bool."""

OK = SimpleString("OK")
NULL_ARRAY = NullArray()

UNDONE = "Transaction discarded because of: "
"""Stands before the reason in the error of a transaction that was undone."""
