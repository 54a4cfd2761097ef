"""The proxy's rules for Sidekiq and GitLab's reliable fetcher, with real workers."""

import json
import re
import signal
import time

import pytest
from benchmarks.harness.jobs.programs import SIDEKIQ_MISSING, has_sidekiq
from tests.proxy.libraries.testbed import GATE
from tests.support.eventually import HANG_S, eventually
from tests.support.soak import first_in_ci

pytestmark = [pytest.mark.processes, pytest.mark.long]

each_version = pytest.mark.parametrize("version", first_in_ci("sidekiq-8", "sidekiq-7", "sidekiq"))

JOB = b'"jid"'
ONE_ATTEMPT_S, BOTH_ATTEMPTS_S = 4, 8
"""Outages that outlast one or two of the proxy's timeouts. Sidekiq writes a failed job twice."""
IDLE_S = 31
"""redis-client sends a `PING` before it uses a connection that was idle for 30 s."""
LATE_RETRY = "Run.sidekiq_retry_in { 3600 }"
OPTIONS = '(Sidekiq::VERSION < "7" ? Sidekiq.options : Sidekiq.default_configuration)'
NO_RETRY = f"{OPTIONS}[:max_retries] = 0"
QUICK_POLLS = f"{OPTIONS}[:poll_interval_average] = 0.2"
LONG_TIMEOUT = """
Sidekiq.redis = { url: Sidekiq.redis(&:id), network_timeout: 65 }
"""
FETCHER = """
require "sidekiq-reliable-fetch"
Sidekiq.configure_server { |config| Sidekiq::ReliableFetch.setup_reliable_fetch!(config) }
"""


def start_worker(application, *options, settings=""):
    code = f'require "{application.library.application[-1]}"\n{settings}'
    (application.directory / "settings.rb").write_text(code)
    application.start_worker("--require=./settings.rb", "--concurrency=1", *options)


def wait_for_log(application, pattern):
    eventually(lambda: re.search(pattern, application.log("worker-0")), f"it logs {pattern}")


def count_after_failure(testbed, key):
    """Returns the size of a sorted set once the worker and the proxy are done with a failed job."""
    testbed.wait_for("ran", testbed.enqueue_job())
    testbed.stop_proxy()
    return testbed.store.zcard(key)


# ---------------------------------------------------------------------- unfinished jobs


@pytest.mark.parametrize("version", ["sidekiq-8", "sidekiq-7"])
def test_job_is_not_sent_to_a_fetch_that_has_timed_out(testbed, version):
    """The connection stays open while Sidekiq pauses, so the proxy sent a job that nobody read."""
    application = testbed.start(version)
    testbed.enqueue_job()
    testbed.link.cut_before_reply(JOB)
    start_worker(application)
    wait_for_log(application, "retrieve_work|Error fetching job")
    (worker,) = application.workers
    worker.send_signal(signal.SIGSTOP)  # extends the pause until the proxy has settled the fetch
    testbed.pass_outage(0)
    eventually(lambda: JOB in testbed.link.replies, "the proxy gets the lost reply")
    testbed.wait_until_serving()  # by then, it has handled that reply
    worker.send_signal(signal.SIGCONT)
    testbed.expect_each_job_to_run_once()


@each_version
@pytest.mark.parametrize("key", ["retry", "dead"])
def test_job_that_fails_in_an_outage_is_stored_once(testbed, version, key):
    settings, options = LATE_RETRY if key == "retry" else NO_RETRY, []
    if (version, key) == ("sidekiq", "dead"):  # it reads the set's size first, so it has to wait
        settings, options = settings + LONG_TIMEOUT, ["--timeout=60"]
    start_worker(testbed.start(version, *options), settings=settings)
    testbed.start_long_job(fails_once=True)
    testbed.end_long_jobs_in_outage(BOTH_ATTEMPTS_S)
    testbed.check(count_after_failure(testbed, key), 1)


def test_long_job_that_fails_in_an_outage_is_stored_once(testbed):
    """The `PING` on the idle connection got an error, so Sidekiq 8 never wrote the job back."""
    start_worker(testbed.start("sidekiq-8"), settings=LATE_RETRY)
    testbed.start_long_job(fails_once=True)
    time.sleep(IDLE_S)
    testbed.end_long_jobs_in_outage(BOTH_ATTEMPTS_S)
    testbed.check(count_after_failure(testbed, "retry"), 1)


@each_version
def test_worker_that_stops_in_an_outage_returns_its_job(testbed, version):
    application = testbed.start(version)
    start_worker(application, "--timeout=1")
    testbed.start_long_job()
    (worker,) = application.workers
    worker.send_signal(signal.SIGTSTP)  # its scheduler would crash in an outage right after a start
    wait_for_log(application, "Scheduler exiting")
    testbed.link.cut()
    worker.terminate()
    wait_for_log(application, "Failed to requeue")
    testbed.link.restore()
    worker.wait(HANG_S)
    testbed.stop_proxy()
    testbed.check(testbed.store.llen("queue:default"), 1)


# ---------------------------------------------------------------------- scheduled jobs


def schedule_job(testbed, version):
    """Returns a function that makes the job due."""
    start_worker(testbed.start(version), settings=QUICK_POLLS)
    testbed.enqueue_job(delay_s=3600)
    (job,) = testbed.store.zrange("schedule", 0, -1)
    return lambda: testbed.store.zadd("schedule", {job: 1})


@each_version
def test_due_job_is_queued_if_an_outage_follows_its_pop(testbed, version):
    make_due = schedule_job(testbed, version)
    testbed.link.cut_after_reply(JOB)
    make_due()
    testbed.pass_outage(ONE_ATTEMPT_S)
    testbed.expect_each_job_to_run_once()


@each_version
def test_due_job_is_put_back_if_its_pop_is_not_answered(testbed, version):
    make_due = schedule_job(testbed, version)
    testbed.link.cut_before_reply(JOB)
    make_due()
    testbed.pass_outage(ONE_ATTEMPT_S)
    testbed.expect_each_job_to_run_once()


@each_version
def test_draining_proxy_hands_out_no_due_job(testbed, version):
    make_due = schedule_job(testbed, version)
    testbed.proxy.drain()
    make_due()
    testbed.wait_for_requests(b"schedule", 3)
    testbed.check(testbed.store.zcard("schedule"), 1)


# ---------------------------------------------------------------------- the reliable fetcher


def enqueue_for_fetcher(testbed, **fields):
    """Enqueues a job before any worker starts, because an idle fetcher polls only every 5 s."""
    if not has_sidekiq():
        pytest.skip(SIDEKIQ_MISSING)
    testbed.start("sidekiq")
    return testbed.enqueue_job(**fields)


def test_fetcher_acknowledges_a_job_that_ends_in_an_outage(testbed):
    jobs = enqueue_for_fetcher(testbed, gate=GATE)
    start_worker(testbed.application, settings=FETCHER)
    testbed.wait_for("started", jobs)
    testbed.end_long_jobs_in_outage(ONE_ATTEMPT_S)
    testbed.expect(lambda: testbed.store.keys("*queue:default*"), [])


def leave_job_of_dead_worker(testbed, interruptions):
    enqueue_for_fetcher(testbed)
    job = json.loads(testbed.store.rpop("queue:default")) | {"interrupted_count": interruptions}
    testbed.store.lpush("working:queue:default:dead-host:1:abc", json.dumps(job))


def test_fetcher_requeues_a_dead_workers_job_if_an_outage_follows_its_pop(testbed):
    leave_job_of_dead_worker(testbed, interruptions=0)
    testbed.link.cut_after_reply(JOB)
    start_worker(testbed.application, settings=FETCHER)
    testbed.pass_outage(ONE_ATTEMPT_S)
    testbed.expect(lambda: testbed.application.jobs_with("ran"), {0})


def test_fetcher_sets_a_job_aside_if_an_outage_interrupts_that_write(testbed):
    """The fetcher reads the set's size first. An outage before that read still loses the job."""
    leave_job_of_dead_worker(testbed, interruptions=2)
    testbed.link.cut_before_request(JOB)
    start_worker(testbed.application, settings=FETCHER)
    testbed.pass_outage(ONE_ATTEMPT_S)
    testbed.expect(lambda: testbed.store.zcard("interrupted"), 1)
