"""Clients that are set up as docs/develop/redis-clients.md shows leave a node that is cut off."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from benchmarks.harness.jobs.programs import NODE_MODULES
from benchmarks.harness.networks.hosts import CLIENT_PORT, PEER_PORT
from tests.integration.findings.observer import Observer
from tests.support.eventually import eventually
from tests.support.name_server import NameServer
from tests.support.steady import real_timeouts

from quorate.runtime.clock import wall_clock_ms

ROOT = Path(__file__).parents[3]
HAPROXY = ROOT / "build/haproxy/usr/sbin/haproxy"
PASSWORD = "secret"

pytestmark = [pytest.mark.processes, pytest.mark.machines, pytest.mark.long]

# Each prints when a write began, when it ended, and the process of the node that it uses.
PYTHON_WRITER = """
import time, redis
while True:
    try:
        began = time.time()
        store.incr("visits")
        print(began, time.time(), store.info("server")["process_id"], flush=True)
    except redis.RedisError:
        pass
    time.sleep(0.1)
"""
NODE_WRITER = """
store.on("error", () => {});
(async () => { for (;;) {
    try {
        const began = Date.now() / 1000;
        await store.incr("visits");
        const ended = Date.now() / 1000;
        console.log(began, ended, /process_id:(\\d+)/.exec(await store.info("server"))[1]);
    } catch {}
    await new Promise((resolve) => setTimeout(resolve, 100));
} })();
"""
THROUGH_HAPROXY = f"import redis; store = redis.Redis('127.0.0.1', password='{PASSWORD}')"


def example(language):
    page = (ROOT / "docs/develop/redis-clients.md").read_text()
    return re.search(rf"```{language}\n(.*?)```", page, re.DOTALL)[1]


class Writer:
    def __init__(self, host, name, *command):
        self.name = name
        self._output = host.directory / name
        with self._output.open("w") as output:
            variables = (f"PASSWORD={PASSWORD}", f"NODE_PATH={NODE_MODULES}")
            host.start("env", *variables, *command, stdout=output)

    def write_after(self, moment):
        """Waits for a write that began after a moment; returns its end and the node's process."""

        def found():
            lines = (line.split() for line in self._output.read_text().split("\n")[:-1])
            return next(((float(b), int(pid)) for a, b, pid in lines if float(a) > moment), None)

        return eventually(found, f"{self.name} writes")


@pytest.mark.skipif(
    not (HAPROXY.exists() and (NODE_MODULES / "ioredis").exists()),
    reason="needs HAProxy and ioredis in build/, as .ci/run installs them",
)
@pytest.mark.parametrize("leader", [1, 2], ids=["leader", "follower"])
def test_clients_write_again_after_their_node_is_cut_off(new_network, leader):
    network = new_network(4)
    *hosts, application = network.hosts
    with application.hosts_file.open("a") as names:
        names.writelines(f"{host.address} node{host.number}\n" for host in hosts)
    members = [f"--member={host.number}={host.peer},{host.address}:7001" for host in hosts]
    nodes = [host.serve("--initialize=c", *members, "--listen-http=0.0.0.0:9001") for host in hosts]
    servers = "--servers=node2:7001"
    assert application.quorate("put", servers, "--timeout=100", "visits", 0).returncode == 0
    assert application.quorate("member", "transfer", leader, servers).returncode == 0
    line = f"ACL SETUSER default resetpass >{PASSWORD}\n"
    assert application.quorate("shell", servers, stdin=line).returncode == 0
    application.start(HAPROXY, "-f", ROOT / "deploy/haproxy.cfg", stderr=subprocess.DEVNULL)

    python = (sys.executable, "-c")
    writers = [
        Writer(application, "redis-py", *python, example("python") + PYTHON_WRITER),
        Writer(application, "ioredis", "node", "-e", example("javascript") + NODE_WRITER),
    ]
    assert [writer.write_after(0)[1] for writer in writers] == [nodes[leader - 1].pid] * 2
    while len(writers) == 2 or writers[-1].write_after(0)[1] != nodes[0].pid:
        name = f"haproxy-{len(writers) - 1}"
        writers.append(Writer(application, name, *python, THROUGH_HAPROXY + PYTHON_WRITER))

    began = wall_clock_ms() / 1000
    network.cut(hosts[0], *hosts[1:])
    cut_at = wall_clock_ms() / 1000
    with real_timeouts():
        for writer in writers:
            ended, pid = writer.write_after(cut_at)
            assert pid != nodes[0].pid
            print(f"{writer.name} writes again after {ended - began:.1f} s")


@pytest.mark.skipif(not HAPROXY.exists(), reason="needs HAProxy in build/, as .ci/run installs it")
def test_haproxy_starts_without_names_and_follows_a_new_address(new_network):
    """It did not start while a container was stopped, and kept the addresses of its start."""
    host, application = new_network(2).hosts
    names = NameServer(application)
    names.serve(application)
    names.tell({"node1": application.address})
    member = f"--member=1={host.peer},{host.address}:7001"
    host.serve("--initialize=c", member, "--listen-http=0.0.0.0:9001")
    balancer = application.start(HAPROXY, "-f", ROOT / "deploy/haproxy.cfg", stderr=subprocess.PIPE)
    assert any(b"quorate/node1 is DOWN" in line for line in balancer.stderr)
    names.tell({"node1": host.address})
    ping = "exec 3<>/dev/tcp/127.0.0.1/6379; echo PING >&3; head -n 1 <&3"
    eventually(lambda: "PONG" in application.run("bash", "-c", ping).stdout, "it finds the node")


class ObserverOnHost(Observer):
    def __init__(self, host):
        super().__init__(host.client, lambda: host.log)
        self._host = host

    def run(self, *words, text=""):
        return self._host.quorate(*words, f"--servers={self._host.client}", stdin=text)


def test_a_follower_that_is_not_heard_sheds_its_clients(new_network):
    """It hears the leader, so no election shows that anything is wrong."""
    network = new_network(3)
    network.found()
    leader, follower, _ = network.hosts
    assert leader.quorate("member", "transfer", 1, f"--servers={leader.client}").returncode == 0
    rule = f"to {leader.address} ipproto tcp dport {PEER_PORT} blackhole"
    follower.configure(f"ip rule add {rule}")
    observer = ObserverOnHost(follower)

    def role():
        script = f"import redis; r = redis.Redis('{follower.address}', {CLIENT_PORT})"
        return follower.run(sys.executable, "-c", f"{script}; print(r.role()[0])").stdout

    observer.run("shell", text="GET k\n")
    observer.sees("reads-stalled")
    assert "slave" in role()
    follower.configure(f"ip rule del {rule}")
    observer.sees_end("reads-stalled")
    assert "master" in role()
