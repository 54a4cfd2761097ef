"""The commands on scripts and functions: their replies beside Redis, their state, their limits."""

import pytest
from tests.kv.comparison import Comparison
from tests.kv.lua.script_calls import CALLS, LIBRARY, library
from tests.kv.redis_server import needs_redis
from tests.kv.server import START_MS, Server

from quorate.kv.data.script_store import MAX_EVALUATED_SCRIPTS, MAX_FUNCTIONS, sha_of
from quorate.kv.formats.entries import ChangeSettings
from quorate.node.parts import COMMANDS
from quorate.protocol.replies import NULL_ARRAY, OK
from quorate.wire.resp_reply import encode_reply

pytestmark = pytest.mark.both_builds

ENDLESS = "redis.call('INCR', 'n') while true do end"
TOO_MUCH = "string.rep('x', 2e9)"


@pytest.mark.long
@needs_redis(7, 2)
@pytest.mark.parametrize("protocol", [2, 3])
def test_same_replies_as_redis(redis, protocol):
    both = Comparison(redis, protocol)
    replies = [(words, *both.replies(*words)) for words in CALLS]
    assert [each for each in replies if each[1] != each[2]] == []
    both.check_data()


@pytest.mark.long
def test_restored_server_answers_alike():
    server, restored = Server(), Server()
    for words in CALLS:
        restored = restored.restart()
        assert server.write(*words) == restored.write(*words)
        assert server.machine.digest() == restored.machine.digest()


def test_time_is_that_of_the_entry():
    server = Server()
    server.now_ms += 7
    server.machine.set_date(START_MS + 5000)
    assert server.write("EVAL", "return redis.call('TIME')", 0) == [b"1700000000", b"7000"]


def test_wait_answers_at_once_from_level_7_on():
    script = "return redis.pcall('WAIT', 1, ARGV[1])"
    assert Server(7).write("EVAL", script, 0, 0) == 0
    assert Server(7).write("EVAL", script, 0, -1).text == "timeout is negative"
    assert "not allowed" in Server(6).write("EVAL", script, 0, 0).text


@pytest.mark.parametrize(
    ("value", "reply", "at_level_7"),
    [
        ("redis.REDIS_VERSION .. ' ' .. redis.REDIS_VERSION_NUM", b"7.4.0 459776", "7.2.0 459264"),
        ("#{unpack(cjson.decode('[' .. ('1,'):rep(7998) .. '1]'))}", 7999, "too many results"),
        ("server == redis", 1, "nonexistent global"),
        ("{next(os), (next(os, 'clock'))}", [b"clock"], "nonexistent global"),
        ("redis.call('XREAD', 'BLOCK', 0, 'STREAMS', 's', '$')", None, "not allowed"),
        ("redis.call('WAITAOF', 0, 1, 0)", [0, 0], "Unknown"),
        ("redis.pcall('WAITAOF', 0, 0, -1).err", b"ERR timeout is negative", "Unknown"),
    ],
)
@pytest.mark.long
def test_scripts_are_those_of_redis_7_4_from_level_8_on(value, reply, at_level_7):
    assert Server(8).write("EVAL", f"return {value}", 0) == reply
    assert at_level_7 in str(Server(7).write("EVAL", f"return {value}", 0))


def test_library_has_server_while_it_loads_and_os_afterwards():
    server, start = Server(), "#!lua name=a\n"
    assert "variable 'os'" in server.write("FUNCTION", "LOAD", f"{start}os.clock()").text
    body = "server.register_function('f', function() return server.call('ECHO', os.clock()) end)"
    server.write("FUNCTION", "LOAD", start + body)
    assert 0 <= float(server.write("FCALL", "f", 0)) < 0.001


def test_clock_shows_the_counted_work():
    server = Server()
    server.apply(ChangeSettings("", {"max-work-ms": "10"}))
    script = "local n = 0 while os.clock() < ARGV[1] / 1000 do n = n + 1 end return n"
    assert server.write("EVAL", script, 0, 9) == server.write("EVAL", script, 0, 9) > 0
    assert "undone" in server.write("EVAL", script, 0, 11).text


@pytest.mark.parametrize(
    ("script", "part"),
    [
        (rb"return {err = 'B\233D \233\r\nx\0y'}", b"-B\xe9D \xe9  x\r\n"),
        (rb"return {{err = '\233'}, {ok = '\233'}}", b"*2\r\n-\xe9\r\n+\xe9\r\n"),
        (rb"error('\195\169\233')", b":1: \xc3\xa9\xe9 script: "),
        (b"\xe9", b"near '\xe9'"),
    ],
)
@pytest.mark.long
def test_errors_and_statuses_keep_their_bytes_from_level_8_on(script, part):
    assert part in encode_reply(Server(8).write("EVAL", script, 0), 2)
    replaced = part.decode(errors="replace").encode()
    assert replaced in encode_reply(Server(7).write("EVAL", script, 0), 2)


def test_each_command_has_random_numbers_of_its_own():
    server = Server()
    server.write("SADD", "s", *range(100))
    script = "local t = {} for i = 1, 20 do t[i] = redis.call('SRANDMEMBER', 's') end return t"
    assert len({*server.write("EVAL", script, 0)}) > 10


@pytest.mark.long
def test_new_texts_evict_neither_loaded_nor_used_scripts():
    server = Server()
    loaded = server.write("SCRIPT", "LOAD", "return 'loaded'")
    for number in range(MAX_EVALUATED_SCRIPTS + 1):
        assert server.write("EVAL", f"return {number}", 0) == number
        if number == 500:
            server.write("EVALSHA", sha_of(b"return 0"), 0)
            server = server.restart()
    shas = [sha_of(b"return %d" % number) for number in range(3)]
    assert server.write("SCRIPT", "EXISTS", loaded, *shas) == [1, 1, 0, 1]


def test_snapshot_has_the_scripts_of_its_beginning():
    server = Server()
    empty = server.machine.digest()
    server.transact(("SCRIPT", "LOAD", "return 1"), ("FUNCTION", "LOAD", LIBRARY))
    digest, snapshot = server.machine.digest(), server.machine.snapshot()
    server.transact(("SCRIPT", "FLUSH"), ("FUNCTION", "FLUSH"))
    assert server.restored(snapshot).machine.digest() == digest != empty


def test_dump_is_restored_as_a_whole_or_not_at_all():
    server = Server()
    server.transact(*[("FUNCTION", "LOAD", library(name, name)) for name in "ab"])
    dump = server.write("FUNCTION", "DUMP")
    server.transact(("FUNCTION", "DELETE", "a"), ("FUNCTION", "LOAD", library("c", "c")))

    def names():
        return b"".join(each["library_name"] for each in server.write("FUNCTION", "LIST"))

    assert "checksum" in server.write("FUNCTION", "RESTORE", dump[:-1] + b"x").text
    assert server.write("FUNCTION", "RESTORE", dump).text == "Library b already exists"
    assert names() == b"bc"
    assert (server.write("FUNCTION", "RESTORE", dump, "REPLACE"), names()) == (OK, b"bca")
    assert (server.write("FUNCTION", "RESTORE", dump, "FLUSH"), names()) == (OK, b"ab")


@pytest.mark.long
def test_functions_are_limited():
    server = Server()
    source = (
        "#!lua name={0}\nfor i = 1, 100 do redis.register_function('{0}_'..i, function() end) end"
    )
    for number in range(MAX_FUNCTIONS // 100):
        assert server.write("FUNCTION", "LOAD", source.format(number)) == b"%d" % number
    assert "FUNCTION DELETE" in server.write("FUNCTION", "LOAD", LIBRARY).text


@pytest.mark.long
def test_scripts_of_a_transaction_share_a_budget_at_level_6():
    server = Server(level=6)
    quick = ("EVAL", "return redis.call('INCR', 'n')", 0)
    assert server.transact(*[quick] * 1000)[-1] == 1000
    first, *_, last, total = server.transact(
        quick, *[("EVAL", ENDLESS, 0)] * 1000, quick, ("GET", "n")
    )
    assert (first, total) == (1001, b"1001")
    assert "too many scripts" in last.text


@pytest.mark.parametrize("ending", [TOO_MUCH, "local t = {} t[1] = t return t"])
def test_error_at_a_limit_says_that_nothing_took_effect(ending):
    """Other errors of a script leave its writes in place, so a caller has to tell them apart."""
    server = Server()
    reply = server.write("EVAL", f"redis.call('INCR', 'n') {ending}", 0)
    assert reply.text.startswith("the script was undone: ")
    assert server.read("GET", "n") is None


@pytest.mark.long
def test_script_with_a_refused_reply_is_undone_at_level_6():
    server = Server(level=6)
    server.write("SET", "large", bytes(1024 * 1024))
    script = "redis.call('INCR', 'n') return 'one byte too many'"
    assert (
        "reply exceeds" in server.transact(*[("GET", "large")] * 32, ("EVAL", script, 0))[-1].text
    )
    assert server.read("GET", "n") is None


def test_watch_sees_only_writes_that_stand():
    server = Server()
    watched = [(0, b"n", *server.watch(b"n")[0])]
    server.write("EVAL", f"redis.call('INCR', 'n') {TOO_MUCH}", 0)
    assert server.transact(watched=watched) == []
    server.write("EVAL", "redis.call('INCR', 'n') error('mine')", 0)
    assert server.transact(watched=watched) == NULL_ARRAY


def test_script_makes_no_key_that_clients_cannot_name():
    reply = Server().write("EVAL", "return redis.pcall('SET', ARGV[1], 1)", 0, bytes(70_000))
    assert "key exceeds" in reply.text


NOT_ALLOWED = (
    "ACL AUTH BGSAVE CLIENT COMMAND CONFIG DEBUG DISCARD EVAL EVALSHA EVALSHA_RO EVAL_RO EXEC "
    "FCALL FCALL_RO FUNCTION HELLO INFO LASTSAVE MULTI ONCE QUIT RESET ROLE SCRIPT UNWATCH WATCH"
)
BY_LEVEL = {
    6: "WAIT",
    7: "PSUBSCRIBE PUNSUBSCRIBE RESTORE SSUBSCRIBE SUBSCRIBE SUNSUBSCRIBE UNSUBSCRIBE",
}


@pytest.mark.long
@pytest.mark.parametrize("level", [6, 7])
def test_no_node_command_changes_the_error_that_a_script_gets(level):
    """A script can store the error, so it must not follow from the commands of a release."""
    server = Server(level)
    refused = {
        name
        for name in COMMANDS
        if "not allowed" in str(server.write("EVAL", "return redis.pcall(ARGV[1])", 0, name))
    }
    assert refused == {*NOT_ALLOWED.encode().split(), *BY_LEVEL[level].encode().split()}
