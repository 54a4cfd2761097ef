"""A client that gives up before the proxy answers neither writes twice nor loses an element."""

import pytest
from tests.proxy.rig import Rig, crash_before_reply, inline

from quorate.kv.reads import read
from quorate.proxy.core.libraries.resends import RESEND_WAIT_US

GLIDE, REDIS_RS, SE_REDIS = "GlidePy 2.7", "redis-rs 1.6.0", "SE.Redis 2.13"
JOB = """'{"class":"Job","jid":"a"}'"""


def connect(rig, library=None):
    client = rig.connect(library)
    client.call("DEL nothing")
    return client


def time_out(rig, *scripts, after_s=1):
    """Each script has a client that leaves while the node is paused."""
    clients = [connect(rig) for _ in scripts]
    rig.leader.pause(round(after_s * 1e6) + 10_000)
    for client, script in zip(clients, scripts, strict=True):
        client.begin(script)
    rig.run(after_s)
    for client in clients:
        client.leave()
    rig.run(0.001)


def time_out_after_execution(rig, script, library=None):
    crash_before_reply(rig, client := connect(rig, library), script)
    rig.run(1)
    client.leave()
    rig.restart()


@pytest.mark.parametrize(
    ("script", "replies"),
    [
        ("INCR n", ["UNKNOWN"]),
        ("MULTI; INCR n; EXEC", [b"OK", b"QUEUED", "UNKNOWN"]),
        (
            "INCR n; KEYS *; DEL x; MULTI; DEL y; EXEC",
            ["UNKNOWN", "UNAVAILABLE", "UNKNOWN", b"OK", b"QUEUED", "UNKNOWN"],
        ),
    ],
)
def test_resend_gets_unknown_once(script, replies):
    rig = Rig()
    time_out_after_execution(rig, script)
    client = rig.connect()
    assert client.call(script) == replies
    assert "UNKNOWN" not in client.call(script)
    assert client.call("GET n") == [b"2"]


@pytest.mark.long
@pytest.mark.parametrize("bystanders", [0, 3])
def test_clients_with_the_same_incr_count_at_most_once_for_each_call(bystanders):
    rig = Rig()
    time_out(rig, *["INCR n"] * 5)
    clients = [rig.connect() for _ in range(bystanders + 5)]
    for client in clients:
        client.begin("INCR n")
    replies = [client.replies(1)[0] for client in clients]
    counted = [each for each in replies if each != "UNKNOWN"]
    assert bystanders <= len(set(counted)) == len(counted) < len(clients)
    assert len(counted) <= int(rig.connect().call("GET n")[0]) <= len(clients)
    assert type(rig.connect().call("INCR n")[0]) is int


@pytest.mark.long
@pytest.mark.parametrize(
    ("library", "script"),
    [
        (None, "INCR n"),
        (None, "INCR n; DEL y"),
        (None, "INCR n; DEL x; DEL y"),
        (None, "SELECT 1; INCR n; DEL x"),
        (None, "AUTH other secret; INCR n; DEL x"),
        ("redis-py 8.1.0", "INCR n; DEL x"),
    ],
)
def test_other_pipeline_neither_fails_nor_uses_up_the_error(library, script):
    rig = Rig()
    rig.connect().call("ACL SETUSER other on >secret ~* +@all")
    time_out_after_execution(rig, "INCR n; DEL x")
    assert not any(isinstance(each, str) for each in rig.connect(library).call(script))
    assert rig.connect().call("INCR n; DEL x") == ["UNKNOWN"] * 2


@pytest.mark.parametrize("reads", ["GET n", "KEYS n", "; ".join(["GET n"] * 3_000)], ids=len)
@pytest.mark.long
def test_resend_does_not_read_its_own_later_write(reads):
    """Its `GET` returned 1, which is the result of the `INCR` behind it."""
    rig = Rig()
    client = connect(rig)
    client.begin(f"{reads}; INCR n; KEYS x")
    rig.until(lambda: rig.leader.node.state.query(read(b"GET", b"n")), 0.000_01)
    rig.leader.pause(1_100_000)
    rig.run(1)
    client.leave()
    rig.run(0.2)
    assert rig.connect().call(reads)[-1] in (b"1", [b"n"])
    replies = rig.connect().call(f"{reads}; INCR n; KEYS x")
    assert (set(replies[:-2]), replies[-2]) == ({"UNAVAILABLE"}, "UNKNOWN")


def test_write_that_reads_no_reply_is_never_taken_for_a_resend():
    rig = Rig()
    time_out_after_execution(rig, "INCR n")
    rig.connect().begin("CLIENT REPLY OFF; INCR n")
    rig.run(0.5)
    assert rig.connect().call("GET n") == [b"2"]


def test_resend_is_expected_until_its_error_is_delivered():
    rig = Rig()
    time_out_after_execution(rig, "INCR n")
    (second := rig.connect()).begin("INCR n")
    second.leave()
    assert rig.connect().call("INCR n") == ["UNKNOWN"]


def test_resend_that_arrives_in_pieces_fails_as_a_whole():
    rig, piece = Rig(), "; ".join(["INCR n"] * 200)
    time_out_after_execution(rig, f"{piece}; {piece}")
    client = rig.connect()
    for _ in range(2):
        client.write(inline(piece))
        rig.run(0.01)
    assert set(client.replies(400)) == {"UNKNOWN"}


@pytest.mark.parametrize(
    "commands",
    [
        pytest.param(["incr m"] * 20 + ["multi; incr n; exec"], id="lowercase"),
        pytest.param(
            ["INCR m"] * 20 + [f"MULTI; INCRBY n {number}; EXEC" for number in range(1, 12)],
            id="transaction that does not fit into the batch",
        ),
        pytest.param(["MULTI", *["GET n"] * 70, "INCR m; EXEC"], id="late first write"),
    ],
)
def test_resend_is_recognized_however_its_commands_are_grouped(commands):
    """A new connection starts with shorter runs than one that has sent pipelines before."""
    rig, script = Rig(), "; ".join(commands)
    client = connect(rig)
    client.call("; ".join(["GET n"] * 100))
    crash_before_reply(rig, client, script)
    rig.run(1)
    client.leave()
    rig.restart()
    before = rig.connect().call("MGET m n")
    assert rig.connect().call(script)[-1] == "UNKNOWN"
    assert rig.connect().call("MGET m n") == before != [[None, None]]


def test_resend_is_recognized_if_a_long_first_piece_ended_inside_a_transaction():
    rig, piece = Rig(), f"INCR n; MULTI; SET k {'v' * 7_000}"
    crash_before_reply(rig, client := connect(rig), piece)
    client.begin("EXEC")
    rig.run(1)
    client.leave()
    rig.restart()
    assert rig.connect().call(f"{piece}; EXEC")[0] == "UNKNOWN"
    assert rig.connect().call("GET n") == [b"1"]


@pytest.mark.parametrize(("is_read", "reply"), [(False, "UNKNOWN"), (True, 2)])
def test_late_reply_that_is_not_read_counts_as_a_timeout(is_read, reply):
    rig = Rig()
    client = connect(rig)
    rig.leader.pause(1_000_000)
    assert client.call("INCR n") == [1]
    (client.client.input_ended if is_read else client.leave)()
    assert rig.connect().call("INCR n") == [reply]


def test_resend_is_expected_through_an_outage_and_then_forgotten():
    rig = Rig()
    clients = [connect(rig), connect(rig)]
    clients[0].begin("INCR m")
    crash_before_reply(rig, clients[1], "INCR n")
    rig.run(1)
    for client in clients:
        client.leave()
    rig.run(2 * RESEND_WAIT_US / 1e6)
    rig.restart()
    assert rig.connect().call("INCR m") == ["UNKNOWN"]
    rig.run(2 + RESEND_WAIT_US / 1e6)
    assert type(rig.connect().call("INCR n")[0]) is int


def test_client_that_leaves_at_once_has_not_timed_out():
    rig = Rig()
    time_out(rig, "INCR n", after_s=0.3)
    assert rig.connect().call("INCR n") == [2]


@pytest.mark.parametrize(
    ("library", "script"),
    [(None, "LPOP l"), (None, "DEL x; BLPOP l 1"), ("redis-py 8.1.0", "ZADD unacked_index 1 t")],
)
def test_takes_and_workers_are_exempt(library, script):
    rig = Rig()
    rig.connect().call("RPUSH l a b")
    time_out_after_execution(rig, script, library)
    assert not any(isinstance(each, str) for each in rig.connect(library).call(script))


def test_only_copy_of_a_job_is_stored_although_its_resends_fail():
    rig = Rig()
    client = connect(rig)
    rig.crash()
    client.begin(f"RPUSH queue:a {JOB}")
    rig.run(1)
    client.leave()
    assert rig.connect().call(f"RPUSH queue:a {JOB}") == ["UNKNOWN"]
    rig.restart()
    rig.run(2)
    assert rig.connect().call("LLEN queue:a") == [1]


# ---------------------------------------------------------------------- discarded replies


@pytest.mark.long
@pytest.mark.parametrize(
    ("library", "take", "listens_s"),
    [
        (GLIDE, "LPOP l", 0.25),
        (GLIDE, "BLPOP l 0.1", 0.6),
        (REDIS_RS, "LMOVE l m LEFT LEFT", 0.5),
        (REDIS_RS, "BLPOP l 0.4", 0.5),
    ],
)
def test_take_fails_before_its_library_stops_listening(library, take, listens_s):
    rig = Rig()
    client = rig.connect(library)
    client.call("RPUSH l a b")
    crash_before_reply(rig, client, take)
    assert client.replies(1) == ["UNKNOWN"]
    assert client.waited_s < listens_s - 0.01
    rig.restart()
    rig.run(2)
    assert client.call("LRANGE l 0 -1") == [[b"a", b"b"]]


@pytest.mark.parametrize(("library", "wait_s"), [(GLIDE, 0.3), (SE_REDIS, 5)])
def test_time_behind_other_commands_counts(library, wait_s):
    rig = Rig()
    client = rig.connect(library)
    client.call("RPUSH l a")
    assert client.call(f"BLPOP empty {wait_s}; LPOP l") == [None, "NOTEXECUTED"]


@pytest.mark.parametrize(
    ("timeout_us", "library", "command", "reply"),
    [
        (None, GLIDE, "RPUSH l b", 2),
        (None, GLIDE, "BLPOP l 0", [b"l", b"a"]),
        (None, REDIS_RS, "BLPOP l 5", [b"l", b"a"]),
        (4_500_000, GLIDE, "LPOP l", b"a"),
        (0, REDIS_RS, "BLPOP l 0.1", [b"l", b"a"]),
    ],
)
def test_other_commands_and_raised_timeouts_outlast_a_pause(timeout_us, library, command, reply):
    rig = Rig(timeout_us=timeout_us)
    client = rig.connect(library)
    client.call("RPUSH l a")
    rig.leader.pause(1_000_000)
    assert client.call(command) == [reply]


def test_short_takes_find_the_new_leader_while_the_old_one_is_frozen():
    rig = Rig(3)
    client = rig.connect(GLIDE)
    client.call("RPUSH l a b")
    rig.leader.pause(60_000_000)
    assert rig.until(lambda: isinstance(client.call("LPOP l")[0], bytes)) < 3
    rig.run(1)
    assert client.call("LLEN l") == [1]
