"""Connections to the peer port that a node has to refuse, with one line in its log."""

import contextlib
import shutil
import subprocess
import time
from collections import deque

import msgspec
import pytest
from tests.integration.load import Workers
from tests.support.cluster import PATIENT_FOLLOWERS
from tests.support.eventually import HANG_S, eventually
from tests.support.steady import STEADY_QUORATE

from quorate.raft.configuration import NodeId
from quorate.raft.messages import RequestVote
from quorate.wire.announcement import LEVELS, OLDEST_PEER_RELEASE, RELEASE_PREFIX, Levels
from quorate.wire.peer_hello import PROTOCOL_VERSION, Hello
from quorate.wire.peer_link import MAGIC, PeerConnection

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.real_timeouts]

SERVE_OPTIONS = PATIENT_FOLLOWERS


@pytest.fixture
def hello(shared_cluster):
    """What node 2 would say to node 1, but with a wrong data id."""
    return Hello(
        cluster_id=shared_cluster.local.cluster_id,
        sender=NodeId(2),
        to=NodeId(1),
        data_id="another directory",
        boot=1,
        client_address="127.0.0.1:1",
        levels=LEVELS,
        features=(RELEASE_PREFIX + OLDEST_PEER_RELEASE,),
    )


def greeting(hello):
    return PeerConnection(hello).greet()


def vote_for(hello):
    """A greeting, and a request that would change the cluster's term if it were accepted."""
    caller = PeerConnection(hello)
    listener = PeerConnection(msgspec.structs.replace(hello, sender=NodeId(1), to=None))
    data = caller.greet()
    listener.receive(data)
    caller.receive(listener.greet())
    caller.accept()
    return data + caller.send([RequestVote(1, 1_000_000, 1_000_000, 1_000_000)], 0)


def terms_of(cluster):
    return [cluster.status(node).term for node in cluster.nodes]


def new_lines(cluster, node, before):
    return cluster.log(node)[len(before) :].splitlines()


def check_refusal(cluster, sent, *expected):
    """Checks that the connection is closed and logged in one line, and that no term changes."""
    node = NodeId(1)
    before, terms = cluster.log(node), terms_of(cluster)
    with cluster.connect_as_peer(node) as caller:
        host, port = caller.getsockname()
        caller.sendall(sent)
        while caller.recv(4096):
            pass
    (line,) = eventually(lambda: new_lines(cluster, node, before), "it is in the log")
    for words in (f"{host}:{port}", "WARNING", *expected):
        assert words in line
    assert terms_of(cluster) == terms
    with cluster.connect(node) as client:
        assert client.call("SET", "k", "v") == b"OK"


@pytest.mark.parametrize(
    ("garbage", "why"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "not a quorate server, it sent b'GET / HTTP/1.1"),
        (b"*1\r\n$4\r\nPING\r\n", "not a quorate server"),
        (bytes(100), "not a quorate server"),
        (MAGIC + bytes(9), "a stranger broke the protocol between servers"),
        (MAGIC + b"\xff" * 20, "a stranger broke the protocol between servers"),
    ],
    ids=["HTTP", "RESP", "zeros", "no kind of frame", "too long a frame"],
)
def test_garbage(shared_cluster, garbage, why):
    check_refusal(shared_cluster, garbage, why)


def test_another_cluster(shared_cluster, hello):
    stranger = msgspec.structs.replace(hello, cluster_id="elsewhere")
    check_refusal(shared_cluster, vote_for(stranger), "node 2 belongs to cluster 'elsewhere'")


def test_another_version(shared_cluster, hello):
    stranger = msgspec.structs.replace(hello, version=PROTOCOL_VERSION + 1)
    check_refusal(shared_cluster, vote_for(stranger), "node 2 speaks version", "same release")


def test_no_common_level(shared_cluster, hello):
    stranger = msgspec.structs.replace(hello, levels=Levels(1, 1))
    why = "node 2 knows level 1", "install a release of quorate on node 2"
    check_refusal(shared_cluster, vote_for(stranger), *why)


def test_a_wrong_recipient(shared_cluster, hello):
    stranger = msgspec.structs.replace(hello, to=NodeId(3))
    check_refusal(shared_cluster, vote_for(stranger), "node 2 means to reach node 3")


def test_a_second_server_of_the_same_id(shared_cluster, hello):
    stranger = msgspec.structs.replace(hello, sender=NodeId(1))
    check_refusal(shared_cluster, vote_for(stranger), "say that they are node 1")


def test_a_second_process_on_copied_data(shared_cluster, hello):
    copy = msgspec.structs.replace(hello, data_id=shared_cluster.data_id(NodeId(2)))
    check_refusal(shared_cluster, vote_for(copy), "another process says that it is node 2")


def test_lost_data(shared_cluster, hello):
    check_refusal(shared_cluster, vote_for(hello), "node 2 has lost its data", "member rejoin")


def test_garbage_after_the_handshake(shared_cluster, hello):
    # This node may not know yet that node 9 has joined, so it accepts the greeting.
    stranger = msgspec.structs.replace(hello, sender=NodeId(9), peer_address="no address")
    check_refusal(shared_cluster, greeting(stranger) + b"\xff" * 20, "node 9 broke the protocol")


def test_repeated_refusals_are_logged_once(shared_cluster, hello):
    wrong = msgspec.structs.replace(hello, to=NodeId(3), sender=NodeId(3))
    before = shared_cluster.log(NodeId(1))
    for _ in range(50):
        with shared_cluster.connect_as_peer(NodeId(1)) as caller:
            caller.sendall(greeting(wrong))
            while caller.recv(4096):
                pass
    lines = eventually(lambda: new_lines(shared_cluster, NodeId(1), before), "it is in the log")
    assert len(lines) == 1
    # Another reason is logged at once.
    check_refusal(
        shared_cluster, greeting(msgspec.structs.replace(wrong, cluster_id="x")), "cluster 'x'"
    )


class ConnectionFlood(Workers):
    """Opens connections to a node's peer port that send nothing, until the context is left.

    It keeps the port's backlog filled, but goes only as fast as the node closes the connections. On
    a busy machine, a longer backlog would delay a member's hello beyond its timeout.

    Attributes:
        count: how many connections there were.
    """

    MAX_OPEN = 200

    def __init__(self, cluster, node):
        self.count = 0
        self._cluster = cluster
        self._node = node
        super().__init__([self._run])

    def _run(self, _number):
        with contextlib.ExitStack() as stack:
            connections = deque()
            while not self.stopping.is_set():
                connection = self._cluster.connect_as_peer(self._node)
                connections.append(stack.enter_context(connection))
                self.count += 1
                if len(connections) > self.MAX_OPEN:
                    with connections.popleft() as oldest, contextlib.suppress(ConnectionError):
                        while oldest.recv(4096):
                            pass


def links_of(cluster):
    return [link for status in cluster.statuses().values() for link in status.links]


@pytest.mark.fresh_processes
def test_a_flood_of_connections(start_cluster):
    cluster = start_cluster()
    restarted, *others = cluster.nodes
    before = {node: cluster.memory_bytes(node) for node in others}
    with contextlib.ExitStack() as stack:
        floods = [stack.enter_context(ConnectionFlood(cluster, node)) for node in others]
        eventually(lambda: all(flood.count > 1_000 for flood in floods), "they connect")
        cluster.kill(restarted)
        began = time.perf_counter()
        cluster.restart(restarted)
        cluster.wait_until_caught_up()
        eventually(lambda: all(link.is_up for link in links_of(cluster)), "all are connected")
        took_s = time.perf_counter() - began
    calls = sum(flood.count for flood in floods)
    growth = max(cluster.memory_bytes(node) - before[node] for node in others)
    print(f"{calls} connections; a node was back in {took_s:.1f} s; growth {growth} bytes")
    assert growth < 32 * 1024 * 1024
    for node in others:
        assert len(cluster.log(node).splitlines()) < 200


@contextlib.contextmanager
def initialized_again(cluster, node):
    """Starts a node with `--initialize` although it has lost its data, and so its votes."""
    members = [f"--member={m.id}={m.peer},{m.client}" for m in cluster.local.members]
    with cluster.local.log_path(node).open("ab") as log:
        process = subprocess.Popen(
            [
                *(*STEADY_QUORATE, "serve", "--id", str(node), *members),
                *("--data-dir", cluster.local.data_dir(node)),
                *("--initialize", cluster.local.cluster_id),
            ],
            stdout=log,
            stderr=log,
        )
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def test_a_wiped_node_is_refused(start_cluster):
    """After a power failure it is started first, when no other node can tell that it was wiped."""
    cluster = start_cluster(serve_options=PATIENT_FOLLOWERS)
    wiped, *others = cluster.nodes
    cluster.kill(*cluster.nodes)
    shutil.rmtree(cluster.local.data_dir(wiped))
    with initialized_again(cluster, wiped) as process:
        eventually(lambda: "the first election" in cluster.log(wiped), "it waits for the others")
        assert cluster.status(wiped).abstains
        cluster.local.start_node(others[0])
        assert process.wait(HANG_S) == 1
    assert f"the data of node {wiped} is missing" in cluster.log(wiped)
    cluster.restart(others[1])
    with cluster.connect(others[0]) as client:
        assert client.call("APPEND", "k", "v") == 1
