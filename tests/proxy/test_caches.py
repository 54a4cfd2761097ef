"""The proxy answered a write before it had passed on the invalidations from another link."""

import tracemalloc

import pytest
from tests.proxy.rig import Rig, crash_before_reply

CHANGED = [b"invalidate", [b"k"]]
EMPTIED = [b"invalidate", None]


@pytest.mark.long
def test_write_waits_for_a_cache_on_another_node():
    rig = Rig(3)
    cache, writer, first = rig.connect(), rig.connect(), rig.leader
    writer.call("SET k 0")
    cache.call("HELLO 3; CLIENT TRACKING ON OPTIN; CLIENT CACHING YES")
    first.node.transfer_leadership(first.clock.now)
    rig.until(lambda: rig.leader not in {first, None})
    rig.run(1)
    writer.call("SELECT 1")  # a new link, to the new leader
    for number in range(1, 10):
        cache.call("GET k; CLIENT CACHING YES")
        assert writer.call("INCR k") == [number]
        assert cache.replies(0) == [CHANGED]
    first.kill(power=False)
    assert writer.call("INCR k") == [10]
    assert EMPTIED in cache.replies(0)


@pytest.mark.parametrize("write", ["LPOP k", "BLPOP k 0"])
def test_own_write_comes_with_its_invalidation(write):
    cache = Rig().connect()
    cache.call("HELLO 3; CLIENT TRACKING ON; RPUSH k a; LLEN k")
    assert CHANGED in cache.call(write)


def track(cache):
    cache.call("HELLO 3; CLIENT TRACKING ON; GET k")


def track_and_subscribe(cache):
    cache.call("HELLO 3; CLIENT TRACKING ON; GET k; SUBSCRIBE news")


def receive_redirected(target):
    number, _ = target.call("CLIENT ID; SUBSCRIBE __redis__:invalidate")
    target.rig.connect().call(f"CLIENT TRACKING ON REDIRECT {number}; GET k")


def writer_and_cache_on_different_nodes(set_up=track, **settings):
    """Returns a client of the leader, a cache, and the cache's node."""
    rig = Rig(3, **settings)
    cache, writer, first = rig.connect(), rig.connect(), rig.leader
    writer.call("SET k 0")
    set_up(cache)
    first.node.transfer_leadership(first.clock.now)
    rig.until(lambda: rig.leader not in {first, None})
    rig.run(1)
    writer.call("SELECT 1; RPUSH jobs a b")
    return writer, cache, first


def writer_behind_frozen_cache(**settings):
    writer, cache, node = writer_and_cache_on_different_nodes(**settings)
    node.pause(10_000_000)
    return writer, cache


@pytest.mark.long
def test_reply_leaves_before_the_client_times_out_and_writes_again():
    writer, cache = writer_behind_frozen_cache(timeout_us=200_000)
    assert writer.call("INCR k") == [1]
    assert writer.waited_s < 0.25
    assert cache.is_closed


@pytest.mark.long
def test_cache_on_a_slow_follower_moves_instead_of_delaying_each_write():
    writer, cache, node = writer_and_cache_on_different_nodes()
    rig = writer.rig
    rig.cluster.network.slow_down([(rig.leader.id, node.id)], 400_000)
    assert writer.call("INCR k") == [1]
    assert writer.waited_s < 0.3
    rig.run(0.1)
    assert EMPTIED in cache.replies(0)
    assert cache.call("GET k") + writer.call("INCR k") == [b"0", 2]
    assert writer.waited_s < 0.05
    assert cache.replies(0) == [CHANGED]


@pytest.mark.long
@pytest.mark.parametrize("set_up", [track, track_and_subscribe, receive_redirected])
def test_no_cache_keeps_delaying_writes(set_up):
    """Some caches could not leave a slow node, and none left if each delay was short."""
    writer, cache, node = writer_and_cache_on_different_nodes(set_up)
    rig = writer.rig
    rig.cluster.network.slow_down([(node.id, rig.leader.id)], 150_000)
    for number in range(1, 9):
        assert writer.call("INCR k") == [number]
    assert writer.waited_s < 0.05
    assert cache.replies(0)[-1][-1] is None
    assert cache.is_closed == (set_up is not track)


@pytest.mark.long
@pytest.mark.parametrize("set_up", [track_and_subscribe, receive_redirected])
def test_cache_that_cannot_move_is_emptied_before_the_reply(set_up):
    writer, cache, node = writer_and_cache_on_different_nodes(set_up, timeout_us=0)
    writer.rig.cluster.network.slow_down([(node.id, writer.rig.leader.id)], 900_000)
    assert writer.call("INCR k") == [1]
    assert writer.waited_s < 0.6
    assert cache.replies(0)[-1][-1] is None


@pytest.mark.long
@pytest.mark.parametrize(("interval_s", "is_closed"), [(3, False), (0, True)])
def test_only_frequent_pauses_close_a_cache(interval_s, is_closed):
    """Quick answers between its fsyncs excused a node that was nearly always in a slow fsync."""
    writer, cache, node = writer_and_cache_on_different_nodes(track_and_subscribe)
    for _ in range(3):
        node.pause(300_000)
        for _ in range(10):
            writer.call("INCR k")
        writer.rig.run(interval_s)
    assert cache.is_closed == is_closed
    assert is_closed or cache.replies(0) == [CHANGED]


@pytest.mark.long
def test_message_waits_for_no_subscriber():
    writer, _, node = writer_and_cache_on_different_nodes(lambda each: each.call("SUBSCRIBE news"))
    node.pause(10_000_000)
    assert writer.call("PUBLISH news 1") == [1]
    assert writer.waited_s < 0.05


@pytest.mark.long
def test_pop_after_a_long_wait_closes_no_cache():
    writer, cache, _ = writer_and_cache_on_different_nodes()
    writer.begin("BLPOP q 0")
    writer.rig.run(4)
    writer.rig.connect().call("SELECT 1; RPUSH q a")
    assert (writer.replies(1), cache.is_closed) == ([[b"q", b"a"]], False)


@pytest.mark.long
def test_unknown_waits_for_no_cache():
    writer, cache = writer_behind_frozen_cache(timeout_us=200_000)
    writer.rig.leader.pause(10_000_000)
    assert writer.call("INCR k") == ["UNKNOWN"]
    assert writer.waited_s < 0.25
    assert not cache.is_closed


@pytest.mark.long
@pytest.mark.parametrize("is_killed", [False, True])
def test_held_pop_is_put_back(is_killed):
    writer, _ = writer_behind_frozen_cache()
    writer.begin("LPOP jobs")
    writer.rig.run(0.05)
    if is_killed:
        writer.client.abort()
    else:
        writer.abort()
    writer.rig.run(3)
    assert not writer.take()
    assert writer.rig.connect().call("SELECT 1; LRANGE jobs 0 -1")[1] == [b"a", b"b"]


@pytest.mark.long
def test_pop_that_is_held_until_its_library_has_stopped_listening_is_put_back():
    writer, _ = writer_behind_frozen_cache()
    writer.call("CLIENT SETINFO LIB-NAME GlidePy")
    assert writer.call("LPOP jobs") == ["UNKNOWN"]
    writer.rig.run(3)
    assert writer.call("LRANGE jobs 0 -1") == [[b"a", b"b"]]


@pytest.mark.parametrize(
    "read", ["EVAL \"return redis.call('GET', KEYS[1])\" 1 k", "MULTI; INCR n; GET k; EXEC"]
)
def test_keys_that_a_write_reads_are_tracked(read):
    rig = Rig()
    cache = rig.connect()
    cache.call(f"HELLO 3; CLIENT TRACKING ON; {read}")
    rig.connect().call("SET k 1")
    assert cache.replies(1) == [CHANGED]


def test_write_uses_up_client_caching():
    rig = Rig()
    cache = rig.connect()
    cache.call("HELLO 3; CLIENT TRACKING ON OPTOUT; CLIENT CACHING NO; INCR n; GET k; INCR n")
    rig.connect().call("SET k 1")
    assert cache.replies(1) == [CHANGED]


def test_own_write_is_not_reported_with_noloop():
    cache = Rig().connect()
    assert cache.call("HELLO 3; CLIENT TRACKING ON NOLOOP; GET k; INCR k; PING")[3:] == [1, b"PONG"]


@pytest.mark.long
@pytest.mark.parametrize("call", ["EVAL", "EVAL_RO"])
def test_cache_is_emptied_some_time_after_a_script_that_may_read_undeclared_keys(call):
    rig = Rig()
    cache = rig.connect()
    cache.call("HELLO 3; CLIENT TRACKING ON")
    for _ in range(3):
        assert cache.call(f"{call} \"return redis.call('GET', 'k')\" 1 other") == [None]
    rig.run(10.1)
    assert cache.replies(0) == [EMPTIED]


def test_cache_is_emptied_at_once_although_its_write_still_waits():
    rig = Rig(timeout_us=0)
    cache = rig.connect()
    cache.call("HELLO 3; CLIENT TRACKING ON; SET n 0; GET k")
    crash_before_reply(rig, cache, "INCR n")
    assert (cache.replies(0), cache.is_closed) == ([EMPTIED], False)


@pytest.mark.long
@pytest.mark.parametrize("mode", ["", "OPTIN", "BCAST PREFIX k"])
def test_cache_is_emptied_and_tracked_on_the_next_node(mode):
    """rueidis tracks on every connection, so closing it failed its calls in each failover."""
    rig = Rig()
    cache, writer = rig.connect(), rig.connect()
    writer.call("SELECT 2; SET k old")
    cache.call(f"HELLO 3; CLIENT TRACKING ON {mode}; SELECT 2; GET k")
    if mode == "OPTIN":
        cache.call("CLIENT CACHING YES")
    rig.crash()
    cache.begin("GET k")
    rig.restart()
    rig.run(1)
    first, *_, last = cache.replies(0)
    assert (first, last) == (EMPTIED, b"old")
    writer.call("SET k new")
    assert cache.replies(0) == [CHANGED]


@pytest.mark.parametrize("command", ["GET k", "EVAL 'return 1' 1 k"])
def test_cache_waits_no_longer_than_other_clients(command):
    rig = Rig(timeout_us=1_000_000)
    cache = rig.connect()
    cache.call("HELLO 3; CLIENT TRACKING ON")
    rig.crash()
    cache.begin(command)
    assert rig.until(lambda: cache.is_closed) < 1.2


@pytest.mark.long
def test_replies_of_a_cache_are_not_kept_until_their_deadline():
    rig = Rig(timeout_us=55_000_000)
    cache = rig.connect()
    cache.call("HELLO 3; CLIENT TRACKING ON; SETRANGE k 100000 x")
    tracemalloc.start()
    for _ in range(50):
        cache.call("GET k")
    kept_bytes, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert kept_bytes < 2_000_000
