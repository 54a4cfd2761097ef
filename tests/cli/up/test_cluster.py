"""The control of processes, with a program that only waits in place of each node."""

import psutil
import pytest
from tests.support.eventually import HANG_S

from quorate.cli.up.cluster import LocalCluster

pytestmark = pytest.mark.processes


@pytest.fixture
def cluster(tmp_path):
    with LocalCluster.create(tmp_path, program=("sh", "-c", "read line")) as cluster:
        cluster.start()
        yield cluster


async def test_paused_node_stands_still_until_it_is_resumed(cluster):
    cluster.pause(1)
    assert psutil.Process(cluster.pid(1)).status() == psutil.STATUS_STOPPED
    cluster.pause(1, 2)
    assert cluster.paused == [1, 2]
    assert not await cluster.wait_for_exit(1, 0)
    cluster.resume(*cluster.nodes)
    cluster.begin_stop(1)
    assert await cluster.wait_for_exit(1, HANG_S)
    assert cluster.take_exits() == [(1, "killed by SIGTERM")]


def test_pause_ends_with_the_process(cluster):
    cluster.pause(1)
    cluster.kill(1)
    cluster.resume(1)
    cluster.start()
    assert cluster.paused == []
