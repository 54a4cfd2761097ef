"""The proxy's rule for RQ, with a real worker."""

import pytest

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_worker_whose_job_ends_in_an_outage_waits(testbed):
    """After an error, RQ would record the job as failed, or exit."""
    application = testbed.start("rq")
    application.start_worker()
    testbed.start_long_job()
    testbed.end_long_jobs_in_outage()
    testbed.expect_each_job_to_run_once()
    testbed.expect(lambda: testbed.store.zcard("rq:finished:default"), 2)
