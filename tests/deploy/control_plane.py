"""A real Kubernetes API server with its controllers, and an operator's terminal.

`.ci/install-kubernetes` installs the programs.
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
from tests.support.eventually import HANG_S, eventually

from quorate.runtime.net.local_ports import free_ports

PROGRAMS = ROOT / "build/kubernetes/bin"
PAGE = "operate/deploy/kubernetes.md"
_CONTROLLERS = (
    "statefulset,job,disruption,endpointslice,serviceaccount,root-ca-cert-publisher,"
    "garbagecollector,pvc-protection,deployment,replicaset"
)
_NODE_PODS = "pods --selector statefulset.kubernetes.io/pod-name"

needs_kubernetes = pytest.mark.skipif(
    not (HELM and PROGRAMS.exists()), reason="there is no helm or Kubernetes"
)


class Terminal:
    """A shell in a copy of `deploy/kubernetes`, with a home of its own."""

    def __init__(self, home, popen=subprocess.Popen, timeout_s=HANG_S):
        self.home, self.directory = home, home / "work"
        self._popen, self._timeout_s = popen, timeout_s
        shutil.copytree(CHART.parent, self.directory, ignore=shutil.ignore_patterns("tls"))
        (self.directory / "my-values.yaml").write_text("{}")
        programs = f"{home}/bin:{PROGRAMS}:{Path(HELM).parent}:{Path(sys.executable).parent}"
        self._environment = {
            "HOME": str(home),
            "PATH": f"{programs}:/usr/bin:/bin:/usr/sbin:/sbin",
            "PYTHONPATH": f"{ROOT}/src:{ROOT}",
        }

    @contextlib.contextmanager
    def _started(self, *command, **pipes):
        command = ["env", "--chdir", self.directory, *command]
        with self._popen(command, env=self._environment, text=True, **pipes) as process:
            try:
                yield process
            finally:
                process.kill()

    @contextlib.contextmanager
    def running(self, command, log="control-plane.log"):
        with (
            (self.directory / log).open("a") as file,
            self._started(*command.split(), stdout=file, stderr=file),
        ):
            yield

    def attempt(self, script):
        pipe = subprocess.PIPE
        with self._started("sh", "-ec", script, stdout=pipe, stderr=pipe) as process:
            output = process.communicate(timeout=self._timeout_s)
        return subprocess.CompletedProcess(script, process.returncode, *output)

    def run(self, script):
        done = self.attempt(script)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def refusal(self, script):
        done = self.attempt(script)
        assert done.returncode != 0, done.stdout
        return done.stderr

    def follow(self, advice):
        """Runs the commands for the secret that Helm has printed."""
        self.run(advice[advice.index("quorate cert cluster") :].partition("\n\n")[0])

    def identities(self):
        uids = "--output 'jsonpath={.items[*].metadata.uid}'"
        return self.run(f"kubectl get {_NODE_PODS} {uids}; kubectl get pvc {uids}")

    def await_pods(self, count):
        command = f"kubectl get {_NODE_PODS} --output name"
        eventually(lambda: len(self.run(command).split()) == count, "the nodes' pods exist")

    def report(self, pod, *, is_ready):
        """Reports a pod's state, as its kubelet would."""
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        self.run(
            f"kubectl patch pod {pod} --subresource status -p '{json.dumps({'status': status})}'"
        )


@contextlib.contextmanager
def control_plane(terminal, address="127.0.0.1"):
    """Runs the control plane, and yields the API server's port and the administrator's token."""
    token = secrets.token_hex()
    port, *others = free_ports(3)
    store, peer = (f"http://127.0.0.1:{each}" for each in others)
    host, services = (f"[{address}]", "fd96::/120") if ":" in address else (address, "10.96.0.0/24")
    terminal.run(f"""
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -keyout api.key -out api.crt \
            -addext subjectAltName=IP:{address}
        echo {token},admin,admin,system:masters > tokens
        kubectl config set-cluster test --server https://{host}:{port} \
            --certificate-authority api.crt
        kubectl config set-credentials test --token {token}
        kubectl config set-context test --cluster test --user test --namespace quorate
        kubectl config use-context test
    """)
    etcd = f"""etcd --listen-client-urls {store} --advertise-client-urls {store}
        --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}
        --initial-cluster default={peer}"""
    server = f"""kube-apiserver --etcd-servers {store} --bind-address {address} --secure-port {port}
        --advertise-address {address} --endpoint-reconciler-type none --token-auth-file tokens
        --tls-cert-file api.crt --tls-private-key-file api.key --authorization-mode RBAC
        --service-account-key-file api.key --service-account-signing-key-file api.key
        --service-account-issuer test --service-cluster-ip-range {services}
        --disable-admission-plugins TaintNodesByCondition"""
    controllers = f"""kube-controller-manager --kubeconfig {terminal.home}/.kube/config
        --secure-port 0 --leader-elect=false --root-ca-file api.crt --controllers {_CONTROLLERS}"""
    with terminal.running(etcd), terminal.running(server):
        eventually(
            lambda: terminal.attempt("kubectl get --raw /readyz").stdout == "ok", "it serves"
        )
        with terminal.running(controllers):
            yield port, token
