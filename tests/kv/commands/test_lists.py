"""The commands on lists."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import Comparison, call, keys, protocols
from tests.kv.examples import few_examples
from tests.kv.like_redis.generated.lists import commands, numeric_sorts, pushes
from tests.kv.redis_server import needs_redis
from tests.kv.server import Server

from quorate.kv.commands.lists.basic import LISTS
from quorate.kv.commands.sort import SORTING
from quorate.protocol.replies import NULL_ARRAY, OK

others = call("SET", keys, "5") | call("EXPIREAT", keys, "4000000000")

WRITES = [
    ("LPUSH a x y", 6, "y x 1 2 1 3"),
    ("RPUSHX a x y", 6, "1 2 1 3 x y"),
    ("LPOP a", b"1", "2 1 3"),
    ("RPOP a 2", [b"3", b"1"], "1 2"),
    ("LMPOP 2 b a LEFT COUNT 3", [b"a", [b"1", b"2", b"1"]], "3"),
    ("LMOVE a b LEFT LEFT", b"1", "2 1 3"),
    ("RPOPLPUSH a a", b"3", "3 1 2 1"),
    ("LSET a -2 x", OK, "1 2 x 3"),
    ("LTRIM a 1 -2", OK, "2 1"),
    ("LTRIM a 1 1", OK, "2"),
    ("LINSERT a AFTER 1 x", 5, "1 x 2 1 3"),
    ("LREM a -1 1", 1, "1 2 3"),
    ("LREM a 0 1", 2, "2 3"),
]


def with_list(*elements, **limits):
    server = Server(**limits)
    server.write("RPUSH", "a", *elements)
    return server


@pytest.mark.long
@needs_redis(7, 2)
@few_examples
@given(
    protocols,
    st.lists(pushes, min_size=2, max_size=4),
    st.lists(commands | numeric_sorts | others, min_size=10, max_size=30),
    st.lists(commands, max_size=5),
)
def test_replies_and_data_equal_those_of_redis(redis, protocol, first, calls, transaction):
    both = Comparison(redis, protocol)
    for words in first + calls:
        both.check(*words)
    both.check_transaction(transaction)
    both.check_data()


@needs_redis(7, 2)
def test_definitions_equal_those_of_redis(redis):
    Comparison(redis, 2)
    for name, command in (LISTS.commands | SORTING.commands).items():
        [description] = redis.execute("COMMAND", "INFO", name)
        if description is None and command.level >= 7:
            continue  # Quorate's own, or one of a later Redis
        _, arity, flags, *positions, categories = description[:7]
        assert (command.syntax.arity, [*command.syntax.keys]) == (arity, positions), name
        assert [flag.encode() for flag in command.flags] == flags, name
        assert [f"@{each}".encode() for each in command.categories] == categories, name


@pytest.mark.parametrize(("line", "reply", "after"), WRITES)
def test_a_write_keeps_the_time_to_live_and_is_seen_by_watch(line, reply, after):
    server = with_list(1, 2, 1, 3)
    server.write("EXPIRE", "a", 100)
    watched = [(0, b"a", server.index, True)]
    assert server.write(*line.split()) == reply
    assert server.read("LRANGE", "a", 0, -1) == after.encode().split()
    assert server.read("TTL", "a") == 100
    assert server.transact(watched=watched) == NULL_ARRAY


@pytest.mark.parametrize(
    "line",
    ["LPOP a 0", "LPOP b", "LREM a 0 x", "LINSERT a AFTER x y", "LPUSHX b x", "SORT c STORE b"],
)
def test_watch_does_not_see_a_write_that_changes_nothing(line):
    server = with_list(1)
    watched = [(0, b"a", server.index, True), (0, b"b", server.index, False)]
    server.write(*line.split())
    assert server.transact(watched=watched) == []


@pytest.mark.long
@pytest.mark.parametrize("length", [32, 33, 2000])
@pytest.mark.parametrize("line", [line for line, _, _ in WRITES] + ["SORT a DESC STORE a"])
def test_a_snapshot_has_the_list_as_it_was_when_it_began(line, length):
    server = with_list(*range(length))
    digest, snapshot = server.machine.digest(), server.machine.snapshot()
    server.write(*line.split())
    while server.machine.free():
        pass
    assert server.restored(snapshot).machine.digest() == digest
    assert server.restart().read("MEMORY", "USAGE", "a") == server.read("MEMORY", "USAGE", "a")


def test_a_list_of_one_element_keeps_its_time_to_live_when_it_rotates():
    server = with_list("x")
    server.write("EXPIRE", "a", 100)
    assert server.write("RPOPLPUSH", "a", "a") == b"x"
    assert server.read("TTL", "a") == 100


@pytest.mark.parametrize("line", ["LPUSH a y", "RPUSHX a", "LSET a 0", "LINSERT a AFTER x"])
def test_an_element_that_is_too_long_changes_nothing(line):
    server = with_list("x", max_value_bytes=10)
    assert "maximum allowed size" in server.write(*line.split(), "y" * 11).text
    assert server.read("LRANGE", "a", 0, -1) == [b"x"]


@pytest.mark.long
@pytest.mark.parametrize(("level", "length_mib"), [(6, 17), (7, 33)])
def test_no_element_is_lost_with_a_reply_that_is_too_large(level, length_mib):
    server = with_list(bytes(length_mib * 2**20), level=level)
    lines = ["LINDEX a 0", "LPOP a", "RPOP a 1", "LMPOP 1 a LEFT", "RPOPLPUSH a b", "LRANGE a 0 0"]
    _, *refused = server.transact(*map(str.split, lines))
    assert all("reply exceeds" in reply.text for reply in refused)
    assert server.read("LLEN", "a") == 1


@pytest.mark.long
def test_commands_on_a_list_of_millions_pay_for_what_they_look_at():
    server = with_list("first", *[b"x"] * 2_100_000, "last", level=6)
    near_ends = ["LPOS a last RANK -1", "LPOS a y MAXLEN 99", "LINSERT a AFTER first y"]
    near_ends += ["LREM a 1 y", "LINDEX a -1"]
    replies = server.transact(*map(str.split, near_ends * 100))
    assert replies == [2_100_001, None, 2_100_003, 1, b"last"] * 100

    searches = server.transact(*[("LPOS", "a", "last")] * 1000)
    assert searches[0] == 2_100_001
    assert "too many members" in searches[-1].text
    for line in ("LRANGE a 0 -1", "LPOP a 1000000", "LREM a 0 x", "SORT a ALPHA"):
        assert "too many members" in server.transact(line.split())[0].text
    assert server.read("LLEN", "a") == 2_100_002

    assert server.write("SORT", "a", "BY", "nosort", "DESC", "LIMIT", 0, 1) == [b"last"]
    assert server.write("LTRIM", "a", -2, -1) == OK
    assert server.read("LRANGE", "a", 0, -1) == [b"x", b"last"]


def test_lrem_refuses_the_count_that_has_no_opposite():
    server = with_list("x")
    assert server.write("LREM", "a", -(2**63), "x").text.startswith("value is out of range")
    assert server.write("LREM", "a", 1 - 2**63, "x") == 1
