"""Data that is written once and must stay as it is: sessions, and collections of medium size."""

from collections.abc import Iterator

import redis
from benchmarks.harness.collection_data import KINDS, typical_key, typical_member
from benchmarks.harness.session_load import VALUE, SessionLoad
from benchmarks.harness.write_load import TIMEOUT_S, key_of, send_all

from quorate.protocol.addresses import parse_address
from quorate.wire.resp_client import encode_command

KEYS_PER_COLLECTION = 250
SIZES = (50, 200, 600)
"""The members of a collection. The largest size is not packed."""
_KEYS_PER_READ = 2000


def _collections(keys: int) -> Iterator[tuple[str, bytes, int]]:
    """Yields the kind, key and size of each collection."""
    for number in range(keys // KEYS_PER_COLLECTION):
        yield KINDS[number % len(KINDS)], b"collection:%d" % number, SIZES[number % len(SIZES)]


async def store_data(server: str, keys: int) -> None:
    await SessionLoad(server, keys).fill()
    await send_all(server, (encode_command(*typical_key(*each)) for each in _collections(keys)))


def count_changed_keys(server: str, keys: int) -> int:
    """Reads all that `store_data` has written, and counts the keys that differ or are missing."""
    changed = 0
    with redis.Redis(*parse_address(server), socket_timeout=TIMEOUT_S) as client:
        for first in range(0, keys, _KEYS_PER_READ):
            names = [*map(key_of, range(first, min(first + _KEYS_PER_READ, keys)))]
            changed += len(names) - client.mget(names).count(VALUE)
        readers = {
            "list": lambda key: client.lrange(key, 0, -1),
            "hash": client.hkeys,
            "set": client.smembers,
            "zset": lambda key: client.zrange(key, 0, -1),
        }
        for kind, key, size in _collections(keys):
            members = (typical_member(kind, number) for number in range(size))
            changed += sorted(readers[kind](key)) != sorted(members)
    return changed
