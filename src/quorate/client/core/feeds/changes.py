"""A change, and its position in a feed."""

import re
from typing import NamedTuple

import msgspec

_POSITION = re.compile(r"([0-9]{1,19})-([0-9]{1,19})")


class Position(NamedTuple):
    """A place in a feed. Store `str(position)`, which is also an id of the feed's stream.

    Attributes:
        epoch: differs between feeds, and grows when a feed is created again or restored.
        counter: the number of changes in this epoch up to here.
    """

    epoch: int
    counter: int

    @classmethod
    def parse(cls, text: str | bytes) -> "Position":
        """Returns the position that `str` has turned into `text`; raises `ValueError` if none."""
        found = _POSITION.fullmatch(text.decode("latin-1") if isinstance(text, bytes) else text)
        if found is None:
            raise ValueError(f"a position looks like '1798332288000000-17'; got {text!r}")
        return cls(int(found[1]), int(found[2]))

    def __str__(self) -> str:
        return f"{self.epoch}-{self.counter}"


class Change(msgspec.Struct, frozen=True):
    """What one command has done to one key.

    Attributes:
        key: None for the events `flushall`, `flushdb` and `swapdb`, which concern all keys.
        event: the name of Redis's key-space event, such as `set`, `del`, `expired` or `hset`.
        type: what the key holds afterwards, as `TYPE` names it: `none` if it is gone.
        value: the string that the key holds afterwards. None for other types, and for a string
            of more than 16 KiB.
        position: where to resume after this change.
        index: the entry of the Raft log. The changes of a transaction or script have one index.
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
        stream: the key of its stream.
        prefix: it reports the keys that begin with this.
        max_length: how many changes it keeps.
        oldest: the oldest position from which a reader can resume.
        last: the position of its newest change.
    """

    stream: bytes
    prefix: bytes
    max_length: int
    oldest: Position
    last: Position


def as_position(name: str, position: Position | str | bytes | None) -> Position | None:
    """Checks an argument that is a position or its text."""
    if isinstance(position, str | bytes):
        return Position.parse(position)
    if not isinstance(position, Position | None):
        raise TypeError(f"{name} must be a Position or its text, not {type(position).__name__}")
    return position


def position_before(position: Position) -> Position:
    return Position(position.epoch, position.counter - 1)
