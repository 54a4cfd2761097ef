"""A node that knows that it cannot commit keeps new writes out of its log."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster, encode
from tests.node.slow_entries import outcomes

from quorate.node.limits import NodeLimits

JOB = '{"jid":"a"}'


@pytest.fixture
def cluster():
    cluster = Cluster(3)
    cluster.run_until_led()
    return cluster


def send(server, *commands):
    client = server.connect()
    client.send_raw(b"".join(encode(*words) for words in commands))
    return client


def ask(cluster, server, *words):
    client = send(server, words)
    cluster.run(SECOND // 10)
    return outcomes(client)[0]


def kill_followers(cluster):
    leader, followers = cluster.leader, cluster.followers
    for server in followers:
        cluster.crash(server)
    return leader, followers


def recover(cluster, followers):
    cluster.restart(followers[0])  # so that the former leader's log wins
    return cluster.run_until_led()


def test_write_of_a_cut_off_leader_is_never_executed(cluster):
    """It got `UNKNOWN`, and was executed when the followers returned. Huey lost tasks that way."""
    leader, followers = kill_followers(cluster)
    client = send(leader, ("INCR", "n"))
    cluster.run(3 * SECOND)
    assert outcomes(client) == ["NOTEXECUTED"]
    assert ask(cluster, recover(cluster, followers), "EXISTS", "n") == 0


def test_withheld_writes_are_executed_in_order_after_a_short_outage(cluster):
    leader, followers = kill_followers(cluster)
    client = leader.connect()
    for letter in "ab":
        client.send("APPEND", "k", letter)
        cluster.run(SECOND // 10)
    cluster.restart(followers[0])
    client.send("APPEND", "k", "c")
    cluster.run(SECOND)
    assert outcomes(client) == [1, 2, 3]
    assert ask(cluster, leader, "GET", "k") == b"abc"


def test_job_takes_only_the_writes_of_its_own_connection_into_the_log(cluster):
    leader, followers = kill_followers(cluster)
    sidekiq, bystander = send(leader, ("SADD", "queues", "q")), send(leader, ("INCR", "n"))
    cluster.run(SECOND // 10)
    sidekiq.send("LPUSH", "queue:q", JOB)
    send(leader, ("CLIENT", "REPLY", "OFF"), ("SET", "muted", 1))
    cluster.run(3 * SECOND)
    assert (outcomes(sidekiq), outcomes(bystander)) == (["UNKNOWN"] * 2, ["NOTEXECUTED"])
    leader = recover(cluster, followers)
    keys = ("queues", "queue:q", "muted", "n")
    assert [ask(cluster, leader, "EXISTS", key) for key in keys] == [1, 1, 1, 0]


def test_write_does_not_overtake_a_job_that_waits_for_room():
    """The job stayed in the queue, and the withheld write behind it was released ahead of it."""
    cluster = Cluster(3, limits=NodeLimits(own_window=1))
    cluster.run_until_led()
    leader, followers = kill_followers(cluster)
    client = leader.connect()
    for element in (JOB, JOB, "last"):
        client.send("RPUSH", "queue:q", element)
        cluster.run(SECOND // 20)
    cluster.restart(followers[0])
    cluster.run(SECOND)
    assert outcomes(client) == [1, 2, 3]


def test_session_gets_its_write_back_at_once_unless_it_is_a_job(cluster):
    session = ask(cluster, cluster.leader, "QUORATE.SESSION")
    leader, _ = kill_followers(cluster)
    write = send(leader, ("ONCE", session, 1, 0, "INCR", "n"))
    job = send(leader, ("ONCE", session, 2, 0, "LPUSH", "queue:q", JOB))
    cluster.settle()
    assert (outcomes(write), outcomes(job)) == (["NOTEXECUTED"], [])


@pytest.mark.parametrize("has_majority", [True, False])
def test_session_waits_for_an_election_but_not_for_longer(cluster, has_majority):
    session = ask(cluster, cluster.leader, "QUORATE.SESSION")
    survivor, other = cluster.followers
    for server in [cluster.leader] if has_majority else [cluster.leader, other]:
        cluster.crash(server)
    cluster.run(0 if has_majority else SECOND // 5)
    client = send(survivor, ("ONCE", session, 1, 0, "INCR", "n"))
    cluster.run(3 * SECOND // 2)
    assert outcomes(client) == [1] * has_majority
    cluster.run(SECOND // 2)
    assert outcomes(client) == ["NOTEXECUTED"] * (not has_majority)


def test_one_lost_link_withholds_nothing(cluster):
    cluster.crash(cluster.followers[0])
    assert ask(cluster, cluster.leader, "INCR", "n") == 1
