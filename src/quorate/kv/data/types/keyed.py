"""The base class of hashes, sets and sorted sets: distinct members, each with a value.

Unpacked members start in a dict, in insertion order. Above `MAX_LISTED` members, they move to a
`HashedDict`, in hash order, and stay there until they are packed. Snapshots preserve both the order
and the representation.

A command on several members of a packed collection first *selects* them. One pass unpacks only
those members into the dict, and `pack` later splices all changes into the packed string at once.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, ClassVar, Final, final

from mypy_extensions import mypyc_attr

from quorate.defragmentation import Mover
from quorate.kv.data.hashed_dict import BUCKET_KEYS, HashedDict, moved_dict
from quorate.kv.data.types.collection import (
    ENCODED_MEMBER_BYTES,
    PART_BYTES,
    Collection,
    Parts,
)
from quorate.kv.data.types.packed import (
    MAX_PACKED_MEMBERS,
    Packed,
    Span,
    find,
    find_all,
    fits,
    name_bytes_of,
    names_between,
    replaced,
    spliced,
    strings_of,
)
from quorate.kv.parts import PART_STRING_BYTES, length_of_few
from quorate.slices import pause_point

MAX_LISTED: Final = 128
_LEAST_SELECTED: Final = 5
"""For fewer members, separate searches are cheaper than a pass over all members."""
_LEAST_SEARCHES: Final = 4
_MEMBERS_PER_SEARCH: Final = 4
"""Unpacking this many members costs about as much as one search or change in packed data."""
_ABSENT: Final = object()
"""The old value of a member that was added."""


@final
@mypyc_attr(acyclic=True)
class _Selection:
    """The origin of selected members: their packed collection, their spans and their old values."""

    def __init__(self, packed: Packed, spans: list[Span], members: dict[bytes, Any]) -> None:
        self.packed, self.spans, self.members = packed, spans, members


class Keyed[ValueT](Collection):
    """Maps members to values. Values must not be None."""

    tag: ClassVar[int] = 0
    """Identifies the type in snapshots, as the first item of each part."""

    def __init__(self, packed: Packed | None = None) -> None:
        super().__init__(packed)
        self._members: dict[bytes, ValueT] | HashedDict[ValueT] = {}
        self._selection: _Selection | None = None  # if there is one, `packed` is None
        self._searches = 0
        # The last search in `packed`, because most commands read a member before they change it.
        self._sought: bytes | None = None
        self._position = self._offset = 0
        # During a recording: the old values of changed members, and a full copy if the collection
        # was still a plain dict.
        self._old_values: Keyed[Any] | None = None
        self._old_listed: tuple[dict[bytes, ValueT], int] | None = None

    def __len__(self) -> int:
        if self.packed is not None:
            return self.packed.count
        members = self._members
        if isinstance(members, HashedDict):  # see `get`
            return len(members)
        if (selection := self._selection) is not None:
            return len(members) + int(selection.packed.count) - len(selection.spans)
        return len(members)

    @property
    def members(self) -> dict[bytes, ValueT] | HashedDict[ValueT]:
        """The members with their values, unpacked if necessary; read-only."""
        self._unpack()
        return self._members

    def get(self, member: bytes) -> ValueT | None:
        if self.packed is not None and (packed := self._search(member)) is not None:
            return self._found(packed, member)
        members = self._members
        if isinstance(members, HashedDict):  # compiled, a call on the union is twice as slow
            return members.get(member)
        return members.get(member)

    def set(self, member: bytes, value: ValueT) -> ValueT | None:
        """Adds a member or replaces its value. Returns the old value, or None."""
        packed = None
        if self.packed is not None:
            if not fits(len(self), self.content_bytes + len(member) + _length(value)):
                self._unpack()
            packed = self._search(member)
        members = self._members
        if packed is not None:
            old = self._found(packed, member)
            self.packed, self._sought = self._with_member(packed, member, value), None
        elif isinstance(members, HashedDict):
            old = members.set(member, value)
        else:
            old = members.get(member)
            members[member] = value
            if len(members) > MAX_LISTED and not self.is_temporary:
                self._members = HashedDict(members)
        if self.is_temporary and old is None and len(self) > MAX_PACKED_MEMBERS:
            self.make_permanent()
        self.content_bytes += _length(value) + (len(member) if old is None else -_length(old))
        old_values = self._old_values
        if old_values is not None and old_values.get(member) is None:
            self._record(old_values, member, old)
        return old

    def pop(self, member: bytes) -> ValueT | None:
        """Removes a member. Returns its value, or None if it did not exist."""
        packed = None if self.packed is None else self._search(member)
        members = self._members
        if packed is not None:
            old = self._found(packed, member)
            self.packed, self._sought = self._without_found(packed), None
        elif isinstance(members, HashedDict):
            old = members.pop(member)
        else:
            old = members.pop(member, None)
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

    def _record(self, old_values: Keyed[Any], member: bytes, old: ValueT | None) -> None:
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
        members = self._members
        if isinstance(members, HashedDict):
            members.release()

    def names(self) -> list[bytes]:
        """Returns all members, in order."""
        if self.packed is not None:
            return names_between(self.packed, 0, len(self))
        members = self.members
        return members.ordered_keys() if isinstance(members, HashedDict) else [*members]

    def member_at(self, position: int) -> bytes:
        """Returns a member by its position in `members`."""
        if self.packed is not None:
            return names_between(self.packed, position, position + 1)[0]
        members = self.members
        return members.key_at(position) if isinstance(members, HashedDict) else [*members][position]

    @property
    def name_bytes(self) -> int:
        """The length of all members, without their values."""
        if self.packed is not None:
            return name_bytes_of(self.packed)
        members = self.members
        return members.key_bytes if isinstance(members, HashedDict) else length_of_few(members)

    def value_at(self, member: bytes, _now_ms: int, /) -> ValueT | None:
        """Returns the value of a member; None if there is none, or if it has expired."""
        return self.get(member)

    def expired_at(self, _now_ms: int, /) -> int:
        """Returns how many members have expired and are not freed. Only fields of hashes expire."""
        return 0

    # ------------------------------------------------------------------ packed members

    def select(self, names: Sequence[bytes], step: int = 1) -> None:
        """Prepares for using the members in `names[::step]`.

        Until the next call, `get`, `set` and `pop` may be given only these members, and a member
        that was popped must not be set again.
        """
        packed = self.packed
        if packed is None:
            self._unpack()
        elif len(names) >= _LEAST_SELECTED * step:
            if len(names) >= len(self) * step or length_of_few(names) > PART_STRING_BYTES:
                self._unpack()
                return
            spans, strings = find_all(packed, tuple(names), step)
            self._members = members = self._decode(strings)
            self.packed, self._selection = None, _Selection(packed, spans, members.copy())

    def pack(self) -> Packed:
        selection, members = self._selection, self._members
        if selection is None:
            return self._pack_all() if self.packed is None else self.packed
        assert isinstance(members, dict)
        packed, changed, kept = selection.packed, [], 0
        for number, (member, old) in enumerate(selection.members.items()):
            value, span = members.get(member), selection.spans[number]
            kept += value is not None
            if value is not old:
                span.strings = None if value is None else self._encode(member, value)
                changed.append(span)
        added: list[bytes] = []
        if kept < len(members):
            for member in list(members)[kept:]:
                added.extend(self._encode(member, members[member]))
        return spliced(packed, self._place(packed, changed, added))

    def _place(self, packed: Packed, spans: list[Span], added: list[bytes]) -> list[Span]:
        """Returns the spans of changed members together with those for new members' strings."""
        if added:
            count: int = packed.count
            spans.append(Span(count, count, len(packed.data), len(packed.data)))
            spans[-1].strings = added
        return spans

    def _search(self, member: bytes) -> Packed | None:
        """Sets `_position` and `_offset`, and returns `packed`, which may have become None."""
        if member is not self._sought:
            self._searches = searches = self._searches + 1
            if searches > _LEAST_SEARCHES and searches * _MEMBERS_PER_SEARCH > len(self):
                self._unpack()
            if self.packed is not None:
                position, offset = find(self.packed, member)
                self._sought, self._position, self._offset = member, position, offset
        return self.packed

    def _found(self, packed: Packed, member: bytes) -> ValueT | None:
        value: ValueT | None = None if self._position < 0 else self._read_value(packed, member)
        return value

    def _without_found(self, packed: Packed) -> Packed:
        position = self._position
        return (
            packed if position < 0 else replaced(packed, position, position + 1, self._offset, [])
        )

    def _unpack(self) -> None:
        if self.packed is not None:
            self._members, self.packed = self._decode(strings_of(self.packed)), None
        elif (selection := self._selection) is not None:
            assert isinstance(self._members, dict)
            members = self._decode(strings_of(selection.packed)) | self._members
            for member in selection.members.keys() - self._members.keys():
                del members[member]
            self._members, self._selection = members, None

    def _read_value(self, packed: Packed, member: bytes, /) -> Any:  # noqa: ANN401 - a `ValueT`
        """Returns the value of the member that the last search has found."""
        raise NotImplementedError

    def _with_member(self, packed: Packed, member: bytes, value: object, /) -> Packed:
        """Adds or changes the member of the last search."""
        raise NotImplementedError

    def _decode(self, strings: list[bytes]) -> dict[bytes, ValueT]:
        """Returns the members and values that packed strings stand for."""
        raise NotImplementedError

    def _encode(self, member: bytes, value: object, /) -> list[bytes]:
        """Returns the packed strings of one member."""
        raise NotImplementedError

    def _pack_all(self) -> Packed:
        raise NotImplementedError

    def make_permanent(self) -> None:
        members, self.is_temporary = self.members, False
        if isinstance(members, dict) and len(members) > MAX_LISTED:
            hashed: HashedDict[ValueT] = HashedDict()
            for piece in self.pieces():
                for member, value in piece.items():
                    hashed.set(member, value)
            self._members = hashed

    # ------------------------------------------------------------------ for its database

    @property
    def is_hashed(self) -> bool:
        return isinstance(self._members, HashedDict)

    def _part(self, members: object, *, is_hashed: bool) -> object:
        return self.tag, members, is_hashed

    def as_part(self) -> object:
        return self._part(self._members, is_hashed=False)

    def adopt(self, part: Any) -> None:  # noqa: ANN401 - as it was decoded
        self._members = part[1]

    def _fill(self, copy: Keyed[ValueT]) -> None:
        assert self._selection is None
        copy.packed, copy.is_temporary = self.packed, self.is_temporary
        copy._members = self._members.copy()
        copy.content_bytes = self.content_bytes

    def begin_recording(self) -> None:
        members = self._members
        self._old_values = Keyed()
        if not isinstance(members, HashedDict):
            self._old_listed = members.copy(), self.content_bytes

    def undo(self) -> None:
        old_values, self._old_values = self._old_values, None
        if old_values is None:
            return
        if self._old_listed is not None:
            self.release()
            self._members, self.content_bytes = self._old_listed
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
        members = self._members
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
            self._members = HashedDict()
        for member, value in members.items():
            self.set(member, value)

    def digest_head(self) -> tuple[object, ...]:
        return len(self), self.type_name, self.is_hashed

    def digest_items(self) -> Iterator[object]:
        members = self._members
        return members.items() if isinstance(members, HashedDict) else iter(members.items())

    def _move_members(self, mover: Mover, moved: Callable[[ValueT], ValueT]) -> Iterator[None]:
        self.content_bytes = mover.integer(self.content_bytes)
        members = self._members
        if isinstance(members, HashedDict):
            for _ in members.move(mover, moved):
                yield
        else:
            self._members = moved_dict(members, mover, moved)
            yield

    def free(self, count: int) -> bool:
        members = self._members
        return isinstance(members, HashedDict) and members.free(count)


def _pieces[ValueT](buckets: Iterable[dict[bytes, ValueT]]) -> Iterator[dict[bytes, ValueT]]:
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
