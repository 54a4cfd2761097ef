"""A pipeline takes few round trips, and its commands still get their own results."""

import random

import pytest
from tests.proxy.rig import Direct, Rig, crash_before_reply, inline

from quorate.client.core.pipelines.runs import MAX_EDGE_READS

SETINFO = "CLIENT SETINFO LIB-NAME lib; CLIENT SETINFO LIB-VER 1"


def round_trips(rig, client, script):
    """Returns the replies, and the number of requests that the proxy has sent for them."""
    before = rig.sent
    return client.call(script), rig.sent - before


@pytest.fixture
def rig():
    rig = Rig()
    rig.client = rig.connect()
    rig.client.call("ACL SETUSER u on >p ~* +@all; SET a 0")
    return rig


@pytest.mark.parametrize(
    ("script", "replies", "trips"),
    [
        ("GET a; SET a 1; GET a", [b"0", b"OK", b"1"], 1),
        (
            "MULTI; INCR a; EXEC; MULTI; INCR a; EXEC",
            [b"OK", b"QUEUED", [1], b"OK", b"QUEUED", [2]],
            1,
        ),
        ("GET a; INCR a; MULTI; INCR a; EXEC; GET a", [b"0", 1, b"OK", b"QUEUED", [2], b"2"], 1),
        ("INCR a; MULTI; INCR a", [1, b"OK", b"QUEUED"], 1),
        ("MULTI; EXEC; " * 9 + "GET a", [b"OK", []] * 9 + [b"0"], 2),
        ("MULTI; EVAL 'return 1' 0; EXEC; INCR a", [b"OK", b"QUEUED", [1], 1], 2),
        ("INCR a; MGET a", [1, [b"1"]], 2),
        ("INCR a; KEYS *; INCR a", [1, [b"a"], 2], 3),
    ],
)
@pytest.mark.long
def test_mixed_pipeline(rig, script, replies, trips):
    assert round_trips(rig, rig.client, script) == (replies, trips)


@pytest.mark.parametrize(("reads", "trips"), [(MAX_EDGE_READS, 1), (MAX_EDGE_READS + 1, 2)])
def test_many_reads_stay_out_of_the_log(rig, reads, trips):
    assert round_trips(rig, rig.client, "GET a; " * reads + "INCR a")[1] == trips
    assert round_trips(rig, rig.client, "INCR a" + "; GET a" * reads)[1] == trips


@pytest.mark.parametrize(
    "setup",
    [
        f"HELLO 3; {SETINFO}; SELECT 1",
        f"hello 3 AUTH u p SETNAME n; {SETINFO}; select 1",
        f"AUTH u p; HELLO 3; CLIENT SETNAME n; SELECT 1; {SETINFO}",
        "AUTH u p; SELECT 1",
    ],
)
def test_handshake_takes_one_round_trip(rig, setup):
    rig.connect().call(f"{setup}; SET a 1")
    replies, trips = round_trips(rig, rig.connect(), f"{setup}; GET a")
    assert (replies[-1], trips) == (b"1", 2)


def test_handshake_after_a_failed_login_is_checked_for_the_old_user(rig):
    """The link for the outdated password is still logged in, and accepts `SELECT`."""
    assert rig.connect().call("AUTH u p; SELECT 1") == [b"OK", b"OK"]
    rig.client.call("ACL SETUSER u <p >q; ACL SETUSER default -select")
    replies = rig.connect().call("AUTH u p; SELECT 1; SELECT 0; GET a")
    assert replies == ["WRONGPASS", "NOPERM", "NOPERM", b"0"]


def test_reads_in_a_failed_batch_are_not_called_unknown(rig):
    crash_before_reply(rig, rig.client, "GET a; INCR a; MULTI; INCR a; EXEC; GET a")
    expected = ["UNAVAILABLE", "UNKNOWN", b"OK", b"QUEUED", "UNKNOWN", "UNAVAILABLE"]
    assert rig.client.replies(6) == expected
    assert rig.metric('errors_total{code="UNKNOWN"}') == 2


@pytest.mark.parametrize(
    ("script", "replies"), [("GET a", [b"0"]), ("MULTI; INCR a; EXEC", [b"OK", b"QUEUED", [1]])]
)
def test_client_that_half_closes_gets_the_replies_before_its_pop(rig, script, replies):
    rig.client.call("RPUSH l x")
    rig.client.begin(f"{script}; LPOP l")
    rig.client.client.input_ended()
    assert rig.client.replies(9) == replies
    assert rig.connect().call("LLEN l") == [1]


@pytest.mark.long
def test_worker_is_recognized_by_a_write_behind_a_read(rig):
    crash_before_reply(rig, rig.client, "EXISTS a; HSET rq:worker:w state busy")
    rig.run(10)
    rig.restart()
    assert rig.client.replies(2) == [1, 1]


def test_celery_declaration_does_not_make_an_earlier_write_wait(rig):
    rig.connect().call("BRPOP q q\x06\x163 0.01")
    web = rig.connect("redis-py 8.0.0")
    crash_before_reply(rig, web, "INCR a; MULTI; LLEN q\x06\x163; EXEC")
    assert web.replies(4)[0] == "UNKNOWN"
    assert web.waited_s < 5


def test_rejected_login_is_forgotten_for_both_protocols(rig):
    rig.connect().call("HELLO 3 AUTH u p")
    rig.client.call("ACL SETUSER u <p >q")
    assert rig.connect().call("AUTH u p") == ["WRONGPASS"]
    rig.crash()
    client = rig.connect()
    client.begin("HELLO 3 AUTH u p")
    rig.run(2)
    assert not client.take()


def test_user_that_may_not_write_still_reads(rig):
    rig.client.call("ACL SETUSER reader on >p ~* +get; AUTH reader p")
    assert rig.client.call("GET a; SET a 1; GET a") == [b"0", "NOPERM", b"0"]


COMMANDS = (
    *("GET a", "INCR a", "MULTI", "EXEC") * 4,
    *("MGET a b", "LPUSH a x", "RPUSH l x", "LPOP l", "LRANGE l 0 -1", "DISCARD", "WATCH a", "GET"),
    *("UNWATCH", "SELECT 1", "SELECT 0", "PING", "nonsense", "CLIENT SETNAME n", "CLIENT GETNAME"),
)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.long
def test_any_pipeline_gets_the_replies_of_a_node(seed):
    rng = random.Random(seed)
    data = inline("; ".join([*rng.choices(COMMANDS, k=150), "QUIT"]))
    alone, rig = Rig(), Rig()
    direct, proxied = Direct(alone, data), rig.connect()
    while data:
        size = rng.randrange(1, 300)
        proxied.write(data[:size])
        data = data[size:]
        rig.run(rng.choice([0, 0.05]))
    alone.until(lambda: direct.is_closed)
    rig.until(lambda: proxied.is_closed)
    assert proxied.take().split(b"\r\n") == direct.received.split(b"\r\n")
