"""Buffers and parses the commands that a client has sent and the proxy has not started yet."""

from collections import deque
from typing import Final

from quorate.client.core.pipelines.requests import Words
from quorate.node.requests.parser import Parser
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_parser import RequestParser

CHUNK_BYTES: Final = 64 * 1024
"""The amount parsed at a time. Parsed commands use several times as much memory as raw input."""
FIRST_RUN_COMMANDS = 16


class ClientInput:
    """Buffers a client's bytes, and parses them one chunk at a time.

    Invariant: `commands` were sent before all unparsed bytes. The next chunk is parsed only when
    `commands` is empty.
    """

    def __init__(self, limits: Parser, now: int) -> None:
        self.commands: deque[Words] = deque()
        self.arrived_at = now
        """When the first of `commands` arrived."""
        self.received_at = now
        """When the latest bytes arrived."""
        self.unparsed_bytes = 0
        self.is_read = True
        """Whether the socket was last told to read."""
        self.error: ProtocolError | None = None
        """The protocol error that follows `commands`, if there is one."""
        self.run_commands = FIRST_RUN_COMMANDS
        """How many commands may be sent together. It adapts to the size of their replies."""
        self.last_command = b""
        """The name of the command that was started last, for `CLIENT LIST`."""
        self._chunks: deque[tuple[int, bytes]] = deque()  # each with the time of its arrival
        self._parsed_bytes = 0  # the raw size of `commands`
        self._parser = RequestParser(limits.limits.request)
        self._parser.large_limits = limits.large_limits

    @property
    def is_empty(self) -> bool:
        """Whether nothing is waiting, not even a part of a command."""
        return not (self.commands or self._chunks or self._parser.is_inside_request)

    @property
    def buffered_bytes(self) -> int:
        return self.unparsed_bytes + self._parsed_bytes + self._parser.kept_bytes

    def add(self, data: bytes, now: int) -> None:
        self.received_at = now
        if len(data) <= CHUNK_BYTES:
            self._chunks.append((now, data))
        else:
            begins = range(0, len(data), CHUNK_BYTES)
            self._chunks += [(now, data[begin : begin + CHUNK_BYTES]) for begin in begins]
        self.unparsed_bytes += len(data)

    def parse(self, waiting_since: int) -> bool:
        """Refills `commands`, and returns whether there are any.

        Chunks that arrived up to `waiting_since` have the same deadline, so they may be merged.
        """
        self._parsed_bytes, chunks = 0, self._chunks
        while chunks and not self.commands:
            self.arrived_at, data = chunks.popleft()
            while chunks and len(data) < CHUNK_BYTES and chunks[0][0] <= waiting_since:
                data += chunks.popleft()[1]
            self.unparsed_bytes -= len(data)
            size = self._parser.kept_bytes + len(data)
            try:
                self.commands += self._parser.receive(data)
            except ProtocolError as error:
                self.clear()
                self.commands += error.requests
                self.error = error
            self._parsed_bytes = size if self.commands else 0
        return bool(self.commands)

    def clear(self) -> None:
        """Drops everything that is waiting. No further input may follow."""
        self.commands.clear()
        self._chunks.clear()
        self._parser.stop_keeping()
        self.unparsed_bytes, self.error = 0, None
