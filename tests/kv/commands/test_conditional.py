"""The commands from Redis 8.4 and Valkey 9. The expected replies are those of these servers."""

import pytest
from tests.kv.server import Server

from quorate.kv.acl.user_changes import SetUser
from quorate.kv.formats.entries import LoggedCommand
from quorate.protocol.replies import OK, ErrorReply

DIGEST = "f7042be43fb80714"
"""Of the value `v`."""
OTHER = "0" * 16


@pytest.fixture
def server():
    server = Server()
    server.write("SET", "s", "v", "EX", 50)
    server.write("HSET", "h", "f", 1, "g", 2)
    server.write("HEXPIRE", "h", 50, "FIELDS", 1, "g")
    return server


def run(server, line):
    reply = server.write(*line.split())
    return str(reply) if isinstance(reply, ErrorReply) else reply


def test_digest(server):
    assert server.read("DIGEST", "s") == DIGEST.encode()
    server.write("APPEND", "appended", "v")
    assert server.read("DIGEST", "appended") == DIGEST.encode()
    assert server.read("DIGEST", "none") is None
    assert server.read("DIGEST", "h").code == "WRONGTYPE"


@pytest.mark.parametrize(
    ("condition", "is_met", "is_met_by_none"),
    [
        ("IFEQ v", True, False),
        ("ifeq x", False, False),
        ("IFNE v", False, True),
        ("IFNE x", True, True),
        (f"IFDEQ {DIGEST.upper()}", True, False),
        (f"IFDEQ {OTHER}", False, False),
        (f"IFDNE {DIGEST}", False, True),
        (f"IFDNE {OTHER}", True, True),
    ],
)
def test_comparisons(server, condition, is_met, is_met_by_none):
    assert run(server, f"DELEX none {condition}") == 0
    assert run(server, f"SET none v {condition}") == (OK if is_met_by_none else None)
    assert run(server, f"SET s v {condition}") == (OK if is_met else None)
    assert run(server, f"DELEX s {condition}") == is_met
    assert server.read("EXISTS", "s") == (not is_met)


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "reply", "probe", "found"),
    [
        ("DELEX h", 1, "EXISTS h", 0),
        ("DELIFEQ s v", 1, "EXISTS s", 0),
        ("DELIFEQ s x", 0, "EXISTS s", 1),
        ("MSETEX 2 s 1 h 2 XX EX 9", 1, "TTL h", 9),
        ("MSETEX 2 s 1 n 2 XX", 0, "MGET s n", [b"v", None]),
        ("MSETEX 2 n 1 s 2 NX", 0, "MGET s n", [b"v", None]),
        ("MSETEX 1 s 1", 1, "TTL s", -1),
        ("MSETEX 2 n 1 s 2 KEEPTTL", 1, "TTL s", 50),
        ("MSETEX 2 s 1 n 2 KEEPTTL", 1, "TTL n", -1),
        ("MSETEX 1 s 1 EXAT 1", 1, "EXISTS s", 0),
        ("HGETDEL h FIELDS 3 f n f", [b"1", None, None], "HKEYS h", [b"g"]),
        ("HGETDEL h FIELDS 2 f g", [b"1", b"2"], "EXISTS h", 0),
        ("HGETEX h FIELDS 1 g", [b"2"], "HTTL h FIELDS 1 g", [50]),
        ("HGETEX h FIELDS 2 f n PX 9000", [b"1", None], "HTTL h FIELDS 2 f n", [9, -2]),
        ("HGETEX h PERSIST FIELDS 1 g", [b"2"], "HTTL h FIELDS 1 g", [-1]),
        ("HGETEX h EXAT 0 FIELDS 2 f f", [b"1", None], "HKEYS h", [b"g"]),
        ("HSETEX h FIELDS 1 g 3", 1, "HTTL h FIELDS 1 g", [-1]),
        ("HSETEX h KEEPTTL FIELDS 2 g 3 n 4", 1, "HTTL h FIELDS 2 g n", [50, -1]),
        ("HSETEX h FXX EX 9 FIELDS 2 f 3 g 4", 1, "HTTL h FIELDS 2 f g", [9, 9]),
        ("HSETEX h FXX FIELDS 2 f 3 n 4", 0, "HGET h f", b"1"),
        ("HSETEX h FNX FIELDS 2 n 3 f 4", 0, "HGET h n", None),
        ("HSETEX h NX FIELDS 1 n 3", 0, "HGET h n", None),
        ("HSETEX n XX FIELDS 1 f 3", 0, "EXISTS n", 0),
        ("HSETEX h EX 0 FIELDS 2 f 3 g 4", 1, "EXISTS h", 0),
    ],
)
def test_effects_and_their_undo(server, line, reply, probe, found):
    server.configure("max-work-ms", 10)
    digest = server.machine.digest()
    assert server.transact(line.split(), ("EVAL", "while true do end", 0)).code == "EXECABORT"
    assert server.machine.digest() == digest
    assert run(server, line) == reply
    assert server.read(*probe.split()) == found
    assert server.restart().machine.digest() == server.machine.digest()


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("DELEX s IFEQ", "wrong number of arguments for 'delex'"),
        ("DELEX s IFEQUAL v", "Invalid condition"),
        ("DELEX h IFEQ v", "should be of string type"),
        ("DELEX s IFDEQ abc", "exactly 16 hexadecimal"),
        ("DELIFEQ h v", "WRONGTYPE"),
        ("SET h v IFNE x", "WRONGTYPE"),
        ("SET s v IFNE x IFEQ v", "syntax error"),
        ("MSETEX 0 a b", "invalid numkeys value"),
        ("MSETEX 2 a b", "wrong number of key-value pairs"),
        ("MSETEX 1 a b NX XX", "syntax error"),
        ("MSETEX 1 a b EX 0", "invalid expire time in 'msetex'"),
        ("HGETDEL h FIELDS 2 f", "must match the number of arguments"),
        ("HGETEX s FIELDS 1 f", "WRONGTYPE"),
        ("HGETEX h FIELDS 0 f", "invalid number of fields"),
        ("HGETEX h FIELDS 1 f g", "unknown argument: g"),
        ("HGETEX h FIELDS 1 f EX", "missing expire time"),
        ("HGETEX h EX 9 PERSIST FIELDS 1 f", "Only one of EX"),
        ("HGETEX h EX -1 FIELDS 1 f", "must be >= 0"),
        ("HGETEX h KEEPTTL FIELDS 1 f", "unknown argument"),
        ("HGETEX h FNX FIELDS 1 f", "unknown argument"),
        ("HSETEX h PERSIST FIELDS 1 f v", "unknown argument"),
        ("HSETEX h FIELDS 2 f v g", "wrong number of arguments"),
        ("HSETEX h FNX FXX FIELDS 1 f v", "Only one of FXX or FNX"),
        ("HSETEX h XX FXX EX 9", "missing FIELDS"),
    ],
)
def test_errors_change_nothing(server, line, error):
    digest = server.machine.digest()
    assert error in run(server, line)
    assert server.machine.digest() == digest


def test_expired_field_counts_as_missing(server):
    server.now_ms += 50_000
    server.machine.enter(index=server.index, date_ms=server.now_ms, level=server.level)
    assert run(server, "HGETEX h PERSIST FIELDS 1 g") == [None]
    assert run(server, "HSETEX h FNX KEEPTTL FIELDS 1 g 3") == 1
    assert server.read("HTTL", "h", "FIELDS", 1, "g") == [-1]


@pytest.mark.parametrize(("level", "text"), [(6, "syntax error"), (7, "permissions")])
def test_new_options_of_set_need_their_level_and_the_right_to_read(level, text):
    server = Server(level)
    server.apply(SetUser("", b"app", [b"on", b"%W~*", b"+@all"]))
    user = server.machine.users.by_name[b"app"].id
    assert text in server.apply(LoggedCommand(0, user, [b"SET", b"k", b"v", b"IFNE", b"x"])).text


def test_user_that_lacks_only_channels_may_compare(server):
    """Such a user has a check of its own, which `SET` calls for its right to read."""
    server.apply(SetUser("", b"app", [b"on", b"~*", b"+@all"]))
    user = server.machine.users.by_name[b"app"].id
    assert server.apply(LoggedCommand(0, user, [b"SET", b"k", b"v", b"IFNE", b"x"])) == OK


def test_earlier_level_finds_a_new_option_before_a_wrong_time():
    assert run(Server(6), "SET k v IFNE x EX soon") == "ERR syntax error"
