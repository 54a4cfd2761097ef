"""A cluster of real processes, and a client that sends exactly what a test wants."""

import asyncio
import contextlib
import json
import resource
import socket
from pathlib import Path

import redis
from tests.support import forking
from tests.support.eventually import HANG_S, eventually
from tests.support.steady import STEADY_QUORATE

from quorate.cli.up.cluster import LocalCluster
from quorate.client.connection.ask import ask_status
from quorate.protocol.addresses import parse_address
from quorate.storage.identity import FILE_NAME as IDENTITY_NAME
from quorate.wire.resp_client import ReplyParser, encode_command
from quorate.wire.resp_limits import ReplyLimits

PATIENT_FOLLOWERS = ("--election-timeout-ms", "3000")
"""For a test with `real_timeouts` in which a node may be silent for a second, but not for three."""


def has_caught_up(status, index):
    """Whether a node knows a leader, and has both applied and stored the log up to an index.

    A node may apply an entry before its own disk has it. If the node is stopped then, even
    gracefully, its directory may lack the entry. Release 0.1.0 reports no `durable_index`.
    """
    is_stored = status.version == "0.1.0" or status.durable_index >= index
    return status.leader is not None and status.last_applied >= index and is_stored


class SteadyCluster(LocalCluster):
    """A `LocalCluster` of steady nodes, which waits for their statuses."""

    def is_forked(self, node):
        return forking.is_forked(self._processes[node])

    @classmethod
    def create(cls, directory, *, program=STEADY_QUORATE, **options):
        return super().create(directory, program=program, **options)

    async def status(self, node):
        """Returns a node's status; None if the node is paused or does not listen."""
        if node in self.paused:
            return None
        server = self.servers[self.nodes.index(node)]
        return await ask_status(server, timeout_s=HANG_S, access=self.access)

    async def statuses(self):
        return await asyncio.gather(*map(self.status, self.nodes))


class ProcessCluster:
    """A `SteadyCluster`, with blocking methods and the questions that tests have about it."""

    def __init__(self, directory, *, nodes=3, serve_options=(), **options):
        self.local = SteadyCluster.create(
            directory, nodes=nodes, serve_options=serve_options, **options
        )
        self.nodes = self.local.nodes
        self._addresses = {m.id: tuple(parse_address(m.client)) for m in self.local.members}
        self._peer_addresses = {m.id: tuple(parse_address(m.peer)) for m in self.local.members}

    @property
    def servers(self):
        return self.local.servers

    def address(self, node):
        return self._addresses[node]

    def port(self, node):
        return self._addresses[node][1]

    # ------------------------------------------------------------------ states

    def statuses(self):
        """Returns the statuses of the nodes that listen and are not paused, by node."""
        statuses = asyncio.run(self.local.statuses())
        return {status.id: status for status in statuses if status is not None}

    def status(self, node):
        """Waits until a node answers, and returns its status."""
        return eventually(lambda: asyncio.run(self.local.status(node)), f"node {node} answers")

    def leader(self):
        """Waits until a majority of the members names the same running leader."""

        def agreed():
            named = [status.leader for status in self.statuses().values()]
            for node in self.nodes:
                if node in self.local.running and 2 * named.count(node) > len(self.nodes):
                    return node
            return None

        return eventually(agreed, "a majority agrees on a leader that runs")

    def followers(self):
        """Returns the running nodes that do not lead."""
        leader = self.leader()
        return [node for node in self.nodes if node in self.local.running and node != leader]

    def wait_until_caught_up(self):
        """Waits until every node runs and has applied and stored what is committed now."""
        goal = max(self.status(node).commit_index for node in self.nodes)

        def caught_up():
            statuses = self.statuses().values()
            return len(statuses) == len(self.nodes) and all(
                has_caught_up(status, goal) for status in statuses
            )

        eventually(caught_up, f"all nodes have applied and stored index {goal}")

    def memory_bytes(self, node):
        """Returns the resident memory of a node's process."""
        assert not self.local.is_forked(node), "mark the test `fresh_processes`"
        pages = Path(f"/proc/{self.local.pid(node)}/statm").read_text().split()[1]
        return int(pages) * resource.getpagesize()

    def data_id(self, node):
        identity = json.loads((self.local.data_dir(node) / IDENTITY_NAME).read_bytes())
        return identity["identity"]["data_id"]

    def log(self, node):
        return self.local.log_path(node).read_text()

    # ------------------------------------------------------------------ processes

    def start(self):
        """Starts all nodes that do not run, and waits until the cluster serves."""
        self.local.start()
        self.wait_until_serving()

    def kill(self, *nodes):
        self.local.kill(*nodes)

    def restart(self, *nodes):
        """Starts nodes that were killed, and waits until the cluster serves."""
        for node in nodes:
            self.local.start_node(node)
        self.wait_until_serving()

    def wait_until_serving(self):
        asyncio.run(self.local.wait_until_serving(HANG_S))

    @contextlib.contextmanager
    def paused(self, *nodes):
        """Stops processes until the context is left; their sockets stay open."""
        assert set(nodes) <= set(self.local.running)
        self.local.pause(*nodes)
        try:
            yield
        finally:
            self.local.resume(*nodes)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.local.stop()
        for node in self.nodes:  # pytest shows this if the test has failed
            if self.local.log_path(node).exists():
                print(f"--- log of node {node}", self.log(node)[-20_000:], sep="\n")

    # ------------------------------------------------------------------ clients

    def connect(self, node):
        return Connection(self.address(node))

    def connect_as_peer(self, node):
        return socket.create_connection(self._peer_addresses[node], timeout=HANG_S)

    def redis(self, node):
        """Returns a redis-py client with its default settings."""
        host, port = self.address(node)
        return redis.Redis(host, port)


class Connection:
    """A client connection without retries or any other behaviour of its own."""

    def __init__(self, address, tls=None):
        self.socket = socket.create_connection(address, timeout=HANG_S)
        if tls is not None:
            self.socket = tls.wrap_socket(
                self.socket, server_hostname=address[0], suppress_ragged_eofs=False
            )
        self._parser = ReplyParser(ReplyLimits())
        self._replies = []
        self.is_ended = False

    def send(self, data):
        self.socket.sendall(data)

    def call(self, *arguments):
        self.send(encode_command(*arguments))
        return self.reply()

    def reply(self):
        """Waits for the next reply."""
        (reply,) = self.replies(1)
        return reply

    def replies(self, count):
        """Waits for the next replies; returns fewer if the server ends the connection."""
        while len(self._replies) < count and not self.is_ended:
            data = self.socket.recv(256 * 1024)
            self.is_ended = not data
            self._replies += self._parser.receive(data)
        taken, self._replies = self._replies[:count], self._replies[count:]
        return taken

    def reset(self):
        """Ends the connection with an RST."""
        linger = b"\x01\x00\x00\x00\x00\x00\x00\x00"  # on, for 0 s: RST instead of FIN
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        self.socket.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()
