"""`SLOWLOG` and `LATENCY`."""

import shlex
from contextlib import closing

import pytest
from tests.kv.redis_server import needs_redis, running_redis
from tests.node.memory_cluster import SECOND, START_MS, encode

from quorate.node.monitoring.slow_log import MAX_LATENCY_SAMPLES, LatencyEvents


@pytest.fixture
def client(cluster):
    return cluster.followers[0].connect("10.0.0.1:5000")


@pytest.fixture
def call(cluster, client):
    def call(line, *, takes_us=0):
        cluster.holds = lambda _: takes_us > 0
        client.send(*shlex.split(line))
        cluster.run(takes_us)
        cluster.release()
        (reply,) = client.take_replies()
        return reply

    return call


def logged(call):
    return [b" ".join(entry[3]).decode() for entry in call("SLOWLOG GET -1")]


def test_slow_command_is_logged_at_its_node(cluster, call):
    call("CLIENT SETNAME me")
    call("SET quick v", takes_us=9_999)
    call("set slow v", takes_us=10_000)
    date_s = (START_MS + cluster.now // 1000) // 1000
    entry = [0, date_s, 10_000, [b"SET", b"slow", b"v"], b"10.0.0.1:5000", b"me"]
    assert call("SLOWLOG GET") == [entry]
    other = cluster.leader.connect()
    other.send("SLOWLOG", "LEN")
    cluster.settle()
    assert other.take_replies() == [0]
    assert call("SLOWLOG RESET") == b"OK"
    call("GET k", takes_us=20_000)
    assert [entry[0] for entry in call("SLOWLOG GET")] == [1]


def test_newest_entries_are_kept(call):
    call("CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 12")
    for number in range(20):
        call(f"ECHO {number}")
    call("CONFIG SET slowlog-log-slower-than -1")
    assert (call("SLOWLOG LEN"), len(call("SLOWLOG GET")), call("SLOWLOG GET 0")) == (12, 10, [])
    call("CONFIG SET slowlog-max-len 2")
    assert logged(call) == ["ECHO 19", "ECHO 18"]


def test_wrong_setting_changes_none(call):
    error = call("CONFIG SET slowlog-log-slower-than 5 slowlog-max-len 1025")
    assert str(error).endswith("argument must be between 0 and 1024 inclusive")
    expected = [b"slowlog-log-slower-than", b"10000", b"slowlog-max-len", b"128"]
    assert call("CONFIG GET slowlog*") == expected


@pytest.mark.long
def test_joined_writes_show_the_one_that_may_take_long(cluster, client, call):
    for _ in range(20):  # only one that has been quick lately is joined
        call("SUNIONSTORE b c")
    call("CONFIG SET slowlog-log-slower-than 0")
    client.send_raw(encode("SET", "a", 1) + encode("SUNIONSTORE", "b", "c") + encode("INCR", "a"))
    cluster.settle()
    client.take()
    assert logged(call)[:-1] == ["SUNIONSTORE b c"]


def test_a_connection_named_auth_shows_no_password(call):
    call("CONFIG SET slowlog-log-slower-than 0")
    call("HELLO 2 SETNAME auth AUTH default secret")
    call("ACL SETUSER u >" + "secret" * 1000)
    assert "secret" not in str(logged(call))


@pytest.mark.long
@needs_redis(7, 2)
def test_entries_and_errors_are_those_of_redis(call):
    lines = [
        "CONFIG SET slowlog-log-slower-than 0",
        "SET k " + "v" * 128,
        "SET k " + "v" * 129,
        "SET k " + "v" * 100_000,
        *("DEL" + " k" * count for count in (31, 32, 1000)),
        "ACL SETUSER u on >secret +@all ~*",
        "AUTH u secret",
        "HELLO 2 AUTH u secret SETNAME me",
        "CONFIG SET requirepass ''",
    ]
    wrong = ["SLOWLOG", "LATENCY", "MONITOR x"]
    wrong += [f"SLOWLOG {rest}" for rest in ("x", "GET x", "GET -2", "get 1 2", "LEN 1", "HELP 1")]
    wrong += [f"LATENCY {rest}" for rest in ("x", "GRAPH no", "GRAPH", "LATEST 1", "HISTORY a b")]
    wrong += ["LATENCY HISTORY no", "LATENCY RESET no", "LATENCY LATEST", "LATENCY HISTOGRAM no"]
    wrong += [
        f"CONFIG SET {rest}"
        for rest in (
            "slowlog-max-len x",
            "slowlog-log-slower-than -2",
            "latency-monitor-threshold -1",
            "slowlog-max-len 1 slowlog-max-len 2",
        )
    ]
    with running_redis() as connect, closing(connect()) as redis:
        for line in lines:
            call(line)
            redis.execute(*shlex.split(line))
        ours, theirs = call("SLOWLOG GET -1"), redis.execute("SLOWLOG", "GET", -1)
        assert [(e[0], e[3], e[5]) for e in ours] == [(e[0], e[3], e[5]) for e in theirs]
        for line in wrong:
            assert str(call(line)) == str(redis.execute(*shlex.split(line))), line


def test_latency_keeps_the_longest_event_of_each_second(cluster, call):
    call("SET k v", takes_us=50_000)
    assert call("LATENCY LATEST") == []
    assert b"is off" in call("LATENCY DOCTOR")
    call("CONFIG SET latency-monitor-threshold 20")
    assert b"No event" in call("LATENCY DOCTOR")
    cluster.run(SECOND - cluster.now % SECOND)
    first_s = START_MS // 1000 + cluster.now // SECOND
    for takes_us in (30_000, 40_000, 25_000):
        call("SET k v", takes_us=takes_us)
    cluster.run(SECOND)
    call("GET k", takes_us=20_000)
    cluster.run(SECOND)
    call("GET k", takes_us=19_999)
    assert call("LATENCY HISTORY command") == [[first_s, 40], [first_s + 1, 20]]
    assert call("LATENCY LATEST") == [[b"command", first_s + 1, 20, 40]]
    assert b"command: 2 latency spikes (average 30 ms)" in call("LATENCY DOCTOR")
    title, _, *graph = call("LATENCY GRAPH command").decode().splitlines()
    assert title == "command - high 40 ms, low 20 ms (all time high 40 ms)"
    assert graph == ["# ", "| ", "| ", "|#", "", "21", "ss"]
    assert (call("LATENCY RESET log-sync"), call("LATENCY RESET")) == (0, 1)


def test_slow_disk_is_an_event(cluster, client, call):
    call("CONFIG SET latency-monitor-threshold 20")
    client.server.writes_are_stalled = True
    call("SET k v")
    cluster.run(150_000)
    cluster.heal()
    assert [event[0] for event in call("LATENCY LATEST")] == [b"log-sync"]
    assert b"fast disk" in call("LATENCY DOCTOR")


def test_history_is_bounded():
    events = LatencyEvents()
    events.threshold_ms = 1
    for second in range(1000):
        events.note("command", duration_us=(2000 - second) * 1000, date_us=second * SECOND)
    series = events.series["command"]
    assert (len(series.samples), series.longest_ms) == (MAX_LATENCY_SAMPLES, 2000)


def test_histogram_has_the_bounds_at_which_the_count_grows(call):
    for takes_us in (1_000, 1_024, 5_000):
        call("SET k v", takes_us=takes_us)
    call("GET k")
    distribution = [b"calls", 3, b"histogram_usec", [1024, 2, 8192, 3]]
    assert call("LATENCY HISTOGRAM SET no") == [b"set", distribution]
    call("HELLO 3")
    assert call("LATENCY HISTOGRAM")[b"get"] == {b"calls": 1, b"histogram_usec": {64: 1}}


def test_polling_displaces_no_slow_command(call):
    call("CONFIG SET slowlog-log-slower-than 0")
    call("QUORATE.STATUS")
    call("QUORATE.METRICS")
    assert not [line for line in logged(call) if line.startswith("QUORATE.")]
