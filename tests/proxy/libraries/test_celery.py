"""The proxy's rules for Celery, with real workers and producers."""

import json
import time

import pytest
from benchmarks.harness.jobs.programs import INSTALLED
from celery import Celery
from tests.proxy.libraries.testbed import GATE
from tests.support.eventually import eventually

pytestmark = [pytest.mark.processes, pytest.mark.long]

MESSAGE = b'"delivery_tag"'
ALL_RESENDS_S = 20
"""Celery tries to send a task four times, and each attempt would get an error after 4.5 s."""
SEND_CHORD = f"""
import celery
from benchmarks.harness.jobs.defaults.celery_application import app, run

def task(number):
    return run.si(dict(number=number, work_s=0, fails_once=False, gate={GATE!r}))

app.conf.result_backend = app.conf.broker_url
celery.chord([task(101), task(102)])(task(103))
"""
SEND_CHAINS = f"{SEND_CHORD}(task(104) | task(105) | task(106)).delay()"


def start_worker(application, *options, **settings):
    lines = (f"{name} = {value!r}\n" for name, value in settings.items())
    (application.directory / "settings.py").write_text("".join(lines))
    application.environment["CELERY_CONFIG_MODULE"] = "settings"
    application.start_worker("--concurrency=1", *options)


def statuses(store):
    return [json.loads(store.get(key))["status"] for key in store.keys("celery-task-meta-*")]


def test_worker_that_has_just_popped_a_task_waits(testbed):
    """The worker has the only copy of the task, and would exit at an error."""
    start_worker(testbed.start("celery"))
    testbed.wait_for("ran", testbed.enqueue_job())
    testbed.link.cut_after_reply(b'"task": "run"')
    testbed.application.workload.send_job()
    testbed.pass_outage()
    testbed.expect(lambda: testbed.application.jobs_with("ran"), {0, 1})
    testbed.expect_each_job_to_run_once()


def test_task_that_retries_while_no_node_is_reachable_is_not_dropped(testbed):
    """The pool process has to connect first, which begins with a `PING`."""
    start_worker(testbed.start("celery"))
    testbed.start_long_job(fails_once=True)
    testbed.end_long_jobs_in_outage(ALL_RESENDS_S)
    testbed.expect_each_job_to_run_once()


def test_task_that_retries_without_a_majority_is_not_dropped(testbed):
    """The remaining node answers the `PING`, but not the declaration of the queue."""
    start_worker(testbed.start("celery", nodes=2))
    testbed.start_long_job(fails_once=True)
    testbed.cluster.kill(2)
    testbed.application.open_gate(GATE)
    time.sleep(ALL_RESENDS_S)
    testbed.cluster.restart(2)
    testbed.expect_each_job_to_run_once()


def test_retry_that_is_in_flight_when_an_outage_starts_is_not_dropped(testbed):
    start_worker(testbed.start("celery"))
    testbed.link.cut_before_request(b'"retries": 1')
    testbed.enqueue_job(fails_once=True)
    testbed.pass_outage()
    testbed.expect_each_job_to_run_once()


def test_task_that_is_resent_after_an_unknown_outcome_is_stored_once(testbed):
    application = testbed.start("celery")
    testbed.link.cut_after_executing(MESSAGE)
    application.workload.send_job()
    testbed.pass_outage()
    eventually(lambda: application.jobs_with("accepted", "rejected"), "the call returns")
    testbed.check(testbed.store.llen("celery"), 1)


def test_worker_keeps_its_tasks_when_the_node_of_its_subscriptions_fails(testbed):
    """After a disconnect, the worker would give up the tasks that it has not acknowledged."""
    application = testbed.start("celery")
    start_worker(application, task_acks_late=True)
    testbed.start_long_job()
    testbed.enqueue_job()
    eventually(lambda: testbed.store.hlen("unacked") == 2, "the second task is prefetched")
    testbed.link.cut()
    for _ in range(33):  # more than a node keeps, so the subscriptions cannot resume
        testbed.store.publish("other", bytes(2**20))
    testbed.link.restore()
    with Celery(broker=testbed.node_url, set_as_current=False) as app:
        eventually(lambda: app.control.ping(timeout=0.5, limit=1), "the worker hears broadcasts")
    application.open_gate(GATE)
    testbed.expect_each_job_to_run_once()
    testbed.expect(lambda: testbed.store.hlen("unacked"), 0)


def test_tasks_and_a_chord_that_finish_in_an_outage_succeed(testbed):
    """The `GET` before a result's `SET` got an error, so Celery stored the task as a failure."""
    application = testbed.start("celery")
    start_worker(application, "--concurrency=3", result_backend=f"redis://{testbed.proxy.address}")
    application.spawn("chord", INSTALLED / "bin/python", "-c", SEND_CHORD)
    testbed.wait_for("started", {101, 102} | testbed.start_long_job())
    testbed.end_long_jobs_in_outage()
    testbed.expect(lambda: statuses(testbed.store), ["SUCCESS"] * 4)
    testbed.expect_each_job_to_run_once()


def test_chord_and_chains_finish_in_a_full_cluster(testbed):
    """The worker got `OOM` for the next task and for each result, and dropped them."""
    application = testbed.start("celery")
    start_worker(application, "--concurrency=3", result_backend=f"redis://{testbed.proxy.address}")
    application.spawn("chains", INSTALLED / "bin/python", "-c", SEND_CHAINS)
    testbed.wait_for("started", {101, 102, 104})
    testbed.store.set("large", bytes(8_000_000))
    testbed.store.config_set("maxmemory", 8_000_000)
    application.open_gate(GATE)
    testbed.expect(lambda: statuses(testbed.store), ["SUCCESS"] * 6)
    testbed.wait_for("rejected", application.workload.send_job())


def test_result_is_retried_if_the_worker_uses_another_broker(testbed):
    """The proxy cannot know this worker's tasks, and Celery retries only after a disconnect."""
    application = testbed.start("celery")
    application.environment["CELERY_BROKER_URL"] = testbed.node_url
    start_worker(
        application,
        "--max-tasks-per-child=1",  # so that each result needs a new connection
        result_backend=f"redis://{testbed.proxy.address}",
        result_backend_always_retry=True,
    )
    testbed.enqueue_job()
    testbed.start_long_job()
    testbed.end_long_jobs_in_outage()
    testbed.expect(lambda: statuses(testbed.store), ["SUCCESS"] * 2)


def test_gevent_worker_with_a_large_pool_acknowledges_all_tasks(testbed):
    """Each waiting acknowledgement holds a connection, and kombu allows only ten by default."""
    application, greenlets = testbed.start("celery"), 50
    start_worker(
        application,
        "--pool=gevent",
        f"--concurrency={greenlets}",
        task_acks_late=True,
        broker_transport_options={"max_connections": greenlets + 10},  # as in the guide
    )
    jobs = application.workload.send(2 * greenlets, is_mixed=False, gate=GATE)
    testbed.wait_for("accepted", jobs)
    eventually(lambda: len(application.jobs_with("started")) == greenlets, "the worker is busy")
    testbed.end_long_jobs_in_outage()
    testbed.expect_each_job_to_run_once()
    testbed.expect(lambda: testbed.store.hlen("unacked"), 0)
