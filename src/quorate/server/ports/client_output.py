"""Sends the replies of each turn, and reports the progress of slow readers to the node.

Large replies are sent only within a time budget. The rest waits for the next turn, so that no flood
of replies keeps a node from its peers for an election timeout.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, Protocol

from quorate.node.gateway import Gateway
from quorate.runtime.clock import monotonic_us

REPLY_TIME_US = 20_000
"""How long one turn sends large replies. The rest waits for the next turn."""
LONG_REPLY_BYTES: Final = 4 * 1024
"""Larger replies are sent only within `REPLY_TIME_US`."""
UNSENT_PERIOD_US = 100_000
"""How often the progress of clients that read slowly is checked."""


class ClientConnection(Protocol):
    """A client's connection, as the driver sees it."""

    def send(self, data: bytes) -> None:
        """Sends replies."""

    @property
    def unsent_bytes(self) -> int:
        """How many bytes of replies the client's socket has not taken."""

    def close_when_sent(self) -> None:
        """Ends the connection after the replies."""

    def finish_when_sent(self) -> None:
        """Ends the connection after the replies, even if the client is still sending."""

    def abort(self) -> None:
        """Ends the connection at once."""

    def pause_reading(self) -> None:
        """Stops reading from the client."""

    def resume_reading(self) -> None:
        """Reads from the client again."""


@dataclass(slots=True)
class _Delayed:
    """Replies that wait for the next turn, because the first of them is large.

    Attributes:
        replies: the replies, in order.
        end: if set, closes the connection after the replies.
    """

    replies: list[bytes] = field(default_factory=list)
    end: Callable[[], None] | None = None


class ClientOutput:
    """What one node sends to its clients.

    Args:
        gateway: learns how much is unsent.
        clients: the open connections, by id.
        on_event: called when another turn is needed.

    Attributes:
        delayed: the replies that wait for the next turn, by connection; read-only.
        slow_readers: the connections with replies that their sockets have not taken; read-only.
    """

    def __init__(
        self, gateway: Gateway, clients: dict[int, ClientConnection], on_event: Callable[[], None]
    ) -> None:
        self.delayed: dict[int, _Delayed] = {}
        self.slow_readers: dict[int, ClientConnection] = {}
        self._gateway = gateway
        self._clients = clients
        self._on_event = on_event
        self._reported_us = 0

    def send(self, replies: list[tuple[int, bytes]], now: int) -> None:
        """Sends replies, large ones only as long as there is time.

        To the node, delayed replies look like those that a client's socket has not taken. The list
        is emptied during the call, since many large replies take up much memory.
        """
        until = now + REPLY_TIME_US
        for connection in list(self.delayed):
            self._send_delayed(connection)
            if monotonic_us() >= until:
                break
        replies.reverse()
        while replies:
            connection, data = replies.pop()
            client = self._clients.get(connection)
            if client is None:
                continue
            delayed = self.delayed.get(connection) if self.delayed else None
            if delayed is None:
                if len(data) <= LONG_REPLY_BYTES or monotonic_us() < until:
                    client.send(data)
                    continue
                delayed = self.delayed[connection] = _Delayed()
            delayed.replies.append(data)
            size = sum(map(len, delayed.replies))
            self._gateway.clients.client_unsent(connection, size, monotonic_us())
        if self.delayed:
            self._on_event()

    def _send_delayed(self, connection: int) -> None:
        delayed = self.delayed.pop(connection, None)
        if delayed is not None:
            client = self._clients[connection]
            for data in delayed.replies:
                client.send(data)
            self.set_unsent(connection, client.unsent_bytes)
            if delayed.end is not None:
                delayed.end()

    def end_after_replies(self, connection: int, end: Callable[[], None]) -> None:
        """Calls `end` as soon as no reply of a connection is delayed."""
        delayed = self.delayed.get(connection)
        if delayed is None:
            end()
        else:
            delayed.end = end

    def set_unsent(self, connection: int, size: int) -> None:
        """Notes how many bytes of replies a client's socket has not taken."""
        if size:
            self.slow_readers[connection] = self._clients[connection]
        else:
            self.slow_readers.pop(connection, None)
        self._gateway.clients.client_unsent(connection, size, monotonic_us())
        self._on_event()

    def report_progress(self) -> None:
        """Reports the unsent bytes of all slow readers, once in `UNSENT_PERIOD_US`."""
        now = monotonic_us()
        if now >= self._reported_us + UNSENT_PERIOD_US:
            self._reported_us = now
            for connection, client in self.slow_readers.items():
                self._gateway.clients.client_unsent(connection, client.unsent_bytes, now)

    def forget(self, connection: int) -> None:
        """Drops the replies of a connection that has ended."""
        self.slow_readers.pop(connection, None)
        self.delayed.pop(connection, None)
