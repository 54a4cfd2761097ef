"""Blocking commands and subscriptions of `core.pipelines`, with real nodes in virtual time."""

import msgspec
import pytest
from tests.client.pipelines.memory_driver import SETTINGS, Driver, crash_all, started
from tests.node.memory_cluster import SECOND
from tests.node.upkeep.test_levels import raise_level, restart_with

from quorate import ClerkSettings, MessageGap, NotExecutedError, OutcomeUnknownError
from quorate.client.core.engine.route import Profile
from quorate.client.core.pipelines.caller import RedisCaller, SharedLinks
from quorate.client.core.pipelines.client_state import ClientState
from quorate.client.core.pipelines.subscriber import (
    MAX_KEPT_REPLIES,
    MAX_UNREAD_BYTES,
    SubscriberCore,
    SubscriberRequest,
)
from quorate.client.core.pipelines.waiting import slice_for
from quorate.node.limits import NodeLimits
from quorate.protocol.levels import Since
from quorate.wire.announcement import LEVELS, Levels


def once(driver, name, action):
    """Runs `action` after the driver has next sent the command `name`."""

    def fault(commands):
        if commands[0][0] == name:
            driver.fault = lambda _: False
            driver.cluster.settle()
            action()
        return False

    driver.fault = fault


def cancel(driver):
    driver.caller.cancel(driver.cluster.now)


@pytest.mark.parametrize(("leads", "slices"), [(True, 3), (False, 4)])
@pytest.mark.long
def test_idle_wait_writes_nothing_and_keeps_its_timeout(leads, slices):
    """A follower gets a short slice first, to show that it serves."""
    cluster = started()
    driver = Driver(cluster)
    node = next(each.id for each in cluster.up if (each is cluster.leader) == leads)
    driver.known.preferred = f"client:{node}"
    sent, began = [], cluster.now
    driver.fault = lambda commands: sent.append(commands[0][0])
    assert driver.call("BLPOP jobs 4.5") == [None]
    assert 4.5 * SECOND <= cluster.now - began < 4.6 * SECOND
    assert sent == [b"QUORATE.IDENTITY", *[b"QUORATE.AWAIT"] * slices]


@pytest.mark.parametrize("command", ["BLPOP jobs 3", "XREAD BLOCK 3000 STREAMS jobs 0"])
@pytest.mark.long
def test_timeout_ends_in_an_outage(command):
    cluster = started()
    driver = Driver(cluster)
    began = cluster.now

    def crash_in_second_slice(_):
        if cluster.now > began + SECOND:
            crash_all(cluster)

    driver.fault = crash_in_second_slice
    assert driver.call(command) == [None]
    assert 3 * SECOND <= cluster.now - began < 3.3 * SECOND


@pytest.mark.parametrize("is_busy", [False, True])
@pytest.mark.long
def test_wait_leaves_a_frozen_node_within_a_second_but_no_busy_one(is_busy):
    driver = Driver(started())
    driver.call("PING")
    driver.frozen, driver.is_node_busy = {1}, is_busy
    driver.start(
        "BLPOP jobs 0", caller=driver.new_caller(slice_us=slice_for(SETTINGS, hedges=True))
    )
    driver.idle(3 * SECOND if is_busy else SECOND)
    assert (driver.core.current_server == "client:1") == is_busy


def test_wait_without_a_node_is_not_executed():
    cluster = started()
    driver = Driver(cluster, timeout_s=1)
    once(driver, b"QUORATE.AWAIT", lambda: crash_all(cluster))
    with pytest.raises(NotExecutedError):
        driver.call("BLPOP jobs 0")


@pytest.mark.long
def test_time_in_a_wait_leaves_time_to_find_another_node():
    """A slice took longer than the timeout, so the call ended at the first failure of a node."""
    cluster = started()
    driver = Driver(cluster, timeout_s=1)

    def fail_late(commands):
        if commands[0][0] != b"QUORATE.AWAIT":
            return False
        driver.fault = lambda _: False
        cluster.run(int(commands[0][2]) * 900)
        return True

    driver.fault = fail_late
    assert driver.call("BLPOP jobs 3") == [None]


@pytest.mark.long
@pytest.mark.parametrize("round_trip_us", [0, 30_000])
@pytest.mark.parametrize("is_busy", [True, False])
def test_only_a_busy_queue_is_popped_without_waiting(round_trip_us, is_busy):
    driver = Driver(started())
    driver.call("RPUSH jobs a b")
    sent = []

    def delay(commands):
        is_late = not (is_busy or sent)
        sent.append(commands[0][0])
        driver.cluster.run(round_trip_us + is_late * SECOND // 5)

    driver.fault = delay
    driver.call("BLPOP jobs 0")
    first = len(sent)
    assert driver.call("BLPOP jobs 0") == [[b"jobs", b"b"]]
    assert sent[first:] == [b"QUORATE.AWAIT", b"QUORATE.BATCH"][is_busy:]


@pytest.mark.long
@pytest.mark.parametrize(
    "pop",
    [
        *("BLPOP l 0", "BRPOP l 0", "BLMPOP 0 2 x l LEFT COUNT 2", "BLMPOP 0 1 l right COUNT 2"),
        *("BZPOPMIN z 0", "BZPOPMAX z 0", "BZMPOP 0 1 z MIN COUNT 2"),
    ],
)
def test_cancelled_pop_is_undone(pop):
    driver = Driver(started())
    driver.call("RPUSH l a b c", "ZADD z 0.1 a 2 b inf c")
    before = driver.call("LRANGE l 0 -1", "ZRANGE z 0 -1 WITHSCORES")
    driver.lose_reply(lambda: cancel(driver))
    with pytest.raises(NotExecutedError, match="cancelled"):
        driver.call(pop)
    assert driver.call("LRANGE l 0 -1", "ZRANGE z 0 -1 WITHSCORES") == before


def test_pop_that_cannot_be_undone_says_so():
    cluster = started()
    driver = Driver(cluster)
    driver.call("RPUSH l a")
    driver.lose_reply(lambda: (cancel(driver), Driver(cluster, seed=1).call("SET l text")))
    with pytest.raises(OutcomeUnknownError, match="popped from b'l' is lost"):
        driver.call("BLPOP l 0")


# --------------------------------------------------------------------- subscriptions


class SubscriberDriver(Driver):
    def new_core(self, rng, **route):
        return SubscriberCore(self.route._replace(**route), rng, self.timeout_us)

    def submit(self, line):
        self.core.submit(SubscriberRequest.of(line.encode().split()), self.cluster.now)

    def inject(self, replies):
        for reply in replies:
            self.core.received(min(self.links), reply, self.cluster.now)

    def receive(self, count):
        items = []
        for _ in range(count):
            self.run_until(lambda: self.core.has_unread)
            items.append(self.core.take())
        return items


@pytest.mark.long
@pytest.mark.parametrize("fail", [lambda c: c.crash(c[1]), lambda c: c.isolate(1)])
def test_subscriptions_move_to_another_node(fail):
    cluster = started()
    subscriber = SubscriberDriver(cluster)
    for line in ("SUBSCRIBE a b", "PSUBSCRIBE p*", "SSUBSCRIBE s", "UNSUBSCRIBE b"):
        subscriber.submit(line)
    subscriber.receive(5)
    fail(cluster)
    began = cluster.now
    subscriber.submit("SUBSCRIBE c")
    assert subscriber.receive(1) == [[b"subscribe", b"c", 3]]
    assert cluster.now - began < 6 * SECOND
    publisher = Driver(cluster, known=subscriber.known, seed=1)
    publisher.call("PUBLISH b 0", "PUBLISH a 1", "PUBLISH p 2", "SPUBLISH s 3", "PUBLISH c 4")
    assert [message[-1] for message in subscriber.receive(4)] == [b"1", b"2", b"3", b"4"]


def subscribed(cluster, **options):
    subscriber = SubscriberDriver(cluster, **options)
    subscriber.submit("SUBSCRIBE a b")
    subscriber.receive(2)
    return subscriber


@pytest.mark.long
@pytest.mark.parametrize("awaits_heartbeat", [False, True])
def test_connection_from_before_the_level_was_raised_resumes_only_from_a_heartbeat(
    awaits_heartbeat,
):
    """The node has rejected `QUORATE.FOLLOW`, so its confirmations contain no positions."""
    cluster = started(levels=Levels(1, Since.MESSAGES - 1))
    Driver(cluster).call("SET k v")
    restart_with(cluster, LEVELS, LEVELS, LEVELS)
    subscriber = SubscriberDriver(cluster)
    subscriber.submit("SUBSCRIBE a")
    assert "unknown command" in str(subscriber.receive(1))
    raise_level(cluster)
    subscriber.submit("SUBSCRIBE a")
    subscriber.idle(2 * SECOND)
    subscriber.submit("SUBSCRIBE b")
    subscriber.receive(2)
    if awaits_heartbeat:
        subscriber.idle(2 * SECOND)
    cluster.crash(subscriber.link.server)
    subscriber.idle(5 * SECOND)
    Driver(cluster, known=subscriber.known, seed=1).call("PUBLISH b 1")
    assert isinstance(subscriber.receive(1)[0], list if awaits_heartbeat else MessageGap)


def test_idle_subscriber_leaves_a_silent_node():
    cluster = started()
    subscriber = subscribed(cluster)
    subscriber.link.send = lambda *_: None
    silent, began = subscriber.link, cluster.now
    subscriber.run_until(
        lambda: subscriber.core.is_receiving and silent not in subscriber.links.values()
    )
    assert cluster.now - began < 7 * SECOND
    assert not subscriber.core.has_unread


@pytest.mark.long
def test_long_reply_timeout_does_not_hide_frozen_nodes_from_a_subscriber():
    settings = ClerkSettings(reply_timeout_us=120 * SECOND, rested_timeout_us=120 * SECOND)
    subscriber = subscribed(started(), timeout_s=3, settings=settings)
    subscriber.frozen = {1, 2, 3}
    subscriber.idle(7 * SECOND)
    assert subscriber.core.has_unread
    assert isinstance(subscriber.core.take(), NotExecutedError)


@pytest.mark.long
def test_subscriber_stays_with_a_busy_node():
    """A long command delayed its `PING`, so it reported a gap, and then an outage."""
    subscriber = subscribed(started(), timeout_s=1)
    link, subscriber.is_node_busy = subscriber.link, True
    link.send = lambda *_: None
    subscriber.idle(12 * SECOND)
    assert subscriber.link is link
    assert not subscriber.core.has_unread


def test_wait_for_a_busy_node_leaves_the_time_to_find_another():
    driver = Driver(started(), timeout_s=1)
    driver.call("PING")
    driver.link.send, driver.is_node_busy = lambda *_: None, True
    ended = driver.start("GET k")
    driver.idle(SECOND * 5 // 2)
    driver.link.close()
    driver.run_until(lambda: ended)
    assert ended == [[None]]


def test_outage_is_reported_and_the_subscriptions_return():
    cluster = started()
    subscriber = subscribed(cluster, timeout_s=1)
    crash_all(cluster)
    assert isinstance(subscriber.receive(1)[0], NotExecutedError)
    for node in sorted(cluster.down):
        cluster.restart(cluster[node])
    cluster.run_until_led()
    Driver(cluster, seed=1).call("PUBLISH a missed")
    assert subscriber.receive(1) == [[b"message", b"a", b"missed"]]


def test_gap_is_reported_if_no_node_has_the_messages():
    cluster = started(limits=NodeLimits(kept_message_bytes=1_000))
    subscriber, publisher = subscribed(cluster), Driver(cluster, seed=1)
    subscriber.link.close()
    publisher.call(*["PUBLISH a lost"] * 10)
    assert isinstance(subscriber.receive(1)[0], MessageGap)
    subscriber.link.close()
    publisher.call("PUBLISH a kept")
    assert subscriber.receive(1) == [[b"message", b"a", b"kept"]]


@pytest.mark.long
def test_subscriber_resumes_on_a_follower_if_the_leader_lacks_the_messages():
    cluster = started(limits=NodeLimits(kept_message_bytes=1_000))
    follower = next(each for each in cluster.up if each is not cluster.leader)
    cluster.node_settings = msgspec.structs.replace(cluster.node_settings, limits=NodeLimits())
    cluster.crash(follower)
    cluster.restart(follower)
    subscriber = subscribed(cluster, follows_leader=True)
    subscriber.link.close()
    Driver(cluster, seed=1).call(*["PUBLISH a missed"] * 10)
    assert subscriber.receive(10) == [[b"message", b"a", b"missed"]] * 10


@pytest.mark.long
def test_subscriber_without_subscriptions_reports_no_outage():
    """Its idle time counted as an outage, as between two tasks of Celery."""
    cluster = started()
    subscriber = subscribed(cluster, timeout_s=1)
    subscriber.submit("UNSUBSCRIBE")
    subscriber.receive(2)
    subscriber.idle(3 * SECOND)
    subscriber.link.close()
    subscriber.submit("SUBSCRIBE c")
    assert subscriber.receive(1) == [[b"subscribe", b"c", 1]]

    subscriber.submit("UNSUBSCRIBE")
    subscriber.receive(1)
    crash_all(cluster)
    subscriber.idle(3 * SECOND)
    assert not subscriber.core.has_unread


@pytest.mark.long
def test_lost_permission_ends_only_its_subscription():
    cluster = started()
    subscriber = subscribed(cluster)
    Driver(cluster, seed=1).call("ACL SETUSER default resetchannels &a")
    error, gap = subscriber.receive(2)
    assert "permissions" in str(error)
    assert isinstance(gap, MessageGap)
    assert subscriber.core.confirmations() == [[b"subscribe", b"a", 1]]


def test_unread_messages_are_replaced_by_a_gap():
    subscriber = subscribed(started())
    large = [b"message", b"a", bytes(MAX_UNREAD_BYTES // 2)]
    subscriber.inject([large, large, [b"message", b"a", b"last"]])
    gap, *messages = subscriber.receive(3)
    assert isinstance(gap, MessageGap)
    assert messages == [large, [b"message", b"a", b"last"]]


@pytest.mark.long
def test_unread_confirmations_are_limited_too():
    """A program that only sends tasks of Celery subscribes for each, and never reads."""
    subscriber = subscribed(started())
    confirmation = [b"unsubscribe", bytes(MAX_UNREAD_BYTES // (4 * MAX_KEPT_REPLIES)), 0]
    subscriber.inject([confirmation] * 4 * MAX_KEPT_REPLIES)
    *kept, gap = subscriber.receive(MAX_KEPT_REPLIES + 1)
    assert kept == [confirmation] * MAX_KEPT_REPLIES
    assert isinstance(gap, MessageGap)


@pytest.mark.parametrize("pop", ["LPOP jobs", "BLPOP jobs 0"])
def test_unread_pop_is_put_back_after_its_password_is_removed(pop):
    cluster = started()
    admin, own, shared = (Driver(cluster, seed=seed) for seed in range(3))
    admin.call("ACL SETUSER app on >old +@all ~*", "RPUSH jobs a b")
    state, drivers = ClientState(Profile((b"AUTH", b"app", b"old")), None), [shared, own]
    own.caller = RedisCaller(state, SharedLinks(lambda _: drivers.pop()), logs_in=True)
    own.call(pop)
    assert admin.call("ACL SETUSER app resetpass >new", "LLEN jobs")[1] == 1
    own.caller.leave()
    own.run_until(lambda: not own.links)
    assert admin.call("LRANGE jobs 0 -1") == [[b"a", b"b"]]
