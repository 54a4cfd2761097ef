"""Each way to deploy starts a secure cluster, and replaces a lost node, by one command."""

import json
import shutil

import pytest
from tests.deploy import deployments
from tests.support.eventually import HANG_S, eventually

pytestmark = pytest.mark.machines


def wait_for_probes(*machines):
    for machine in machines:
        for probe in machine.probes:
            eventually(lambda m=machine, p=probe: m.run(*p).returncode == 0, f"{probe} succeeds")


def lose_and_replace_a_node(machines, nodes):
    first, second, third = machines
    first.quorate("put", "before", "1")
    wait_for_probes(*machines)
    nodes[1].kill()
    nodes[1].wait()
    shutil.rmtree(second.data_dir)
    third.quorate("put", "meanwhile", "2")

    nodes[1] = second.start()
    eventually(lambda: "node 2 is a voter" in second.host.log, "node 2 rejoins")
    wait_for_probes(second)
    nodes[0].terminate()
    assert nodes[0].wait(HANG_S) == 0
    second.quorate("put", "after", "3")  # there is no majority without the new node
    assert sorted(second.quorate("scan").split()) == ["after", "before", "meanwhile"]

    for node in nodes[1:]:
        node.terminate()
    assert [node.wait(HANG_S) for node in nodes] == [0, 0, 0]
    for machine in machines:
        assert "it uses TLS, in the mode `require`" in machine.host.log
        assert "--insecure" not in machine.host.log
        assert "has stopped" in machine.host.log.splitlines()[-1]
        assert not (machine.host.directory / "etc/quorate/ca.key").exists()
    assert all(second.run(*probe).returncode for probe in second.probes)


@pytest.mark.parametrize("deploy", [deployments.systemd, deployments.compose])
def test_systemd_and_compose(new_network, deploy):
    machines = deploy(new_network(3).hosts)
    lose_and_replace_a_node(machines, [machine.start() for machine in machines])


def test_kubernetes(new_network):
    pods, publish_names = deployments.kubernetes(new_network(3).hosts)
    nodes = [pod.start() for pod in pods]
    for pod in pods:  # no name resolves yet, not even the pod's own
        *alive, ready = pod.probes
        eventually(lambda pod=pod: "serves clients" in pod.host.log, "the node starts")
        assert [pod.run(*probe).returncode for probe in (*alive, ready)] == [0, 0, 1]
    publish_names()
    lose_and_replace_a_node(pods, nodes)
    for pod in pods:
        assert all(json.loads(line)["message"] for line in pod.host.log.splitlines())
