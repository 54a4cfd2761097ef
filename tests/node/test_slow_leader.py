"""Keys expire in time although the leader has not come to their writes, as its followers have."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster, encode
from tests.node.test_slices import LONG_WRITE, Timer, await_replies, sending, step_until

pytestmark = pytest.mark.long

SET = encode("SET", "k", "v", "PX", 1_000)


def restart_as_slow_leader(cluster, server):
    cluster.timer = Timer()  # only for the server that starts now
    cluster.timer.cluster = cluster
    leader = cluster.leader
    cluster.reboot(server)
    step_until(cluster, lambda: server.node.raft.leader == leader.id)
    assert leader.node.replica.transfer_leadership(server.id, cluster.now)
    step_until(cluster, lambda: all(each.node.raft.leader == server.id for each in cluster.up))


def replays_its_log(cluster, slow):
    sending(cluster.leader, LONG_WRITE * 3 + SET)
    cluster.run(SECOND // 100)
    restart_as_slow_leader(cluster, slow)


def loads_its_snapshot(cluster, slow):
    sending(cluster.leader, SET)
    cluster.run(SECOND // 100)
    slow.connect().send("BGSAVE")
    cluster.run(SECOND // 100)
    slow.snapshots_are_stalled = True
    restart_as_slow_leader(cluster, slow)
    assert slow.node.replica.is_restoring


def executes_a_long_command(cluster, slow):
    restart_as_slow_leader(cluster, slow)
    await_replies(cluster, sending(slow, encode("SET", "other", 1)))
    sending(slow, LONG_WRITE + SET)
    step_until(cluster, lambda: slow.node.state.is_entry_open)


@pytest.mark.parametrize("delay", [replays_its_log, loads_its_snapshot, executes_a_long_command])
def test_key_expires_on_a_follower(delay):
    cluster = Cluster()
    cluster.run_until_led().connect().send("SADD", "set", *range(1_000))
    cluster.run(SECOND // 5)
    slow, follower = cluster.followers
    delay(cluster, slow)
    expired_at = cluster.now + SECOND
    assert await_replies(cluster, sending(follower, encode("GET", "k"))) == [b"v"]

    step_until(cluster, lambda: cluster.now > expired_at + SECOND // 10)
    assert await_replies(cluster, sending(follower, encode("GET", "k"))) == [None]
    assert slow.node.state.next_deadline_ms is None

    cluster.timer.is_on = slow.snapshots_are_stalled = False
    cluster.run(SECOND)
    last_index = slow.node.raft.last_index
    cluster.run(SECOND)
    assert slow.node.raft.last_index == last_index == slow.node.state.last_applied
