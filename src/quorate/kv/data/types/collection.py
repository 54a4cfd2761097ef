"""The common interface through which a database handles lists, hashes, sets and sorted sets.

A collection is modified in place. Snapshots read it in *parts*, and its memory is freed
incrementally, so that no command has to wait while a million members are processed. A collection's
results depend only on the commands that built it. They never depend on its memory layout, which may
differ after a restore.

A small collection is stored as a single string instead (`packed`). Each command then gets a
*temporary* object, which reads and replaces that string. The object unpacks the string if the
command uses many members. Results do not depend on whether or when that happens.
"""

from collections.abc import Iterator, Sequence
from typing import Any, ClassVar, Final

from quorate.defragmentation import Mover
from quorate.kv.data.types.packed import Packed, content_bytes_of, fits, fits_again
from quorate.kv.parts import length_of_few
from quorate.protocol.levels import Since
from quorate.slices import PART_ITEMS, in_parts

PART_BYTES: Final = 64 * 1024
"""A snapshot part ends with the member that brings it to this size."""
ENCODED_MEMBER_BYTES: Final = 12
"""The approximate encoding overhead of one member in a part."""

MAX_ENCODED_MEMBERS: Final = 32
MAX_ENCODED_BYTES: Final = 1024
"""Before level 9, a collection within both limits is stored as `packing.Encoded`."""
_USE_STEPS: Final = 8
_PACKED_MEMBERS_PER_STEP: Final = 16
_PACKED_BYTES_PER_STEP: Final = 1024

Parts = Iterator[tuple[object, int]]
"""Snapshot parts, ready for MessagePack encoding, each with its approximate size in bytes."""


def total_length(elements: Sequence[bytes]) -> int:
    """Returns how many bytes these elements have together."""
    if len(elements) <= PART_ITEMS:
        return length_of_few(elements)
    return sum(length_of_few(part) for part in in_parts(elements))


class Collection:
    """The base class of all values but strings."""

    type_name: ClassVar[str] = ""
    """The type's name in Redis."""
    member_bytes: ClassVar[int] = 0
    """The measured memory overhead of one member. Fixed by level 5."""

    def __init__(self, packed: Packed | None = None) -> None:
        self.packed = packed
        """All members, unless they are unpacked; read-only."""
        self.is_temporary = packed is not None
        """Whether the collection was packed or new when the command began (since level 9)."""
        self.content_bytes = 0 if packed is None else content_bytes_of(packed)
        """The length of all members and their values."""
        self.level = 1
        """The feature level by which a list is counted. Whoever loads or stores it sets this."""
        self.counted_bytes = 0
        """The size that the database has last counted; 0 if it has never stored this object."""
        self.counted_deadline_ms = 0
        """The `next_deadline_ms` that the database has indexed; 0 for none."""
        self.kept_bytes = 0
        """The computed memory of the members removed during a recording and kept for `undo`.

        The journal reads and resets this number.
        """
        self.is_journaled = False
        """Whether the open journal has called `begin_recording`. Used only by the journal."""

    def __len__(self) -> int:
        raise NotImplementedError

    @property
    def size(self) -> int:
        """The computed memory in bytes, which is the same on every node."""
        return self.size_for(len(self), self.content_bytes)

    def size_for(self, count: int, content_bytes: int) -> int:
        """Returns the computed memory of this many members, with this total length."""
        return content_bytes + self.member_bytes * count

    def use_steps(self) -> int:
        """Returns the work charged since level 7 for loading and storing this collection."""
        if self.is_temporary:
            copying = self.content_bytes // _PACKED_BYTES_PER_STEP
            return _USE_STEPS + len(self) // _PACKED_MEMBERS_PER_STEP + copying
        return _USE_STEPS + len(self) if self.is_small else _USE_STEPS

    @property
    def is_small(self) -> bool:
        """Whether the database holds a single string rather than this object."""
        return self.is_temporary or (
            len(self) <= MAX_ENCODED_MEMBERS
            and self.content_bytes <= MAX_ENCODED_BYTES
            and self.can_be_packed
            and not self.is_hashed
        )

    @property
    def is_hashed(self) -> bool:
        """Whether the members are in a `HashedDict`."""
        return False

    @property
    def can_be_packed(self) -> bool:
        """Whether its members and their values are all of its state."""
        return True

    def should_be_packed(self, level: int) -> bool:
        """Whether to pack the collection after a change.

        A collection that is stored unpacked must first shrink well below the limits. Otherwise a
        queue whose length is near the limit would be converted by every command.
        """
        if self.packed is not None:
            return True
        if self.counted_bytes and level >= Since.EARLY_PACKING:
            return fits_again(len(self), self.content_bytes) and self.can_be_packed
        if self.counted_deadline_ms:
            return self.is_small
        factor = 2 if self.counted_bytes else 1
        return fits(factor * len(self), factor * self.content_bytes) and self.can_be_packed

    def pack(self) -> Packed:
        """Returns the members in packed form. They must fit."""
        raise NotImplementedError

    def make_permanent(self) -> None:
        """Turns a temporary object into one that the database can store."""
        raise NotImplementedError

    def as_part(self) -> object:
        """Returns a small collection as one snapshot part, without a copy (before level 9)."""
        raise NotImplementedError

    def adopt(self, part: Any) -> None:  # noqa: ANN401 - as it was decoded
        """Fills a new collection from a result of `as_part`. Does not set `content_bytes`."""
        raise NotImplementedError

    def copy(self) -> Collection:
        """Returns an independent copy."""
        raise NotImplementedError

    def begin_recording(self) -> None:
        """Starts recording changes. The cost does not grow with the collection's size."""
        raise NotImplementedError

    def undo(self) -> None:
        """Reverts the recorded changes. A walk can continue."""
        raise NotImplementedError

    def end_recording(self) -> None:
        raise NotImplementedError

    def walk(self) -> Parts:
        """Returns the current content, unaffected by changes. Only the newest walk is valid."""
        raise NotImplementedError

    def restore(self, part: object) -> None:
        """Adds the next part of a walk, or raises `msgspec.ValidationError`."""
        raise NotImplementedError

    def digest_head(self) -> tuple[object, ...]:
        """Returns the data that a state checksum must cover in addition to the members."""
        return len(self), self.type_name

    def digest_items(self) -> Iterator[object]:
        """Yields the members for a state checksum."""
        raise NotImplementedError

    def move(self, mover: Mover) -> Iterator[None]:
        """See `quorate.defragmentation`. Must not advance during a recording or after `free`."""
        raise NotImplementedError

    def free(self, count: int) -> bool:
        """Frees about `count` members, and returns whether more remain.

        Afterwards, only a walk in progress may still read the collection.
        """
        raise NotImplementedError
