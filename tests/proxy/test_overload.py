"""More writes arrive than the cluster can execute."""

from collections import Counter

import pytest
from tests.proxy.rig import Rig

from quorate.protocol.overload import OVERLOADED
from quorate.simulator.machines.network import links_between

pytestmark = pytest.mark.long

SCRIPT = "EVAL \"return redis.call('INCR', 'n')\" 0"
CAPACITY = 150
"""Scripts per second. Two batches of eight are in flight, and each takes about 0.1 s."""


@pytest.fixture
def rig():
    rig = Rig(2)
    rig.cluster.network.slow_down(links_between({1}, {2}), 50_000)
    rig.connect().call("SET n 0")
    return rig


def offer(rig, rate, seconds, script=SCRIPT):
    """Sends each script on a connection of its own, and returns the connections."""
    clients = [rig.connect() for _ in range(round(rate * seconds))]
    for client in clients:
        client.begin(script)
        rig.run(1 / rate)
    return clients


def outcomes(clients):
    replies = [client.replies(1)[0] for client in clients]
    return Counter(reply if isinstance(reply, str) else "OK" for reply in replies)


def test_executed_writes_are_acknowledged_and_the_others_rejected(rig):
    """The proxy sent each write just before its deadline, so nearly all got `UNKNOWN`."""
    counts = outcomes(offer(rig, 3 * CAPACITY, 4))
    assert counts["UNKNOWN"] < counts["OK"] / 20
    assert counts["OK"] > 4 * CAPACITY
    assert 0 <= int(rig.connect().call("GET n")[0]) - counts["OK"] <= counts["UNKNOWN"]


def test_rejections_are_explained_and_counted_and_are_no_outage(rig):
    dialed, problems = rig.dialed, []
    clients = offer(rig, 3 * CAPACITY, 3.5, f"{SCRIPT}; GET n; KEYS *")
    rig.proxy.check_cluster(problems.append)
    clients += offer(rig, CAPACITY, 1.5)
    rig.run(3)
    replies = [client.take().decode() for client in clients]
    assert f"-NOTEXECUTED {OVERLOADED}\r\n" + 2 * f"-UNAVAILABLE {OVERLOADED}\r\n" in replies
    assert rig.metric("overload_rejections_total") == "".join(replies).count(OVERLOADED)
    assert (problems, rig.dialed) == ([""], dialed + 1), "only the bypass for reads connects"


def test_write_that_may_be_executed_is_not_rejected_after_a_restart(rig):
    clients = offer(rig, 5 * CAPACITY, 1) + offer(rig, CAPACITY, 1.8)
    rig.crash()
    rig.restart()
    counts = outcomes(clients + offer(rig, CAPACITY, 1))
    assert counts["NOTEXECUTED"]
    assert 0 < int(rig.connect().call("GET n")[0]) - counts["OK"] <= counts["UNKNOWN"]


def test_batch_that_is_answered_in_parts_is_given_time_for_all_of_them(rig):
    """A node executes only one such script in each round trip."""
    script = "EVAL \"for i = 1, 400 do redis.call('HSET', 'h', 'f', i) end return 1\" 0"
    counts = outcomes(offer(rig, 60, 8, script)[:360])
    assert set(counts) == {"OK", "NOTEXECUTED"}


def test_client_without_a_timeout_and_a_returned_job_are_served(rig):
    patient, worker = rig.connect("ioredis 5.6.1"), rig.connect()
    offer(rig, 10 * CAPACITY, 0.4)
    patient.begin("INCR other")
    worker.begin("""ZADD retry 1 '{"class":"Job","jid":"a"}'""")
    offer(rig, 2 * CAPACITY, 1)
    assert patient.replies(1) + worker.replies(1) == [1, 1]


def test_burst_that_can_finish_at_the_last_moment_causes_no_error(rig):
    clients = offer(rig, 50_000, 0.01)
    rig.run(2.66)
    rig.cluster.network.speed_up(links_between({1}, {2}))
    assert set(outcomes(clients)) == {"OK"}


def test_writes_that_have_waited_through_a_stall_cause_no_error(rig):
    clients = offer(rig, 2 * CAPACITY, 0.5)
    rig.leader.pause(1_200_000)
    assert set(outcomes(clients + offer(rig, CAPACITY / 2, 1))) == {"OK"}


@pytest.mark.parametrize("stall_us", [2_400_000, 3_100_000])
def test_stall_that_outlasts_some_writes_does_not_end_those_that_can_wait(rig, stall_us):
    """The writes that can wait may be the renewals of a lock."""
    offer(rig, 100, 0.5)
    rig.leader.pause(stall_us)
    hasty, patient = [], []
    for _ in range(50):
        hasty += offer(rig, 100, 0.1)
        patient.append(rig.connect("redis-py 8.0.0"))
        patient[-1].begin(SCRIPT)
    assert 0 < outcomes(hasty)["NOTEXECUTED"] < len(hasty) / 10
    assert set(outcomes(patient)) == {"OK"}


def test_overloaded_leader_is_not_taken_for_a_silent_one():
    """Each batch takes longer than the hedge delay, and another node would be no faster."""
    rig = Rig(2)
    rig.cluster.network.slow_down(links_between({1}, {2}), 220_000)
    rig.connect().call("SET n 0")
    offer(rig, 100, 3)
    dialed = rig.dialed
    offer(rig, 100, 3)
    assert rig.dialed == dialed
