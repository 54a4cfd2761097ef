"""A message that an outage holds up is published afterwards: once, and in its place."""

import pytest
from tests.client.pipelines.test_clusters import OWN, SUCCESSOR, set_origin
from tests.proxy.rig import Rig, crash_before_reply
from tests.proxy.test_libraries import GO_REDIS, REDIS_PY
from tests.proxy.test_overload import CAPACITY, SCRIPT, offer
from tests.proxy.test_resends import time_out_after_execution

from quorate.simulator.machines.network import links_between
from quorate.wire.resp_client import ReplyParser, encode_command
from quorate.wire.resp_limits import MIB

pytestmark = pytest.mark.long


class Channel:
    """A subscriber and a publisher, whose link has a session."""

    def __init__(self, rig, library=REDIS_PY):
        self.rig, self.subscriber, self.publisher = rig, rig.connect(), rig.connect(library)
        self.subscriber.call("SUBSCRIBE c; SSUBSCRIBE s")
        self.publisher.call("DEL nothing")

    def fail(self):
        self.rig.crash()
        self.rig.run(0.01)

    def heard(self):
        """Ends the outage, and returns all messages."""
        self.rig.restart()
        self.rig.run(3)
        assert self.rig.metric("late_messages") == 0
        assert not self.subscriber.is_closed
        return [each[-1].decode() for each in ReplyParser().receive(self.subscriber.take())]


def notices(rig):
    rig.proxy.watch.check()
    return "\n".join(rig.route.cluster.outages.notices)


@pytest.mark.parametrize("library", [None, REDIS_PY, GO_REDIS])
def test_messages_are_answered_in_time_and_published_afterwards(library):
    """Synapse ignores the reply, so a worker went on accepting a token that was logged out."""
    channel = Channel(rig := Rig(), library)
    channel.fail()
    replies = channel.publisher.call("PUBLISH c 1; SET k v; GET k; spublish s 2; PUBLISH c 3")
    assert replies == ["UNKNOWN", "NOTEXECUTED", "UNAVAILABLE", "UNKNOWN", "UNKNOWN"]
    assert channel.publisher.waited_s < (5 if library == REDIS_PY else 3)
    assert channel.publisher.call("GET k; PUBLISH c 4") == ["UNAVAILABLE", "UNKNOWN"]
    assert rig.metric("late_messages") == 4
    assert channel.heard() == ["1", "2", "3", "4"]
    assert (channel.publisher.call("GET k"), rig.metric("lost_messages_total")) == ([None], 0)


def test_message_outlives_its_publisher():
    channel = Channel(Rig())
    channel.fail()
    assert channel.publisher.call("PUBLISH c 1") == ["UNKNOWN"]
    channel.publisher.leave()
    assert channel.heard() == ["1"]


def test_message_in_doubt_that_was_published_is_not_repeated():
    channel = Channel(rig := Rig())
    crash_before_reply(rig, channel.publisher, "PUBLISH c 1")
    assert channel.publisher.replies(1) + channel.publisher.call("PUBLISH c 2") == ["UNKNOWN"] * 2
    assert channel.heard() == ["1", "2"]


@pytest.mark.parametrize("leaves", [False, True])
def test_message_in_doubt_that_never_arrived_is_published(leaves):
    channel = Channel(rig := Rig())
    rig.leader.pause(1_000_000)
    channel.publisher.begin("PUBLISH c 1")
    rig.run(0.1)
    channel.fail()
    if leaves:
        channel.publisher.leave()
    rig.run(10)
    assert channel.heard() == ["1"]


def test_later_message_does_not_overtake_a_late_one():
    channel = Channel(rig := Rig())
    channel.fail()
    channel.publisher.call("; ".join(f"PUBLISH c {number}" for number in range(3_000)))
    channel.publisher.begin("PUBLISH c 3000")
    assert channel.heard() == [str(number) for number in range(3_001)]
    assert (channel.publisher.replies(1), rig.metric("lost_messages_total")) == ([1], 0)


@pytest.mark.parametrize("is_late", [False, True])
def test_write_in_doubt_cannot_follow_the_message_that_announces_it(is_late):
    """A subscriber would read the old value, and keep it."""
    channel = Channel(rig := Rig())
    held = rig.hold_next_request()
    assert channel.publisher.call("SET k new") == ["UNKNOWN"]
    if is_late:
        assert channel.publisher.call("PUBLISH c changed") == ["UNKNOWN"]
    rig.unreachable = set()
    if not is_late:
        assert channel.publisher.call("PUBLISH c changed") == [1]
    assert channel.heard() == ["changed"]
    seen = rig.connect().call("GET k")
    held.deliver()
    assert rig.connect().call("GET k") == seen


def test_backlog_delays_no_other_client_and_no_read():
    channel = Channel(rig := Rig())
    other = rig.connect()
    channel.fail()
    channel.publisher.call("; ".join(["PUBLISH c 1"] * 10_000))
    rig.unreachable = {*rig.cluster.addresses}
    rig.restart()
    rig.unreachable = set()
    assert other.call("SET k v") + channel.publisher.call("GET k") == [b"OK", b"v"]
    assert rig.metric("late_messages") > 0


@pytest.mark.parametrize("library", [REDIS_PY, "ioredis 6.2.0"])
@pytest.mark.parametrize("before", ["PUBLISH c 1", "GET k; KEYS k; PUBLISH c 1"])
def test_messages_of_a_client_that_times_out_are_counted_and_left_to_its_resend(library, before):
    channel = Channel(rig := Rig(), library)
    channel.fail()
    channel.publisher.begin(f"{before}; KEYS k; PUBLISH c 2")
    rig.run(2)
    channel.publisher.leave()
    assert (channel.heard(), rig.metric("lost_messages_total")) == ([], 2)


def test_message_that_waits_behind_a_late_one_is_counted_if_its_client_leaves():
    channel = Channel(rig := Rig())
    channel.fail()
    channel.publisher.call("PUBLISH c 1")
    channel.publisher.begin("PUBLISH c 2")
    rig.run(2)
    channel.publisher.leave()
    assert (channel.heard(), rig.metric("lost_messages_total")) == (["1"], 1)


def test_message_of_a_client_without_a_timeout_is_counted_if_the_proxy_stops():
    channel = Channel(rig := Rig(), "ioredis 6.2.0")
    channel.fail()
    channel.publisher.begin("PUBLISH c 1")
    rig.run(1)
    rig.proxy.give_up()
    rig.until(lambda: channel.publisher.is_closed)
    assert rig.metric("lost_messages_total") == 1


def test_message_of_a_cache_that_ignores_its_own_writes_is_deferred_too():
    channel = Channel(rig := Rig())
    channel.publisher.call("HELLO 3; CLIENT TRACKING on BCAST NOLOOP")
    rig.leader.pause(1_000_000)
    channel.publisher.begin("PUBLISH c 1")
    rig.run(0.1)
    channel.fail()
    rig.run(6)
    assert channel.heard() == ["1"]


def test_client_that_closes_without_reading_loses_no_message():
    channel = Channel(rig := Rig())
    channel.fail()
    channel.publisher.begin("; ".join(f"PUBLISH c {number}" for number in range(3_000)))
    channel.publisher.leave()
    rig.run(10)
    assert channel.heard() == [str(number) for number in range(3_000)]


@pytest.mark.parametrize(
    ("commands", "last"),
    [
        ("MULTI; SET k v; PUBLISH c 1; EXEC", "NOTEXECUTED"),
        ("GET k; MULTI; PUBLISH c 1; EXEC", "NOTEXECUTED"),
        ("""EVAL "return redis.call('PUBLISH', 'c', 1)" 0""", "NOTEXECUTED"),
        ("PUBLISH c", "NOTEXECUTED"),
    ],
)
def test_message_in_a_transaction_or_script_fails_with_it(commands, last):
    channel = Channel(rig := Rig())
    channel.fail()
    assert channel.publisher.call(commands)[-1] == last
    assert (channel.heard(), rig.metric("lost_messages_total")) == ([], 0)


@pytest.mark.parametrize("switch", ["SELECT 3", "AUTH u p"])
def test_message_behind_a_failed_select_or_login_is_not_published(switch):
    channel = Channel(rig := Rig())
    channel.fail()
    assert "UNKNOWN" not in channel.publisher.call(f"PUBLISH c 1; {switch}; PUBLISH c 2")[1:]
    assert (channel.heard(), rig.metric("lost_messages_total")) == (["1"], 1)


def test_resend_is_not_published_late():
    channel = Channel(rig := Rig())
    time_out_after_execution(rig, "INCR n; PUBLISH c 1")
    rig.run(1)
    client = rig.connect()
    channel.fail()
    assert client.call("INCR n; PUBLISH c 1") == ["UNKNOWN"] * 2
    assert channel.heard() == ["1"]


def test_overload_defers_nothing():
    rig = Rig(2)
    rig.cluster.network.slow_down(links_between({1}, {2}), 50_000)
    channel = Channel(rig)
    clients = offer(rig, 3 * CAPACITY, 3.5, f"{SCRIPT}; KEYS x; PUBLISH c 1")
    replies = [client.replies(3)[-1] for client in clients]
    assert replies.count("NOTEXECUTED") > CAPACITY
    assert len(channel.heard()) == len(replies) - replies.count("NOTEXECUTED")


def test_pipeline_that_is_too_long_for_its_timeout_defers_nothing():
    channel = Channel(Rig(timeout_us=100_000), GO_REDIS)
    replies = channel.publisher.call("; ".join(["PUBLISH c 1; KEYS x"] * 150))[::2]
    assert replies[-1] == "NOTEXECUTED"
    assert len(channel.heard()) == replies.count(1)


def test_restored_cluster_gets_no_late_message():
    rig = Rig()
    set_origin(rig.cluster, OWN)
    channel = Channel(rig)
    rig.unreachable = {*rig.cluster.addresses}
    channel.fail()
    assert channel.publisher.call("PUBLISH c 1") == ["UNKNOWN"]
    rig.restart()
    set_origin(rig.cluster, SUCCESSOR)
    rig.unreachable = set()
    rig.until(lambda: rig.metric("lost_messages_total") == 1, 0.1)
    assert channel.publisher.call("PUBLISH other 2") == [0]
    assert "may have missed messages" in notices(rig)


def test_message_beyond_the_bound_is_rejected_counted_and_logged():
    channel = Channel(rig := Rig(max_buffer_bytes=16 * MIB))
    for _ in range(2):  # the room is freed again
        channel.fail()
        channel.publisher.write(3 * encode_command("PUBLISH", "c", "x" * 900_000))
        assert channel.publisher.replies(3) == ["UNKNOWN", "UNKNOWN", "NOTEXECUTED"]
        assert len(channel.heard()) == 2
    assert rig.metric("lost_messages_total") == 2
    assert "after an outage: 2 (too many were waiting" in notices(rig)


def test_message_that_its_user_may_not_publish_is_counted_and_logged():
    rig = Rig()
    client = rig.connect()
    client.call("ACL SETUSER u on >p +@all &mine; AUTH u p; PUBLISH mine 0")
    rig.crash()
    rig.run(0.01)
    assert client.call("PUBLISH other 1; PUBLISH mine 2") == ["UNKNOWN"] * 2
    rig.restart()
    rig.until(lambda: "NOPERM" in notices(rig), 0.1)
    assert rig.metric("lost_messages_total") == 1


def test_stopping_proxy_waits_for_its_messages():
    channel = Channel(rig := Rig())
    channel.fail()
    channel.publisher.call("PUBLISH c 1")
    rig.proxy.stop()
    rig.until(lambda: not rig.proxy.has_clients)
    assert (rig.proxy.is_idle, rig.proxy.has_doubts) == (False, True)
    rig.restart()
    rig.until(lambda: rig.proxy.is_idle)
    assert rig.metric("lost_messages_total") == 0


def test_proxy_that_stops_first_reports_its_messages():
    channel = Channel(rig := Rig())
    channel.fail()
    channel.publisher.call("PUBLISH c 1; PUBLISH c 2")
    rig.proxy.close()
    assert "2 (the proxy has stopped)" in notices(rig)
    assert rig.metric("lost_messages_total") == 2
