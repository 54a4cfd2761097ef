"""What a node says about plain clients that may send a write again."""

import pytest
from tests.node.memory_cluster import SECOND


def send(cluster, server, *words):
    client = server.connect("app:1")
    client.send(*words)
    cluster.run(SECOND // 10)
    return client


def test_lost_replies_are_counted_and_logged_once(cluster):
    server = cluster.leader
    send(cluster, server, "INCR", "n").close()
    assert not server.audit
    cluster.isolate(server.id)
    for command in ("INCR", "GET", "INCR"):
        send(cluster, server, command, "n").close()
    assert b"disconnects_during_write:2\r\n" in send(cluster, server, "INFO").take()
    (line,) = server.audit
    assert "app:1 was disconnected before the reply" in line


@pytest.mark.long
def test_plain_write_right_after_a_restart_is_logged_once(cluster):
    early, late = cluster.followers
    for server in (early, late):
        cluster.crash(server)
        cluster.restart(server)
    for _ in range(2):
        send(cluster, early, "INCR", "n")
    send(cluster, late, "GET", "n")
    cluster.run(31 * SECOND)
    send(cluster, late, "INCR", "n")
    assert (len(early.audit), len(late.audit)) == (1, 0)


def test_change_of_users_after_a_restart_does_not_use_up_the_notice(cluster):
    server = cluster.followers[0]
    cluster.crash(server)
    cluster.restart(server)
    cluster.run(SECOND)
    assert send(cluster, server, "ACL", "SETUSER", "u").take() == b"+OK\r\n"
    assert "right after a restart" not in str(server.audit)
    send(cluster, server, "INCR", "n")
    assert "right after a restart" in server.audit[-1]
