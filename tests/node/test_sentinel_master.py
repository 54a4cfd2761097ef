"""All nodes name the same master. Redisson kept switching when each node named itself."""

import pytest
from msgspec.structs import replace
from tests.node.cluster.test_quarantine import ask
from tests.node.memory_cluster import SECOND

from quorate.protocol.status import LinkFailure


def master(cluster, server):
    return b" ".join(ask(cluster, server, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"))


def address(server):
    return b"client %d" % server.id


def subscribe_everywhere(cluster):
    clients = {server: server.connect() for server in cluster.up}
    for client in clients.values():
        client.send("SUBSCRIBE", "+switch-master")
        cluster.run(SECOND // 10)
        assert client.take()
    return clients


def messages(client):
    return [text for *_, text in client.take_replies()]


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_survivors_announce_the_same_switch_once(cluster, role):
    clients = subscribe_everywhere(cluster)
    lost = cluster.leader if role == "leader" else cluster.followers[0]
    cluster.crash(lost)
    cluster.run(3 * SECOND)
    new = address(cluster.leader)
    for server in cluster.up:
        assert messages(clients[server]) == [b"mymaster %b %b" % (address(lost), new)]
        assert master(cluster, server) == new


def test_transfer_of_leadership_is_announced_under_each_name(cluster):
    cluster.node_settings = replace(cluster.node_settings, sentinel_name="jobs")
    old, new = cluster.leader, cluster.followers[0]
    cluster.reboot(new)
    cluster.run(SECOND // 2)
    clients = subscribe_everywhere(cluster)
    assert old.node.replica.transfer_leadership(new.id, old.now)
    cluster.run(SECOND // 2)
    change = b" %b %b" % (address(old), address(new))
    assert messages(clients.pop(new)) == [b"jobs" + change, b"mymaster" + change]
    assert [messages(client) for client in clients.values()] == [[b"mymaster" + change]] * 2


def test_dead_leader_is_not_named_during_the_election(cluster):
    leader, follower = cluster.leader, cluster.followers[0]
    cluster.crash(leader)
    follower.node.overview.link_failed(leader.id, "refused", LinkFailure.OTHER)
    assert master(cluster, follower) == address(follower)


def test_partitioned_follower_does_not_attract_clients(cluster):
    follower = cluster.followers[0]
    before = master(cluster, follower)
    cluster.isolate(follower.id)
    cluster.run(2 * SECOND)
    assert master(cluster, follower) == before


@pytest.mark.parametrize(
    ("announced", "named"),
    [
        ("mapped:17001", "mapped 17001"),
        ("0.0.0.0:7001", "client {leader}"),
        ("nonsense", "client {leader}"),
        ("127.0.0.1:7001", "client {follower}"),
    ],
)
def test_leader_is_named_by_its_current_address_if_clients_can_use_it(cluster, announced, named):
    leader, follower = cluster.leader, cluster.followers[0]
    leader.greet(follower, client_address=announced)
    assert master(cluster, follower).decode() == named.format(
        leader=leader.id, follower=follower.id
    )
