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
