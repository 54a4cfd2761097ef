"""The proxy's rules for Dramatiq, with a real worker."""

import pytest

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_worker_whose_jobs_end_in_an_outage_waits(testbed):
    """After an error, Dramatiq would drop the retry, and never acknowledge the finished job."""
    application = testbed.start("dramatiq")
    application.start_worker()
    testbed.start_long_job()
    failing = testbed.start_long_job(fails_once=True)
    testbed.end_long_jobs_in_outage()

    def is_retried():
        has_run = failing <= application.jobs_with("ran")
        return has_run or testbed.store.hlen("dramatiq:default.DQ.msgs") == 1

    testbed.expect(is_retried, expected=True)
    testbed.expect(lambda: testbed.store.hlen("dramatiq:default.msgs"), 0)


def test_draining_proxy_hands_out_no_job(testbed):
    testbed.start("dramatiq").start_worker()
    testbed.wait_for("ran", testbed.enqueue_job())
    testbed.proxy.drain()
    testbed.enqueue_job()
    testbed.wait_for_requests(b"fetch", 6)  # the worker polls two queues
    testbed.check(testbed.store.llen("dramatiq:default"), 1)
