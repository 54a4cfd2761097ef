"""What the proxy tells its operator: its decisions, outages and rejections."""

import pytest
from tests.proxy.rig import Direct, Rig

from quorate.proxy.core.watch import CHECK_PERIOD_US, STALL_US
from quorate.wire.resp_client import encode_command
from quorate.wire.resp_limits import MIB


def watch(rig, seconds):
    for _ in range(round(seconds * 1e6 / CHECK_PERIOD_US)):
        rig.run(CHECK_PERIOD_US / 1e6)
        rig.proxy.watch.check()


def test_each_client_shows_its_library_and_timeout():
    rig = Rig()
    rig.connect("ioredis 5.6.1")
    (listed,) = rig.connect().call("CLIENT LIST")
    assert b"proxy-library=ioredis proxy-timeout-ms=0\n" in listed
    assert b"proxy-library=unnamed proxy-timeout-ms=2800\n" in listed
    assert rig.metric('library_clients{library="unnamed",timeout_seconds="2.8"}') == 1


def test_short_outage_is_reported_although_no_command_fails():
    rig = Rig()
    client, notices = rig.connect("ioredis 5.6.1"), rig.route.cluster.outages.notices
    client.call("GET k")
    rig.crash()
    client.begin("INCR k")
    watch(rig, 1)
    assert rig.metric("outages_total") == 1
    assert rig.metric("oldest_wait_seconds") == 1
    rig.restart()
    assert client.replies(1) == [1]
    assert [each.partition(",")[0] for each in (notices[0], notices[-1])] == [
        "no Quorate node answers",
        "a Quorate node serves again",
    ]
    assert rig.metric("outage_seconds") == rig.metric("oldest_wait_seconds") == 0


def test_pong_of_a_node_without_a_majority_ends_no_outage():
    rig = Rig(3)
    client, pinger = rig.connect("ioredis 5.6.1"), rig.connect()
    client.call("INCR k")
    for server in [each for each in rig.cluster.up if each is not rig.leader]:
        server.kill(power=False)
    client.begin("INCR k")
    for _ in range(12):
        pinger.begin("PING")
        watch(rig, 0.5)
    assert rig.metric("outages_total") == 1
    assert rig.metric("outage_seconds") > 5


def test_waiting_for_a_job_and_idling_are_no_outage():
    rig = Rig()
    rig.connect().begin("BLPOP jobs 0")
    rig.connect().call("SUBSCRIBE news")
    client = rig.connect()
    watch(rig, 5)
    client.begin("GET k")
    rig.proxy.watch.check()
    assert rig.metric("outages_total") == rig.metric("oldest_wait_seconds") == 0


def test_job_that_ends_a_long_wait_is_no_outage():
    """The take counted as having waited since its blocking command began."""
    rig, push = Rig(), encode_command("RPUSH", "jobs", "a")
    worker = rig.connect()
    worker.begin("BLPOP jobs 0")
    watch(rig, 5)
    rig.until(lambda: rig.scheduler.now - rig.route.cluster.outages.served_at > STALL_US)
    Direct(rig, push)
    while not worker.unsent_bytes():
        rig.run(0.000_05)
        rig.proxy.watch.check()
        assert rig.metric("outages_total") == 0
        assert rig.metric("oldest_wait_seconds") < 0.1


@pytest.mark.long
@pytest.mark.parametrize("timeout_s", [0, 1])
def test_lost_majority_is_reported_although_only_blocking_commands_wait(timeout_s):
    rig = Rig(3)
    worker = rig.connect("ioredis 5.6.1")
    worker.begin("; ".join([f"BLPOP jobs {timeout_s}"] * 10))
    watch(rig, 1)
    for server in [each for each in rig.cluster.up if each is not rig.leader]:
        server.kill(power=False)
    watch(rig, 12)
    assert rig.metric("outages_total") == 1
    assert rig.metric("outage_seconds") > 5
    rig.restart()
    watch(rig, 5)
    assert rig.route.cluster.outages.notices[-1].startswith("a Quorate node serves again")


def test_error_of_a_script_may_be_binary():
    """Counting such an error raised an exception, so the client got no reply."""
    client, error = Rig().connect(), b"\xff exceeds maximum price"
    client.write(encode_command("EVAL", "return redis.error_reply(ARGV[1])", "0", error))
    client.rig.until(client.unsent_bytes)
    assert client.take() == b"-%b\r\n" % error


@pytest.mark.long
def test_rejections_are_counted_by_reason_and_spare_other_commands():
    rig = Rig()
    client, large = rig.connect(), encode_command("SET", bytes(MIB), "v")
    client.write(encode_command("INCR", "n") + large + encode_command("INCR", "n"))
    assert client.replies(3) == [1, "ERR", 2]
    assert rig.metric('rejections_total{reason="size"}') == 1
    client.write(encode_command("MULTI") + encode_command("INCR", "n") + large)
    client.replies(3)
    assert client.call("EXEC; GET n") == ["EXECABORT", b"2"]
    rig.crash()
    assert client.call("GET n") == ["UNAVAILABLE"]
    assert rig.metric('rejections_total{reason="outage"}') == 1
    watch(rig, 10)
    assert rig.metric("outage_seconds") == 0, "no command knows whether it continues"
