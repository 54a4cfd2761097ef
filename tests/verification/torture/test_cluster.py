"""Faults of the nodes of a cluster, and the recovery from them."""

import os
import signal
import subprocess
import sys

import pytest
from tests.support.eventually import HANG_S

from quorate.raft.configuration import NodeId
from quorate.verification.torture.cluster import ClusterUnderTest, ProcessUsage
from quorate.verification.torture.faulty_disk import DiskFaults, ReportedSpace
from quorate.verification.torture.server import PROGRAM

ONE, TWO = map(NodeId, (1, 2))


@pytest.fixture
async def cluster(tmp_path):
    """Three nodes that serve."""
    cluster = ClusterUnderTest(tmp_path, nodes=3, program=PROGRAM)
    with cluster:
        await cluster.found()
        try:
            yield cluster
        finally:
            await cluster.proxies.close()


@pytest.mark.processes
@pytest.mark.long
async def test_node_without_data_rejoins(cluster):
    before = await cluster.status(TWO)
    cluster.delete_data(TWO)
    assert cluster.nodes_without_data == [TWO]
    await cluster.recover_node(TWO)
    after = await cluster.status(TWO)
    assert after.data_id != before.data_id
    assert all(member.votes for member in after.members)
    assert cluster.nodes_without_data == []
    assert cluster.errors == []


@pytest.mark.long
@pytest.mark.processes
async def test_node_ends_until_its_disk_is_repaired(cluster):
    for faults in (DiskFaults(syncs_fail=True), DiskFaults(free_space=ReportedSpace.NONE)):
        leader = (await cluster.leader()).id
        cluster.set_disk_faults(leader, faults)
        cluster.kill(leader)
        cluster.start_if_down(leader)  # writes to its disk when it starts
        assert await cluster.wait_for_exit(leader, HANG_S)
        await cluster.repair_disk(leader)
        await cluster.repair_all()
    assert cluster.errors == []


@pytest.mark.long
@pytest.mark.processes
async def test_unexpected_exit_is_recorded(cluster):
    await cluster.stop_node(TWO)
    assert cluster.errors == []
    os.kill(cluster.pid(ONE), signal.SIGTERM)
    assert await cluster.wait_for_exit(ONE, HANG_S)
    (error,) = cluster.errors
    assert error.startswith("node 1 has ended: exit status 0")


def test_process_usage():
    program = [sys.executable, "-c", "print(flush=True); input()"]
    with subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        usage = ProcessUsage.read(ONE, process.pid)
        process.communicate(b"\n")
    if usage is None:
        pytest.skip("this system has no /proc")
    assert usage.is_within_limits
    assert usage.memory_bytes > 2**20
    assert usage.open_files >= 3
