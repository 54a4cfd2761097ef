"""A cluster serves although its logs or its terminal accept no output."""

import contextlib
import signal
import subprocess
import sys

import pytest
from tests.integration.failures.stuck_output import StuckOutput
from tests.support.eventually import HANG_S, eventually
from tests.support.soak import first_in_ci

from quorate.cli.up.cluster_file import ClusterFile
from quorate.client.clerk.blocking import Clerk
from quorate.runtime.net.local_ports import free_ports

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.fresh_processes]

QUORATE = (sys.executable, "-m", "quorate.cli")


@pytest.mark.parametrize("nodes", first_in_ci(3, 5))
def test_a_cluster_with_stuck_logs(machines, nodes):
    logs = {}
    with contextlib.ExitStack() as stack:

        def block_log(machine):
            logs[machine] = StuckOutput(machine.directory / "log")
            stack.callback(logs[machine].close)

        founders = machines.found(nodes, prepare=block_log)
        leader = machines.leader(founders)
        leader.kill()
        stuck, other, *_ = [machine for machine in founders if machine is not leader]
        with Clerk([stuck.client, other.client]) as clerk:
            clerk.put("k", "v", timeout=HANG_S)  # after an election, which each node logs
        output = Output(logs[other])
        eventually(lambda: output.has("the leader of term"), "the log continues when it is read")
        for machine in (stuck, other):
            machine.signal(signal.SIGTERM)
            assert machine.wait() == 0
        assert output.has(f"node {other.node} has stopped\n")
        assert not output.has(" lost here")


class Output:
    """Collects what is read from a log."""

    def __init__(self, log):
        self._log = log
        self._text = ""

    def has(self, text):
        self._text += self._log.read()
        return text in self._text


def test_a_failed_start_with_a_stuck_log(tmp_path):
    log = StuckOutput(tmp_path / "log")
    client, peer = free_ports(2)
    with (tmp_path / "log").open("ab") as stderr:
        node = subprocess.Popen(
            [
                *(*QUORATE, "serve", "--id=1", f"--data-dir={tmp_path / 'none'}"),
                f"--member=1=127.0.0.1:{peer},127.0.0.1:{client}",
            ],
            stderr=stderr,
        )
    try:
        assert node.wait(HANG_S) == 1
    finally:
        node.kill()
        log.close()


def test_closed_standard_streams(tmp_path):
    """libuv would abort if the event loop got one of their descriptors and closed it."""
    client, peer = free_ports(2)
    options = (
        *("serve", "--id=1", "--initialize=c", f"--data-dir={tmp_path / 'data'}"),
        f"--member=1=127.0.0.1:{peer},127.0.0.1:{client}",
    )
    node = subprocess.Popen(["sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh", *QUORATE, *options])
    try:
        with Clerk(f"127.0.0.1:{client}") as clerk:
            clerk.put("k", "v", timeout=HANG_S)
        node.terminate()
        assert node.wait(HANG_S) == 0
    finally:
        node.kill()
        node.wait()


def test_a_stuck_terminal(tmp_path):
    terminal = StuckOutput(tmp_path / "terminal")
    ports = free_ports(6)
    file = ClusterFile.of_ports(ports[:3], ports[3:])
    file.save(tmp_path / "cluster")
    with (tmp_path / "terminal").open("ab") as output:
        up = subprocess.Popen(
            [*QUORATE, "up", f"--dir={tmp_path / 'cluster'}"], stdout=output, stderr=output
        )
    try:
        with Clerk([member.client for member in file.members]) as clerk:
            clerk.put("k", "v", timeout=HANG_S)
        up.send_signal(signal.SIGHUP)
        with Clerk([member.client for member in file.members]) as clerk:
            assert clerk.get("k", timeout=HANG_S) == b"v"
        up.send_signal(signal.SIGTERM)
        assert up.wait(HANG_S) == 0
        terminal.read()
    finally:
        up.kill()
        up.wait()
        terminal.close()
