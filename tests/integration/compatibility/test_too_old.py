"""Nodes that are older than the previous release are rejected, and told the way forward."""

import pytest
import redis
from tests.integration.compatibility.released import RELEASES
from tests.support.eventually import eventually
from tests.support.steady import STEADY_QUORATE, steady

from quorate.wire.announcement import OLDEST_PEER_RELEASE

pytestmark = [pytest.mark.processes, pytest.mark.long]

OLD_RELEASE = [*RELEASES][-2]
OLD_COMMIT, _ = RELEASES[OLD_RELEASE]
TOO_OLD = f"runs release {OLD_RELEASE}, which is too old for release"
WAY_FORWARD = f"upgrade node by node to {OLDEST_PEER_RELEASE} first, or stop all nodes"


def test_old_nodes_are_rejected_until_all_are_stopped_and_upgraded(machines, python_of):
    machines.program = steady(python=python_of(OLD_COMMIT))
    nodes = machines.found(3)
    leader = machines.leader(nodes)
    check = ("upgrade", "--check", f"--servers={','.join(machines.servers)}")
    for options in ((), ("--node=2", "--wait=3600")):
        verdict = machines.quorate(*check, *options)
        assert verdict.returncode == 1
        assert f"node 1 {TOO_OLD}" in verdict.stderr
        assert WAY_FORWARD in verdict.stderr

    upgraded = next(node for node in nodes if node is not leader)
    upgraded.stop()
    upgraded.program = STEADY_QUORATE
    upgraded.start()
    reason = f"node {leader.node} {TOO_OLD}"
    eventually(lambda: reason in leader.log and reason in upgraded.log, "both log the reason")
    assert WAY_FORWARD in leader.log
    with redis.Redis(port=leader.port) as client:
        client.set("k", "written by the old majority")
    assert upgraded.status().leader is None

    for node in nodes:
        node.stop()
    for node in nodes:
        node.program = STEADY_QUORATE
        node.start()
    machines.wait_until_serving(nodes)
    with redis.Redis(port=upgraded.port) as client:
        assert client.get("k") == b"written by the old majority"
    assert machines.quorate(*check, "--wait=600").returncode == 0
