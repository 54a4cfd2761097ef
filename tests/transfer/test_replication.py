"""A source's stream of changes, and what its commands become in a cluster."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.transfer.records import SourceError
from quorate.transfer.replication import ChangeParser
from quorate.transfer.translation import keys_of, translate
from quorate.wire.resp_client import encode_command

FIRST_DELIVERY = "XCLAIM s g c 0 5-0 TIME 9 RETRYCOUNT 1 FORCE JUSTID LASTID 5-0"
CLAIM = "XCLAIM s g c 0 4-0 TIME 9 RETRYCOUNT 1 FORCE JUSTID LASTID 5-0"


def words(text):
    return text.encode().split()


@pytest.mark.long
@given(st.integers(1, 200))
def test_offset_never_lies_within_a_transaction(size):
    commands = ["SET a 1", "SELECT 2", "multi", "incr b", "SELECT 3", "DEL c", "EXEC", "PING"]
    encoded = [encode_command(*words(each)) for each in commands]
    stream, parser, steps = b"".join(encoded), ChangeParser(100, 1), []
    ends = [100 + len(b"".join(encoded[:count])) for count in (0, 1, 2, 7, 8)]
    for start in range(0, len(stream), size):
        steps += [step.commands for step in parser.receive(stream[start : start + size])]
        assert parser.offset == max(end for end in ends if end <= 100 + start + size)
    assert steps == [
        [(1, words("SET a 1"))],
        [(2, words("INCR b")), (3, words("DEL c"))],
        [(3, words("PING"))],
    ]


@pytest.mark.parametrize("data", [b"?\r\n", b"+OK\r\n", b"*0\r\n", b"*2\r\n$1\r\na\r\n$-1\r\n"])
def test_stream_of_something_else_is_refused(data):
    with pytest.raises(SourceError):
        ChangeParser(0, 0).receive(data)


@pytest.mark.parametrize(
    "command",
    ["SET k v EX 5", "SETEX k 5 v", "EXPIRE k 5", "SET k v IFEQ", "PFCOUNT k", "SORT j STORE k"],
)
def test_key_is_fetched_after_a_relative_time_or_a_result_that_may_differ(command):
    assert translate(words(command)) is None
    assert keys_of(4, words(command))[0] == [(4, b"k")]


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("XADD s NOMKSTREAM MAXLEN = 5 limit 9 1-1 LIMIT 2", "XADD s MAXLEN 5 1-1 LIMIT 2"),
        ("XADD s KEEPREF IDMP p i minid 4 5-1 a b", "XADD s MINID 4-0 5-1 a b"),
        ("XTRIM s MINID = 4-0 LIMIT 9", "XTRIM s MINID 4-0"),
        ("XTRIM s MAXLEN ~ 4", ""),
        ("XTRIM s MAXLEN 4 ACKED", ""),
        (FIRST_DELIVERY, f"{FIRST_DELIVERY}; XGROUP SETID s g 5-0"),
        (CLAIM, CLAIM),
        ("MSETEX 2 a 1 b 2 NX PXAT 5", "SET a 1 PXAT 5; SET b 2 PXAT 5"),
        ("DELEX k IFEQ v", "DEL k"),
        ("HGETDEL h FIELDS 2 a b", "HDEL h a b"),
        ("HSETEX h FNX FIELDS 1 a 1", "HSET h a 1"),
        ("HSETEX h FXX PXAT 5 FIELDS 1 a 1", "HSET h a 1; HPEXPIREAT h 5 FIELDS 1 a"),
        ("HSETEX h FIELDS 1 FIELDS 1 exat 5", "HSET h FIELDS 1; HPEXPIREAT h 5000 FIELDS 1 FIELDS"),
        ("HPEXPIREAT h 5 nx fields 1 XX NX", "HPEXPIREAT h 5 FIELDS 1 XX"),
        ("HPEXPIREAT h 5 FIELDS 2 a b GT", ""),
        ("HSETEX h PXAT 4 PXAT 5 FIELDS 1 a 1", ""),
        ("SET k v IFDEQ KEEPTTL pxat 4 PXAT 5", "SET k v PXAT 5"),
        ("HSETEX h KEEPTTL FIELDS 1 a 1", ""),
    ],
)
def test_command_becomes_plain_ones_or_none(command, expected):
    assert b"; ".join(map(b" ".join, translate(words(command)) or [])).decode() == expected
