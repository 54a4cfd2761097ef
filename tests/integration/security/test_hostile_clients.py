"""Very many clients, or clients that send too much: other clients are served as before."""

import contextlib
import resource
import selectors
import socket
import statistics
import threading
import time
from collections import Counter

import pytest
from tests.integration.load import Workers
from tests.support.cluster import PATIENT_FOLLOWERS
from tests.support.eventually import HANG_S, eventually
from tests.support.soak import first_in_ci
from tests.support.steady import STEADY_QUORATE

from quorate.protocol.replies import ErrorReply
from quorate.wire.resp_client import ReplyParser, encode_command
from quorate.wire.resp_limits import ReplyLimits

pytestmark = [pytest.mark.processes, pytest.mark.fresh_processes]

SERVE_OPTIONS = PATIENT_FOLLOWERS
KIB, MIB = 1024, 1024 * 1024
IDLE = 9_990
"""A few less than the largest number of connections."""
BATCHES, SETS_OF_BATCH = 20, 40
IDLE_BYTES = 8 * KIB
"""The limit for an idle connection in a node, without what the kernel needs for it."""
FLOOD_BYTES = 384 * MIB
"""The limit for a node's growth in a flood: a log of 64 MiB, which takes twice that in memory,
`node_pending_bytes`, `MAX_UNPROCESSED_BYTES`, and what allocators keep."""
RECOVERY_S = 6
"""Commands that were read before the flood ended are done or timed out after two timeouts."""
LATE_S = 1.5
"""Some clients must still be answered in this last part of a flood."""
SLOWDOWN = 3.0
"""The largest factor by which the median latency may have grown afterwards."""
FLOOD_CONNECTIONS = 100
FLOOD_PIPELINE = encode_command("SET", "flooded", "x" * 100) * 2_000


@pytest.fixture
def cluster(shared_cluster):
    return shared_cluster


def latency_s(cluster, node):
    """Measures the median time of a SET, in the best of some batches."""
    with cluster.connect(node) as client:
        return min(latency_of_batch_s(client) for _ in range(BATCHES))


def latency_of_batch_s(client):
    return statistics.median(times_of_sets(client))


def times_of_sets(client):
    for number in range(SETS_OF_BATCH):
        began = time.perf_counter()
        assert client.call("SET", "measured", number) == b"OK"
        yield time.perf_counter() - began


def wait_until_quick(cluster, node, before_s):
    """Waits for a batch that is as quick as before; other programs may be busy for a while."""
    with cluster.connect(node) as client:
        eventually(lambda: latency_of_batch_s(client) < SLOWDOWN * before_s, "a SET is quick")


@contextlib.contextmanager
def connected(address, count):
    """Opens idle connections."""
    with contextlib.ExitStack() as stack:
        yield [
            stack.enter_context(socket.create_connection(address, timeout=HANG_S))
            for _ in range(count)
        ]


def receive(connection, size):
    """Reads this many bytes, or fewer if the connection ends."""
    data = b""
    while len(data) < size and (more := connection.recv(4096)):
        data += more
    return data


@contextlib.contextmanager
def open_files(count):
    """Allows this process to open this many files."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < count:
        pytest.skip(f"at most {hard} files may be open here")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, count), hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


# --------------------------------------------------------------------- very many connections


@pytest.mark.soak
@pytest.mark.serial
def test_thousands_of_idle_connections(cluster):
    node, other = cluster.leader(), cluster.followers()[0]
    term = cluster.status(node).term
    before_s, before = latency_s(cluster, node), cluster.memory_bytes(node)
    other_before_s = latency_s(cluster, other)
    with open_files(IDLE + 200), connected(cluster.address(node), IDLE) as idle:
        wait_until_quick(cluster, node, before_s)
        growth = cluster.memory_bytes(node) - before
        assert cluster.status(node).connections >= IDLE
        print(f"each of {IDLE} idle connections takes {growth / IDLE / KIB:.1f} KiB")
        # Connections beyond the limit are refused, one after the other.
        with connected(cluster.address(node), 50) as more:
            for refused in more[20:]:
                assert receive(refused, 1000) == b"-ERR max number of clients reached\r\n"
        # All idle connections send at once.
        for connection in idle:
            connection.sendall(b"SET awake yes\r\n")
        assert {receive(connection, 5) for connection in idle} == {b"+OK\r\n"}
        wait_until_quick(cluster, other, other_before_s)
    assert growth < IDLE * IDLE_BYTES
    eventually(lambda: cluster.status(node).connections < 10, "the connections are gone")
    assert cluster.status(node).term == term
    wait_until_quick(cluster, node, before_s)


@pytest.mark.long
@pytest.mark.parametrize(("files", "clients"), [(1000, 712), (200, 100)])
def test_files_are_reserved_for_other_nodes(machines, files, clients):
    machine = machines.new(1)
    machine.program = ("sh", "-c", f'ulimit -n {files}; exec "$@"', "-", *STEADY_QUORATE)
    machine.start("--initialize=c", f"--member=1={machine.peer},{machine.client}")
    machines.wait_until_serving([machine])
    assert f"at most {clients} clients may connect, not 10000: this process may open" in machine.log


@pytest.mark.long
@pytest.mark.parametrize("role", first_in_ci("follower", "leader"))
def test_a_very_long_pipeline(cluster, role):
    node = cluster.leader() if role == "leader" else cluster.followers()[0]
    # A wait may also come from the machine, but not in each of several pipelines.
    eventually(lambda: others_hardly_wait(cluster, node), "another client is served meanwhile")


def others_hardly_wait(cluster, node):
    """Sends a long pipeline; returns whether another client's reads took little of its time."""
    count, portion = 100_000, 1_000
    waits_s, pipeline_began = [], time.perf_counter()
    with cluster.connect(node) as client, cluster.connect(node) as other:
        client.call("DEL", "list")
        pipeline = encode_command("APPEND", "list", "x") * count
        sender = threading.Thread(target=client.send, args=(pipeline,))
        sender.start()
        for first in range(1, count + 1, portion):
            assert client.replies(portion) == list(range(first, first + portion))
            began = time.perf_counter()
            assert other.call("GET", "other") is None
            waits_s.append(time.perf_counter() - began)
        sender.join()
    took_s = time.perf_counter() - pipeline_began
    print(f"another client waited {max(waits_s) * 1000:.0f} ms at most in {took_s:.1f} s")
    return max(waits_s) < took_s / 4


# --------------------------------------------------------------------- too many writes


class FloodClient:
    def __init__(self, address):
        self.socket = socket.create_connection(address, timeout=HANG_S)
        self.socket.setblocking(False)
        self.parser = ReplyParser(ReplyLimits())
        self.sent = 0


class Flood(Workers):
    """Sends writes as fast as the sockets take them, until the context is left.

    Args:
        addresses: the nodes, among which the connections are spread.

    Attributes:
        replies: how many commands were answered with OK, and with each error code.
        ended: how many connections the nodes have ended.
    """

    def __init__(self, addresses):
        self.replies = Counter()
        self.ended = 0
        self._clients = [
            FloodClient(addresses[number % len(addresses)]) for number in range(FLOOD_CONNECTIONS)
        ]
        super().__init__([self._run])

    def _run(self, _number):
        with contextlib.ExitStack() as stack:
            selector = stack.enter_context(selectors.DefaultSelector())
            for client in self._clients:
                stack.enter_context(client.socket)
                both = selectors.EVENT_READ | selectors.EVENT_WRITE
                selector.register(client.socket, both, client)
            while not self.stopping.is_set():
                for key, events in selector.select(timeout=0.1):
                    try:
                        self._serve(key.data, events)
                    except ConnectionError:
                        self.ended += 1
                        selector.unregister(key.fileobj)

    def _serve(self, client, events):
        if events & selectors.EVENT_READ:
            data = client.socket.recv(256 * KIB)
            if not data:
                raise ConnectionResetError
            self.replies.update(
                reply.code if isinstance(reply, ErrorReply) else "OK"
                for reply in client.parser.receive(data)
            )
        if events & selectors.EVENT_WRITE:
            with contextlib.suppress(BlockingIOError):
                start = client.sent % len(FLOOD_PIPELINE)
                client.sent += client.socket.send(FLOOD_PIPELINE[start:])


def check_flood(cluster, seconds):
    """Floods all nodes with writes; checks that they stay up, and are as quick as before.

    Returns:
        Whether clients were answered to the end, and soon afterwards.
    """
    leader = cluster.leader()
    term = cluster.status(leader).term
    before_s = latency_s(cluster, leader)
    memory = {node: cluster.memory_bytes(node) for node in cluster.nodes}
    peaks = dict.fromkeys(cluster.nodes, 0)
    with Flood([cluster.address(node) for node in cluster.nodes]) as flood:
        ends_at = time.perf_counter() + seconds
        replies_before = 0
        while (now := time.perf_counter()) < ends_at:
            if now < ends_at - LATE_S:
                replies_before = flood.replies.total()
            for node in cluster.nodes:  # also of nodes too busy to answer
                peaks[node] = max(peaks[node], cluster.memory_bytes(node) - memory[node])
            for status in cluster.statuses().values():
                assert status.term == term
                assert status.leader in {leader, None}  # None: it knows no leader for a moment
        is_answered_late = flood.replies.total() > replies_before
    ended_at = time.perf_counter()
    with cluster.connect(leader) as client:
        eventually(lambda: client.call("SET", "calm", "yes") == b"OK", "writes are accepted again")
    recovered_s = time.perf_counter() - ended_at
    assert cluster.local.running == cluster.nodes
    cluster.wait_until_caught_up()
    for node in cluster.nodes:
        with cluster.connect(node) as client:
            assert client.call("SET", "calm", node) == b"OK"
    print(
        f"{dict(flood.replies)}, {flood.ended} connections were ended; the nodes grew by "
        f"{', '.join(f'{peak / MIB:.0f}' for peak in peaks.values())} MiB; "
        f"served {recovered_s:.1f} s later"
    )
    assert flood.replies["OK"] > 0
    assert flood.replies.keys() <= {"OK", "UNKNOWN", "NOTEXECUTED"}
    assert max(peaks.values()) < FLOOD_BYTES
    assert cluster.leader() == leader
    assert cluster.status(leader).term == term
    wait_until_quick(cluster, leader, before_s)
    return is_answered_late and recovered_s < RECOVERY_S


@pytest.mark.soak
@pytest.mark.serial
def test_a_flood_of_writes(cluster):
    eventually(lambda: check_flood(cluster, seconds=4), "clients are answered in time")


@pytest.mark.soak
@pytest.mark.serial
def test_a_flood_of_writes_for_long(cluster):
    eventually(lambda: check_flood(cluster, seconds=60), "clients are answered in time")
