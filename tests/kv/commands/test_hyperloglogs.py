import random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.comparison import Comparison, protocols
from tests.kv.examples import few_examples
from tests.kv.like_redis.generated.hyperloglogs import commands
from tests.kv.redis_server import needs_redis
from tests.kv.server import Server

from quorate.kv.commands.strings.hyperloglog_estimate import REGISTERS, register_and_rank, union
from quorate.kv.commands.strings.hyperloglog_format import (
    DENSE_BYTES,
    EMPTY,
    decode,
    encode,
    is_dense,
    raise_rank,
)
from quorate.protocol.replies import OK, ErrorReply

HEADER = EMPTY[:16]


def dense(registers):
    return encode(registers, EMPTY, may_be_sparse=False)


def test_counts_and_merges():
    server = Server()
    assert [server.write("PFADD", "a"), server.write("PFADD", "a")] == [1, 0]
    assert server.read("PFCOUNT", "a") == server.read("PFCOUNT", "b") == 0
    assert [server.write("PFADD", "a", *"xyz"), server.write("PFADD", "a", "x")] == [1, 0]
    server.write("PFADD", "b", *"wx")
    assert server.write("PFMERGE", "c", "a", "b", "missing") == OK
    assert server.read("PFCOUNT", "c") == server.read("PFCOUNT", "a", "b") == 4


@pytest.mark.long
def test_one_command_adds_100_000_elements():
    server = Server()
    assert server.write("PFADD", "a", *range(100_000)) == 1
    assert server.read("PFCOUNT", "a") == pytest.approx(100_000, rel=0.01)


@pytest.mark.parametrize("count", [3, 2000])
def test_counting_and_known_elements_change_nothing(count):
    server = Server()
    server.write("PFADD", "a", *range(count))
    watched, string = [(0, b"a", server.index, True)], server.read("GET", "a")
    server.transact(["PFCOUNT", "a"], ["PFADD", "a", 1])
    assert server.transact(["GET", "a"], watched=watched) == [string]


@pytest.mark.parametrize("count", [3, 2000])
def test_writes_keep_the_time_to_live_and_a_running_snapshot(count):
    server = Server()
    server.write("PFADD", "a", *range(count))
    server.write("PFADD", "a", *"abc")
    server.write("PEXPIRE", "a", 500)
    string, sections = server.read("GET", "a"), server.machine.snapshot()
    assert server.write("PFADD", "a", *"xyz") == 1
    server.write("PFMERGE", "a")
    assert server.read("PTTL", "a") == 500
    assert server.restored(sections).read("GET", "a") == string


@pytest.mark.long
def test_limits():
    server = Server(6, max_value_bytes=5000)
    assert "exceeds" in server.write("PFADD", "a", *range(2000)).text
    assert "too many" in server.write("PFADD", "a", bytes(10_000_000)).text
    assert server.read("EXISTS", "a") == 0
    server.write("PFADD", "a")
    assert "too many" in server.read("PFCOUNT", *"a" * 5000).text


@pytest.mark.parametrize("rank", [50, 51, 63])
def test_full_registers_give_the_largest_integer(rank):
    server = Server()
    server.write("SET", "a", dense(bytes([rank]) * REGISTERS))
    assert server.read("PFCOUNT", "a") == 2**63 - 1


def test_union_takes_the_highest_of_any_two_ranks():
    one = bytes(range(64)) * 256
    other = bytes(sorted(one))
    assert union([one, other]) == bytes(map(max, one, other, strict=False))


@pytest.mark.long
@given(st.lists(st.tuples(st.integers(-6, 6) | st.integers(), st.sampled_from([1, 2, 32, 33, 51]))))
def test_strings_behave_as_an_array_of_registers(changes):
    string, twin = bytearray(EMPTY), bytearray(REGISTERS)
    for number, rank in changes:
        register = number % REGISTERS
        assert raise_rank(string, register, rank) == (rank > twin[register])
        twin[register] = max(rank, twin[register])
    assert decode(string) == twin == decode(encode(bytes(twin), EMPTY, may_be_sparse=True))
    assert is_dense(string) == (max(twin) > 32)


@pytest.mark.long
@given(
    st.binary(), st.sampled_from([["PFADD", "a", *range(9)], ["PFMERGE", "a"], ["PFCOUNT", "a"]])
)
def test_any_string_is_accepted_or_left_unchanged(body, words):
    server = Server()
    server.write("SET", "a", HEADER + body)
    if isinstance(reply := server.write(*words), ErrorReply):
        assert reply.code == "INVALIDOBJ"
        assert server.read("GET", "a") == HEADER + body


@pytest.mark.long
@needs_redis(7, 2)
class TestLikeRedis:
    @pytest.mark.long
    @few_examples
    @given(protocol=protocols, calls=st.lists(commands, min_size=3, max_size=10))
    def test_generated_commands(self, redis, protocol, calls):
        both = Comparison(redis, protocol)
        for words in calls:
            both.check(*words)
        both.check_data()

    def test_strings_are_equal_while_they_grow(self, redis):
        both, draw = Comparison(redis, 2), random.Random(1)
        for count in [100] * 16 + [1] * 150 + [10_000] * 2:
            both.check("PFADD", "a", *[draw.randbytes(draw.randrange(2, 40)) for _ in range(count)])
            both.check("GET", "a")
            both.check("PFMERGE", "b", "a")
            both.check("GET", "b")
            both.check("PFCOUNT", "a", "b")

    def test_runs_are_split_and_joined(self, redis):
        both = Comparison(redis, 2)
        close = [n for n in range(100_000) if register_and_rank(b"%d" % n)[0] < 100]
        for element in sorted(close, key=lambda n: register_and_rank(b"%d" % n)[1]):
            both.check("PFADD", "a", element)
            both.check("GET", "a")

    @pytest.mark.parametrize("count", [100, 5000])
    def test_string_with_a_cache_from_redis(self, redis, count):
        both = Comparison(redis, 2)
        redis.execute("PFADD", "a", *range(count))
        redis.execute("PFCOUNT", "a")
        both.server.write("SET", "a", redis.execute("GET", "a"))
        for words in (["PFCOUNT", "a"], ["PFADD", "a", *"xyz"], ["GET", "a"], ["PFCOUNT", "a"]):
            both.check(*words)

    def test_large_estimates(self, redis):
        both, draw = Comparison(redis, 2), random.Random(1)
        for lowest in range(0, 47, 2):
            both.check("SET", "a", dense(bytes(draw.choices(range(lowest, 54), k=REGISTERS))))
            both.check("PFCOUNT", "a")

    def test_damaged_strings(self, redis):
        both = Comparison(redis, 2)
        for string in (
            *(b"", b"12", b"HYLL", b"X" + EMPTY[1:], b"HYLL\2" + EMPTY[5:], b"HYLL\0" + EMPTY[5:]),
            *(HEADER, EMPTY + b"hello", EMPTY + b"\x80", HEADER + b"\x7f\xfe", HEADER + b"\x40"),
            b"HYLL" + bytes(DENSE_BYTES),
        ):
            both.check("SET", "a", string)
            for words in ("PFCOUNT a", "PFCOUNT b a", "PFMERGE b a", "PFMERGE a", "PFADD a x"):
                both.check(*words.split())
            both.check_data()
