"""The simulated network, which connects servers to each other and to their clients.

The fault model:

1. A message between servers may be lost or delivered twice. Each copy has its own latency, so
   messages are reordered, and a few take very long. A slow link adds a delay to every message.
2. A link from one server to another can be cut, in that direction only. Messages in flight are
   lost, unless the link is restored before they arrive.
3. A link's bandwidth can be limited (`slow_line`). A link can also be congested, as if it carried
   an endless large message: message pieces and heartbeats arrive, but no entries.
4. A server sends on the connection that it opened, and that connection can be blocked, as by a
   firewall. Unlike a cut, this spares the opposite connection, including the receipts and the
   handshake that return on it.
5. A client's connection is a byte stream. Data arrives in order, sometimes split into two pieces.
   When the connection closes, each end notices after a delay, and data in flight is lost. A client
   can also close only its own side, and still receives its replies.
6. Server N is in zone N modulo `ZONES`. Data between two zones takes `distance_us` longer, even
   after the faults have ended. A client that is in no zone is near all servers.
"""

import random
from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from typing import Protocol

from quorate.codec.peer import decode_message, encode_message
from quorate.raft.configuration import NodeId
from quorate.raft.messages import AppendEntries, InstallSnapshot, PeerMessage
from quorate.simulator.machines.scheduler import Scheduler, Trace
from quorate.simulator.machines.slow_line import FULL_SPEED, LineEnd, SlowLine
from quorate.simulator.settings import NetworkFaults

Link = tuple[NodeId, NodeId]
"""A one-way link between servers: (sender, receiver)."""
ZONES = 3


class Copy(Protocol):
    """A copy of a message, as a `Watcher` sees it."""

    def arrived(self) -> None:
        """Called when the copy is delivered."""

    def lost(self) -> None:
        """Called when the copy is lost, either immediately or in flight."""


class Watcher(Protocol):
    """Observes each copy of each message between servers."""

    def sent(
        self, sender: NodeId, to: NodeId, message: PeerMessage | None, *, is_twin: bool = False
    ) -> Copy:
        """Called for each copy of a message.

        `message` is None for a hello. `is_twin` marks a duplicate of the previous message.
        """


class Network:
    """Delivers messages between servers, and determines how clients' streams behave."""

    def __init__(
        self,
        scheduler: Scheduler,
        rng: random.Random,
        faults: NetworkFaults,
        trace: Trace,
        watcher: Watcher | None = None,
    ) -> None:
        self.faults = faults
        """The network's fault settings, which may be replaced at any time."""
        self.distance_us = 0
        """The additional one-way delay between two zones."""
        self.sent = 0
        """How many messages between servers were sent."""
        self._scheduler = scheduler
        self._rng = rng
        self._trace = trace
        self._watcher = watcher
        self._cuts: Counter[Link] = Counter()
        self._blocked: set[Link] = set()
        self._heard_at: dict[Link, int] = {}
        self._delays: dict[Link, int] = {}
        self._ends: dict[NodeId, LineEnd] = {}
        self._speeds: dict[Link, int] = {}
        self._congested: set[Link] = set()
        self._slow_lines: dict[Link, SlowLine] = {}
        self._longest_wait_us = 0

    def attach(self, node: NodeId, end: LineEnd) -> None:
        """Registers the listener for events on a server's bandwidth-limited links."""
        self._ends[node] = end

    def send(
        self,
        sender: NodeId,
        to: NodeId,
        message: PeerMessage,
        deliver: Callable[[NodeId, PeerMessage], None],
    ) -> None:
        """Sends a message; every copy that arrives is decoded again."""
        if (sender, to) in self._congested and not self._cuts[sender, to]:
            self._scheduler.after(self.latency(), partial(self._ends[to].sign_of_life, sender))
            if _has_data(message):
                return
        is_one_way = (to, sender) in self._blocked and (sender, to) not in self._blocked
        if is_one_way or (sender, to) in self._speeds:
            self._send_slowly(sender, to, message, partial(deliver, sender))
            return
        data = encode_message(message)
        self.carry(sender, to, data, lambda: deliver(sender, decode_message(data)), message)

    def _send_slowly(
        self,
        sender: NodeId,
        to: NodeId,
        message: PeerMessage,
        deliver: Callable[[PeerMessage], None],
    ) -> None:
        self.sent += 1
        self._trace.note(encode_message(message))
        line = self._slow_lines.get((sender, to))
        if line is None:
            line = self._slow_lines[sender, to] = SlowLine(
                self._scheduler,
                (sender, self._ends[sender]),
                (to, self._ends[to]),
                bytes_per_s=self._speeds.get((sender, to), FULL_SPEED),
                latency_us=self.latency() + self.distance_between(sender, to),
                is_cut=lambda: self._is_cut(sender, to, is_reply=False),
                is_cut_back=lambda: self._is_cut(to, sender, is_reply=True),
                heard_at=self._heard_at,
            )
        copy = None if self._watcher is None else self._watcher.sent(sender, to, message)
        sent_at = self._scheduler.now

        def arrive(received: PeerMessage) -> None:
            self.note_wait(since=sent_at)
            if copy is not None:
                copy.arrived()
            deliver(received)

        line.send(message, arrive)

    def _is_cut(self, sender: NodeId, to: NodeId, *, is_reply: bool) -> bool:
        connection = (to, sender) if is_reply else (sender, to)
        return self._cuts[sender, to] > 0 or connection in self._blocked

    def note_wait(self, *, since: int) -> None:
        """Records how long a message waited for bandwidth, or a candidate waited for a vote."""
        self._longest_wait_us = max(self._longest_wait_us, self._scheduler.now - since)

    def take_longest_wait_us(self) -> int:
        """Returns the longest wait that was recorded since the last call."""
        longest_us, self._longest_wait_us = self._longest_wait_us, 0
        return longest_us

    def carry(
        self,
        sender: NodeId,
        to: NodeId,
        data: bytes,
        deliver: Callable[[], None],
        message: PeerMessage | None = None,
        *,
        is_reply: bool = False,
    ) -> None:
        """Sends encoded data from one server to another; `deliver` is called for each copy.

        With `is_reply`, the data uses the connection that the other server has opened.
        """
        self.sent += 1
        self._trace.note(data)
        faults = self.faults
        if self._is_cut(sender, to, is_reply=is_reply) or self._rng.random() < faults.loss:
            if self._watcher is not None:
                self._watcher.sent(sender, to, message).lost()
            return

        def arrive(copy: Copy | None) -> None:
            is_cut = self._is_cut(sender, to, is_reply=is_reply)
            if copy is not None:
                (copy.lost if is_cut else copy.arrived)()
            if not is_cut:
                if not is_reply:
                    self._heard_at[sender, to] = self._scheduler.now
                deliver()

        copy = None
        for is_twin in (False, True) if self._rng.random() < faults.duplication else (False,):
            if self._watcher is not None:
                copy = self._watcher.sent(sender, to, message, is_twin=is_twin)
            delay = self.latency() + self._delays.get((sender, to), 0)
            self._scheduler.after(delay + self.distance_between(sender, to), partial(arrive, copy))

    def distance_between(self, one: int, other: int) -> int:
        """Returns the additional delay between two places. Each is a zone or a server's id."""
        return self.distance_us if (one - other) % ZONES else 0

    def latency(self) -> int:
        """Draws the latency of one message, or of one piece of a stream."""
        usual = 50 + self._rng.randrange(self.faults.latency_us)
        if self._rng.random() < self.faults.stray:
            return usual * (2 + self._rng.randrange(49))
        return usual

    def split(self, data: bytes) -> tuple[bytes, ...]:
        """Returns a stream's data in the pieces in which it arrives."""
        self._trace.note(data)
        if len(data) > 1 and self._rng.random() < self.faults.split:
            cut = self._rng.randrange(1, len(data))
            return data[:cut], data[cut:]
        return (data,)

    # ------------------------------------------------------------------ faults of links

    @property
    def is_partitioned(self) -> bool:
        return any(self._cuts.values())

    def cut(self, links: Iterable[Link]) -> None:
        """Blocks all messages on these links. Each call needs a matching `restore`."""
        self._cuts.update(links)

    def restore(self, links: Iterable[Link]) -> None:
        """Undoes one `cut`; does nothing after `heal`."""
        self._cuts.subtract(link for link in links if self._cuts[link])

    def block(self, links: Iterable[Link]) -> None:
        """Silently drops everything on these connections until `heal` is called."""
        self._blocked.update(links)

    def slow_down(self, links: Iterable[Link], delay_us: int) -> None:
        """Adds a delay to each message on some links."""
        self._delays.update(dict.fromkeys(links, delay_us))

    def count_slow_links(self, sender: NodeId) -> int:
        return sum(link[0] == sender for link in self._delays)

    def speed_up(self, links: Iterable[Link]) -> None:
        """Undoes `slow_down`."""
        for link in links:
            self._delays.pop(link, None)

    def limit_speed(self, links: Iterable[Link], bytes_per_s: int) -> None:
        self._speeds.update(dict.fromkeys(links, bytes_per_s))

    def end_limit(self, links: Iterable[Link]) -> None:
        """Undoes `limit_speed`."""
        for link in links:
            self._speeds.pop(link, None)
            line = self._slow_lines.pop(link, None)
            if line is not None:
                line.end_limit()

    def congest(self, links: Iterable[Link]) -> None:
        """Makes these links deliver only signs of life instead of entries and snapshots."""
        self._congested.update(links)

    def end_congestion(self, links: Iterable[Link]) -> None:
        """Undoes `congest`."""
        self._congested.difference_update(links)

    def connection_lost(self, one: NodeId, other: NodeId) -> None:
        """Drops the data in flight on the bandwidth-limited links between two servers."""
        for link in ((one, other), (other, one)):
            self._heard_at.pop(link, None)
            line = self._slow_lines.pop(link, None)
            if line is not None:
                line.close()

    def heal(self) -> None:
        """Undoes all faults of links."""
        self._cuts.clear()
        self._blocked.clear()
        self._delays.clear()
        self._congested.clear()
        self.end_limit([*self._speeds, *self._slow_lines])


def _has_data(message: PeerMessage) -> bool:
    has_entries = isinstance(message, AppendEntries) and bool(message.entries)
    return has_entries or isinstance(message, InstallSnapshot)


def links_between(side: set[NodeId], other: set[NodeId]) -> list[Link]:
    """Returns all links from one group of servers to another, and back."""
    pairs = [(one, another) for one in sorted(side) for another in sorted(other)]
    return pairs + [(another, one) for one, another in pairs]


# ---------------------------------------------------------------------- clients' connections


class StreamServer(Protocol):
    """The server's end of a stream."""

    def stream_opened(self, stream: ClientStream) -> bool:
        """Accepts a client's connection; returns False if the server is down."""

    def stream_data(self, stream: ClientStream, data: bytes) -> None:
        """Handles bytes that the client has sent."""

    def stream_ended(self, stream: ClientStream) -> None:
        """Handles the end of the client's input. The client may still read."""

    def stream_lost(self, stream: ClientStream) -> None:
        """Frees the state of a connection that has ended."""


class StreamClient(Protocol):
    """The client's end of a stream."""

    def connected(self) -> None:
        """Called when the server has accepted the connection."""

    def data_received(self, data: bytes) -> None:
        """Handles bytes that the server has sent."""

    def connection_lost(self) -> None:
        """Called when the connection was refused, or has ended."""


Dial = Callable[[str, StreamClient], "ClientStream"]
"""Connects a client to the server at an address."""


class ClientStream:
    """A client connection. Data arrives in order, and each piece has its own latency."""

    def __init__(
        self, scheduler: Scheduler, network: Network, server: StreamServer, client: StreamClient
    ) -> None:
        self.arrived_bytes = 0
        """How many of the client's bytes have reached the server."""
        self.distance_us = 0
        """The additional delay in each direction, if the server is in another zone."""
        self.tap: Callable[[bytes], None] | None = None
        """Called with all bytes that the server sends, including those that never arrive."""
        self._scheduler = scheduler
        self._network = network
        self._server = server
        self._client = client
        self._is_accepted = False
        self._is_over = False
        self._last_arrival = {True: 0, False: 0}
        self._arrive(to_server=True, action=self._accept)

    def send_to_server(self, data: bytes) -> None:
        if not self._is_over:
            for piece in self._network.split(data):
                self._arrive(to_server=True, action=partial(self._at_server, piece))

    def send_to_client(self, data: bytes) -> None:
        if self.tap is not None:
            self.tap(data)
        if not self._is_over:
            for piece in self._network.split(data):
                self._arrive(to_server=False, action=partial(self._at_client, piece))

    def end_input(self) -> None:
        """Closes only the client's side, after everything that the client has sent."""
        self._arrive(to_server=True, action=partial(self._server.stream_ended, self))

    def close_when_sent(self, *, to_server: bool = False) -> None:
        """Closes the connection once one end has received everything sent to it so far."""
        self._arrive(to_server=to_server, action=self.close)

    def close(self) -> None:
        """Closes the connection. Each end notices after a delay, and data in flight is lost."""
        if self._is_over:
            return
        self._is_over = True
        self._scheduler.after(self._network.latency(), self._client.connection_lost)
        if self._is_accepted:
            self._scheduler.after(self._network.latency(), lambda: self._server.stream_lost(self))

    def _accept(self) -> None:
        if self._is_over:
            return
        if not self._server.stream_opened(self):
            self.close()
            return
        self._is_accepted = True
        self._arrive(to_server=False, action=self._connected)

    def _connected(self) -> None:
        if not self._is_over:
            self._client.connected()

    def _at_server(self, data: bytes) -> None:
        if not self._is_over:
            self.arrived_bytes += len(data)
            self._server.stream_data(self, data)

    def _at_client(self, data: bytes) -> None:
        if not self._is_over:
            self._client.data_received(data)

    def _arrive(self, *, to_server: bool, action: Callable[[], None]) -> None:
        arrival = self._scheduler.now + self._network.latency() + self.distance_us
        arrival = max(arrival, self._last_arrival[to_server])
        self._last_arrival[to_server] = arrival
        self._scheduler.at(arrival, action)
