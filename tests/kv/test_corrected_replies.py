"""Calls that get Redis's reply from level 7 or 8 on. Earlier levels keep their own reply."""

import pytest
from tests.kv.server import Server

from quorate.kv.acl.user_changes import SetUser
from quorate.kv.formats.entries import LoggedTransaction
from quorate.protocol.replies import OK, ErrorReply

NO_FLOAT = "value is not a valid float"
NOT_FINITE = "increment would produce NaN or Infinity"
SURPLUS = "unknown subcommand or wrong number of arguments for '{}'. Try FUNCTION HELP."
UNKNOWN = "unknown subcommand '{}'. Try {} HELP."
SORTED = [b"apple", b"fig", b"pear"]
AS_ADDED = [b"pear", b"apple", b"fig"]


def last_reply(level, lines):
    """Returns the reply to the last of some commands in a transaction; of an error, its text."""
    reply = Server(level).transact(*(line.split() for line in lines.split(" ; ")))[-1]
    return reply.text if isinstance(reply, ErrorReply) else reply


@pytest.mark.long
@pytest.mark.parametrize(
    ("lines", "before", "corrected"),
    [
        ("SET s abcd ; BITCOUNT s -5 -9", 3, 0),
        ("SET s ÿ ; BITCOUNT s -20 -30 BIT", 1, 0),
        ("SET s abcd ; BITCOUNT s -9 -5", 3, 3),
        (
            "SADD s pear apple fig ; EVAL return(redis.call('SORT','s','BY','no')) 0",
            AS_ADDED,
            SORTED,
        ),
        ("SADD s pear apple fig ; SORT s BY no", AS_ADDED, AS_ADDED),
        ("INCRBYFLOAT f inf", NO_FLOAT, NOT_FINITE),
        ("SET f -Infinity ; INCRBYFLOAT f 1", NO_FLOAT, NOT_FINITE),
        ("SET f x ; INCRBYFLOAT f inf", NO_FLOAT, NO_FLOAT),
        ("FUNCTION flush sync now", SURPLUS.format("FLUSH"), SURPLUS.format("flush")),
        ("FUNCTION restore a b c", SURPLUS.format("RESTORE"), SURPLUS.format("restore")),
        (
            "OBJECT help me",
            UNKNOWN.format("help", "OBJECT"),
            "wrong number of arguments for 'object|help' command",
        ),
        (
            "OBJECT ENCODING a b",
            "wrong number of arguments for 'object' command",
            "wrong number of arguments for 'object|encoding' command",
        ),
        ("MEMORY PURGE", UNKNOWN.format("PURGE", "MEMORY"), OK),
    ],
)
def test_reply(lines, before, corrected):
    assert (last_reply(6, lines), last_reply(7, lines)) == (before, corrected)


@pytest.mark.long
@pytest.mark.parametrize(
    ("lines", "before", "corrected"),
    [
        ("XADD s 1 f v ; XREAD STREAMS s +", "Invalid stream ID", "1-0"),
        ("XGROUP CREATE s g 0 MKSTREAM ; XREADGROUP GROUP g c STREAMS s +", "Invalid", "The + ID"),
        ("BITPOS s 1 x", "-1", "not an integer"),
        ("SADD s a ; BITCOUNT s x y", "wrong kind", "not an integer"),
    ],
)
def test_reply_of_redis_7_4(lines, before, corrected):
    assert before in str(last_reply(7, lines))
    assert corrected in str(last_reply(8, lines))


def test_help_of_an_earlier_level_lacks_the_new_subcommands():
    assert [len(last_reply(level, "MEMORY HELP")) for level in (6, 7)] == [5, 13]


@pytest.mark.parametrize(("level", "name"), [(6, "memory"), (7, "memory|stats")])
def test_new_subcommand_has_no_name_in_the_rules_of_an_earlier_level(level, name):
    server = Server(level)
    assert server.apply(SetUser("", b"app", [b"on"])) == OK
    user = server.machine.users.by_name[b"app"].id
    refusal = server.apply(LoggedTransaction(user, [], [(0, [b"MEMORY", b"STATS"])]))
    assert refusal.text == f"User app has no permissions to run the '{name}' command"


def test_memory_of_all_data():
    server = Server()
    assert server.read("MEMORY", "STATS")["keys.count"] == 0
    server.write("SET", "a", "1")
    server.write("SET", "b", "2", database=3)
    server.write("SCRIPT", "LOAD", "return 1")
    size = server.read("MEMORY", "USAGE", "a")
    assert server.read("MEMORY", "STATS") == {
        "lua.caches": len("return 1"),
        "functions.caches": 0,
        "keys.count": 2,
        "keys.bytes-per-key": size,
        "dataset.bytes": 2 * size,
    }
    server.configure("maxmemory", 8 * size)
    assert f"{2 * size} bytes, 25 % of maxmemory" in server.read("MEMORY", "DOCTOR")
