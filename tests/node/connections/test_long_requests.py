"""Transactions of very many commands, and commands with very many arguments."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.node.memory_cluster import Cluster, encode
from tests.node.upkeep.test_levels import ask
from tests.support.slice_timers import EveryPausePoint

from quorate.kv.commands.keys import INTERNAL
from quorate.kv.formats.entries import LoggedCommand, LoggedTransaction, Watched, encode_request
from quorate.node.calls.encoded_calls import EncodedCalls, encode_long_write
from quorate.node.calls.sizes import MANY_ARGUMENTS, PART_ARGUMENTS
from quorate.node.connections.state import ConnectionState
from quorate.node.definitions.parser import Parser
from quorate.node.limits import NodeLimits
from quorate.node.parts import COMMAND_TABLE, COMMANDS
from quorate.wire.announcement import LEVELS, Levels
from quorate.wire.resp_limits import LargeRequestLimits

MANY = [b"%d" % number for number in range(MANY_ARGUMENTS)]
INCREMENTS = [b"QUORATE.EXEC", b"0", *[b"2", b"INCR", b"n"] * 2000]
LEVEL_6 = Levels(1, 6)


class EveryThousandthPausePoint:
    def begin(self):
        self.left = 1000

    def is_over(self, **_):
        self.left -= 1
        return self.left <= 0


def started(levels=LEVELS, timer=EveryPausePoint, **limits):
    cluster = Cluster(1, limits=NodeLimits(**limits), levels=levels, timer=timer())
    cluster.run_until_led()
    cluster.settle()
    return cluster, cluster.leader.connect()


def transact(cluster, client, *commands):
    client.send_raw(b"".join(encode(*words) for words in [["MULTI"], *commands, ["EXEC"]]))
    cluster.settle()
    return client.take_replies()


@pytest.mark.long
@given(st.lists(st.tuples(st.integers(0, 15), st.lists(st.binary(), min_size=1)), max_size=20))
def test_calls_are_encoded_as_a_whole_transaction_is(arguments):
    calls = [(database, [b"DEL", *keys]) for database, keys in arguments]
    watched, encoded = [Watched(0, b"k", 7, existed=True)], EncodedCalls()
    for call in calls:
        encoded.add(*call)
    assert encoded.write("1", watched).command == encode_request(
        LoggedTransaction("1", watched, calls)
    )


@pytest.mark.parametrize("steps", ["ddd", "dad", "add", "dmd", "ddm", "d" * 20])
def test_deferred_calls_keep_their_order_and_bytes(steps):
    """Each call is deferred (d), added (a), or deferred and then measured (m)."""
    mixed, added = EncodedCalls(), EncodedCalls()
    for number, step in enumerate(steps):
        call = [b"GETDEL", b"%d" % number]
        added.add(number % 2, call)
        if step == "a":
            mixed.add(number % 2, call)
        else:
            mixed.defer(number % 2, COMMANDS[b"GETDEL"], call)
        if step == "m":
            assert mixed.kept_bytes == added.kept_bytes
    assert mixed.write("1", []).command == added.write("1", []).command


def test_many_words_are_encoded_as_a_whole_request_is():
    words = [b"DEL", *[b"k"] * (PART_ARGUMENTS + 3)]
    assert encode_long_write(2, "", words) == encode_request(LoggedCommand(2, "", words))
    encoded = EncodedCalls()
    encoded.add(2, words)
    assert encoded.write("", []).command == encode_request(LoggedTransaction("", [], [(2, words)]))


def test_the_number_of_commands_is_limited_only_before_level_7():
    commands = [["INCR", "n"]] * 4
    assert transact(*started(transaction_commands=3), *commands)[-1] == [1, 2, 3, 4]
    replies = transact(*started(LEVEL_6, transaction_commands=3), *commands)
    assert "exceeds maximum allowed length (3 commands)" in str(replies[-2])


@pytest.mark.parametrize(
    ("limits", "text"),
    [
        ({"transaction_bytes": 5000}, "memory (5000 bytes)"),
        ({"large_request": LargeRequestLimits(max_request_bytes=5000)}, "size (5000 bytes)"),
    ],
)
def test_a_transaction_that_is_too_large_is_refused(limits, text):
    cluster, client = started(**limits)
    *replies, last = transact(cluster, client, *[["SET", "k", "v" * 1000]] * 6)
    assert f"ERR transaction exceeds maximum allowed {text}" in map(str, replies)
    assert str(last).startswith("EXECABORT")
    assert ask(cluster, client, "EXISTS", "k") == 0


def test_the_memory_of_a_transaction_in_one_request_is_limited():
    cluster, client = started(transaction_bytes=1_000_000)
    assert "exceeds maximum allowed memory" in str(ask(cluster, client, *INCREMENTS))
    assert ask(cluster, client, "EXISTS", "n") == 0


def test_level_7_has_its_own_limit_on_arguments():
    limits = {"max_arguments": 80_000, "large_request": LargeRequestLimits(max_arguments=70_000)}
    for levels, most in ((LEVELS, 80_000), (LEVEL_6, 70_000)):
        cluster, client = started(levels, **limits)
        client.send_raw(b"*%d\r\n" % (most + 1))
        cluster.settle()
        assert client.take() == b"-ERR request exceeds maximum of %d arguments\r\n" % most


def test_a_long_request_keeps_its_place_and_lets_others_pass():
    cluster, client = started()
    other = cluster.leader.connect()
    client.send_raw(encode(*INCREMENTS) + encode("GET", "n"))
    other.send("SET", "n", "10")
    cluster.settle()
    assert client.take_replies() == [list(range(11, 2011)), b"2010"]


def test_a_long_request_ends_with_its_connection():
    cluster, client = started()
    client.send(*INCREMENTS)
    cluster.leader.read_clients()
    client.close()
    assert ask(cluster, cluster.leader.connect(), "EXISTS", "n") == 0


def test_a_long_key_among_many_is_refused():
    cluster, client = started(max_key_bytes=10)
    assert ask(cluster, client, "MSET", *MANY, "k", "v" * 11) == b"OK"
    assert "key exceeds" in str(ask(cluster, client, "MSET", *MANY, "k" * 11, "v"))


def test_local_commands_far_into_a_transaction():
    commands = [*[["INCR", "n"]] * 100, ["MGET", "n", "m"], *[["GET", "n"]] * 200]
    replies = transact(*started(), *commands, ["CLIENT", "GETNAME"], ["GET", "n"])[-1]
    assert replies == [*range(1, 101), [b"100", None], *[b"100"] * 200, None, b"100"]


@pytest.mark.parametrize("name", [b"MGET", b"EXISTS", b"HMGET", b"SMISMEMBER"])
def test_a_read_with_many_arguments_may_take_long(name):
    parser = Parser(COMMAND_TABLE, NodeLimits())
    parser.set_level(7)
    assert parser.parse(COMMANDS[name], [name, *MANY], ConnectionState(), 10).may_take_long


def test_the_read_of_a_transaction_may_take_long_too():
    parser = Parser(COMMAND_TABLE, NodeLimits())
    parser.set_level(7)
    read = parser.read(INTERNAL.commands[b"GET"], [b"QUORATE.READ", *MANY], ConnectionState())
    assert read.may_take_long


def test_a_node_is_busy_with_a_long_request():
    cluster, client = started()
    other = cluster.leader.connect()
    assert ask(cluster, other, "QUORATE.BUSY") == 0
    client.send(*INCREMENTS)
    assert ask(cluster, other, "QUORATE.BUSY") == 1


def restricted(cluster, client):
    assert ask(cluster, client, "ACL", "SETUSER", "app", "on", ">secret", "+@all", "~n") == b"OK"
    assert ask(cluster, client, "AUTH", "app", "secret") == b"OK"


@pytest.mark.long
def test_the_check_of_permissions_does_not_take_a_turn_for_each_command():
    cluster, client = started(timer=EveryThousandthPausePoint)
    restricted(cluster, client)
    client.send(*INCREMENTS)
    for _ in range(50):
        cluster.step()
    assert client.take_replies() == [list(range(1, 2001))]


@pytest.mark.parametrize(
    "words",
    [
        [*INCREMENTS, "2", "INCR", "other"],
        ["MSET", *["n", "1"] * MANY_ARGUMENTS, "other", "1"],
        ["MGET", *["n"] * MANY_ARGUMENTS, "other"],
    ],
    ids=["transaction", "write", "read"],
)
@pytest.mark.long
def test_the_last_key_of_a_long_request_needs_permission(words):
    cluster, client = started(timer=EveryThousandthPausePoint)
    restricted(cluster, client)
    assert str(ask(cluster, client, *words)).startswith("NOPERM")
    assert ask(cluster, client, "EXISTS", "n") == 0


def test_watched_keys_count_as_a_part_of_their_transaction():
    cluster, client = started(large_request=LargeRequestLimits(max_request_bytes=5000))
    assert ask(cluster, client, "WATCH", *MANY[:10]) == b"OK"
    refusal = ask(cluster, client, "WATCH", *MANY[10:20])
    assert str(refusal) == "ERR transaction exceeds maximum allowed size (5000 bytes)"
    assert str(transact(cluster, client, ["INCR", "n"])[-1]).startswith("EXECABORT")


ENDLESS = ["EVAL", "while true do end", "0"]


def test_an_undone_transaction_leaves_the_database_as_it_was():
    cluster, client = started()
    ask(cluster, client, "CONFIG", "SET", "max-work-ms", "10")
    ask(cluster, client, "SET", "n", "1")
    assert str(transact(cluster, client, ["SELECT", "1"], ENDLESS)[-1]).startswith("EXECABORT")
    assert ask(cluster, client, "GET", "n") == b"1"


def test_once_answers_an_undone_transaction_with_a_code_that_every_clerk_knows():
    # Earlier Clerks take EXECABORT for an unknown outcome, and repeat until their deadline.
    cluster, client = started(timer=EveryThousandthPausePoint)
    ask(cluster, client, "CONFIG", "SET", "max-work-ms", "10")
    ask(cluster, client, "CONFIG", "SET", "maxmemory", "1mb")
    once = ["ONCE", str(ask(cluster, client, "QUORATE.SESSION"))]
    reply = ask(cluster, client, *once, "1", "0", "QUORATE.EXEC", "0", "3", *ENDLESS)
    assert str(reply).startswith("ERR Transaction discarded because of: ")
    growth = ["4", "SETRANGE", "k", "3000000", "v"]
    assert str(ask(cluster, client, *once, "2", "0", "QUORATE.EXEC", "0", *growth))[:4] == "OOM "
