"""The format of one section of a snapshot of a keyspace, from level 2 on."""

from typing import Annotated, Any, Final

import msgspec

from quorate.kv.acl.users import Users
from quorate.kv.data.feeds.feed import Feed
from quorate.kv.data.marks import MarksPart
from quorate.kv.data.reserve import SavedReserve
from quorate.kv.data.settings import ClusterSettings
from quorate.kv.data.types.collection import Collection
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.scripts import Library, Overrun, SavedScript
from quorate.kv.data.types.set_value import Set
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.data.values import LastChanges
from quorate.kv.formats.subscriptions import SavedRows

MORE_OF_STRING: Final = -1
END_OF_STRING: Final = -2
"""Each part of a string is a list of one of these tags and its bytes."""

_Item = tuple[bytes, bytes | dict[bytes, bytes] | list[Any], int]
"""Key, a string or a part of one or of a collection, and deadline or 0. Parts follow each other."""

_KINDS: dict[int, type[Collection]] = {
    List.tag: List,
    Set.tag: Set,
    SortedSet.tag: SortedSet,
    Stream.tag: Stream,
}


class Section(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A part of a snapshot. Each snapshot has at least one.

    Attributes:
        max_value_bytes: the longest value of the keyspace.
        time_ms: the time by which keys expire.
        database: the number of the database that holds the items.
        items: in the order of their hashes.
        changes: when the keys changed; only in the last section of each database.
        users: in a section of their own, if they have ever changed.
        max_memory: in a section of its own, if there is a limit.
        script: a script, a library or an overrun, each in a section of its own.
        settings: the other settings, in a section of their own, if they differ from the defaults.
        subscribers: a part of the table of subscribers, in a section of its own.
        marks: a part of the marks, each in a section of its own behind the settings.
        last_token: in a section of its own, if it is not 0.
        feeds: in a section of their own, before their streams, if there are any.
        reserve: in a section of its own, from level 8 on.
    """

    max_value_bytes: int
    time_ms: int
    database: int
    items: list[_Item]
    changes: LastChanges | None = None
    users: Users | None = None
    max_memory: int = 0
    script: SavedScript | Library | Overrun | None = None
    settings: ClusterSettings | None = None
    subscribers: SavedRows | None = None
    marks: MarksPart | None = None
    last_token: Annotated[int, msgspec.Meta(ge=0)] = 0
    feeds: list[Feed] | None = None
    reserve: SavedReserve | None = None


_decoder = msgspec.msgpack.Decoder(Section)


def kind_of(part: object) -> type[Collection]:
    """Returns the kind of the collection whose first part this is."""
    tag = part[0] if isinstance(part, list) and part else None
    return _KINDS.get(tag, Hash) if isinstance(tag, int) else Hash


def is_string_part(part: object) -> bool:
    """Whether this is a part of a long string; its second element has the bytes."""
    if not isinstance(part, list) or len(part) != 2:
        return False
    return part[0] in (MORE_OF_STRING, END_OF_STRING) and isinstance(part[1], bytes)


def encode_section(section: Section) -> bytes:
    """Encodes a section. Nodes that end at level 7 refuse the field `reserve`, even as None."""
    fields = msgspec.structs.astuple(section)
    return msgspec.msgpack.encode(fields[:-1] if section.reserve is None else fields)


def decode_section(section: bytes) -> Section:
    """Decodes a section that `snapshot.snapshot` has returned."""
    return _decoder.decode(section)
