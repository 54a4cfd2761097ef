"""A proxy uses the follower in its own zone, for as long as that is quicker than the leader."""

import itertools
import random

import pytest
from tests.proxy.rig import Rig

from quorate.client.core.engine.nearest import MOVE_INTERVAL_US, REVIEW_US
from quorate.client.core.pipelines.subscriber import SubscriberRequest
from quorate.proxy.core.proxy import RedisProxy
from quorate.proxy.core.settings import ProxySettings
from quorate.simulator.cluster import SimulatedCluster

pytestmark = pytest.mark.long

ROUND_TRIP_S = 0.01


class Zoned(Rig):
    """A proxy beside the follower `near`, with a client that counts up."""

    def __init__(self, size=3):
        cluster = SimulatedCluster(size, handshakes=True)
        cluster.network.distance_us = round(ROUND_TRIP_S * 1e6 / 2)
        super().__init__(cluster=cluster)
        self.near = next(each for each in cluster.followers if (each.id - self.leader.id) % 3)
        self.zone = self.near.id
        self.client, self.count = self.connect(), 0

    def work(self, seconds):
        """Returns the nodes that the proxy has used, in order."""
        end, used = self.scheduler.now + seconds * 1e6, []
        while self.scheduler.now < end:
            self.count += 1
            assert self.client.call("INCR n") == [self.count]
            used.append(self.cluster.server_at(self.route.cluster.leader))
            self.run(0.05)
        return [node for node, _ in itertools.groupby(used)]


@pytest.fixture
def rig():
    rig = Zoned()
    assert rig.work(1) == [rig.leader, rig.near]
    return rig


@pytest.mark.parametrize("command", ["GET k", "SET k v"])
def test_command_takes_one_round_trip(rig, command):
    rig.client.call(command)
    assert rig.client.waited_s < 1.5 * ROUND_TRIP_S


def test_steady_proxy_opens_no_connections(rig):
    dialed = rig.dialed
    assert rig.work(12) == [rig.near]
    assert (rig.dialed, [each.clients for each in rig.cluster.up].count(0)) == (dialed, 2)


def test_proxy_beside_the_leader_measures_nothing():
    rig = Zoned()
    rig.zone = rig.leader.id
    assert rig.work(2) == [rig.leader]
    assert rig.dialed <= 2


def test_proxy_stays_on_the_leader_of_five():
    rig = Zoned(5)
    assert rig.work(4) == [rig.leader]


@pytest.mark.parametrize("stop", ["kill", "leave", "pause"])
def test_proxy_returns_after_an_outage_of_the_node(rig, stop):
    if stop == "kill":
        rig.near.kill(power=False)
    elif stop == "leave":
        rig.near.leave()
    else:
        rig.near.pause(3_000_000)
    assert rig.work(2)[-1] is rig.leader
    if stop == "leave":
        rig.near.kill(power=False)
    rig.restart()
    assert rig.work(6)[-1] is rig.near


def test_proxy_leaves_a_slow_disk_and_returns(rig):
    healthy_us, rig.near.disk.sync_us = rig.near.disk.sync_us, 80_000
    assert rig.work(8) == [rig.near, rig.leader]
    rig.near.disk.sync_us = healthy_us
    assert rig.work(10) == [rig.leader, rig.near]


def test_proxy_leaves_a_partitioned_node(rig):
    rig.cluster.network.cut(rig.cluster.links_of(rig.near))
    assert rig.work(2)[-1] is rig.leader
    assert rig.work(10) == [rig.leader]


def test_node_that_cannot_send_stalls_the_proxy_only_once(rig):
    rig.cluster.network.cut(
        [link for link in rig.cluster.links_of(rig.near) if link[0] == rig.zone]
    )
    assert rig.work(3)[-1] is rig.leader
    for _ in range(100):
        assert rig.work(0.2) == [rig.leader]
        assert rig.client.waited_s < 3 * ROUND_TRIP_S


@pytest.mark.parametrize("change", ["transfer", "kill", "pause"])
def test_proxy_keeps_its_connection_when_the_leader_changes(rig, change):
    old = rig.leader
    (other,) = set(rig.cluster.followers) - {rig.near}
    if change == "transfer":
        rig.cluster.call(old, "QUORATE.MEMBER", "TRANSFER", other.id)
    elif change == "kill":
        old.kill(power=False)
    else:
        old.pause(10_000_000)
    assert rig.work(3) == [rig.near]


def test_waiter_and_subscriber_lose_nothing_in_moves(rig):
    waiter, subscriber = rig.connect(), rig.connect()
    subscriber.call("SUBSCRIBE news")
    for number, sync_us in enumerate([200, 80_000, 200]):
        rig.near.disk.sync_us = sync_us
        waiter.begin("BLPOP jobs 0")
        assert rig.work(8)[-1] is (rig.near if sync_us == 200 else rig.leader)
        rig.client.call(f"RPUSH jobs {number}; PUBLISH news {number}")
        assert waiter.replies(1) == [[b"jobs", b"%d" % number]]
        assert subscriber.replies(1) == [[b"message", b"news", b"%d" % number]]


def test_cache_follows_the_writes_to_the_near_node():
    rig = Zoned()
    cache = rig.connect()
    cache.call("HELLO 3; CLIENT TRACKING ON; GET k")
    assert rig.work(1)[-1] is rig.near
    assert [b"invalidate", None] in cache.replies(1)
    cache.call("GET k")
    rig.client.call("SET k v")
    assert rig.client.waited_s < 1.5 * ROUND_TRIP_S
    assert cache.replies(1) == [[b"invalidate", [b"k"]]]


def test_early_subscriber_moves_without_a_gap():
    rig = Zoned()
    subscriber = rig.connect()
    subscriber.call("SUBSCRIBE news")
    for number in range(1500):
        rig.client.begin(f"PUBLISH news {number}")
        rig.run(0.002)
    rig.client.replies(1500)
    assert [int(each[2]) for each in subscriber.replies(1500)] == list(range(1500))
    rig.client.begin("PUBLISH news last")
    assert subscriber.replies(1) == [[b"message", b"news", b"last"]]
    assert subscriber.waited_s < 1.5 * ROUND_TRIP_S


def test_lone_subscriber_finds_the_near_node():
    rig = Zoned()
    driver = rig.links.new_subscriber()
    driver.post(lambda core, now: core.submit(SubscriberRequest.of([b"SUBSCRIBE", b"news"]), now))
    rig.run(4)
    assert [each.clients for each in rig.cluster.up if each.clients] == [rig.near.clients] == [1]
    assert driver.core.take() == [b"subscribe", b"news", 1]
    assert not driver.core.has_unread


def test_subscribers_take_turns():
    rig, at_once = Zoned(), REVIEW_US // MOVE_INTERVAL_US
    for _ in range(2 * at_once):
        rig.connect().begin("SUBSCRIBE news")
    rig.work(1.5)
    assert at_once < rig.near.clients < 2 * at_once
    rig.work(8)  # those that rest move after their next heartbeat
    assert rig.near.clients > 2 * at_once


def test_subscriber_stays_if_it_cannot_connect():
    rig = Zoned()
    subscriber = rig.connect()
    subscriber.call("SUBSCRIBE news")
    rig.unreachable.add(rig.cluster.addresses[rig.near.id - 1])
    rig.work(4)
    assert rig.client.call("PUBLISH news hello") == [1]
    assert subscriber.replies(1) == [[b"message", b"news", b"hello"]]


def test_subscriber_with_a_cache_stays():
    rig = Zoned()
    subscriber = rig.connect()
    subscriber.call("HELLO 3; CLIENT TRACKING ON; SUBSCRIBE news")
    rig.work(4)
    assert not subscriber.is_closed


@pytest.mark.parametrize("follows_leader", [True, False])
def test_idle_worker_finds_the_near_node(follows_leader):
    rig = Zoned()
    rig.route.cluster.preferred = rig.cluster.addresses[rig.leader.id - 1]
    route = rig.route._replace(follows_leader=follows_leader)
    rig.proxy = RedisProxy(rig.host, route, random.Random(1), ProxySettings())
    worker = rig.connect()
    worker.begin("BLPOP jobs 0")
    rig.run(4)
    assert [each.clients for each in rig.cluster.up if each.clients] == [rig.near.clients]
    rig.client.call("RPUSH jobs job")
    assert worker.replies(1) == [[b"jobs", b"job"]]
