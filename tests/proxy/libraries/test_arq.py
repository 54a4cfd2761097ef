"""The proxy's rule for arq, with a real worker."""

import pytest
from tests.support.soak import first_in_ci

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.mark.parametrize("version", first_in_ci("arq-redis-5", "arq"))
def test_draining_proxy_hands_out_no_job(testbed, version):
    application = testbed.start(version)
    application.start_worker()
    earlier = testbed.wait_for("ran", testbed.enqueue_job())
    testbed.proxy.drain()
    testbed.enqueue_job()
    testbed.wait_for_requests(b"ZRANGEBYSCORE", 4)
    testbed.check(application.jobs_with("started"), earlier)
