"""What lists, hashes, sets and sorted sets have in common, as far as a database needs it.

A collection changes in place. Snapshots walk over it and its memory is freed in steps, so that no
command waits for a million members. Whatever it returns follows from the commands that made it,
never from how it is laid out in memory: that may differ after a restore.
"""

from collections.abc import Iterator, Sequence
from typing import Any, ClassVar, Final

from quorate.kv.parts import length_of_few
from quorate.moving import Mover
from quorate.slices import PART_ITEMS, in_parts

PART_BYTES: Final = 64 * 1024
"""A part for a snapshot ends with the member that reaches this."""
ENCODED_MEMBER_BYTES: Final = 12
"""About how many bytes a member takes in a part, beside its own."""

MAX_PACKED_MEMBERS: Final = 32
MAX_PACKED_BYTES: Final = 1024
"""A collection within both limits is kept as one string (`packing.Packed`). Level 5 fixes them."""
_USE_STEPS: Final = 8

Parts = Iterator[tuple[object, int]]
"""Parts as MessagePack encodes them, each with about its size in bytes."""


def total_length(elements: Sequence[bytes]) -> int:
    """Returns how many bytes these elements have together."""
    if len(elements) <= PART_ITEMS:
        return length_of_few(elements)
    return sum(length_of_few(part) for part in in_parts(elements))


class Collection:
    """The base class of all values but strings."""

    type_name: ClassVar[str] = ""
    """As Redis names it."""
    member_bytes: ClassVar[int] = 0
    """Measured memory of a member, without its own bytes. Level 5 fixes it."""

    def __init__(self) -> None:
        self.content_bytes = 0
        """The length of all members and their values."""
        self.counted_bytes = 0
        """What its database has counted for it."""
        self.counted_deadline_ms = 0
        """The `next_deadline_ms` that its database knows; 0 for none."""
        self.kept_bytes = 0
        """The computed memory of the members that it has removed while recording, and keeps for
        `undo`. The journal reads and resets it."""
        self.is_journaled = False
        """Whether the open journal has let it record. Only the journal uses it."""

    def __len__(self) -> int:
        raise NotImplementedError

    @property
    def size(self) -> int:
        """Its computed memory in bytes, which is the same on every node."""
        return self.size_for(len(self), self.content_bytes)

    def size_for(self, count: int, content_bytes: int) -> int:
        """Returns the computed memory of this many members, with this total length."""
        return content_bytes + self.member_bytes * count

    def use_steps(self) -> int:
        """Returns what a command pays, from level 7 on, to get it and to put it back."""
        return _USE_STEPS + len(self) if self.is_small else _USE_STEPS

    @property
    def is_small(self) -> bool:
        """Whether its database keeps it packed."""
        return (
            len(self) <= MAX_PACKED_MEMBERS
            and self.content_bytes <= MAX_PACKED_BYTES
            and self.can_be_packed
        )

    @property
    def can_be_packed(self) -> bool:
        """Whether `packed` would return all of its state."""
        return True

    def packed(self) -> object:
        """Returns a small collection as one part, without a copy."""
        raise NotImplementedError

    def unpack(self, part: Any) -> None:  # noqa: ANN401 - as it was decoded
        """Takes over what `packed` returned, in a new collection. Leaves `content_bytes` alone."""
        raise NotImplementedError

    def copy(self) -> "Collection":
        """Returns an independent copy."""
        raise NotImplementedError

    def begin_recording(self) -> None:
        """Records its changes from now on, at a cost that does not grow with its size."""
        raise NotImplementedError

    def undo(self) -> None:
        """Reverts the recorded changes. A walk can continue."""
        raise NotImplementedError

    def end_recording(self) -> None:
        raise NotImplementedError

    def walk(self) -> Parts:
        """Returns the content as of now, even if it changes. Only the newest walk continues."""
        raise NotImplementedError

    def restore(self, part: object) -> None:
        """Adds the next part of a walk, or raises `msgspec.ValidationError`."""
        raise NotImplementedError

    def digest_head(self) -> tuple[object, ...]:
        """Returns what a checksum of the state has to cover beside the members."""
        return len(self), self.type_name

    def digest_items(self) -> Iterator[object]:
        """Yields the members for such a checksum."""
        raise NotImplementedError

    def move(self, mover: Mover) -> Iterator[None]:
        """See `quorate.moving`. No step may come while it records, or after `free`."""
        raise NotImplementedError

    def free(self, count: int) -> bool:
        """Frees about `count` members; returns whether there are more. Only a walk may continue."""
        raise NotImplementedError
