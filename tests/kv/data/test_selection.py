"""A command on many members of a packed collection equals its changes, made one by one."""

from random import Random
from zlib import crc32

import pytest
from tests.kv.server import Server

from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.packed import fits
from quorate.kv.data.types.set_value import Set
from quorate.kv.data.types.sorted_value import SortedSet

SHAPES = [(12, [0, 1, 2]), (12, [3] * 20 + [247, 248, 256]), (508, [4, 5]), (512, [9, 255, 900])]
"""The most members of a collection, and the lengths of its strings."""


def stored(value):
    if value.is_temporary and fits(len(value), value.content_bytes):
        packed = value.pack()
        return packed.data, packed.count, packed.has_long
    value.make_permanent()
    return value.digest_head(), [*value.digest_items()]


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, *[pytest.param(n, marks=pytest.mark.soak) for n in (1, 2, 3)]])
@pytest.mark.parametrize(("size", "lengths"), SHAPES)
@pytest.mark.parametrize("kind", [Hash, Set, SortedSet])
def test_selecting_members_changes_no_result(kind, size, lengths, seed):
    random = Random(seed)

    def string():
        return random.randbytes(random.choice(lengths))

    def draw():
        score = random.choice([0.0, -0.0, float("inf"), random.uniform(-9, 9)])
        return {Hash: string(), Set: True, SortedSet: score}[kind]

    first = kind(kind().pack())
    while len(first) < size and fits(0, first.content_bytes + 2 * max(lengths)):
        first.set(string(), draw())
    packed = first.pack()
    for _ in range(60):
        selected, plain = kind(packed), kind(packed)
        known = [*plain.names(), b""]
        pool = random.choices(known, k=6) + [string() for _ in range(random.randrange(12))]
        names, removes = random.choices(pool, k=random.randint(5, 14)), random.random() < 0.5
        selected.select(names)
        for name in names:
            assert selected.get(name) == plain.get(name)
            if removes:
                assert selected.pop(name) == plain.pop(name)
            elif random.random() < 0.9:
                value = draw()
                assert selected.set(name, value) == plain.set(name, value)
            assert (selected.size, selected.use_steps()) == (plain.size, plain.use_steps())
        if random.random() < 0.1:
            assert selected.names() == plain.names()
        assert stored(selected) == stored(plain)
        if plain.is_temporary:
            packed = plain.pack()


@pytest.mark.parametrize("count", [1, 10, 500])
def test_packed_hash_has_the_pages_of_an_unpacked_one(count):
    assert crc32(b"plumless") == crc32(b"buckeroo")
    servers = Server(8), Server()
    for server in servers:
        server.write("HSET", "key", "plumless", 1, "buckeroo", 2, *range(400))
    for cursor in (0, crc32(b"plumless"), 2**32 - 10**8, 2**32, 2**64 - 1):
        unpacked, packed = (each.read("HSCAN", "key", cursor, "COUNT", count) for each in servers)
        assert packed == unpacked
