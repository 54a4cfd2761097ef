"""Nodes fail, and clients time out or leave."""

import pytest
from tests.proxy.rig import Rig, crash_before_reply

from quorate.simulator.cluster import address_of
from quorate.simulator.machines.network import links_between


def test_writes_are_merged_and_executed_once_through_a_failover():
    rig = Rig(3)
    clients = [rig.connect() for _ in range(30)]
    for client in clients:
        client.call("SELECT 2")
    clients[0].call("SET n 0")
    raft = rig.leader.node.raft
    before = raft.last_index
    for client in clients:
        client.begin("INCR n; MULTI; INCR n; EXEC")
    rig.until(lambda: raft.last_index > before, 0.000_01)
    rig.leader.kill(power=False)
    replies = [client.replies(4) for client in clients]
    assert sorted(n for each in replies for n in (each[0], *each[3])) == list(range(1, 61))
    assert rig.leader.node.raft.commit_index < 25


def test_whole_pipeline_gets_honest_errors_before_the_client_would_repeat_it():
    rig = Rig()
    client = rig.connect()
    client.call("UNWATCH; SET n 0")
    crash_before_reply(rig, client, "INCR n; KEYS *; INCR n; MULTI; INCR n; EXEC; WATCH n")
    errors = [each for each in client.replies(7) if isinstance(each, str)]
    assert errors == ["UNKNOWN", "UNAVAILABLE", "NOTEXECUTED", "NOTEXECUTED", "UNAVAILABLE"]
    assert 2.7 < client.waited_s < 3
    rig.restart()
    assert client.call("MULTI; INCR n; EXEC; GET n")[2:] == ["EXECABORT", b"1"]
    assert rig.metric('errors_total{code="UNKNOWN"}') == 1


def test_library_that_repeats_a_write_after_one_second_is_answered_before():
    rig = Rig()
    client = rig.connect()
    client.call("CLIENT SETINFO LIB-NAME redis-rb; SET n 0")
    crash_before_reply(rig, client, "INCR n")
    assert client.replies(1) == ["UNKNOWN"]
    assert client.waited_s < 0.95


def test_library_without_a_timeout_waits_for_the_end_of_an_outage():
    rig = Rig()
    client = rig.connect()
    client.call("CLIENT SETINFO LIB-NAME ioredis; SET n 0")
    crash_before_reply(rig, client, "INCR n")
    rig.run(20)
    rig.restart()
    assert client.replies(1) == [1]


@pytest.mark.parametrize("pop", ["LPOP l", "BLPOP l 1"])
@pytest.mark.parametrize("leaves_after_s", [0, 1, 5])
@pytest.mark.long
def test_pop_without_a_client_is_put_back_before_the_proxy_stops(pop, leaves_after_s):
    rig = Rig()
    client = rig.connect()
    client.call("RPUSH l a b")
    crash_before_reply(rig, client, pop)
    rig.run(leaves_after_s)
    client.abort()
    rig.run(0.1)
    rig.proxy.stop()
    assert not rig.proxy.is_idle
    rig.restart()
    rig.until(lambda: rig.proxy.is_idle)
    assert rig.connect().call("LRANGE l 0 -1") == [[b"a", b"b"]]


def test_writes_of_a_client_that_closes_without_reading_are_executed():
    rig = Rig()
    client = rig.connect()
    client.begin("INCR n; KEYS *; INCR n; BLPOP l 0; INCR n")
    client.abort()
    rig.until(lambda: rig.proxy.is_idle)
    assert rig.connect().call("GET n") == [b"2"]


def test_unsent_write_of_a_client_that_has_timed_out_is_dropped():
    rig = Rig()
    rig.crash()
    client = rig.connect()
    client.begin("INCR n")
    rig.run(1)
    client.abort()
    rig.restart()
    assert rig.connect().call("INCR n") == [1]
    assert rig.metric("abandoned_writes_total") == 1


def test_monitor_ends_with_its_node():
    rig = Rig(3)
    client = rig.connect()
    client.call("MONITOR")
    rig.connect().call("GET seen")
    rig.run(1.5)
    assert b"seen" in client.take()
    rig.leader.kill(power=False)
    assert rig.until(lambda: client.is_closed) < 1


def test_node_without_a_majority_is_a_master_that_is_not_ready():
    rig, problems = Rig(2), []
    next(each for each in rig.cluster.up if each is not rig.leader).kill(power=False)
    rig.proxy.check_cluster(problems.append)
    rig.until(lambda: problems, 0.1)
    assert "no node has served" in problems[0]
    role, hello, info = rig.connect().call("ROLE; HELLO 3; INFO replication")
    assert role[0] == hello[b"role"] == b"master"
    assert b"\nrole:master\r\nconnected" in info


@pytest.mark.long
@pytest.mark.parametrize("followers", [0, 1])
def test_subscriber_leaves_a_former_leader_though_no_other_client_looks_for_the_new_one(followers):
    rig = Rig(5)
    rig.connect().call("GET k")
    minority = {(rig.leader.id - 1 + each) % 5 + 1 for each in range(1 + followers)}
    rig.cluster.network.cut(links_between(minority, {*rig.cluster.servers} - minority))
    rig.run(5)

    assert rig.connect().call("SUBSCRIBE c") == [[b"subscribe", b"c", 1]]


def test_client_that_gives_up_before_a_race_leaves_a_node_that_is_cut_off():
    rig = Rig(3)
    rig.cluster.network.cut(links_between({1}, {2, 3}))
    rig.run(5)
    replies = []
    for _ in range(2):
        client = rig.connect()
        client.begin("BLPOP l 0.01")
        rig.run(0.1)
        replies.append(client.take())
        client.abort()
        rig.run(0.01)
    assert replies == [b"", b"*-1\r\n"]


@pytest.mark.long
@pytest.mark.parametrize("starts_at_leader", [False, True])
def test_abandoned_pops_leave_a_follower_that_only_receives(starts_at_leader):
    """The proxy could not reach the leader, and opened each new link to that follower again."""
    rig = Rig(3)
    leader, follower = rig.leader.id, rig.leader.id % 3 + 1
    rig.cluster.network.cut((follower, other) for other in rig.cluster.servers)
    rig.cluster.client(rig.cluster[follower]).send("GET", "k")  # so that it notices its problem
    rig.run(5)
    rig.cluster.call(rig.leader, "RPUSH", "l", *"aaaaa")
    rig.unreachable = {address_of(leader)}
    rig.route.cluster.preferred = address_of(leader if starts_at_leader else follower)

    def gets_element():
        client = rig.connect()
        client.begin("BLPOP l 0")
        rig.run(0.2)
        reply = client.take()
        client.abort()
        rig.run(0.01)
        return reply.endswith(b"\r\na\r\n")

    assert [gets_element() for _ in range(5)] == [False, *[True] * 4]


@pytest.mark.parametrize("keeps_its_node", [False, True])
@pytest.mark.long
def test_subscriber_of_a_celery_worker_is_not_closed(keeps_its_node):
    """At each closing, Celery put its prefetched tasks back, and some ran twice."""
    rig = Rig(2)
    worker = rig.connect()
    worker.call('BRPOP q "q\\x06\\x163" 0.01')
    worker.call("PSUBSCRIBE /0.celery.pidbox; PSUBSCRIBE /0.celeryev/worker.*")
    next(each for each in rig.cluster.up if (each is rig.leader) != keeps_its_node).kill(
        power=False
    )
    worker.begin("PING")
    rig.run(8)
    rig.restart()
    assert worker.replies(1) == [[b"pong", b""]]
    rig.connect().call("PUBLISH /0.celery.pidbox stop")
    assert [message[-1] for message in worker.replies(1)] == [b"stop"]


@pytest.mark.long
@pytest.mark.parametrize(
    "pin", ["SUBSCRIBE c", "CLIENT TRACKING ON OPTIN", "CLIENT TRACKING ON; SUBSCRIBE c"]
)
def test_pinned_client_gets_the_replies_to_its_writes(pin):
    """The proxy closed ioredis when its subscription's node failed, and it resent its writes."""
    rig = Rig()
    client = rig.connect()
    client.call(f"HELLO 3; {pin}; CLIENT SETINFO LIB-NAME ioredis; SET n 0")
    crash_before_reply(rig, client, "INCR n; MULTI; INCR n; EXEC; GET n")
    rig.run(10)
    rig.restart()
    rig.run(1)
    replies = [each for each in client.replies(0) if each != [b"invalidate", None]]
    assert replies == [1, b"OK", b"QUEUED", [2], b"2"]
    assert client.is_closed == ("TRACKING ON; SUBSCRIBE" in pin)


def test_killed_client_gets_the_reply_to_its_write():
    rig = Rig()
    client, admin = rig.connect(), rig.connect()
    admin.call("CLIENT ID")
    client.begin("INCR n")
    assert admin.call("CLIENT KILL ID 1") == [1]
    assert (client.replies(2), client.is_closed) == ([1], True)


@pytest.mark.parametrize("command", ["SELECT 1", "AUTH default x", "HELLO 3", "SUBSCRIBE c"])
def test_change_of_the_connection_does_not_hold_up_a_pipeline_that_has_written(command):
    """It waited without a limit, so the client timed out and resent the write before it."""
    rig = Rig()
    client = rig.connect()
    client.call("SET n 0")
    crash_before_reply(rig, client, f"INCR n; {command}; INCR n")
    assert client.replies(3) == ["UNKNOWN", "UNAVAILABLE", "NOTEXECUTED"]
    assert client.waited_s < 2.95
    rig.until(lambda: client.is_closed)


def test_monitor_is_where_the_commands_go():
    """After a client had left during a wait, new monitors went to a follower and showed nothing."""
    rig = Rig(3)
    application, monitor, first = rig.connect(), rig.connect(), rig.leader
    application.call("SET k 1")
    rig.route.cluster.pass_over(rig.route.cluster.leader, tuple(rig.cluster.addresses))
    monitor.call("MONITOR")
    application.call("GET seen")
    rig.run(0.1)
    assert b"seen" in monitor.take()
    rig.until(lambda: not first.node.transfer_leadership(first.clock.now), 1)
    rig.until(lambda: application.call("GET k") and monitor.is_closed, 0.5)
