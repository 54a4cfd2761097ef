"""A server process: what it does when the system fails, and how it stops."""

import asyncio
import contextlib
import os
import resource
import signal
import socket
import subprocess
import sys
import threading
import time
from functools import partial

import pytest
from tests.support.cluster import Connection, SteadyCluster
from tests.support.eventually import HANG_S, eventually
from tests.support.machines import Machines

from quorate.client.clerk.blocking import Clerk
from quorate.protocol.addresses import parse_address
from quorate.protocol.replies import ErrorReply
from quorate.raft.configuration import NodeId
from quorate.wire.resp_client import encode_command

pytestmark = [pytest.mark.processes, pytest.mark.fresh_processes]

ONLY = NodeId(1)
PATIENT = ("--command-timeout-s", "600")
"""A node that stops waits this long for its clients' commands."""
MIB = 1024 * 1024


@pytest.fixture
def cluster(tmp_path):
    """A cluster of one node, which does not run yet."""
    with SteadyCluster.create(tmp_path / "cluster", nodes=1, serve_options=PATIENT) as cluster:
        yield cluster


def serve(cluster):
    cluster.start()
    asyncio.run(cluster.wait_until_serving())


def connect(cluster):
    return Connection(parse_address(cluster.servers[0]))


def append_until_it_fails(cluster):
    """Writes half a MiB again and again; returns how many times that was acknowledged."""
    with connect(cluster) as client:
        for number in range(1000):
            commands = (("SET", "large", bytes(MIB // 2)), ("APPEND", "acknowledged", f"{number};"))
            if not all(is_acknowledged(client, command) for command in commands):
                return number
    pytest.fail("it never failed")


def is_acknowledged(client, command):
    try:
        client.send(encode_command(*command))
        replies = client.replies(1)
    except ConnectionError:
        return False
    return bool(replies) and not isinstance(replies[0], ErrorReply)


def the_end(cluster):
    """Waits for the end of the node."""
    return eventually(cluster.take_exits, "the node ends")[0]


def check_that_it_recovers(cluster, acknowledged):
    serve(cluster)
    with Clerk(cluster.servers) as clerk:
        found = clerk.get("acknowledged").split(b";")[:-1]
        # One more may have been written without being acknowledged.
        expected = [b"%d" % number for number in range(acknowledged)]
        assert found in (expected, [*expected, b"%d" % acknowledged])
        assert clerk.append("k", "goes on") == 7


# --------------------------------------------------------------------- the disk


@pytest.fixture
def small_disk(cluster):
    """A file system of 40 MiB below the node's data directory."""
    directory = cluster.data_dir(ONLY).parent
    directory.mkdir(parents=True)
    mounting = ["mount", "-t", "tmpfs", "-o", "size=40m", "none", str(directory)]
    try:
        subprocess.run(mounting, check=True, capture_output=True)
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"no file system can be mounted here: {error}")
    try:
        yield directory
    finally:
        cluster.stop()
        subprocess.run(["umount", str(directory)], check=True)


@pytest.mark.long
def test_a_node_recovers_from_a_full_disk(cluster, small_disk):
    serve(cluster)
    acknowledged = append_until_it_fails(cluster)
    reason = the_end(cluster).reason
    assert "exit status 1" in reason
    assert "no space left to" in reason
    assert "free some space and start the node again" in reason
    assert "Traceback" not in cluster.log_path(ONLY).read_text()
    subprocess.run(["mount", "-o", "remount,size=200m", str(small_disk)], check=True)
    check_that_it_recovers(cluster, acknowledged)


@pytest.mark.long
def test_a_refused_write_stops_the_node(cluster):
    # From now on no file may grow beyond 1 MiB, so the next segment cannot be created.
    serve(cluster)
    resource.prlimit(cluster.pid(ONLY), resource.RLIMIT_FSIZE, (MIB, MIB))
    acknowledged = append_until_it_fails(cluster)
    reason = the_end(cluster).reason
    assert "exit status 1" in reason
    assert "File too large. Raise the limit on the size of files" in reason
    assert "Traceback" not in cluster.log_path(ONLY).read_text()
    check_that_it_recovers(cluster, acknowledged)


@pytest.mark.long
def test_the_log_stays_short(tmp_path):
    # It took 32 MiB whatever the limit, because the size of a segment did not depend on it.
    bound = 4 * MIB
    options = ("--max-raft-state", str(bound))
    with SteadyCluster.create(tmp_path / "cluster", nodes=1, serve_options=options) as cluster:
        serve(cluster)
        with Clerk(cluster.servers) as clerk:
            for _ in range(100):
                clerk.put("k", bytes(MIB // 10))
        directory = cluster.data_dir(ONLY)
        assert list(directory.glob("*.snapshot"))
        eventually(lambda: log_bytes(directory) < 2 * bound, "the log is short")


def log_bytes(directory):
    """Returns the size of all segments, including the prepared one."""
    total = 0
    for path in directory.glob("*wal*"):
        with contextlib.suppress(FileNotFoundError):  # it was removed meanwhile
            total += path.stat().st_size
    return total


# --------------------------------------------------------------------- open files


@pytest.mark.long
def test_the_open_files_limit_is_raised(cluster):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, hard))
    try:
        cluster.start()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    asyncio.run(cluster.wait_until_serving())
    raised, _ = resource.prlimit(cluster.pid(ONLY), resource.RLIMIT_NOFILE)
    assert raised > 256


@pytest.mark.long
def test_clients_leave_files_for_the_node(tmp_path, cluster):
    # The limit is set before the start, so that only clients can take the last descriptors.
    members = [f"--member={m.id}={m.peer},{m.client}" for m in cluster.members]
    log_path = tmp_path / "log"
    with log_path.open("wb") as log:
        server = subprocess.Popen(
            [
                *("sh", "-c", 'ulimit -n 120; exec "$@"', "-"),
                *(sys.executable, "-m", "quorate.cli", "serve", "--id", "1", *members),
                *("--data-dir", tmp_path / "data", "--initialize=c", f"--max-raft-state={4 * MIB}"),
            ],
            stderr=log,
        )
    try:
        with contextlib.ExitStack() as stack, Clerk(cluster.servers) as clerk:
            assert clerk.append("k", "x", timeout=HANG_S) == 1
            host, _, port = cluster.servers[0].rpartition(":")
            for _ in range(150):
                stack.enter_context(socket.create_connection((host, int(port))))
            # This needs several segments, each of which is a file to open.
            for _ in range(10):
                clerk.put("large", bytes(MIB // 2), timeout=HANG_S)
            assert server.poll() is None
    finally:
        server.kill()
        server.wait()
    assert "at most 60 clients may connect, not 10000" in log_path.read_text()


# --------------------------------------------------------------------- the end


def stop_while_they_work(cluster, clients, *, is_busy):
    """Stops the node by SIGTERM while its clients are busy; the clients end by themselves."""
    threads = [threading.Thread(target=client) for client in clients]
    for thread in threads:
        thread.start()
    while not is_busy():
        assert cluster.running
    os.kill(cluster.pid(ONLY), signal.SIGTERM)
    end = the_end(cluster)
    for thread in threads:
        thread.join()
    assert end.reason.startswith("exit status 0")
    assert end.reason.endswith("node 1 has stopped")


@pytest.mark.long
def test_unanswered_commands_were_not_executed(cluster):
    # The clients do not wait for replies, so many commands are under way when the node stops. If
    # the node closed a connection with unread input, that would be reset and lose replies.
    serve(cluster)
    host, _, port = cluster.servers[0].rpartition(":")
    answered = [0] * 4
    stopping = threading.Event()

    def append(client):
        with socket.create_connection((host, int(port)), timeout=HANG_S) as connection:
            sender = threading.Thread(target=send, args=(connection, client))
            sender.start()
            while data := connection.recv(64 * 1024):
                answered[client] += data.count(b"\r\n")
            stopping.set()
            connection.shutdown(socket.SHUT_WR)
            sender.join()

    def send(connection, client):
        number = 0
        with contextlib.suppress(OSError):
            while not stopping.is_set():
                connection.sendall(b"APPEND k%d %d;\r\n" % (client, number))
                number += 1

    clients = [partial(append, client) for client in range(len(answered))]
    stop_while_they_work(cluster, clients, is_busy=lambda: min(answered) >= 200)
    serve(cluster)
    with Clerk(cluster.servers) as clerk:
        for client, count in enumerate(answered):
            executed = clerk.get(f"k{client}").split(b";")[:-1]
            assert executed == [b"%d" % number for number in range(count)]


@pytest.mark.long
def test_idle_clients_delay_no_stop(cluster):
    serve(cluster)
    host, _, port = cluster.servers[0].rpartition(":")
    with socket.create_connection((host, int(port))) as client:
        client.sendall(b"PING\r\n")
        assert client.recv(100) == b"+PONG\r\n"
        os.kill(cluster.pid(ONLY), signal.SIGTERM)
        end = the_end(cluster)
        assert client.recv(100) == b""
    assert end.reason.startswith("exit status 0")


@contextlib.contextmanager
def slow_client(server):
    """A client that stops reading, with more replies than the sockets' buffers hold."""
    host, _, port = server.rpartition(":")
    with Clerk(server) as clerk, socket.create_connection((host, int(port))) as slow:
        clerk.put("k", bytes(MIB))
        slow.sendall(b"GET k\r\n" * 20)
        assert slow.recv(1) == b"$"
        yield


@pytest.mark.long
def test_a_stopping_leader_hands_over_first(tmp_path):
    with SteadyCluster.create(tmp_path / "cluster", serve_options=PATIENT) as cluster:
        cluster.start()
        leader = asyncio.run(cluster.wait_until_serving())
        with slow_client(leader.client_address):
            os.kill(leader.pid, signal.SIGTERM)
            eventually(
                lambda: asyncio.run(cluster.wait_until_serving()).id != leader.id, "another leads"
            )
            # It would wait for that client for minutes. A second signal stops it at once.
            assert leader.id in cluster.running
            os.kill(leader.pid, signal.SIGTERM)
            end = the_end(cluster)
        assert (end.node, end.reason[:13]) == (leader.id, "exit status 0")
        log = cluster.log_path(NodeId(leader.id)).read_text()
        assert "stopping before all clients have received their replies" in log


@pytest.mark.long
def test_a_slow_client_keeps_no_other_waiting(cluster):
    """Their connections are closed, so that they can go to another node."""
    serve(cluster)
    host, _, port = cluster.servers[0].rpartition(":")
    with slow_client(cluster.servers[0]), socket.create_connection((host, int(port))) as idle:
        idle.settimeout(HANG_S)
        idle.sendall(b"PING\r\n")
        assert idle.recv(100) == b"+PONG\r\n"
        os.kill(cluster.pid(ONLY), signal.SIGTERM)
        assert idle.recv(100) == b""
        assert cluster.running
        os.kill(cluster.pid(ONLY), signal.SIGTERM)
        the_end(cluster)


@pytest.mark.long
@pytest.mark.parametrize(
    ("command_timeout_s", "election_timeout_ms"),
    [(1, 200), pytest.param(12, 500, marks=pytest.mark.soak)],
)
def test_closed_standard_input_stops_in_order(tmp_path, command_timeout_s, election_timeout_ms):
    """It was killed after ten seconds, although its commands may take longer."""
    longest_s = command_timeout_s + 2 * election_timeout_ms / 1000
    with Machines(tmp_path) as machines:
        (machine,) = machines.found(
            1,
            options=(
                f"--command-timeout-s={command_timeout_s}",
                f"--election-timeout-ms={election_timeout_ms}",
            ),
        )
        with slow_client(machine.client):
            began = time.perf_counter()
            machine.close_stdin()
            assert machine.wait() == 0
            took = time.perf_counter() - began
        assert longest_s <= took < longest_s + HANG_S
        assert "stopping before all clients have received their replies" in machine.log
