"""`MONITOR` shows the commands of a node without slowing it down or revealing passwords."""

from contextlib import closing

import pytest
from tests.kv.redis_server import needs_redis, running_redis
from tests.node.memory_cluster import SECOND, START_MS, Cluster, encode

from quorate.node.limits import NodeLimits
from quorate.node.monitoring.monitors import MAX_MONITORS


@pytest.fixture
def client(cluster):
    return cluster.followers[0].connect("10.0.0.1:5000")


@pytest.fixture
def call(cluster, client):
    def call(*words, by=client):
        by.send(*words)
        cluster.settle()
        return by.take_replies()

    return call


@pytest.fixture
def monitor(client, call):
    monitor = client.server.connect()
    assert call("MONITOR", by=monitor) == [b"OK"]
    return monitor


def calls_in(lines):
    return [line.partition(b"] ")[2] for line in lines]


def test_line_has_date_database_and_address(cluster, call, monitor):
    call("SELECT", 2)
    monitor.take()
    call("get", "k")
    call("GET", "elsewhere", by=cluster.leader.connect())
    date = f"{START_MS // 1000 + cluster.now // SECOND}.{cluster.now % SECOND:06}"
    assert monitor.take() == f'+{date} [2 10.0.0.1:5000] "GET" "k"\r\n'.encode()
    assert call("CLIENT", "LIST")[0].count(b" flags=O ") == 1


@needs_redis(7, 2)
def test_calls_are_shown_as_by_redis(call, monitor):
    lines = ["ACL SETUSER u on >secret +@all ~*", "AUTH u wrong", "AUTH u secret", "ACL WHOAMI"]
    lines += ["HELLO 2 AUTH u secret SETNAME me", "CONFIG GET save", "SLOWLOG LEN", "NOSUCH", "GET"]
    lines += ["MULTI", "INCR n", "EXEC", "CLIENT LIST", "CLIENT ID"]
    calls = [*map(str.split, lines), ["SET", "", bytes(range(256))], ["ECHO", "end"]]
    with running_redis() as connect, closing(connect()) as redis, closing(connect()) as watcher:
        watcher.execute("MONITOR")
        for words in calls:
            call(*words)
            redis.execute(*words)
        theirs = watcher.execute_with(
            lambda file: [line.rstrip() for line in iter(file.readline, b"+RESET\r\n")], "RESET"
        )
    assert calls_in(monitor.take_replies()) == calls_in(theirs)


@pytest.mark.long
def test_long_calls_are_shortened(call, monitor):
    call("SET", "k", "v" * 1030)
    call("DEL", *["k"] * 200)
    long_value, many = monitor.take_replies()
    assert long_value.endswith(b'vvv... (6 more bytes)"')
    assert many.endswith(b'"k" "... (74 more arguments)"')


@pytest.mark.parametrize(
    "calls",
    [
        "3 SET k v 3 auth u secret",
        "3 SET k v 7 QUORATE.EXEC 0 4 ACL SETUSER u >secret",
        "3 SET k v 4 CONFIG SET requirepass secret",
    ],
)
def test_password_inside_a_batch_is_hidden(call, monitor, calls):
    """`quorate.Redis` sends a transaction in a batch, which is accepted whatever it holds."""
    call("CONFIG", "SET", "slowlog-log-slower-than", 0)
    (session,) = call("QUORATE.SESSION")
    call("QUORATE.BATCH", session, 7, 1, *calls.split())
    for shown in (monitor.take(), str(call("SLOWLOG", "GET")).encode()):
        assert b"SET" in shown.partition(b"QUORATE.BATCH")[2]
        assert b"secret" not in shown


def test_reset_ends_it_and_a_transaction_refuses_it(call, monitor):
    assert call("RESET", by=monitor) == [b"RESET"]
    call("MULTI", by=monitor)
    assert "not allowed inside a transaction" in str(call("MONITOR", by=monitor))
    call("PING")
    assert not monitor.take()


def test_monitors_are_limited(client, call):
    monitors = [client.server.connect() for _ in range(MAX_MONITORS)]
    assert [call("MONITOR", by=each) for each in monitors] == [[b"OK"]] * MAX_MONITORS
    assert "CLIENT KILL ends one" in str(call("MONITOR"))
    monitors[0].close()
    assert call("MONITOR") == [b"OK"]


@pytest.mark.long
def test_monitor_that_does_not_read_is_ended_and_others_are_not():
    limits = NodeLimits(connection_push_bytes=2_000_000)
    cluster = Cluster(1, limits=limits)
    node = cluster.run_until_led()
    client, monitor, slow, stuck = (node.connect() for _ in range(4))
    for each in (monitor, slow, stuck):
        each.send("MONITOR")
        cluster.settle()
        each.take()
    for each in (slow, stuck):
        each.let_replies_pile_up()
    request = encode("EXISTS", *[b"\0" * 1000] * 25)  # makes a line of 100 kB
    count = limits.connection_push_bytes // 100_000 + 5
    for number in range(count):
        client.send_raw(request)
        cluster.settle()
        if number == count // 2:
            assert slow.unsent < 400_000
            slow.go_on_reading()
    assert stuck.is_closed
    assert client.take_replies() == [0] * count
    assert len(monitor.take_replies()) == len(slow.take_replies()) == count


def test_monitor_may_fall_behind_by_more_than_the_memory_for_replies():
    cluster = Cluster(1, limits=NodeLimits(node_output_bytes=5_000))
    node = cluster.run_until_led()
    client, monitor = node.connect(), node.connect()
    monitor.send("MONITOR")
    cluster.settle()
    monitor.stop_reading()
    for _ in range(10):
        client.send("EXISTS", b"k" * 1000)
        cluster.settle()
    monitor.go_on_reading()
    cluster.settle()
    assert len(monitor.take_replies()) == 1 + 10


def test_muted_monitor_gets_no_line_not_even_one_that_has_waited(cluster, call, monitor):
    monitor.send_raw(b"ECHO early\r\nCLIENT REPLY OFF\r\n")
    cluster.settle()
    call("ECHO", "muted")
    assert monitor.take_replies() == [b"early"]
    ok, *lines = call("CLIENT", "REPLY", "ON", by=monitor)
    assert (ok, calls_in(lines)) == (b"OK", [b'"CLIENT" "REPLY" "ON"'])


@pytest.mark.parametrize(
    "change", ["SETUSER u -monitor", "SETUSER u resetkeys", "SETUSER u -@dangerous", "DELUSER u"]
)
@pytest.mark.long
def test_monitor_that_loses_the_permission_is_ended(cluster, client, call, change):
    admin, monitor = cluster.leader.connect(), client.server.connect()
    call("ACL", "SETUSER", "u", "on", ">secret", "+monitor", "%R~*", by=admin)
    call("AUTH", "u", "secret", by=monitor)
    assert call("MONITOR", by=monitor) == [b"OK"]
    call("ACL", "SETUSER", "u", "+get", by=admin)
    cluster.run(SECOND)
    assert not monitor.is_closed
    call("ACL", *change.split(), by=admin)
    cluster.run(SECOND)
    assert monitor.is_closed


def test_monitor_without_a_login_is_ended_by_the_first_password(cluster, call, monitor):
    call("ACL", "SETUSER", "default", ">secret")
    cluster.run(SECOND)
    assert monitor.is_closed


def test_monitor_cannot_go_on_as_a_user_without_the_permission(call, monitor):
    call("ACL", "SETUSER", "u", "on", ">secret", "+get")
    call("AUTH", "u", "secret", by=monitor)
    assert monitor.is_closed
