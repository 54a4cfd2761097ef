"""Measures the Python code of a batch, at the leader and at a follower, without kernel and disk.

    python -m benchmarks.turn_cost [--operation SET] [--profile leader|follower] [--batch "1 x
    1"]

Three nodes with their drivers run in this process. Their messages are encoded and decoded as usual,
but there are no sockets, and the logs are in memory. A batch of `50 x 16` means that each of 50
connections sends 16 commands at once and gets its replies. The result is the 10th percentile of
many batches, so other load on the machine has little influence. `--profile` lists the functions of
one side.
"""

import argparse
import cProfile
import pstats
import random
import time
from collections import deque
from collections.abc import Callable
from functools import partial

from quorate.codec.peer import decode_message, encode_message
from quorate.node.node import Node
from quorate.protocol.status import NodeInfo
from quorate.raft.configuration import Member, Membership, NodeId
from quorate.raft.messages import PeerMessage
from quorate.raft.ready import ChunkToSend, LogWrite, ReceivedChunk
from quorate.runtime.clock import monotonic_us, wall_clock_ms
from quorate.server.driver import Driver
from quorate.storage.snapshots import SnapshotPart
from quorate.storage.store import Store
from quorate.testing.simulator.machines.memory_disk import MemoryDisk
from quorate.wire.peer_frame import FrameKind, FrameReader, encode_frame
from quorate.wire.resp_client import encode_command

NODES = [NodeId(1), NodeId(2), NodeId(3)]
BATCHES = {"1 x 1": (1, 1), "25 x 1": (25, 1), "50 x 1": (50, 1), "50 x 16": (50, 16)}
REPEATED_COMMANDS = 40_000
PROFILED_BATCHES = 200
MAX_FRAME_BYTES = 64 * 1024 * 1024


class Loop:
    """The part of an event loop that a driver uses; `fire` runs its timer."""

    def __init__(self) -> None:
        self.fire: Callable[[], None] = lambda: None
        self._due: deque[Callable[[], None]] = deque()

    def call_soon(self, callback: Callable[[], None]) -> None:
        self._due.append(callback)

    def call_later(self, _delay: float, callback: Callable[[], None]) -> "Loop":
        self.fire = callback
        return self

    def cancel(self) -> None:
        """Does nothing; the driver cancels its timers."""

    @property
    def is_due(self) -> bool:
        return bool(self._due)

    def run(self) -> None:
        due, self._due = self._due, deque()
        for callback in due:
            callback()


# The following classes have the methods that `server.driver` needs of its surroundings.


class Peers:
    """Keeps the messages of one server, encoded, until `_exchange` delivers them."""

    def __init__(self) -> None:
        self.sent: list[tuple[NodeId, bytes]] = []

    def send(self, to: NodeId, messages: list[PeerMessage]) -> None:
        frames = [encode_frame(FrameKind.MESSAGE, encode_message(message)) for message in messages]
        self.sent.append((to, b"".join(frames)))

    def members_changed(self, membership: Membership) -> None: ...

    def level_raised(self, level: int) -> None: ...

    def log_begun(self) -> None: ...


class Log:
    """A log that is written and synced within the call."""

    def __init__(self, store: Store) -> None:
        self._store = store

    @property
    def raft_state_bytes(self) -> int:
        return self._store.raft_state_bytes

    def write(self, write: LogWrite) -> bool:
        self._store.append(write)
        self._store.sync()
        return True


class NoSnapshots:
    """Replaces the snapshots, because the logs stay too short for one."""

    def write(self, part: SnapshotPart) -> None: ...

    def read(self, chunk: ChunkToSend) -> None: ...

    def receive(self, chunk: ReceivedChunk) -> None: ...

    def restore(self) -> None: ...


class Client:
    """A client that reads its replies at once, and counts them."""

    unsent_bytes = 0

    def __init__(self) -> None:
        self.replies = 0

    def send(self, data: bytes) -> None:
        self.replies += data.count(b"\r\n") // (1 + data.startswith(b"$"))

    def pause_reading(self) -> None: ...

    def resume_reading(self) -> None: ...

    close_when_sent = finish_when_sent = abort = pause_reading


class Server:
    """A node and its driver, with the time that they have used."""

    def __init__(self, node: NodeId) -> None:
        disk = MemoryDisk()
        members = tuple(Member(other, f"peer{other}:1", f"client{other}:1") for other in NODES)
        Store.initialize(disk, cluster_id="c", node=node, data_id=f"d{node}", members=members)
        store = Store.open(disk)
        self.node = Node(
            store.identity,
            durable=store.take_durable_state(),
            rng=random.Random(node),
            now=monotonic_us(),
            raft_state_bytes=store.raft_state_bytes,
            info=NodeInfo(started_ms=wall_clock_ms()),
        )
        self.loop, self.peers = Loop(), Peers()
        self.driver = Driver(
            self.node,
            self.loop,  # type: ignore[arg-type]  # the part that a driver uses
            peers=self.peers,
            log=Log(store),
            snapshots=NoSnapshots(),
        )
        self.readers = {other: FrameReader() for other in NODES}
        self.profile: cProfile.Profile | None = None
        self.used_s = 0.0
        self.driver.start()

    def run(self, action: Callable[[], None]) -> None:
        """Runs an action and the turn after it, and measures the time."""
        if self.profile is not None:
            self.profile.enable()
        begun = time.perf_counter()
        action()
        self.loop.run()
        self.used_s += time.perf_counter() - begun
        if self.profile is not None:
            self.profile.disable()

    def receive(self, sender: NodeId, data: bytes) -> None:
        """Decodes frames of another server, and passes the messages to the driver."""
        reader = self.readers[sender]
        reader.feed(data)
        messages: list[PeerMessage] = []
        while (frame := reader.next_frame(MAX_FRAME_BYTES)) is not None:
            messages.append(decode_message(frame[1]))
        self.driver.received(sender, messages)


class Cluster:
    """Three servers, of which the first is the leader, and its clients."""

    def __init__(self, connections: int) -> None:
        self.servers = {node: Server(node) for node in NODES}
        self.leader, self.follower = self.servers[NODES[0]], self.servers[NODES[1]]
        while not self.leader.node.raft.is_leader:
            time.sleep(0.01)
            self.leader.run(self.leader.loop.fire)
            self._exchange()
        self._clients = {
            self.leader.driver.clients.connected(client): client
            for client in [Client() for _ in range(connections)]
        }
        self.execute(command("SET"), 1)

    def execute(self, commands: bytes, count: int) -> tuple[float, float]:
        """Sends the same commands from each client.

        Args:
            commands: the encoded commands.
            count: their number.

        Returns:
            The seconds that the leader and a follower have used.
        """
        self.leader.used_s = self.follower.used_s = 0.0
        self.leader.run(lambda: self._send(commands))
        self._exchange()
        for client in self._clients.values():
            assert client.replies == count, "each command is answered before the next batch"
            client.replies = 0
        return self.leader.used_s, self.follower.used_s

    def _send(self, commands: bytes) -> None:
        for connection in self._clients:
            self.leader.driver.clients.read_buffer()[: len(commands)] = commands
            self.leader.driver.clients.data(connection, len(commands))

    def _exchange(self) -> None:
        """Delivers messages until no server has any more."""
        while any(server.peers.sent or server.loop.is_due for server in self.servers.values()):
            for node, server in self.servers.items():
                server.run(lambda: None)
                sent, server.peers.sent = server.peers.sent, []
                for to, data in sent:
                    other = self.servers[to]
                    other.run(partial(other.receive, node, data))


def command(operation: str) -> bytes:
    key, value = "key:000000012345", "x" * 64
    return encode_command("SET", key, value) if operation == "SET" else encode_command("GET", key)


def measure(operation: str, connections: int, pipeline: int) -> tuple[float, float]:
    """Returns the microseconds that a batch takes at the leader and at a follower."""
    cluster = Cluster(connections)
    commands = command(operation) * pipeline
    repeats = max(100, REPEATED_COMMANDS // (connections * pipeline))
    samples = [cluster.execute(commands, pipeline) for _ in range(repeats)]
    leader, follower = (sorted(side)[repeats // 10] * 1e6 for side in zip(*samples, strict=True))
    return leader, follower


def profile(operation: str, connections: int, pipeline: int, *, of_leader: bool) -> None:
    """Prints the functions that take the most time on one side."""
    cluster = Cluster(connections)
    commands = command(operation) * pipeline
    cluster.execute(commands, pipeline)
    server = cluster.leader if of_leader else cluster.follower
    server.profile = cProfile.Profile()
    for _ in range(PROFILED_BATCHES):
        cluster.execute(commands, pipeline)
    print(f"{PROFILED_BATCHES} batches:")
    pstats.Stats(server.profile).sort_stats("tottime").print_stats(40)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--operation", choices=["SET", "GET"], default="SET")
    parser.add_argument("--profile", choices=["leader", "follower"])
    parser.add_argument("--batch", choices=BATCHES, default="1 x 1", help="the batch to profile")
    arguments = parser.parse_args()
    if arguments.profile is not None:
        shape = BATCHES[arguments.batch]
        profile(arguments.operation, *shape, of_leader=arguments.profile == "leader")
        return
    print(f"{'microseconds':12} {'leader':>8} {'follower':>8} {'all nodes, per command':>24}")
    for name, (connections, pipeline) in BATCHES.items():
        leader, follower = measure(arguments.operation, connections, pipeline)
        each = (leader + 2 * follower) / (connections * pipeline)
        print(f"{name:12} {leader:8.0f} {follower:8.0f} {each:24.2f}")


if __name__ == "__main__":
    main()
