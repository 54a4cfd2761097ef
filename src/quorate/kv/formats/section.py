"""The format of a keyspace snapshot's sections (since level 2), and a hash of their contents.

Equal data must give equal hashes on all nodes. However, the order of keys, the order of members in
a large collection, and the section boundaries all depend on a node's history. Each key and each
such member is therefore hashed separately, and the hashes are summed. Where the order is visible to
commands, each part is hashed as a whole, together with its position.
"""

from collections.abc import Iterator, Sequence
from hashlib import blake2b
from typing import Annotated, Any, Final

import msgspec

from quorate.kv.acl.users import Users
from quorate.kv.data.feed_definition import Feed
from quorate.kv.data.packing import collection_of
from quorate.kv.data.reserve import SavedReserve
from quorate.kv.data.script_records import Library, Overrun, SavedScript
from quorate.kv.data.settings import ClusterSettings
from quorate.kv.data.types.collection import Collection
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.packed import LAYOUTS, MAX_PACKED_MEMBERS, Packed, is_valid
from quorate.kv.data.types.set_value import Set
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.data.use_counters import CountersPart
from quorate.kv.data.values import LastChanges
from quorate.kv.formats.subscriptions import SavedNames, SavedRows

MORE_OF_STRING: Final = -1
END_OF_STRING: Final = -2
"""Each part of a split string is stored as `[tag, bytes]`, with one of these two tags."""

_PACKED: Final = -3
"""A packed collection is a single part: `[tag, layout, count, has_long, data]`."""

_Item = tuple[bytes, bytes | dict[bytes, bytes] | list[Any], int]
"""A key, its value and its deadline (0 for none).

The value is a whole string, or one part of a string or collection. The parts of a value are stored
in consecutive items.
"""

_KINDS: dict[int, type[Collection]] = {
    List.tag: List,
    Set.tag: Set,
    SortedSet.tag: SortedSet,
    Stream.tag: Stream,
}

_LEVEL_7_FIELDS = 13
_HASH_BYTES = 16
_ITEMS_PER_YIELD = 512
_BYTES_PER_YIELD = 1024 * 1024
_encode = msgspec.msgpack.Encoder().encode


class Section(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A part of a snapshot. Each snapshot has at least one.

    The fields from `users` on have sections of their own, which are left out if they are empty.
    """

    max_value_bytes: int
    time_ms: int
    """The time against which key deadlines are compared."""
    database: int
    items: list[_Item]
    """The items, ordered by key hash."""
    changes: LastChanges | None = None
    """When the keys changed; only in the last section of each database."""
    users: Users | None = None
    """The ACL users, if they were ever changed."""
    max_memory: int = 0
    script: SavedScript | Library | Overrun | None = None
    settings: ClusterSettings | None = None
    """All settings except `max_memory`, if they differ from the defaults."""
    subscribers: SavedRows | None = None
    use_counters: CountersPart | None = None
    """Some of the use counters for eviction. These sections come after the settings."""
    last_token: Annotated[int, msgspec.Meta(ge=0)] = 0
    feeds: list[Feed] | None = None
    """The change feeds. This section comes before the feeds' streams."""
    reserve: SavedReserve | None = None
    """The state of the memory reserve (since level 8)."""
    packing_position: Annotated[int, msgspec.Meta(ge=0)] | None = None
    """See `Keyspace.packing_position` (since level 9)."""
    named_subscribers: SavedNames | None = None
    """Since level 12. These sections come after those with `subscribers`."""


_decoder = msgspec.msgpack.Decoder(Section)


def kind_of(part: object) -> type[Collection]:
    """Returns a collection's class, given its first part."""
    if (packed := packed_in(part)) is not None:
        return type(collection_of(packed))
    tag = part[0] if isinstance(part, list) and part else None
    return _KINDS.get(tag, Hash) if isinstance(tag, int) else Hash


def packed_part(packed: Packed) -> object:
    return _PACKED, LAYOUTS.index(packed.layout), packed.count, packed.has_long, packed.data


def packed_in(part: object) -> Packed | None:
    """Returns the collection in a result of `packed_part`; None for any other kind of part.

    Raises:
        ValueError: the part is malformed.
    """
    if not isinstance(part, list) or not part or part[0] != _PACKED:
        return None
    _, layout, count, has_long, data = part
    if (
        (type(layout), type(count), type(has_long), type(data)) == (int, int, bool, bytes)
        and 0 <= layout < len(LAYOUTS)
        and 0 < count <= MAX_PACKED_MEMBERS
        and is_valid(packed := Packed(LAYOUTS[layout], data, count, has_long=has_long))
    ):
        return packed
    raise ValueError("the packed members do not match their header")


def is_string_part(part: object) -> bool:
    """Whether this is a part of a long string; its second element has the bytes."""
    if not isinstance(part, list) or len(part) != 2:
        return False
    return part[0] in (MORE_OF_STRING, END_OF_STRING) and isinstance(part[1], bytes)


def encode_section(section: Section) -> bytes:
    """Encodes a section.

    The newest fields are omitted if they are unset, so that earlier levels keep their encoding.
    """
    fields = msgspec.structs.astuple(section)
    while fields[-1] is None and len(fields) > _LEVEL_7_FIELDS:
        fields = fields[:-1]
    return msgspec.msgpack.encode(fields)


def decode_section(section: bytes) -> Section:
    return _decoder.decode(section)


class KeyspaceHash:
    """Hashes the sections of one snapshot (since level 2)."""

    def __init__(self) -> None:
        self._sum = 0
        self._others = blake2b(digest_size=_HASH_BYTES)
        self._last_others = b""
        self._last_key: tuple[int, bytes] | None = None
        self._position = 0  # the position of the last ordered part in `_last_key`'s value
        self._items = 0

    def add(self, section: bytes) -> Iterator[None]:
        """Hashes the next section incrementally, as the caller advances the iterator."""
        contents = decode_section(section)
        # Hash everything except the keys. Each section of keys repeats the size limit and the time.
        others = encode_section(
            msgspec.structs.replace(contents, database=0, items=[], changes=None)
        )
        if others != self._last_others:
            self._others.update(others)
            self._last_others = others
        changes = contents.changes
        if changes is not None and changes != LastChanges():
            slots = sorted(changes.of_some.items())
            self._sum += _hash(_encode((contents.database, changes.of_all, slots)))
        for item in self._encoded_items(contents.database, contents.items):
            if len(item) > _BYTES_PER_YIELD:
                yield from self._add_long(item)
                continue
            self._sum += _hash(item)
            self._items += 1
            if self._items % _ITEMS_PER_YIELD == 0:
                yield

    def digest(self) -> bytes:
        """Returns the hash of all sections."""
        return self._others.digest() + self._sum.to_bytes(2 * _HASH_BYTES)

    def _encoded_items(
        self, database: int, items: Sequence[tuple[bytes, object, int]]
    ) -> Iterator[bytes]:
        for key, value, deadline_ms in items:
            if type(value) is bytes:
                yield _encode((database, key, deadline_ms, value))
                continue
            if (database, key) != self._last_key:
                self._last_key, self._position = (database, key), 0
            match value:
                case [dict(members)] | [_, dict(members), True]:  # in the order of their buckets
                    tag = value[0] if len(value) > 1 else 0
                    owner = _hash(_encode((database, key, deadline_ms, tag))).to_bytes(_HASH_BYTES)
                    for member in members.items():
                        yield _encode((owner, member))
                case _:
                    self._position += 1
                    yield _encode((database, key, deadline_ms, self._position, value))

    def _add_long(self, item: bytes) -> Iterator[None]:
        hashed, view = blake2b(digest_size=_HASH_BYTES), memoryview(item)
        for start in range(0, len(item), _BYTES_PER_YIELD):
            hashed.update(view[start : start + _BYTES_PER_YIELD])
            yield
        self._sum += int.from_bytes(hashed.digest())


def _hash(data: bytes) -> int:
    return int.from_bytes(blake2b(data, digest_size=_HASH_BYTES).digest())
