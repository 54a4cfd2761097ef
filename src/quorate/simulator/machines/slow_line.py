"""A link from one simulated server to another, with limited bandwidth and with receipts.

The link carries the same bytes as in production: a `PeerConnection` at each end splits large
messages into pieces and acknowledges them. As with TCP, nothing is lost, duplicated or reordered.
While the link is cut, all data waits.
"""

from collections import defaultdict, deque
from collections.abc import Callable
from functools import partial
from typing import Protocol

from quorate.raft.configuration import NodeId
from quorate.raft.messages import PeerMessage
from quorate.simulator.machines.scheduler import Scheduler
from quorate.wire.peer_hello import Hello
from quorate.wire.peer_link import PeerConnection

_PACKET_BYTES = 4096
_RETRY_US = 20_000
"""The retransmission interval while the link is cut."""
FULL_SPEED = 10**9
"""The speed, in bytes per second, of a direction that is not limited."""


class LineEnd(Protocol):
    """The interface that a `SlowLine` needs from the server at each end."""

    def link_carries(self, peer: NodeId, *, is_carrying: bool) -> None:
        """Reports that a large message to another server is under way, or has arrived."""

    def sign_of_life(self, peer: NodeId) -> None:
        """Reports that a piece has arrived from another server, or was acknowledged by it."""


class _Pipe:
    """Carries bytes in one direction, one packet at a time."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        bytes_per_s: int,
        latency_us: int,
        is_cut: Callable[[], bool],
        deliver: Callable[[bytes], None],
    ) -> None:
        self.bytes_per_s = bytes_per_s
        self.is_closed = False
        self._scheduler = scheduler
        self._latency_us = latency_us
        self._is_cut = is_cut
        self._deliver = deliver
        self._packets: deque[bytes] = deque()

    def write(self, data: bytes) -> None:
        is_idle = not self._packets
        for begin in range(0, len(data), _PACKET_BYTES):
            self._packets.append(data[begin : begin + _PACKET_BYTES])
        if is_idle and self._packets:
            self._start_packet()

    def _start_packet(self) -> None:
        duration = len(self._packets[0]) * 1_000_000 // self.bytes_per_s
        self._scheduler.after(duration, self._packet_sent)

    def _packet_sent(self) -> None:
        if self.is_closed:
            return
        if self._is_cut():
            self._scheduler.after(_RETRY_US, self._packet_sent)
            return
        self._scheduler.after(self._latency_us, partial(self._arrive, self._packets.popleft()))
        if self._packets:
            self._start_packet()

    def _arrive(self, packet: bytes) -> None:
        if not self.is_closed:
            self._deliver(packet)


class SlowLine:
    """A connection over a bandwidth-limited link.

    Args:
        bytes_per_s: the bandwidth from the sender to the receiver. The reverse direction is fast.
        latency_us: the delay added to each packet.
        heard_at: when data last arrived on each open connection, by sender and receiver. The line
            updates its own entry, and reads the entry of the opposite connection.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        sender: tuple[NodeId, LineEnd],
        receiver: tuple[NodeId, LineEnd],
        *,
        bytes_per_s: int,
        latency_us: int,
        is_cut: Callable[[], bool],
        is_cut_back: Callable[[], bool],
        heard_at: dict[tuple[NodeId, NodeId], int],
    ) -> None:
        self._heard_at = heard_at
        self._scheduler = scheduler
        self._sender, self._sending_end = sender
        self._receiver, self._receiving_end = receiver
        self._here, self._there = _connected(self._sender, self._receiver, latency_us)
        self._is_carrying = False
        self._deliveries: defaultdict[
            tuple[type[PeerMessage], int], deque[Callable[[PeerMessage], None]]
        ] = defaultdict(deque)  # a queue per id, because a duplicated request is answered twice
        self._out = _Pipe(
            scheduler,
            bytes_per_s=bytes_per_s,
            latency_us=latency_us,
            is_cut=is_cut,
            deliver=self._received,
        )
        self._back = _Pipe(
            scheduler,
            bytes_per_s=FULL_SPEED,
            latency_us=latency_us,
            is_cut=is_cut_back,
            deliver=self._acknowledged,
        )

    def send(self, message: PeerMessage, deliver: Callable[[PeerMessage], None]) -> None:
        """Sends a message; `deliver` is called with it when all of it has arrived."""
        self._deliveries[type(message), message.id].append(deliver)
        self._out.write(self._here.send([message], self._scheduler.now))
        self._report_carrying()

    def end_limit(self) -> None:
        """Removes the bandwidth limit, also for data that is already queued."""
        self._out.bytes_per_s = FULL_SPEED

    def close(self) -> None:
        """Ends the connection; data in transit is lost."""
        self._out.is_closed = self._back.is_closed = True
        if self._is_carrying:
            self._is_carrying = False
            self._sending_end.link_carries(self._receiver, is_carrying=False)

    def _received(self, packet: bytes) -> None:
        self._heard_at[self._sender, self._receiver] = self._scheduler.now
        messages = self._there.receive(packet)
        self._back.write(self._there.take_output(self._scheduler.now))
        for message in messages:
            self._deliveries[type(message), message.id].popleft()(message)
        if not messages:
            self._receiving_end.sign_of_life(self._sender)

    def _acknowledged(self, receipt: bytes) -> None:
        self._here.receive(receipt)
        self._out.write(self._here.take_output(self._scheduler.now))
        self._report_carrying()
        heard_at = self._heard_at.get((self._receiver, self._sender))
        if self._here.receipts_are_contact(heard_at=heard_at):
            self._sending_end.sign_of_life(self._receiver)

    def _report_carrying(self) -> None:
        if self._here.is_carrying != self._is_carrying:
            self._is_carrying = not self._is_carrying
            self._sending_end.link_carries(self._receiver, is_carrying=self._is_carrying)


def _connected(
    sender: NodeId, receiver: NodeId, latency_us: int
) -> tuple[PeerConnection, PeerConnection]:
    """Returns both ends of a connection that has completed its handshake."""
    here, there = (
        PeerConnection(
            Hello(cluster_id="", sender=me, to=None, data_id="", boot=1, client_address="")
        )
        for me in (sender, receiver)
    )
    there.receive(here.greet())
    there.accept()
    here.receive(there.greet())
    here.accept(round_trip_us=2 * latency_us)
    return here, there
