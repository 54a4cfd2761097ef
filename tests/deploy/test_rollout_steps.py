"""The decisions of `restart-pods` and the chart's hook, against a scripted API server."""

import http.server
import os
import runpy
import shutil
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.deploy.deployments import DEPLOY

SCRIPT = runpy.run_path(str(DEPLOY / "kubernetes/chart/files/rollout.py"))


def pod_spec(state):
    command = {"command": ["sleep", "infinity"]} if "asleep" in state else {}
    return {"spec": {"containers": [{"name": "quorate", **command}]}}


class DescribedPods:
    """Holds pods that are described in words, and records what is done to them."""

    namespace = "shop"

    def __init__(self, pods):
        self.pods = pods.split(", ")
        self.template = ""
        self.generation = 1
        self.restarts = 7
        self.check = lambda: 0
        self.actions = []
        self.step = SCRIPT["Rollout"](self, "quorate").step

    def run(self, command, pod):
        self.actions.append(f"check {command[command.index('--node') + 1]} in {pod[-1]}")
        return self.check()

    def request(self, method, path, _body=None):
        if "statefulsets" in path:
            return {
                "metadata": {"generation": self.generation},
                "spec": {"replicas": min(3, len(self.pods)), "template": pod_spec(self.template)},
                "status": {"observedGeneration": 1, "updateRevision": "new"},
            }
        node = int(path.removesuffix("/eviction")[-1])
        if method != "GET":
            self.actions.append(f"{'delete' if method == 'DELETE' else 'evict'} {node}")
        revision, _, state = self.pods[node - 1].partition(" ")
        labels = {"controller-revision-hash": revision}
        stopping = {"deletionTimestamp": "now"} if state == "stopping" else {}
        started = {"started": state != "crashing", "restartCount": self.restarts}
        return pod_spec(state) | {
            "metadata": {"uid": node, "resourceVersion": "1", "labels": labels, **stopping},
            "status": {
                "phase": "Pending" if state == "pending" else "Running",
                "conditions": [{"type": "Ready", "status": str(state in {"", "stopping"})}],
                "containerStatuses": [] if state == "pending" else [{"name": "quorate", **started}],
            },
        }


@pytest.mark.parametrize(
    ("pods", "actions"),
    [
        ("old", "check 1 in 1, evict 1"),
        ("new, old, old, old stopping, old stopping", "check 2 in 1, evict 2"),
        ("old, old, old unready", "check 3 in 1, evict 3"),
        ("old unready, old, old", "check 1 in 2, evict 1"),
        ("old, old, new unready", ""),
        ("new, new, new unready", ""),
        ("old, old crashing, new crashing", ""),
        ("old, old pending, old", "delete 2"),
        ("old crashing, old crashing, old crashing", "delete 1"),
        ("new unready, old crashing, old crashing", "delete 2"),
        ("new unready, old asleep, old asleep", "delete 2"),
    ],
)
def test_next_step(pods, actions):
    cluster = DescribedPods(pods)
    assert cluster.step() is not None
    assert ", ".join(cluster.actions) == actions


def test_finishes_only_when_the_change_is_processed_and_no_pod_is_stopping():
    cluster = DescribedPods("new, new, new")
    assert cluster.step() is None
    cluster.generation += 1
    for each in (cluster, DescribedPods("new, new stopping, new")):
        with pytest.raises(SCRIPT["RequestError"]):
            each.step()


def test_failed_check_evicts_nothing():
    cluster = DescribedPods("old, old, old")
    cluster.check = lambda: 1
    with pytest.raises(SystemExit, match="1"):
        cluster.step()
    assert cluster.actions == ["check 1 in 1"]


def test_pod_that_was_replaced_during_the_check_stays():
    cluster = DescribedPods("old, new, new")
    cluster.check = cluster.pods.reverse
    cluster.step()
    assert cluster.actions == ["check 1 in 1"]


def test_only_crashes_during_the_rollout_fail_it():
    cluster = DescribedPods("new crashing, old, old")
    cluster.step()
    cluster.restarts += SCRIPT["MAX_CRASHES"]
    with pytest.raises(SystemExit, match="quorate-1 keeps crashing"):
        cluster.step()


def test_maintenance_is_never_rolled_out():
    cluster = DescribedPods("old, old, old")
    cluster.template = "asleep"
    with pytest.raises(SystemExit, match="maintenance"):
        cluster.step()


class EmptyAnswer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"{}")


@pytest.mark.long
@pytest.mark.parametrize(
    ("trusted", "address", "error"),
    [
        ("root", "127.0.0.1", None),
        ("intermediate", "127.0.0.1", None),
        ("other", "127.0.0.1", "unable to get local issuer"),
        ("root", "127.0.0.2", "IP address mismatch"),
    ],
)
def test_hook_trusts_what_kubectl_trusts(tmp_path, monkeypatch, trusted, address, error):
    # Python 3.13 rejected these authorities, because they state no key usage.
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    for name, options in {
        "other": "",
        "root": "",
        "intermediate": "-CA root -CAkey root.key",
        "api": f"-CA intermediate -CAkey intermediate.key -addext subjectAltName=IP:{address}",
    }.items():
        command = f"{request} -subj /CN={name} -keyout {name}.key -out {name} {options}"
        subprocess.run(command.split(), cwd=tmp_path, check=True)
    chain = tmp_path / "chain"
    chain.write_text((tmp_path / "api").read_text() + (tmp_path / "intermediate").read_text())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(chain, tmp_path / "api.key")
    shutil.copy(tmp_path / trusted, tmp_path / "ca.crt")
    (tmp_path / "token").write_text("token")
    account = SCRIPT["ServiceAccount"]("shop")
    account.FILES = tmp_path

    with http.server.HTTPServer(("127.0.0.1", 0), EmptyAnswer) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(server.server_port))
        with ThreadPoolExecutor() as threads:
            answer = threads.submit(account.request, "GET", "/")
            server.handle_request()
    if error:
        with pytest.raises(SCRIPT["RequestError"], match=error):
            answer.result()
    else:
        assert answer.result() == {}


@pytest.mark.long
@pytest.mark.parametrize("command", [["./restart-pods"], ["sh", "restart-pods"]])
def test_restart_pods_works_when_copied_alone(command, tmp_path, monkeypatch):
    shutil.copy(DEPLOY / "kubernetes/restart-pods", tmp_path, follow_symlinks=False)
    (tmp_path / "kubectl").write_text('#!/bin/sh\necho "cannot $*" >&2; exit 1\n')
    (tmp_path / "kubectl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("NAMESPACE", "shop")
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr == "cannot get --raw /apis/apps/v1/namespaces/shop/statefulsets/quorate\n"
