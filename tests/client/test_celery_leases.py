"""How consumers of `quorate.celery` take, keep and redeliver messages, without Celery's worker."""

import contextlib
import datetime as dt
import json
import random
import time
from types import SimpleNamespace as Namespace

import kombu
import pytest
import redis
from celery import signals
from tests.integration.lossy_proxy import losing_reply
from tests.support.eventually import HANG_S, eventually

import quorate
from quorate.celery import acknowledgements

pytestmark = [pytest.mark.processes, pytest.mark.long]


class Consumer(contextlib.ExitStack):
    hub = None  # like a worker without an event loop

    def __init__(self, server, queues=("jobs",), transport="quorate.celery:Transport", **options):
        super().__init__()
        broker = kombu.Connection(
            f"redis://{server}/0", transport=transport, transport_options=options
        )
        self.broker = self.enter_context(broker)
        self.received = []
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
        """Settles enough messages for a full batch."""
        self.consumer.qos(prefetch_count=prefetch)
        for _ in range(prefetch):
            self.send("quick", queue)
            self.take().ack()
        return self

    def take_task(self, *, acks_late=True):
        """Takes a message and announces it, as a worker does."""
        message = self.take()
        request = Namespace(message=message, task=Namespace(acks_late=acks_late))
        signals.task_received.send(self, request=request)
        return message

    def crash(self):
        """Disconnects without returning its messages."""
        self.broker.default_channel.do_restore = False
        self.close()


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


@pytest.mark.parametrize("garbage", [b"\xff", b"1, 2", b"{}", b'{"properties": 1}', b""])
def test_malformed_message_is_logged_and_dropped(consumer, store, caplog, garbage):
    store.lpush("jobs", garbage)
    store.hset("unacked", "old", garbage)
    store.zadd("unacked_index", {"old": 1, "without a record": 1})
    reader = consumer(visibility_timeout=1)
    reader.send("task")
    reader.take().ack()
    eventually(lambda: not store.exists("jobs", "unacked", "unacked_index"), "nothing is left")
    assert "dropping a malformed message" in caplog.text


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


def test_batch_fills_the_prefetch_limit_and_returns_in_order(consumer, store):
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
    for number in range(7):  # it has settled nothing, so it leaves the rest to other workers
        assert (slow.take().payload, store.llen("jobs")) == (number, 6 - number)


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


@pytest.mark.parametrize("prefetch", [0, 2])
def test_worker_waits_for_no_more_room_than_its_limit(consumer, monkeypatch, prefetch):
    """Its children may be busy with tasks that an earlier channel has delivered."""
    worker = consumer().warm_up(4)
    worker.hub, worker.pool = object(), Namespace(uses_semaphore=True, num_processes=1)
    worker.send("task")
    worker.take_task().ack()
    worker.consumer.qos(prefetch_count=prefetch)
    monkeypatch.setattr("celery.worker.state.reserved_requests", {"running", "waiting"})
    assert not worker.broker.default_channel.qos.should_wait_for_room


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
