"""A node that is about to end: which commands it still answers, and how soon."""

from quorate.node.limits import NodeLimits
from quorate.raft.settings import Settings

ELECTION_TIMEOUT = Settings().election_timeout_us
COMMAND_TIMEOUT = NodeLimits().command_timeout_us
UNKNOWN = b"-UNKNOWN the outcome is unknown: it may have been executed, once\r\n"
NOT_EXECUTED = b"-NOTEXECUTED it did not reach a log in time, and will never be executed\r\n"
UNAVAILABLE = b"-UNAVAILABLE the read could not be confirmed in time\r\n"


def leave(server):
    server.node.leave()
    server.has_input = True


def test_leaving_node_waits_for_election(
    cluster,
):
    # All nodes are stopped at once, and this one is the last.
    last = cluster.followers[0]
    for server in list(cluster.up):
        if server is not last:
            cluster.crash(server)
    cluster.run(2 * ELECTION_TIMEOUT)  # by now it knows that there is no leader
    writer, reader = last.connect(), last.connect()
    writer.send("SET", "k", "v")
    reader.send("GET", "k")
    cluster.settle()
    leave(last)
    cluster.run(ELECTION_TIMEOUT - 1)
    assert not last.node.gateway.is_idle
    cluster.run(1)
    assert (writer.take(), reader.take()) == (NOT_EXECUTED, UNAVAILABLE)
    assert last.node.gateway.is_idle


def test_possibly_executed_is_unknown(cluster):
    leader = cluster.leader
    cluster.isolate(leader.id)
    writer = leader.connect()
    writer.send("SET", "k", "v")
    cluster.settle()  # the leader has it in its log, and does not know yet that it is partitioned
    leave(leader)
    cluster.run(COMMAND_TIMEOUT - 1)
    assert writer.take() == UNKNOWN


def test_leaving_node_waits_for_leader(cluster):
    last = cluster.followers[0]
    leave(last)
    cluster.crash(cluster.leader)
    writer = last.connect()
    writer.send("SET", "k", "v")
    cluster.run(3 * ELECTION_TIMEOUT)
    assert writer.take() == b"+OK\r\n"
