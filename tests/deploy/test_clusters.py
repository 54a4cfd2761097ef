"""Each way to deploy starts a secure cluster with a proxy, and replaces a lost node."""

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


def ask_proxy(proxy, *commands):
    """Sends commands to the default address without TLS; returns the first line of each reply."""
    script = 'exec 3<>/dev/tcp/127.0.0.1/6379; for line; do echo "$line" >&3; head -n 1 <&3; done'
    return proxy.host.run("bash", "-ec", script, "bash", *commands).stdout.splitlines()


def lose_and_replace_a_node(machines, nodes, proxy):
    first, second, third = machines
    proxy_process = proxy.start()
    login = f"AUTH {(first.host.directory / 'etc/quorate/admin-password').read_text().strip()}"
    first.quorate("put", "before", "1")
    wait_for_probes(*machines, proxy)
    refusal, *replies = ask_proxy(proxy, "INCR before", login, "INCR before")
    assert refusal.startswith("-NOAUTH")
    assert replies == ["+OK", ":2"]
    assert ask_proxy(proxy, login, "RPOP jobs") == ["+OK", "$-1"]
    assert list(proxy.host.directory.rglob("*.journal"))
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
    assert ask_proxy(proxy, login, "INCR before") == ["+OK", ":3"]

    proxy_process.terminate()
    assert proxy_process.wait(HANG_S) == 0
    for node in nodes[1:]:
        node.terminate()
    assert [node.wait(HANG_S) for node in nodes] == [0, 0, 0]
    for machine in machines:
        assert "TLS is enabled in `require` mode" in machine.host.log
        assert "--insecure" not in machine.host.log
        assert "has stopped" in machine.host.log.splitlines()[-1]
        assert not (machine.host.directory / "etc/quorate/ca.key").exists()
    assert all(second.run(*probe).returncode for probe in second.probes)


@pytest.mark.parametrize(
    ("deploy", "deploy_proxy"),
    [
        (deployments.systemd, deployments.systemd_proxy),
        (deployments.compose, deployments.compose_proxy),
    ],
)
def test_systemd_and_compose(new_network, deploy, deploy_proxy):
    machines = deploy(new_network(3).hosts)
    nodes = [machine.start() for machine in machines]
    lose_and_replace_a_node(machines, nodes, deploy_proxy(machines[0]))


def test_kubernetes(new_network):
    pods, publish_names = deployments.kubernetes(new_network(3).hosts)
    nodes = [pod.start() for pod in pods]
    for pod in pods:  # no name resolves yet, not even the pod's own
        *alive, ready = pod.probes
        eventually(lambda pod=pod: "serves clients" in pod.host.log, "the node starts")
        assert [pod.run(*probe).returncode for probe in (*alive, ready)] == [0, 0, 1]
    publish_names()
    proxy = deployments.kubernetes_proxy(pods[0])
    lose_and_replace_a_node(pods, nodes, proxy)
    for pod in (*pods, proxy):
        assert all(json.loads(line)["message"] for line in pod.host.log.splitlines())
