#!/usr/bin/env python3
"""Replaces outdated pods one at a time, each only when the cluster can spare it.

This is both `restart-pods` and the chart's hook. It keeps no state, so if it is interrupted, run it
again. NAMESPACE and STATEFULSET select the cluster. It needs only Python's standard library, and is
part of the chart, so that it works with the image of any release.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import signal
import ssl
import subprocess
import sys
import time
from http import HTTPStatus
from pathlib import Path
from typing import Any, NamedTuple

MAX_CRASHES = 3
"""The rollout fails once it has seen a new pod restart this many times."""


class RequestError(Exception):
    """A request has failed, but may succeed later."""


class Kubectl:
    """Access from an operator's machine, which usually cannot connect to the nodes."""

    def __init__(self, namespace: str) -> None:
        self.namespace = namespace

    def request(self, method: str, path: str, body: object = None) -> Any:
        verb = {"GET": "get", "POST": "create", "DELETE": "delete"}[method]
        command = ["kubectl", verb, "--raw", path, *(["--filename", "-"] if body else [])]
        done = subprocess.run(
            command, input=json.dumps(body), capture_output=True, text=True, check=False
        )
        if "(Forbidden)" in done.stderr:
            sys.exit(done.stderr.strip())
        if done.returncode:
            raise RequestError(done.stderr.strip())
        return json.loads(done.stdout)

    def run(self, command: list[str], pod: str) -> int:
        prefix = ["kubectl", "--namespace", self.namespace, "exec", pod, "--container", "quorate"]
        return subprocess.call([*prefix, "--", *command])


class ServiceAccount:
    """Access from the hook's pod, which has no kubectl and may not run commands in other pods."""

    FILES = Path("/var/run/secrets/kubernetes.io/serviceaccount")

    def __init__(self, namespace: str) -> None:
        self.namespace = namespace

    def request(self, method: str, path: str, body: object = None) -> Any:
        # Accepts the authorities that kubectl accepts. Since Python 3.13, the default context
        # rejects those without key usage or key identifiers, which many clusters have.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # ca.crt need not be a root
        context.load_verify_locations(self.FILES / "ca.crt")
        connection = http.client.HTTPSConnection(
            os.environ["KUBERNETES_SERVICE_HOST"],
            int(os.environ["KUBERNETES_SERVICE_PORT"]),
            context=context,
            timeout=30,
        )
        token = (self.FILES / "token").read_text().strip()  # the kubelet renews it
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        try:
            with contextlib.closing(connection):
                connection.request(method, path, json.dumps(body) if body else None, headers)
                response = connection.getresponse()
                answer = json.load(response)
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise RequestError(f"the API server does not answer: {error}") from error
        if response.status >= HTTPStatus.MULTIPLE_CHOICES:
            raise RequestError(answer.get("message", response.reason))
        return answer

    def run(self, command: list[str], _pod: str) -> int:
        return subprocess.call(command)


class Pod(NamedTuple):
    name: str
    path: str
    uid: str
    version: str
    is_new: bool
    is_ready: bool
    is_down: bool
    """It runs no node: it is pending, crashes at startup, or is in maintenance."""
    restarts: int


def node_container(containers: list[Any]) -> Any:
    return next((each for each in containers if each["name"] == "quorate"), {})


def is_in_maintenance(pod: Any) -> bool:
    return bool(node_container(pod["spec"]["containers"]).get("command") == ["sleep", "infinity"])


def read_pod(api: Kubectl | ServiceAccount, name: str, revision: str) -> Pod:
    path = f"/api/v1/namespaces/{api.namespace}/pods/{name}"
    pod = api.request("GET", path)
    metadata, status = pod["metadata"], pod["status"]
    if "deletionTimestamp" in metadata:
        raise RequestError(f"pod/{name} is stopping")
    conditions = {each["type"]: each["status"] for each in status.get("conditions", [])}
    container = node_container(status.get("containerStatuses", []))
    is_ready = conditions.get("Ready") == "True"
    has_started = status["phase"] != "Pending" and container.get("started", True)
    return Pod(
        name,
        path,
        metadata["uid"],
        metadata["resourceVersion"],
        is_new=metadata["labels"]["controller-revision-hash"] == revision,
        is_ready=is_ready,
        is_down=not is_ready and (not has_started or is_in_maintenance(pod)),
        restarts=container.get("restartCount", 0),
    )


def next_pod(pods: list[Pod]) -> Pod | None:
    """Returns the old pod to replace or the new pod to wait for; None if the rollout is done.

    The worst pod comes first, and a new pod before an equally bad old one. So a bad change stops at
    its first pod, but a new pod that lacks a majority does not block the repair of the others.
    """
    unfinished = [pod for pod in pods if not (pod.is_new and pod.is_ready)]
    return max(unfinished, key=lambda p: (p.is_down, not p.is_ready, p.is_new), default=None)


class Rollout:
    def __init__(self, api: Kubectl | ServiceAccount, name: str) -> None:
        self._api = api
        self._name = name
        self._first_restarts: dict[str, int] = {}

    def read_stateful_set(self) -> Any:
        path = f"/apis/apps/v1/namespaces/{self._api.namespace}/statefulsets/{self._name}"
        return self._api.request("GET", path)

    def _read_pods(self) -> list[Pod]:
        """Reads the pods that should exist, and so ignores those that a scale-down is stopping."""
        found = self.read_stateful_set()
        spec, status = found["spec"], found["status"]
        if is_in_maintenance(spec["template"]):
            sys.exit("in maintenance, new pods run no node: delete those that you want to work in")
        if status.get("observedGeneration") != found["metadata"]["generation"]:
            raise RequestError("Kubernetes has not processed the change yet")
        names = (f"{self._name}-{index + 1}" for index in range(spec["replicas"]))
        return [read_pod(self._api, name, status["updateRevision"]) for name in names]

    def step(self) -> str | None:
        """Takes the next step, and describes it; returns None if nothing is left to do."""
        pods = self._read_pods()
        pod = next_pod(pods)
        if pod is None:
            return None
        if pod.is_new:
            if pod.restarts - self._first_restarts.setdefault(pod.uid, pod.restarts) >= MAX_CRASHES:
                sys.exit(f"the new pod/{pod.name} keeps crashing: read its log, and fix the cause")
            return f"waiting for the new pod/{pod.name}; if it does not get ready, read its log"
        if pod.is_down:
            # If several pods are down, both the check and the disruption budget would refuse.
            unchanged = {"preconditions": {"resourceVersion": pod.version}}
            self._api.request("DELETE", pod.path, unchanged)
            return f"replacing pod/{pod.name}, which runs no node"
        node = pod.name.rpartition("-")[2]
        check = ["quorate", "upgrade", "--check", "--node", node, "--wait", "600"]
        if status := self._api.run(check, max(pods, key=lambda each: each.is_ready).name):
            sys.exit(status)
        if next_pod(self._read_pods()) != pod:
            return "the pods have changed during the check"
        # The disruption budget rejects the eviction if a machine was drained after the check.
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod.name},
            "deleteOptions": {"preconditions": {"uid": pod.uid}},
        }
        self._api.request("POST", f"{pod.path}/eviction", eviction)
        return f"replacing pod/{pod.name}"

    def finish(self) -> None:
        reported = None
        while True:
            try:
                progress = self.step()
            except RequestError as error:
                progress = f"waiting: {error}"
            if progress is None:
                return
            if progress != reported:
                print(progress, flush=True)
                reported = progress
            time.sleep(2)


def main() -> None:
    namespace, name = (os.environ.get(each) or "quorate" for each in ("NAMESPACE", "STATEFULSET"))
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    if sys.argv[1:2] == ["--hook"]:
        timeout_s = int(sys.argv[2])
        too_late = f"not finished after {timeout_s} s, the limit in rollout.timeoutSeconds"
        signal.signal(signal.SIGALRM, lambda *_: sys.exit(too_late))
        signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))  # process 1 would ignore it
        signal.alarm(timeout_s)
        rollout = Rollout(ServiceAccount(namespace), name)
    else:
        rollout = Rollout(Kubectl(namespace), name)
        try:
            rollout.read_stateful_set()  # waiting would not correct a wrong name
        except (RequestError, OSError) as error:
            sys.exit(str(error))
    rollout.finish()
    print("all pods are up to date and ready")


if __name__ == "__main__":
    main()
