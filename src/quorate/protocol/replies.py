"""Represents command replies as Python values. Each connection encodes them as RESP2 or RESP3."""

import enum
from collections.abc import Mapping, Sequence

import msgspec


class ErrorReply(msgspec.Struct, frozen=True, gc=False):
    """An error as a client sees it: `-CODE text`."""

    code: str
    """One uppercase word for applications to match, such as `ERR` or `UNKNOWN`."""
    text: str = ""
    """The explanation for people; may be empty."""

    def __str__(self) -> str:
        return f"{self.code} {self.text}".rstrip()


class SimpleString(msgspec.Struct, frozen=True, gc=False):
    """A status such as `OK`, as opposed to a string of data."""

    text: str


class NullArray(msgspec.Struct, frozen=True, gc=False):
    """Null where an array was expected, which RESP2 distinguishes from other nulls."""


class DoubleText(msgspec.Struct, frozen=True, gc=False):
    """A double that is sent with exactly these digits."""

    text: bytes


class Shape(enum.IntEnum):
    """How RESP3 sends a flat array. The numbers are part of the format of stored replies."""

    SET = 5
    MAP = 6
    """Keys and values alternate."""
    PAIRS = 7
    """An array of two-element arrays."""
    PAIRED_MAP = 9
    """A map. Unlike the other shapes, RESP2 sends it as an array of two-element arrays."""


class Shaped(msgspec.Struct, frozen=True, gc=False):
    """A reply whose form differs between RESP2 and RESP3, with its items in one flat array."""

    shape: Shape
    items: Sequence[Reply]


type Reply = (
    int
    | float
    | bytes
    | str
    | ErrorReply
    | SimpleString
    | NullArray
    | DoubleText
    | Shaped
    | Sequence[Reply]
    | Mapping[str, Reply]
    | None
)
"""A command's reply. A str is sent as a UTF-8 bulk string. Only scripts return a bool."""

OK = SimpleString("OK")
NULL_ARRAY = NullArray()

UNDONE = "Transaction discarded because of: "
"""The prefix of the error text for a transaction that was rolled back."""
NAME_TAKEN = "another subscriber has this name"
"""The error text after which a subscriber resumes under a new name."""
