"""The chart with real nodes, behind a real API server, controllers and scheduler.

`kubelet.py` runs the pods. Meanwhile an application increments a counter through the proxy, without
retries, so each lost or duplicated write shows in the replies.
"""

import contextlib
import itertools
import json
import re
import time

import pytest
import yaml
from scripts.manifests import CHART, ROOT
from tests.deploy.control_plane import PAGE, PROGRAMS, Terminal, control_plane, needs_kubernetes
from tests.deploy.deployments import manifest, printed_command, printed_commands
from tests.integration.compatibility.released import PREVIOUS
from tests.support.eventually import eventually

pytestmark = [
    pytest.mark.soak,
    pytest.mark.machines,
    pytest.mark.serial,  # a stall of three seconds would give the application an error
    pytest.mark.timeout(3600),
    needs_kubernetes,
]

OLD, NEW = "0.8.0", yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]
MACHINES = [f"machine-{number}" for number in range(1, 6)]
ROLLOUT_S = 1000
"""Longer than the hook's own deadline."""
KUBECTL = f"""#!/bin/bash
# Runs `kubectl exec` without the kubelet's streaming protocol.
[[ " $* " =~ \\ exec\\ (-i\\ )?([^ ]+) ]] || exec {PROGRAMS}/kubectl "$@"
while [ "$1" != -- ]; do shift; done
exec sh pods/${{BASH_REMATCH[2]}}/exec "${{@:2}}"
"""
APPLICATION = r"""
import socket, sys, time
link = socket.create_connection(("127.0.0.1", 6379))
replies = link.makefile()
link.sendall(f"AUTH {sys.argv[1]}\r\n".encode())
assert (reply := replies.readline()) == "+OK\n", reply
while True:
    began = time.monotonic()
    link.sendall(b"INCR counter\r\n")
    reply = replies.readline().strip()
    print(f"{time.monotonic() - began:.1f} {reply}", flush=True)
    time.sleep(0.05)
"""


class KubernetesTerminal(Terminal):
    """The terminal of a cluster with five machines, and one more for the application."""

    def __init__(self, home, switch, stack):
        super().__init__(home, lambda words, **options: switch.start(*words, **options), ROLLOUT_S)
        self._stack = stack
        self._values = {}
        self._checked = 0

    def start(self, address):
        self.write("../bin/kubectl", KUBECTL)
        self.run(f"""
            chmod +x ../bin/kubectl
            ip link set lo up
            ip address add {address}/{"64 nodad" if ":" in address else "24"} dev switch
            mkdir -p images/{NEW}; ln -s {ROOT}/src {ROOT}/deploy images/{NEW}
        """)
        port, token = self._stack.enter_context(control_plane(self, address))
        self.apply(manifest("namespace.yaml"), *map(machine, [*MACHINES, "application"]))
        self.run("kubectl cordon application")
        plugins = [{"name": name} for name in ("VolumeBinding", "VolumeZone", "NodeVolumeLimits")]
        scheduler = {
            "apiVersion": "kubescheduler.config.k8s.io/v1",
            "kind": "KubeSchedulerConfiguration",
            "clientConnection": {"kubeconfig": f"{self.home}/.kube/config"},
            "leaderElection": {"leaderElect": False},
            "profiles": [{"plugins": {"multiPoint": {"disabled": plugins}}}],  # no claim is bound
        }
        self.write("scheduler.yaml", yaml.dump(scheduler))
        kubelet = f"python -u -m tests.deploy.kubelet {address} {port} {token}"
        self._stack.enter_context(
            self.running("kube-scheduler --config scheduler.yaml --secure-port 0")
        )
        self._stack.enter_context(self.running(kubelet, "kubelet.log"))

    def write(self, name, text):
        (self.directory / name).parent.mkdir(exist_ok=True)
        (self.directory / name).write_text(text)

    def apply(self, *objects):
        self.write("objects.yaml", yaml.dump_all(objects))
        self.run("kubectl apply --filename objects.yaml")

    def set_values(self, **values):
        self._values |= values
        self.write("my-values.yaml", yaml.dump(self._values))

    def upgrade(self, **values):
        self.set_values(**values)
        return self.run(printed_command(PAGE, "helm upgrade"))

    def failed_upgrade(self, **values):
        self.set_values(**values)
        return self.refusal(printed_command(PAGE, "helm upgrade"))

    def get(self, what):
        return json.loads(self.run(f"kubectl get {what} --output json"))

    def pods(self):
        """Returns the nodes' pods that are not being deleted, in the order of their ids."""
        pods = self.get("pods --selector app.kubernetes.io/name=quorate")["items"]
        return [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]

    def ready_pods(self):
        """Returns the revision of each ready pod, by uid."""
        return {
            pod["metadata"]["uid"]: pod["metadata"]["labels"]["controller-revision-hash"]
            for pod in self.pods()
            if any(each["ready"] for each in pod["status"].get("containerStatuses", ()))
        }

    def await_ready(self):
        self.run(printed_command(PAGE, "kubectl --namespace quorate wait"))

    def roles(self):
        status = self.run("kubectl exec quorate-1 -- quorate status")
        return re.findall(r"(?m)^\d +(leader|follower) ", status)

    def check_rollout(self, count=3):
        """Checks, without waiting, that all pods are up to date and ready."""
        revision = self.get("statefulset/quorate")["status"]["updateRevision"]
        assert list(self.ready_pods().values()) == [revision] * count

    def start_application(self):
        spec = manifest("proxy-sidecar.yaml")["spec"]["template"]["spec"]
        spec["containers"], spec["nodeName"] = spec.pop("initContainers"), "application"
        del spec["containers"][0]["restartPolicy"]
        self.run("kubectl create configmap quorate-ca --from-file tls/ca.crt")
        self.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": spec})
        self.write("app.py", APPLICATION)
        self.run("""
            kubectl wait pod/app --for condition=Ready --timeout 2m
            : > replies
            kubectl exec -i app -- python - $(cat tls/admin-password) <app.py >replies 2>app.log &
        """)

    def _lines(self):
        text = (self.directory / "replies").read_text()
        return [line.split(" ", 1) for line in text.split("\n")[:-1]]

    def replies(self):
        """Waits for twenty more writes, and returns all replies: numbers, or the errors' texts."""
        count = len(self._lines())
        eventually(
            lambda: sum(reply.startswith(":") for _, reply in self._lines()[count:]) >= 20,
            "the application writes",
        )
        return [int(reply[1:]) if reply.startswith(":") else reply for _, reply in self._lines()]

    def check_counter(self, step):
        """Checks that the application has got each value once and no error; returns the last."""
        replies = self.replies()
        slowest_s = max(float(seconds) for seconds, _ in self._lines()[self._checked :])
        print(f"{time.strftime('%X')} {step}: {len(replies)} writes, the slowest in {slowest_s} s")
        for value, reply in enumerate(replies, start=1):
            assert reply == value, step
        self._checked = len(replies)
        return len(replies)


def machine(name):
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": name,
            "labels": {"kubernetes.io/hostname": name},
            "annotations": {"dns-cache": "5"},
        },
        "status": {
            "capacity": {"cpu": "4", "memory": "8Gi", "ephemeral-storage": "99Gi", "pods": "9"},
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],  # serves the logs
        },
    }


@pytest.fixture
def cluster(tmp_path, new_network):
    with contextlib.ExitStack() as stack:
        cluster = KubernetesTerminal(tmp_path, new_network(0).switch, stack)
        yield cluster
    print(f"The logs are in {cluster.directory}: *.log and pods/*/log")


def test_life_of_a_cluster(cluster):
    cluster.start("10.77.0.1")
    for step in (install_old_release, upgrade, misspell_and_correct, grow, shrink, drain):
        step(cluster)
        cluster.check_counter(step.__name__)
    back_up_and_restore(cluster)


def install_old_release(cluster):
    image = f"images/{OLD}"
    cluster.run(f"git -C {ROOT} archive --prefix {image}/ {PREVIOUS} src deploy | tar x")
    cluster.write(f"{image}/src/quorate-{OLD}.dist-info/METADATA", f"Name: quorate\nVersion: {OLD}")
    install, _ = printed_commands(PAGE, "helm install")
    cluster.follow(cluster.run(install.replace("./chart", f"{image}/deploy/kubernetes/chart")))
    cluster.await_ready()
    assert OLD in cluster.run("kubectl exec quorate-1 -- quorate --version")
    cluster.start_application()


def upgrade(cluster):
    """The reused values lack everything that the chart has gained since the old release."""
    cluster.set_values(rollout={"enabled": True}, commonLabels={"team": "shop"})
    cluster.run(f"{printed_command(PAGE, 'helm upgrade')} --reuse-values --wait")
    cluster.check_rollout()
    assert {pod["metadata"]["labels"]["team"] for pod in cluster.pods()} == {"shop"}
    assert NEW in cluster.run("kubectl exec quorate-1 -- quorate --version")


def misspell_and_correct(cluster):
    before = cluster.ready_pods()
    assert "keeps crashing" in cluster.failed_upgrade(options={"log-fromat": "text"})
    assert "STATUS: failed" in cluster.run("helm status quorate")
    assert len(before.keys() & cluster.ready_pods()) == 2
    cluster.upgrade(options={"log-format": "text"})
    cluster.check_rollout()


def grow(cluster):
    cluster.follow(cluster.failed_upgrade(replicas=5))
    cluster.upgrade()
    cluster.check_rollout(5)
    eventually(lambda: len(cluster.roles()) == 5, "five nodes are members")


def shrink(cluster):
    """Uses the script in place of the hook, while the removed pods are still stopping."""
    for node in (5, 4):
        cluster.run(f"kubectl exec quorate-1 -- quorate member remove {node}")
    cluster.upgrade(replicas=3, removedNodes=[4, 5], rollout={"enabled": False})
    cluster.run("./restart-pods; kubectl delete pvc/data-quorate-4 pvc/data-quorate-5")
    cluster.check_rollout()
    cluster.set_values(rollout={"enabled": True})


def drain(cluster):
    """Starts with the worst order: a follower moves, only the leader finds it, and the leader goes.

    Nothing but the disruption budget delays the next drain.
    """
    before = cluster.ready_pods()
    homes = [pod["spec"]["nodeName"] for pod in cluster.pods()]
    leader = homes.pop(cluster.roles().index("leader"))
    cluster.run(f"""
        kubectl annotate --overwrite nodes --all dns-cache=30
        kubectl annotate --overwrite node/{leader} dns-cache=0
    """)
    for name in dict.fromkeys([homes[0], leader, *MACHINES]):
        cluster.run(f"kubectl drain {name} --delete-emptydir-data; kubectl uncordon {name}")
    cluster.await_ready()
    assert not before.keys() & cluster.ready_pods()
    cluster.run("kubectl annotate --overwrite nodes --all dns-cache=5")


def back_up_and_restore(cluster):
    """The application keeps its connection, and continues from the value in the backup."""
    acknowledged = cluster.check_counter("before the backup")
    cluster.run(printed_command(PAGE, "kubectl exec quorate-1 -- quorate backup"))
    cluster.run("quorate verify backup.tar")
    saved = json.loads(cluster.run("quorate export --from backup.tar | grep counter"))["value"]
    cluster.upgrade(maintenance=True)
    assert acknowledged <= int(saved) < cluster.check_counter("after the backup")

    cluster.run(printed_command(PAGE, "kubectl delete"))
    cluster.await_pods(3)
    cluster.run("kubectl wait pod/quorate-1 --for 'jsonpath={.status.phase}=Running' --timeout 2m")
    cluster.run(printed_command(PAGE, "kubectl exec -i quorate-1 -- quorate restore"))
    cluster.follow(cluster.upgrade(clusterId="my-cluster-2"))
    cluster.upgrade(maintenance=False)
    cluster.check_rollout()
    eventually(lambda: len(cluster.roles()) == 3, "three nodes are members")

    old, errors, new = (list(run) for _, run in itertools.groupby(cluster.replies(), type))
    print(f"restore: 1 to {old[-1]}, {len(errors)} errors, {new[0]} to {new[-1]}; saved: {saved}")
    assert old == list(range(1, len(old) + 1))
    assert new == list(range(int(saved) + 1, int(saved) + 1 + len(new)))


def test_first_installation_waits_until_a_node_serves(cluster):
    # Helm considers a StatefulSet with `OnDelete` ready, so `--wait` succeeded without any node.
    cluster.start("10.77.0.1")
    install = f"{printed_commands(PAGE, 'helm install')[0]} --wait"
    cluster.follow(cluster.run(f"{install} --dry-run=client").split("NOTES:")[1])
    cluster.refusal(f"{install} --timeout 30s --set options.log-fromat=text")
    assert "STATUS: failed" in cluster.run("helm status quorate")
    cluster.run("""
        kubectl wait pod --selector app.kubernetes.io/name=check-quorate \
            --for 'jsonpath={.status.phase}=Running'
        helm uninstall quorate --cascade foreground --wait
    """)

    cluster.set_values(rollout={"enabled": True})
    cluster.run(install)
    assert cluster.ready_pods()
    cluster.await_ready()

    # A rollback brings the check back, and waits for it before the hook repairs the broken pod.
    assert "keeps crashing" in cluster.failed_upgrade(options={"log-fromat": "text"})
    assert not cluster.get("deployments")["items"]
    cluster.run("helm rollback quorate 1 --wait --timeout 15m")
    cluster.check_rollout()


def test_rendered_chart_with_ipv6_pods(cluster):
    def sync(**values):
        """Follows the guide for `helm template`, and returns whether the Job has succeeded."""
        cluster.set_values(**values)
        cluster.run("""
            kubectl delete job/quorate-rollout --ignore-not-found
            helm template quorate ./chart --namespace quorate --values my-values.yaml |
                kubectl apply --server-side --filename -
            kubectl wait job/quorate-rollout --for 'jsonpath={.status.conditions[0].status}=True' \
                --timeout 15m
        """)
        (first, *_) = cluster.get("job/quorate-rollout")["status"]["conditions"]
        return first["type"] == "SuccessCriteriaMet"

    cluster.start("fd77::1")
    cluster.follow(cluster.run("helm install quorate ./chart --dry-run=client").split("NOTES:")[1])
    assert sync(rollout={"enabled": True})
    cluster.check_rollout()
    cluster.start_application()
    cluster.check_counter("install")
    for host in ("quorate", "quorate.quorate", "quorate-2.nodes.quorate.svc.cluster.local"):
        cluster.run(f"kubectl exec quorate-1 -- quorate get counter --servers {host}:7001")

    before = cluster.ready_pods()
    assert sync()
    assert cluster.ready_pods() == before
    assert not sync(options={"log-fromat": "text"})
    assert len(before.keys() & cluster.ready_pods()) == 2
    assert sync(options={"log-format": "text"})
    cluster.check_rollout()
    cluster.check_counter("misspell and correct")
