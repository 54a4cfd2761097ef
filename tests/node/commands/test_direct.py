"""`QUORATE.DIRECT`: whether a node answers as quickly as the leader."""

from tests.node.memory_cluster import Cluster

from quorate.simulator.cluster import SECOND_US


def direct(cluster, server):
    client = server.connect()
    client.send("QUORATE.DIRECT")
    cluster.settle()
    (reply,) = client.take_replies()
    return reply


def test_all_of_three_voters_answer_directly(levels):
    cluster = Cluster(levels=levels, has_offers=True)
    cluster.run_until_led()
    cluster.settle()
    assert [direct(cluster, server) for server in cluster.up] == [1, 1, 1]


def test_followers_without_commit_offers_do_not(cluster):
    assert [direct(cluster, server) for server in cluster.followers] == [0, 0]


def test_a_node_without_a_majority_does_not(cluster):
    remaining = cluster.followers[0]
    for server in [server for server in cluster.up if server is not remaining]:
        server.kill(power=False)
    cluster.run(2 * SECOND_US)
    assert direct(cluster, remaining) == 0
