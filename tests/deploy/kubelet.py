"""A stand-in for the kubelets and DNS caches of all machines. It runs as a program.

A pod has one container, which runs as process 1 in its own namespaces, with a read-only root and a
new address on the bridge `switch`. Its image is the directory `images/TAG`, which contains a
release's `src` and `deploy`. Volume claims are directories, which any machine can mount.

Each machine caches the pods' DNS names, including negative answers, for the number of seconds in
its annotation `dns-cache`. In place of kube-proxy, a service with a cluster IP resolves to its
ready pods, without a cache. Resource limits, file ownership, seccomp profiles and network policies
have no effect.
"""

import base64
import contextlib
import http.client
import http.server
import json
import os
import re
import shlex
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
from ipaddress import ip_address
from pathlib import Path

import urllib3
from tests.support.name_server import reply_to

_POLL_S = 0.5
_BACKOFF_S = 5
_WATCHED = {
    "nodes": "/api/v1/nodes",
    "secrets": "/api/v1/secrets?fieldSelector=type=Opaque",
    "configmaps": "/api/v1/configmaps",
    "claims": "/api/v1/persistentvolumeclaims",
    "slices": "/apis/discovery.k8s.io/v1/endpointslices",
    "pods": "/api/v1/pods",
}
_SYSTEM = ("/usr", "/bin", "/sbin", "/lib", "/lib64", "/dev", sys.base_prefix)


class MissingError(Exception):
    """An object that the pod needs does not exist yet."""


class Kubelet:
    """Polls the API server, and starts a thread for each pod that is bound to a machine."""

    def __init__(self, address, port, token):
        self.address, self.port = ip_address(address), port
        self._api = urllib3.HTTPSConnectionPool(address, int(port), ca_certs="api.crt", maxsize=8)
        self._token = token
        self._objects = {}
        self._pods = {}

    def call(self, method, path, body=None):
        kind = "strategic-merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": f"application/{kind}"}
        reply = self._api.request(method, path, body=body and json.dumps(body), headers=headers)
        assert reply.status in (200, 201, 404, 409), reply.data  # a pod can vanish at any time
        return json.loads(reply.data)

    def find(self, kind, **metadata):
        for each in self._objects[kind]:
            if metadata.items() <= each["metadata"].items():
                return each
        raise MissingError(kind, metadata)

    def run(self):
        for serve in (self._serve_dns, serve_logs):
            threading.Thread(target=serve).start()
        while True:
            self._objects = {k: self.call("GET", path)["items"] for k, path in _WATCHED.items()}
            for each in self._objects["pods"]:
                uid = each["metadata"]["uid"]
                if uid not in self._pods and "nodeName" in each["spec"]:
                    pod = Pod(self, each, len(self._pods) + 1)
                    self._pods = self._pods | {uid: pod}
                    threading.Thread(target=pod.run).start()
            time.sleep(_POLL_S)

    def _names(self, *, is_headless):
        names = {}
        for each in self._objects["slices"]:
            metadata = each["metadata"]
            if ("service.kubernetes.io/headless" in metadata["labels"]) != is_headless:
                continue
            service = f"{metadata['labels']['kubernetes.io/service-name']}.{metadata['namespace']}"
            for endpoint in each["endpoints"] or ():
                if endpoint["conditions"]["ready"]:
                    for name in (service, f"{endpoint.get('hostname')}.{service}"):
                        names.setdefault(name, []).extend(endpoint["addresses"])
        return {f"{name}.svc.cluster.local": " ".join(found) for name, found in names.items()}

    def _serve_dns(self):
        family = socket.AF_INET if self.address.version == 4 else socket.AF_INET6
        server, cache = socket.socket(family, socket.SOCK_DGRAM), {}
        server.bind((str(self.address), 53))
        while True:
            question, client = server.recvfrom(512)
            (machine,) = (pod.machine for pod in self._pods.values() if pod.address == client[0])
            cache_s = int(self.find("nodes", name=machine)["metadata"]["annotations"]["dns-cache"])
            key = machine, question[12:]
            if key not in cache or time.perf_counter() > cache[key][0] + cache_s:
                cache[key] = time.perf_counter(), self._names(is_headless=True)
            names = cache[key][1] | self._names(is_headless=False)
            server.sendto(reply_to(question, names)[1], client)


class Pod:
    """One pod, from its binding to its deletion. `pods/NAME` links to the latest of that name."""

    def __init__(self, kubelet, pod, number):
        self._kubelet, self._number = kubelet, number
        self._metadata, self._spec = pod["metadata"], pod["spec"]
        (self._container,) = self._spec["containers"] + self._spec.get("initContainers", [])
        self._name, self._namespace = self._metadata["name"], self._metadata["namespace"]
        self._path = f"/api/v1/namespaces/{self._namespace}/pods/{self._name}"
        self._directory = Path(f"pods/{number:02}-{self._name}").absolute()
        self._image = Path("images", self._container["image"].rpartition(":")[2]).absolute()
        self._token = self._status = None
        self._files = {}
        self._restarts = 0
        self.machine = self._spec["nodeName"]
        self.address = str(kubelet.address + number)

    def run(self):
        self._directory.mkdir(parents=True)
        relink(Path("pods", self._name), self._directory)
        code = 137
        with self._network() as network:
            while not self._is_deleted():
                try:
                    script = self._script()
                except MissingError:
                    time.sleep(_POLL_S)
                    continue
                code = self._run_container(network, script)
                policy = self._spec["restartPolicy"]
                if self._is_deleted() or policy == "Never" or (policy, code) == ("OnFailure", 0):
                    break
                self._report("Running", {"waiting": {"reason": "CrashLoopBackOff"}})
                self._await_deletion(_BACKOFF_S)
                self._restarts += 1
        self._report("Failed" if code else "Succeeded", {"terminated": {"exitCode": code}})
        self._await_deletion(float("inf"))
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self._metadata["uid"]}}
        self._kubelet.call("DELETE", self._path, options)

    def _is_deleted(self):
        try:
            pod = self._kubelet.find("pods", uid=self._metadata["uid"])
        except MissingError:
            return True
        return "deletionTimestamp" in pod["metadata"]

    def _await_deletion(self, timeout_s):
        deadline = time.perf_counter() + timeout_s
        while not self._is_deleted() and time.perf_counter() < deadline:
            time.sleep(_POLL_S)

    def _report(self, phase, state, *, has_started=False, is_ready=False):
        container = {key: self._container[key] for key in ("name", "image")}
        container |= {"state": state, "restartCount": self._restarts}
        container |= {"started": has_started, "ready": is_ready}
        status = {
            "phase": phase,
            "podIP": self.address,
            "podIPs": [{"ip": self.address}],
            "conditions": [{"type": "Ready", "status": str(is_ready)}],
            "containerStatuses": [container],
        }
        if status != self._status:
            self._status = status
            print(time.strftime("%X"), self._directory.name, self.machine, state, f"{is_ready=}")
            patch = {"metadata": {"uid": self._metadata["uid"]}, "status": status}
            self._kubelet.call("PATCH", f"{self._path}/status", patch)

    # ----------------------------------------------------------------- the process

    @contextlib.contextmanager
    def _network(self):
        """Yields the id of a process that holds the pod's network namespace."""
        link = f"pod{self._number}"
        prefix = "64 nodad" if ":" in self.address else "24"
        script = f"""
            ip link add eth0 type veth peer name {link} netns {os.getpid()}
            ip address add {self.address}/{prefix} dev eth0
            ip link set lo up; ip link set eth0 up; echo; exec cat
        """
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen(["unshare", "--net", "sh", "-ec", script], **pipes) as holder:
            assert holder.stdout.readline()
            subprocess.check_call(["ip", "link", "set", link, "master", "switch", "up"])
            yield holder.pid
            subprocess.check_call(["ip", "link", "delete", link])

    def _run_container(self, network, script):
        """Returns the exit status."""
        enter = f"nsenter --net --target {network} unshare --mount --uts --pid --kill-child sh -ec"
        with (self._directory / "log").open("ab") as log:
            process = subprocess.Popen(
                [*enter.split(), script], cwd=self._directory, stdout=subprocess.PIPE, stderr=log
            )
        with process:
            pid = int(process.stdout.readline())
            self._watch(process)
            grace_s = self._spec["terminationGracePeriodSeconds"]
            hook = self._container.get("lifecycle", {}).get("preStop")
            hook_s = hook["sleep"]["seconds"] if hook else 0
            for wait_s, number in ((hook_s, signal.SIGTERM), (grace_s - hook_s, signal.SIGKILL)):
                try:
                    process.wait(wait_s)
                except subprocess.TimeoutExpired:
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, number)
        return process.returncode

    def _watch(self, process):
        """Runs the probes until the container exits or has to stop."""
        startup, liveness, readiness = (
            Probe(self.address, self._directory / "exec", self._container, kind)
            for kind in ("startup", "liveness", "readiness")
        )
        while process.poll() is None and not self._is_deleted():
            for probe in (liveness, readiness) if startup.verdict else (startup,):
                probe.run_if_due()
            if False in (startup.verdict, liveness.verdict):
                return
            has_started = bool(startup.verdict)
            is_ready = has_started and bool(readiness.verdict)
            self._report("Running", {"running": {}}, has_started=has_started, is_ready=is_ready)
            with contextlib.suppress(MissingError):
                self._volumes()
            time.sleep(_POLL_S)

    def _instruction(self, name):
        text = (self._image / "deploy/Dockerfile").read_text().replace("\\\n", "")
        return re.findall(rf"^{name} (.*)$", text, re.MULTILINE)[-1]

    def _field(self, source):
        path = source["fieldRef"]["fieldPath"]
        value = {"metadata": self._metadata, "spec": self._spec, "status": {"podIP": self.address}}
        for key in re.findall(r"'.*'|\w+", path):
            value = value[key.strip("'")]
        return value

    def _environment(self):
        variables = {
            "PATH": "/image/bin:/image/venv/bin:/usr/bin:/bin",
            "PYTHONPATH": "/image/src",
            "HOME": self._instruction("WORKDIR"),
            "KUBERNETES_SERVICE_HOST": str(self._kubelet.address),
            "KUBERNETES_SERVICE_PORT": self._kubelet.port,
        } | dict(word.split("=", 1) for word in shlex.split(self._instruction("ENV")))
        for each in self._container.get("env", ()):
            source, value = each.get("valueFrom"), each.get("value", "")
            variables[each["name"]] = self._field(source) if source else expand(value, variables)
        return variables

    def _script(self):
        """Writes the container's files, and returns a script that prints its pid and runs it."""
        if not self._image.exists():
            self._report("Pending", {"waiting": {"reason": "ImagePullBackOff"}})
            raise MissingError(self._image)
        container, volumes, variables = self._container, self._volumes(), self._environment()
        words = container.get("command") or json.loads(self._instruction("ENTRYPOINT"))
        command = shlex.join(expand(word, variables) for word in words + container.get("args", []))
        env = shlex.join(["env", "-i", *(f"{name}={value}" for name, value in variables.items())])
        security = self._spec["securityContext"] | container.get("securityContext", {})
        user = security.get("runAsUser") or self._instruction("USER").partition(":")[0]
        for name, text in {
            "exec": 'exec nsenter --target "$(cat "${0%/*}/pid")" --preserve-credentials '
            f'--user --mount --net --uts --pid --wd {env} "$@"',
            "root/image/bin/quorate": '#!/bin/sh\nexec python -P -m quorate.cli "$@"',
            "root/etc/hosts": f"127.0.0.1 localhost\n::1 localhost\n{self._hosts_line()}",
            "root/etc/resolv.conf": f"nameserver {self._kubelet.address}\noptions ndots:5\n"
            f"search {self._namespace}.svc.cluster.local svc.cluster.local cluster.local",
        }.items():
            file = self._directory / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text + "\n")
            file.chmod(0o755)
        mounts = {path: (path, "rbind") for path in _SYSTEM if Path(path).exists()}
        mounts["/image/venv"] = sys.prefix, "bind"
        mounts["/image/src"] = self._image / "src", "bind"
        for each in container.get("volumeMounts", ()):
            options = "bind,ro" if each.get("readOnly") else "bind"
            mounts[each["mountPath"]] = volumes[each["name"]], options
        mounting = "\n".join(
            f"mount --mkdir -o {options} '{source}' '.{target}'"
            for target, (source, options) in mounts.items()
        )
        return f"""
            read pid _ < /proc/self/stat; echo $pid | tee pid; hostname {self._name}
            mount --bind root root; cd root; mkdir -p proc tmp old; mount -t proc proc proc
            {mounting}
            pivot_root . old; umount -n --lazy /old; mount -n -o remount,bind,ro /
            cd {self._instruction("WORKDIR")}
            exec unshare --map-user={user} --map-group={user} {env} {command} >&2
        """

    def _hosts_line(self):
        subdomain = self._spec.get("subdomain")
        full = f"{self._name}.{subdomain}.{self._namespace}.svc.cluster.local" if subdomain else ""
        return f"{self.address} {full} {self._name}"

    # ----------------------------------------------------------------- the volumes

    def _find(self, kind, name):
        return self._kubelet.find(kind, namespace=self._namespace, name=name)

    def _volumes(self):
        """Brings the volumes up to date, and returns their directories by name."""
        directories = {}
        for volume in self._spec.get("volumes", ()):
            directory = self._directory / "volumes" / volume["name"]
            if claim := volume.get("persistentVolumeClaim"):
                uid = self._find("claims", claim["claimName"])["metadata"]["uid"]
                directory = Path("claims", uid).absolute()
                (directory / "lost+found").mkdir(parents=True, exist_ok=True)
            elif "emptyDir" in volume:
                directory.mkdir(parents=True, exist_ok=True)
            elif (files := self._content(volume)) != self._files.get(directory):
                self._files[directory] = files
                (source,) = (value for key, value in volume.items() if key != "name")
                publish(directory, files, source["defaultMode"])
            directories[volume["name"]] = directory
        return directories

    def _content(self, volume):
        match volume:
            case {"projected": {"sources": sources}}:
                return {name: text for s in sources for name, text in self._content(s).items()}
            case {"downwardAPI": {"items": items}}:
                return {item["path"]: self._field(item) for item in items}
            case {"serviceAccountToken": {"path": path}}:
                self._token = self._token or self._request_token()
                return {path: self._token}
            case {"secret": source}:
                data = self._find("secrets", source.get("secretName") or source["name"])["data"]
                files = {name: base64.b64decode(value).decode() for name, value in data.items()}
            case _:
                source = volume["configMap"]
                files = self._find("configmaps", source["name"])["data"]
        items = source.get("items")
        if items and source.get("optional"):
            items = [item for item in items if item["key"] in files]
        return files if items is None else {item["path"]: files[item["key"]] for item in items}

    def _request_token(self):
        account = self._spec["serviceAccountName"]
        path = f"/api/v1/namespaces/{self._namespace}/serviceaccounts/{account}/token"
        pod = {"apiVersion": "v1", "kind": "Pod", "name": self._name}
        reply = self._kubelet.call("POST", path, {"spec": {"boundObjectRef": pod}})
        if reply["kind"] != "TokenRequest":
            raise MissingError(account)
        return reply["status"]["token"]


class Probe:
    """A probe. Its verdict is None at first, and always true if the container has none."""

    def __init__(self, address, exec_script, container, kind):
        self._exec_script = exec_script
        self._address, self._spec = address, container.get(f"{kind}Probe")
        self._ports = {each["name"]: each["containerPort"] for each in container.get("ports", ())}
        self._due_at = self._failures = 0
        self.verdict = None if self._spec else True

    def run_if_due(self):
        if self._spec and time.perf_counter() >= self._due_at:
            self._due_at = time.perf_counter() + self._spec["periodSeconds"]
            self._failures = 0 if self._passes() else self._failures + 1
            if self._failures in (0, self._spec["failureThreshold"]):
                self.verdict = not self._failures

    def _passes(self):
        if action := self._spec.get("exec"):
            command = ["sh", self._exec_script, *action["command"]]
            return subprocess.run(command, capture_output=True, check=False).returncode == 0
        request, timeout_s = self._spec["httpGet"], self._spec["timeoutSeconds"]
        link = http.client.HTTPConnection(self._address, self._ports[request["port"]], timeout_s)
        with contextlib.closing(link), contextlib.suppress(OSError):
            link.request("GET", request["path"])
            return link.getresponse().status == 200
        return False


class Logs(http.server.BaseHTTPRequestHandler):
    """Answers the API server's requests for /containerLogs/NAMESPACE/POD/CONTAINER."""

    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(Path("pods", self.path.split("/")[3], "log").read_bytes())


def serve_logs():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("api.crt", "api.key")
    server = http.server.HTTPServer(("127.0.0.1", 10250), Logs)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()


def expand(text, variables):
    return re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), text)


def publish(directory, files, mode):
    """Replaces all files of a volume at once, behind the link `..data`, as the kubelet does."""
    version = directory / f"..{time.time_ns()}"
    version.mkdir(parents=True)
    for name, text in files.items():
        (version / name).write_text(text)
        (version / name).chmod(mode)
    relink(directory / "..data", version.name)
    for name in files:
        relink(directory / name, f"..data/{name}")


def relink(link, target):
    new = link.with_name(f"..new-{link.name}")
    new.symlink_to(target)
    new.replace(link)


def crash(error):
    threading.__excepthook__(error)
    os._exit(1)


if __name__ == "__main__":
    threading.excepthook = crash
    Kubelet(*sys.argv[1:]).run()
