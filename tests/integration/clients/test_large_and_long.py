"""Real clients with whole pipelines, large values, and commands that outlast their timeouts."""

import pytest
import redis
from tests.client.test_quorate_redis import done, make  # noqa: F401 - a fixture
from tests.integration.security.test_tls import found

from quorate import Clerk, ClerkSettings
from quorate.runtime.net.local_ports import LOOPBACK
from quorate.runtime.tls.certificate_authority import CertificateAuthority

pytestmark = [pytest.mark.processes, pytest.mark.long]

LONG_SCRIPT = "for i = 1, 1.2e7 do end return redis.call('INCR', KEYS[1])"


def test_a_whole_pipeline_over_tls_is_executed_once(machines, tmp_path):
    authority = CertificateAuthority.create(tmp_path / "certs")
    (node,) = found(machines, authority, 1, "--command-timeout-s=60")
    page = b"x" * 20_000
    with redis.Redis(
        LOOPBACK, node.port, ssl=True, ssl_ca_certs=authority.ca, socket_timeout=None
    ) as client:
        pipeline = client.pipeline(transaction=False).incr("runs")
        for _ in range(2000):
            pipeline.set("page", page).get("page")
        is_complete = pipeline.execute() == [1, *[True, page] * 2000]
        assert is_complete


@pytest.fixture
def patient_cluster(start_cluster):
    cluster = start_cluster(nodes=1)
    with cluster.redis(cluster.leader()) as client:
        client.config_set("max-work-ms", 60_000)
    return cluster


async def test_quorate_redis_waits_for_a_busy_node(patient_cluster, make):  # noqa: F811
    client = make(f"redis://{patient_cluster.servers[0]}", socket_timeout=0.2)
    assert await done(client.eval(LONG_SCRIPT, 1, "n")) == 1


def test_the_clerk_waits_for_a_busy_node(patient_cluster):
    settings = ClerkSettings(reply_timeout_us=300_000)
    with Clerk(patient_cluster.servers, settings=settings) as clerk:
        assert clerk.run_script(LONG_SCRIPT, ["n"]) == 1
