"""Commands that go through all keys of a database."""

import random

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from tests.kv.server import Server

from quorate.kv.catalogue import COMMANDS
from quorate.kv.glob import glob_matches
from quorate.kv.reads import Query
from quorate.kv.work import TOO_MUCH_WORK
from quorate.protocol.replies import ErrorReply


@pytest.fixture(scope="module", params=[6, 7])
def server(request):
    """Has 20,000 keys, and one that has expired."""
    server = Server(request.param)
    numbers = range(20_000)
    server.write("MSET", *[word for number in numbers for word in (f"key:{number}", "")])
    server.write("SET", "key:20000", "", "PX", 1)
    server.now_ms += 1
    server.enter()
    return server


@pytest.mark.long
@pytest.mark.parametrize(("pattern", "found"), [("*", 20_000), ("key:1*", 11_111), ("key:1*9", 0)])
def test_keys(server, pattern, found):
    reply = server.read("KEYS", pattern)
    if found:
        assert len(set(reply)) == len(reply) == found
    elif server.level >= 7:
        assert reply == sorted(b"key:%d" % n for n in range(9, 20_000, 10) if str(n)[0] == "1")
    else:
        text = "the database is too large for KEYS: use SCAN"
        assert reply == ErrorReply("ERR", text)


@pytest.mark.long
def test_same_keys_as_scan(server):
    keys = scanned(server, ("SCAN",), ("COUNT", 1000))
    assert keys == sorted(server.read("KEYS", "*"))
    found = [key for key in keys if key.startswith(b"key:1999")]
    assert sorted(server.read("KEYS", "key:1999*")) == sorted(found)


@pytest.mark.long
def test_count_of_scan_is_honoured_from_level_7_on(server):
    cursor, keys = server.read("SCAN", 0, "COUNT", 15_000)
    assert 0 <= len(keys) - (15_000 if server.level >= 7 else 1_000) + 1 < 5
    if server.level >= 7:
        end, rest = server.read("SCAN", cursor, "COUNT", 2**62)
        assert (end, sorted(keys + rest)) == (b"0", server.read("KEYS", "*"))


@pytest.fixture(scope="module")
def names():
    """A server with these names as keys and as members of a set; one is long."""
    generator = random.Random(1)
    names = {bytes(generator.choices(b"ab*[\n", k=generator.randrange(9))) for _ in range(2_000)}
    names.add(b"ab" * 20_000)
    server = Server()
    server.write("MSET", *[word for name in names for word in (name, "")])
    server.write("SADD", "set", *names, database=1)
    return server, sorted(names)


@pytest.mark.long
@settings(max_examples=15)
@given(st.lists(st.sampled_from(b"aab***?[]^\\"), max_size=6).map(bytes))
@example(b"*" + b"?" * 100 + b"*")  # the long name is too long for the regular expression
def test_patterns_mean_what_glob_does(names, pattern):
    server, names = names
    expected = [name for name in names if glob_matches(pattern, name)]
    assert server.read("KEYS", pattern) == expected
    options = ("MATCH", pattern, "COUNT", 10_000)
    assert scanned(server, ("SCAN",), options) == expected
    assert scanned(server, ("SSCAN", "set"), options, database=1) == expected


def scanned(server, command, options, database=0):
    cursor, found = 0, []
    while cursor != b"0":
        cursor, some = server.read(*command, cursor, *options, database=database)
        found += some
    return sorted(found)


def test_a_pattern_may_be_long():
    server, long = Server(), b"a" * 2_000
    server.write("MSET", long + b"b", "", long, "")
    for pattern in (b"?" * 2_000 + b"b", long + b"?*"):
        assert scanned(server, ("SCAN",), ("MATCH", pattern)) == [long + b"b"]


@pytest.mark.long
def test_scans_return_less_instead_of_failing():
    server, names = Server(), sorted(b"%d" % number for number in range(20_000))
    server.write("MSET", *[word for name in names for word in (name, "")])
    server.write("SADD", "set", *names, database=1)
    server.configure("max-work-ms", 10)
    assert TOO_MUCH_WORK in server.read("KEYS", "*").text
    assert 1_000 < len(server.read("SCAN", 0, "COUNT", 20_000)[1]) < 20_000
    assert scanned(server, ("SCAN",), ("COUNT", 20_000)) == names
    assert scanned(server, ("SSCAN", "set"), ("COUNT", 20_000), database=1) == names
    words = [b"SCAN", b"0", b"COUNT", b"5000"]
    assert len(server.machine.query(Query(COMMANDS[b"SCAN"], words, 0, 10_000))[1]) == 1_000


@pytest.mark.long
def test_many_keys_have_one_order_on_all_servers():
    server = Server()
    server.write("MSET", *[word for number in range(51_000) for word in (b"%d" % number, b"")])
    server.write("DEL", *range(500))
    keys = server.read("KEYS", "*")
    assert keys == server.read("SCAN", 0, "COUNT", 60_000)[1]
    assert len(keys) == 50_500
