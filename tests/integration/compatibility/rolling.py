"""Programs that write while the nodes of a cluster change their release."""

import contextlib
import socket
import subprocess
import threading

import redis
from tests.integration.load import Ledger
from tests.integration.steady_load import SteadyLoad
from tests.support.eventually import HANG_S, eventually

from quorate.client.clerk.blocking import Clerk

SHORT_LOG = "--max-raft-state=64KiB"
NO_SNAPSHOT_OF_ITS_OWN = "--max-raft-state=never"
"""A node with this option has a snapshot only if the leader has sent it."""


class RollingChange(SteadyLoad):
    """Writes through all nodes while they change their program one by one."""

    def __init__(self, cluster, prefix):
        self.ledger = Ledger()
        super().__init__(cluster.servers, self.ledger, prefix)
        self._cluster = cluster

    def run(self, machine, program, *options):
        """Restarts a node with this program and options."""
        machine.stop()
        self.wait_for_appends(100)
        machine.program = tuple(program)
        with self.slowed_down():
            machine.start(SHORT_LOG, *options)
            self._cluster.wait_until_up(machine)
        self._cluster.wait_until_following(machine)
        self.wait_for_appends(100)

    def lead(self, machine):
        """Makes a node the leader."""
        if self._cluster.leader(self._cluster.running) is not machine:
            self._cluster.member("transfer", machine.node)
        assert self._cluster.leader(self._cluster.running) is machine
        self.wait_for_appends(100)

    def join(self, machine, program):
        """Adds a new node, to which the leader has to send its snapshot."""
        machine.program = tuple(program)
        self._cluster.join(machine, NO_SNAPSHOT_OF_ITS_OWN)
        assert self._cluster.wait_until_following(machine).snapshot_index > 0
        self.wait_for_appends(100)

    def check(self, members):
        """Checks that no node has lost, doubled or reordered an append."""
        print(self.report())
        for machine in members:
            with Clerk(machine.client) as clerk:
                self.ledger.check([clerk.get(key) for key in self.keys])


def waiting_clients(members):
    """Stores scripts and a reply. In the returned context, a worker and a subscriber wait."""
    push = "redis.call('PUBLISH', 'news', 'due') return redis.call('RPUSH', 'awaited', 'job')"
    with redis.Redis(port=members[0].port) as client:
        sha = client.script_load(push)
        client.function_load(f"#!lua name=old\nredis.register_function('f', function() {push} end)")
        once = ("ONCE", client.execute_command("QUORATE.SESSION"), 1, 0, "INCR", "counted")
        assert client.execute_command(*once) == 1

    @contextlib.contextmanager
    def wait():
        with (
            redis.Redis(port=members[0].port) as client,
            socket.create_connection(("127.0.0.1", members[0].port), HANG_S) as waiter,
            waiter.makefile("rb") as replies,
            client.pubsub() as subscriber,
        ):
            waiter.sendall(b"BLMOVE awaited taken LEFT LEFT 0\r\n")
            eventually(lambda: client.info("clients")["blocked_clients"], "the worker waits")
            subscriber.subscribe("news")
            assert subscriber.get_message(timeout=HANG_S)["type"] == "subscribe"
            yield
            assert client.evalsha(sha, 0) == 1
            assert [replies.readline(), replies.readline()] == [b"$3\r\n", b"job\r\n"]
            assert subscriber.get_message(timeout=HANG_S)["data"] == b"due"
            assert (client.fcall("f", 0), client.execute_command(*once)) == (1, 1)

    return wait()


class ReleasedClerk:
    """A process that appends with the Clerk of an earlier release, until the context is left.

    Args:
        python: from `released_python`.
        servers: the addresses of the nodes.
        load: whose keys and ledger it shares.
    """

    _CLIENT = 100

    def __init__(self, python, servers, load):
        program = ("-m", "tests.integration.compatibility.appender", str(self._CLIENT))
        self._command = [*python, *program, ",".join(servers), *load.keys]
        self._ledger = load.ledger
        self._appends = 0
        self._reader = threading.Thread(target=self._read)

    def __enter__(self):
        self._process = subprocess.Popen(
            self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        self._reader.start()
        return self

    def __exit__(self, failure, *_):
        if failure is not None:
            self._process.kill()
        self._process.stdin.close()
        status = self._process.wait(HANG_S)
        self._reader.join()
        assert failure is not None or status == 0, "an append of the released Clerk has failed"

    def wait_for_appends(self, more):
        """Waits until this many more appends were acknowledged."""
        goal = self._appends + more
        eventually(lambda: self._appends >= goal, f"{more} more appends of the released Clerk")

    def _read(self):
        with self._process.stdout as lines:
            for line in lines:
                self._ledger.acknowledge(self._CLIENT, int(line))
                self._appends += 1
