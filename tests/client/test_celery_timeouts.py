"""Real workers with different timeouts: whose tasks return when, and what a frozen worker skips."""

import importlib.util
import os
import signal
import time

import pytest
from tests.integration.celery_fleet import Fleet
from tests.support.eventually import eventually

from quorate.celery import leases

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.filterwarnings("ignore")]

POOLS = ["prefork", "threads", "gevent", "solo"]
QUICK_GRACE = "from quorate.celery import leases; leases.MAX_ROUND_S = 0.05"


@pytest.fixture
def node(start_cluster):
    return start_cluster(nodes=1)


@pytest.fixture
def store(node):
    with node.redis(1) as client:
        yield client


def test_only_leases_of_a_default_prefork_worker_expire_early(node, store, tmp_path):
    """A dead worker's tasks returned after an hour."""
    kinds = {
        "prefork": ("prefork", {}),
        "solo": ("solo", {}),
        "explicit": ("prefork", {"broker_transport_options": {"visibility_timeout": 3600}}),
        "stock": ("prefork", {"broker_transport": "redis"}),
    }
    with Fleet(tmp_path, node.servers) as fleet:
        workers = [
            fleet.start_worker(f"--pool={pool}", f"--queues={name}", "--concurrency=1", **settings)
            for name, (pool, settings) in kinds.items()
        ]
        for name in kinds:
            fleet.send("block", name, queue=name)
        fleet.wait_for("start", *kinds)
        for worker in workers:
            fleet.kill(worker)
        for tag in store.zrange("unacked_index", 0, -1):
            store.zincrby("unacked_index", -600, tag)  # ten minutes pass
        # Stock workers may hold more old tasks than one read returns.
        store.zadd("unacked_index", dict.fromkeys(range(12_000), store.time()[0] - 900))
        fleet.start_worker("--pool=solo", prelude=QUICK_GRACE)
        eventually(lambda: store.llen("prefork"), "the redelivery")
        assert (store.hlen("unacked"), store.zcard("unacked_index")) == (3, 12_003)


@pytest.mark.parametrize(
    ("pool", "is_late", "settings"),
    [
        ("prefork", False, {}),
        ("prefork", True, {"worker_pool_putlocks": False}),  # its tasks wait inside the pool
        ("threads", True, {}),
        *(
            pytest.param(pool, is_late, {}, marks=pytest.mark.soak)
            for pool, is_late in [("prefork", True), ("threads", False), ("gevent", False)]
        ),
    ],
)
def test_frozen_worker_skips_redelivered_tasks(node, store, tmp_path, pool, is_late, settings):
    """It ran all the tasks that it had fetched, after another worker had run them."""
    with Fleet(tmp_path, node.servers, visibility_timeout=1) as fleet:
        options = (f"--pool={pool}", "--concurrency=1", "--queues=celery,own")
        frozen = fleet.ready_worker(*options, task_acks_late=is_late, **settings)
        fleet.send("wait", "running", queue="own")
        fleet.wait_for("start", "running")
        fleet.send("work", "scheduled", countdown=1)
        fleet.send("work", "waiting")
        eventually(lambda: not store.exists("celery"), "all tasks are taken")
        os.killpg(frozen.pid, signal.SIGSTOP)
        heir = fleet.start_worker("--pool=solo")
        fleet.wait_for("end", "scheduled", "waiting")
        fleet.kill(heir)
        store.delete("celery", "unacked", "unacked_index")  # the heir's last acknowledgement
        fleet.unblock("running")
        os.killpg(frozen.pid, signal.SIGCONT)
        fleet.send("work", "later", countdown=0.5)
        fleet.wait_for("end", "later")
        assert (fleet.starts()["scheduled"], fleet.starts()["waiting"]) == (1, 1)


@pytest.mark.soak
def test_task_that_holds_the_gil_stays_with_its_worker_in_every_pool(node, store, tmp_path):
    pools = [*POOLS, *filter(importlib.util.find_spec, ["eventlet"])]
    with Fleet(tmp_path, node.servers) as fleet:
        for pool in pools:
            fleet.start_worker(f"--pool={pool}", f"--queues={pool}")
            fleet.send("hold_gil", pool, 3 * int(leases.SHORT_TIMEOUT_S), queue=pool)
        fleet.wait_for("start", *pools)
        fleet.ready_worker(f"--queues={','.join(pools)}")  # it would get the redelivered tasks
        dead = fleet.start_worker("--queues=dead")
        fleet.send("block", "dead", queue="dead")
        fleet.wait_for("start", "dead")
        fleet.kill(dead)
        killed_at = time.perf_counter()
        eventually(lambda: store.llen("dead"), "the redelivery")
        print(f"a dead worker's task returned after {time.perf_counter() - killed_at:.0f} s")
        fleet.wait_for("end", *pools)
        eventually(lambda: not store.exists("unacked", *pools), "no task is left")
        assert fleet.starts() == dict.fromkeys([*pools, "dead"], 1)
