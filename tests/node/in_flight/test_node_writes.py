"""The node's second session: its writes take effect once, in order, and are never abandoned."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster

from quorate.kv.formats.entries import LoggedCommand, encode_request
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.in_flight.node_writes import OUTCOME_UNKNOWN
from quorate.node.limits import NodeLimits
from quorate.raft.messages import ForwardAnswer
from quorate.replica.settings import SessionLimits
from quorate.wire.announcement import Levels

pytestmark = pytest.mark.long

INCREMENT = encode_request(LoggedCommand(0, "", [b"INCR", b"n"]))


def follower_of(cluster):
    leader = cluster.run_until_led()
    cluster.settle()
    return next(server for server in cluster.up if server is not leader)


def increment(server, replies):
    server.node.parts.get(InFlight).node_writes.add(
        INCREMENT, lambda reply, _now: replies.append(reply), server.now
    )
    server.has_input = True


@pytest.fixture
def forgetful():
    """A cluster whose sessions expire after 2 s."""
    limits = NodeLimits(session_keepalive_us=SECOND)
    return Cluster(limits=limits, session_limits=SessionLimits(ttl_ms=2000))


def test_writes_outlast_the_command_timeout(cluster):
    follower, replies = follower_of(cluster), []
    increment(follower, replies)
    cluster.settle()
    cluster.loses = lambda packet: isinstance(packet.message, ForwardAnswer)
    increment(follower, replies)
    increment(follower, replies)
    cluster.run(5 * SECOND)
    assert replies == [1]
    assert not follower.node.gateway.is_idle
    cluster.heal()
    cluster.run(2 * SECOND)
    assert replies == [1, 2, 3]


def test_session_exists_only_while_it_is_used(forgetful):
    follower, replies = follower_of(forgetful), []
    state = forgetful.run_until_led().node.state
    assert state.sessions == 3
    for _ in range(2):
        increment(follower, replies)
        forgetful.settle()
        assert state.sessions == 4
        forgetful.run(4 * SECOND)
        assert state.sessions == 3
    assert replies == [1, 2]


def test_session_that_expires_under_a_write_is_reported(forgetful):
    follower, replies = follower_of(forgetful), []
    increment(follower, replies)
    forgetful.settle()
    forgetful.isolate(follower.id)
    increment(follower, replies)
    forgetful.run(4 * SECOND)
    forgetful.heal()
    forgetful.run(SECOND)
    assert replies == [1, OUTCOME_UNKNOWN]


@pytest.mark.parametrize("was_removed", [False, True])
def test_node_that_stops_without_a_leader_does_not_wait(cluster, was_removed):
    follower, replies = follower_of(cluster), []
    cluster.isolate(follower.id)
    increment(follower, replies)
    if was_removed:
        follower.node.removed()
    follower.node.leave()
    cluster.run(2 * SECOND)
    assert replies == [OUTCOME_UNKNOWN]
    assert follower.node.gateway.is_idle


def test_nothing_is_submitted_before_level_7():
    cluster = Cluster(levels=Levels(1, 6))
    follower, replies = follower_of(cluster), []
    increment(follower, replies)
    cluster.run(SECOND)
    assert (replies, follower.node.state.sessions) == ([], 3)
