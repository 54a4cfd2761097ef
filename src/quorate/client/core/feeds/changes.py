"""The public data types of change feeds: `Change`, `Position` and `FeedInfo`."""

import re
from typing import NamedTuple

import msgspec

_POSITION = re.compile(r"([0-9]{1,19})-([0-9]{1,19})")


class Position(NamedTuple):
    """A position in a feed. To save it, store `str(position)`, which is also a stream entry id.

    Attributes:
        epoch: differs between feeds, and increases when a feed is recreated or restored.
        counter: the number of changes in this epoch, up to this position.
    """

    epoch: int
    counter: int

    @classmethod
    def parse(cls, text: str | bytes) -> Position:
        """Parses the result of `str(position)`. Raises `ValueError` for any other text."""
        found = _POSITION.fullmatch(text.decode("latin-1") if isinstance(text, bytes) else text)
        if found is None:
            raise ValueError(f"a position looks like '1798332288000000-17'; got {text!r}")
        return cls(int(found[1]), int(found[2]))

    def __str__(self) -> str:
        return f"{self.epoch}-{self.counter}"


class Change(msgspec.Struct, frozen=True):
    """The effect of one command on one key.

    Attributes:
        key: the changed key. None for the events `flushall`, `flushdb` and `swapdb`, which affect
            all keys.
        event: the name of the Redis keyspace event, such as `set`, `del`, `expired` or `hset`.
        type: the key's type after the change, as `TYPE` reports it; `none` if the key is gone.
        value: the key's string value after the change. None for other types, and for a string
            longer than 16 KiB.
        position: where to resume after this change.
        index: the Raft log index. All changes of a transaction or script have the same index.
    """

    key: bytes | None
    event: str
    type: str
    value: bytes | None
    position: Position
    index: int


class FeedInfo(NamedTuple):
    """Describes a feed.

    Attributes:
        stream: the key of the feed's stream.
        prefix: the feed reports changes to the keys that start with this prefix.
        max_length: how many changes the feed keeps.
        oldest: the oldest position from which a reader can resume.
        last: the position of the newest change.
    """

    stream: bytes
    prefix: bytes
    max_length: int
    oldest: Position
    last: Position


def as_position(name: str, position: Position | str | bytes | None) -> Position | None:
    """Validates an argument that is a `Position` or its text form, and parses the text."""
    if isinstance(position, str | bytes):
        return Position.parse(position)
    if not isinstance(position, Position | None):
        raise TypeError(f"{name} must be a Position or its text, not {type(position).__name__}")
    return position


def position_before(position: Position) -> Position:
    return Position(position.epoch, position.counter - 1)
