"""Scenario 3 with real processes: the file system of the leader is frozen for ten seconds.

`test_stalled_disk.py` tells the story. On a frozen file system no write and no sync ends until it
is unfrozen; a process that waits for one cannot even be killed.
"""

import contextlib
import itertools
import subprocess
import time

import pytest
from tests.support.cluster import Connection
from tests.support.eventually import eventually

from quorate.client.clerk.blocking import Clerk
from quorate.protocol.replies import ErrorReply
from quorate.runtime.net.local_ports import LOOPBACK

pytestmark = pytest.mark.processes

STALL_S = 10.0


def run(*command):
    subprocess.run(command, check=True, capture_output=True)


@pytest.fixture
def disk(tmp_path):
    """A file system of its own, which can be frozen."""
    image, mounted = tmp_path / "image", tmp_path / "disk"
    mounted.mkdir()
    with image.open("wb") as file:
        file.truncate(300 * 1024 * 1024)
    try:
        run("mkfs.ext4", "-q", image)
        run("mount", "-o", "loop", image, mounted)
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"no file system can be mounted here: {error}")
    try:
        yield mounted
    finally:
        run("umount", mounted)


@contextlib.contextmanager
def frozen(disk):
    run("fsfreeze", "--freeze", disk)
    try:
        yield
    finally:
        run("fsfreeze", "--unfreeze", disk)


class Appends:
    """Counts appends by plain clients, one at a time, at two nodes in turn."""

    def __init__(self):
        self.done = 0
        self.failed = 0
        self.slowest_s = 0.0

    def run(self, seconds, machines):
        end = time.perf_counter() + seconds
        with contextlib.ExitStack() as stack:
            clients = itertools.cycle(
                [stack.enter_context(Connection((LOOPBACK, m.port))) for m in machines]
            )

            def append():
                begun = time.perf_counter()
                reply = next(clients).call("APPEND", "k", "x")
                self.slowest_s = max(self.slowest_s, time.perf_counter() - begun)
                if isinstance(reply, int):
                    self.done += 1
                else:
                    self.failed += 1
                return begun > end

            eventually(append, "the time is over")


@pytest.mark.long
@pytest.mark.serial
def test_cluster_serves_while_disk_is_frozen(disk, machines):
    def prepare(machine):
        if machine.node == 1:
            machine.data_dir = disk / "data"

    appends = Appends()
    try:
        one, two, three = machines.found(3, prepare=prepare)
        if machines.leader(machines.all) is not one:
            machines.member("transfer", one.node)
        eventually(lambda: machines.leader(machines.all) is one, "node 1 leads")
        with Connection((LOOPBACK, one.port)) as client:
            with frozen(disk):
                client.send(b"APPEND other x\r\n")
                appends.run(STALL_S, [two, three])
            reply = client.reply()
        print(f"{appends.done} appends, the slowest in {appends.slowest_s * 1000:.0f} ms")
        assert appends.failed <= 1, "an election takes less time than a command may"
        assert appends.done > STALL_S
        machines.wait_until_following(one)
        with Clerk(one.client) as clerk:
            length = len(clerk.get("k"))
            assert appends.done <= length <= appends.done + appends.failed
            other = clerk.get("other")
        reported = reply.code if isinstance(reply, ErrorReply) else reply
        assert reported in {b"": ("UNKNOWN", "NOTEXECUTED"), b"x": ("UNKNOWN", 1)}[other]
    finally:
        for machine in machines.all:
            machine.kill()  # before its file system is unmounted
