"""The calls of a program in which a node is embedded, on a cluster in memory."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from tests.node.memory_cluster import SECOND, Cluster

from quorate.embedded.services import machine_service
from quorate.node.features.local_calls import CallEnding, LocalCall
from quorate.node.limits import NodeLimits
from quorate.replica import SimpleMachine
from quorate.replica.settings import SessionLimits, SnapshotSettings


class Letters(SimpleMachine):
    """Appends each command to a text, and answers with the text."""

    def __init__(self):
        self.state = b""

    def apply(self, command):
        self.state += command
        return self.state

    def query(self, _query):
        return self.state


def started(**options):
    """Returns a cluster, its leader and a follower."""
    cluster = Cluster(service=machine_service(Letters), **options)
    leader = cluster.run_until_led()
    return cluster, leader, next(server for server in cluster.up if server is not leader)


def call(server, command=None):
    """Begins a command, or a query."""
    begun = LocalCall(command=command)
    server.node.local.add(begun)
    server.schedule_turn()
    return begun


def result(cluster, server, command=None):
    begun = call(server, command)
    cluster.run(SECOND // 5)
    assert begun.ending is CallEnding.ANSWERED
    return begun.result


def test_calls_wait_for_a_leader():
    cluster, _, follower = started()
    cluster.isolate(follower.id)
    cluster.run(2 * SECOND)
    calls = [call(follower, b"a"), call(follower), call(follower, b"b")]
    cluster.run(10 * SECOND)
    assert follower.node.local.take_finished() == []
    cluster.heal()
    cluster.run(SECOND)
    assert [each.result for each in calls] == [b"a", b"a", b"ab"]
    assert set(follower.node.local.take_finished()) == set(calls)
    assert follower.node.local.oldest_number is None


def test_a_reply_may_look_like_an_error():
    cluster, leader, _ = started()
    assert result(cluster, leader, b"-UNKNOWN") == b"-UNKNOWN"


def executed_without_an_answer(cluster, follower, command):
    """Returns a command that the others have executed, while its node is cut off."""
    result(cluster, follower, b"a")
    cluster.loses = lambda packet: packet.to == follower.id
    doubtful = call(follower, command)
    cluster.settle()
    cluster.isolate(follower.id)
    return doubtful


def test_a_command_takes_effect_once_although_a_snapshot_replaces_the_state():
    cluster, leader, follower = started(snapshots=SnapshotSettings(max_raft_state=1024))
    doubtful = executed_without_an_answer(cluster, follower, b"b")
    before = follower.node.state
    for _ in range(4):
        result(cluster, leader, b"." * 1000)
    cluster.heal()
    cluster.run(2 * SECOND)
    assert follower.node.state is not before
    assert doubtful.result == b"ab"
    assert result(cluster, follower).count(b"b") == 1


SHORT_SESSIONS = {
    "limits": NodeLimits(session_keepalive_us=SECOND),
    "session_limits": SessionLimits(ttl_ms=3000),
}


def test_commands_outlast_an_outage_in_which_their_session_expires():
    cluster, leader, follower = started(**SHORT_SESSIONS)
    calls = [executed_without_an_answer(cluster, follower, b"b")]
    calls += [call(follower), call(follower, b"d"), call(follower), call(follower, b"e")]
    cluster.run(5 * SECOND)
    result(cluster, leader, b"c")
    cluster.heal()
    cluster.run(2 * SECOND)
    assert [each.result for each in calls] == [b"ab", b"abc", b"abcd", b"abcd", b"abcde"]


@pytest.mark.long
def test_only_commands_that_were_sent_stay_unknown_if_a_snapshot_skips_the_expiry():
    snapshots = SnapshotSettings(max_raft_state=1024)
    cluster, leader, follower = started(**SHORT_SESSIONS, snapshots=snapshots)
    doubtful = executed_without_an_answer(cluster, follower, b"b")
    cluster.run(5 * SECOND)
    later = call(follower, b"c")
    for _ in range(4):
        result(cluster, leader, b"." * 1000)
    cluster.heal()
    cluster.run(2 * SECOND)
    assert doubtful.ending is CallEnding.SESSION_EXPIRED
    assert later.result.replace(b".", b"") == b"abc"


def test_a_session_that_has_expired_unused_is_replaced():
    cluster, _, follower = started(**SHORT_SESSIONS)
    result(cluster, follower, b"a")
    cluster.run(5 * SECOND)
    assert result(cluster, follower, b"b") == b"ab"


@pytest.mark.long
def test_a_command_that_was_not_sent_is_withdrawn():
    cluster, _, follower = started()
    cluster.isolate(follower.id)
    cluster.run(2 * SECOND)
    calls = [call(follower, b"a"), call(follower), call(follower, b"b")]
    cluster.settle()
    for each in calls[:2]:
        follower.node.local.withdraw(each)
        assert each.ending is CallEnding.NOT_EXECUTED
    cluster.heal()
    cluster.run(SECOND)
    assert follower.node.local.take_finished() == calls[2:]
    assert calls[2].result == b"b"


def test_a_query_sees_the_final_outcome_of_a_command_that_was_withdrawn_too_late():
    cluster, leader, follower = started()
    result(cluster, follower, b"a")
    cluster.holds = lambda packet: packet.sender == follower.id
    late = call(follower, b"b")
    cluster.settle()
    follower.node.local.withdraw(late)
    assert late.ending is CallEnding.UNKNOWN
    delayed = cluster.take_held()
    cluster.release()
    query = call(follower)
    cluster.run(3 * SECOND)
    for packet in delayed:
        cluster.hand_over(packet)
    assert query.result == result(cluster, leader) == b"ab"


def test_few_commands_are_in_doubt_however_many_wait():
    cluster, leader, _ = started(limits=NodeLimits(connection_pending=10))
    result(cluster, leader, b"a")
    cluster.isolate(leader.id)
    calls = [call(leader, b"b") for _ in range(100)]
    cluster.settle()
    leader.node.local.end_all()
    endings = [each.ending for each in calls]
    assert endings == [CallEnding.UNKNOWN] * 10 + [CallEnding.NOT_EXECUTED] * 90


def test_a_quarantined_node_says_why_it_refuses():
    cluster, _, follower = started()
    follower.node.quarantine("it differs", cluster.now)
    calls = [call(follower, b"a"), call(follower)]
    cluster.settle()
    assert [each.ending for each in calls] == [CallEnding.NOT_EXECUTED] * 2
    assert calls[0].refusal.startswith("this node is quarantined")


STEPS = ["command", "command", "query", "withdraw", "step", "step", "lose", "cut", "depose"]


@pytest.mark.long
@settings(max_examples=max(1, settings().max_examples // 3))
@given(st.lists(st.sampled_from(STEPS), min_size=10, max_size=40), st.booleans())
@example(["command"] * 4 + ["cut", "depose", "command", "cut", "withdraw", "command"], False)
def test_calls_have_the_results_of_a_local_object(steps, on_leader):
    cluster, leader, follower = started(
        limits=NodeLimits(connection_pending=3, session_keepalive_us=10 * SECOND),
        session_limits=SessionLimits(ttl_ms=1500),
    )
    server, calls = leader if on_leader else follower, []
    for number, step in enumerate(steps):
        if step in {"command", "query"}:
            calls.append(call(server, bytes([number]) if step == "command" else None))
        elif step == "withdraw" and calls:
            server.node.local.withdraw(calls[-1])
        elif step == "lose":
            cluster.collect()
            cluster.network.take()
        elif step in {"cut", "depose"}:
            cluster.isolate(server.id if step == "cut" else cluster.run_until_led().id)
            cluster.run(SECOND)
            cluster.heal()
        else:
            cluster.step(1000)
    cluster.run(3 * SECOND)
    twin, final = Letters(), result(cluster, server)
    for each in calls:
        if each.ending is CallEnding.UNKNOWN:
            if each.command in final:  # else its session has expired, and no caller waited for it
                twin.apply(each.command)
        elif each.ending is not CallEnding.NOT_EXECUTED:
            expected = twin.query(None) if each.command is None else twin.apply(each.command)
            assert each.result == expected
    assert final == twin.state
