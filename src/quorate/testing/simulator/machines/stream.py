"""A client's connection to a simulated server."""

from collections.abc import Callable
from functools import partial
from typing import Protocol

from quorate.testing.simulator.machines.network import Network
from quorate.testing.simulator.machines.scheduler import Scheduler


class StreamServer(Protocol):
    """The server's end of a stream."""

    def stream_opened(self, stream: "ClientStream") -> bool:
        """Accepts a client's connection; returns False if the server is down."""

    def stream_data(self, stream: "ClientStream", data: bytes) -> None:
        """Handles bytes that the client has sent."""

    def stream_lost(self, stream: "ClientStream") -> None:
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
    """One connection. Data arrives in order, each piece after a latency of its own.

    Args:
        scheduler: virtual time.
        network: determines latencies, and how data is split.
        server: the end that is called.
        client: the end that calls.

    Attributes:
        arrived_bytes: how many of the client's bytes have reached the server.
        tap: gets the bytes that the server sends, also those that will never arrive.
    """

    def __init__(
        self, scheduler: Scheduler, network: Network, server: StreamServer, client: StreamClient
    ) -> None:
        self.arrived_bytes = 0
        self.tap: Callable[[bytes], None] | None = None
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

    def close_when_sent(self) -> None:
        """Ends the connection once the client has what the server has sent."""
        self._arrive(to_server=False, action=self.close)

    def close(self) -> None:
        """Ends the connection; each end notices after a while, and data under way is lost."""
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
        arrival = self._scheduler.now + self._network.latency()
        arrival = max(arrival, self._last_arrival[to_server])
        self._last_arrival[to_server] = arrival
        self._scheduler.at(arrival, action)
