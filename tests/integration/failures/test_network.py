"""A long failure of the network, in a network name space of its own."""

import asyncio
import subprocess
import sys
import time
from pathlib import Path

import pytest

from quorate.cli.up.cluster import LocalCluster
from quorate.client.clerk.blocking import Clerk

pytestmark = pytest.mark.processes

WITHOUT_NETWORK_S = 40


def set_network(state):
    subprocess.run(["ip", "link", "set", "lo", state], check=True)


def measure_recovery(directory):
    """Prints how many seconds after the end of the failure a write is served."""
    set_network("up")
    with LocalCluster.create(directory / "cluster", nodes=3) as cluster:
        cluster.start()
        asyncio.run(cluster.wait_until_serving())
        with Clerk(cluster.servers) as clerk:
            assert clerk.append("k", "x") == 1
        set_network("down")
        time.sleep(WITHOUT_NETWORK_S)
        set_network("up")
        began = time.perf_counter()
        with Clerk(cluster.servers) as clerk:
            assert clerk.append("k", "x", timeout=60) == 2
        print(time.perf_counter() - began)


@pytest.mark.soak
def test_recovery_after_a_long_outage(tmp_path):
    """TCP itself retries less and less often: after 40 s, the next attempt may be 15 s away."""
    attempt = subprocess.run(["unshare", "-n", "ip", "link"], capture_output=True, check=False)
    if attempt.returncode != 0:
        pytest.skip("no name space for a network can be made here")
    command = ["unshare", "-n", sys.executable, "-m", "tests.integration.failures.test_network"]
    ended = subprocess.run(
        [*command, str(tmp_path)], capture_output=True, text=True, timeout=200, check=False
    )
    assert ended.returncode == 0, ended.stderr
    assert float(ended.stdout.split()[-1]) < 5


if __name__ == "__main__":
    measure_recovery(Path(sys.argv[1]))
