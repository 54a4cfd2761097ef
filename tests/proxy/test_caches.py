"""The proxy answered a write before it had passed on the invalidations from another link."""

import pytest
from tests.proxy.rig import Rig

CHANGED = [b"invalidate", [b"k"]]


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
    assert cache.is_closed


@pytest.mark.parametrize("write", ["LPOP k", "BLPOP k 0"])
def test_own_write_comes_with_its_invalidation(write):
    cache = Rig().connect()
    cache.call("HELLO 3; CLIENT TRACKING ON; RPUSH k a; LLEN k")
    assert CHANGED in cache.call(write)


def writer_behind_frozen_cache(**settings):
    """Returns a client of the leader, and a cache whose node has just frozen."""
    rig = Rig(3, **settings)
    cache, writer, first = rig.connect(), rig.connect(), rig.leader
    writer.call("SET k 0")
    cache.call("HELLO 3; CLIENT TRACKING ON; GET k")
    first.node.transfer_leadership(first.clock.now)
    rig.until(lambda: rig.leader not in {first, None})
    rig.run(1)
    writer.call("SELECT 1; RPUSH jobs a b")
    first.pause(10_000_000)
    return writer, cache


@pytest.mark.long
def test_reply_leaves_before_the_client_times_out_and_writes_again():
    writer, cache = writer_behind_frozen_cache(timeout_us=200_000)
    assert writer.call("INCR k") == [1]
    assert writer.waited_s < 0.25
    assert cache.is_closed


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
