"""In a known outage, the proxy sends no new write, so that its outcome stays certain."""

import pytest
from tests.proxy.rig import Rig

from quorate.simulator.cluster import address_of

pytestmark = pytest.mark.long

JOB = """'{"class":"Job","jid":"a"}'"""


def lose_followers(rig):
    for server in rig.cluster.followers:
        server.kill(power=False)


@pytest.mark.parametrize("after_s", [0.01, 1, 5])
@pytest.mark.parametrize("library", [None, "redis-rb 5.4", "redis-py 8.1.0"])
def test_first_write_in_an_outage_is_certainly_not_executed(library, after_s):
    rig = Rig(3)
    client = rig.connect(library)
    client.call("SET n 0")
    lose_followers(rig)
    rig.run(after_s)
    assert client.call("INCR n") == ["NOTEXECUTED"]
    rig.restart()
    assert client.call("GET n") == [b"0"]


def test_writes_do_not_wait_behind_the_reads_of_other_clients_at_a_node():
    """The node's replies come in order, and a read waits there for the whole timeout."""
    rig = Rig(3)
    writer = rig.connect()
    writer.call("SET n 0")
    lose_followers(rig)
    rig.run(2)
    assert writer.call("INCR n") == ["NOTEXECUTED"]
    replies = []
    for _ in range(20):
        rig.connect().begin("GET n")
        (client := rig.connect()).begin("INCR n")
        replies.append(client)
        rig.run(0.4)
    assert {client.replies(1)[0] for client in replies} == {"NOTEXECUTED"}


def test_withheld_write_is_executed_soon_after_the_outage():
    rig = Rig(3)
    client = rig.connect("ioredis 5.4")
    client.call("SET n 0")
    lose_followers(rig)
    client.begin("INCR n")
    rig.run(20)
    rig.restart()
    assert client.replies(1) == [1]
    assert client.waited_s < 1


def test_job_is_stored_after_the_outage_without_the_writes_beside_it():
    rig = Rig(3)
    sidekiq, bystander = rig.connect(), rig.connect()
    bystander.call("SET n 0")
    lose_followers(rig)
    rig.run(2)
    assert bystander.call("INCR n") == ["NOTEXECUTED"]
    bystander.begin("INCR n")
    assert sidekiq.call(f"ZADD retry 1 {JOB}") == ["UNKNOWN"]
    assert bystander.replies(1) == ["NOTEXECUTED"]
    rig.restart()
    rig.run(1)
    assert bystander.call("ZCARD retry; GET n") == [1, b"0"]


def test_proxy_leaves_a_node_without_a_leader_for_the_majority():
    rig = Rig(3)
    client, former = rig.connect(), rig.leader
    client.call("SET n 0")
    rig.unreachable = {address_of(each.id) for each in rig.cluster.followers}
    rig.cluster.network.cut(rig.cluster.links_of(former))
    rig.run(4)
    assert client.call("INCR n") == ["NOTEXECUTED"]
    rig.unreachable = set()
    assert client.call("INCR n") == [1]


def test_write_is_not_sent_within_a_round_trip_of_its_deadline():
    def reconnect(timeout_us):
        """Returns the reply, and when the proxy last sent something before that."""
        rig = Rig(timeout_us=timeout_us)
        client = rig.connect()
        client.call("SET n 0")
        rig.crash()
        rig.restart()
        rig.unreachable, began_at = set(rig.cluster.addresses), rig.scheduler.now
        client.begin("INCR n")
        rig.run(1)
        rig.unreachable = set()
        while not (reply := client.take()):
            sent = rig.sent
            rig.run(0.000_01)
            if rig.sent > sent:
                sent_after_us = rig.scheduler.now - began_at
        return reply[:12], sent_after_us

    reply, sent_after_us = reconnect(3_000_000)
    assert reply == b":1\r\n"
    assert reconnect(sent_after_us + 20)[0] == b"-NOTEXECUTED"


def test_slow_handshake_withholds_no_later_write():
    """A handshake that outlasted the timeout counted as the round trip, so no write was sent."""
    rig = Rig(timeout_us=900_000)
    rig.crash()
    client = rig.connect()
    assert client.call("INCR n") == ["NOTEXECUTED"]
    rig.restart()
    rig.leader.pause(1_900_000)
    replies = [client.call("INCR n")[0] for _ in range(6)]
    assert isinstance(replies[-1], int)


@pytest.mark.parametrize(
    ("job", "reply"), [(f"LPUSH queue:a {JOB}", "NOTEXECUTED"), (f"ZADD retry 1 {JOB}", "UNKNOWN")]
)
def test_job_takes_no_bystander_into_the_log_of_a_cut_off_leader(job, reply):
    rig = Rig(3)
    sidekiq, *bystanders = [rig.connect() for _ in range(6)]
    sidekiq.call("SET n 0")
    raft = rig.leader.node.raft
    lose_followers(rig)
    rig.run(0.01)
    before = raft.last_index
    for client in bystanders:
        client.begin("INCR n")
        rig.run(0.02)  # writes at the same moment would open another session, with an entry
    assert sidekiq.call(job) == [reply]
    assert (raft.last_index > before) == (reply == "UNKNOWN")  # only a job that is handed back
    assert [client.replies(1) for client in bystanders] == [["NOTEXECUTED"]] * 5
    rig.restart()
    assert sidekiq.call("GET n") == [b"0"]


def test_reads_that_get_errors_do_not_starve_writes_after_a_failover():
    rig = Rig(3)
    writer, former = rig.connect(), rig.leader
    writer.call("SET n 0")
    former.kill(power=False)
    rig.until(lambda: rig.leader)
    rig.unreachable = {address_of(rig.leader.id)}
    assert writer.call("LLEN n") == ["WRONGTYPE"]
    for number in range(400):
        rig.connect().begin("LLEN n")
        if number == 20:
            writer.begin("INCR n")
        rig.run(0.000_05)
    assert writer.take() == b":1\r\n"
