"""The forms in which a database stores values, and the conversions between them."""

import gc
import sys
from random import Random

import msgspec
import pytest
from tests.kv.server import Server

from quorate.defragmentation import Mover
from quorate.kv.data.packing import Expiring, collection_of, unpacked_form
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.packed import MAX_PACKED_BYTES, MAX_PACKED_MEMBERS, is_valid
from quorate.kv.data.types.set_value import Set
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.errors import MalformedError
from quorate.kv.formats.section import KeyspaceHash
from quorate.protocol.replies import ErrorReply

LENGTHS = {"short": [0, 1, 9], "mixed": [3] * 20 + [247, 248, 255, 256, 600], "long": [200, 3_000]}
SIZES = [3, 40, 140, 600, 300, 240, 530, 0]
"""A collection grows and shrinks through these sizes, which lie on both sides of each threshold."""


@pytest.mark.parametrize("stored", [Hash().pack(), unpacked_form(Hash()), Expiring(b"value", 1)])
def test_stored_form_is_small_and_ignored_by_the_garbage_collector(stored):
    assert not gc.is_tracked(stored)
    assert not gc.is_tracked({b"key": stored}) or sys.version_info >= (3, 14)  # tracks all dicts
    assert sys.getsizeof(stored) <= 48


# ---------------------------------------------------------------------- against simple models


class Model:
    """Draws commands for one key, and predicts their results."""

    def __init__(self, random, lengths):
        self.random, self.lengths = random, lengths
        self.members = {}

    def string(self):
        return self.random.randbytes(self.random.choice(self.lengths))

    def names(self, count, *, known):
        old = [*self.members]
        return [
            self.random.choice(old) if old and self.random.random() < known else self.string()
            for _ in range(count)
        ]

    def shrink(self, count):
        names = self.names(count, known=0.9)
        removed = sum(self.members.pop(name, None) is not None for name in names)
        return (self.removal, "key", *names), removed

    def add(self, count, draw_value):
        before = len(self.members)
        pairs = [(name, draw_value()) for name in self.names(count, known=0.3)]
        self.members.update(pairs)
        return pairs, len(self.members) - before


class HashModel(Model):
    removal = "HDEL"

    def grow(self, count):
        pairs, added = self.add(count, self.string)
        return ("HSET", "key", *[word for pair in pairs for word in pair]), added

    def check(self, read):
        items = read("HGETALL", "key").items
        assert sorted(zip(items[::2], items[1::2], strict=True)) == sorted(self.members.items())
        assert (read("HKEYS", "key"), read("HVALS", "key")) == (items[::2], items[1::2])
        names = self.names(3, known=0.7)
        assert read("HMGET", "key", *names) == [*map(self.members.get, names)]
        assert read("HRANDFIELD", "key") in (self.members or [None])


class SetModel(Model):
    removal = "SREM"

    def grow(self, count):
        pairs, added = self.add(count, lambda: 1)
        return ("SADD", "key", *[name for name, _ in pairs]), added

    def check(self, read):
        assert sorted(read("SMEMBERS", "key").items) == sorted(self.members)
        names = self.names(3, known=0.7)
        assert read("SMISMEMBER", "key", *names) == [name in self.members for name in names]
        assert read("SINTERCARD", 2, "key", "key") == len(self.members)


class SortedSetModel(Model):
    removal = "ZREM"

    def ranked(self):
        return sorted(sorted(self.members), key=self.members.get)

    def score(self):
        return self.random.choice([0.0, 1.0, float("-inf"), self.random.uniform(-9, 9)])

    def grow(self, count):
        pairs, added = self.add(count, self.score)
        return ("ZADD", "key", *[word for pair in pairs for word in pair[::-1]]), added

    def shrink(self, count):
        if self.random.random() < 0.5:
            return super().shrink(count)
        start = self.random.randint(0, len(self.members))
        removed = [self.members.pop(name) for name in self.ranked()[start : start + count]]
        return ("ZREMRANGEBYRANK", "key", start, start + count - 1), len(removed)

    def check(self, read):
        ranked, score = self.ranked(), self.score()
        assert read("ZRANGE", "key", 0, -1) == ranked
        higher = [name for name in ranked if self.members[name] > score]
        assert read("ZRANGEBYSCORE", "key", f"({score}", "inf") == higher
        for name in self.names(3, known=0.7):
            assert read("ZSCORE", "key", name) == self.members.get(name)
            assert read("ZRANK", "key", name) == (ranked.index(name) if name in ranked else None)


class ListModel(Model):
    def __init__(self, random, lengths):
        super().__init__(random, lengths)
        self.members = []

    def grow(self, count):
        new, members = self.names(count, known=0.1), self.members
        if members and self.random.random() < 0.2:
            pivot = self.random.choice(members)
            members.insert(members.index(pivot), new[0])
            return ("LINSERT", "key", "BEFORE", pivot, new[0]), len(members)
        name = self.random.choice(["LPUSH", "RPUSH"])
        self.members = members + new if name == "RPUSH" else new[::-1] + members
        return (name, "key", *new), len(self.members)

    def shrink(self, count):
        members = self.members
        match self.random.randrange(4) if members else 0:
            case 0:
                [name] = self.names(1, known=0.9)
                removed = [members.remove(name) for _ in range(min(count, members.count(name)))]
                return ("LREM", "key", count, name), len(removed)
            case 1:
                self.members = members[count:]
                return ("LPOP", "key", count), members[:count]
            case 2:
                self.members = members[:-count]
                return ("RPOP", "key", count), members[::-1][:count]
            case _:
                members.insert(0, members.pop())
                return ("RPOPLPUSH", "key", "key"), members[0]

    def check(self, read):
        members, start = self.members, self.random.randint(0, len(self.members))
        assert read("LRANGE", "key", 0, -1) == members
        assert read("LRANGE", "key", start, start + 4) == members[start : start + 5]
        [name] = self.names(1, known=0.9)
        positions = [at for at, each in enumerate(members) if each == name]
        assert read("LPOS", "key", name, "RANK", -1, "COUNT", 0) == positions[::-1]


def contents_hash(sections):
    contents = KeyspaceHash()
    for section in sections:
        list(contents.add(section))
    return contents.digest()


def unkept_writes(model):
    """Returns random writes, and leaves the model as it is."""
    members = model.members.copy()
    changes = model.random.choices([model.grow, model.shrink], k=3)
    calls = [change(model.random.choice([1, 300]))[0] for change in changes]
    calls.insert(model.random.randrange(4), ("RENAME", "key", "other"))
    model.members = members
    return calls


@pytest.mark.long
@pytest.mark.parametrize("lengths", LENGTHS)
@pytest.mark.parametrize("kind", [HashModel, SetModel, SortedSetModel, ListModel])
@pytest.mark.parametrize("upgraded_at", [3, 140, 600, 240])
def test_collection_is_like_its_model_in_every_representation(kind, lengths, upgraded_at):
    """The second server is restored, defragmented and rolled back, and must stay equal."""
    random = Random(f"{kind.__name__} {lengths} {upgraded_at}")
    model, server = kind(random, LENGTHS[lengths]), Server(8)
    server.configure("maxmemory", 20_000_000)
    other = server.restart()
    for size in SIZES:
        server.level = other.level = 9 if size == upgraded_at else server.level
        grows = len(model.members) < size
        while len(model.members) < size if grows else len(model.members) > size:
            count = random.choice([1, 1, 2, 9, 90 if len(model.members) > 40 else 3])
            call, expected = model.grow(count) if grows else model.shrink(count)
            server.now_ms = other.now_ms = server.now_ms + random.choice([0, 0, 1])
            before, running = contents_hash(other.machine.snapshot()), server.machine.snapshot()
            assert server.write(*call) == other.write(*call) == expected
            assert server.machine.entry_steps == other.machine.entry_steps
            assert contents_hash(running) == before
            model.check(server.read)
            if random.random() < 0.2:
                other = other.restart()
                list(other.machine.move(Mover()))
                calls = [*unkept_writes(model), ("SETRANGE", "huge", 60_000_000, "x")]
                assert isinstance(other.transact(*calls), ErrorReply)
                server.enter()
                assert other.machine.digest() == server.machine.digest()


@pytest.mark.parametrize("kind", [Hash, Set, SortedSet])
def test_packed_data_does_not_depend_on_whether_a_command_unpacks_it(kind):
    random, packed = Random(1), kind().pack()
    model = Model(random, LENGTHS["mixed"])
    for _ in range(300):
        direct, unpacked = collection_of(packed), collection_of(packed)
        model.members = unpacked.members
        [name], removes = model.names(1, known=0.6), random.random() < 0.4
        value = {Hash: model.string(), Set: True, SortedSet: float(random.randrange(5))}[kind]
        results = [
            (each.pop(name) if removes else each.set(name, value), each.name_bytes, each.size)
            for each in (direct, unpacked)
        ]
        packed = direct.packed
        assert results[0] == results[1]
        assert is_valid(packed)
        assert packed.data == unpacked.pack().data


def test_packed_format_is_fixed():
    fields, elements = Hash(), List()
    fields.set(b"a", b"xy")
    elements.push([b"", b"z" * 257], is_left=False)
    assert fields.pack().data == b"\x43\1\2axy"
    assert elements.pack().data == b"\0\1\0\1" + b"z" * 257


@pytest.mark.parametrize(
    "header",
    [(1, 1, False, b"\2a"), (1, 0, False, b""), (4, 1, False, b"\1a"), (1, 9, True, b"\1a"), (1,)],
)
def test_malformed_packed_part_is_rejected(header):
    section = msgspec.msgpack.encode((100, 0, 0, [(b"key", (-3, *header), 0)]))
    with pytest.raises(MalformedError):
        Server().restored([section])


# ---------------------------------------------------------------------- when values are packed


def test_queue_near_the_limit_is_not_converted_back_and_forth():
    server = Server()

    def is_packed_after(*call):
        server.write(*call)
        return server.read("MEMORY", "USAGE", "queue") < 5 * MAX_PACKED_MEMBERS

    assert is_packed_after("RPUSH", "queue", *["x"] * MAX_PACKED_MEMBERS)
    assert not is_packed_after("RPUSH", "queue", "x")
    assert not is_packed_after("LPOP", "queue", MAX_PACKED_MEMBERS // 2)
    assert is_packed_after("LPOP", "queue")


@pytest.mark.parametrize("length", [MAX_PACKED_BYTES - 3, MAX_PACKED_BYTES - 2, 70_000])
def test_packed_hash_accepts_a_long_value(length):
    server = Server()
    server.write("HSET", "key", "a", "1")
    server.write("HSET", "key", "b", b"x" * length)
    assert server.restart().read("HVALS", "key") == [b"1", b"x" * length]


def test_scan_returns_each_member_once_if_the_set_is_packed_meanwhile():
    server = Server()
    server.write("SADD", "key", *range(600))
    cursor, first = server.read("SSCAN", "key", 0, "COUNT", 300)
    server.write("SREM", "key", *range(100, 600))
    cursor, rest = server.read("SSCAN", "key", cursor, "COUNT", 300)
    assert cursor == b"0"
    assert sorted(number for number in map(int, first + rest) if number < 100) == [*range(100)]


@pytest.mark.long
def test_upgrade_packs_existing_data_gradually_and_unnoticed():
    old, new = Server(8), Server(9)
    for server in (old, new):
        for key in range(60):
            server.write("SADD", key, *range(1 + 10 * key), database=key % 3 * 7)
            server.write("EXPIRE", key, 1_000, database=key % 3 * 7)
    [watch] = old.watch(b"30")
    old.level, entries = 9, 0
    old.enter()
    while old.machine.next_deadline_ms <= old.now_ms:
        old = old.restart() if entries == 2 else old
        old.now_ms += 25
        old.enter()
        entries += 1
    assert entries > 5
    assert old.read("MEMORY", "STATS") == new.read("MEMORY", "STATS")
    assert old.transact(("SCARD", 30), watched=[(0, b"30", *watch)]) == [301]


@pytest.mark.long
def test_abandoned_snapshot_is_freed_gradually():
    server = Server()
    server.write("MSET", *range(30_000))
    running = server.machine.snapshot()
    server.write("DEL", *range(0, 30_000, 2))
    assert not server.machine.free()
    del running
    assert server.machine.free()
