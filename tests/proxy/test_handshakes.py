"""An outage fails no handshake and no unconfirmed subscription, but checks and data still fail."""

import hashlib

import pytest
from tests.proxy.rig import Rig

from quorate.wire.resp_client import encode_command

pytestmark = pytest.mark.long

SHA = hashlib.sha1(b"return", usedforsecurity=False).hexdigest()
NAMED = "CLIENT SETINFO LIB-NAME some-library; CLIENT SETINFO LIB-VER 1.0"
REPEATABLE = [
    "info",
    "AUTH default x; SELECT 2; info; info server",
    f"hello 3; {NAMED}; CLIENT NO-EVICT on; CLIENT ID; PING; ROLE",
    "CLIENT SETNAME worker; PING; INFO replication",
    "COMMAND COUNT; CONFIG GET maxmemory-policy; ACL WHOAMI; ECHO token; TIME",
    f"SCRIPT LOAD return; script exists {SHA}; INFO",
    "SCRIPT LOAD return--" + "x" * 2000,
]
OTHERS = [
    f"HELLO 3; CLIENT TRACKING ON OPTIN; SELECT 1; {NAMED}; PING",
    "CONFIG SET notify-keyspace-events Ex",
    "FUNCTION LIST",
    """FUNCTION LOAD "#!lua name=l\\nredis.register_function('f', function() end)" """,
    "LASTSAVE",
]


@pytest.fixture(params=["no node", "no majority"])
def outage(request):
    def begin(rig):
        for server in list(rig.cluster.up):
            if request.param == "no node" or server is not rig.leader:
                server.kill(power=False)
        rig.run(0.01)

    return begin


def errors_in(replies):
    return [each for each in replies if isinstance(each, str)]


# ---------------------------------------------------------------------- handshakes


@pytest.mark.parametrize("handshake", REPEATABLE, ids=lambda text: text[:20])
def test_known_handshake_is_answered_and_its_first_write_fails_in_time(outage, handshake):
    """Bee-Queue never became ready after an error for `INFO` or `SCRIPT EXISTS`."""
    rig = Rig(2)
    rig.connect().call(handshake)
    outage(rig)
    client = rig.connect()
    for command in handshake.split("; "):
        assert errors_in(client.call(command)) == []
        assert client.waited_s < 0.6
    assert client.call("INCR n")[0] in {"NOTEXECUTED", "UNKNOWN"}
    assert client.waited_s < 2.9


@pytest.mark.parametrize("handshake", REPEATABLE + OTHERS, ids=lambda text: text[:20])
def test_unknown_handshake_waits(outage, handshake):
    rig = Rig(2, timeout_us=1_000_000)
    outage(rig)
    client = rig.connect()
    client.begin(handshake)
    rig.run(12)
    rig.restart()
    replies = client.replies(handshake.count("; ") + 1)
    assert (errors_in(replies), client.is_closed) == ([], False)


@pytest.mark.parametrize("is_known", [False, True])
@pytest.mark.parametrize("delay_s", [0, 0.1])
@pytest.mark.parametrize("handshake", ["SELECT 1", "info", "SCRIPT LOAD return", f"{NAMED}; PING"])
def test_write_behind_a_handshake_keeps_its_deadline(outage, handshake, delay_s, is_known):
    rig = Rig(2)
    if is_known:
        rig.connect().call(handshake)
    outage(rig)
    rig.run(2)
    client = rig.connect()
    if delay_s:
        client.begin(handshake)
        rig.run(delay_s)
    client.begin("INCR n" if delay_s else f"{handshake}; INCR n")
    *replies, last = client.replies(handshake.count("; ") + 2)
    assert last == "NOTEXECUTED" or (is_known and last == "UNKNOWN")
    assert client.waited_s < 2.9
    assert not (is_known and errors_in(replies))


@pytest.mark.parametrize(
    "pipeline", ["HELLO 3; SUBSCRIBE c; INCR n", "INFO; BLPOP l 1; INCR n", "INFO; WATCH k"]
)
def test_command_behind_other_waiting_ones_keeps_its_deadline(pipeline):
    rig = Rig()
    rig.crash()
    client = rig.connect()
    client.begin(pipeline)
    rig.run(2.9)
    assert client.take().startswith(b"-") or client.is_closed


def test_monitor_gets_old_values_for_at_most_a_minute():
    rig = Rig()
    client = rig.connect()
    client.call("CLIENT SETNAME exporter; INFO")
    rig.crash()
    rig.run(50)
    assert errors_in(client.call("INFO")) == []
    rig.run(10)
    client.begin("INFO")
    rig.run(5)
    assert client.take() == b""


def test_setting_of_a_node_needs_no_majority():
    rig = Rig(2)
    rig.cluster.followers[0].kill(power=False)
    assert rig.connect().call("CONFIG SET slowlog-max-len 5") == [b"OK"]


@pytest.mark.parametrize("command", ["INFO", "SUBSCRIBE c"])
def test_waiting_handshake_does_not_delay_the_end_of_the_proxy(command):
    rig = Rig()
    rig.crash()
    client = rig.connect()
    client.begin(command)
    rig.run(1)
    rig.proxy.stop()
    rig.run(1)
    assert client.is_closed


def test_large_write_behind_a_handshake_keeps_its_deadline():
    rig = Rig()
    rig.crash()
    client = rig.connect()
    client.write(encode_command("SELECT", "1") + encode_command("SET", "k", bytes(200_000)))
    assert client.replies(2) == ["UNAVAILABLE", "NOTEXECUTED"]
    assert client.waited_s < 2.9


@pytest.mark.parametrize(
    "pipeline",
    [
        "SELECT 1; CLIENT SETINFO LIB-VER 5.1; CLIENT SETINFO LIB-NAME node-redis; INCR n",
        "SELECT 1; BLPOP l 0.01",
        "SELECT 1; SUBSCRIBE c",
    ],
)
def test_handshake_waits_if_the_command_behind_it_would(outage, pipeline):
    rig = Rig(2)
    outage(rig)
    client = rig.connect()
    client.begin(pipeline)
    rig.run(12)
    rig.restart()
    assert (errors_in(client.replies(pipeline.count("; ") + 1)), client.is_closed) == ([], False)


@pytest.mark.parametrize("command", ["INFO", "SCRIPT LOAD return", "SUBSCRIBE c"])
@pytest.mark.parametrize("patience_s", [0.1, 5])
def test_client_that_gives_up_leaves_nothing_behind(outage, command, patience_s):
    rig = Rig(2)
    outage(rig)
    client = rig.connect()
    client.begin(command)
    rig.run(patience_s)
    client.abort()
    assert rig.until(lambda: not rig.proxy.has_clients, 0.1) < 5


def test_remembered_time_advances():
    rig = Rig()
    ((before, _),) = rig.connect().call("TIME")
    rig.crash()
    rig.run(10)
    ((after, _),) = rig.connect().call("TIME")
    assert int(after) - int(before) in {10, 11}


# ---------------------------------------------------------------------- bystanders


@pytest.mark.parametrize("login", ["ECHO x", "AUTH default x", "HELLO 3; SELECT 1"])
@pytest.mark.parametrize("check", ["PING", "INFO replication"])
def test_load_balancers_check_fails(login, check):
    rig = Rig()
    rig.connect().call(f"{login}; {check}")
    rig.crash()
    client = rig.connect()
    assert errors_in(client.call(login)) == []
    assert client.call(check) == ["UNAVAILABLE"]


@pytest.mark.parametrize("command", ["INFO", "TIME", "ECHO x", "SCRIPT LOAD return"])
def test_handshake_ends_at_the_first_command_on_data(command):
    rig = Rig()
    client = rig.connect()
    client.call(f"{command}; GET k")
    rig.crash()
    assert errors_in(client.call(command))


@pytest.mark.parametrize(
    ("query", "change"),
    [
        ("SCRIPT LOAD return", "SCRIPT FLUSH"),
        ("SCRIPT LOAD return", "SET k 1; SCRIPT FLUSH"),
        ("SCRIPT LOAD return", "MULTI; SCRIPT FLUSH; EXEC"),
        ("INFO", "ACL SETUSER default resetpass >secret"),
        ("CONFIG GET notify-keyspace-events", "CONFIG SET notify-keyspace-events Ex"),
    ],
)
def test_reply_is_forgotten_after_a_change(query, change):
    rig = Rig()
    rig.connect().call(f"{query}; GET k; TIME; {change}")
    rig.crash()
    client = rig.connect()
    client.begin(query)
    rig.run(5)
    assert client.take() == b""


def test_reply_is_remembered_only_for_its_login_and_a_wrong_login_is_reported():
    rig = Rig()
    rig.connect().call("AUTH default a; ACL SETUSER default >a")
    rig.connect().call("AUTH default a; INFO")
    rig.leader.pause(5_000_000)
    anonymous, guessing = rig.connect(), rig.connect()
    anonymous.begin("INFO")
    guessing.begin("AUTH default b")
    assert anonymous.replies(1) + guessing.replies(1) == ["NOAUTH", "WRONGPASS"]


# ---------------------------------------------------------------------- subscriptions


@pytest.mark.parametrize("is_in_flight", [False, True])
@pytest.mark.parametrize("command", ["SUBSCRIBE c", "PSUBSCRIBE c*"])
def test_unconfirmed_subscription_waits(outage, command, is_in_flight):
    """Action Cable reconnects only once, and stayed deaf when that connection was closed too."""
    rig = Rig(2)
    client, raft = rig.connect(), rig.leader.node.raft
    if is_in_flight:
        before = raft.last_index
        client.begin(command)
        rig.until(lambda: raft.last_index > before, 0.000_01)
    outage(rig)
    if not is_in_flight:
        client.begin(command)
    rig.run(20)
    assert (client.take(), client.is_closed) == (b"", False)
    assert rig.dialed < 100
    rig.restart()
    assert [reply[-1] for reply in client.replies(1)] == [1]
    assert rig.connect().call("PUBLISH c after") == [1]
    assert [reply[-1] for reply in client.replies(1)] == [b"after"]


def test_subscriber_with_a_confirmed_and_an_unconfirmed_subscription_gets_both(outage):
    rig = Rig(2)
    client = rig.connect()
    client.call("SUBSCRIBE a")
    outage(rig)
    client.begin("SUBSCRIBE b")
    rig.run(10)
    rig.restart()
    assert client.replies(1) == [[b"subscribe", b"b", 2]]
