"""Blocked clients wait through outages, and do not slow down the others."""

import re

import pytest
from tests.proxy.rig import Rig

from quorate.proxy.core.links.waiters import MAX_SHORT_SLICES, SHORT_SLICE_US


@pytest.mark.parametrize("library", [None, "redis-py 8.1.0", "go-redis 9.7.3"])
def test_blocked_client_waits_for_the_end_of_an_outage(library):
    """It got an error, at which workers exit."""
    rig = Rig()
    worker = rig.connect(library)
    rig.connect().call("RPUSH l a")
    rig.crash()
    worker.begin("BLPOP l 1")
    rig.run(20)
    rig.restart()
    assert worker.replies(1) == [[b"l", b"a"]]


@pytest.mark.parametrize(
    ("library", "timeout_us", "waited_s"),
    [("GlidePy 2.6", None, 1.4), ("SE.Redis 3.1", None, 4.5), (None, 2_000_000, 3)],
)
def test_wait_ends_before_a_client_would_discard_the_element(library, timeout_us, waited_s):
    rig = Rig(timeout_us=timeout_us)
    worker = rig.connect(library)
    rig.crash()
    assert worker.call("BLPOP l 1") == ["NOTEXECUTED"]
    assert worker.waited_s == pytest.approx(waited_s, abs=0.01)


def test_wait_after_a_write_ends_before_the_client_resends_both():
    """redis-py does not add the timeout of a blocking command to its own."""
    rig = Rig()
    client = rig.connect("redis-py 8.1.0")
    rig.connect().call("RPUSH l a")
    client.begin("INCR n; BLPOP l 4")
    rig.until(lambda: rig.metric("commands_total") == 4, 0.000_01)
    rig.crash()
    assert client.replies(2) == [1, "NOTEXECUTED"]
    assert client.waited_s < 4.6


@pytest.mark.long
@pytest.mark.parametrize("keeps_a_node", [False, True])
def test_waiters_do_not_search_for_a_node_all_at_once(keeps_a_node):
    """2,000 of them took all of the proxy's time for 3 s after a failover."""
    rig = Rig(2)
    waiters = [rig.connect() for _ in range(150)]
    for number, waiter in enumerate(waiters):
        waiter.begin(f"BRPOP {number} 0")
    rig.run(1)
    for server in rig.cluster.up:
        if server is rig.leader or not keeps_a_node:
            server.kill(power=False)
    before = rig.dialed
    rig.run(5)
    assert rig.dialed - before < 80
    rig.restart()
    rig.connect().call("; ".join(f"LPUSH {number} job" for number in range(150)))
    assert all(waiter.replies(1)[0][1] == b"job" for waiter in waiters)


@pytest.mark.long
def test_many_idle_waiters_send_little_and_still_leave_a_frozen_node():
    """Each renewed its wait twice a second: 1,000 took more than half of the leader's time."""
    rig = Rig(3)
    pusher, waiters = rig.connect(), [rig.connect() for _ in range(80)]
    for number, waiter in enumerate(waiters):
        waiter.begin(f"BRPOP {number} 0")
    rig.run(2.3)
    (stats,) = pusher.call("INFO stats")
    assert int(re.search(rb"total_commands_processed:(\d+)", stats)[1]) < 550  # else 644
    rig.leader.pause(20_000_000)
    rig.run(1.2)
    pusher.call("; ".join(f"LPUSH {number} job" for number in range(80)))
    began = rig.scheduler.now
    assert all(waiter.replies(1)[0][1] == b"job" for waiter in waiters)
    assert rig.scheduler.now - began < 300_000


def block(rig, count, script):
    workers = [rig.connect() for _ in range(count)]
    for number, worker in enumerate(workers):
        worker.begin(script.format(number))
    rig.run(1)
    return workers


def jobs(count):
    return [b"%d" % number for number in range(count)]


def push(count):
    return "RPUSH jobs " + b" ".join(jobs(count)).decode()


@pytest.mark.parametrize(
    ("wait", "add"),
    [
        ("BLPOP jobs 0", "RPUSH jobs {}"),
        ("BLPOP jobs:{} 0", "RPUSH jobs:{0} {0}"),
        ("BLMOVE jobs running LEFT LEFT 0", "RPUSH jobs {}"),
        ("XREADGROUP GROUP g {} COUNT 1 BLOCK 0 STREAMS s >", "XADD s * job {}"),
    ],
)
def test_workers_that_wake_together_share_batches_and_sessions(wait, add):
    """Each opened a session and sent a batch, so 2,000 workers overloaded the proxy and leader."""
    rig = Rig()
    pusher = rig.connect()
    pusher.call("XGROUP CREATE s g $ MKSTREAM")
    workers = block(rig, 100, wait)
    sent = rig.sent
    pusher.call("; ".join(add.format(number) for number in range(100)))
    received = [worker.replies(1) for worker in workers]
    while isinstance(received[0], list):
        received = [each[-1] for each in received]
    assert sorted(received, key=int) == jobs(100)
    assert rig.sent - sent < 40


def test_workers_that_wake_together_outlast_a_change_of_their_password():
    """Their own links are logged in, but a new link for their takes cannot log in."""
    rig = Rig()
    admin = rig.connect()
    admin.call("ACL SETUSER worker on >old ~* +@all")
    workers = block(rig, 30, "AUTH worker old; BLPOP jobs 0")
    admin.call(f"ACL SETUSER worker resetpass >new; {push(30)}")
    assert sorted((worker.replies(2)[1][1] for worker in workers), key=int) == jobs(30)
    assert rig.metric("open_takes") == 0


@pytest.mark.parametrize("left", [29, 20, 0])
def test_no_job_is_lost_if_workers_and_node_fail_while_they_wake_together(left):
    rig = Rig()
    workers = block(rig, 30, "BLPOP jobs 0")
    rig.connect().begin(push(30))
    rig.until(lambda: rig.metric("open_takes") >= 30 - left, 0.000_01)
    rig.run(0.001)
    rig.crash()
    rig.run(0.1)
    received = [worker.take() for worker in workers[::2]]
    for worker in workers[::2]:
        worker.leave()
    rig.restart()
    rig.run(3)
    received += [worker.take() for worker in workers[1::2]]
    (rest,) = rig.connect().call("LRANGE jobs 0 -1")
    assert sorted([each.split()[-1] for each in received if each] + rest, key=int) == jobs(30)


@pytest.mark.long
def test_idle_waiters_renew_less_often_when_there_are_many():
    rig = Rig()
    block(rig, 500, "BLPOP jobs 0")
    rig.run(5)
    sent = rig.sent
    rig.run(10)
    watching = 10_000_000 // SHORT_SLICE_US * MAX_SHORT_SLICES
    assert rig.sent - sent - watching < 600  # else 936


def test_waiter_on_a_long_slice_watches_its_node_when_the_others_have_left():
    """It noticed a frozen node only at the end of its slice."""
    rig = Rig(3)
    watchers = block(rig, MAX_SHORT_SLICES, "BLPOP other 0")
    (worker,) = block(rig, 1, "BLPOP jobs 0")
    for watcher in watchers:
        watcher.leave()
    rig.run(0.2)
    rig.leader.pause(20_000_000)
    rig.run(1.2)
    rig.connect().call("RPUSH jobs a")
    assert worker.replies(1) == [[b"jobs", b"a"]]
    assert worker.waited_s < 0.3
