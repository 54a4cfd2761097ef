"""Machines with one node each, which a test starts, stops, wipes and replaces as an operator does.

Unlike the nodes of a `ProcessCluster`, each has an id, a directory and addresses of its own choice.
"""

import asyncio
import contextlib
import json
import os
import shutil
import signal
import subprocess
import time

from tests.support.cluster import has_caught_up
from tests.support.eventually import HANG_S, eventually
from tests.support.in_process import quorate_text
from tests.support.steady import STEADY_QUORATE

from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.connection.access import ANONYMOUS
from quorate.client.connection.ask import ask_status
from quorate.compilation import COMPILE_VARIABLE
from quorate.runtime.net.local_ports import LOOPBACK, free_ports
from quorate.storage.identity import FILE_NAME as IDENTITY_NAME


class Machine:
    """One `quorate serve`, with a directory and addresses of its own.

    Attributes:
        program: the `quorate` command that the next start runs.
        serve_options: of each start.
        access: how the test asks for its status.
    """

    def __init__(self, node, directory, program=STEADY_QUORATE, serve_options=()):
        self.node = node
        self.program = tuple(program)
        self.serve_options = serve_options
        self.directory = directory
        self.data_dir = directory / "data"
        self.access = ANONYMOUS
        self.move()
        self._process = None
        self._is_paused = False

    def move(self):
        """Chooses new addresses for the next start."""
        client, peer = free_ports(2)
        self.client = f"{LOOPBACK}:{client}"
        self.peer = f"{LOOPBACK}:{peer}"

    @property
    def port(self):
        return int(self.client.rpartition(":")[2])

    @property
    def log(self):
        return (self.directory / "log").read_text()

    @property
    def data_id(self):
        identity = json.loads((self.data_dir / IDENTITY_NAME).read_bytes())
        return str(identity["identity"]["data_id"])

    @property
    def is_running(self):
        return self._process is not None and self._process.poll() is None

    def start(self, *options):
        """Starts the node, on its directory as it is; returns before it serves."""
        assert not self.is_running
        self.directory.mkdir(parents=True, exist_ok=True)
        with (self.directory / "log").open("ab") as log:
            self._process = subprocess.Popen(
                [
                    *(*self.program, "serve", "--stop-with-stdin", f"--id={self.node}"),
                    *(f"--data-dir={self.data_dir}", f"--client={self.client}"),
                    *(f"--peer={self.peer}", *self.serve_options, *options),
                ],
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                env={
                    name: value
                    for name, value in os.environ.items()
                    if name == COMPILE_VARIABLE or not name.startswith("QUORATE_")
                },
            )

    def signal(self, number):
        self._process.send_signal(number)
        if number in {signal.SIGSTOP, signal.SIGCONT}:
            self._is_paused = number == signal.SIGSTOP

    def close_stdin(self):
        """Does what the end of this process would do."""
        self._process.stdin.close()

    def wait(self):
        """Waits for the end of the process; returns its exit status."""
        status = self._process.wait(HANG_S)
        self._process.stdin.close()
        self._process, self._is_paused = None, False
        return status

    def stop(self):
        """Stops the node in order; returns how many seconds that took."""
        began = time.perf_counter()
        self.signal(signal.SIGTERM)
        status = self.wait()
        assert status == 0, f"node {self.node} ended with status {status}:\n{self.log[-4000:]}"
        return time.perf_counter() - began

    def kill(self):
        if self._process is not None:
            self._process.kill()
            self.wait()

    def lose_data(self):
        shutil.rmtree(self.data_dir)

    def status(self, *, timeout_s=HANG_S):
        """Waits for the node's status. Returns None if the node is paused or does not listen."""
        if self._is_paused:
            return None
        return asyncio.run(ask_status(self.client, timeout_s=timeout_s, access=self.access))


class Machines:
    """All machines of a test, of one cluster or several.

    Attributes:
        program: the `quorate` command that new machines run.
        serve_options: of all their nodes, at each start.
    """

    def __init__(self, directory, program=STEADY_QUORATE, serve_options=()):
        self.program = program
        self.serve_options = serve_options
        self.directory = directory
        self.all = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for machine in self.all:
            machine.kill()
        for machine in self.all:
            with contextlib.suppress(FileNotFoundError):  # pytest shows this on a failure
                print(f"--- log of node {machine.node}", machine.log[-20_000:], sep="\n")

    def new(self, node):
        """Adds a machine on which nothing runs yet."""
        directory = self.directory / f"machine-{len(self.all)}"
        machine = Machine(node, directory, self.program, self.serve_options)
        self.all.append(machine)
        return machine

    def found(
        self,
        count,
        *,
        cluster_id="c",
        options=(),
        prepare=lambda _: None,
    ):
        """Starts a new cluster of nodes 1, 2, ..., and waits until it serves.

        `prepare` is called with each machine before its node starts.
        """
        founders = [self.new(node) for node in range(1, count + 1)]
        members = [f"--member={m.node}={m.peer},{m.client}" for m in founders]
        for machine in founders:
            prepare(machine)
            machine.start(f"--initialize={cluster_id}", *members, *options)
        self.wait_until_serving(founders)
        return founders

    @property
    def running(self):
        return [machine for machine in self.all if machine.is_running]

    @property
    def servers(self):
        """The client addresses of all machines, also of those on which nothing runs."""
        return [machine.client for machine in self.all]

    # ------------------------------------------------------------------ states

    def wait_until_serving(self, machines):
        """Waits until the cluster answers a read and each of these nodes knows a leader."""

        async def read():
            async with AsyncClerk([m.client for m in machines]) as clerk:
                await clerk.get(b"", timeout=HANG_S)

        asyncio.run(read())
        for machine in machines:
            self.wait_until_following(machine)

    @staticmethod
    def wait_until_up(machine):
        """Waits until a node answers, with or without a leader."""
        return eventually(machine.status, f"node {machine.node} answers")

    def wait_until_following(self, machine):
        """Waits until a node knows a leader and has applied and stored what is committed now."""
        goal = max(
            (status.commit_index for status in self.statuses(self.running)),
            default=0,
        )

        def follows():
            status = machine.status()
            return status if status is not None and has_caught_up(status, goal) else None

        return eventually(follows, f"node {machine.node} follows a leader")

    @staticmethod
    def statuses(machines):
        """Returns the statuses of the nodes that listen and are not paused."""
        return [status for machine in machines if (status := machine.status()) is not None]

    def leader(self, machines):
        """Waits until all of these that run name the same leader; returns that machine."""

        def agreed():
            running = [machine for machine in machines if machine.is_running]
            statuses = self.statuses(running)
            leaders = {status.leader for status in statuses}
            if len(statuses) < len(running) or len(leaders) != 1:
                return None
            (leader,) = leaders
            return next((machine for machine in running if machine.node == leader), None)

        return eventually(agreed, "all agree on a leader that runs")

    def members(self, machines):
        """Returns the ids of the members that the leader knows, and whether each votes."""
        status = self.leader(machines).status()
        return {member.id: member.votes for member in status.members}

    # ------------------------------------------------------------------ the operator

    @staticmethod
    def quorate(*arguments):
        """Runs `quorate ARGUMENTS...` to its end."""
        return quorate_text(*arguments)

    def member(self, *arguments, servers=None):
        """Runs `quorate member ARGUMENTS...`, which has to succeed; returns the line it prints."""
        ended = self.run_member(*arguments, servers=servers)
        assert (ended.returncode, ended.stderr) == (0, ""), ended
        return ended.stdout.removesuffix("\n")

    def member_fails(self, *arguments, status=3, **options):
        """Runs `quorate member ARGUMENTS...`, which has to fail; returns the error message."""
        ended = self.run_member(*arguments, **options)
        assert (ended.returncode, ended.stdout) == (status, ""), ended
        (line,) = ended.stderr.splitlines()
        return line.removeprefix("quorate: error: ")

    def run_member(self, *arguments, servers=None):
        known = ",".join(machine.client for machine in servers or self.running)
        return self.quorate("member", *arguments, f"--servers={known}")

    def join(self, machine, *options):
        """Starts a node and adds it to the cluster."""
        asked = [other.client for other in self.running]
        machine.start(*(f"--join={client}" for client in asked), *options)
        self.wait_until_up(machine)
        assert self.member("add", machine.client) == f"node {machine.node} is a voter"

    def remove(self, machine):
        """Removes a running node from the cluster, and stops it."""
        answer = self.member("remove", machine.node)
        assert answer == f"node {machine.node} is no longer a member: stop it if it is running"
        machine.stop()
