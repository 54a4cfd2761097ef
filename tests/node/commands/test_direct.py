"""`QUORATE.DIRECT`: whether a node answers as quickly as the leader."""

from itertools import permutations

from quorate.simulator.cluster import SECOND_US


def direct(cluster, server):
    client = server.connect()
    client.send("QUORATE.DIRECT")
    cluster.settle()
    (reply,) = client.take_replies()
    return reply


def test_all_of_three_voters_answer_directly(cluster):
    """Followers do so only once their peers have announced that they support offers."""
    assert [direct(cluster, server) for server in cluster.followers] == [0, 0]
    for server, peer in permutations(cluster.up, 2):
        server.node.replica.peer_announced(peer.id, takes_offers=True)
    assert [direct(cluster, server) for server in cluster.up] == [1, 1, 1]


def test_a_node_without_a_majority_does_not(cluster):
    remaining = cluster.followers[0]
    for server in [server for server in cluster.up if server is not remaining]:
        server.kill(power=False)
    cluster.run(2 * SECOND_US)
    assert direct(cluster, remaining) == 0
