"""All nodes name the same master. Redisson kept switching when each node named itself."""

import pytest
from msgspec.structs import replace
from tests.node.memory_cluster import SECOND, Cluster
from tests.node.upkeep.test_quarantine import ask

from quorate.protocol.status import LinkFailure


@pytest.fixture
def cluster():
    """Three nodes that notice when a peer falls silent."""
    cluster = Cluster()
    cluster.run_until_led()
    cluster.settle()
    return cluster


def master(cluster, server):
    return b" ".join(ask(cluster, server, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"))


def address(server):
    return b"client %d" % server.id


def subscribe(cluster, servers):
    clients = {server: server.connect() for server in servers}
    for client in clients.values():
        client.send("SUBSCRIBE", "+switch-master")
        cluster.run(SECOND // 10)
        assert client.take()
    return clients


def messages(client):
    return [text for *_, text in client.take_replies()]


@pytest.mark.long
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_survivors_announce_the_same_switch_once(cluster, role):
    clients = subscribe(cluster, cluster.up)
    lost = cluster.leader if role == "leader" else cluster.followers[0]
    cluster.crash(lost)
    cluster.run(3 * SECOND)
    new = address(cluster.leader)
    for server in cluster.up:
        assert messages(clients[server]) == [b"mymaster %b %b" % (address(lost), new)]
        assert master(cluster, server) == new


@pytest.mark.parametrize("has_subscriber", [True, False])
@pytest.mark.long
def test_former_leader_keeps_its_clients_until_it_is_lost(cluster, has_subscriber):
    """On `+switch-master`, go-redis closes connections that are in use, and resends the writes."""
    cluster.node_settings = replace(cluster.node_settings, sentinel_name="jobs")
    old, new = cluster.leader, cluster.followers[0]
    cluster.reboot(new)
    cluster.run(SECOND // 2)
    clients = subscribe(cluster, cluster.up if has_subscriber else cluster.followers)
    assert old.node.replica.transfer_leadership(new.id, old.now)
    for _ in range(3):
        cluster.read_clocks()
        cluster.run(SECOND)
    assert {master(cluster, server) for server in cluster.up} == {address(new)}
    assert not any(map(messages, clients.values()))
    cluster.crash(old)
    clients.pop(old, None)
    cluster.run(3 * SECOND)
    change = b" %b %b" % (address(old), address(new))
    assert messages(clients.pop(new)) == [b"jobs" + change, b"mymaster" + change]
    assert [messages(client) for client in clients.values()] == [[b"mymaster" + change]]


@pytest.mark.long
@pytest.mark.parametrize("channel", ["+switch-master", "+sentinel", "+reboot", "+slave", "-sdown"])
def test_client_cannot_publish_an_event_of_sentinel(cluster, channel):
    """Any user with `&*` could send Sentinel clients, and their passwords, to another server."""
    client = cluster.followers[0].connect()
    client.send("SUBSCRIBE", channel, "+4930123456")
    client.send("PSUBSCRIBE", "*")
    cluster.run(SECOND // 10)
    assert client.take()
    ask(cluster, cluster.leader, "PUBLISH", channel, "mymaster client 1 other 1")
    ask(cluster, cluster.leader, "EVAL", "redis.call('PUBLISH', ARGV[1], 'x')", "0", channel)
    ask(cluster, cluster.leader, "PUBLISH", "+4930123456", "hello")
    cluster.run(SECOND // 10)
    assert messages(client) == [b"hello", b"hello"]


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
