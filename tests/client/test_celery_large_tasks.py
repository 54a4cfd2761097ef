"""A task grows when it is recorded or redelivered, so it can outgrow `--max-value-bytes`.

Such a task never returned to its queue, and kept other tasks from returning. If it was also too
large for a script, it was lost.
"""

import json

import pytest
from tests.client.test_celery_leases import Consumer
from tests.integration.celery_fleet import Fleet
from tests.support.eventually import HANG_S, eventually

pytestmark = [
    pytest.mark.processes,
    pytest.mark.long,
    pytest.mark.filterwarnings("ignore"),
    pytest.mark.lowest_versions,
]

MIB = 2**20


def start_node(start_cluster, limit, maxmemory):
    node = start_cluster(nodes=1, serve_options=[f"--max-value-bytes={limit}"])
    with node.redis(1) as store:
        store.config_set("maxmemory", maxmemory)
    return node


def pad_newest(store, queue, size, **json_options):
    """Gives the newest message exactly this size, and returns it."""
    message = json.loads(store.lpop(queue)) | {"padding": ""}
    message["padding"] = "x" * (size - len(json.dumps(message, **json_options).encode()))
    store.lpush(queue, padded := json.dumps(message, **json_options).encode())
    return padded


@pytest.mark.parametrize(
    ("limit", "maxmemory"),
    [
        pytest.param(MIB, "64mb", id="script"),
        pytest.param(11 * MIB, "16mb", id="plain pop", marks=pytest.mark.soak),
        pytest.param(64 * MIB, "512mb", id="largest value", marks=pytest.mark.soak),
    ],
)
def test_largest_task_survives_a_shutdown_and_a_crash(start_cluster, tmp_path, limit, maxmemory):
    node = start_node(start_cluster, limit, maxmemory)
    with Fleet(tmp_path, node.servers, visibility_timeout=3) as fleet, node.redis(1) as store:

        def worker_with_all_tasks(name):
            fleet.send("work", name)
            worker = fleet.ready_worker("--pool=threads")
            eventually(lambda: worker.poll() is not None or fleet.events("end")[name], name)
            assert worker.poll() is None
            eventually(lambda: (store.llen("celery"), store.hlen("unacked")) == (0, 2), "the takes")
            return worker

        fleet.send("work", "small", countdown=600)
        fleet.send("work", "large", countdown=600)
        pad_newest(store, "celery", limit)
        stopped = worker_with_all_tasks("first")
        stopped.terminate()
        stopped.wait(HANG_S)
        assert (store.llen("celery"), store.hlen("unacked")) == (2, 0)
        fleet.kill(worker_with_all_tasks("second"))
        store.zadd("unacked_index", dict.fromkeys(store.hkeys("unacked"), 1))  # the `eta` is near
        with Consumer(node.servers[0], visibility_timeout=1):
            eventually(lambda: store.llen("celery") == 2, "the redelivery")
        assert all(json.loads(store.rpop("celery"))["headers"]["redelivered"] for _ in range(2))


@pytest.mark.parametrize(
    ("limit", "maxmemory"),
    [
        pytest.param(100_000, "64mb", id="in a batch"),
        pytest.param(11 * MIB, "16mb", id="without a record"),
        pytest.param(20 * MIB, "79mb", id="over the reply limit", marks=pytest.mark.soak),
    ],
)
def test_message_without_a_spare_byte_returns_unchanged(start_cluster, limit, maxmemory):
    """A producer in another language writes neither spaces nor escapes."""
    node = start_node(start_cluster, limit, maxmemory)
    with node.redis(1) as store, Consumer(node.servers[0]) as reader:
        reader.warm_up(3).send("first")
        reader.send("large", headers={"name": "größe"})
        large = pad_newest(store, "jobs", limit, separators=(",", ":"), ensure_ascii=False)
        reader.send("last")
        assert [reader.take().payload for _ in range(3)] == ["first", "large", "last"]
        reader.close()
        assert (store.llen("jobs"), store.exists("unacked", "unacked_index")) == (3, 0)
        assert large in store.lrange("jobs", 0, -1)


@pytest.mark.soak
def test_popped_message_is_delivered_even_if_it_exceeds_the_reserve(start_cluster, caplog):
    node = start_node(start_cluster, 11 * MIB, "64mb")
    with node.redis(1) as store, Consumer(node.servers[0]) as reader:
        reader.send("small")
        reader.send("large")
        pad_newest(store, "jobs", 11 * MIB)
        store.set("ballast", bytes(10 * MIB))
        store.set("more ballast", bytes(7 * MIB))
        store.config_set("maxmemory", "16mb")
        assert [reader.take().payload for _ in range(2)] == ["small", "large"]
        reader.close()
        assert store.llen("jobs") == 1
        assert "a task that cannot be requeued" in caplog.text


def test_task_above_a_lowered_limit_returns_once_and_blocks_no_other(start_cluster, caplog):
    node = start_node(start_cluster, 100_000, "64mb")
    with node.redis(1) as store, Consumer(node.servers[0]) as reader:
        reader.send("large")
        grow = "redis.call('LPUSH', KEYS[1], ARGV[1] .. string.rep('x', 200000) .. '\"}')"
        store.eval(grow, 1, "jobs", store.lpop("jobs")[:-1] + b', "padding": "')
        reader.send("small")
        large, small = reader.take().delivery_tag, reader.take().delivery_tag
        unacked = reader.broker.default_channel.qos.unacked
        assert unacked.requeue([large], to_back=True, due_by_s=1) == 0
        assert unacked.requeue([small, large, large], to_back=True) == 2
        assert [reader.take().payload for _ in range(2)] == ["small", "large"]
        assert not store.exists("jobs")

        huge = "redis.call('HSET', KEYS[1], 'huge', ARGV[1] .. string.rep('x', 14e6) .. ARGV[2])"
        store.eval(huge, 1, "unacked", '[{"properties": {}, "body": "', '"}, "", "jobs"]')
        others = store.zrange("unacked_index", 0, -1)
        store.zadd("unacked_index", {"huge": 2**40})
        store.config_set("maxmemory", "16mb")
        assert unacked.requeue(["huge", *others], to_back=True) == 2
        assert store.hkeys("unacked") == [b"huge"]
        assert "raise --max-value-bytes" in caplog.text


@pytest.mark.soak
def test_retry_above_the_limit_is_dropped_and_blocks_no_other_task(start_cluster, tmp_path):
    node = start_node(start_cluster, MIB, "64mb")
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        fleet.send("grow", "grown")
        fleet.send("work", "later")
        fleet.ready_worker("--pool=solo")
        eventually(lambda: not store.exists("celery", "unacked"), "no task is left")
        assert fleet.events("end").keys() == {"later"}
