"""A date or a clock that differs is a finding, and an operator corrects the date."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster
from tests.node.test_time import HOUR, ask, fail_over, power_failure

from quorate.node.findings.date import DATE
from quorate.wire.announcement import Levels
from quorate.wire.clock_message import ClockAnswer

DAY_MS = 86_400_000


@pytest.fixture
def cluster():
    cluster = Cluster()
    cluster.run_until_led()
    cluster.settle()
    return cluster


def set_clocks(cluster, *errors_ms):
    for node, error_ms in enumerate(errors_ms, start=1):
        cluster[node].clock.unix_error_ms = error_ms
    cluster.read_clocks()


def found(cluster):
    """Returns the nodes that show each finding, whatever its delay."""
    nodes = {
        finding.name: [s.id for s in cluster.up if list(finding.detect(s.node.status()))]
        for finding in DATE.findings
    }
    return {name: some for name, some in nodes.items() if some}


@pytest.mark.long
def test_drift_elections_outages_and_idleness_raise_no_alarm(cluster):
    set_clocks(cluster, -1500, 0, 1500)
    for _ in range(5):
        fail_over(cluster)
        assert not found(cluster)
        cluster.run(4 * SECOND)
        cluster.read_clocks()
        assert not found(cluster)
    power_failure(cluster, HOUR)
    assert not found(cluster)


@pytest.mark.long
@pytest.mark.parametrize("error_ms", [DAY_MS, -DAY_MS])
def test_one_wrong_clock_is_a_finding_of_its_node(cluster, error_ms):
    set_clocks(cluster, 0, error_ms, 0)
    assert found(cluster) == {"clock-differs": [2]}
    assert ask(cluster, "QUORATE.DATE", "CORRECT", error_ms) == b"The date agrees with the clocks"


def test_of_two_clocks_the_one_that_differs_from_the_date_is_reported():
    cluster = Cluster(size=2)
    cluster.run_until_led()
    cluster.run(SECOND)
    set_clocks(cluster, 0, DAY_MS)
    assert found(cluster) == {"clock-differs": [2]}
    assert "differ by more than 2 s" in str(ask(cluster, "QUORATE.DATE", "CORRECT", DAY_MS))


def test_late_answer_says_nothing_about_a_clock(cluster):
    dates = cluster[1].node.level.dates
    answers = {
        server.id: ClockAnswer(cluster.now, server.clock.unix_ms, 0) for server in cluster.up
    }
    cluster.run(8 * SECOND)
    for node, answer in answers.items():
        dates.answered(node, answer, cluster.now)
    assert dates.majority_date(cluster.now) == cluster[1].clock.unix_ms


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("by_ms", [DAY_MS, -DAY_MS])
@pytest.mark.long
def test_correction_keeps_times_to_live_and_does_nothing_twice(size, by_ms):
    cluster = Cluster(size=size)
    cluster.run_until_led()
    cluster.run(SECOND)
    ask(cluster, "SET", "k", "v", "EX", 7200)
    set_clocks(cluster, *[by_ms] * size)
    assert found(cluster) == {"date-differs": list(range(1, size + 1))}
    assert "not by 60000 ms" in str(ask(cluster, "QUORATE.DATE", "CORRECT", 60_000))
    assert ask(cluster, "QUORATE.DATE", "CORRECT", by_ms) == b"OK"
    assert ask(cluster, "QUORATE.DATE", "CORRECT", by_ms) == b"The date agrees with the clocks"
    cluster.read_clocks()
    assert not found(cluster)
    power_failure(cluster, HOUR)
    assert ask(cluster, "TTL", "k") == pytest.approx(3600, abs=5)
    assert ask(cluster, "EXPIRETIME", "k") == pytest.approx(
        cluster[1].clock.unix_ms / 1000 + 3600, abs=5
    )


def test_finding_outlasts_an_election(cluster):
    cluster.run(SECOND)
    set_clocks(cluster, DAY_MS, DAY_MS, DAY_MS)
    cluster.crash(cluster.leader)
    assert len(found(cluster)["date-differs"]) == 2
    cluster.run_until_led()
    assert len(found(cluster)["date-differs"]) == 2


def test_earlier_level_has_the_finding_and_cannot_shift_deadlines():
    cluster = Cluster(levels=Levels(1, 6))
    cluster.run_until_led()
    cluster.run(SECOND)
    set_clocks(cluster, DAY_MS, DAY_MS, DAY_MS)
    assert found(cluster) == {"date-differs": [1, 2, 3]}
    assert "has level 6" in str(ask(cluster, "QUORATE.DATE", "CORRECT", DAY_MS))


@pytest.mark.parametrize("level", [2, 6, 7])
def test_date_that_fell_behind_in_a_suspension_is_advanced(level):
    """The monotonic clock of a suspended machine stands still."""
    cluster = Cluster(levels=Levels(1, level))
    cluster.run_until_led()
    cluster.run(SECOND)
    ask(cluster, "SET", "short", "v", "EX", 7200)
    set_clocks(cluster, DAY_MS, DAY_MS, DAY_MS)
    ask(cluster, "SET", "dated", "v", "PXAT", cluster[1].clock.unix_ms + DAY_MS)
    assert ask(cluster, "QUORATE.DATE", "ADVANCE", DAY_MS) == b"OK"
    assert ask(cluster, "QUORATE.DATE", "ADVANCE", DAY_MS) == b"The date agrees with the clocks"
    assert ask(cluster, "GET", "short") is None
    assert ask(cluster, "TTL", "dated") == pytest.approx(86_400, abs=1)
    set_clocks(cluster, 0, 0, 0)
    assert "date is ahead" in str(ask(cluster, "QUORATE.DATE", "ADVANCE", -DAY_MS))


def resume(cluster, *, missed_ms, clocks_ms, nodes=(1, 2, 3)):
    """Ends a suspension of some nodes, after which the wall clocks are ahead by these amounts."""
    cluster.run(SECOND)
    for node in nodes:
        cluster[node].node.level.dates.resumed(missed_ms, cluster.now)
    set_clocks(cluster, *clocks_ms)


@pytest.mark.parametrize("is_leader_lost", [False, True])
def test_keys_age_while_all_machines_are_suspended_and_leases_do_not(cluster, is_leader_lost):
    ask(cluster, "SET", "short", "v", "EX", 7200)
    ask(cluster, "SET", "long", "v", "EX", 2 * 86_400)
    before_ms = ask(cluster, "QUORATE.CLOCK")
    if is_leader_lost:
        cluster.crash(cluster.leader)
    up = [server.id for server in cluster.up]
    resume(cluster, missed_ms=DAY_MS, clocks_ms=[DAY_MS] * 3, nodes=up)
    cluster.run_until_led()
    cluster.settle()
    cluster.read_clocks()
    cluster.settle()
    assert ask(cluster, "GET", "short") is None
    assert ask(cluster, "TTL", "long") == pytest.approx(86_400, abs=10)
    assert ask(cluster, "QUORATE.CLOCK") - before_ms < 10_000


@pytest.mark.parametrize(
    ("missed_ms", "clocks_ms"),
    [(DAY_MS, [DAY_MS, 0, 0]), (DAY_MS, [0, DAY_MS, DAY_MS // 2]), (60_000, [DAY_MS] * 3)],
    ids=["one clock", "no majority", "longer than the suspension"],
)
def test_suspension_lets_no_wrong_clock_expire_keys(cluster, missed_ms, clocks_ms):
    ask(cluster, "SET", "k", "v", "EX", 7200)
    resume(cluster, missed_ms=missed_ms, clocks_ms=clocks_ms)
    cluster.read_clocks()
    cluster.settle()
    assert ask(cluster, "TTL", "k") == pytest.approx(7200, abs=10)


def test_suspension_explains_no_later_jump_of_the_clocks(cluster):
    resume(cluster, missed_ms=DAY_MS, clocks_ms=[DAY_MS] * 3)
    cluster.settle()
    cluster.read_clocks()
    ask(cluster, "SET", "k", "v", "EX", 7200)
    set_clocks(cluster, *[2 * DAY_MS] * 3)
    cluster.settle()
    assert ask(cluster, "TTL", "k") == pytest.approx(7200, abs=10)


def test_follower_that_was_suspended_raises_no_alarm(cluster):
    """Its monotonic clock has stood still, so all its earlier readings are a day behind."""
    follower, other = cluster.followers
    dates = follower.node.level.dates

    def answer(server, asked_at, later_ms):
        date_ms = server.node.level.dates.date_as_leader(cluster.now)
        told_ms = 0 if date_ms is None else date_ms + later_ms
        clock_answer = ClockAnswer(asked_at, server.clock.unix_ms + later_ms, told_ms)
        dates.answered(server.id, clock_answer, cluster.now)
        assert not found(cluster)

    cluster.read_clocks()
    before = cluster.now
    cluster.run(SECOND // 10)
    answer(follower, cluster.now, DAY_MS)
    answer(other, cluster.now, DAY_MS)
    answer(cluster.leader, before, 0)  # has waited in the connection
    answer(cluster.leader, cluster.now, DAY_MS)
    assert len(follower.node.status().clocks) == 3
    assert follower.node.status().date_ms is not None


def test_finding_ends_on_followers_with_the_correction(cluster):
    set_clocks(cluster, DAY_MS, DAY_MS, DAY_MS)
    ask(cluster, "QUORATE.DATE", "CORRECT", DAY_MS)
    cluster.run(SECOND // 5)
    assert not found(cluster)


def test_follower_names_the_leader(cluster):
    client = cluster.followers[0].connect()
    client.send("QUORATE.DATE", "CORRECT", 0)
    cluster.run(SECOND)
    assert "NOTLEADER" in str(client.take_replies()[0])
