"""Values and invalidations use different links, so a cache could keep an old value for good."""

import pytest
from tests.proxy.rig import Rig

CHANGED = [b"invalidate", [b"k"]]
EMPTIED = [b"invalidate", None]
CHANNEL = b"__redis__:invalidate"
SCRIPT = "EVAL \"return redis.call('GET', KEYS[1])\" 1 k"
TRANSACTION = "MULTI; GET k; INCR n; EXEC"

pytestmark = pytest.mark.long


def caching(rig, options=""):
    """Returns a cache, and a writer that shares its link."""
    cache, writer = rig.connect(), rig.connect()
    writer.call("HELLO 3; SET k 0")
    cache.call(f"HELLO 3; CLIENT TRACKING ON {options}")
    return cache, writer


def subscribed_target(rig):
    """Returns a RESP2 connection, and the option that redirects invalidations to it."""
    target = rig.connect()
    number, _ = target.call(f"CLIENT ID; SUBSCRIBE {CHANNEL.decode()}")
    return target, f"REDIRECT {number}"


def received(client, seconds=0.2):
    client.rig.run(seconds)
    return client.replies(0)


@pytest.mark.parametrize(
    ("options", "read"),
    [
        ("BCAST PREFIX k", SCRIPT),
        ("BCAST PREFIX k", TRANSACTION),
        ("BCAST", "INCR k"),
        ("BCAST", "MULTI; GET k; " + "CLIENT ID; " * 20 + "EXEC"),
        ("", "MULTI; GET k; " + "CLIENT ID; " * 20 + "EXEC"),
        ("BCAST NOLOOP", SCRIPT),
    ],
)
def test_invalidation_follows_the_reply_with_the_old_value(options, read):
    cache, writer = caching(Rig(), options)
    for _ in range(10):  # the latencies of the links vary
        cache.begin(read)
        writer.call("INCR k")
        *_, last = received(cache, 0.1)
        value = last[0] if isinstance(last, list) else last
        assert last == CHANGED or int(value) == int(writer.call("GET k")[0])


def test_many_invalidations_are_repeated_as_one():
    cache, _ = caching(Rig(), "BCAST")
    pairs = " ".join(f"{number} 1" for number in range(1_000))
    cache.begin(f"MULTI; MSET {pairs}; PING; CLIENT GETREDIR; EXEC")
    assert received(cache)[-2:] == [[b"OK", b"PONG", 0], EMPTIED]


@pytest.mark.parametrize(("options", "read"), [("", "GET k"), ("", SCRIPT), ("BCAST", SCRIPT)])
def test_redirected_invalidation_follows_a_value_that_waits_in_the_proxy(options, read):
    target, redirect = subscribed_target(rig := Rig())
    cache, writer = caching(rig, f"{options} {redirect}")
    cache.begin(read)
    rig.run(0.1)
    writer.call("INCR k")
    received(target, 2.5)
    assert cache.replies(1) == [b"0"]
    assert received(target, 3) == [[b"message", CHANNEL, [b"k"]]]


def test_invalidation_does_not_wait_for_a_script_that_cannot_be_sent():
    cache, writer = caching(rig := Rig(timeout_us=0))
    cache.call("SELECT 1; GET k")
    rig.unreachable.update(rig.cluster.addresses)
    cache.begin(SCRIPT)
    rig.run(0.1)
    writer.call("INCR k")
    assert cache.replies(0) == [CHANGED]


def test_invalidation_does_not_wait_for_a_command_of_its_target():
    rig = Rig(timeout_us=0)
    target = rig.connect()
    *_, number = target.call("HELLO 3; SELECT 1; CLIENT ID")
    _, writer = caching(rig, f"BCAST REDIRECT {number}")
    rig.unreachable.update(rig.cluster.addresses)
    target.begin("INCR n")
    writer.call("INCR k")
    assert received(target) == [CHANGED]
    rig.crash()
    assert EMPTIED in received(target)


def test_redirected_invalidation_does_not_wait_for_other_output():
    """The target is idle, so nothing else would flush its output."""
    target, redirect = subscribed_target(rig := Rig())
    cache, _ = caching(rig, redirect)
    assert cache.call("EVAL \"return redis.call('GET', 'k')\" 0") == [b"0"]
    assert target.replies(0) == [[b"message", CHANNEL, None]]


def test_target_with_a_cache_of_its_own_is_closed_when_it_loses_its_link():
    """A plain cache would get a new link, but the node would still redirect to the old link."""
    rig = Rig()
    target, driver = rig.connect(), rig.leader.driver
    _, number, _ = target.call("HELLO 3; CLIENT ID; CLIENT TRACKING ON")
    pinned_link = driver.sockets[max(driver.sockets)]
    cache, _ = caching(rig, f"REDIRECT {number}")
    cache.call("GET k")
    pinned_link.close_when_sent()
    rig.run(1)
    assert target.is_closed


def test_target_that_resets_its_connection_is_closed():
    """Its next subscription would use a link that no node sends invalidations to."""
    target, redirect = subscribed_target(rig := Rig())
    cache, _ = caching(rig, redirect)
    assert target.call("RESET") == [b"RESET"]
    rig.until(lambda: target.is_closed and cache.is_closed, 0.1)


def test_frozen_node_is_noticed_while_client_caching_is_pending():
    cache, _ = caching(rig := Rig(), "OPTIN")
    cache.call("CLIENT CACHING YES; GET k; CLIENT CACHING YES")
    rig.leader.pause(60_000_000)
    assert EMPTIED in received(cache, 7)


def test_client_caching_outlasts_the_pings_of_the_proxy():
    cache, writer = caching(rig := Rig(), "OPTIN")
    cache.call("CLIENT CACHING YES")
    rig.run(3)
    cache.call("GET k")
    writer.call("INCR k")
    assert received(cache) == [CHANGED]


@pytest.mark.parametrize("read", ["GET k", SCRIPT])
@pytest.mark.parametrize(
    "earlier",
    [
        "CLIENT CACHING NO; LLEN k",
        "CLIENT CACHING NO; UNWATCH",
        "CLIENT CACHING NO; MULTI; DISCARD",
        "MULTI; CLIENT CACHING NO; EXEC",
    ],
)
def test_any_command_uses_up_client_caching(earlier, read):
    cache, writer = caching(Rig(), "OPTOUT")
    cache.begin(f"{earlier}; {read}")
    received(cache)
    writer.call("INCR k")
    assert received(cache) == [CHANGED]


@pytest.mark.parametrize(
    ("options", "read", "invalidation"),
    [
        ("", "DEL k; XREAD BLOCK 1 STREAMS k 0", CHANGED),
        ("", "EVAL \"return redis.call('GET', 'k')\" 0", EMPTIED),
        ("OPTIN", "MULTI; CLIENT CACHING YES; GET k; EXEC", EMPTIED),
        ("", "CLIENT TRACKING OFF; MULTI; CLIENT TRACKING ON; GET k; EXEC", EMPTIED),
        ("OPTIN", f"ACL SETUSER default -exists; CLIENT CACHING YES; {SCRIPT}", CHANGED),
    ],
)
def test_read_that_no_node_tracks_is_invalidated_at_once(options, read, invalidation):
    cache, _ = caching(Rig(), options)
    cache.begin(read)
    assert received(cache)[-1] == invalidation


def test_nothing_is_cached_while_the_pinned_link_finds_no_node():
    cache, _ = caching(rig := Rig(), "BCAST")
    rig.unreachable.update(rig.cluster.addresses)
    driver = rig.leader.driver
    driver.sockets[max(driver.sockets)].close_when_sent()  # the pinned link is the newest
    assert received(cache) == [EMPTIED]
    cache.begin(SCRIPT)
    assert received(cache) == [b"0", EMPTIED]
