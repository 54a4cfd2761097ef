"""A hash of what the sections of a snapshot hold, equal for equal contents.

The order of keys, and of the members of a large collection, depends on the history of a node, and
so do the boundaries of sections. So each key and each such member is hashed by itself, and the
hashes are added. Where commands can see an order, a part is hashed whole, with its position.
"""

from collections.abc import Iterator, Sequence
from hashlib import blake2b

import msgspec

from quorate.kv.data.values import LastChanges
from quorate.kv.formats.section import decode_section, encode_section

_HASH_BYTES = 16
_ITEMS_PER_STEP = 512
_BYTES_PER_STEP = 1024 * 1024

_encode = msgspec.msgpack.Encoder().encode


class KeyspaceHash:
    """Hashes the sections of one snapshot, from level 2 on."""

    def __init__(self) -> None:
        self._sum = 0
        self._others = blake2b(digest_size=_HASH_BYTES)
        self._last_others = b""
        self._last_key: tuple[int, bytes] | None = None
        self._position = 0  # of the last ordered part in the value of that key
        self._items = 0

    def add(self, section: bytes) -> Iterator[None]:
        """Hashes the next section, a part with each step of the iterator."""
        contents = decode_section(section)
        # Whatever is not a key. Each section of keys repeats the limit and the time.
        others = encode_section(
            msgspec.structs.replace(contents, database=0, items=[], changes=None)
        )
        if others != self._last_others:
            self._others.update(others)
            self._last_others = others
        changes = contents.changes
        if changes is not None and changes != LastChanges():
            places = sorted(changes.of_some.items())
            self._sum += _hash(_encode((contents.database, changes.of_all, places)))
        for item in self._encoded_items(contents.database, contents.items):
            if len(item) > _BYTES_PER_STEP:
                yield from self._add_long(item)
                continue
            self._sum += _hash(item)
            self._items += 1
            if self._items % _ITEMS_PER_STEP == 0:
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
        for start in range(0, len(item), _BYTES_PER_STEP):
            hashed.update(view[start : start + _BYTES_PER_STEP])
            yield
        self._sum += int.from_bytes(hashed.digest())


def _hash(data: bytes) -> int:
    return int.from_bytes(blake2b(data, digest_size=_HASH_BYTES).digest())
