"""A node that cannot start ends with one line, and writes nothing."""

import asyncio
import socket
import subprocess
import sys

import pytest
import redis
from tests.support.cluster import SteadyCluster
from tests.support.eventually import HANG_S, eventually
from tests.support.running import error_of, quorate

from quorate.compilation import advice_on_speed
from quorate.node.memory_plan import MemoryPlan
from quorate.raft.configuration import Member, NodeId
from quorate.runtime.files.disk import DirectoryDisk
from quorate.runtime.net.local_ports import free_ports
from quorate.runtime.process import find_memory
from quorate.storage.store import Store
from quorate.wire.announcement import LEVELS

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.fresh_processes]


class Node:
    """The options of a cluster's only node, and its data directory."""

    def __init__(self, directory):
        self.directory = directory
        client, peer = free_ports(2)
        self.client = f"127.0.0.1:{client}"
        self.peer = f"127.0.0.1:{peer}"
        self.arguments = [
            "serve",
            "--id=1",
            f"--data-dir={directory}",
            f"--member=1={self.peer},{self.client}",
        ]

    def initialize(self):
        with DirectoryDisk(self.directory, create=True) as disk:
            Store.initialize(
                disk,
                cluster_id="c",
                node=NodeId(1),
                data_id="d",
                members=(Member(NodeId(1), self.peer, self.client),),
            )

    def content(self):
        return {
            path.name: (path.read_bytes(), path.stat().st_mtime_ns)
            for path in self.directory.glob("*")
        }


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path / "data")


def refusal(*arguments, status):
    """Runs a command that has to fail with this status; returns its error message."""
    ended = quorate(*arguments)
    assert (ended.returncode, ended.stdout) == (status, b"")
    return error_of(ended)


@pytest.mark.parametrize("cause", ["holds no data of a node", "does not exist"])
def test_a_directory_without_data(node, cause):
    if cause != "does not exist":
        node.directory.mkdir()
    text = refusal(*node.arguments, status=1)
    assert text.startswith(f"{node.directory} {cause}. If this node was a member and")
    assert "start it with `--join`" in text
    assert "let it in again with `quorate member rejoin`" in text
    assert text.endswith("Only if the whole cluster is new, add `--initialize`")
    assert node.content() == {}


def test_a_directory_that_cannot_be_created(node):
    node.directory.write_bytes(b"a file")
    text = refusal(*node.arguments, "--initialize=c", status=1)
    assert f"cannot use {node.directory}" in text


def test_a_directory_of_another_cluster(node):
    node.initialize()
    before = node.content()
    text = refusal(*node.arguments, "--initialize=d", status=1)
    assert "is the data directory of a node of cluster c, not of d: correct --initialize" in text
    assert node.content() == before


def test_a_directory_of_another_node(node):
    node.initialize()
    before = node.content()
    arguments = [*node.arguments, "--id=2", "--member=2=127.0.0.1:1,127.0.0.1:2"]
    text = refusal(*arguments, status=1)
    # Only a privileged user gets further than to ports 1 and 2.
    assert "is the data directory of node 1, not of node 2" in text or "cannot listen" in text
    assert node.content() == before


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        (("--initialize=c",), "remove --initialize and --member"),
        (("--member=1=127.0.0.1:1,127.0.0.1:2",), "remove --initialize and --member"),
        (("--join=nowhere",), "--join: bad server address 'nowhere'"),
    ],
)
def test_join_contradicts_other_options(node, arguments, text):
    own = (f"--client={node.client}", f"--peer={node.peer}", "--join=127.0.0.1:1")
    refused = refusal("serve", "--id=1", f"--data-dir={node.directory}", *own, *arguments, status=2)
    assert text in refused


def test_a_damaged_log(node):
    node.initialize()
    segment = next(node.directory.glob("*.wal"))
    damaged = bytearray(segment.read_bytes())
    damaged[20] ^= 0x01
    segment.write_bytes(damaged)
    before = node.content()
    text = refusal(*node.arguments, status=1)
    assert f"{segment} is damaged at byte 0" in text
    assert "quorate member rejoin" in text
    assert node.content() == before


def test_a_damaged_identity(node):
    node.initialize()
    identity = node.directory / "identity.json"
    identity.write_bytes(identity.read_bytes().replace(b'"c"', b'"x"'))
    before = node.content()
    assert "does not match its checksum" in refusal(*node.arguments, status=1)
    assert node.content() == before


def test_a_directory_in_use(node):
    node.initialize()
    with DirectoryDisk(node.directory):
        before = node.content()
        assert "is in use by another process: stop that process" in refusal(
            *node.arguments, status=1
        )
        assert node.content() == before


@pytest.mark.parametrize("kind", ["client", "peer"])
def test_a_port_in_use(node, kind):
    address = node.client if kind == "client" else node.peer
    host, port = address.split(":")
    with socket.create_server((host, int(port))):
        text = refusal(*node.arguments, "--initialize=c", status=1)
    assert text.startswith(f"cannot listen on the {kind} address {address}: Address already in use")
    assert not node.directory.exists()


def test_contradicting_options(node):
    text = refusal(*node.arguments, "--initialize=c", "--heartbeat-ms=1000", status=2)
    assert "comes too late" in text
    assert not node.directory.exists()


def test_errors_name_the_origin_of_a_value(node, tmp_path, monkeypatch):
    monkeypatch.setenv("QUORATE_HEARTBEAT_MS", "soon")
    assert "from the environment variable QUORATE_HEARTBEAT_MS" in refusal(
        *node.arguments, status=2
    )
    config = tmp_path / "c.toml"
    config.write_text("max_connections = 0")
    text = refusal(*node.arguments, "--heartbeat-ms=50", f"--config={config}", status=2)
    assert f"from the configuration file {config}" in text


def test_missing_and_unknown_options(node):
    assert "Missing option '--id'" in refusal("serve", f"--data-dir={node.directory}", status=2)
    assert "No such option" in refusal(*node.arguments, "--colour=red", status=2)
    assert "No such command" in refusal("surf", status=2)


SIGNALLED_WHILE_IMPORTING = """
import signal, sys
from quorate.cli.main import main
def audit(event, arguments):
    if event == "import" and arguments[0] == "quorate.server.serve":
        signal.raise_signal(signal.SIGTERM)
sys.addaudithook(audit)
main()
"""


def test_process_1_obeys_sigterm_while_it_starts(node):
    """The kernel dropped the signal, so a container ran on until it was killed."""
    isolated = ["unshare", "--map-root-user", "--pid", "--kill-child"]
    command = [*isolated, sys.executable, "-P", "-c", SIGNALLED_WHILE_IMPORTING, *node.arguments]
    ended = subprocess.run(command, capture_output=True, check=False)
    if ended.stderr.startswith(b"unshare"):
        pytest.skip("needs a PID namespace")
    assert (ended.returncode, ended.stderr) == (143, b"")


LATER = LEVELS.highest + 1
LATER_RELEASE = f"""
from quorate.wire import announcement
announcement.LEVELS = announcement.Levels(1, {LATER})
from quorate.cli.main import main
main()
"""


def test_data_of_a_later_level(node):
    later_release = [sys.executable, "-P", "-c", LATER_RELEASE]
    begun = subprocess.Popen(
        [*later_release, *node.arguments, "--initialize=c", "--stop-with-stdin"],
        stdin=subprocess.PIPE,
    )
    with begun, redis.Redis.from_url(f"redis://{node.client}", protocol=2) as client:
        eventually(lambda: is_answered(client), "the cluster has the later level")
        begun.stdin.close()
    ended = quorate(*node.arguments)
    assert ended.returncode == 1
    (*log, error) = ended.stderr.decode().splitlines()
    assert all(" INFO " in line for line in log)
    assert error.startswith(f"quorate: error: the cluster has level {LATER}, and this server")


def is_answered(client):
    try:
        return client.ttl("k") == -2
    except redis.RedisError:
        return False


def test_python_without_assertions(node):
    ended = subprocess.run(
        [sys.executable, "-O", "-m", "quorate.cli", *node.arguments, "--initialize=c"],
        capture_output=True,
        timeout=HANG_S,
        check=False,
    )
    assert ended.returncode == 1
    assert ended.stderr.startswith(b"quorate: error: Python runs with assertions off")
    assert not node.directory.exists()


# ---------------------------------------------------------------------- a good start


@pytest.fixture
def single(tmp_path):
    with SteadyCluster.create(tmp_path / "one", nodes=1) as cluster:
        yield cluster


def test_the_log_of_a_node(single):
    (member,) = single.members
    node, client, peer, name = member.id, member.client, member.peer, single.cluster_id
    single.start()
    asyncio.run(single.wait_until_serving())
    single.stop()
    lines = single.log_path(node).read_text().splitlines()
    memory = find_memory()
    safe = MemoryPlan(memory.size).max_memory
    assert [line.split(" ", 1)[1] for line in lines] == [
        f"INFO node 1 of cluster {name} serves clients on {client} and peers on {peer}",
        (
            f"INFO this node may use {memory.size >> 20} MiB of memory ({memory.source}), "
            f"which is enough for a maxmemory of {safe >> 20}mb at the latest feature level"
        ),
        *(f"INFO {advice}" for advice in advice_on_speed()),
        "INFO node 1 became leader of term 1",
        "INFO node 1 has stopped",
    ]
    assert all(line[10] == "T" and line[23] == "Z" for line in lines)
