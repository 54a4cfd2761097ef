"""`quorate.Redis` stays with its cluster. It once counted 1, 2, 3, 1, 2, 3, in two clusters."""

import random

import pytest
from tests.client.pipelines.memory_driver import Driver, crash_all, repair, started
from tests.node.memory_cluster import SECOND

from quorate import OutcomeUnknownError, WrongClusterError
from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.route import KnownCluster
from quorate.codec.origin import Origin
from quorate.protocol.predecessor import Predecessor

pytestmark = pytest.mark.long

ADDRESSES = ("client:1", "other:1", "client:2", "client:3")
OWN = Origin(identity="own")
UNRELATED = Origin(identity="unrelated")
SUCCESSOR = Origin(identity="successor", predecessors=(Predecessor("simulated", "own"),))


def set_origin(cluster, origin):
    for server in cluster.up:
        server.node.overview.read_origin = lambda: origin


class Site:
    """Two clusters with one name, and a process that has the addresses of both."""

    def __init__(self, origin):
        self.own, self.other = started(), started()
        set_origin(self.own, OWN)
        set_origin(self.other, origin)
        self.known, self.pin = KnownCluster(ADDRESSES), ClusterPin()
        self.rng = random.Random(1)

    def connection(self, pin=None):
        return TwoClusterDriver(self, pin or self.pin)


class TwoClusterDriver(Driver):
    """Keeps the two clocks together."""

    def __init__(self, site, pin):
        super().__init__(site.own, 30, site.known, site.rng.random(), pin)
        self.site = site
        self.pass_time(0)

    def cluster_at(self, address):
        return self.site.other if address == "other:1" else self.site.own

    def pass_time(self, duration_us):
        site = self.site
        now = max(site.own.now, site.other.now) + duration_us
        for cluster in (site.own, site.other):
            cluster.settle()
            cluster.run(now - cluster.now)


@pytest.mark.parametrize("origin", [UNRELATED, SUCCESSOR])
def test_own_cluster_is_used_while_it_serves(origin):
    site = Site(origin)
    first = site.connection()
    assert first.call("INCR n") == [1]
    site.own.crash(site.own[1])
    assert first.call("INCR n") == [2]
    for number, pin in ((3, site.pin), (4, ClusterPin())):  # the same pool, and a new one
        site.known.preferred = "other:1"
        assert site.connection(pin).call("INCR n") == [number]


def test_unrelated_cluster_is_an_error():
    """A program with a client for each request once changed over during an outage."""
    site = Site(UNRELATED)
    old = site.connection()
    old.call("INCR n")
    crash_all(site.own)
    with pytest.raises(WrongClusterError, match="other:1 belongs to cluster"):
        old.call("INCR n")
    for pin in (site.pin, ClusterPin()):  # the same pool, and a new one
        with pytest.raises(WrongClusterError):
            site.connection(pin).call("GET n")
    repair(site.own)
    site.own.run_until_led()
    set_origin(site.own, OWN)
    assert old.call("INCR n") == [2]


def test_only_a_new_client_takes_a_cluster_that_was_founded_in_the_place_of_the_last():
    site = Site(UNRELATED)
    old = site.connection()
    old.call("INCR n")
    crash_all(site.other)
    crash_all(site.own)
    site.own = started()
    set_origin(site.own, Origin(identity="anew"))
    assert site.connection(ClusterPin()).call("INCR n") == [1]
    with pytest.raises(WrongClusterError, match="under the same name"):
        site.connection().call("GET n")


def test_all_connections_follow_a_successor_and_watched_keys_count_as_changed():
    site = Site(SUCCESSOR)
    first, second = site.connection(), site.connection()
    first.call("SET n 5")
    second.call("WATCH unchanged")
    for node in (2, 3):  # the survivor answers, and cannot serve
        site.own.crash(site.own[node])
    assert first.call("GET n") == [None]
    assert second.call("MULTI", "INCR n", "EXEC")[-1] is None
    assert second.call("WATCH unchanged", "MULTI", "INCR n", "EXEC")[-1] == [1]


def test_write_in_doubt_is_not_sent_to_the_successor():
    site = Site(SUCCESSOR)
    driver = site.connection()
    driver.call("INCR n")
    driver.lose_reply(lambda: crash_all(site.own))
    with pytest.raises(OutcomeUnknownError, match="replaced by a restored one"):
        driver.call("INCR n")
    assert driver.call("GET n") == [None]


def test_cluster_that_gains_an_identity_stays_the_same():
    site = Site(UNRELATED)
    set_origin(site.own, Origin())
    driver = site.connection()
    driver.call("INCR n", "WATCH k")
    set_origin(site.own, OWN)
    site.own.run(6 * SECOND)
    driver.call("GET n")
    site.own.crash(site.own[1])
    assert driver.call("MULTI", "INCR n", "EXEC")[-1] == [2]


def test_link_that_was_idle_during_a_move_puts_back_a_pop_from_the_successor():
    site = Site(SUCCESSOR)
    idle, active = site.connection(), site.connection()
    idle.call("PING")
    crash_all(site.own)
    active.call("RPUSH l a", "LPOP l")
    (pop,) = active.caller.state.sender.pops
    idle.core.put_back(pop, pop.replies, site.own.now)
    idle.run_until(lambda: not idle.core.is_putting_back)
    assert active.call("LRANGE l 0 -1") == [[b"a"]]
