"""What a comparison with Redis cannot show: time, limits, and streams as values of keys."""

import tracemalloc

import pytest
from tests.kv.server import START_MS, Server

from quorate.kv.data.types.streams.groups import MAX_NAME_BYTES
from quorate.kv.formats.entries import MALFORMED_REPLY, decode_reply
from quorate.kv.work import COPIED_PER_STEP
from quorate.protocol.replies import NULL_ARRAY, OK, SimpleString

LARGEST = 2**64 - 1
READ = ("XREADGROUP", "GROUP", "g", "ann")


@pytest.fixture
def server():
    server = Server()
    server.write("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    return server


def fill(server, count, value="v"):
    server.transact(*[("XADD", "s", "1-*", "f", value)] * count)


def as_dict(reply):
    return dict(zip(reply.items[::2], reply.items[1::2], strict=True))


def test_earlier_levels_have_no_streams():
    server = Server(6)
    assert server.write("XADD", "s", "*", "f", "v") == decode_reply(MALFORMED_REPLY)
    assert "Unknown Redis command" in server.write("EVAL", "redis.call('XLEN', 's')", 0).text


def test_ids_follow_the_unix_time_and_only_grow(server):
    assert server.write("XADD", "s", "*", "f", "v") == b"%d-0" % START_MS
    assert server.write("XADD", "s", "*", "f", "v") == b"%d-1" % START_MS
    server.machine.shift_dates(-60_000, index=server.index)
    assert server.write("XADD", "s", "*", "f", "v") == b"%d-2" % START_MS
    assert server.write("XADD", "new", "*", "f", "v") == b"%d-0" % (START_MS - 60_000)
    server.write("XSETID", "s", f"{START_MS}-{LARGEST}")
    assert server.write("XADD", "s", "*", "f", "v") == b"%d-0" % (START_MS + 1)


def test_a_correction_of_the_date_changes_no_idle_time(server):
    fill(server, 1)
    server.write(*READ, "STREAMS", "s", ">")
    server.machine.shift_dates(-60_000, index=server.index)
    server.now_ms += 70
    assert server.write(*READ, "STREAMS", "s", ">") == NULL_ARRAY
    server.now_ms += 30
    assert server.write("XCLAIM", "s", "g", "bob", 101, "1-0") == []
    assert server.read("XPENDING", "s", "g", "-", "+", 1) == [[b"1-0", b"ann", 100, 1]]
    ann, bob = map(as_dict, server.read("XINFO", "CONSUMERS", "s", "g"))
    assert (ann[b"idle"], ann[b"inactive"], bob[b"inactive"]) == (30, 100, -1)
    date_ms = server.now_ms - 60_000 - 5
    assert server.write("XCLAIM", "s", "g", "bob", 100, "1-0", "TIME", date_ms, "JUSTID") == [
        b"1-0"
    ]
    assert server.read("XPENDING", "s", "g", "-", "+", 1) == [[b"1-0", b"bob", 5, 1]]
    (group,) = as_dict(server.read("XINFO", "STREAM", "s", "FULL"))[b"groups"]
    assert as_dict(group)[b"pending"] == [[b"1-0", b"bob", date_ms, 1]]


def test_an_empty_stream_stays():
    server = Server()
    server.write("XADD", "s", "MAXLEN", 0, 7, "f", "v")
    server.write("PEXPIRE", "s", 100)
    assert server.write("MOVE", "s", 1) == 1
    server.write("SWAPDB", 0, 1)
    server = server.restart()
    assert server.read("TYPE", "s") == SimpleString("stream")
    assert server.read("OBJECT", "ENCODING", "s") == b"stream"
    assert server.read("SCAN", 0, "TYPE", "stream") == [b"0", [b"s"]]
    assert server.write("XADD", "s", "7-*", "f", "v") == b"7-1"
    assert server.read("PTTL", "s") == 100


def test_an_id_can_be_used_again_once_the_stream_has_forgotten_it(server):
    fill(server, 101)
    server.write("XDEL", "s", "1-99", "1-100")
    assert server.write("XSETID", "s", "1-100", "MAXDELETEDID", "0-1") == OK
    assert server.write("XSETID", "s", "1-98") == OK
    fill(server, 1, "again")
    assert server.read("XREVRANGE", "s", "1-99", "1-99") == [[b"1-99", [b"f", b"again"]]]


def test_counters_stay_within_64_bits(server):
    server.write("XSETID", "s", 0, "ENTRIESADDED", 2**63 - 1)
    server.write("XGROUP", "SETID", "s", "g", 0, "ENTRIESREAD", 2**63 - 1)
    fill(server, 3)
    server.write(*READ, "STREAMS", "s", ">")
    server.write("XCLAIM", "s", "g", "ann", 0, "1-0", "RETRYCOUNT", 2**63 - 1)
    server.write("XCLAIM", "s", "g", "ann", 0, "1-0")
    server.write(*READ, "STREAMS", "s", 0)
    assert server.read("XPENDING", "s", "g", "-", "+", 1)[0][3] == 2**63 - 1
    assert as_dict(server.read("XINFO", "GROUPS", "s")[0])[b"entries-read"] == 2**63 - 1


def test_block_does_not_wait_in_a_transaction_or_a_script(server):
    calls = ("XREAD", "BLOCK", 0, "STREAMS", "s", "$"), (*READ, "BLOCK", 5, "STREAMS", "s", ">")
    assert server.transact(*calls) == [NULL_ARRAY, NULL_ARRAY]
    for words in calls:
        call = "EVAL", "return redis.pcall(unpack(ARGV))", 0, *words
        assert server.write(*call) is None
        assert "not allowed with BLOCK option from scripts" in Server(7).write(*call).text


def test_only_a_change_aborts_a_transaction_that_watches(server):
    fill(server, 1)
    server.write(*READ, "STREAMS", "s", ">")
    watched = [(0, b"s", *server.watch(b"s")[0])]
    for words in (("XACK", "s", "g", 9), ("XDEL", "s", 9), ("XTRIM", "s", "MAXLEN", "~", 1)):
        assert server.transact(words, watched=watched) == [0]
    server.write("XACK", "s", "g", "1-0")
    assert server.transact(("XLEN", "s"), watched=watched) == NULL_ARRAY


@pytest.mark.parametrize(
    "words",
    [
        ("XGROUP", "CREATE", "s", "...", 0),
        ("XGROUP", "CREATECONSUMER", "s", "g", "..."),
        ("XREADGROUP", "GROUP", "g", "...", "STREAMS", "s", ">"),
        ("XAUTOCLAIM", "s", "g", "...", 0, 0),
    ],
)
def test_a_long_name_is_refused(server, words):
    long = "x" * (MAX_NAME_BYTES + 1)
    assert "name exceeds" in server.write(*(long if w == "..." else w for w in words)).text


# ---------------------------------------------------------------------- work and memory


@pytest.mark.long
def test_a_command_at_the_ceiling_on_work_changes_nothing(server):
    fill(server, 2500)
    server.write(*READ, "STREAMS", "s", ">")
    server.configure("max-work-ms", 10)
    ids = [f"1-{number}" for number in range(2500)]
    digest = server.machine.digest()
    for words in (
        ("XACK", "s", "g", *ids),
        ("XDEL", "s", *ids, *ids),
        ("XCLAIM", "s", "g", "bob", 0, *ids),
        ("XAUTOCLAIM", "s", "g", "bob", 0, 0, "COUNT", 2500),
        ("XREADGROUP", "GROUP", "g", "bob", "STREAMS", *["s"] * 2000, *[">"] * 2000),
        (*READ, "STREAMS", "s", 0),
    ):
        assert "work exceeds" in server.write(*words).text
    assert server.machine.digest() == digest
    assert "work exceeds" in server.read("XRANGE", "s", "-", "+").text
    assert server.write("XGROUP", "DELCONSUMER", "s", "g", "ann") == 2500


@pytest.mark.long
@pytest.mark.parametrize(
    ("setting", "count", "value"),
    [(("max-work-ms", 10), 1500, "v"), (("maxmemory", "40mb"), 3, "v" * 5_000_000)],
    ids=["work", "size"],
)
def test_a_consumer_gets_a_large_backlog_in_parts(server, setting, count, value):
    fill(server, count, value)
    server.configure(*setting)
    parts = []
    while (reply := server.write(*READ, "STREAMS", "s", ">")) != NULL_ARRAY:
        parts.append([entry_id for entry_id, _ in reply.items[1]])
    assert len(parts) == 3
    assert [each for part in parts for each in part] == [b"1-%d" % n for n in range(count)]


def test_an_entry_that_is_left_for_the_next_reply_is_paid_for(server):
    fill(server, 2, "v" * 5_000_000)
    server.configure("maxmemory", "40mb")
    server.write(*READ, "STREAMS", "s", "s", ">", ">")
    assert server.machine.entry_steps > 4 * 5_000_000 // COPIED_PER_STEP


def test_a_full_cluster_takes_no_entry_and_can_be_drained(server):
    fill(server, 100, "v" * 1000)
    server.configure("maxmemory", 50_000)
    assert server.write("XADD", "s", "*", "f", "v").code == "OOM"
    assert server.write("XGROUP", "CREATE", "s", "late", 0) == OK
    assert len(server.write(*READ, "STREAMS", "s", ">").items[1]) == 100
    assert server.write("XTRIM", "s", "MAXLEN", 10) == 90
    assert server.write("XADD", "s", "2", "f", "v") == b"2-0"


def test_a_stream_without_entries_and_with_many_consumers_is_freed_in_steps(server):
    server.transact(*[("XGROUP", "CREATECONSUMER", "s", "g", name) for name in range(1000)])
    server.write("DEL", "s")
    assert [server.machine.free() for _ in range(5)][::4] == [True, False]


@pytest.mark.long
@pytest.mark.parametrize(
    "calls",
    [
        [("XADD", key, 1, "f", "v") for key in range(300)],
        [("XADD", "s", "*", "field", "v" * 20)] * 2000 + [(*READ, "STREAMS", "s", ">")],
        [("XGROUP", "CREATECONSUMER", "s", "g", name) for name in range(500)],
    ],
    ids=["streams", "pending entries", "consumers"],
)
def test_the_computed_memory_is_close_to_the_real_one(server, calls):
    server.transact(*calls)
    sections = [*server.machine.snapshot()]
    restored = Server()
    tracemalloc.start()
    try:
        for section in sections:
            restored.machine.restore(section)
        real = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    computed = sum(restored.read("MEMORY", "USAGE", key) for key in restored.read("KEYS", "*"))
    assert 0.85 < computed / real < 1.3
