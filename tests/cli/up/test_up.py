"""`quorate up`: starting, running and stopping a local cluster in the foreground."""

import asyncio
import contextlib
import fcntl
import os
import signal
import socket
import subprocess
from pathlib import Path

import pytest
from tests.server.web.site import Port
from tests.support import in_process
from tests.support.eventually import eventually
from tests.support.running import HANG_S, QUORATE, Lines, error_of, free_base_port, quorate, up

from quorate.cli.up.cluster import HTTP_PORT_DISTANCE
from quorate.client.clerk.blocking import Clerk
from quorate.client.connection.ask import ask, ask_status
from quorate.runtime.net.local_ports import reserve
from quorate.wire.announcement import LEVELS

pytestmark = [pytest.mark.processes, pytest.mark.long]


def wait_until_ended(directory):
    """Waits until no node holds the lock on its data directory; it ends with the process."""
    for path in directory.glob("node-*/data"):
        descriptor = os.open(path, os.O_RDONLY)
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        os.close(descriptor)


def run_once(directory, *options):
    """Starts a new cluster in a directory, and stops it."""
    with up("--dir", directory, "--base-port", free_base_port(), *options) as running:
        running.wait_until_ready()
        running.stop()


def test_stop_and_start_again(tmp_path):
    directory, base_port = tmp_path / "new" / "cluster", free_base_port()
    servers = ",".join(f"127.0.0.1:{base_port + node}" for node in range(3))

    with up("--dir", directory, "--base-port", base_port, "--nodes", 3) as first:
        assert first.wait_until_ready() == servers
        assert first.output.seen[0].startswith("new cluster local-")
        assert first.output.wait_for("export") == f"  export QUORATE_SERVERS={servers}"
        assert (directory / ".gitignore").read_text() == "*\n"
        with Clerk(servers) as clerk:
            clerk.put("k", "v", timeout=HANG_S)
        first.stop(signal.SIGINT)
        assert first.output.wait_for("stopped") == "stopped"
        wait_until_ended(directory)

    with up("--dir", directory) as second:
        assert second.wait_until_ready() == servers
        assert second.output.seen[0].replace("existing", "new") == first.output.seen[0]
        with Clerk(servers) as clerk:
            assert clerk.get("k", timeout=HANG_S) == b"v"
        second.stop(signal.SIGTERM)
        wait_until_ended(directory)


def test_max_raft_state_reaches_the_nodes(tmp_path):
    options = ("--base-port", free_base_port(), "--nodes", 1, "--max-raft-state", "1KiB")
    with up("--dir", tmp_path, *options) as running:
        server = running.wait_until_ready()
        with Clerk(server) as clerk:
            for number in range(20):
                clerk.put("k", f"{number}" * 100, timeout=HANG_S)

        def has_short_log():
            status = asyncio.run(ask_status(server, timeout_s=HANG_S))
            return status.snapshot_index > 0 and status.raft_state_bytes < 2048

        # The log keeps growing until the snapshot that replaces it is on the disk.
        eventually(has_short_log, "a snapshot has replaced the log")


@pytest.mark.skipif(not Path("/proc").exists(), reason="reads a command line from /proc")
def test_keep_level_reaches_the_nodes_from_the_environment(tmp_path, monkeypatch):
    """The nodes do not inherit the variable, so it was ignored, and the level was raised."""
    monkeypatch.setenv("QUORATE_KEEP_LEVEL", "true")
    with up("--dir", tmp_path, "--base-port", free_base_port(), "--nodes", 1) as running:
        status = asyncio.run(ask_status(running.wait_until_ready(), timeout_s=HANG_S))
        assert b"--keep-level" in Path(f"/proc/{status.pid}/cmdline").read_bytes()


def test_new_cluster_has_the_latest_level(tmp_path):
    options = ("--base-port", free_base_port(), "--nodes", 1)
    with up("--dir", tmp_path, *options) as running:
        server = running.wait_until_ready()
        assert asyncio.run(ask_status(server, timeout_s=HANG_S)).level == LEVELS.highest
        running.stop()


def test_dead_nodes_are_reported_and_started_again(tmp_path):
    with up("--dir", tmp_path, "--base-port", free_base_port()) as running:
        servers = f"--servers={running.wait_until_ready()}"
        leader = int(running.output.seen[-1].split()[2])
        os.kill(running.pids.pop(leader - 1), signal.SIGKILL)
        assert running.output.wait_for("died") == (
            f"node {leader}: died, killed by SIGKILL; to start it again, run `quorate up "
            f"--restart-dead --dir {tmp_path}`"
        )
        assert running.output.wait_for("new leader").split()[3] != str(leader)
        assert "`quorate up --restart-dead`" in quorate("explain", servers).stdout.decode()
        ended = quorate("up", "--restart-dead", "--dir", tmp_path)
        assert (ended.returncode, ended.stdout) == (0, b"node %d serves again\n" % leader)
        started = running.output.wait_for(f"node {leader}: started, pid ")
        running.pids.append(int(started.split()[4].rstrip(",")))
        for pid in running.pids:
            os.kill(pid, signal.SIGKILL)
        assert running.wait() == (1, "quorate: error: all nodes have ended\n")


def test_nodes_end_with_a_killed_parent(tmp_path):
    with up("--dir", tmp_path, "--base-port", free_base_port(), "--nodes", 1) as running:
        running.wait_until_ready()
        running.process.kill()
    with up("--dir", tmp_path) as running:  # at once: it waits for nodes that are still ending
        running.wait_until_ready()
        running.process.kill()
        wait_until_ended(tmp_path)


def test_no_node_can_start(tmp_path):
    run_once(tmp_path, "--nodes", 1)
    segment = next((tmp_path / "node-1" / "data").glob("*.wal"))
    segment.write_bytes(b"damaged" + segment.read_bytes()[7:])
    with up("--dir", tmp_path) as running:
        assert f"{segment} is damaged at byte 0" in running.output.wait_for("node 1: died")
        assert running.wait() == (1, "quorate: error: all nodes have ended\n")


def test_a_restored_directory_is_served(tmp_path):
    """An empty cluster was begun inside it."""
    base_port, restored = free_base_port(), tmp_path / "restored"
    with up("--dir", tmp_path / "old", "--base-port", base_port, "--nodes", 1) as running:
        server = running.wait_until_ready()
        with Clerk(server) as clerk:
            clerk.put("k", "v", timeout=HANG_S)
        running.stop()
    new = ("--cluster-id=two", f"--client={server}", f"--peer=127.0.0.1:{base_port + 1000}")
    ended = in_process.quorate(
        "restore", tmp_path / "old/node-1/data", "--data-dir", restored, *new
    )
    assert ended.returncode == 0, ended.stderr
    with up("--dir", restored) as running:
        assert running.wait_until_ready() == server
        with Clerk(server) as clerk:
            assert clerk.get("k", timeout=HANG_S) == b"v"
        running.stop()


@pytest.mark.soak
def test_enter_starts_a_dead_node(tmp_path):
    keyboard, terminal = os.openpty()
    command = [*QUORATE, "up", f"--dir={tmp_path}", f"--base-port={free_base_port()}", "--nodes=2"]
    with subprocess.Popen(command, stdin=terminal, stdout=terminal) as process:
        output = Lines(os.fdopen(os.dup(keyboard)))
        try:
            pid = int(output.wait_for("node 2: started").split()[4].rstrip(","))
            os.kill(pid, signal.SIGKILL)
            assert "press Enter" in output.wait_for("node 2: died")
            os.write(keyboard, b"\n")
            output.wait_for("node 2: started")
        finally:
            process.terminate()


# --------------------------------------------------------------------- refusals


def refusal(*arguments, status=1):
    ended = quorate("up", *arguments)
    assert ended.returncode == status
    return error_of(ended)


def test_options_that_contradict_the_directory(tmp_path):
    base_port = free_base_port()
    with up("--dir", tmp_path, "--base-port", base_port) as running:
        running.output.wait_for("new cluster")
    error = refusal("--dir", tmp_path, "--nodes", 5, status=2)
    assert f"the cluster in {tmp_path} has 3 nodes, not 5" in error
    error = refusal("--dir", tmp_path, "--base-port", base_port + 1, status=2)
    assert f"has base port {base_port}, not {base_port + 1}" in error


def test_a_port_in_use(tmp_path):
    base_port = free_base_port()
    with socket.create_server(("127.0.0.1", base_port)):
        error = refusal("--dir", tmp_path / "new", "--base-port", base_port)
    assert error.startswith(f"127.0.0.1:{base_port} is in use")
    assert not (tmp_path / "new").exists()


def test_a_restart_needs_a_running_cluster(tmp_path):
    assert f"no `quorate up` runs in {tmp_path}" in refusal("--restart-dead", "--dir", tmp_path)


def test_a_damaged_cluster_file(tmp_path):
    (tmp_path / "cluster.json").write_bytes(b"{}")
    assert "cluster.json does not describe a cluster" in refusal("--dir", tmp_path)


def test_an_empty_directory_name():
    """A shell variable that is not set must not mean the working directory."""
    assert "the directory name is empty" in refusal("--dir", "", status=2)


def test_a_directory_that_cannot_be_created(tmp_path):
    (tmp_path / "file").touch()
    error = refusal("--dir", tmp_path / "file" / "below", "--base-port", free_base_port())
    assert "Not a directory" in error


def test_cluster_that_gets_a_password(tmp_path, monkeypatch):
    """It was said to have no leader."""
    for name in ("TLS_DIR", "PASSWORD", "ADMIN_PASSWORD"):
        monkeypatch.setenv(f"QUORATE_{name}", "of-another-cluster")
    with up("--dir", tmp_path, "--base-port", free_base_port(), "--nodes", 1) as first:
        server = first.wait_until_ready()
        asyncio.run(ask(server, b"ACL", b"SETUSER", b"default", b">p", timeout_s=HANG_S))
        first.output.wait_for("requires a login")
        first.stop()
    with up("--dir", tmp_path) as second:
        second.output.wait_for("requires a login")
        assert second.wait_until_ready() == server
        second.stop()


def test_page_is_served_even_if_its_usual_port_is_taken(tmp_path):
    base_port = free_base_port()
    with contextlib.ExitStack() as stack:
        if reserve(base_port + HTTP_PORT_DISTANCE):  # else it is taken already
            stack.enter_context(socket.create_server(("127.0.0.1", base_port + HTTP_PORT_DISTANCE)))
        running = stack.enter_context(up("--dir", tmp_path, "--base-port", base_port, "--nodes", 1))
        address = running.output.wait_for("page: ").removeprefix("page: http://")
        assert address != f"127.0.0.1:{base_port + HTTP_PORT_DISTANCE}"
        Port(address).wait_for("/readyz", "ready")
        running.stop()
