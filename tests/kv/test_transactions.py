"""Transactions in the state machine: one instant, and no missed change of a watched key."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.like_redis.test_strings import commands, keys, run
from tests.kv.server import Server

from quorate.kv.commands.keys import INTERNAL
from quorate.kv.formats.entries import LoggedCommand, LoggedTransaction, encode_request
from quorate.kv.old_levels.caps import MAX_BIT_BYTES, MAX_REPLY_BYTES
from quorate.kv.old_levels.transactions import MAX_WORK
from quorate.kv.reads import Query
from quorate.protocol.replies import NULL_ARRAY, OK, ErrorReply


def watch(server, *names, database=0):
    """Returns what `WATCH` knows of these keys."""
    found = server.watch(*names, database=database)
    return [(database, key, *each) for key, each in zip(names, found, strict=True)]


def test_all_commands_at_one_instant():
    server = Server()
    calls = [("SET", "k", 1), ("INCR", "k"), ("GET", "k"), ("HSET", "k", "f", "v"), ("PING",)]
    wrong_type = "Operation against a key holding the wrong kind of value"
    replies = [OK, 2, b"2", ErrorReply("WRONGTYPE", wrong_type)]
    assert server.transact(*calls)[:4] == replies
    assert server.read("GET", "k") == b"2"
    assert server.transact() == []


def test_transaction_in_several_databases():
    server = Server()
    assert server.transact(("SET", "k", 1), ("GET", "k"), databases=[3, 0]) == [OK, None]
    assert server.read("GET", "k", database=3) == b"1"


def test_reads_have_equal_replies_everywhere():
    """The replies are a part of the replicated state."""
    server, calls = Server(), [("KEYS", "*"), ("SCAN", 0, "COUNT", 100), ("RANDOMKEY",)]
    for number in range(1000):
        server.write("SET", 7 * number % 1000, "v", "PX", 1 + number % 2 * 1000)
    server.now_ms += 10
    restored = server.restart()
    assert restored.transact(*calls) == server.transact(*calls)
    assert restored.machine.digest() == server.machine.digest()


def test_malformed_transaction():
    server = Server()
    malformed = ErrorReply("ERR", "malformed command")
    assert server.transact(("SET", "k", 1), ("NONE", "k")) == malformed
    assert server.transact(("SET", "k", 1), databases=[16]) == malformed
    assert server.read("DBSIZE") == 0


def test_limit_on_replies_of_level_6():
    server = Server(6, max_value_bytes=MAX_REPLY_BYTES)
    half = b"x" * (MAX_REPLY_BYTES // 2 + 1)
    server.write("SET", "k", half)
    too_large = ErrorReply("ERR", f"reply exceeds maximum allowed size ({len(half) - 2} bytes)")
    calls = [("GET", "k"), ("GET", "k"), ("GETDEL", "k"), ("STRLEN", "k")]
    assert server.transact(*calls) == [half, too_large, too_large, len(half)]


def test_limit_on_work_of_level_6():
    """Ten thousand such commands would keep all nodes from doing anything else."""
    server = Server(6, max_value_bytes=MAX_WORK)
    length = MAX_WORK // 5 - 1000
    server.write("SETRANGE", "k", length - 1, b"\x01")
    replies = server.transact(*[("BITCOUNT", "k")] * 6, ("KEYS", "*"), ("INCR", "n"))
    refusal = ErrorReply("ERR", f"the transaction looks at more than {MAX_WORK} bytes")
    assert replies == [*[1] * 5, refusal, [b"k"], 1]


def test_limit_on_work_with_bits():
    server = Server(6, max_value_bytes=MAX_WORK)
    server.write("SETRANGE", "k", MAX_BIT_BYTES // 2, b"\x01")
    refusal = f"this looks at {MAX_BIT_BYTES + 2} bytes, and at most {MAX_BIT_BYTES} are allowed"
    assert server.write("BITOP", "OR", "new", "k", "k").text == refusal
    server.write("SETRANGE", "k", MAX_BIT_BYTES + 1, b"\x01")
    assert server.read("BITCOUNT", "k").text == refusal
    assert server.read("BITCOUNT", "k", 2, -1) == 2


def test_watched_key():
    server = Server()
    server.write("SET", "k", 1)
    watched = watch(server, b"k", b"missing")
    server.write("SET", "other", 1)
    assert server.transact(("INCR", "k"), watched=watched) == [2]
    assert server.transact(("INCR", "k"), watched=watched) == NULL_ARRAY
    assert server.read("GET", "k") == b"2"


def test_expired_key_has_changed():
    server = Server()
    server.write("SET", "k", 1, "PX", 100)
    watched, missing = watch(server, b"k"), watch(server, b"missing")
    server.now_ms += 100
    assert server.transact(("PING",), watched=watched) == NULL_ARRAY
    assert server.transact(("GET", "k"), watched=missing) == [None]


WHOLE_DATABASE = [("FLUSHALL",), ("FLUSHDB",), ("SWAPDB", 0, 1)]


@pytest.mark.parametrize("level", [6, 7])
@pytest.mark.parametrize("words", WHOLE_DATABASE)
def test_whole_database_changes(words, level):
    for database in (0, 1):
        server = Server(level)
        server.write("SET", "k", 1, database=database)
        watched = watch(server, b"k", database=database)
        server.write(*words)
        changes = database == 0 or words[0] != "FLUSHDB"
        reply = NULL_ARRAY if changes else []
        assert server.transact(watched=watched) == reply


@pytest.mark.parametrize(("level", "reply"), [(6, NULL_ARRAY), (7, [])])
@pytest.mark.parametrize("words", WHOLE_DATABASE)
def test_key_that_stays_missing_has_not_changed(words, level, reply):
    server = Server(level)
    server.write("SET", "other", 1, database=2 if words[0] == "SWAPDB" else 0)
    watched = watch(server, b"k")
    server.write(*words)
    assert server.restart().transact(watched=watched) == reply


@pytest.mark.parametrize(
    "writes",
    [
        [("SET", "k", 1), ("FLUSHALL",)],
        [("FLUSHDB",), ("SET", "k", 1), ("FLUSHDB",)],
        [("SWAPDB", 0, 1), ("SWAPDB", 0, 1)],
        [("SWAPDB", 0, 1), ("FLUSHDB",)],
    ],
)
def test_key_that_has_come_and_gone_has_changed(writes):
    """The client may have read it in between."""
    server = Server()
    server.write("SET", "k", 1, database=1)
    watched = watch(server, b"k")
    for words in writes:
        server.write(*words)
    assert server.restart().transact(watched=watched) == NULL_ARRAY


def test_undone_flush_leaves_the_record_of_changes_as_it_was():
    server = Server()
    server.write("SET", "other", 1)
    server.configure("max-work-ms", 10)
    watched = watch(server, b"k", b"other")
    twice = "for i = 1, 2 do redis.call('MSET', 'k', 1, 'other', 2) redis.call('FLUSHDB') end"
    assert "undone" in server.write("EVAL", f"{twice} while true do end", 0).text
    assert server.transact(watched=watched) == []


def test_change_is_noticed_after_an_undone_one_in_its_entry():
    server = Server()
    server.configure("max-work-ms", 10)
    watched = watch(server, b"k")
    server.enter()
    too_much = (0, [b"SETRANGE", b"k", b"60000000", b"x"])
    undone = LoggedTransaction("", [], [(0, [b"SET", b"k", b"1"]), too_much])
    assert b"EXECABORT" in server.machine.apply(encode_request(undone))
    server.machine.apply(encode_request(LoggedCommand(0, "", [b"INCR", b"k"])))
    assert server.transact(watched=watched) == NULL_ARRAY


def fingerprint(server, key):
    """Everything that commands can see of a key."""
    kind = server.read("TYPE", key).text
    value = server.read("HGET", key, "field") if kind == "hash" else server.read("GET", key)
    return kind, value, server.read("PEXPIRETIME", key)


@pytest.mark.long
@given(
    before=st.lists(commands, max_size=6),
    key=keys,
    after=st.lists(st.tuples(commands, st.booleans()), min_size=1, max_size=3),
)
def test_no_change_is_missed(before, key, after):
    server = Server()
    for words in before:
        run(server, words)
    watched, old = watch(server, key), fingerprint(server, key)
    for words, restarts in after:
        run(server, words)
        if restarts:
            digest = server.machine.digest()
            server = server.restart()
            assert server.machine.digest() == digest
    if fingerprint(server, key) != old:
        assert server.transact(watched=watched) == NULL_ARRAY


@pytest.mark.parametrize("name", [b"WATCH", b"GET", b"TYPE"])
def test_level_1_gives_no_index_to_watch(name):
    """A write between such a read and the raise of the level would go unnoticed."""
    server, query = Server(level=1), Query(INTERNAL.commands[name], [name, b"k"])
    assert server.machine.query(query).code == "UNAVAILABLE"
    server.level = 2
    server.enter()
    assert isinstance(server.machine.query(query), list)
