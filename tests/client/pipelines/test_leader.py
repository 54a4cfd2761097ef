"""Links and subscribers that prefer the leader; with real nodes in virtual time."""

import pytest
from tests.client.pipelines.memory_driver import SETTINGS, Driver, started
from tests.client.pipelines.test_waiting import SubscriberDriver
from tests.node.memory_cluster import SECOND

from quorate.client.core.engine.route import KnownCluster

pytestmark = pytest.mark.long


class Link(Driver):
    follows_leader = True

    def __init__(self, cluster, known, frozen=()):
        super().__init__(cluster, known=known)
        self.frozen, self.dialed = set(frozen), []

    def cluster_at(self, address):
        self.dialed.append(address)
        return self.cluster

    @property
    def nodes(self):
        return [each.server for each in self.links.values()]


class Subscriber(Link, SubscriberDriver):
    pass


@pytest.fixture
def cluster():
    return started()


@pytest.fixture
def follower(cluster):
    return cluster[cluster.leader.id % 3 + 1]


@pytest.fixture
def known(follower):
    return KnownCluster((f"client:{follower.id}",))


def transfer(cluster, to):
    cluster.leader.connect().send("QUORATE.MEMBER", "TRANSFER", to.id)
    cluster.run(SECOND)
    assert cluster.leader is to


def test_later_links_connect_only_to_the_leader(cluster, known):
    for connections in (2, 1):
        (link := Link(cluster, known)).call("INCR n")
        assert (link.nodes, len(link.dialed)) == ([cluster.leader], connections)


def test_waiting_pop_follows_a_transfer_and_keeps_the_watched_keys(cluster, known, follower):
    link = Link(cluster, known)
    ended = link.start("WATCH k", "BLPOP jobs 0", "MULTI", "INCR k", "EXEC")
    link.idle(SECOND // 10)
    transfer(cluster, follower)
    link.idle(2 * SETTINGS.leader_check_us)
    assert link.nodes == [follower]
    Driver(cluster, seed=1).call("RPUSH jobs a")
    link.run_until(lambda: ended)
    assert ended == [[b"OK", [b"jobs", b"a"], b"OK", b"QUEUED", [1]]]


@pytest.mark.parametrize("patience_us", [SETTINGS.leader_delay_us // 2, SECOND])
def test_only_the_first_link_waits_for_an_unreachable_leader(cluster, known, patience_us):
    """An application with a client for each request would wait in each request."""
    for connections in (2, 1, 1):
        link = Link(cluster, known, frozen=[cluster.leader.id])
        ended = link.start("GET k", deadline=cluster.now + patience_us)
        link.run_until(ended.__len__)
        link.disconnect()
        assert len(link.dialed) == connections
    assert ended == [[None]]


def test_lasting_link_finds_a_missed_leader_for_all(cluster, known):
    Link(cluster, known, frozen=[cluster.leader.id]).call("GET k")
    lasting, later = Link(cluster, known), Link(cluster, known)
    lasting.call("BLPOP jobs 12")
    later.call("GET k")
    assert lasting.nodes == later.nodes == [cluster.leader]


def test_subscription_starts_on_the_leader_and_stays_there(cluster, known, follower):
    subscriber, first = Subscriber(cluster, known), cluster.leader
    subscriber.submit("SUBSCRIBE news")
    subscriber.receive(1)
    transfer(cluster, follower)
    subscriber.idle(2 * SETTINGS.leader_check_us)
    assert subscriber.nodes == [first]
    assert not subscriber.core.has_unread


def test_late_leader_cannot_take_over_a_subscription(cluster, known, follower):
    subscriber = Subscriber(cluster, known, frozen=[cluster.leader.id])
    subscriber.submit("SUBSCRIBE news")
    subscriber.receive(1)
    assert subscriber.nodes == [follower]
