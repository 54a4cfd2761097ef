"""Replies of commands, as values. Each connection encodes them in its version of the protocol."""

import enum
from collections.abc import Mapping, Sequence
from typing import TypeAlias

import msgspec


class ErrorReply(msgspec.Struct, frozen=True, gc=False):
    """An error as a client sees it: `-CODE text`."""

    code: str
    """One word in capitals, for programs: `ERR`, `UNKNOWN`."""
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
    """An array of arrays of two."""
    PAIRED_MAP = 9
    """A map. Unlike the others it is not flat in RESP2, but an array of arrays of two."""


class Shaped(msgspec.Struct, frozen=True, gc=False):
    """A reply whose form differs between RESP2 and RESP3, with its items in one flat array."""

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
"""The prefix of the error text of a transaction that was undone."""
