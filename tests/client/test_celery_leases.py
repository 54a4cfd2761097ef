"""How consumers of `quorate.celery` take, keep and redeliver messages, without Celery's worker."""

import contextlib
import datetime as dt
import json
import random
import time
from collections import Counter
from types import SimpleNamespace as Namespace

import kombu
import pytest
import redis
from celery import signals
from celery.concurrency.base import BasePool
from celery.worker import state as worker_state
from tests.integration.lossy_proxy import losing_reply
from tests.support.eventually import HANG_S, eventually

import quorate
from quorate.celery import acknowledgements, batches, leases

pytestmark = [pytest.mark.processes, pytest.mark.long]


class Request(Namespace):
    """Allows weak references, as Celery's requests do."""

    __hash__ = object.__hash__


class Consumer(contextlib.ExitStack):
    # To the transport, this is a worker without an event loop.
    hub, controller = None, Namespace(max_concurrency=None)
    app = Namespace(conf=Namespace(worker_disable_prefetch=False))

    def __init__(self, server, queues=("jobs",), transport="quorate.celery:Transport", **options):
        super().__init__()
        broker = kombu.Connection(
            f"redis://{server}/0", transport=transport, transport_options=options
        )
        self.broker = self.enter_context(broker)
        self.received = []
        self.pool = BasePool(limit=1)
        exchange = kombu.Exchange("topics", "topic")
        bound = [kombu.Queue(name, exchange, "all.#") for name in queues]
        self.consumer = self.enter_context(broker.Consumer(bound, on_message=self.received.append))
        self._producer = broker.Producer()

    def send(self, body, routing_key="jobs", **options):
        self._producer.publish(body, routing_key=routing_key, **options)

    def poll(self, seconds):
        with contextlib.suppress(TimeoutError):
            self.broker.drain_events(timeout=seconds)

    def take(self):
        eventually(lambda: self.received or self.poll(HANG_S) or self.received, "a message")
        return self.received.pop(0)

    def warm_up(self, prefetch, queue="jobs"):
        """Runs a task, so that the transport knows of a pool with `prefetch` free slots."""
        self.consumer.qos(prefetch_count=prefetch)
        self.pool.limit = prefetch
        self.send("quick", queue)
        self.take_task(acks_late=False).ack()
        return self

    def take_task(self, *, acks_late=True):
        return self._take_request(acks_late=acks_late).message

    def reserve_task(self):
        """Takes a task that occupies a slot, or waits for one, until `finish`."""
        request = self._take_request(acks_late=False)
        worker_state.task_reserved(request)
        self.callback(worker_state.task_ready, request)
        return request

    def _take_request(self, *, acks_late):
        """Takes a message and announces it, as a worker does."""
        message, task = self.take(), Namespace(acks_late=acks_late)
        request = Request(id=message.delivery_tag, message=message, task=task)
        answers = signals.task_received.send(self, request=request)
        assert [error for _, error in answers if error] == []  # Celery would only log them
        return request

    def crash(self):
        """Disconnects without returning its messages."""
        self.broker.default_channel.do_restore = False
        self.close()


def finish(*requests):
    for request in requests:
        worker_state.task_ready(request)
        request.message.ack()


@pytest.fixture
def node(start_cluster):
    return start_cluster(nodes=1)


@pytest.fixture
def store(node):
    with node.redis(1) as client:
        yield client


@pytest.fixture
def consumer(node):
    with contextlib.ExitStack() as stack:
        yield lambda *each, **options: stack.enter_context(
            Consumer(node.servers[0], *each, **options)
        )


def test_message_is_never_only_in_its_consumer(consumer, store):
    """kombu's `BRPOP` goes on between two calls of `drain_events`."""
    waiting = consumer(polling_interval=HANG_S)
    waiting.poll(0.01)
    waiting.send("task")
    eventually(lambda: not store.info("clients")["blocked_clients"], "the wait has ended")
    assert store.llen("jobs") == 1
    message = waiting.take()
    assert (store.llen("jobs"), store.hlen("unacked"), store.zcard("unacked_index")) == (0, 1, 1)
    message.ack()
    assert not store.exists("unacked", "unacked_index")


@pytest.mark.parametrize("prefix", ["", "shop:"])
@pytest.mark.parametrize("transport", ["quorate.celery:Transport", "redis"])
def test_redelivery_keeps_queue_priority_and_content(consumer, store, transport, prefix):
    queue, body = 'größe "x"', {"empty": [], "large": 2**70, "text": "ü\\"}
    dead = consumer([queue], transport, global_keyprefix=prefix, visibility_timeout=1)
    dead.send(body, "all.sizes", exchange="topics", priority=6, headers={"empty": []})
    dead.take()
    dead.crash()
    heir = consumer([queue], global_keyprefix=prefix, visibility_timeout=1)
    eventually(lambda: store.llen(f"{prefix}{queue}\x06\x166"), "the message is back")
    message = heir.take()
    assert message.payload == body
    assert message.headers == {"empty": [], "redelivered": True}
    assert message.delivery_info["routing_key"] == "all.sizes"


def test_priorities_come_first_and_queues_take_turns(consumer):
    both = consumer(["a", "b"])
    for queue, priority in [("a", 9), ("a", 3), ("a", 3), ("b", 3), ("b", 3), ("b", 0)]:
        both.send(f"{queue}{priority}", queue, priority=priority)
    assert [both.take().payload for _ in range(6)] == ["b0", "a3", "b3", "a3", "b3", "a9"]


def test_copies_in_two_queues_are_settled_separately(consumer, store):
    """They had one delivery tag, so acknowledging one copy deleted the record of the other."""
    first, second = consumer(["a"]), consumer(["b"])
    first.send("task", "all.x", exchange="topics")
    message = second.take()
    first.take().ack()
    message.requeue()
    assert (store.llen("a"), store.llen("b")) == (0, 1)


def test_closing_returns_messages_in_order(consumer):
    first = consumer()
    for number in range(70):
        first.send(number)
        first.take()
    first.close()
    second = consumer()
    assert [second.take().payload for _ in range(70)] == list(range(70))


@pytest.mark.parametrize("to_back", [False, True])
def test_renewed_message_is_not_requeued(consumer, store, to_back):
    live = consumer()
    for body in ("taken", "first", "second"):
        live.send(body)
    tag, queued = live.take().delivery_tag, store.lrange("jobs", 0, -1)
    unacked = live.broker.default_channel.qos.unacked
    assert unacked.requeue([tag], to_back=to_back, due_by_s=1) == 0
    assert store.lrange("jobs", 0, -1) == queued
    assert unacked.requeue([tag, tag], to_back=to_back) == 1
    assert (store.llen("jobs"), store.exists("unacked", "unacked_index")) == (3, 0)


def test_shorter_timeout_spares_a_live_consumer(consumer):
    live, dead = consumer(), consumer(visibility_timeout=0.5)
    for each, body in [(live, "kept"), (dead, "abandoned")]:
        each.send(body)
        each.take()
    dead.crash()
    heir = consumer(visibility_timeout=0.5)
    assert heir.take().payload == "abandoned"
    heir.send("last")
    assert heir.take().payload == "last"


def test_idle_consumer_with_a_distant_eta_writes_nothing(consumer, node, store):
    idle = consumer(visibility_timeout=1)
    eta = dt.datetime.now(dt.UTC) + dt.timedelta(days=1)
    idle.send("task", headers={"eta": eta.isoformat()})
    tag = idle.take().delivery_tag
    eventually(lambda: store.zscore("unacked_index", tag) > store.time()[0] + 60, "a renewal")
    before, ends_at = node.status(1).commit_index, time.perf_counter() + 2
    while time.perf_counter() < ends_at:
        idle.poll(0.5)
    assert node.status(1).commit_index - before <= 1  # the node may write a time of its own


def test_large_message_with_a_lost_reply_is_taken_once(node, store):
    with (
        losing_reply(node.address(1), b"QUORATE.ATTEMPT") as port,
        Consumer(f"127.0.0.1:{port}") as lossy,
    ):
        lossy.send("x" * 12_000_000)
        lossy.send("second")
        assert len(lossy.take().payload) == 12_000_000
        assert (store.llen("jobs"), store.hlen("unacked")) == (1, 1)


def encoded(body="e30=", headers=None, **properties):
    properties = {"body_encoding": "base64", "delivery_info": {}} | properties
    return json.dumps({"body": body, "headers": headers, "properties": properties}).encode()


MALFORMED = [
    *(b"", b"\xff", b"1, 2", b"null", b"[]", b"{}", b'{"properties": 1}', b'{"properties": []}'),
    b"[" * 100_000 + b"]" * 100_000,
    b"9" * 5000,
    encoded() + b', "", "jobs"',
    *(encoded(body) for body in ("a", "\ud800", 1, ["a"], {"a": 1})),
    *(encoded(body_encoding=each) for each in ("rot13", "BASE64", 1, ["base64"])),
    *(encoded(headers=each) for each in ("a", 1, ["a"])),
    *(encoded(delivery_info=each) for each in ("a", 1, ["a"])),
    encoded(priority=float("inf")),
    *(
        encoded(headers={"a": {"__type__": kind, "__value__": "a"}})
        for kind in ("unknown", "decimal", "datetime", "uuid", [])
    ),
]


def test_malformed_messages_are_set_aside(consumer, store, caplog):
    store.lpush("jobs", *MALFORMED)
    records = [*filter(None, MALFORMED), *(b'[%s, "", "jobs"]' % each for each in MALFORMED)]
    records += [b'[%s, 1, "jobs"]' % encoded(), b'[%s, "topics", []]' % encoded()]
    store.hset("unacked", mapping=dict(enumerate(records)))
    store.zadd("unacked_index", dict.fromkeys([*range(len(records)), "without a record"], 1))
    reader = consumer(visibility_timeout=1)
    eventually(lambda: reader.poll(0.1) or not store.exists("jobs", "unacked"), "nothing is left")
    assert not reader.received
    count = len(MALFORMED) + len(records)
    eventually(lambda: caplog.text.count("holds a malformed message") == count, "the errors")
    assert set(store.lrange("unacked_dead:jobs", 0, -1)) >= set(MALFORMED)
    assert store.llen("unacked_dead:jobs") + store.llen("unacked_dead:") == count
    store.delete("unacked_dead:jobs", "unacked_dead:")
    reader.send("task")
    reader.take().ack()
    eventually(lambda: not store.keys("unacked*"), "no key is left")


def test_unusual_messages_are_delivered_and_returned(consumer, store):
    unusual = [
        b'{"properties": {}}',
        encoded("text", body_encoding="UTF-8"),
        encoded({"a": 1}, body_encoding=None),
        *(encoded(priority=each) for each in ("high", [], None, float("nan"))),
        *(encoded(headers={"eta": each}) for each in (1, "soon", "0001-01-01T00:00:00")),
        encoded(headers={"a": {"__type__": "decimal", "__value__": "1"}}),
    ]
    store.lpush("jobs", *unusual)
    with consumer() as reader:
        for _ in unusual:
            reader.take()
    assert store.llen("jobs") == len(unusual)


@pytest.mark.parametrize(
    "name",
    [
        "kombu.transport.virtual.Message.__init__",
        "kombu.transport.virtual.Channel.decode_body",
        "kombu.utils.json.loads",
    ],
)
@pytest.mark.parametrize("header", ["text", dt.date(2030, 1, 1)])
def test_changed_kombu_deletes_no_message(consumer, store, monkeypatch, name, header):
    """Any `TypeError` counted as a sign of a malformed message."""
    reader = consumer().warm_up(3)
    for number in range(3):
        reader.send(number, headers={"a": header})
    with monkeypatch.context() as patch:
        patch.setattr(name, lambda: None)
        with pytest.raises(TypeError):
            reader.take()
    assert (store.llen("jobs"), store.hlen("unacked")) == (3, 0)
    assert [reader.take().payload for _ in range(3)] == [0, 1, 2]


def test_changed_kombu_deletes_no_message_on_its_way_back(consumer, monkeypatch):
    reader = consumer(visibility_timeout=1)
    reader.send("task")
    message = reader.take()
    with monkeypatch.context() as patch:
        patch.setattr("kombu.transport.virtual.Channel._get_message_priority", lambda: None)
        with pytest.raises(TypeError):
            message.requeue()
    assert reader.take().payload == "task"


@pytest.mark.parametrize("sizes", [[3_000_000] * 4, [11_000_000]], ids=["full", "oversized"])
def test_large_messages_in_a_small_cluster(consumer, store, sizes):
    store.config_set("maxmemory", "16mb")
    reader = consumer()
    for size in sizes:
        reader.send("x" * size)
    reader.take().requeue()
    for size in sizes:
        message = reader.take()
        assert len(message.payload) == size
        message.ack()


def test_message_stays_queued_without_the_permission_to_record_it(consumer, store):
    reader = consumer()
    reader.send("task")
    store.execute_command("ACL SETUSER default -hset")
    with pytest.raises(redis.ResponseError):
        reader.take()
    assert (store.llen("jobs"), store.exists("unacked", "unacked_index")) == (1, 0)


@pytest.mark.parametrize("command", ["hexists", "zscore", "hdel"])
def test_requeue_without_a_permission_makes_no_copy(consumer, store, command):
    reader = consumer()
    reader.send("task")
    message = reader.take()
    store.execute_command(f"ACL SETUSER default -{command}")
    with pytest.raises(redis.ResponseError):
        message.requeue()
    assert (store.llen("jobs"), store.hlen("unacked")) == (0, 1)


def test_full_cluster_keeps_messages_that_cannot_be_recorded(consumer, store, caplog):
    """A worker takes all `countdown` tasks at once, and lost one when its record got `OOM`."""
    queue, count = "q" * 30_000, 400  # each record repeats the name, so few fill the reserve
    greedy = consumer([queue], visibility_timeout=10)
    for number in range(count):
        message = {"body": str(number), "properties": {"delivery_info": {}}}
        store.lpush(queue, json.dumps(message))
    store.set("ballast", bytes(2**21))
    store.config_set("maxmemory", 2**20)
    with pytest.raises(redis.exceptions.OutOfMemoryError):
        store.lpush(queue, "more")
    while "the cluster is full" not in caplog.text:
        assert len(greedy.received) < count
        greedy.poll(0.1)
    assert store.llen(queue) + store.hlen("unacked") == count
    greedy.take().requeue()
    greedy.crash()
    heir, bodies = consumer([queue], visibility_timeout=2), []
    for _ in range(count):
        bodies.append(int((message := heir.take()).body))
        message.ack()
    assert sorted(bodies) == list(range(count))


# ---------------------------------------------------------------------- batches


def test_batch_fills_the_free_slots_within_the_limit_and_returns_in_order(consumer, store):
    quick = consumer().warm_up(6)
    quick.consumer.qos(prefetch_count=4)
    for number in range(7):
        quick.send(number)
    quick.take()
    assert (store.llen("jobs"), store.hlen("unacked"), quick.received) == (3, 4, [])
    quick.consumer.cancel()
    assert store.hlen("unacked") == 1
    quick.close()
    slow = consumer()
    slow.consumer.qos(prefetch_count=10)
    for number in range(3):  # it has no pool, so it leaves a new backlog to other workers
        assert (slow.take().payload, store.llen("jobs")) == (number, 6 - number)
    assert [slow.take().payload for _ in range(4)] == [3, 4, 5, 6]


@pytest.mark.parametrize("strategy", ["round_robin", "priority", "sorted"])
def test_batches_keep_the_order_of_single_takes(consumer, strategy):
    rng, orders = random.Random(1), []
    routes = [(rng.choice("aaabbc"), rng.choice([0, 0, 6])) for _ in range(40)]
    for prefetch in (1, 7):
        with consumer(["c", "a", "b"], queue_order_strategy=strategy) as reader:
            reader.warm_up(prefetch, "a")
            for number, (queue, priority) in enumerate(routes):
                reader.send(number, queue, priority=priority)
            orders.append([(each := reader.take()).ack() or each.payload for _ in routes])
    assert orders[0] == orders[1]


def test_batch_has_limited_bytes_and_survives_bad_messages(consumer, store):
    reader, sizes = consumer().warm_up(8), [150_000, 150_000, 1, 11_000_000, 2]
    store.config_set("maxmemory", "16mb")
    store.lpush("jobs", "garbage")
    for size in sizes:
        reader.send("x" * size)
    first = reader.take()
    assert (store.llen("jobs"), store.hlen("unacked")) == (3, 2)
    assert [len(each.payload) for each in (first, *(reader.take() for _ in range(4)))] == sizes


def test_batch_whose_reply_is_gone_is_read_back(consumer, store, monkeypatch):
    reader, execute = consumer().warm_up(3), redis.client.Pipeline.execute

    def lose_reply(pipeline, **options):
        execute(pipeline, **options)
        monkeypatch.undo()
        store.hdel("unacked", min(store.hkeys("unacked")))  # as after a redelivery
        raise quorate.ReplyLostError("the nodes did not keep the reply")

    for number in range(4):
        reader.send(number)
    monkeypatch.setattr(redis.client.Pipeline, "execute", lose_reply)
    assert [reader.take().payload for _ in range(3)] == [1, 2, 3]


@pytest.fixture
def backlog(store, monkeypatch):
    """Fills the queue, and removes the machine's speed from the rules for batches."""
    monkeypatch.setattr(batches, "MIN_BACKLOG_S", 0)
    monkeypatch.setattr(batches, "MIN_PAUSE_S", 1000)
    monkeypatch.setattr(batches, "MAX_PAUSE_S", 1000)
    return lambda count: store.lpush("jobs", *[encoded()] * count)


def batch_sizes(reader, count):
    tags = [(each := reader.take()).ack() or each.delivery_tag for _ in range(count)]
    return [*Counter(tag[:32] for tag in tags).values()]


def test_only_a_lasting_backlog_is_prefetched(consumer, backlog):
    reader = consumer().warm_up(2)
    reader.consumer.qos(prefetch_count=10)
    for _ in range(2):  # the first backlog says nothing about the second
        backlog(25)
        assert batch_sizes(reader, 25) == [2, 2, 2, 10, 9]


def test_competitor_gets_its_share_of_the_end_of_a_queue(consumer, store, backlog):
    reader = consumer().warm_up(2)
    reader.consumer.qos(prefetch_count=10)
    backlog(96)
    assert batch_sizes(reader, 16) == [2, 2, 2, 10]
    store.rpop("jobs")
    sizes = batch_sizes(reader, 79)
    assert (sizes[0], max(sizes[-20:])) == (4, 2)


@pytest.mark.parametrize(("prefetch", "is_disabled"), [(0, False), (10, True)])
def test_worker_without_prefetching_fills_only_its_slots(
    consumer, backlog, monkeypatch, prefetch, is_disabled
):
    monkeypatch.setattr(Consumer.app.conf, "worker_disable_prefetch", is_disabled)
    reader = consumer().warm_up(2)
    reader.consumer.qos(prefetch_count=prefetch)
    backlog(12)
    assert batch_sizes(reader, 12) == [2] * 6


def test_tasks_of_another_worker_in_the_process_occupy_no_slot(consumer, backlog):
    """Celery has one set of reserved tasks per process, so two workers throttled each other."""
    busy, idle = consumer(["other"]).warm_up(1, "other"), consumer().warm_up(2)
    busy.send("long", "other")
    busy.reserve_task()
    backlog(4)
    assert batch_sizes(idle, 4) == [2, 2]


@pytest.mark.parametrize(("left", "running"), [(32, 2), (31, 1)], ids=["long", "short"])
def test_pause_ends_before_a_slot_is_free_only_with_a_long_backlog(
    consumer, backlog, left, running
):
    """A small pool had an idle slot during each take."""
    reader = consumer().warm_up(2)
    reader.consumer.qos(prefetch_count=10)
    backlog(16 + left)
    assert batch_sizes(reader, 6) == [2, 2, 2]
    requests = [reader.reserve_task() for _ in range(10)]
    finish(*requests[running + 1 :])
    reader.poll(0.01)
    assert not reader.received
    finish(requests[running])
    assert reader.take()


def test_polling_interval_adds_no_sleep_to_a_pause(consumer, backlog, monkeypatch):
    """kombu slept for that long after each check for a free slot."""
    sleeps = []
    monkeypatch.setattr("kombu.transport.virtual.base.sleep", sleeps.append)
    reader = consumer(polling_interval=7).warm_up(1)
    reader.consumer.qos(prefetch_count=10)
    backlog(2)
    running = reader.reserve_task()
    reader.poll(0.1)
    assert not reader.received
    finish(running)
    assert reader.take()
    assert (sleeps, reader.broker.default_channel.brpop_timeout) == ([], 7)


def test_only_late_acknowledgements_wait_for_a_take_or_the_end(consumer, store, monkeypatch):
    monkeypatch.setattr(acknowledgements, "MAX_DELAY_S", 1000)
    worker = consumer(visibility_timeout=1)
    for number in range(3):
        worker.send(number)
    late, early = worker.take_task(), worker.take_task(acks_late=False)
    late.ack()
    early.ack()
    assert store.hkeys("unacked") == [late.delivery_tag.encode()]
    due_s = store.zscore("unacked_index", late.delivery_tag)
    eventually(lambda: store.zscore("unacked_index", late.delivery_tag) > due_s + 0.3, "renewals")
    last = worker.take_task()
    assert store.hkeys("unacked") == [last.delivery_tag.encode()]
    last.ack()
    worker.close()
    assert not store.exists("jobs", "unacked", "unacked_index")


def test_late_acknowledgement_needs_no_further_call_even_after_an_outage(consumer, node):
    worker = consumer()
    worker.send("task")
    message = worker.take_task()
    node.kill(1)
    message.ack()
    node.restart(1)
    with quorate.Redis(host=node.servers) as store:
        eventually(lambda: not store.exists("unacked", "unacked_index"), "the acknowledgement")


# ---------------------------------------------------------------------- short-lived consumers

GUIDE_0_6 = """~jobs* ~unacked* ~_kombu.*
    +@string +@list +@hash +@set +@sortedset +@pubsub +@transaction -@dangerous
    +del +exists +expire +pexpire +eval +evalsha +script|load +script|exists
    +ping +select +time +client|setinfo"""


def add_user(store, node, permissions):
    """Returns a server address with the user's login."""
    store.execute_command("ACL", "SETUSER", "worker", "on", ">secret", *permissions.split())
    return f"worker:secret@{node.servers[0]}"


def add_expired_lease(store):
    store.hset("unacked", "tag", b'[%s, "", "jobs"]' % encoded())
    store.zadd("unacked_index", {"tag": 1})


def visit(server, visibility_timeout):
    """Starts and stops a consumer, which has time for only one round."""
    Consumer(server, visibility_timeout=visibility_timeout).close()


@pytest.fixture
def lone_rounds(monkeypatch):
    """Gives each consumer only its first round, however slow the machine is."""
    monkeypatch.setattr(leases.NativeThread, "start", lambda *_: None)


@pytest.mark.usefixtures("lone_rounds")
@pytest.mark.parametrize("more", ["", "+quorate.clock"])
def test_short_lived_consumers_add_up_their_rounds(node, store, more):
    server, began_at = add_user(store, node, f"{GUIDE_0_6} {more}"), time.perf_counter()
    add_expired_lease(store)
    eventually(lambda: visit(server, 2) or store.llen("jobs"), "the redelivery")
    assert time.perf_counter() - began_at > 1.5  # many consumers do not shorten the grace period
    assert not store.keys("unacked*")


@pytest.mark.usefixtures("lone_rounds")
def test_time_between_two_consumers_counts_unless_it_is_an_outage(node, store, monkeypatch):
    monkeypatch.setattr(leases, "MAX_HIDDEN_OUTAGE_S", 0)  # a restart of all nodes hides none
    server, timeout_s = add_user(store, node, f"{GUIDE_0_6} +quorate.clock"), 6
    add_expired_lease(store)
    began_ms = store.execute_command("QUORATE.CLOCK")
    visit(server, timeout_s)
    node.kill(1)
    time.sleep(timeout_s / 2 + 0.5)
    node.restart(1)
    with quorate.Redis(host=node.servers) as restarted:

        def clock_s():
            return (restarted.execute_command("QUORATE.CLOCK") - began_ms) / 1000

        visit(server, timeout_s)
        visited_s = clock_s()
        assert not restarted.llen("jobs") or visited_s > timeout_s / 2  # on a very slow machine
        eventually(lambda: clock_s() > visited_s + timeout_s / 2, "half the grace period")
        visit(server, timeout_s)
        assert (restarted.llen("jobs"), restarted.keys("unacked*")) == (1, [])


@pytest.mark.usefixtures("lone_rounds")
def test_new_consumers_spare_a_lease_that_is_renewed_late(node, store, monkeypatch):
    """Its consumer is the last to reconnect after each of two outages."""
    monkeypatch.setattr(leases, "MAX_HIDDEN_OUTAGE_S", -1000)  # any time between two visits counts
    add_expired_lease(store)
    visit(node.servers[0], 0.5)
    renewed_s = store.time()[0] + 1
    store.zadd("unacked_index", {"tag": renewed_s})
    eventually(lambda: store.time()[0] > renewed_s, "the lease has expired again")
    visit(node.servers[0], 0.5)
    assert not store.llen("jobs")


@pytest.mark.usefixtures("lone_rounds")
def test_last_round_of_grace_is_a_real_one(node, store, monkeypatch):
    """Several short outages counted as a whole grace period, in which nobody could renew."""
    add_expired_lease(store)
    visit(node.servers[0], 5)
    pauses_s = []

    def renew_meanwhile(seconds):
        pauses_s.append(seconds)
        store.zadd("unacked_index", {"tag": store.time()[0] + 1000}, xx=True)

    monkeypatch.setattr(leases, "MAX_HIDDEN_OUTAGE_S", -1000)  # any time between two visits counts
    monkeypatch.setattr(leases, "time", Namespace(**vars(time) | {"sleep": renew_meanwhile}))
    visit(node.servers[0], 5)
    assert (pauses_s, store.llen("jobs"), store.hlen("unacked")) == ([0.5], 0, 1)


@pytest.mark.parametrize("keys", ["~unacked*", "~unacked ~unacked_index"])
def test_user_without_the_clock_redelivers_in_a_full_cluster(node, store, caplog, keys):
    server = add_user(store, node, GUIDE_0_6.replace("~unacked*", keys))
    visit(server, 1)  # it declares the queue
    store.set("ballast", bytes(2**21))
    add_expired_lease(store)
    store.config_set("maxmemory", 2**20)
    with Consumer(server, visibility_timeout=1) as heir:
        assert heir.take().body == b"{}"
    # The thread of an earlier test's consumer may still report that its node is gone.
    logged = [each for record in caplog.records for each in record.args]
    errors = [each for each in logged if isinstance(each, Exception)]
    assert [each for each in errors if not isinstance(each, redis.ConnectionError)] == []
