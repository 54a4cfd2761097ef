"""Commands on strings, bits and keys with large operands: work, memory and pause points."""

import random
import tracemalloc
from functools import partial

import pytest
from tests.kv.comparison import Comparison, flat
from tests.kv.redis_server import needs_redis
from tests.kv.server import Server
from tests.support.slice_timers import run_in_slices

from quorate.kv.catalogue import COMMANDS
from quorate.kv.formats.entries import SetMaxMemory
from quorate.kv.work import TOO_MUCH_WORK
from quorate.protocol.replies import ErrorReply

MIB = 1024 * 1024
KEYS = [b"k%d" % number for number in range(12_000)]
PLACES = flat([(10 + number / 5_000, 50, number) for number in range(2_500)])
EVERYWHERE = ("FROMLONLAT", 10.2, 50, "BYRADIUS", 500, "km")


def execute(server, *words):
    return (server.write if COMMANDS[words[0].encode()].is_write else server.read)(*words)


@pytest.fixture(scope="module")
def sections():
    """The snapshot of a server with a large value of each kind."""
    server, generator = Server(), random.Random(1)
    server.write("SET", "long", generator.randbytes(7 * MIB))
    server.write("SET", "zeros", bytes(13 * MIB))
    server.write("MSET", "x", generator.randbytes(4_000), "y", generator.randbytes(4_000))
    server.write("MSET", *flat(list(zip(KEYS, range(len(KEYS), 0, -1), strict=True))))
    server.write("RPUSH", "list", *range(len(KEYS)))
    server.write("PFADD", "counted", *range(3_000))
    server.write("GEOADD", "places", *PLACES)
    return list(server.machine.snapshot())


LONG_COMMANDS = [
    ("BITCOUNT", "long"),
    ("BITPOS", "zeros", 1),
    ("BITOP", "XOR", "new", "long", "x"),
    ("BITFIELD", "new", *["INCRBY", "u8", 3, 1] * 2_000),
    ("SETBIT", "new", 8 * 13 * MIB, 1),
    ("SETRANGE", "new", 13 * MIB, "a"),
    ("COPY", "zeros", "new"),
    ("LCS", "x", "y"),
    ("MGET", *KEYS, *KEYS),
    ("EXISTS", *KEYS, *KEYS),
    ("DEL", *KEYS),
    ("MSET", *KEYS, *KEYS),
    ("KEYS", "*[0-9]*"),
    ("SORT", "list", "BY", "k*", "GET", "k*", "STORE", "new"),
    ("PFADD", "counted", bytes(MIB // 2)),
    ("PFCOUNT", *["counted"] * 150),
    ("GEOADD", "new", *PLACES),
    ("GEOSEARCH", "places", *EVERYWHERE, "DESC", "COUNT", 5, "WITHCOORD"),
]


@pytest.mark.long
@pytest.mark.parametrize("words", LONG_COMMANDS, ids=lambda words: words[0])
def test_long_work_is_counted_first_and_done_in_slices(sections, words):
    server, other = Server().restored(sections), Server().restored(sections)
    server.configure("max-work-ms", 10)
    before = server.read("DBSIZE"), server.read("MEMORY", "USAGE", "counted")
    assert TOO_MUCH_WORK in execute(server, *words).text
    assert (server.read("DBSIZE"), server.read("MEMORY", "USAGE", "counted")) == before
    server.configure("max-work-ms", 2_000)
    reply, pauses = run_in_slices(lambda: execute(server, *words))
    assert not isinstance(reply, ErrorReply)
    assert pauses >= 5
    assert reply == execute(other, *words)


@pytest.mark.long
@pytest.mark.parametrize(
    "words",
    [
        ("SET", "new", bytes(2 * MIB)),
        ("SET", "new", bytes(2 * MIB), "GET"),
        ("SETEX", "new", 9, bytes(2 * MIB)),
        ("MSET", "short", 1, "new", bytes(2 * MIB)),
        ("MSET", *["long", 1] * 9, "new", bytes(4 * MIB)),
        ("APPEND", "new", bytes(2 * MIB)),
        ("SETRANGE", "new", 2 * MIB, "a"),
        ("SETBIT", "new", 16 * MIB, 1),
        ("BITFIELD", "new", "SET", "u8", 0, 1, "SET", "u8", 16 * MIB, 1),
        ("BITOP", "NOT", "new", "long"),
        ("COPY", "long", "new"),
        ("SORT", "list", "ALPHA", "GET", "lo*", "STORE", "new"),
    ],
    ids=lambda words: words[0],
)
def test_growth_is_refused_before_anything_changes(words):
    server = Server()
    server.write("SET", "long", bytes(2 * MIB))
    server.write("RPUSH", "list", "ng")
    server.apply(SetMaxMemory("", 2 * MIB + 10_000))
    assert server.write(*words).code == "OOM"
    assert server.read("DBSIZE") == 2
    replacing = ["long" if word == "new" else word for word in words]
    if words[0] in {"SET", "SETEX", "SETBIT", "SETRANGE", "BITFIELD", "BITOP", "SORT"}:
        assert not isinstance(server.write(*replacing), ErrorReply)


def peak_bytes(server, *words):
    tracemalloc.start()
    try:
        execute(server, *words)
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.long
@pytest.mark.parametrize("level", [6, 7])
def test_temporary_memory_is_bounded_by_the_operands(level):
    """`BITOP` filled up each of 365 short strings to the length of one of 3 MB."""
    server, days = Server(level), [f"day:{day}" for day in range(365)]
    server.write("MSET", *flat([(day, "\x01") for day in days]))
    server.write("SETRANGE", "day:1", MIB, "1")
    server.write("HSET", "packed", *range(64))
    server.write("PFADD", "counted", 1)
    server.write("RPUSH", "list", *[1] * 100)
    for words in (
        ("BITOP", "OR", "year", *days),
        ("MGET", *["packed"] * 3_000),
        ("PFCOUNT", *["counted"] * 300),
        ("SORT", "list", "GET", "day:*"),
        ("SORT", "list", "BY", "day:*", "ALPHA"),
    ):
        assert peak_bytes(server, *words) < 3 * MIB, words[0]
    assert server.read("BITCOUNT", "year") == 4
    for words in (("INCR", "day:1"), ("INCRBYFLOAT", "day:1", 1), ("LCS", "day:1", "none")):
        assert peak_bytes(server, *words) < MIB // 4, words[0]


@pytest.mark.parametrize(("store", "error"), [((), "reply exceeds"), (("STORE", "new"), "memory")])
def test_results_of_many_patterns_are_bounded_before_they_are_made(store, error):
    """4.5 million short results took 300 MB under a limit of 20."""
    server = Server()
    server.apply(SetMaxMemory("", 20 * MIB))
    server.write("RPUSH", "list", *range(1_000))
    words = ("SORT", "list", *["GET", "#"] * 1_200, *store)
    assert peak_bytes(server, *words) < MIB
    assert error in server.write(*words).text


@pytest.mark.long
def test_copy_of_a_whole_string_for_undo_pauses():
    pauses = []
    for count in (2, 3):  # with the third, the overwritten parts outgrow the string
        server = Server()
        server.write("SETRANGE", "k", 5 * MIB, "x")
        calls = [("SETRANGE", "k", 0, bytes(2 * MIB))] * count
        pauses.append(run_in_slices(partial(server.transact, *calls))[1])
    assert pauses[1] >= pauses[0] + 4  # one for the command, three for the parts of the copy


def test_a_bit_in_a_long_string_costs_little():
    server = Server()
    server.write("SET", "long", bytes(8 * MIB))
    server.configure("max-work-ms", 10)
    assert server.transact(*[("SETBIT", "long", bit, 1) for bit in range(500)]) == [0] * 500
    assert server.read("BITPOS", "long", 0) == 500


def test_first_changes_of_many_strings_pause_although_they_cost_little():
    """Each copies its string. A transaction made 200 copies of 2 MB between two pauses."""
    server = Server()
    for key in range(20):
        server.write("SET", key, bytes(100_000))
    calls = [("SETBIT", key, 1, 1) for key in range(20)]
    assert run_in_slices(lambda: server.transact(*calls))[1] >= 40


def test_repeated_options_are_searched_in_slices():
    words = [b"SET", b"k", b"v", *[b"NX"] * 20_000]
    assert run_in_slices(lambda: COMMANDS[b"SET"].used_keys(words))[1] >= 5


def test_the_undo_of_bitfield_restores_length_and_bytes():
    server = Server()
    server.write("APPEND", "k", "abc")
    server.configure("max-work-ms", 10)
    operations = flat([("INCRBY", "u8", f"#{number % 400}", 1) for number in range(600)])
    reply = server.transact(("BITFIELD", "k", *operations), ("SETRANGE", "k", 20 * MIB, "a"))
    assert reply.code == "EXECABORT"
    assert server.read("GET", "k") == b"abc"


def test_lcs_takes_what_redis_takes():
    server = Server()
    server.write("MSET", "long", "ab" * 20_000, "short", "b" * 100)
    assert server.read("LCS", "long", "short") == server.read("LCS", "short", "long") == b"b" * 100
    assert "product of both lengths" in server.read("LCS", "long", "long").text


@pytest.mark.long
def test_bit_commands_take_the_largest_string():
    server, last = Server(), 8 * 64 * MIB - 1
    assert server.write("SETBIT", "a", last, 1) == 0
    assert server.read("BITPOS", "a", 1) == last
    assert server.write("BITOP", "NOT", "b", "a") == 64 * MIB
    assert server.write("BITOP", "OR", "b", "a", "b") == 64 * MIB
    assert server.read("BITCOUNT", "b") == last + 1


@needs_redis()
def test_bits_around_the_ends_of_parts_as_in_redis(redis):
    comparison, generator, part = Comparison(redis, 2), random.Random(2), 64 * 1024
    lengths = (0, 1, part - 1, part, part + 1, 2 * part, 2 * part + 9)
    keys = [f"k{length}" for length in lengths]
    for key, length in zip(keys, lengths, strict=True):
        comparison.check("SET", key, generator.randbytes(length))
    for _ in range(40):
        operation = generator.choice(["AND", "OR", "XOR", "NOT"])
        count = 1 if operation == "NOT" else generator.randint(1, 4)
        comparison.check("BITOP", operation, "new", *generator.choices([*keys, "none"], k=count))
        comparison.check("GET", "new")
    for filling, other in ((b"\0", 1), (b"\xff", 0)):
        for bit in (8 * part - 1, 8 * part, 16 * part + 3):
            comparison.check("SET", "k", filling * 3 * part)
            comparison.check("SETBIT", "k", bit, other)
            for start, end in ((0, -1), (3, bit - 1), (5, bit), (bit, -2), (bit + 1, -1)):
                comparison.check("BITCOUNT", "k", start, end, "BIT")
                comparison.check("BITPOS", "k", other, start, end, "BIT")


@pytest.mark.parametrize("length", [MIB + 1, 3 * MIB])
@pytest.mark.parametrize("has_expired", [False, True])
@pytest.mark.long
def test_a_snapshot_has_a_long_string_in_parts_and_as_it_was(length, has_expired):
    """One section with a copy of a string that filled `maxmemory` ended a small node."""
    server = Server()
    server.apply(SetMaxMemory("", 100 * MIB))
    server.write("SETRANGE", "k", length - 1, "x")
    server.write("PEXPIRE", "k", 1000)
    for number in range(300 * has_expired):  # these are freed first, so that `k` stays
        server.write("SET", number, "v", "PX", 500)
    server.now_ms += 2000 * has_expired
    server.enter()
    digest, snapshot, sections = server.machine.digest(), server.machine.snapshot(), []
    for section in snapshot:
        sections.append(section)
        server.write("SETRANGE", "k", length - 1, len(sections) % 10)
    assert max(map(len, sections)) < 1.1 * MIB
    assert sum(map(len, sections)) > length
    assert server.restored(sections).machine.digest() == digest


def test_a_snapshot_of_level_6_has_a_long_string_whole():
    server = Server(level=6)
    server.write("SETRANGE", "k", 2 * MIB, "x")
    assert max(map(len, server.machine.snapshot())) > 2 * MIB
