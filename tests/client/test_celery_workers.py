"""Real workers on `quorate.celery`: a dead worker loses no task, and a live one keeps its own."""

import importlib.util
import itertools
import os
import random
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import celery
import psutil
import pytest
from tests.integration.celery_fleet import Fleet
from tests.support.eventually import HANG_S, eventually

import quorate

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.filterwarnings("ignore")]

POOLS = ["prefork", "threads", "gevent", "solo"]
NEEDS_EVENTLET = pytest.mark.skipif(not importlib.util.find_spec("eventlet"), reason="no eventlet")
EVENTLET = pytest.param("eventlet", marks=[pytest.mark.soak, NEEDS_EVENTLET])


def soak(*values):
    return [pytest.param(each, marks=pytest.mark.soak) for each in values]


@pytest.fixture
def node(start_cluster):
    return start_cluster(nodes=1)


def wait_until_empty(store):
    eventually(lambda: not store.exists("celery", "unacked"), "no task is left")


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("kills", [10, pytest.param(200, marks=pytest.mark.soak)])
def test_killed_workers_lose_no_task(start_cluster, tmp_path, kills):
    """A task was lost if its worker died between popping and recording it."""
    cluster, rng, killed, ended = start_cluster(), random.Random(kills), set(), threading.Event()

    def produce():
        for number in itertools.count():
            while number % 20 == 0 and store.llen("celery") > 100 and not ended.wait(0.05):
                pass
            if ended.is_set():
                return number
            fleet.send("work", number, number % 3 / 100, countdown=None if number % 10 else 1)
        return None

    def fail_nodes():
        while not ended.wait(3):
            victim = rng.choice([cluster.leader(), *cluster.nodes])
            cluster.kill(victim)
            cluster.restart(victim)

    with (
        Fleet(tmp_path, cluster.servers, visibility_timeout=10) as fleet,
        quorate.Redis(host=cluster.servers) as store,
        ThreadPoolExecutor(2) as threads,
    ):
        workers = [fleet.start_worker() for _ in range(3)]
        producing, failing = threads.submit(produce), threads.submit(fail_nodes)
        try:
            for number in range(kills):
                worker = workers.pop(0)
                fleet.wait_for("ready", worker.pid)
                time.sleep(rng.uniform(0, 0.5))  # a random moment
                assert worker.poll() is None
                # The last kills hit only children, so that no later kill frees a stranded task.
                if number % 2 and number < kills - 3:
                    killed.add(worker.pid)
                    fleet.kill(worker)
                    worker = fleet.start_worker()
                else:
                    child = rng.choice(eventually(psutil.Process(worker.pid).children, "a child"))
                    killed.add(child.pid)
                    child.kill()
                workers.append(worker)
        finally:
            ended.set()
        failing.result()
        sent = set(map(str, range(producing.result())))
        wait_until_empty(store)
        lost = sent - fleet.events("end").keys()
        earlier_runs = [run for runs in fleet.events("start").values() for run in runs[:-1]]
        print(f"{len(sent)} tasks, {len(lost)} lost, {len(earlier_runs)} reruns")
        assert not lost
        assert [run for run in earlier_runs if killed.isdisjoint(run)] == []


@pytest.mark.parametrize("pool", POOLS)
@pytest.mark.parametrize(
    ("timeout_s", "outage_s", "task_s"),
    [(3, 7, 18), pytest.param(10, 30, 60, marks=pytest.mark.soak)],
)
def test_long_and_scheduled_tasks_run_once(node, tmp_path, pool, timeout_s, outage_s, task_s):
    """They ran again after the visibility timeout, and after an outage beyond `retry_timeout`."""
    options = {"visibility_timeout": timeout_s}
    with Fleet(tmp_path, node.servers, **options) as fleet:
        impatient = {"broker_transport_options": options | {"retry_timeout": 2}}
        fleet.ready_worker(f"--pool={pool}", **impatient)
        fleet.send("work", "scheduled", countdown=task_s)
        fleet.send("block", "long")
        fleet.wait_for("start", "long")
        ends_at = time.perf_counter() + task_s
        fleet.ready_worker("--pool=solo", **impatient)  # it would get the redelivered tasks
        node.kill(1)
        time.sleep(outage_s)
        node.restart(1)
        time.sleep(max(3 * timeout_s, ends_at - time.perf_counter()))
        fleet.unblock("long")
        with node.redis(1) as store:
            wait_until_empty(store)
        assert fleet.starts() == {"long": 1, "scheduled": 1}


@pytest.mark.parametrize("start_method", [None, "spawn", *soak("fork")])
def test_task_that_retries_during_an_outage_is_kept(node, tmp_path, start_method):
    """Celery drops a task whose retry cannot be sent. A spawned child did not wait to send it."""
    with Fleet(tmp_path, node.servers) as fleet:
        fleet.ready_worker(
            "--concurrency=1",
            broker_transport_options={"retry_timeout": 0.2},
            task_publish_retry=False,
            start_method=start_method,
            worker_proc_alive_timeout=HANG_S,
            **({"result_backend": None} if start_method else {}),
        )
        if start_method:  # kombu itself would wait for the child's first connection
            fleet.send("delegate", "first", "send")
            fleet.wait_for("end", "first")
        fleet.send("block", "retried", 1)
        fleet.wait_for("start", "retried")
        node.kill(1)
        fleet.unblock("retried")
        time.sleep(3)  # the outage
        node.restart(1)
        fleet.wait_for("end", "retried")
        assert fleet.starts() == {"retried": 2} | ({"first": 1} if start_method else {})


@pytest.mark.parametrize("pool", ["prefork", "solo"])
def test_worker_without_a_cluster_can_fail_at_startup(node, tmp_path, pool):
    node.kill(1)
    with Fleet(tmp_path, node.servers, retry_timeout=0.2) as fleet:
        worker = fleet.start_worker(f"--pool={pool}", broker_connection_retry_on_startup=False)
        assert worker.wait(HANG_S) == 1


def test_chord_survives_a_killed_child_and_a_killed_worker(node, tmp_path):
    with Fleet(tmp_path, node.servers, visibility_timeout=3, global_keyprefix="shop:") as fleet:
        worker, signature = fleet.ready_worker(), fleet.app.signature
        header = [signature("block", ["a"]), signature("block", ["b"])]
        celery.chord(header, app=fleet.app)(signature("join"))
        fleet.wait_for("start", "a", "b")
        os.kill(fleet.events("start")["a"][0][0], signal.SIGKILL)
        eventually(lambda: fleet.starts()["a"] == 2, "another child runs the task")
        fleet.kill(worker)
        fleet.unblock("a")
        fleet.unblock("b")
        fleet.start_worker()
        fleet.wait_for("end", "a+b")
        assert fleet.starts() == {"a": 3, "b": 2}


@pytest.mark.parametrize("pool", ["gevent", *soak("solo", "prefork"), EVENTLET])
def test_cold_shutdown_returns_a_running_task(node, tmp_path, pool):
    """Celery acknowledged it: as a success in a greenlet, and as a failure in the solo pool."""
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        worker = fleet.ready_worker(f"--pool={pool}")
        fleet.send("work", "running", 1000)
        fleet.wait_for("start", "running")
        if pool != "solo":  # by now, the task is asleep, and the worker knows of its start
            assert fleet.app.control.ping(limit=1, timeout=HANG_S)
        worker.send_signal(signal.SIGQUIT)
        worker.wait(HANG_S)
        assert (store.llen("celery"), store.exists("unacked")) == (1, 0)


@pytest.mark.parametrize("pool", ["gevent", EVENTLET])
def test_greenlets_leave_no_connections_behind(node, tmp_path, pool):
    """Each task's backend kept its connections until a garbage collection, or forever."""
    with Fleet(tmp_path, node.servers) as fleet:
        worker = fleet.ready_worker(f"--pool={pool}", without_collector=True)
        count_files, numbers = psutil.Process(worker.pid).num_fds, itertools.count()

        def files_after_tasks():
            for how in ["send", "get", "group", "then"] * 6:
                fleet.send("delegate", number := next(numbers), how)
                fleet.wait_for("delegated", number)
            return count_files()

        # A pool grows whenever more tasks overlap than ever before. A leak would grow each time.
        limit = files_after_tasks() + 10
        eventually(lambda: count_files() >= files_after_tasks(), "the number of files levels off")
        eventually(lambda: count_files() <= limit, f"at most {limit} files are open")


@pytest.mark.parametrize("pool", [*soak("gevent", "threads", "solo"), EVENTLET])
def test_stopping_worker_starts_no_task(node, tmp_path, pool):
    """A task that was waiting for a free greenlet still started."""
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        fleet.send("work", "running", 5)
        fleet.send("work", "scheduled", countdown=0.1)
        fleet.send("work", "waiting")
        worker = fleet.ready_worker(f"--pool={pool}", "--concurrency=1")
        fleet.wait_for("start", "running")
        eventually(lambda: pool == "solo" or not store.exists("celery"), "all tasks are taken")
        worker.terminate()
        assert worker.wait(HANG_S) == 0
        assert fleet.starts() == {"running": 1}
        assert (store.llen("celery"), store.exists("unacked")) == (2, 0)


@pytest.mark.parametrize("pool", [*POOLS, EVENTLET])
def test_sigterm_returns_the_tasks_that_have_not_started(node, tmp_path, pool):
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        worker = fleet.ready_worker(f"--pool={pool}")
        fleet.send("work", "scheduled", countdown=1000)
        fleet.send("work", "running", 1)
        fleet.wait_for("start", "running")
        worker.terminate()
        assert worker.wait(HANG_S) == 0
        assert fleet.events("end").keys() == {"running"}
        assert (store.llen("celery"), store.exists("unacked", "unacked_index")) == (1, 0)


@pytest.mark.parametrize("pool", soak("gevent", "threads"))
def test_worker_that_stops_without_a_signal_starts_no_task(node, tmp_path, pool):
    """With any broker, this command does not stop an eventlet worker."""
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        worker = fleet.ready_worker(f"--pool={pool}", "--concurrency=1")
        fleet.send("work", "running", 8)
        fleet.wait_for("start", "running")
        fleet.send("work", "scheduled", countdown=-1)
        eventually(lambda: not store.exists("celery"), "all tasks are taken")
        assert fleet.app.control.ping(limit=1, timeout=HANG_S)  # by now, the timer has fired
        fleet.app.control.shutdown()
        assert worker.wait(HANG_S) == 0
        assert fleet.starts() == {"running": 1}
        assert (store.llen("celery"), store.exists("unacked")) == (1, 0)


@pytest.mark.parametrize("size", [0, 500_000])
def test_sigterm_settles_a_task_that_is_on_its_way_to_a_child(node, tmp_path, size):
    """Celery alone would run and also return a small task, and would hang on a large one."""
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        worker = fleet.ready_worker("--concurrency=1")
        fleet.send("work", "first")
        fleet.wait_for("end", "first")
        wait_until_empty(store)
        (child,) = psutil.Process(worker.pid).children()
        child.suspend()
        fleet.send("work", "received", headers={"padding": "x" * size})
        eventually(lambda: store.exists("unacked"), "the worker has taken the task")
        assert fleet.app.control.ping(limit=1, timeout=HANG_S)  # by now, the task is in the pipe
        worker.terminate()
        fleet.wait_for("closing", worker.pid)
        child.resume()
        assert worker.wait(HANG_S) == 0
        assert fleet.starts() == {"first": 1, "received": 1}
        assert not store.exists("celery", "unacked", "unacked_index")


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_sigterm_settles_the_tasks_that_end_during_an_outage(node, tmp_path, pool):
    """Celery alone would return finished tasks while another thread is settling them.

    Half of the tasks are rejected, because a rejection is sent at once, and blocks that thread.
    """
    names = list("abcdefgh")
    with Fleet(tmp_path, node.servers) as fleet:
        options = [f"--pool={pool}", f"--concurrency={len(names)}"]
        worker = fleet.ready_worker(*options, task_acks_on_failure_or_timeout=False)
        for name in names:
            fleet.send("block", name, 0, name in "aceg")
        fleet.wait_for("start", *names)
        worker.terminate()
        fleet.wait_for("draining", worker.pid)
        node.kill(1)
        for name in names:
            fleet.unblock(name)
        fleet.wait_for("end", *names)
        time.sleep(8)  # the outage
        node.restart(1)
        assert worker.wait(HANG_S) == 0
        with node.redis(1) as store:
            assert not store.exists("celery", "unacked", "unacked_index")


BROKEN_BACKEND = """
def fail(*_, **__):
    raise RuntimeError("the backend is broken")
type(app.backend).mark_as_failure = type(app.backend).mark_as_revoked = fail
"""
IMPORT = "import quorate.celery"  # a quiet worker imports its backend only for its first task
ONE_SLOT = ["--concurrency=1", "--prefetch-multiplier=1"]


@pytest.mark.parametrize("is_late", [True, *soak(False)])
@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent", *soak("spawn", "solo"), EVENTLET])
def test_task_is_settled_however_it_ends(node, tmp_path, pool, is_late):
    """A task kept its lease and its prefetch slot forever, or stopped one worker after another."""
    runs = {"memory": 1, "reject": 1, "accept": 1}
    if pool in ("prefork", "spawn"):
        runs["lost"] = 1 + is_late
    else:
        runs |= {"cancel": 1 + is_late, "exit": 1 + is_late}
    if pool == "threads":  # it stops the other pools
        runs["shutdown"] = 1 + is_late
    if pool in ("prefork", "spawn", "gevent"):
        runs["timeout"] = 1
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        fleet.send("work", "expired", expires=-1)
        fleet.send("end", "submit", countdown=0.1)
        for how in runs:
            fleet.send("end", how, time_limit=1 if how == "timeout" else None)
        fleet.ready_worker(
            *ONE_SLOT,
            f"--pool={pool.replace('spawn', 'prefork')}",
            start_method="spawn" if pool == "spawn" else None,
            worker_proc_alive_timeout=HANG_S,
            worker_lost_wait=0.1,
            task_acks_late=is_late,
            prelude=BROKEN_BACKEND,
        )
        wait_until_empty(store)
        fleet.send("work", "last")
        fleet.wait_for("end", "last", "submit")
        # On a busy machine, the time limit may pass before the task has recorded its start.
        assert {"timeout": 1} | fleet.starts() == {"timeout": 1, "submit": 1, "last": 1} | runs


@pytest.mark.parametrize("pool", [*soak(*POOLS), EVENTLET])
def test_tasks_are_settled_after_errors_in_timers_and_handlers(node, tmp_path, pool):
    """Without prefetching, a worker also stalls if Celery still counts a task as reserved."""
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        fleet.ready_worker(
            f"--pool={pool}",
            # Celery 5.6's gevent pool takes nothing with this setting.
            worker_disable_prefetch=pool != "gevent",
            prelude=BROKEN_BACKEND.replace("mark_as_failure", "unused"),
        )
        for number in range(3):
            fleet.send("work", number, countdown=1, expires=0.9)
            fleet.send("end", "failure")
        fleet.send("end", "submit")
        wait_until_empty(store)
        assert fleet.starts() == {"failure": 3, "submit": 1}


@pytest.mark.parametrize("broker", ["quorate.celery:Transport", *soak("redis")])
def test_task_that_is_always_aborted_pauses_between_its_runs(node, tmp_path, broker):
    with Fleet(tmp_path, node.servers) as fleet:
        fleet.ready_worker("--pool=threads", broker_transport=broker, prelude=IMPORT)
        fleet.send("block", "bystander")
        sent_at = time.perf_counter()
        fleet.send("end", "cancel", True)
        eventually(lambda: fleet.starts().get("cancel", 0) >= 3, "the third run")
        assert time.perf_counter() - sent_at >= 2
        assert fleet.starts()["bystander"] == 1


@pytest.mark.parametrize("pool", soak("prefork", "gevent"))
def test_timeout_returns_a_task_if_failures_are_not_acknowledged(node, tmp_path, pool):
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        fleet.ready_worker(*ONE_SLOT, f"--pool={pool}", task_acks_on_failure_or_timeout=False)
        fleet.send("end", "timeout", time_limit=2)
        fleet.send("end", "memory")
        wait_until_empty(store)
        assert fleet.starts() == {"timeout": 2, "memory": 1}


@pytest.mark.parametrize("pool", [*soak("prefork", "gevent"), EVENTLET])
def test_cancelled_task_is_left_to_its_closing_channel(node, tmp_path, pool):
    """With another broker, its delivery tag may belong to another worker's copy by now."""
    prelude = f"""{IMPORT}, celery.worker.control
@celery.worker.control.control_command()
def cancel(state):
    state.consumer.cancel_active_requests()
"""
    with Fleet(tmp_path, node.servers) as fleet:
        fleet.ready_worker(f"--pool={pool}", broker_transport="redis", prelude=prelude)
        fleet.send("work", "cancelled", 1000)
        fleet.wait_for("start", "cancelled")
        assert fleet.app.control.ping(limit=1, timeout=HANG_S)  # the worker knows of the start
        fleet.app.control.broadcast("cancel")
        fleet.send("work", "later", 8)
        fleet.wait_for("end", "later")
        assert fleet.starts() == {"cancelled": 1, "later": 1}


@pytest.mark.parametrize("pool", soak("threads", "gevent"))
def test_tasks_are_settled_if_celerys_own_backend_fails(node, start_cluster, tmp_path, pool):
    """A finished task kept its lease forever, and a greenlet's retry was dropped."""
    results = start_cluster(nodes=1)
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        fleet.ready_worker(
            f"--pool={pool}",
            result_backend=f"redis://{results.servers[0]}",
            result_backend_transport_options={"retry_policy": {"max_retries": 0}},
        )
        results.kill(1)
        fleet.app.send_task("work", ["finished"])
        fleet.wait_for("end", "finished")
        wait_until_empty(store)
        fleet.unblock("retried")
        fleet.app.send_task("block", ["retried", 1])
        eventually(lambda: fleet.starts().get("retried", 0) > 1, "the task runs again")


def test_full_cluster_keeps_retries_and_settles_failures(node, tmp_path):
    with Fleet(tmp_path, node.servers, global_keyprefix="p:") as fleet, node.redis(1) as store:
        fleet.unblock("retried")
        fleet.app.send_task("block", ["retried", 2])
        fleet.app.send_task("grow", ["grown"])
        fleet.app.send_task("work", ["expired"], expires=0.01)
        fleet.app.send_task("block", ["endless"], time_limit=1)
        store.set("ballast", bytes(2**21))
        store.config_set("maxmemory", 2**20)
        fleet.ready_worker(task_track_started=True)
        fleet.wait_for("end", "retried", "grown")
        eventually(lambda: not store.exists("p:celery", "p:unacked"), "no task is left")
        # On a busy machine, the time limit may pass before the task has recorded its start.
        assert {"endless": 1} | fleet.starts() == {"retried": 3, "endless": 1}


def test_mixed_fleet(node, tmp_path):
    """A stock worker sweeps at startup. It spares a renewed task, and recovers an abandoned one."""
    short = {"broker_transport_options": {"visibility_timeout": 8}}
    stock = {"broker_transport": "redis"}
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        ours = fleet.ready_worker("--pool=solo", **short)
        fleet.send("block", "long")
        fleet.wait_for("start", "long")
        time.sleep(11)  # the task outlasts the timeout
        idle = fleet.ready_worker(**stock, **short)
        fleet.send("work", "later")
        fleet.wait_for("end", "later")
        assert fleet.starts()["long"] == 1
        idle.terminate()
        idle.wait(HANG_S)

        fleet.kill(ours)
        eventually(lambda: store.zcount("unacked_index", 0, store.time()[0] - 8), "it has expired")
        heir = fleet.ready_worker(**stock, **short)
        eventually(lambda: fleet.starts()["long"] == 2, "the stock worker runs the task")

        # A stock worker does not renew, so a short timeout duplicates its task.
        fleet.ready_worker(**short)
        eventually(lambda: fleet.starts()["long"] == 3, "the task is redelivered")
        assert heir.poll() is None


@pytest.mark.parametrize("pool", soak("solo", "gevent"))
def test_cold_shutdown_does_not_requeue_a_started_task(node, tmp_path, pool):
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        worker = fleet.ready_worker(f"--pool={pool}", task_acks_late=False)
        fleet.send("work", "running", 1000)
        fleet.wait_for("start", "running")
        worker.send_signal(signal.SIGQUIT)
        worker.wait(HANG_S)
        assert not store.exists("celery")
        assert store.hlen("unacked") + store.llen("celery\x06\x16-lost") == 1


@pytest.mark.parametrize("pool", [*soak("gevent"), EVENTLET])
def test_busy_greenlet_delays_no_acknowledgement(node, tmp_path, pool):
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        fleet.send("work", "finished", 1)
        fleet.send("block", "busy")
        fleet.ready_worker(f"--pool={pool}", "--concurrency=1")
        fleet.wait_for("start", "busy")
        eventually(lambda: store.hlen("unacked") == 1, "the acknowledgement")


@pytest.mark.parametrize("pool", [*soak("gevent"), EVENTLET])
def test_terminated_greenlet_does_not_return_its_task(node, tmp_path, pool):
    with Fleet(tmp_path, node.servers) as fleet, node.redis(1) as store:
        fleet.ready_worker(f"--pool={pool}")
        fleet.send("work", "revoked", 1000, task_id="revoked")
        fleet.wait_for("start", "revoked")
        fleet.app.control.revoke("revoked", terminate=True)
        wait_until_empty(store)
        fleet.send("work", "later", 2)
        fleet.wait_for("end", "later")
        assert fleet.starts() == {"revoked": 1, "later": 1}
