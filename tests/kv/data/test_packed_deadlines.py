"""Packed hashes with expiring fields (level 11), against the unpacked ones of level 10."""

from random import Random

import msgspec
import pytest
from tests.kv.server import Server

from quorate.defragmentation import Mover
from quorate.kv.data.packing import field_deadline_of
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.errors import MalformedError
from quorate.protocol.replies import ErrorReply


def draw_write(random, size):
    names = random.sample(range(size), min(size, random.choice([1, 1, 2, 6, size // 2 + 1])))
    fields = ("FIELDS", len(names), *names)
    pairs = [
        word for name in names for word in (name, random.randrange(10 ** random.randint(1, 4)))
    ]
    ttl_ms = random.choice([1, 3, 20, 100, 10**6])
    return random.choice(
        [
            ("HSET", "key", *pairs),
            ("HSET", "key", *pairs),
            ("HSETEX", "key", "PX", ttl_ms, "FIELDS", len(names), *pairs),
            ("HSETEX", "key", "KEEPTTL", "FIELDS", len(names), *pairs),
            ("HPEXPIRE", "key", ttl_ms, *fields),
            ("HPEXPIRE", "key", ttl_ms, "GT", *fields),
            ("HGETEX", "key", "PX", ttl_ms, *fields),
            ("HPERSIST", "key", *fields),
            ("HINCRBY", "key", names[0], 1),
            ("HDEL", "key", *names[:6]),
            ("PEXPIRE", "key", 10 * ttl_ms),
            ("COPY", "key", "copy", "REPLACE"),
        ]
    )


def seen(server, key):
    items = server.read("HGETALL", key).items
    names = sorted(items[::2])
    assert sorted(server.read("HKEYS", key)) == names
    assert sorted(server.read("HSCAN", key, 0, "COUNT", 1000, "NOVALUES")[1]) == names
    return (
        sorted(zip(items[::2], items[1::2], strict=True)),
        server.read("HPTTL", key, "FIELDS", len(names) + 1, "none", *names),
        [server.read(command, key) for command in ("HLEN", "EXISTS", "PTTL")],
    )


@pytest.mark.long
@pytest.mark.parametrize(
    "size", [2, *(pytest.param(size, marks=pytest.mark.long) for size in (8, 60, 700))]
)
def test_packing_changes_no_reply(size):
    random, old, new = Random(size), Server(10), Server(11)
    restarted = new.restart()
    for _ in range(150):
        call, passed_ms = draw_write(random, size), random.choice([0, 0, 1, 10])
        for server in (old, new, restarted):
            server.now_ms += passed_ms
        assert old.write(*call) == new.write(*call) == restarted.write(*call)
        assert [seen(old, key) for key in ("key", "copy")] == [seen(new, "key"), seen(new, "copy")]
        assert restarted.machine.digest() == new.machine.digest()
        if random.random() < 0.2:
            restarted = restarted.restart()
            list(restarted.machine.move(Mover()))


def test_rollback_restores_the_deadlines():
    server = Server()
    server.configure("maxmemory", 20_000_000)
    server.write("HSETEX", "key", "PX", 5, "FIELDS", 2, "a", 1, "b", 2)
    calls = ("HPERSIST", "key", "FIELDS", 1, "a"), ("RENAME", "key", "other")
    assert isinstance(server.transact(*calls, ("SETRANGE", "huge", 60_000_000, "x")), ErrorReply)
    server.now_ms += 5
    server.enter()
    assert server.read("DBSIZE") == 0


@pytest.mark.long
def test_expired_fields_are_invisible_before_they_are_freed():
    server = Server()
    for key in range(1500):
        server.write("HSETEX", key, "PX", 5, "FIELDS", 1, "gone", 1)
        if key % 3:
            server.write("HSET", key, "kept", 2)
        if key % 3 == 2:
            server.write("PEXPIRE", key, 5)
    server.now_ms += 5
    for _ in range(2):
        server.enter()
        found = [server.read("HGETALL", key).items for key in range(1500)]
        assert found == [[], [b"kept", b"2"], []] * 500
        assert server.read("EXISTS", *range(1500)) == 500


def test_a_repeated_field_is_not_copied_each_time():
    server = Server()
    server.write("HSETEX", "key", "EX", 600, "FIELDS", 1, "a", bytes(8000))
    values = server.read("HMGET", "key", *["a"] * 200)
    assert len(set(map(id, values))) == 1


def test_a_deadline_takes_eight_bytes():
    server = Server()
    server.write("HSET", "key", *range(200))
    before = server.read("MEMORY", "USAGE", "key")
    server.write("HEXPIRE", "key", 600, "FIELDS", 1, 0)
    assert server.read("MEMORY", "USAGE", "key") == before + 8 * 101
    server.write("HSET", "key", 0, 1)
    assert server.read("MEMORY", "USAGE", "key") == before


def test_format_is_fixed():
    fields = Hash()
    fields.set(b"a", b"xy")
    fields.set_deadline(b"a", 0x0102)
    assert fields.pack().data == b"\x43\1\2axy" + 2 * b"\2\1\0\0\0\0\0\0"
    assert field_deadline_of(fields.pack()) == 0x0102


@pytest.mark.parametrize("times", [b"", bytes(16), b"\2" + bytes(7) + b"\3" + bytes(7)])
def test_malformed_deadlines_are_rejected(times):
    part = (-3, 4, 1, False, b"\x43\1\2axy" + times)
    with pytest.raises(MalformedError):
        Server().restored([msgspec.msgpack.encode((100, 0, 0, [(b"key", part, 0)]))])
