"""The chart at a real API server with its controllers, on loopback. Pods exist, but do not run.

The programs come from conda-forge:

    micromamba create -p "$PWD/build/kubernetes" -c conda-forge \\
        kubernetes-server=1.34 kubernetes-client=1.34 etcd
"""

import contextlib
import json
import secrets
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from scripts.manifests import CHART, HELM, ROOT
from tests.deploy.deployments import printed_command, printed_commands
from tests.support.eventually import HANG_S, eventually

from quorate.runtime.net.local_ports import free_ports

PROGRAMS = ROOT / "build/kubernetes/bin"
PAGE = "operate/deploy/kubernetes.md"

pytestmark = [
    pytest.mark.soak,
    pytest.mark.processes,
    pytest.mark.skipif(not (HELM and PROGRAMS.exists()), reason="there is no helm or Kubernetes"),
]


class Terminal:
    """A shell in a copy of `deploy/kubernetes`, with a home of its own."""

    def __init__(self, home):
        folder = shutil.copytree(CHART.parent, home / "work", ignore=shutil.ignore_patterns("tls"))
        (folder / "my-values.yaml").write_text("{}")
        path = f"{PROGRAMS}:{Path(HELM).parent}:{Path(sys.executable).parent}:/usr/bin:/bin"
        self._options = {"cwd": folder, "env": {"HOME": str(home), "PATH": path}, "text": True}

    @contextlib.contextmanager
    def running(self, command):
        with subprocess.Popen(command.split(), **self._options) as process:
            try:
                yield
            finally:
                process.kill()

    def attempt(self, script):
        command = ["sh", "-ec", script]
        return subprocess.run(
            command, capture_output=True, check=False, timeout=HANG_S, **self._options
        )

    def run(self, script):
        done = self.attempt(script)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def refusal(self, script):
        done = self.attempt(script)
        assert done.returncode != 0, done.stdout
        return done.stderr

    def follow(self, advice):
        """Runs the commands for the secret that Helm has printed."""
        self.run(advice[advice.index("quorate cert cluster") :].partition("\n\n")[0])

    def identities(self):
        return self.run("kubectl get pods,pvc --output 'jsonpath={.items[*].metadata.uid}'")

    def await_pods(self, count):
        eventually(lambda: len(self.run("kubectl get pods -o name").split()) == count, "pods exist")

    def report(self, pod, *, is_ready):
        """Reports a pod's state, as its kubelet would."""
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        self.run(
            f"kubectl patch pod {pod} --subresource status -p '{json.dumps({'status': status})}'"
        )


@pytest.fixture
def terminal(tmp_path):
    terminal, token = Terminal(tmp_path), secrets.token_hex()
    port, *others = free_ports(3)
    store, peer = (f"http://127.0.0.1:{each}" for each in others)
    terminal.run(f"""
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -keyout api.key -out api.crt \
            -addext subjectAltName=IP:127.0.0.1
        echo {token},admin,admin,system:masters > tokens
        kubectl config set-cluster test --server https://127.0.0.1:{port} \
            --certificate-authority api.crt
        kubectl config set-credentials test --token {token}
        kubectl config set-context test --cluster test --user test --namespace quorate
        kubectl config use-context test
    """)
    etcd = f"""etcd --listen-client-urls {store} --advertise-client-urls {store}
        --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}
        --initial-cluster default={peer}"""
    server = f"""kube-apiserver --etcd-servers {store} --bind-address 127.0.0.1 --secure-port {port}
        --advertise-address 127.0.0.1 --endpoint-reconciler-type none --token-auth-file tokens
        --tls-cert-file api.crt --tls-private-key-file api.key --authorization-mode RBAC
        --service-account-key-file api.key --service-account-signing-key-file api.key
        --service-account-issuer test --service-cluster-ip-range 10.96.0.0/24"""
    controllers = f"""kube-controller-manager --kubeconfig {tmp_path}/.kube/config --secure-port 0
        --leader-elect=false
        --controllers statefulset,disruption,serviceaccount,garbagecollector,pvc-protection"""
    with terminal.running(etcd), terminal.running(server):
        eventually(
            lambda: terminal.attempt("kubectl get --raw /readyz").stdout == "ok", "it serves"
        )
        with terminal.running(controllers):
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
