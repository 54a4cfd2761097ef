"""While the leader is in debt, slow writes wait and quick writes continue, on every route.

Flow control used to pause all writes alike, and to forgive the debt every 0.8 s. So a flood of
scripts starved the renewals of locks, and long scripts escaped the limit.
"""

import pytest
from tests.node.slow_entries import LONG, SlowCluster, outcomes

from quorate.protocol.overload import OVERLOADED
from quorate.replica import flow
from quorate.simulator.cluster import SECOND_US
from quorate.simulator.violations import LivenessError
from quorate.verification.swarm.throttled_locks import (
    ROUTES,
    SLOW_SCRIPT,
    STEP_NS,
    Flood,
    executed_scripts,
    hold_lock,
    simulate_throttled_locks,
    slow_cluster,
)

pytestmark = pytest.mark.long

NEW_SCRIPT = (b"EVAL", b"return 7", b"0")


def in_debt(slowdown=50):
    """Returns a cluster whose leader is in debt for about ten seconds."""
    cluster, _ = slow_cluster(1)
    for server in cluster.followers:
        server.set_speed(step_ns=slowdown * STEP_NS)
    for _ in range(3):
        cluster.call(cluster.leader, *SLOW_SCRIPT)
    cluster.run(SECOND_US)
    assert all(each.node.replica.is_in_debt for each in cluster.up)
    return cluster


def batch(*calls):
    return [word for call in calls for word in (len(call), *call)]


@pytest.mark.parametrize("node", ["leader", "follower"])
def test_slow_write_is_rejected_unsent_and_others_pass(node):
    cluster = in_debt()
    server = cluster.leader if node == "leader" else cluster.followers[0]
    client = cluster.client(server)
    slow, behind = client.send(*SLOW_SCRIPT), client.send("SET", "behind", 1)
    cluster.run(SECOND_US // 10)
    assert cluster.call(server, "INCR", "quick", within_us=SECOND_US // 10) == 1
    assert cluster.call(server, *NEW_SCRIPT, within_us=SECOND_US // 10) == 7
    assert cluster.call(cluster.leader, "EXISTS", "behind") == 0, "nothing overtakes"
    cluster.wait_for_replies([slow, behind])
    assert str(slow.reply) == str(behind.reply) == f"NOTEXECUTED {OVERLOADED}"
    assert slow.ended - slow.begun == pytest.approx(3 * SECOND_US, rel=0.05)
    assert executed_scripts(cluster.leader) == 4
    assert not server.node.overview.serving.reason_not_to_serve, "a debt is no outage"


def test_timeout_that_counts_from_throttling_ends_before_that_of_a_later_write():
    cluster = in_debt()
    client = cluster.client(cluster.leader)
    client.send("GET", "n")  # the script is throttled only when this has been answered
    first = client.send(*SLOW_SCRIPT)
    cluster.run(2 * SECOND_US)
    later = cluster.client(cluster.leader).send(*SLOW_SCRIPT)
    cluster.wait_for_replies([first])
    assert first.ended - first.begun == pytest.approx(3 * SECOND_US, rel=0.05)
    assert not later.is_answered


def test_client_without_a_timeout_waits_for_the_debt():
    cluster = in_debt(slowdown=25)
    client = cluster.client(cluster.leader)
    client.send("CLIENT", "SETINFO", "LIB-NAME", "ioredis")
    slow, behind = client.send(*SLOW_SCRIPT), client.send("GET", "n")
    cluster.run_until(lambda: behind.is_answered, "the debt ends", within_us=20 * SECOND_US)
    assert (slow.reply, behind.reply) == (5, b"5")
    assert slow.ended - slow.begun > 3 * SECOND_US


def test_session_gets_its_slow_write_back_at_once():
    cluster = in_debt()
    session = cluster.call(cluster.leader, "QUORATE.SESSION")
    other = cluster.call(cluster.leader, "QUORATE.OPEN", 9)
    client = cluster.client(cluster.leader)
    sent = [
        client.send("ONCE", session, 1, 0, *SLOW_SCRIPT),
        client.send("QUORATE.BATCH", other, 9, 1, "NOWAIT", *batch(SLOW_SCRIPT)),
        client.send("ONCE", session, 2, 0, "INCR", "quick"),
        client.send("QUORATE.BATCH", other, 9, 1, *batch(SLOW_SCRIPT)),
    ]
    cluster.run(SECOND_US // 10)
    assert [each.reply.code for each in sent[:2]] == ["NOTEXECUTED", "WINDOW"]
    assert sent[2].reply == 1
    assert not sent[3].is_answered, "a link of an earlier release would leave the node"


def test_quick_batch_names_the_commands_that_may_be_slow():
    cluster, _ = slow_cluster(1)
    start = ("QUORATE.BATCH", cluster.call(cluster.leader, "QUORATE.OPEN", 9), 9)
    calls = batch(("INCR", "x"), SLOW_SCRIPT, ("NO", "such"), NEW_SCRIPT)
    refusal = cluster.call(cluster.leader, *start, 1, "quick", *calls)
    assert (refusal.code, refusal.text.split()[-1]) == ("WINDOW", "qsqn")
    assert cluster.call(cluster.leader, *start, 1, "QUICK", *batch(NEW_SCRIPT)) == [1, 7]
    calls = batch(("INCR", "x"), NEW_SCRIPT)
    assert cluster.call(cluster.leader, *start, 2, "QUICK", *calls) == [2, 1, 7]


def test_quick_scripts_stay_quick_however_many_share_a_batch():
    cluster = in_debt()
    for _ in range(20):
        cluster.call(cluster.leader, *NEW_SCRIPT)
    start = ("QUORATE.BATCH", cluster.call(cluster.leader, "QUORATE.OPEN", 9), 9)
    assert cluster.call(cluster.leader, *start, 1, "QUICK", *batch(*[NEW_SCRIPT] * 32))[0] == 32
    transaction = ("QUORATE.EXEC", 0, *batch(*[NEW_SCRIPT] * 9))
    refusal = cluster.call(cluster.leader, *start, 33, "QUICK", *batch(NEW_SCRIPT, transaction))
    assert refusal.text.split()[-1] == "qs", "a transaction cannot be interrupted"


def test_new_scripts_wait_once_one_of_them_was_slow():
    cluster = in_debt()
    first, second = ([b"EVAL", SLOW_SCRIPT[1] + b" " * n, b"0"] for n in (1, 2))
    assert cluster.call(cluster.leader, *first) == 5
    assert cluster.call(cluster.leader, *second).code == "NOTEXECUTED"


def test_every_route_gets_turns():
    cluster, routes = slow_cluster(1)
    for server in cluster.followers:
        server.set_speed(step_ns=3 * STEP_NS)
    flood = Flood(routes)
    for route in ROUTES * 3:
        flood.add_client(route)
    routes.run(4 * SECOND_US)
    flood.acknowledged.clear()
    before = executed_scripts(cluster.followers[1])
    routes.run(10 * SECOND_US)
    busy_s = 0.6 * (executed_scripts(cluster.followers[1]) - before)
    assert busy_s > 8, "the majority stays busy"
    while not all(flood.acknowledged[route] for route in ROUTES):  # the turns are drawn by chance
        assert flood.acknowledged.total() < 30, flood.acknowledged
        routes.run(SECOND_US)


@pytest.mark.parametrize("route", ["link", "clerk"])
def test_lock_shares_a_connection_with_a_flood_on_a_healthy_cluster(route):
    cluster, routes = slow_cluster(1)
    for server in cluster.followers:
        server.set_speed(step_ns=STEP_NS)
    hold_lock(cluster, routes, route, has_script=True, lease_ms=3_000)
    routes.run(SECOND_US // 2)
    flood = Flood(routes)
    for _ in range(40):
        flood.add_client(route)
    routes.run(4 * SECOND_US)
    assert flood.acknowledged[route] > 10


def test_lease_of_a_clerk_whose_window_is_full_of_slow_scripts():
    cluster, routes = slow_cluster(1)
    for _ in range(4):
        cluster.call(cluster.leader, *SLOW_SCRIPT)
    hold_lock(cluster, routes, "clerk", has_script=False)
    routes.run(SECOND_US)
    flood = Flood(routes)
    for _ in range(1_100):
        flood.add_client("clerk")
    routes.run(2 * SECOND_US)
    assert cluster.call(cluster.leader, "EXISTS", "clerk lock 0") == 1


def test_link_merges_a_script_again_once_it_is_quick():
    """After one slow run, busy callers kept all calls in the slow queue, one per entry."""
    cluster, routes = slow_cluster(1)
    for server in cluster.up:
        server.set_speed(step_ns=0)
    script, answered = [b"EVAL", b"for i = 1, ARGV[1] do end return 1", b"0"], []

    def repeat(*result):
        answered.extend(result)
        routes.send("link", [*script, b"000001"], repeat)

    cluster.call(cluster.leader, *script, 200_000)
    cluster.network.slow_down(cluster.links_of(cluster.leader), 10_000)
    for _ in range(30):
        repeat()
    routes.run(2 * SECOND_US)
    calls, entries = len(answered), cluster.leader.raft.last_index
    routes.run(SECOND_US // 2)
    assert len(answered) - calls > 4 * (cluster.leader.raft.last_index - entries)


@pytest.mark.parametrize("has_quick_script", [True, False])
def test_round_trips_of_quick_scripts_do_not_each_wait_for_a_long_one(has_quick_script):
    """Long scripts ran back to back, so a proxy got only two batches through for each of them."""
    cluster = SlowCluster()
    assert (cluster.ask(cluster.leader, *LONG), cluster.ask(cluster.leader, *NEW_SCRIPT)) == (1, 7)
    session = cluster.ask(cluster.leader, "QUORATE.SESSION")
    again = ("QUORATE.BATCH", cluster.ask(cluster.leader, "QUORATE.OPEN", 9), 9, 1, "NOWAIT")
    again += tuple(batch(LONG))
    cluster.slow_down(1)
    flood = cluster.client(cluster.leader, ("ONCE", session, 1, 0, *LONG))
    cluster.wait(0.4)
    if has_quick_script:
        cluster.client(cluster.leader, ("ONCE", session, 2, 0, *NEW_SCRIPT))
    cluster.wait(0.5)
    while not outcomes(flood):
        cluster.step(SECOND_US // 1000)
    flood = cluster.client(cluster.leader, again)
    for _ in range(8):
        cluster.step()
    assert outcomes(flood) == ["WINDOW" if has_quick_script else [1, 3]]
    cluster.wait(0.1)
    assert cluster.ask(cluster.leader, *again) == [1, 3], "no quick one waits now"


@pytest.mark.interpreted
def test_simulator_notices_renewals_that_wait_for_the_debt(monkeypatch):
    assert simulate_throttled_locks(2)["throttled locks: scripts rejected"]
    monkeypatch.setattr(flow, "_SAVED_US", -1)
    with pytest.raises(LivenessError, match="was lost"):
        simulate_throttled_locks(2)
