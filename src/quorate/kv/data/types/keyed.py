"""The base class of hashes, sets and sorted sets: distinct members, each with a value.

A collection starts as a dict, in insertion order. When it exceeds `MAX_LISTED` members, it
permanently becomes a `HashedDict`, in hash order. Snapshots preserve both the order and the
representation.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, ClassVar, Final, Generic, TypeVar

from quorate.kv.data.hashed_dict import BUCKET_KEYS, HashedDict, moved_dict
from quorate.kv.data.types.collection import (
    ENCODED_MEMBER_BYTES,
    PART_BYTES,
    Collection,
    Parts,
)
from quorate.kv.parts import PART_STRING_BYTES, length_of_few
from quorate.moving import Mover
from quorate.slices import pause_point

MAX_LISTED: Final = 128
_ABSENT: Final = object()
"""The old value of a member that was added."""

ValueT = TypeVar("ValueT")


class Keyed(Collection, Generic[ValueT]):
    """Maps members to values. Values must not be None."""

    tag: ClassVar[int] = 0
    """Identifies the type in snapshots, as the first item of each part."""

    def __init__(self) -> None:
        super().__init__()
        self.members: dict[bytes, ValueT] | HashedDict[ValueT] = {}
        """Read-only."""
        # During a recording: the old values of changed members, and a full copy if the collection
        # was still a plain dict.
        self._old_values: Keyed[Any] | None = None
        self._old_listed: tuple[dict[bytes, ValueT], int] | None = None

    def __len__(self) -> int:
        members = self.members
        if isinstance(members, HashedDict):  # see `get`
            return len(members)
        return len(members)

    def get(self, member: bytes) -> ValueT | None:
        members = self.members
        if isinstance(members, HashedDict):  # compiled, a call on the union is twice as slow
            return members.get(member)
        return members.get(member)

    def set(self, member: bytes, value: ValueT) -> ValueT | None:
        """Adds a member or replaces its value. Returns the old value, or None."""
        members = self.members
        if isinstance(members, HashedDict):
            old = members.set(member, value)
        else:
            old = members.get(member)
            members[member] = value
            if len(members) > MAX_LISTED:
                self.members = HashedDict(members)
        self.content_bytes += _length(value) + (len(member) if old is None else -_length(old))
        old_values = self._old_values
        if old_values is not None and old_values.get(member) is None:
            self._record(old_values, member, old)
        return old

    def pop(self, member: bytes) -> ValueT | None:
        """Removes a member. Returns its value, or None if it did not exist."""
        members = self.members
        old = members.pop(member) if isinstance(members, HashedDict) else members.pop(member, None)
        if old is None:
            return None
        self.content_bytes -= len(member) + _length(old)
        old_values = self._old_values
        if old_values is not None:
            recorded = old_values.get(member)
            if recorded is None:
                self._record(old_values, member, old)
            elif recorded is _ABSENT:  # the record would keep the member alive, uncounted
                old_values.pop(member)
        return old

    def _record(self, old_values: "Keyed[Any]", member: bytes, old: ValueT | None) -> None:
        old_values.set(member, _ABSENT if old is None else old)
        if old is not None:
            self.kept_bytes += self.member_bytes + len(member) + _length(old)

    def pieces(self) -> Iterable[dict[bytes, ValueT]]:
        """Returns all members with pause points, in an order that may differ between nodes."""
        members = self.members
        if isinstance(members, HashedDict):
            return _pieces(members.buckets())
        return [members] if self.content_bytes <= PART_STRING_BYTES else _pieces([members])

    def release(self) -> None:
        """Frees all members now, with pause points. No database or walk may still refer to them."""
        members = self.members
        if isinstance(members, HashedDict):
            members.release()

    def names(self) -> list[bytes]:
        """Returns all members, in order."""
        members = self.members
        return members.ordered_keys() if isinstance(members, HashedDict) else [*members]

    def member_at(self, position: int) -> bytes:
        """Returns a member by its position in `members`."""
        members = self.members
        return members.key_at(position) if isinstance(members, HashedDict) else [*members][position]

    @property
    def name_bytes(self) -> int:
        """The length of all members, without their values."""
        members = self.members
        return members.key_bytes if isinstance(members, HashedDict) else length_of_few(members)

    def value_at(self, member: bytes, _now_ms: int, /) -> ValueT | None:
        """Returns the value of a member; None if there is none, or if it has expired."""
        return self.get(member)

    def expired_at(self, _now_ms: int, /) -> int:
        """Returns how many members have expired and are not freed. Only fields of hashes expire."""
        return 0

    # ------------------------------------------------------------------ for its database

    @property
    def is_hashed(self) -> bool:
        return isinstance(self.members, HashedDict)

    @property
    def can_be_packed(self) -> bool:
        return not self.is_hashed

    def _part(self, members: object, *, is_hashed: bool) -> object:
        return self.tag, members, is_hashed

    def packed(self) -> object:
        return self._part(self.members, is_hashed=False)

    def unpack(self, part: Any) -> None:  # noqa: ANN401 - as it was decoded
        self.members = part[1]

    def _fill(self, copy: "Keyed[ValueT]") -> None:
        copy.members, copy.content_bytes = self.members.copy(), self.content_bytes

    def begin_recording(self) -> None:
        members = self.members
        self._old_values = Keyed()
        if not isinstance(members, HashedDict):
            self._old_listed = members.copy(), self.content_bytes

    def undo(self) -> None:
        old_values, self._old_values = self._old_values, None
        if old_values is None:
            return
        if self._old_listed is not None:
            self.release()
            self.members, self.content_bytes = self._old_listed
        else:
            for piece in old_values.pieces():
                for member, value in piece.items():
                    if value is _ABSENT:
                        self.pop(member)
                    else:
                        self.set(member, value)
        old_values.release()

    def end_recording(self) -> None:
        if self._old_values is not None and len(self._old_values) > BUCKET_KEYS:
            self._old_values.release()
        self._old_values = None
        self._old_listed = None

    def walk(self) -> Parts:
        members = self.members
        if isinstance(members, HashedDict):
            return self._parts(members.walk(), is_hashed=True)
        return self._parts(iter([members.copy()]), is_hashed=False)

    def _parts(self, buckets: Iterator[dict[bytes, ValueT]], *, is_hashed: bool) -> Parts:
        for bucket in buckets:
            part: dict[bytes, ValueT] = {}
            size = 0
            for member, value in bucket.items():
                part[member] = value
                size += len(member) + _length(value) + ENCODED_MEMBER_BYTES
                if size >= PART_BYTES:
                    yield self._part(part, is_hashed=is_hashed), size
                    part, size = {}, 0
            if part:
                yield self._part(part, is_hashed=is_hashed), size

    def _restore(self, members: dict[bytes, ValueT], *, is_hashed: bool) -> None:
        if is_hashed and not len(self):
            self.members = HashedDict()
        for member, value in members.items():
            self.set(member, value)

    def digest_head(self) -> tuple[object, ...]:
        return len(self), self.type_name, self.is_hashed

    def digest_items(self) -> Iterator[object]:
        members = self.members
        return members.items() if isinstance(members, HashedDict) else iter(members.items())

    def _move_members(self, mover: Mover, moved: Callable[[ValueT], ValueT]) -> Iterator[None]:
        self.content_bytes = mover.integer(self.content_bytes)
        members = self.members
        if isinstance(members, HashedDict):
            for _ in members.move(mover, moved):
                yield
        else:
            self.members = moved_dict(members, mover, moved)
            yield

    def free(self, count: int) -> bool:
        members = self.members
        return isinstance(members, HashedDict) and members.free(count)


def _pieces(buckets: Iterable[dict[bytes, ValueT]]) -> Iterator[dict[bytes, ValueT]]:
    """Yields the buckets; a bucket with long members is yielded one member at a time."""
    for bucket in buckets:
        if length_of_few(bucket) <= PART_STRING_BYTES:
            yield bucket
            continue
        for member, value in bucket.items():
            pause_point()
            yield {member: value}


def _length(value: object) -> int:
    return len(value) if isinstance(value, bytes) else 0
