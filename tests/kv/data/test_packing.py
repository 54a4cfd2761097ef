"""The forms in which a database stores values, and the conversions between them."""

import gc
import sys
import tracemalloc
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
from quorate.kv.formats.section import KeyspaceHash, decode_section, packed_in
from quorate.kv.reads import is_too_long
from quorate.protocol.replies import OK, ErrorReply

LENGTHS = {"short": [0, 1, 9], "mixed": [3] * 20 + [247, 248, 255, 256, 600], "long": [200, 3_000]}
SIZES = [3, 40, 140, 600, 460, 300, 240, 530, 0]
"""A collection grows and shrinks through these sizes, which lie on both sides of each threshold."""


@pytest.mark.parametrize("stored", [Hash().pack(), unpacked_form(Hash(), 8), Expiring(b"value", 1)])
def test_stored_form_is_small_and_ignored_by_the_garbage_collector(stored):
    assert not gc.is_tracked(stored)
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


class ExpiringHashModel(HashModel):
    """At times, one field has a deadline."""

    expiring = None

    def grow(self, count):
        return self.change_deadline() or super().grow(count)

    def shrink(self, count):
        return self.change_deadline() or super().shrink(count)

    def change_deadline(self):
        if not self.members or self.random.random() < 0.85:
            return None
        field, self.expiring = self.expiring, None
        if field in self.members:
            return ("HSET", "key", field, self.members[field]), 0
        self.expiring = self.random.choice([*self.members])
        return ("HEXPIRE", "key", 600, "FIELDS", 1, self.expiring), [1]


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


RUN_CALLS = """
local at = 1
while at < #ARGV do
  redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))
  at = at + ARGV[at] + 1
end
"""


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
@pytest.mark.parametrize(
    "kind", [HashModel, ExpiringHashModel, SetModel, SortedSetModel, ListModel]
)
@pytest.mark.parametrize(
    "upgrades",
    [
        {3: 11},
        {140: 9, 460: 10, 240: 11},
        pytest.param({600: 9}, marks=pytest.mark.soak),
        pytest.param({240: 10}, marks=pytest.mark.soak),
    ],
    ids=str,
)
def test_collection_is_like_its_model_in_every_representation(kind, lengths, upgrades):
    """The second server is restored, defragmented and rolled back, and must stay equal."""
    random = Random(f"{kind.__name__} {lengths} {upgrades}")
    model, server = kind(random, LENGTHS[lengths]), Server(8)
    server.configure("maxmemory", 20_000_000)
    other = server.restart()
    for size in SIZES:
        server.level = other.level = upgrades.get(size, server.level)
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
                words = [word for call in calls for word in (len(call), *call)]
                assert other.write("EVAL", RUN_CALLS, 0, *words).code == "OOM"
                server.write("EVAL", RUN_CALLS, 0, len(calls[-1]), *calls[-1])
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
    [(1, 1, False, b"\2a"), (1, 0, False, b""), (5, 1, False, b"\1a"), (1, 9, True, b"\1a"), (1,)],
)
def test_malformed_packed_part_is_rejected(header):
    section = msgspec.msgpack.encode((100, 0, 0, [(b"key", (-3, *header), 0)]))
    with pytest.raises(MalformedError):
        Server().restored([section])


# ---------------------------------------------------------------------- when values are packed


def is_packed(server):
    items = [
        item for section in server.machine.snapshot() for item in decode_section(section).items
    ]
    return packed_in(items[0][1]) is not None


@pytest.mark.parametrize(("level", "eighths"), [(9, 4), (10, 7)])
@pytest.mark.parametrize(("most", "length"), [(MAX_PACKED_MEMBERS, 3), (32, 1024)])
@pytest.mark.parametrize(("add", "pop"), [("RPUSH", "LPOP"), ("SADD", "SPOP")])
def test_collection_near_a_limit_is_not_converted_back_and_forth(
    level, eighths, most, length, add, pop
):
    server, members = Server(level), [b"%0*d" % (length, number) for number in range(most + 1)]

    def is_packed_after(name, *arguments):
        server.write(name, "key", *arguments)
        return is_packed(server)

    assert is_packed_after(add, *members[1:])
    assert not is_packed_after(add, members[0])
    assert not is_packed_after(pop, most - most // 8 * eighths)
    assert is_packed_after(pop)


@pytest.mark.long
@pytest.mark.parametrize(("fields", "writes"), [(32, 0), (33, 33), (250, 250)])
def test_hash_is_packed_only_long_after_a_command_has_removed_its_last_deadline(fields, writes):
    server = Server(10)
    server.write("HSET", "key", *range(2 * fields))
    server.write("HEXPIRE", "key", 600, "FIELDS", 1, 0)
    server.write("HSET", "key", 0, 1)
    server = server.restart()
    for _ in range(writes):
        assert not is_packed(server)
        server.write("HINCRBY", "key", 2, 1)
    assert is_packed(server)


def test_hash_is_packed_when_its_last_deadline_passes():
    server = Server(10)
    server.write("HSET", "key", *range(500))
    server.write("HPEXPIRE", "key", 5, "FIELDS", 1, 0)
    server.now_ms += 5
    server.enter()
    assert is_packed(server)


def test_upgrade_counts_existing_lists_as_compact():
    server = Server(9)
    server.configure("maxmemory", 20_000_000)
    server.write("RPUSH", "key", *range(1_000_000, 1_001_000))
    assert server.read("MEMORY", "USAGE", "key") == 63_623
    server.level = 10
    server.enter()
    assert server.read("MEMORY", "USAGE", "key") == 9_623
    assert server.restart().machine.digest() == server.machine.digest()


@pytest.mark.long
def test_no_command_unpacks_more_of_a_list_than_memory_allows():
    server = Server()
    server.configure("maxmemory", 4_000_000)
    for _ in range(8):
        server.write("RPUSH", "key", *[b"ab", b"cd"] * 25_000)
    tracemalloc.start()
    try:
        for call in [("LPOP", "key", 400_000), ("SORT", "key", "ALPHA", "STORE", "other")]:
            assert is_too_long(server.write(*call))
        assert server.write("LTRIM", "key", 0, 149_999) == OK
        assert server.write("LREM", "key", 0, "ab") == 75_000
        assert tracemalloc.get_traced_memory()[1] < 3_000_000
    finally:
        tracemalloc.stop()
    assert server.read("LRANGE", "key", 0, -1) == [b"cd"] * 75_000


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
