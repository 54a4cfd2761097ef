"""What bounds the work and the memory of an entry, and where a long one pauses."""

import tracemalloc
from contextlib import contextmanager

import pytest
from tests.kv.server import Server
from tests.support.slice_timers import EveryPausePoint, run_in_slices

from quorate.kv.data.keyspace import MAX_EXCESS_BYTES
from quorate.kv.formats.entries import (
    ChangeSettings,
    LoggedCommand,
    LoggedTransaction,
    ProposeMaxMemory,
    SetMaxMemory,
    decode_reply,
    encode_request,
)
from quorate.kv.formats.reply_encoding import encode_reply
from quorate.kv.formats.short_writes import encode_command
from quorate.kv.work import SHORT_WORK_MS, STEPS_PER_MS, TOO_MUCH_WORK
from quorate.kv.writes import decode_long_write
from quorate.protocol.replies import OK, ErrorReply, Shape, Shaped
from quorate.protocol.reply_size import reply_bytes
from quorate.slices import Slicer

MIB = 1024 * 1024
MALFORMED = ErrorReply("ERR", "malformed command")


def limited(max_memory):
    server = Server()
    server.apply(SetMaxMemory("", max_memory))
    return server


def figures(server):
    return server.machine.figures(is_entry_open=False)


def assert_aborted(server, calls, reason):
    digest = server.machine.digest()
    reply = server.transact(*calls)
    assert reply.code == "EXECABORT"
    assert reason in reply.text
    assert server.machine.digest() == digest


@contextmanager
def peak_below(size):
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < size
    finally:
        tracemalloc.stop()


# ---------------------------------------------------------------------- settings


def test_ceiling_of_level_7_is_state_only_while_it_differs_from_the_default():
    server = Server(7)
    digest = server.machine.digest()
    assert server.configure("max-work-ms", 10) == OK
    assert figures(server.restart()).settings.max_work_ms == 10
    assert server.restart().machine.digest() == server.machine.digest() != digest
    server.configure("max-work-ms", SHORT_WORK_MS)
    assert server.machine.digest() == digest


@pytest.mark.parametrize(
    ("level", "setting"),
    [
        (6, ChangeSettings("", {"max-work-ms": "10"})),
        (6, ProposeMaxMemory(1)),
        (7, ChangeSettings("", {"max-work-ms": "0"})),
    ],
)
def test_impossible_setting(level, setting):
    assert Server(level).apply(setting) == MALFORMED


@pytest.mark.parametrize("wrong", [("max-work-ms", "soon"), ("unknown", 1)])
def test_settings_change_together_or_not_at_all(wrong):
    server = Server()
    before = figures(server).settings
    assert server.configure("maxmemory", "1mb", *wrong) == MALFORMED
    assert figures(server).settings == before
    assert server.configure("maxmemory", "1mb", "max-work-ms", 10) == OK
    settings = figures(server.restart()).settings
    assert (settings.max_memory, settings.max_work_ms) == (MIB, 10)
    assert server.apply(ProposeMaxMemory(80)) == 0


@pytest.mark.parametrize("chosen", [0, 5])
def test_proposed_limit_replaces_only_another_proposal(chosen):
    server = Server()
    assert server.apply(ProposeMaxMemory(100)) == 1
    server = server.restart()
    assert server.apply(ProposeMaxMemory(90)) == 1
    assert figures(server).settings.max_memory == 90
    server.apply(SetMaxMemory("", chosen))
    server = server.restart()
    assert server.apply(ProposeMaxMemory(80)) == 0
    assert figures(server).settings.max_memory == chosen


def test_limit_of_an_earlier_level_was_chosen():
    server = Server(6)
    server.apply(SetMaxMemory("", 5))
    server.level = 7
    assert server.apply(ProposeMaxMemory(80)) == 0


# ---------------------------------------------------------------------- work


@pytest.mark.long
def test_ceiling_holds_for_the_sum_of_a_transaction():
    server = Server()
    server.configure("max-work-ms", 10)
    server.write("SET", 0, "old", "EX", 100)
    assert_aborted(server, [("SET", n, n) for n in range(6_000)], TOO_MUCH_WORK)
    assert_aborted(server, [("INCR", 0)] * 4_000, TOO_MUCH_WORK)  # each fails


@pytest.mark.parametrize(
    "words",
    [("SET", "v"), ("DEL",), ("EXPIRE", 9), ("HSET", "f", "v"), ("ZADD", 1, "m"), ("RPUSH", "e")],
)
def test_price_lets_a_transaction_have_200_000_commands(words):
    server = Server()
    calls = [(words[0], f"key:{n}", *words[1:]) for n in range(200)]
    server.transact(*calls)
    assert 0 < server.machine.entry_steps * 1_000 < SHORT_WORK_MS * STEPS_PER_MS


@pytest.mark.both_builds
@pytest.mark.long
@pytest.mark.processor(5)
def test_reads_of_a_large_string_that_fail_end_soon():
    """Each of them copied the string and then found its reply too long: minutes on every node."""
    server = Server()
    server.configure("max-work-ms", 100)
    server.write("SETBIT", "k", 300_000_000, 1)
    server.transact(*[("GET", "k")] * 10_000)


@pytest.mark.parametrize("words", [("SET", 1, 1), ("DEL", 1), ("APPEND", 1, 1), ("MSET", 1, 1)])
def test_writes_of_level_1_count_from_level_7_on(words):
    old, new = Server(6), Server(7)
    assert old.write(*words) == new.write(*words)
    assert old.machine.entry_steps == 0 < new.machine.entry_steps


def test_script_at_its_limit_undoes_its_transaction_with_all_scripts():
    server = Server()
    server.configure("max-work-ms", 10)
    first = server.write("SCRIPT", "LOAD", "return 1")
    server.write("SCRIPT", "LOAD", "return 2")
    calls = [
        ("SET", "k", 1),
        ("EVALSHA", first, 0),
        ("FUNCTION", "LOAD", "#!lua name=a\nredis.register_function('f', function() end)"),
        ("SCRIPT", "FLUSH"),
        ("EVAL", "redis.call('INCR', 'k') while true do end", 0),
    ]
    assert_aborted(server, calls, "")
    assert server.transact(*calls[:2], ("EVAL", "error('own')", 0))[:2] == [OK, 1]


# ---------------------------------------------------------------------- memory


def test_transaction_that_outgrows_the_margin_is_undone():
    server = limited(MIB)
    assert_aborted(server, [("SET", n, bytes(10_000)) for n in range(300)], "OOM")
    assert server.transact(*[("SET", n, bytes(10_000)) for n in range(150)]) == [OK] * 150
    assert server.write("SET", "k", 1).code == "OOM"


@pytest.mark.parametrize("words", [("SET", "k"), ("APPEND", "k"), ("MSET", "k")])
def test_write_of_level_1_that_outgrows_the_margin_is_refused(words):
    assert limited(MIB).write(*words, bytes(3 * MIB)).code == "OOM"


def test_set_under_a_limit_keeps_its_position_in_an_entry_of_level_6():
    """The random numbers of the next command follow from its position."""
    popped = []
    for first in (encode_command([b"SET", b"k", b"v"]), encode_words(b"INCR", b"k")):
        server = Server(6)
        server.apply(SetMaxMemory("", MIB))
        server.write("SADD", "set", *range(100))
        server.enter()
        server.machine.apply(first)
        popped.append(server.machine.apply(encode_words(b"SPOP", b"set", b"5")))
    assert popped[0] == popped[1]


def encode_words(*words):
    return encode_request(LoggedCommand(0, "", [*words]))


@pytest.mark.parametrize("words", [("SET", "k"), ("HSET", "k", "f"), ("SETRANGE", "k", 0)])
def test_what_undo_keeps_counts_as_data_at_level_7(words):
    server = Server(7)
    server.configure("maxmemory", 2 * MIB)
    server.write(*words, b"a" * (2 * MIB - 10_000))
    assert_aborted(server, [(*words, b"b" * (2 * MIB - 10_000))], "OOM")


@pytest.mark.parametrize("change", [("PEXPIRE", "k", 9), ("RENAME", "k", "l"), ("APPEND", "k", 1)])
def test_value_that_stays_does_not_count_twice(change):
    server = limited(4 * MIB)
    server.write("SET", "k", bytes(3 * MIB))
    assert server.transact(change, ("SET", "other", 1))[1] == OK


@pytest.mark.long
@pytest.mark.parametrize(
    "calls",
    [
        [("COPY", "string", "k", "REPLACE"), ("APPEND", "k", "x")],
        [("SETRANGE", "string", 5, bytes(2_000))] * 10,
        [("SUNIONSTORE", "k", "set"), ("SADD", "k", "x")],
    ],
)
def test_key_that_is_written_again_and_again_is_kept_once(calls):
    server = limited(MIB)
    server.write("SET", "string", bytes(200_000))
    server.write("SADD", "set", *range(200))
    encoded = encode_request(
        LoggedTransaction("", [], [(0, [to_bytes(word) for word in each]) for each in calls] * 40)
    )
    server.enter()
    with peak_below(MIB):
        assert len(decode_reply(server.machine.apply(encoded))) == 40 * len(calls)


def to_bytes(word):
    return word if isinstance(word, bytes) else str(word).encode()


@pytest.mark.long
def test_full_cluster_serves_reads_and_deletions():
    server = Server()
    server.write("MSET", "string", bytes(16 * MIB), "longer", bytes(20 * MIB))
    server.write("RPUSH", "list", *[bytes(MIB)] * 12)
    server.write("MSET", *range(100))
    server.apply(SetMaxMemory("", 1))
    script = "redis.call('LTRIM', 'list', 0, 0) return redis.call('DEL', 2)"
    calls = [("GETDEL", "string"), ("DEL", 0, "longer"), ("EVAL", script, 0), ("EXPIRE", 4, 9)]
    assert server.transact(*calls, ("FLUSHALL",)) == [bytes(16 * MIB), 2, 1, 1, OK]
    assert figures(server).data_bytes == 0


def test_replies_of_a_transaction_are_bounded_by_the_limit_on_memory():
    server = limited(20 * MIB)
    value = bytes(9 * MIB)
    server.write("SET", "k", value)
    first, *refused, length = server.transact(
        *[(n, "k") for n in ("GET", "GET", "GETDEL", "STRLEN")]
    )
    assert (first, length) == (value, len(value))
    assert all("reply exceeds" in each.text for each in refused)


@pytest.mark.long
@pytest.mark.parametrize("call", ["GETDEL k", "GETEX k EX 9", "GETSET k x", "SET k x GET"])
def test_a_write_does_not_answer_with_a_value_beyond_that_bound(call):
    """Its copies in the entry, the session and the reply ended a node with little memory."""
    server = limited(20 * MIB)
    server.write("SETRANGE", "k", 18 * MIB, "x")
    assert "reply exceeds" in server.write(*call.split()).text
    assert "reply exceeds" in server.transact(call.split())[0].text
    assert (server.read("STRLEN", "k"), server.read("TTL", "k")) == (18 * MIB + 1, -1)


def test_the_default_limit_of_small_nodes_allows_shorter_replies():
    server = Server(max_value_bytes=64 * MIB)
    server.apply(ProposeMaxMemory(41 * MIB))
    server.write("SETRANGE", "k", 11 * MIB, "x")
    assert "reply exceeds" in server.write("GETEX", "k").text


@pytest.mark.long
@pytest.mark.parametrize("kind", ["ok", "err"])
def test_texts_of_scripts_count_as_replies(kind):
    text = f"{{{kind} = string.rep('x', 4000)}}"
    script = ("EVAL", f"local all = {{}} for n = 1, 600 do all[n] = {text} end return all", 0)
    assert_aborted(limited(MIB), [("SET", "k", 1), *[script] * 20], "reply exceeds")


@pytest.mark.long
@pytest.mark.parametrize("level", [6, 7])
@pytest.mark.parametrize("way", ["entries", "transaction", "snapshot"])
def test_removed_values_are_freed_although_no_turn_comes_between(level, way):
    """In a replay, 2 MB of data that were replaced 350 times took more than 256 MiB."""
    server = Server(level)
    server.write("RPUSH", "list", *[b"%02000d" % n for n in range(1_100)])
    calls = [("COPY", "list", "k", "REPLACE"), ("FLUSHDB",)]
    server.write(*calls[0])
    snapshot = server.machine.snapshot() if way == "snapshot" else None
    fill = ("RPUSH", "k", *[bytes(2_000)] * 1_100)
    with peak_below(MAX_EXCESS_BYTES + 12 * MIB):
        for number in range(12):
            if way == "transaction":
                server.transact(fill, ("DEL", "k"))
            else:
                server.write(*fill)
                server.write(*(calls[1] if number > 9 else ("DEL", "k")))
    del snapshot


@pytest.mark.parametrize("removal", [("DEL", "list"), ("FLUSHALL",)])
@pytest.mark.parametrize("way", ["entry", "transaction", "script"])
@pytest.mark.long
def test_large_value_is_freed_at_leisure_while_no_new_data_takes_its_place(way, removal):
    """After a transaction or script, the next write waited until nearly all was freed."""
    server = Server()
    server.write("RPUSH", "list", *[bytes(2_000)] * 10_000)
    if way == "transaction":
        server.transact(removal)
    elif way == "script":
        server.write("EVAL", "redis.call(unpack(ARGV))", 0, *removal)
    else:
        server.write(*removal)
    server.write("SET", "k", 1)
    assert all(server.machine.free() for _ in range(15))


@pytest.mark.long
def test_databases_that_undo_keeps_count():
    """Each took 3 KB and counted a twentieth of that."""
    server = limited(MIB)
    with peak_below(8 * MIB):
        assert_aborted(server, [("SET", "k", 1), ("FLUSHDB",)] * 5_000, "changes exceed")


# ---------------------------------------------------------------------- slices


@pytest.mark.long
@pytest.mark.parametrize("max_work_ms", [10, SHORT_WORK_MS])
def test_long_transaction_pauses_and_shows_the_figures_from_before(max_work_ms):
    server, twin = Server(), Server()
    calls = [("FLUSHALL",), *[("SET", f"key:{n}", n) for n in range(5_000)]]
    for each in (server, twin):
        each.configure("max-work-ms", max_work_ms)
        each.write("SET", "k", 1, "EX", 9, database=2)
    before = figures(server)

    def look():
        assert server.machine.figures(is_entry_open=True) == before

    reply, pauses = run_in_slices(lambda: server.transact(*calls), look)
    assert pauses > 50
    assert reply == twin.transact(*calls)
    assert server.machine.digest() == twin.machine.digest()


def test_machine_with_a_cancelled_transaction_is_freed_in_steps():
    """A snapshot from the leader ends an open entry."""
    server, slicer = Server(), Slicer(EveryPausePoint())
    server.write("MSET", *range(10_000))
    slicer.run(lambda: server.transact(*[("INCR", "k")] * 1_000))
    slicer.cancel()
    assert len([*server.machine.dismantle()]) > 10


@pytest.mark.parametrize("wrong", [(0, []), (16, [b"PING"]), (-1, [b"PING"]), (0, 5), "call"])
def test_long_transaction_with_a_malformed_call_changes_nothing(wrong):
    server = Server()
    calls = [(0, [b"SET", b"k", bytes(100_000)]), wrong]
    assert server.apply(LoggedTransaction("", [], calls)) == MALFORMED
    assert server.read("DBSIZE") == 0


@pytest.mark.long
def test_many_words_are_decoded_in_slices():
    words = [b"RPUSH", b"k", *[b"%d" % n for n in range(70_000)], b"", bytes(300), bytes(70_000)]
    request = LoggedCommand(3, "7", words)
    decoded, pauses = run_in_slices(lambda: decode_long_write(encode_request(request)))
    assert decoded == request
    assert pauses > 30
    calls = [(1, [b"PING"]), (2, words)]
    assert [*decode_long_write(encode_request(LoggedTransaction("", [], calls)))] == calls
    assert Server().apply(LoggedCommand(0, "", [*words, 5])) == MALFORMED


def test_copies_of_a_long_reply_have_pause_points_between_them():
    """Three copies of 60 MB took 190 ms together."""
    reply = [bytes(10_000)] * 200
    assert run_in_slices(lambda: encode_reply(reply, cuts_arrays=True))[1] >= 3


@pytest.mark.long
@pytest.mark.parametrize("cuts_arrays", [False, True])
def test_long_reply_is_measured_encoded_and_decoded_in_slices(cuts_arrays):
    items = [b"%04d" % n for n in range(10_000)]
    reply = [items, Shaped(Shape.SET, items), [OK, [1.5, None]] * 5_000]
    size, pauses = run_in_slices(lambda: reply_bytes(reply))
    assert size == 80_000
    assert pauses > 10
    encoded, pauses = run_in_slices(lambda: encode_reply(reply, cuts_arrays=cuts_arrays))
    assert pauses > 10
    decoded, pauses = run_in_slices(lambda: decode_reply(encoded))
    assert decoded == reply
    assert (pauses > 10) == cuts_arrays
