"""A follower whose line to the leader is slow."""

import pytest
from tests.node.memory_cluster import LEVEL_1, SECOND

from quorate.node.limits import NodeLimits
from quorate.raft.messages import Forward
from quorate.replica.replica import ReplicaLimits
from quorate.wire.announcement import LEVELS

pytestmark = pytest.mark.long


@pytest.fixture(params=[LEVEL_1, LEVELS], ids=str)
def levels(request):
    return request.param


def test_forwarded_bytes_are_limited(cluster, levels):
    """Writes that had timed out once stayed in memory for as long as the line was busy.

    From level 2 on, none times out while the line moves bytes.
    """
    follower = cluster.followers[0]
    clients = [follower.connect() for _ in range(10)]
    for client in clients:
        client.send("SET", "k", "before")
    cluster.settle()
    assert [client.take_replies() for client in clients] == [[b"OK"]] * 10
    cluster.holds = lambda packet: isinstance(packet.message, Forward)
    codes = set()
    for _ in range(5):
        for client in clients:
            client.send("SET", "k", b"x" * 1024 * 1024)
        for _ in range(NodeLimits().command_timeout_us * 10 // SECOND + 1):
            cluster.run(SECOND // 10)
            follower.node.replica.sign_of_life(cluster.leader.id, cluster.now)
        codes |= {str(reply).split()[0] for client in clients for reply in client.take_replies()}
    assert codes == ({"UNKNOWN", "NOTEXECUTED"} if levels == LEVEL_1 else set())
    sent = [packet.message for packet in cluster.held]
    size = sum(len(message.data) for message in sent if isinstance(message, Forward))
    assert 0 < size < ReplicaLimits().max_forwarded_bytes + 2 * 1024 * 1024
    cluster.release()
    clients[0].send("SET", "k", "after")
    cluster.settle()
    assert clients[0].take_replies() == [b"OK"] * (1 if levels == LEVEL_1 else 6)
