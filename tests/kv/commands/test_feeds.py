"""`QUORATE.FEED`: what a feed's entries say, and what protects its stream and its positions."""

import pytest
from tests.kv.server import Server

from quorate.kv.data.events.records import KeyChanged
from quorate.kv.data.events.stream import KeyInterest
from quorate.kv.data.feed_definition import MAX_FEED_VALUE_BYTES, MAX_FEEDS_PER_KEY
from quorate.kv.data.keyspace import FREED_PER_MS
from quorate.kv.data.reserve import reserve_bytes
from quorate.kv.formats.section import KeyspaceHash
from quorate.kv.work import TOO_MUCH_WORK
from quorate.protocol.replies import OK, ErrorReply

STREAM = b"quorate:feed:c"
UNDONE = "redis.call('SADD', 'last', 1) redis.call('SRANDMEMBER', 'last', -10000000000)"


@pytest.fixture
def server():
    server = Server()
    assert server.write("QUORATE.FEED", "ADD", STREAM, "c:", 100) == 1
    return server


def entries(server):
    found = server.read("XRANGE", STREAM, "-", "+")
    return [dict(zip(fields[::2], fields[1::2], strict=True)) for _, fields in found]


def changes(server):
    """Returns each entry as one line, without its index."""
    lines = [[v for name, v in each.items() if v and name != b"index"] for each in entries(server)]
    return [b" ".join(line).decode() for line in lines]


def positions(server):
    last, oldest, _ = server.read("QUORATE.FEED", "POSITION", STREAM)
    return [tuple(map(int, each.split(b"-"))) for each in (oldest, last)]


def test_entries_say_what_each_change_has_left(server):
    server.write("SET", "c:a", "1")
    first_index = server.index
    server.write("SET", "other", "1")
    server.write("MSET", "c:a", "2", "c:a", "3")
    server.write("APPEND", "c:a", "4")
    server.write("RENAME", "c:a", "c:b")
    server.write("MOVE", "c:b", 3)
    server.write("RPUSH", "c:l", "x")
    server.write("LPOP", "c:l")
    assert [*entries(server)[0]] == [b"db", b"key", b"event", b"index", b"type", b"value"]
    assert int(entries(server)[0][b"index"]) == first_index
    assert changes(server) == [
        "0 c:a set string 1",
        "0 c:a set string 2",
        "0 c:a set string 3",
        "0 c:a append string 34",
        "0 c:a rename_from none",
        "0 c:b rename_to string 34",
        "0 c:b move_from none",
        "3 c:b move_to string 34",
        "0 c:l rpush list",
        "0 c:l lpop none",
        "0 c:l del none",
    ]


def test_long_string_has_its_size_instead_of_its_value(server):
    server.write("SET", "c:a", bytes(MAX_FEED_VALUE_BYTES))
    server.write("APPEND", "c:a", "x")
    fitting, longer = entries(server)
    assert fitting[b"value"] == bytes(MAX_FEED_VALUE_BYTES)
    assert (b"value" in longer, int(longer[b"size"])) == (False, MAX_FEED_VALUE_BYTES + 1)


def test_evicted_keys_are_reported_and_the_stream_is_not_evicted(server):
    server.configure("maxmemory", 100_000, "maxmemory-policy", "allkeys-lru")
    for number in range(12):
        assert server.write("SET", f"c:{number}", bytes(20_000)) is OK
    evicted = {each[b"key"] for each in entries(server) if each[b"event"] == b"evicted"}
    assert evicted
    assert evicted == {b"c:%d" % n for n in range(12)} - {*server.read("KEYS", "c:*")}


def test_feed_stops_growing_in_a_full_cluster(server):
    """`PEXPIRE` is never refused, and each call used to add the key's value to the feed."""
    server.write("QUORATE.FEED", "ADD", STREAM, "c:", 10**9)
    server.write("SET", "c:a", bytes(MAX_FEED_VALUE_BYTES))
    server.configure("maxmemory", 1)
    calls = reserve_bytes(1) // MAX_FEED_VALUE_BYTES + 50
    assert {server.write("PEXPIRE", "c:a", 10**6) for _ in range(calls)} == {1}
    assert server.read("MEMORY", "USAGE", STREAM) < reserve_bytes(1) + 50_000
    (_, oldest), (_, last) = positions(server)
    assert (last, server.read("XLEN", STREAM)) == (1 + calls, last - oldest)


@pytest.mark.parametrize(
    ("setting", "error"), [(("maxmemory", 100_000), "OOM"), (("max-work-ms", 10), TOO_MUCH_WORK)]
)
def test_entries_count_towards_the_limits_of_a_script(server, setting, error):
    server.write("SET", "c:a", bytes(MAX_FEED_VALUE_BYTES))
    server.configure(*setting)
    script = "for n = 1, 200 do redis.call('SETBIT', KEYS[1], 0, n % 2) end"
    assert error in str(server.write("EVAL", script, 1, "c:a"))
    assert server.read("XLEN", STREAM) == 1


def test_write_to_many_keys_is_refused_if_its_entries_would_pass_the_ceiling(server):
    server.configure("max-work-ms", 10)
    assert server.write("MSET", *["other", 1] * 1_500) is OK
    assert TOO_MUCH_WORK in server.write("MSET", *["c:a", 1] * 1_500).text
    assert changes(server) == []


def test_key_from_an_earlier_level_is_no_feed_whatever_its_name():
    server = Server(6)
    server.write("SET", "quorate:feed:mine", 1)
    server.level = 7
    server.write("QUORATE.FEED", "ADD", STREAM, "", 100)
    assert server.write("INCR", "quorate:feed:mine") == 2
    server.write("FLUSHALL")
    assert server.read("KEYS", "*") == [STREAM]


def test_stream_and_groups_outlast_flushes_and_swaps(server):
    server.write("XGROUP", "CREATE", STREAM, "g", 0)
    for call in [("FLUSHALL",), ("FLUSHDB",), ("SWAPDB", 0, 2)]:
        server.write(*call)
    server.write("FLUSHDB", database=2)
    assert changes(server) == [
        "-1 flushall none",
        "0 flushdb none",
        "0 swapdb none",
        "2 swapdb none",
        "2 flushdb none",
    ]
    assert server.write("XREADGROUP", "GROUP", "g", "c", "STREAMS", STREAM, ">")
    assert server.write("XACK", STREAM, "g", "{}-{}".format(*positions(server)[1])) == 1


def test_positions_follow_trimming_and_never_return(server):
    (epoch, _), _ = positions(server)
    assert positions(server) == [(epoch, 0), (epoch, 0)]
    for _ in range(5):
        server.write("INCR", "c:n")
    assert positions(server) == [(epoch, 0), (epoch, 5)]
    assert server.write("QUORATE.FEED", "ADD", STREAM, "c:", 2) == 0
    assert positions(server) == [(epoch, 3), (epoch, 5)]
    server.write("INCR", "c:n")
    assert server.read("QUORATE.FEED", "LIST") == [
        [STREAM, b"c:", 2, 2, b"%d-6" % epoch, b"%d-4" % epoch]
    ]
    assert [server.write("QUORATE.FEED", "DEL", STREAM) for _ in range(2)] == [1, 0]
    assert server.read("EXISTS", STREAM) == 0
    assert server.read("QUORATE.FEED", "POSITION", STREAM).code == "NOFEED"
    server.write("QUORATE.FEED", "ADD", STREAM, "c:", 2)
    assert positions(server)[0] > (epoch, 6)


def test_internal_keys_are_in_no_feed():
    server = Server()
    server.write("QUORATE.FEED", "ADD", STREAM, "", 100)
    server.write("QUORATE.FEED", "ADD", "quorate:feed:other", "quo", 100)
    server.write("SET", "quorate:lock:a", 1)
    server.write("SET", "quorum", 1)
    assert changes(server) == ["0 quorum set string 1"]


@pytest.mark.parametrize(
    "calls",
    [
        [("SET", "c:a", 1), ("FLUSHALL",), ("SET", "c:a", 2), ("SWAPDB", 0, 1), ("DEL", "c:a")],
        [("QUORATE.FEED", "DEL", STREAM), ("QUORATE.FEED", "ADD", STREAM, "d", 1), ("INCR", "d")],
        [("QUORATE.FEED", "ADD", STREAM, "c:", 1), ("QUORATE.FEED", "ADD", STREAM + b"2", "", 1)],
    ],
)
def test_undone_transaction_leaves_no_entry_and_no_hole(server, calls):
    server.write("MSET", "c:a", 0, "c:b", 0)
    twin = server.restart()
    assert server.transact(*calls, ("EVAL", UNDONE, 0)).code == "EXECABORT"
    twin.enter()
    for each in (server, twin):
        each.write("SET", "c:c", 1)
    assert server.machine.digest() == twin.machine.digest()
    assert positions(server)[1][1] == 3


@pytest.mark.long
@pytest.mark.parametrize(
    "call",
    [
        ("SET", STREAM, 1),
        ("MSET", "c:a", 1, STREAM, 1),
        ("DEL", STREAM),
        ("XADD", STREAM, "*", "a", 1),
        ("XTRIM", STREAM, "MAXLEN", 0),
        ("XDEL", STREAM, "1-1"),
        ("XSETID", STREAM, "1-1"),
        ("QUORATE.XLOAD", STREAM, "HISTORY", "1-1", 0, "0-0"),
        ("PEXPIRE", STREAM, 1),
        ("RENAME", STREAM, "a"),
        ("RENAME", "a", STREAM),
        ("MOVE", STREAM, 2),
        ("COPY", "a", STREAM, "DB", 0, "REPLACE"),
        ("SORT", "a", "STORE", STREAM),
        ("ZUNIONSTORE", STREAM, 1, "a"),
        ("GEORADIUS", "a", 0, 0, 1, "m", "STORE", STREAM),
        ("BITOP", "NOT", STREAM, "a"),
        ("EVAL", "return redis.pcall('UNLINK', KEYS[1])", 1, STREAM),
    ],
    ids=lambda call: call[0],
)
def test_clients_cannot_change_the_stream(server, call):
    for database in (0, 1):
        assert "is the stream of a feed" in server.write(*call, database=database).text


def test_stream_can_be_copied_and_named_but_has_no_twin_in_another_database(server):
    assert server.write("COPY", STREAM, "copy") == 1
    assert server.write("SET", "name", STREAM, "NX") is OK
    refused = server.write("XGROUP", "CREATE", STREAM, "g", 0, "MKSTREAM", database=1)
    assert "in database 0" in refused.text


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (("events", "c:", 1), "must begin with 'quorate:feed:'"),
        ((STREAM, "d:", 1), "has the prefix 'c:'"),
        ((STREAM, "c:", 0), "maxlen must be a positive integer"),
        (("quorate:feed:a", "quorate:lock:", 1), "no feed reports"),
        (("quorate:feed:a", "a" * 257, 1), "prefix exceeds"),
        (("quorate:feed:" + "a" * 500, "a", 1), "name exceeds"),
        (("quorate:feed:taken", "a", 1), "exists in database 5"),
        (("quorate:feed:a", "", 1), "more than 8 feeds would cover one key"),
    ],
)
def test_wrong_feed_is_refused(server, arguments, error):
    server.write("SET", "quorate:feed:taken", 1, database=5)
    for number in range(MAX_FEEDS_PER_KEY):
        assert server.write("QUORATE.FEED", "ADD", f"quorate:feed:{number}", "x", 1) == 1
    assert error in server.write("QUORATE.FEED", "ADD", *arguments).text


def test_only_add_and_del_are_writes_in_a_script(server):
    script = "return redis.pcall('QUORATE.FEED', ARGV[1], KEYS[1])"
    assert server.write("EVAL_RO", script, 1, STREAM, "POSITION")[2] == b"c:"
    assert isinstance(server.write("EVAL_RO", script, 1, STREAM, "DEL"), ErrorReply)


def test_watchers_and_waiting_readers_learn_of_an_expiry(server):
    server.write("SET", "c:a", 1, "PX", 5)
    [(index, existed)] = server.watch(STREAM)
    interest = KeyInterest()
    interest.add(STREAM)
    server.machine.report_keys(interest)
    server.now_ms += 5
    server.enter()
    assert server.machine.take_events() == [KeyChanged(STREAM)]
    assert changes(server)[-1] == "0 c:a expired none"
    assert not isinstance(server.transact(("PING",), watched=[(0, STREAM, index, existed)]), list)


def test_checksums_cover_the_definition(server):
    def checksums():
        contents = KeyspaceHash()
        for section in server.machine.snapshot():
            [*contents.add(section)]
        return server.machine.digest(), contents.digest()

    before = checksums()
    server.write("QUORATE.FEED", "ADD", STREAM, "c:", 99)
    assert not {*before} & {*checksums()}


def test_snapshot_under_way_keeps_the_feed_as_it_was(server):
    server.write("SET", "c:a", 1)
    digest, sections = server.machine.digest(), server.machine.snapshot()
    for call in [("SET", "c:a", 2), ("SWAPDB", 0, 1), ("FLUSHALL",), ("SET", "c:a", 3)]:
        server.write(*call)
    server.write("QUORATE.FEED", "DEL", STREAM)
    assert server.restored(sections).machine.digest() == digest


def test_restore_of_a_snapshot_reports_nothing(server):
    server.write("HSET", "c:h", *range(12_000))
    server.write("PEXPIRE", "c:h", 1)
    server.transact(*[("SET", number, "", "PX", 1) for number in range(FREED_PER_MS)])
    server.now_ms += 1
    server.enter()  # the hash has expired, and is not freed
    assert server.restart().machine.digest() == server.machine.digest()
