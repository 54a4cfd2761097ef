"""The chart at a real API server with its controllers, on loopback. Pods exist, but do not run."""

import json

import pytest
from tests.deploy.control_plane import PAGE, Terminal, control_plane, needs_kubernetes
from tests.deploy.deployments import printed_command, printed_commands

pytestmark = [pytest.mark.soak, pytest.mark.processes, needs_kubernetes]


@pytest.fixture
def terminal(tmp_path):
    terminal = Terminal(tmp_path)
    with control_plane(terminal):
        yield terminal


def test_life_of_a_release(terminal):
    upgrade = "helm upgrade --install jobs ./chart --reuse-values --set"
    terminal.run("kubectl apply --filename namespace.yaml")  # admits only restricted pods
    terminal.follow(terminal.run(f"{upgrade} networkPolicy.enabled=true,spread.zones=required"))
    terminal.await_pods(3)
    for node in (1, 2, 3):
        terminal.report(f"quorate-jobs-{node}", is_ready=True)
    assert "up to date" in terminal.run("STATEFULSET=quorate-jobs ./restart-pods")

    # While a node is down, no other stops. Without a kubelet, the script's check fails.
    before = terminal.identities()
    terminal.report("quorate-jobs-1", is_ready=False)
    terminal.run(f"{upgrade} image.tag=next,monitoring.dashboard=true")
    assert "host assigned" in terminal.refusal("STATEFULSET=quorate-jobs ./restart-pods")
    terminal.run("kubectl wait pdb/quorate-jobs --for 'jsonpath={.status.currentHealthy}=2'")
    eviction = {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": "quorate-jobs-3"},
    }
    path = "/api/v1/namespaces/quorate/pods/quorate-jobs-3/eviction"
    evict = f"echo '{json.dumps(eviction)}' | kubectl create --raw {path} --filename -"
    assert "disruption budget" in terminal.refusal(evict)

    assert "belong to the cluster my-cluster" in terminal.refusal(f"{upgrade} clusterId=other")
    assert "has no other" in terminal.refusal(f"{upgrade} password.key=other")
    terminal.run(terminal.refusal(f"{upgrade} storage.size=20Gi").split("`")[1])
    terminal.run(f"{upgrade} storage.size=20Gi")
    assert terminal.identities() == before

    kept = (
        r"kubectl get secret quorate-jobs-tls -o 'jsonpath={.data.admin-password}{.data.ca\.crt}'"
    )
    password_and_authority = terminal.run(kept)
    terminal.follow(terminal.refusal(f"{upgrade} replicas=5"))
    terminal.run(f"{upgrade} replicas=5")
    terminal.await_pods(5)
    assert terminal.run(kept) == password_and_authority
    assert "member remove 4" in terminal.refusal(f"{upgrade} 'replicas=3,removedNodes={{5}}'")
    terminal.run(f"{upgrade} 'replicas=3,removedNodes={{4,5}}'")
    assert "delete the claim" in terminal.refusal(f"{upgrade} 'replicas=4,removedNodes={{5}}'")

    terminal.run("helm uninstall jobs")
    assert "member remove 3" in terminal.refusal(f"{upgrade} replicas=1")
    terminal.run(f"{upgrade} replicas=3; helm uninstall jobs; kubectl delete pvc --all")
    assert "would begin again empty" in terminal.refusal(f"{upgrade} replicas=3")
    terminal.run(f"{upgrade} clusterId=restored,maintenance=true")
    terminal.await_pods(3)
    terminal.run(f"{upgrade} maintenance=false")


@pytest.mark.parametrize(
    ("storage", "stored"),
    [("{size: 1024Gi}", "1Ti"), ("{size: 2000M}", "2G"), ("{className: null}", "10Gi")],
)
def test_unchanged_storage_blocks_no_upgrade(terminal, storage, stored):
    # The chart compared the text of its values with the API server's form of them.
    upgrade = printed_command(PAGE, "helm upgrade")
    terminal.run(
        f"kubectl apply --filename namespace.yaml; echo 'storage: {storage}' > my-values.yaml"
    )
    terminal.run(f"{upgrade} --install")
    size = ".spec.volumeClaimTemplates[0].spec.resources.requests.storage"
    assert terminal.run(f"kubectl get statefulset quorate --output 'jsonpath={{{size}}}'") == stored
    terminal.await_pods(3)
    terminal.run(f"{upgrade} --set image.tag=next")
    terminal.run(f"{upgrade} --set storage.size={stored}")
    for change in ("size=1T", "className=fast"):
        assert "cannot change its storage" in terminal.refusal(f"{upgrade} --set storage.{change}")


def test_cluster_from_plain_manifests_is_adopted(terminal):
    terminal.run(printed_command(PAGE, "quorate cert cluster"))
    terminal.run(printed_command(PAGE, "kubectl apply"))
    terminal.await_pods(3)
    before = terminal.identities()
    _, adopt = printed_commands(PAGE, "helm install")
    assert "belong to the cluster" in terminal.refusal(f"{adopt} --set clusterId=other")
    assert "member remove 3" in terminal.refusal(f"{adopt} --set replicas=1")
    terminal.run(adopt)
    upgrade = printed_command(PAGE, "helm upgrade")
    terminal.run(f"{upgrade} --set image.tag=next,resources.limits.memory=2Gi,maintenance=true")
    spec = json.loads(terminal.run("kubectl get statefulset quorate --output json"))["spec"]
    (container,) = spec["template"]["spec"]["containers"]
    assert container["image"].endswith(":next")
    assert not container.keys() & {"args", "livenessProbe"}  # kubectl no longer holds them
    assert terminal.identities() == before
