"""Idle subscribers cost almost nothing, share what they learn, and are counted once."""

import random
from collections import Counter

import msgspec
import pytest
from tests.proxy.rig import Direct, Rig, inline

from quorate.client.core.engine.heartbeats import FEW
from quorate.kv.errors import RefusedError
from quorate.node.features.pubsub.broker import Broker
from quorate.node.features.pubsub.subscriber_counts import LINGER_US, MOVE_TIMEOUT_US
from quorate.node.limits import NodeLimits
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.settings import HEALTHY

pytestmark = pytest.mark.long


def rig_that_keeps(message_bytes, size=3):
    node = msgspec.structs.replace(
        HEALTHY.node, limits=NodeLimits(kept_message_bytes=message_bytes)
    )
    settings = msgspec.structs.replace(HEALTHY, node=node)
    return Rig(cluster=SimulatedCluster(size, rng=random.Random(1), settings=settings))


def subscribe(rig, count, script="SUBSCRIBE news"):
    """Returns subscribers that have had the time to come to rest."""
    rig.connect().call("GET k")
    clients = [rig.connect() for _ in range(count)]
    for client in clients:
        client.begin(script)
    for client in clients:
        client.replies(script.count(";") + 1)
    rig.run(3)
    return clients


def node_of(rig, client):
    nodes = dict(zip(rig.cluster.addresses, rig.cluster.servers.values(), strict=True))
    return nodes.get(client.client.pin.core.current_server)


def has_left(rig, client, node):
    return node_of(rig, client) not in {None, node} and not client.client.pin.core.is_moving


def assert_all_get_a_message(rig, clients):
    assert rig.connect().call("PUBLISH news hello") == [len(clients)]
    assert all(each.replies(1) == [[b"message", b"news", b"hello"]] for each in clients)


def test_heartbeats_do_not_grow_with_the_subscribers():
    rig = Rig()
    subscribe(rig, 200)
    sent = rig.sent
    rig.run(10)
    assert 10 <= rig.sent - sent <= 10 * (FEW + 2)


def test_subscribers_spread_over_the_nodes():
    rig = Rig(3)
    nodes = Counter(node_of(rig, each) for each in subscribe(rig, 90))
    assert len(nodes) == 3
    assert max(nodes.values()) <= 30 + FEW


@pytest.mark.parametrize(
    ("count", "channel"), [(FEW, "news"), (3 * FEW, "__redis__:invalidate")], ids=["few", "caches"]
)
def test_some_subscribers_stay_on_the_leader(count, channel):
    rig = Rig(3)
    clients = subscribe(rig, count, f"SUBSCRIBE {channel}")
    assert {node_of(rig, each) for each in clients} == {rig.leader}


def test_all_leave_a_frozen_node_and_no_others_move():
    rig = Rig(3)
    clients = subscribe(rig, 300)
    for client in clients[:20]:  # among them is each node's watcher
        client.leave()
    clients, frozen = clients[20:], rig.leader
    movers, dialed = [each for each in clients if node_of(rig, each) is frozen], rig.dialed
    frozen.pause(20_000_000)
    assert rig.until(lambda: all(has_left(rig, each, frozen) for each in movers), 0.05) < 3
    assert rig.dialed - dialed < len(movers) + 12 * FEW
    assert_all_get_a_message(rig, clients)


def test_single_dead_connection_is_replaced_alone():
    rig = Rig(3)
    clients = subscribe(rig, 90)
    dead, dialed = rig.streams[-1], rig.dialed
    dead.is_dead = True
    rig.run(8)
    assert 1 <= rig.dialed - dialed < FEW
    assert_all_get_a_message(rig, clients)


def test_idle_subscribers_resume_after_the_history_has_turned_over():
    rig = rig_that_keeps(20_000)
    clients, publisher = subscribe(rig, 300), rig.connect()
    for _ in range(4):
        publisher.call("; ".join(["PUBLISH other x"] * 40))
        rig.run(1.1)
    rig.leader.kill(power=False)
    rig.run(3)
    assert_all_get_a_message(rig, clients)


def test_idle_subscribers_resume_from_a_snapshot():
    rig = Rig()
    clients = subscribe(rig, 100)
    rig.connect().call("SET k v; QUORATE.SNAPSHOT")
    rig.run(1.5)
    rig.crash()
    rig.restart()
    rig.run(3)
    assert_all_get_a_message(rig, clients)


def test_idle_subscribers_resume_on_nodes_that_have_restarted():
    """The snapshots of those nodes are newer than the last heartbeats."""
    rig = Rig(3)
    last, others = rig.leader, rig.followers
    clients = subscribe(rig, 240)
    rig.connect().call("SET k v")
    for node in others:
        rig.cluster.call(node, "QUORATE.SNAPSHOT")
        rig.run(0.2)
        node.kill(power=False)
        rig.restart()
    rig.run(1.5)
    last.kill(power=False)
    rig.until(lambda: all(each.is_closed or has_left(rig, each, last) for each in clients), 0.05)
    assert not any(each.is_closed for each in clients)


@pytest.mark.interpreted
def test_subscribers_of_older_nodes_keep_their_heartbeats_and_resume(monkeypatch):
    """Nodes of 0.8.0 send no renewals, so only heartbeats keep a position recent."""

    def reject(*_, **__):
        raise RefusedError("unknown command 'QUORATE.SUBSCRIBER'")

    monkeypatch.setattr(Broker, "name", reject)
    rig = rig_that_keeps(20_000)
    clients, publisher = subscribe(rig, 12 * FEW), rig.connect()
    sent = rig.sent
    rig.run(2.1)
    assert rig.sent - sent >= 2 * len(clients)
    for _ in range(3):
        publisher.call("; ".join(["PUBLISH other x"] * 40))
        rig.run(1.1)
    rig.leader.kill(power=False)
    rig.run(3)
    assert_all_get_a_message(rig, clients)


def test_gaps_do_not_wait_for_a_silent_node_each():
    rig = rig_that_keeps(1_000)
    clients, frozen = subscribe(rig, 450), rig.leader
    movers = [each for each in clients if node_of(rig, each) is frozen]
    frozen.pause(60_000_000)
    rig.unreachable = {*rig.cluster.addresses} - {movers[0].client.pin.core.current_server}
    rig.run(1.5)
    leader = next(
        each for each in rig.cluster.up if each is not frozen and each.node.raft.is_leader
    )
    for _ in range(10):
        rig.cluster.call(leader, "PUBLISH", "other", "x")
    rig.unreachable = set()
    assert rig.until(lambda: all(each.is_closed for each in movers), 0.05) < 6
    rig.run(0.5)
    assert rig.connect().call("PUBSUB NUMSUB news") == [[b"news", len(clients) - len(movers)]]


# ---------------------------------------------------------------------- counts

COUNTS = "PUBSUB NUMSUB news; PUBSUB SHARDNUMSUB s; PUBSUB NUMPAT; PUBSUB CHANNELS"


def kill_leader(rig):
    rig.leader.kill(power=False)


def freeze_leader(rig):
    rig.leader.pause(2_000_000)


def stop_leader(rig):
    rig.leader.leave()


def restart_all(rig):
    rig.connect().call("QUORATE.SNAPSHOT")
    rig.run(1.5)
    rig.crash()
    rig.restart()


def break_connections(rig):
    rig.links.break_connections()


def kill_leader_while_the_proxy_is_cut_off(rig):
    rig.unreachable = {*rig.cluster.addresses}
    kill_leader(rig)
    rig.scheduler.after(5_000_000, rig.unreachable.clear)


@pytest.mark.parametrize(
    "fail",
    [
        kill_leader,
        freeze_leader,
        stop_leader,
        restart_all,
        break_connections,
        kill_leader_while_the_proxy_is_cut_off,
    ],
)
def test_connected_subscribers_are_counted_once(fail):
    rig = Rig(3)
    subscribe(rig, 3, "SUBSCRIBE news; SSUBSCRIBE s; PSUBSCRIBE p*")
    asked, seen = rig.followers[0], []
    fail(rig)
    for _ in range(60):
        seen += [rig.cluster.call(asked, *each.split()) for each in COUNTS.split("; ")]
        rig.run(0.02 if len(seen) < 160 else 1)
    right = [[b"news", 3], [b"s", 3], 1, [b"news"]]
    assert seen[-4:] == right
    assert [each for each in seen if each not in right and "UNAVAILABLE" not in str(each)] == []


def count(rig):
    return rig.cluster.call(rig.leader, "PUBSUB", "NUMSUB", "news")[1]


@pytest.mark.parametrize("deed", ["UNFOLLOW", "higher serial"])
def test_clone_with_the_same_name_takes_no_messages_away(deed):
    rig = Rig(3)
    (original,) = subscribe(rig, 1)
    name = original.client.pin.core.subscriptions.farewell[1].decode()
    script = f"QUORATE.UNFOLLOW {name}"
    if deed != "UNFOLLOW":
        script = f"QUORATE.FOLLOW; QUORATE.SUBSCRIBER {name} {2**40}; SUBSCRIBE news; UNSUBSCRIBE"
    Direct(rig, inline(script))
    rig.run(0.5)
    assert_all_get_a_message(rig, [original])


def test_subscriber_that_leaves_is_not_counted():
    rig = Rig(3)
    connected, moving, _ = subscribe(rig, 3)
    connected.leave()
    rig.run(0.1)
    assert count(rig) == 2
    kill_leader(rig)
    rig.run(0.005)
    moving.leave()
    rig.run(1.5)
    assert count(rig) == 1


@pytest.mark.parametrize(("with_node", "limit_us"), [(False, LINGER_US), (True, MOVE_TIMEOUT_US)])
def test_subscribers_of_a_dead_proxy_are_forgotten(with_node, limit_us):
    rig = Rig(3)
    subscribe(rig, 3)
    rig.unreachable = {*rig.cluster.addresses}
    (kill_leader if with_node else break_connections)(rig)
    rig.run(limit_us / 1e6 + (2 if with_node else 0.1))
    assert count(rig) == 0


def test_idle_single_node_forgets_subscribers_that_do_not_return():
    """It sends no heartbeats to peers, so nothing else gives it turns."""
    rig = Rig()
    subscribe(rig, 3)
    rig.unreachable = {*rig.cluster.addresses}
    rig.crash()
    rig.restart()
    rig.run(MOVE_TIMEOUT_US / 1e6 + 1)
    assert count(rig) == 0


def test_later_moves_do_not_keep_a_vanished_subscriber_counted():
    rig = Rig(3)
    vanished, _ = subscribe(rig, 2)
    vanished.client.pin.core.subscriptions.names[b"SUBSCRIBE"].clear()  # so it never returns
    kill_leader(rig)
    for _ in range(3):
        rig.run(MOVE_TIMEOUT_US / 1e6 * 0.4)
        rig.links.break_connections()
    assert count(rig) == 1
