"""Moves data between the client sockets and the node's gateway, in each turn of the driver.

A flood of requests or replies must not keep a node from talking to its peers for an election
timeout. Each turn therefore has one time budget for input and another for large replies. Work that
exceeds a budget waits for the next turn.
"""

import asyncio
import logging
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, Protocol, cast

from quorate.node.calls.requests import Request
from quorate.node.gateway import Gateway
from quorate.node.ready import GatewayReady
from quorate.runtime.clock import monotonic_us
from quorate.server.clients.spool import QUIET_US, RefusedPipeline

DATA_TIME_US: Final = 20_000
"""How long one turn handles data from clients. The rest waits for the next turn."""
SLICE_BYTES: Final = 4 * 1024
"""Input is processed in slices of this size, with a clock check after each slice.

Input left over from earlier turns is processed round-robin, one slice per client. A slice is
extended to cover the rest of a long value, since that only needs to be copied.
"""
UNAUTHENTICATED_SLICE_BYTES: Final = 64
"""The slice size before a client logs in. Each slice counts as at least one rejected request."""
READ_BYTES = 256 * 1024
"""The maximum size of one read from a client, before any limit is checked."""
MAX_UNPROCESSED_BYTES = 16 * 1024 * 1024
"""Once this much input is waiting across all clients, reads shrink to `SLICE_BYTES`.

New clients are then still served, while a flood from thousands of clients stays in their sockets.
"""
EVICTION_LOG_PERIOD_US = 10_000_000
"""How often evicted clients are logged, in one line for all of them."""

REPLY_TIME_US = 20_000
"""How long one turn sends large replies. The rest waits for the next turn."""
LONG_REPLY_BYTES: Final = 4 * 1024
"""Larger replies are sent only within `REPLY_TIME_US`."""
UNSENT_PERIOD_US = 100_000
"""How often the progress of clients that read slowly is checked."""

_log = logging.getLogger(__name__)


class ClientConnection(Protocol):
    """A client's connection, as the driver sees it."""

    def send(self, data: bytes) -> None:
        """Sends replies."""

    @property
    def unsent_bytes(self) -> int:
        """The number of reply bytes that the client's socket has not accepted yet."""

    def close_when_sent(self) -> None:
        """Closes the connection after sending the replies."""

    def finish_when_sent(self) -> None:
        """Closes the connection after delivering the replies, even if more input arrives."""

    def abort(self) -> None:
        """Closes the connection immediately."""

    def pause_reading(self) -> None:
        """Stops reading from the client."""

    def resume_reading(self) -> None:
        """Reads from the client again."""


class Clients:
    """All clients of one node.

    Args:
        on_data: called when a client has sent something.
        on_event: called when another turn is needed for a different reason.
    """

    def __init__(
        self, gateway: Gateway, *, on_data: Callable[[], None], on_event: Callable[[], None]
    ) -> None:
        self._gateway = gateway
        self._on_data = on_data
        self._on_event = on_event
        self._clients: dict[int, ClientConnection] = {}
        self._paused: dict[int, ClientConnection] = {}
        self._output = _ClientOutput(gateway, self._clients, on_event)
        self._evicted = 0
        self._evictions_logged_us = -EVICTION_LOG_PERIOD_US
        self._read_buffer = self._offered = memoryview(bytearray(READ_BYTES))
        self._unprocessed: dict[int, memoryview] = {}  # views of the unprocessed ends of chunks
        self._unprocessed_bytes = 0  # counts whole chunks, since the views keep them alive
        self._data_until_us = 0
        self._is_leaving = False
        self._unfinished: set[int] = set()  # connections waiting to be closed
        self._unauthenticated: set[int] = set()  # may have logged in since
        self._refused: dict[int, RefusedPipeline] = {}
        self._spooling: set[int] = set()
        self._refusal_timer: asyncio.TimerHandle | None = None

    # ------------------------------------------------------------------ socket events

    def connected(
        self, client: ClientConnection, addresses: tuple[str, str] = ("", ""), descriptor: int = -1
    ) -> int:
        """Adds a client, and returns its connection id.

        `addresses` are the client's address and the local address that it connected to.
        `descriptor` is the socket's file descriptor.
        """
        connection = self._gateway.clients.open_connection(addresses, monotonic_us(), descriptor)
        self._clients[connection] = client
        if self._gateway.clients.is_unauthenticated(connection):
            self._unauthenticated.add(connection)
        if self._is_leaving:
            self._unfinished.add(connection)
        self._on_event()
        return connection

    @property
    def count(self) -> int:
        """The number of connected clients."""
        return len(self._clients)

    def read_buffer(self) -> memoryview:
        """Returns the read buffer shared by all clients. Call `data` right after each read."""
        return self._offered

    def data(self, connection: int, size: int) -> None:
        """Handles what was read from a client into the buffer."""
        if self._is_leaving:
            return  # the client connected while the others were paused
        now = monotonic_us()
        if not self._data_until_us:
            self._data_until_us = now + DATA_TIME_US
        if self._unprocessed:
            assert connection not in self._unprocessed, "nothing is read from a paused client"
        if (
            size <= SLICE_BYTES
            and now < self._data_until_us
            and not (self._unauthenticated and connection in self._unauthenticated)
            and not self._refused
        ):
            data = self._read_buffer[:size].tobytes()
            if self._gateway.clients.client_data(connection, data, now):
                self._pause(connection)
        else:
            self._process_slices(connection, self._read_buffer[:size], now)
        self._on_data()

    def request(self, connection: int, request: Request, *, size: int) -> None:
        """Handles a request of `size` bytes from an in-process client."""
        self._gateway.add_request(connection, request, size=size, now=monotonic_us())
        self._on_data()

    def unsent(self, connection: int, size: int) -> None:
        """Records how many reply bytes a client's socket has not accepted yet."""
        self._output.set_unsent(connection, size)

    def is_unauthenticated(self, connection: int) -> bool:
        return self._gateway.clients.is_unauthenticated(connection)

    def progressed(self, connection: int) -> None:
        """Notes that a client with unread replies is still sending."""
        self._gateway.clients.client_progressed(connection, monotonic_us())

    def set_spooling(self, connection: int, *, is_spooling: bool) -> None:
        """Records whether a client has input waiting in its spool."""
        if is_spooling:
            self._spooling.add(connection)
        else:
            self._spooling.discard(connection)

    def refuse_rest(self, connection: int, address: str) -> None:
        """Rejects all of a client's commands that have not reached the node yet."""
        if connection in self._refused or self._is_leaving:
            return
        parser, now = self._gateway.clients.take_parser(connection), monotonic_us()
        if parser is None:
            return
        self._refused[connection] = RefusedPipeline(parser, now)
        self._gateway.meter.refusals.add(["pipeline-size"], command="", client=address, now=now)
        self._on_event()

    def finished(self, connection: int) -> None:
        """Notes that a client will send nothing more. It may still read replies."""
        self._gateway.clients.finish_connection(connection)
        self._on_event()

    def lost(self, connection: int) -> None:
        """Removes a client that has disconnected."""
        self._gateway.clients.close_connection(connection, monotonic_us())
        self._clients.pop(connection, None)
        self._forget(connection)
        self._unfinished.discard(connection)
        self._on_event()  # the freed memory may unblock other clients

    def abort_all(self) -> None:
        """Closes all connections after the node stops, since the event loop may keep running."""
        for client in list(self._clients.values()):
            client.abort()

    def _forget(self, connection: int) -> None:
        self._output.forget(connection)
        self._paused.pop(connection, None)
        self._unauthenticated.discard(connection)
        self._refused.pop(connection, None)
        self._spooling.discard(connection)
        self._drop_unprocessed(connection)

    # ------------------------------------------------------------------ the driver's turn

    @property
    def has_unprocessed_data(self) -> bool:
        """Whether data was read from clients that has not reached the node yet."""
        return bool(self._unprocessed)

    def begin_turn(self) -> None:
        """Gives the node data left over from earlier turns, and reports slow readers."""
        self._process_earlier_data()
        if self._unfinished:
            self._finish_unfinished()
        if self._output.slow_readers:
            self._output.report_progress()

    def carry_out(self, ready: GatewayReady) -> None:
        """Sends replies and closes connections, as the gateway has requested."""
        for line in ready.audit:
            _log.info("%s", line)
        if ready.sleep_us:
            time.sleep(ready.sleep_us / 1e6)  # `DEBUG SLEEP` blocks the event loop on purpose
        if ready.replies or ready.answered or self._output.delayed:
            now = monotonic_us()
            if ready.answered:
                self._gateway.meter.replies_sent(ready.answered, now)
            self._output.send(ready.replies, now)
        for connection in ready.closing:
            if connection in self._refused:
                refused = self._refused[connection]
                refused.due_at = refused.due_at or monotonic_us()
            elif connection in self._clients:
                client = self._clients[connection]
                end = client.finish_when_sent if self._is_leaving else client.close_when_sent
                self._output.end_after_replies(connection, end)
        for connection in ready.broken:
            if connection in self._clients:
                client = self._clients[connection]
                self._output.end_after_replies(connection, client.finish_when_sent)
        if ready.killed:
            self._end_at_once(ready.killed)
        if ready.evicted or self._evicted:
            self._evict(ready.evicted)

    def end_turn(self) -> None:
        """Resumes reading from clients that are no longer congested."""
        self._data_until_us = 0
        if self._refused:
            self._send_refusals()
        self._resume_clients()

    # ------------------------------------------------------------------ refusals and evictions

    def _send_refusals(self) -> None:
        """Sends the next errors for rejected pipelines, and closes fully answered connections."""
        now = monotonic_us()
        for connection, refused in list(self._refused.items()):
            client = self._clients[connection]
            if refused.due_at is None or connection in self._output.delayed or client.unsent_bytes:
                continue
            has_input = connection in self._unprocessed or connection in self._spooling
            errors = refused.take_errors(now, has_input=has_input)
            if errors:
                client.send(errors)
                self._on_event()
            if refused.has_ended:
                del self._refused[connection]
                client.finish_when_sent()
            elif not errors and self._refusal_timer is None:
                loop = asyncio.get_running_loop()
                self._refusal_timer = loop.call_later(QUIET_US / 4e6, self._check_refusals)

    def _check_refusals(self) -> None:
        self._refusal_timer = None
        self._on_event()

    def _evict(self, connections: list[int]) -> None:
        """Disconnects clients that use too much memory."""
        self._evicted += self._end_at_once(connections)
        now = monotonic_us()
        if self._evicted and now >= self._evictions_logged_us + EVICTION_LOG_PERIOD_US:
            _log.warning(
                "closed the connections of %d clients that were stalled and using a lot of memory: "
                "they neither read their replies nor sent the rest of their requests",
                self._evicted,
            )
            self._evicted = 0
            self._evictions_logged_us = now

    def _end_at_once(self, connections: list[int]) -> int:
        """Aborts connections that the node has already dropped, and returns their number."""
        clients = [self._clients.pop(c) for c in connections if c in self._clients]
        for connection in connections:
            self._forget(connection)
        for client in clients:
            client.abort()
        return len(clients)

    # ------------------------------------------------------------------ shutdown

    def leave(self) -> None:
        """Stops reading from all clients."""
        self._is_leaving = True
        for connection in self._clients:
            self._pause(connection)

    def finish_all(self) -> None:
        """Closes each connection once all requests read from it are answered."""
        self._unfinished.update(self._clients)

    @property
    def have_all_answers(self) -> bool:
        """Whether the node got all data that was read, and no reply is delayed."""
        return not self._unprocessed and not self._output.delayed

    @property
    def have_read_all(self) -> bool:
        """Whether the clients' sockets have taken all replies."""
        return not self._output.slow_readers

    @property
    def are_gone(self) -> bool:
        """Whether no client is connected."""
        return not self._clients

    def _finish_unfinished(self) -> None:
        for connection in self._unfinished - self._unprocessed.keys():
            self._gateway.clients.finish_connection(connection)
            self._unfinished.remove(connection)

    # ------------------------------------------------------------------ data for later turns

    def _process_earlier_data(self) -> None:
        """Processes input from earlier turns round-robin, until the time budget is used up.

        Congested clients are skipped.
        """
        if not self._unprocessed:
            return
        now = monotonic_us()
        until = now + DATA_TIME_US
        waiting = deque(self._unprocessed)
        while waiting and now < until:
            connection = waiting.popleft()
            if self._is_congested(connection):
                continue
            data = self._unprocessed.pop(connection)
            rest, is_congested = self._process_slice(connection, data, now)
            if rest:
                self._unprocessed[connection] = rest  # move to the back of the queue
                if not is_congested:
                    waiting.append(connection)
            else:
                self._count_unprocessed(-_size_of_chunk(data))
            now = monotonic_us()

    def _drop_unprocessed(self, connection: int) -> None:
        data = self._unprocessed.pop(connection, None)
        if data is not None:
            self._count_unprocessed(-_size_of_chunk(data))

    def _count_unprocessed(self, change: int) -> None:
        self._unprocessed_bytes += change
        room = MAX_UNPROCESSED_BYTES - self._unprocessed_bytes
        self._offered = self._read_buffer[: max(room, SLICE_BYTES)]

    def _process_slices(self, connection: int, rest: memoryview, now: int) -> None:
        """Handles data as long as there is time, and keeps the rest for later turns."""
        is_congested = False
        while rest and not is_congested and now < self._data_until_us:
            rest, is_congested = self._process_slice(connection, rest, now)
            now = monotonic_us()
        if rest:
            self._unprocessed[connection] = memoryview(bytes(rest))
            self._count_unprocessed(len(rest))
        if rest or is_congested:
            self._pause(connection)

    def _process_slice(
        self, connection: int, data: memoryview, now: int
    ) -> tuple[memoryview, bool]:
        """Handles one slice; returns the rest, and whether the rest has to wait."""
        if connection in self._refused:
            refused = self._refused[connection]
            size = refused.missing_bytes + SLICE_BYTES
            refused.receive(data[:size].tobytes(), now)
            return data[size:], False
        if connection in self._unauthenticated and not self.is_unauthenticated(connection):
            self._unauthenticated.remove(connection)
        least = UNAUTHENTICATED_SLICE_BYTES if connection in self._unauthenticated else SLICE_BYTES
        size = self._gateway.clients.missing_bytes(connection) + least
        is_congested = self._gateway.clients.client_data(connection, data[:size].tobytes(), now)
        return data[size:], is_congested

    # ------------------------------------------------------------------ paused clients

    def _is_congested(self, connection: int) -> bool:
        return connection not in self._refused and self._gateway.clients.is_congested(connection)

    def _pause(self, connection: int) -> None:
        if connection in self._clients and connection not in self._paused:
            client = self._clients[connection]
            client.pause_reading()
            self._paused[connection] = client

    def _resume_clients(self) -> None:
        if not self._paused:
            return
        needs_turn = False  # thousands may be paused, so most are only looked up
        for connection, client in list(self._paused.items()):
            if connection in self._unprocessed:
                needs_turn = needs_turn or not self._is_congested(connection)
            elif not self._is_leaving and not self._is_congested(connection):
                del self._paused[connection]
                client.resume_reading()
        if needs_turn:
            self._on_event()


def _size_of_chunk(part: memoryview) -> int:
    """Returns the size of the whole chunk that a part keeps in memory."""
    return len(cast(bytes, part.obj))


@dataclass(slots=True)
class _Delayed:
    """Replies that wait for the next turn, because the first of them is large."""

    replies: list[bytes] = field(default_factory=list)
    end: Callable[[], None] | None = None
    """If set, closes the connection after the replies."""


class _ClientOutput:
    """Sends the replies of each turn, and reports the progress of slow readers to the node."""

    def __init__(
        self, gateway: Gateway, clients: dict[int, ClientConnection], on_event: Callable[[], None]
    ) -> None:
        self.delayed: dict[int, _Delayed] = {}
        """The replies that wait for the next turn, by connection; read-only."""
        self.slow_readers: dict[int, ClientConnection] = {}
        """The connections with replies that their sockets have not taken; read-only."""
        self._gateway = gateway
        self._clients = clients
        self._on_event = on_event
        self._reported_us = 0

    def send(self, replies: list[tuple[int, bytes]], now: int) -> None:
        """Sends replies, and delays large ones once the time budget is used up.

        The node sees delayed replies as bytes that the client's socket has not accepted. `replies`
        is emptied during the call, so that large replies are freed early.
        """
        until = now + REPLY_TIME_US
        if self.delayed:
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
        """Calls `end` as soon as the connection has no delayed replies."""
        delayed = self.delayed.get(connection)
        if delayed is None:
            end()
        else:
            delayed.end = end

    def set_unsent(self, connection: int, size: int) -> None:
        """Records how many reply bytes a client's socket has not accepted yet."""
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
