"""Nodes compare their replicas: what is found, what is no alarm, and when rounds take place."""

import re

import pytest
from tests.node.memory_cluster import SECOND, Cluster, Packet

from quorate.admin.compare_result import RoundResult
from quorate.admin.errors import CommandFailure
from quorate.cluster.comparison import ComparisonReport, MajorityVerdict, encode_report
from quorate.kv.formats import short_writes
from quorate.protocol.status import DifferenceStatus
from quorate.raft.messages import ReplicaReport
from quorate.replica.settings import SnapshotSettings
from quorate.storage.identity import Adoption
from quorate.wire.announcement import FEATURES, LEVELS, Levels


def start(size=3, *, features=FEATURES, **options):
    cluster = Cluster(size, features=features, has_offers=True, **options)
    cluster.run_until_led()
    cluster.run(SECOND)
    return cluster


def ask(cluster, *words, at=None):
    client = (at or cluster.leader).connect()
    client.send(*words)
    cluster.settle()
    (reply,) = client.take_replies()
    return reply


def spoil(server, value=b"wrong"):
    """Changes a key on one node, without the log."""
    server.node.state.machine.apply(short_writes.encode_command([b"SET", b"key", value]))


def comparison(server):
    return server.node.comparer.status(server.now)


def quarantined(cluster):
    return [server for server in cluster.up if server.node.status().quarantine]


def assert_all_equal(cluster):
    statuses = [comparison(server) for server in cluster.up]
    assert {(each.round_state, each.undecided) for each in statuses} == {("done", None)}
    assert len({(each.round_index, each.digest) for each in statuses}) == 1
    assert not quarantined(cluster)


def restart(cluster, *servers):
    for server in servers:
        cluster.crash(server)
    for server in servers:
        cluster.restart(server)
    cluster.run_until_led()


@pytest.mark.long
@pytest.mark.parametrize("levels", [Levels(1, 1), Levels(1, 6), LEVELS], ids=str)
@pytest.mark.parametrize("leads", [True, False])
def test_one_write_with_another_reply_is_found_in_an_idle_cluster(levels, leads):
    cluster = start(levels=levels)
    odd = cluster.leader if leads else cluster.followers[0]
    spoil(odd)
    ask(cluster, "APPEND", "key", "x")
    index = cluster.leader.node.state.last_applied
    cluster.run(SECOND)
    assert quarantined(cluster) == [odd]
    assert f"replies to entry {index} differ" in odd.node.status().quarantine.cause
    assert not any(comparison(server).undecided for server in cluster.up)


@pytest.mark.long
def test_the_first_write_after_a_snapshot_and_a_restart_is_compared_despite_lost_reports():
    cluster = start()
    odd = cluster.followers[0]
    ask(cluster, "SET", "key", "right")
    cluster.run(SECOND)
    spoil(odd, b"a longer value")
    ask(cluster, "QUORATE.SNAPSHOT", at=odd)
    cluster.run(SECOND)
    restart(cluster, odd)
    cluster.loses = lambda packet: isinstance(packet.message, ReplicaReport)
    ask(cluster, "APPEND", "key", "x")
    cluster.run(10 * SECOND)
    assert not quarantined(cluster)
    cluster.heal()
    cluster.run(3 * SECOND)
    assert quarantined(cluster) == [odd]


def test_a_long_reply_is_compared():
    cluster = start()
    odd = cluster.followers[0]
    ask(cluster, "SET", "key", b"a" * 500_000)
    ask(cluster, "GETSET", "key", b"b" * 500_000)
    cluster.run(SECOND)
    assert not quarantined(cluster)
    spoil(odd, b"b" * 499_999 + b"c")
    ask(cluster, "GETDEL", "key")
    cluster.run(SECOND)
    assert quarantined(cluster) == [odd]


def test_no_report_goes_to_a_node_without_the_feature():
    cluster = start(features=())
    cluster.holds = lambda packet: isinstance(packet.message, ReplicaReport)
    ask(cluster, "SET", "key", "value")
    cluster.run(3 * SECOND)
    assert not cluster.held


@pytest.mark.long
def test_a_round_finds_a_value_that_no_write_reads():
    cluster = start()
    ask(cluster, "SET", "key", "right")
    cluster.run(SECOND)
    odd = cluster.followers[1]
    spoil(odd)
    index = ask(cluster, "QUORATE.COMPARE")
    cluster.run(SECOND)
    assert quarantined(cluster) == [odd]
    assert f"contents at index {index} differ" in odd.node.status().quarantine.cause


@pytest.mark.long
@pytest.mark.parametrize("size", [2, 3])
def test_without_a_majority_all_serve_and_report_until_their_contents_are_equal(size):
    cluster = start(size)
    for server in cluster.up:
        spoil(server, b"x" * server.id)
    ask(cluster, "QUORATE.COMPARE")
    cluster.run(SECOND)
    assert not quarantined(cluster)
    assert all(len(comparison(server).undecided.nodes) == size - 1 for server in cluster.up)
    ask(cluster, "SET", "key", "right")
    ask(cluster, "QUORATE.COMPARE")
    cluster.run(SECOND)
    assert_all_equal(cluster)


@pytest.mark.long
@pytest.mark.parametrize("words", [("APPEND", "key", "x"), ("QUORATE.COMPARE",)])
def test_a_node_that_returns_decides_a_dispute(words):
    cluster = start()
    odd, absent = cluster.followers
    cluster.crash(absent)
    spoil(odd)
    ask(cluster, *words)
    cluster.run(5 * SECOND)
    assert comparison(cluster.leader).undecided.nodes == (odd.id,)
    assert not quarantined(cluster)
    cluster.restart(absent)
    cluster.run(3 * SECOND)
    assert quarantined(cluster) == [odd]
    assert not any(comparison(server).undecided for server in cluster.up)


def test_two_of_five_that_agree_with_each_other_are_both_quarantined():
    cluster = start(5)
    odd = cluster.followers[:2]
    for server in odd:
        spoil(server)
    ask(cluster, "APPEND", "key", "x")
    cluster.run(SECOND)
    assert quarantined(cluster) == odd


def test_a_learner_that_differs_is_quarantined_and_outvotes_no_voter():
    cluster = start(2)
    learner = cluster.add(3)
    ask(cluster, "QUORATE.MEMBER", "ADD", 3, "peer:3", "client:3", "data-3", "LEARNER")
    cluster.run(SECOND)
    spoil(learner)
    spoil(cluster.leader)
    ask(cluster, "DEL", "key")
    cluster.run(SECOND)
    assert not quarantined(cluster)
    spoil(learner)
    ask(cluster, "DEL", "key")
    cluster.run(SECOND)
    assert quarantined(cluster) == [learner]


def test_quarantined_nodes_alone_do_not_stop_the_last_one():
    cluster = start()
    one, other = cluster.followers
    for server in (one, other):
        server.node.quarantine("it has differed before", cluster.now)
        spoil(server)
    cluster.run(SECOND)
    result = RoundResult(cluster.leader.node.status())
    ask(cluster, "APPEND", "key", "x")
    ask(cluster, "QUORATE.COMPARE")
    cluster.run(SECOND)
    assert quarantined(cluster) == [one, other]
    result.update([server.node.status() for server in cluster.up], None)
    assert result.is_final
    with pytest.raises(CommandFailure) as failure:
        result.conclusion()
    assert re.findall(r"heal (\d)", str(failure.value)) == [str(one.id), str(other.id)]


@pytest.mark.long
@pytest.mark.parametrize("size", [3, 5])
def test_a_command_that_differs_on_each_node_in_turn_leaves_one_node_serving(size):
    """All nodes judge before any hears of a quarantine."""
    cluster = start(size)
    cluster.holds = lambda packet: isinstance(packet.message, ReplicaReport)
    for server in cluster.up:
        spoil(server)
        ask(cluster, "DEL", "key")
        cluster.run(SECOND)
    for packet in cluster.take_held():
        cluster.hand_over(packet)
    cluster.run(SECOND)
    cluster.release()
    cluster.run(3 * SECOND)
    serving = [server for server in cluster.up if server not in quarantined(cluster)]
    assert serving == cluster.up[-1:]
    assert ask(cluster, "SET", "key", "value", at=serving[0]) == b"OK"


@pytest.mark.parametrize("words", [("APPEND", "key", "x"), ("QUORATE.COMPARE",)])
@pytest.mark.long
def test_a_node_that_has_lost_the_evidence_in_a_restart_is_told_the_verdict(words):
    cluster = start()
    odd, absent = cluster.followers
    cluster.crash(absent)
    spoil(odd)
    ask(cluster, *words)
    cluster.run(SECOND)
    ask(cluster, "QUORATE.SNAPSHOT", at=odd)
    cluster.run(SECOND)
    restart(cluster, odd)
    cluster.run(SECOND)
    assert comparison(cluster.leader).undecided.nodes == (odd.id,)
    cluster.restart(absent)
    cluster.run(3 * SECOND)
    assert quarantined(cluster) == [odd]


def test_a_node_that_hears_only_the_leader_is_told_the_verdict():
    cluster = start()
    odd, other = cluster.followers
    cluster.cut |= {(odd.id, other.id), (other.id, odd.id)}
    spoil(odd)
    ask(cluster, "APPEND", "key", "x")
    cluster.run(SECOND)
    assert quarantined(cluster) == [odd]


def test_a_verdict_on_a_former_data_directory_is_ignored():
    cluster = start()
    server = cluster.followers[0]
    verdict = MajorityVerdict("former", DifferenceStatus("replies", 1, (cluster.leader.id,)))
    healthy = {"is_quarantined": False, "awaits_adoption": False, "offers_state": False}
    report = ComparisonReport(
        "data", 1, 0, b"", 0, None, verdict=verdict, adoption=Adoption(), **healthy
    )
    cluster.loses = lambda packet: isinstance(packet.message, ReplicaReport)
    server.receive(Packet(cluster.leader.id, server.id, ReplicaReport(0, 0, encode_report(report))))
    cluster.run(SECOND)
    assert not quarantined(cluster)


def fill(cluster, keys=3_000):
    ask(cluster, "MSET", *(word for number in range(keys) for word in (f"k{number}", "v" * 100)))


@pytest.mark.long
def test_a_digest_is_that_of_its_index_while_writes_go_on_and_a_snapshot_waits():
    cluster = start()
    fill(cluster)
    restored, hurried = cluster.followers
    cluster.run(SECOND)
    ask(cluster, "QUORATE.SNAPSHOT", at=restored)
    cluster.run(SECOND)
    restart(cluster, restored)
    cluster.run(SECOND)
    index = ask(cluster, "QUORATE.COMPARE")
    ask(cluster, "SET", "k0", "changed")
    assert comparison(hurried).round_state == "computing"
    assert str(ask(cluster, "QUORATE.COMPARE")).startswith("TRYAGAIN")
    ask(cluster, "QUORATE.SNAPSHOT", at=hurried)
    assert comparison(cluster.leader).round_state == "computing"
    ask(cluster, "FLUSHALL")
    cluster.run(SECOND)
    assert_all_equal(cluster)
    assert hurried.node.status().snapshot_index >= index


@pytest.mark.long
def test_a_node_that_always_takes_snapshots_takes_part_in_the_repeated_round():
    cluster = start(snapshots=SnapshotSettings(part_bytes=1, pause_us=100_000))
    fill(cluster)
    busy = cluster.followers[0]
    cluster.run(SECOND)
    states = []
    for step in range(150):
        ask(cluster, "INCR", "counter")
        ask(cluster, "QUORATE.SNAPSHOT", at=busy)
        if step == 5:
            first = ask(cluster, "QUORATE.COMPARE")
        cluster.run(SECOND // 50)
        states.append(comparison(busy).round_state)
    assert [*dict.fromkeys(states)][:2] == ["", "snapshotting"]
    assert_all_equal(cluster)
    assert busy.node.status().snapshot_index > comparison(busy).round_index > first


def test_a_replay_computes_no_digest():
    cluster = start()
    ask(cluster, "QUORATE.COMPARE")
    cluster.run(SECOND)
    server = cluster.followers[0]
    restart(cluster, server)
    cluster.run(SECOND)
    assert comparison(server).round_state == "missed"


def rounds_within(cluster, seconds, then=lambda: None):
    seen = set()
    for _ in range(seconds):
        cluster.run(SECOND)
        seen |= {each.round_index for each in map(comparison, cluster.up) if each.digest}
        then()
    return seen


@pytest.mark.long
def test_the_period_is_set_kept_in_snapshots_and_turned_off():
    cluster = start()
    assert ask(cluster, "CONFIG", "GET", "compare-period-s") == [b"compare-period-s", b"3600"]
    assert "between 0 and" in str(ask(cluster, "CONFIG", "SET", "compare-period-s", -1))
    assert not rounds_within(cluster, 5)
    assert ask(cluster, "CONFIG", "SET", "compare-period-s", 4) == b"OK"
    before = rounds_within(cluster, 15)
    assert len(before) == 4
    assert ask(cluster, "CONFIG", "SET", "compare-period-s", 0) == b"OK"
    cluster.run(SECOND)
    for server in cluster.up:
        ask(cluster, "QUORATE.SNAPSHOT", at=server)
    restart(cluster, *cluster.up)
    assert not rounds_within(cluster, 10)
    assert ask(cluster, "CONFIG", "GET", "compare-period-s") == [b"compare-period-s", b"0"]


@pytest.mark.long
@pytest.mark.parametrize("restarts_all", [True, False])
def test_restarts_do_not_put_the_period_off(restarts_all):
    cluster = start()
    ask(cluster, "CONFIG", "SET", "compare-period-s", 10)

    def disturb():
        restart(cluster, *(cluster.up if restarts_all else [cluster.leader]))

    assert len(rounds_within(cluster, 25, disturb)) >= 2


@pytest.mark.long
def test_a_node_that_is_not_compared_says_so():
    cluster = start()
    ask(cluster, "CONFIG", "SET", "compare-period-s", 2)
    alone = cluster.followers[0]
    cluster.run(40 * SECOND)
    assert not any(comparison(server).overdue_ms for server in cluster.up)
    cluster.isolate(alone.id)
    cluster.run(40 * SECOND)
    assert [server for server in cluster.up if comparison(server).overdue_ms] == [alone]
    cluster.heal()
    cluster.run(5 * SECOND)
    assert not comparison(alone).overdue_ms


def test_a_round_is_refused_with_a_reason():
    cluster = start(levels=Levels(1, 6))
    assert "needs level 7" in str(ask(cluster, "QUORATE.COMPARE"))
    assert "needs level 7" in str(ask(cluster, "CONFIG", "SET", "compare-period-s", 1))
    assert str(ask(cluster, "QUORATE.COMPARE", at=cluster.followers[0])).startswith("NOTLEADER")
    assert "one member" in str(ask(start(1), "QUORATE.COMPARE"))
