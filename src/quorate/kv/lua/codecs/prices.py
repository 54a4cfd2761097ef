"""The prices of JSON and MessagePack in units of about 10 nanoseconds, and their sum."""

from typing import Final

from quorate.kv.lua.similar_strings import HASHED_BYTES

INSTALMENT: Final = 50_000
"""A call pays whenever it owes this much, and may then pause. Python takes only cheaper calls."""

TABLE: Final = 60
ITEM: Final = 24
"""An item of an array, with its short string or number."""
FIELD: Final = 48
"""A key and its value, with their short strings or numbers."""
WRITTEN_ITEM: Final = 36
WRITTEN_FIELD: Final = 60
LONG_STRING_BYTE: Final = 0.5
"""For each byte of a new string of `HASHED_BYTES` or more."""

JSON_BYTE: Final = 1
READ_ESCAPE: Final = 24
CODE_UNIT: Final = 80
"""In addition, for an escape with four digits."""
WRITTEN_BYTE: Final = 2
"""For each byte of a string of `HASHED_BYTES` or more that is written as JSON."""
WRITTEN_ESCAPE: Final = 8
FRACTION: Final = 100
"""For writing a number as JSON, unless it is whole and has at most 14 digits."""

WIDE_NUMBER: Final = 30
"""For a number of MessagePack that does not fit into its tag."""
FREE_NILS: Final = 8
"""Further nils in a map of MessagePack are paid for as removals."""

MAX_DEPTH: Final = 32
"""Python declines deeper documents."""
MAX_BYTES: Final = 16 * 1024
"""Python is offered no longer documents."""

FOR_LUA: Final[dict[bytes, float]] = {
    b"INSTALMENT": INSTALMENT,
    b"TABLE": TABLE,
    b"ITEM": ITEM,
    b"FIELD": FIELD,
    b"WRITTEN_ITEM": WRITTEN_ITEM,
    b"WRITTEN_FIELD": WRITTEN_FIELD,
    b"LONG_STRING_BYTE": LONG_STRING_BYTE,
    b"JSON_BYTE": JSON_BYTE,
    b"READ_ESCAPE": READ_ESCAPE,
    b"CODE_UNIT": CODE_UNIT,
    b"WRITTEN_BYTE": WRITTEN_BYTE,
    b"WRITTEN_ESCAPE": WRITTEN_ESCAPE,
    b"FRACTION": FRACTION,
    b"WIDE_NUMBER": WIDE_NUMBER,
    b"FREE_NILS": FREE_NILS,
    b"HASHED_BYTES": HASHED_BYTES,
    b"MAX_DEPTH": MAX_DEPTH,
    b"MAX_BYTES": MAX_BYTES,
}


class DeclinedError(Exception):
    """The document is left to Lua."""


class Bill:
    """The price of one conversion so far.

    Attributes:
        long_strings: the new ones, in their order. Lua charges those that share a hash.
    """

    def __init__(self) -> None:
        self.units = 0.0
        self.long_strings: list[bytes] = []

    def add(self, units: float) -> None:
        self.units += units
        if self.units >= INSTALMENT:
            raise DeclinedError

    def add_table(self, depth: int, entry_units: int = 0) -> None:
        if depth > MAX_DEPTH:
            raise DeclinedError
        self.add(TABLE + entry_units)

    def add_string(self, text: bytes) -> bytes:
        """Takes and returns a new string."""
        if len(text) >= HASHED_BYTES:
            self.add(LONG_STRING_BYTE * len(text))
            self.long_strings.append(text)
        return text
