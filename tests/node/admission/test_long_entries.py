"""During a long entry, the other clients wait or are told the truth."""

import pytest
from tests.node.memory_cluster import encode
from tests.node.slow_entries import LONG, SCRIPT, STEP_US, SlowCluster, outcomes

from quorate.kv.data.script_store import sha_of
from quorate.raft.messages import ReadIndexAnswer

pytestmark = pytest.mark.long

INCR = ("INCR", "n")


@pytest.fixture
def cluster():
    return SlowCluster()


@pytest.fixture(params=["leader", "follower"])
def server(request, cluster):
    return cluster.leader if request.param == "leader" else cluster.followers[0]


@pytest.mark.parametrize("seconds", [(60, 30, 130), (70, 20, 25)], ids=str)
def test_all_wait_on_nodes_of_different_speeds(cluster, seconds):
    """A follower that had finished the entry shed its clients, since their writes got no reply."""
    leader, term = cluster.leader, cluster.leader.raft.current_term
    cluster.ask(leader, "ACL", "SETUSER", "ann", "on", ">secret", "+@all", "~*")
    session = cluster.ask(leader, "QUORATE.SESSION")
    workers = [cluster.client(server, ("BLPOP", "jobs", 0)) for server in cluster.up]
    cluster.stall(*seconds)
    expected = {worker: [[b"jobs", b"x"]] for worker in workers}
    for server in cluster.up:
        for commands, replies in [
            ([("GET", "long")], [b"1"]),
            ([("INCR", server.id)], [1]),
            ([("GET", "long"), ("SET", "k", 1)], [b"1", b"OK"]),
            ([("ONCE", session, server.id, 0, "SET", "k", 1)], [b"OK"]),
            ([("AUTH", "ann", "secret"), ("SET", "k", 1)], [b"OK", b"OK"]),
            ([("BLPOP", "none", 1)], [None]),
            ([("SUBSCRIBE", "news")], [[b"subscribe", b"news", 1]]),
        ]:
            expected[cluster.client(server, *commands)] = replies
    cluster.client(leader, ("RPUSH", "jobs", "x", "x", "x"))
    cluster.wait(seconds[0] - 5)
    assert [cluster.ask(server, "QUORATE.BUSY") for server in cluster.up] == [1, 1, 1]
    cluster.wait(max(seconds) - seconds[0] + 12)
    assert [outcomes(client) for client in expected] == [*expected.values()]
    assert not any(client.is_closed for client in expected)
    assert {server.raft.current_term for server in cluster.up} == {term}


@pytest.mark.parametrize(
    "commands",
    [
        [INCR],
        [("GET", "n"), INCR],
        [("GETSET", "k", 1), INCR],
        [("MULTI",), INCR, ("EXEC",)],
        [("EVAL", "return redis.call('INCR', 'n')", 0)],
        [("AUTH", "ann", "secret"), INCR],
    ],
    ids=lambda commands: commands[0][0],
)
def test_client_that_resends_writes_once(cluster, server, commands):
    cluster.ask(server, "ACL", "SETUSER", "ann", "on", ">secret", "+@all", "~*")
    cluster.stall(12)
    for _ in range(2):
        client = cluster.client(server, *commands)
        cluster.wait(5)
        assert set(outcomes(client)) <= {b"OK", b"QUEUED"}
        assert not server.node.gateway.clients.is_congested(client.id)  # or its end is not seen
        client.finish()
    client = cluster.client(server, *commands)
    cluster.wait(3)
    assert outcomes(client)[-1] in (1, [1])
    assert cluster.ask(server, "GET", "n") == b"1"
    assert server.node.gateway.is_idle


def test_write_does_not_begin_just_before_its_client_times_out(cluster, server):
    cluster.stall(5)
    leaving, staying = cluster.client(server, INCR), cluster.client(server, INCR)
    cluster.wait(5)
    assert not server.node.replica.tasks.is_busy
    leaving.finish()
    cluster.wait(1)
    assert (outcomes(leaving), outcomes(staying)) == (["NOTEXECUTED"], [1])


@pytest.mark.parametrize(
    ("greeting", "early", "late"),
    [
        (("SETINFO", "LIB-NAME", "ioredis"), [], [1]),
        (("SETNAME", "worker-no-resend"), [], [1]),
        (("SETINFO", "LIB-NAME", "redis-py"), ["UNKNOWN"], []),
        (("SETNAME", "worker"), ["UNKNOWN"], []),
    ],
)
def test_write_in_the_log_gets_its_reply_if_its_client_can_wait(
    cluster, server, greeting, early, late
):
    cluster.slow_down(20)
    clients = [cluster.client(server, ("CLIENT", *greeting), words) for words in (LONG, INCR)]
    cluster.wait(4.8)
    assert [outcomes(client) for client in clients] == [[b"OK", *early]] * 2
    cluster.wait(17)
    assert [outcomes(client) for client in clients] == [late] * 2
    assert cluster.ask(server, "MGET", "long", "n") == [b"1", b"1"]


def test_write_that_the_long_command_postpones_is_executed_after_unknown(cluster, server):
    """It was fenced, although it may be a worker's only record of the job that it has popped."""
    cluster.slow_down(6)
    cluster.client(server, ("EVAL", "for i = 1, 1e7 do end", 0))
    client = cluster.client(server, INCR)
    cluster.wait(8)
    assert outcomes(client) == ["UNKNOWN"]
    assert cluster.ask(server, "GET", "n") == b"1"


def test_pipeline_that_has_begun_is_answered_before_it_is_resent(cluster, server):
    cluster.slow_down(7)
    client = cluster.client(server, LONG, ("GET", "n"), INCR)
    cluster.wait(4.8)
    assert outcomes(client) == ["UNKNOWN", "UNAVAILABLE", "NOTEXECUTED"]


def test_each_reply_gives_the_rest_of_a_pipeline_more_time(cluster):
    """The client's own timeout restarts at each reply too."""
    cluster.slow_down(3)
    client = cluster.client(cluster.leader, LONG, ("GET", "long"), LONG, ("GET", "long"))
    while not (replies := outcomes(client)):
        cluster.step(STEP_US)
    cluster.slow_down(3)
    cluster.wait(2)
    assert replies + outcomes(client) == [1, b"1"]
    cluster.wait(2)
    assert outcomes(client) == [2, b"2"]


def test_confirmed_read_behind_an_answered_write_is_answered_before_both_are_resent(cluster):
    follower = cluster.followers[0]
    cluster.holds = lambda packet: isinstance(packet.message, ReadIndexAnswer)
    client = cluster.client(follower, INCR, ("GET", "n"))
    cluster.settle()
    cluster.slow_down(7)
    cluster.client(cluster.leader, LONG)
    while not follower.node.replica.tasks.is_busy:
        cluster.step(10_000)
    cluster.hand_over(*cluster.take_held())
    cluster.wait(4.7)
    assert outcomes(client) == [1, "UNAVAILABLE"]


def test_write_is_refused_if_the_end_of_its_connection_would_not_be_seen(cluster, server):
    cluster.stall(6)
    count = cluster.node_settings.limits.connection_pending
    client = cluster.client(server, *[INCR] * count)
    cluster.wait(4.8)
    assert outcomes(client) == ["NOTEXECUTED"] * count


def test_finding_says_what_is_running_and_since_when(cluster, server):
    cluster.stall(4)
    cluster.wait(3)
    (finding,) = server.node.status().findings
    sha = sha_of(SCRIPT.encode()).decode()
    assert finding.cause.startswith(f"EVAL {sha} 'long' has been running for 3")
    cluster.wait(1)
    assert not server.node.status().findings


def test_worker_that_leaves_meanwhile_takes_no_job(cluster):
    leader = cluster.leader
    cluster.ask(leader, "RPUSH", "jobs", "x")
    cluster.stall(2)
    worker = cluster.client(leader, ("BLMOVE", "jobs", "taken", "LEFT", "LEFT", 1))
    cluster.wait(1)
    assert not leader.node.gateway.clients.is_congested(worker.id)
    worker.finish()
    cluster.wait(2)
    assert cluster.ask(leader, "LLEN", "jobs") == 1


def test_clients_wait_through_an_election(cluster):
    follower = cluster.followers[0]
    cluster.stall(12)
    clients = [cluster.client(follower, words) for words in (INCR, ("GET", "long"))]
    cluster.wait(4)
    cluster.isolate(cluster.leader.id)
    cluster.wait(10)
    assert [outcomes(client) for client in clients] == [[1], [b"1"]]


def test_held_write_ends_when_its_node_is_cut_off(cluster, server):
    cluster.stall(60)
    client = cluster.client(server, INCR)
    cluster.isolate(server.id)
    cluster.wait(9)
    assert outcomes(client) == ["NOTEXECUTED"]
    assert client.is_closed


def test_pop_that_the_long_command_makes_too_late_is_repeated(cluster, server):
    """It was answered `NOTEXECUTED` after its timeout, and a Celery worker exits at an error."""
    cluster.ask(server, "RPUSH", "jobs", "x", "y")
    cluster.slow_down(5)
    cluster.client(cluster.leader, LONG)
    worker = cluster.client(server, ("BRPOP", "other", "jobs", 1))
    cluster.wait(6)
    assert outcomes(worker) == [[b"jobs", b"y"]]
    assert cluster.ask(server, "LLEN", "jobs") == 1


def test_writes_without_replies_wait_however_many_they_are(cluster, server):
    """They were refused, which their client could not see."""
    cluster.stall(6)
    count = cluster.node_settings.limits.connection_pending + 1
    cluster.client(server, ("CLIENT", "REPLY", "OFF"), *[INCR] * count)
    cluster.wait(7)
    assert cluster.ask(server, "GET", "n") == b"%d" % count


@pytest.mark.parametrize("case", ["read behind", "read ahead", "closed"])
def test_writes_without_replies_do_not_time_out_with_another_request(cluster, server, case):
    """They were refused together with a read, and only the read had an error."""
    muted, read = [("CLIENT", "REPLY", "SKIP"), INCR], ("GET", "long")
    if case == "closed":
        cluster.stall(6)
        client = cluster.client(server, *muted, read)
        client.finish()
    else:
        cluster.slow_down(6)
        client = cluster.client(server, ("CLIENT", "REPLY", "SKIP"), LONG)
        cluster.wait(0.4)
        commands = [*muted, read] if case == "read behind" else [read, *muted]
        client.send_raw(b"".join(encode(*words) for words in commands))
    cluster.wait(7)
    assert cluster.ask(server, "GET", "n") == b"1"
    assert outcomes(client) == [b"1"]


@pytest.mark.parametrize("is_split", [True, False])
def test_rest_of_a_pipeline_is_answered_before_all_of_it_is_resent(cluster, server, is_split):
    """The node read it after answering the first part, and held it like a new pipeline."""
    count = cluster.node_settings.limits.connection_pending if is_split else 2
    client = cluster.client(server, *[INCR] * count)
    cluster.wait(0.3)
    assert outcomes(client)[-1] == count
    cluster.stall(6)
    client.send_raw(encode(*INCR))
    cluster.wait(4.8)
    assert outcomes(client) == (["NOTEXECUTED"] if is_split else [])


def test_finding_names_the_script_that_a_clerk_sends_as_a_transaction(cluster):
    cluster.slow_down(4)
    cluster.client(cluster.leader, ("QUORATE.EXEC", 0, len(LONG), *LONG))
    cluster.wait(3.4)
    (finding,) = cluster.leader.node.status().findings
    assert "'long' in a transaction has been running for 3" in finding.cause
