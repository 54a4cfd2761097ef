"""`DEBUG SLEEP` blocks a real node that was started with `--enable-debug-command`."""

import pytest

from quorate.runtime.clock import monotonic_us

pytestmark = pytest.mark.processes


def test_reply_comes_after_the_sleep(start_cluster):
    cluster = start_cluster(nodes=1, serve_options=["--enable-debug-command"])
    with cluster.redis(cluster.leader()) as client:
        begun = monotonic_us()
        assert client.execute_command("DEBUG", "SLEEP", "0.2")
        assert monotonic_us() - begun >= 200_000
        assert client.set("k", "v")
