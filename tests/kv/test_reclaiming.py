"""Expired keys once caused `OOM`, because they were freed more slowly than clients wrote them."""

import pytest
from tests.kv.events.key_events import subscribe, take_messages
from tests.kv.server import Server

from quorate.kv.data.keyspace import KeyCounts
from quorate.kv.formats.entries import Shrink
from quorate.protocol.replies import OK, ErrorReply

VALUE = "v" * 4_000
WRITE_MANY = "for i = 1, ARGV[1] do redis.call('SET', 'new' .. i, ARGV[2]) end return 1"


@pytest.fixture(params=[9, 10])
def level(request):
    return request.param


def size_of(server):
    return server.read("MEMORY", "STATS")["dataset.bytes"]


def with_expired_data(*, level=10, in_fields=False):
    """Returns a server whose 4 MB of data has just expired."""
    server, names = Server(level), range(1_000)
    if in_fields:
        server.write("HSET", "hash", "kept", 1, *[word for name in names for word in (name, VALUE)])
        server.write("HPEXPIRE", "hash", 1, "FIELDS", len(names), *names)
    else:
        server.transact(*[("SET", name, VALUE, "PX", 1) for name in names])
    server.now_ms += 1
    return server


def limited(server, max_memory):
    server.now_ms -= 1
    server.configure("maxmemory", max_memory)
    server.now_ms += 1
    return server


def test_data_does_not_grow_while_expired_keys_wait(level):
    server = with_expired_data(level=level)
    server.enter()
    size = size_of(server)
    for key in range(50):
        server.write("SET", f"new{key}", VALUE * 5)
        assert size // 2 < size_of(server) <= size


@pytest.mark.long
@pytest.mark.parametrize("in_fields", [False, True])
def test_write_frees_expired_data_instead_of_failing(level, in_fields):
    server = limited(with_expired_data(level=level, in_fields=in_fields), 2_000_000)
    assert server.write("SET", "new", VALUE) == OK


def test_level_8_still_rejects_the_write():
    assert limited(with_expired_data(level=8), 2_000_000).write("SET", "new", VALUE).code == "OOM"


@pytest.mark.long
def test_script_gets_all_the_memory_of_expired_keys_and_takes_effect_once(level):
    server = limited(with_expired_data(level=level), 4_500_000)
    assert server.write("EVAL", "redis.call('INCR', 'runs') " + WRITE_MANY, 0, 1_000, VALUE) == 1
    assert (server.read("GET", "runs"), server.read("DBSIZE")) == (b"1", 1_001)


@pytest.mark.long
def test_write_that_cannot_fit_is_still_rejected(level):
    server = limited(with_expired_data(level=level), 4_500_000)
    reply = server.write("EVAL", WRITE_MANY, 0, 2_000, VALUE)
    assert isinstance(reply, ErrorReply)
    assert (reply.code, size_of(server)) == ("OOM", 0)


# At level 9, a single write could free all expired keys, and stall the cluster for seconds.


def counts_of(server):
    """Returns the counts of what the following writes free and evict."""
    server.enter()
    server.machine.count_keys(counts := KeyCounts())
    return counts


@pytest.mark.long
@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
@pytest.mark.parametrize("in_fields", [False, True])
def test_writes_far_above_the_limit_free_only_what_they_need(policy, in_fields):
    server = limited(with_expired_data(in_fields=in_fields), 1_000_000)
    counts = counts_of(server)
    server.configure("maxmemory-policy", policy)
    for write, reply, most_freed in [
        (lambda: server.write("DEL", "missing"), 0, 8),
        (lambda: server.write("SET", "new", VALUE), OK, 4),
        (lambda: server.write("SETRANGE", "long", 199_999, "x"), 200_000, 56),
        (lambda: server.write("EVAL", WRITE_MANY, 0, 50, VALUE), 1, 110),
        (lambda: server.transact(("INCR", "runs"), ("COPY", "long", "copy")), [1, 1], 56),
    ]:
        size = size_of(server)
        assert write() == reply
        assert size_of(server) <= size
        assert counts.expired + counts.expired_fields <= most_freed
        assert not counts.evicted
        counts.reset()


def test_write_beyond_the_margin_frees_only_what_it_adds():
    server = limited(with_expired_data(), 4_200_000)
    counts = counts_of(server)
    assert server.write("SETRANGE", "long", 1_499_999, "x") == 1_500_000
    assert counts.expired < 400


def test_write_larger_than_the_limit_frees_nothing():
    server = limited(with_expired_data(), 4_500_000)
    counts = counts_of(server)
    assert server.write("SETRANGE", "long", 20_000_000, "x").code == "OOM"
    assert not counts.expired


def with_short_expired_keys(count, *, feeds=0):
    server = Server(10)
    server.transact(*[("SET", name, "", "PX", 1) for name in range(count)])
    for feed in range(feeds):
        assert server.write("QUORATE.FEED", "ADD", f"quorate:feed:{feed}", "", 10**9) == 1
    server.now_ms += 1
    return server


@pytest.mark.long
def test_large_value_that_has_room_frees_few_keys():
    server = with_short_expired_keys(3_000)
    counts = counts_of(server)
    assert server.write("SET", "long", "v" * 600_000) == OK
    assert counts.expired < 1_500


@pytest.mark.long
def test_feeds_that_grow_by_more_than_is_freed_do_not_prolong_the_freeing():
    server = with_short_expired_keys(500, feeds=8)
    counts = counts_of(limited(server, size_of(server)))
    assert server.write("SET", "new", "v") == OK
    assert counts.expired == 8  # also for the write's own feed entries


@pytest.mark.long
def test_producer_above_the_limit_gets_no_more_than_the_memory_of_expired_keys():
    server = limited(with_expired_data(), 100_000)
    size = size_of(server)
    replies = [server.write("SETRANGE", f"new{key}", 499_999, "x") for key in range(10)]
    assert (replies[0], replies[-1].code) == (500_000, "OOM")
    assert size_of(server) <= size


@pytest.mark.long
def test_shrinking_frees_expired_fields_in_batches_and_evicts_nothing():
    server = limited(with_expired_data(in_fields=True), 1_000_000)
    server.configure("maxmemory-policy", "allkeys-lru")
    assert [server.apply(Shrink()) for _ in range(4)] == [1, 1, 1, 0]
    assert size_of(server) <= 1_000_000
    assert server.read("HGET", "hash", "kept") == b"1"


@pytest.mark.long
def test_restored_node_frees_the_same_keys():
    server = limited(with_expired_data(), 1_000_000)
    server.write("SET", "new", VALUE)
    restored = server.restart()
    for each in (server, restored):
        assert each.write("EVAL", WRITE_MANY, 0, 50, VALUE) == 1
    assert server.machine.entry_steps == restored.machine.entry_steps
    assert size_of(server) == size_of(restored)


@pytest.mark.long
def test_script_that_runs_again_publishes_each_event_once():
    server = limited(with_expired_data(), 1_000_000)
    subscribe(server, "E$x")
    take_messages(server)
    counts = counts_of(server)
    assert server.write("EVAL", WRITE_MANY, 0, 50, VALUE) == 1
    messages = take_messages(server)
    assert len(set(messages)) == len(messages) == 50 + counts.expired < 160
