"""Buffers and parses the commands that a client has sent and the proxy has not started yet."""

from collections import deque
from typing import Final

from quorate.client.core.pipelines.requests import Words
from quorate.node.definitions.parser import Parser
from quorate.proxy.core.stream.discarding import DiscardedCommands
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_parser import RequestParser

CHUNK_BYTES: Final = 64 * 1024
"""The amount parsed at a time. Parsed commands use several times as much memory as raw input."""
_SMALL_CHUNK_BYTES: Final = 4096


class ClientInput:
    """Buffers a client's bytes, and parses them one chunk at a time.

    Invariant: the waiting commands were sent before the `discarded` ones, and these before all
    unparsed bytes. Only `parse_ahead` adds to the waiting commands before both groups are gone.
    """

    def __init__(self, limits: Parser, now: int) -> None:
        self.waiting = 0
        """The number of commands that are parsed and not started."""
        self.arrived_at = now
        """When the first waiting command arrived."""
        self.received_at = now
        """When the latest bytes arrived."""
        self.unparsed_bytes = 0
        self.discarded: DiscardedCommands | None = None
        """Set while further input is discarded."""
        self.error: ProtocolError | None = None
        """The protocol error that follows the commands, if there is one."""
        self.last_command = b""
        """The name of the command that was started last."""
        self._commands: list[Words] = []  # the last `waiting` of them have not been taken
        self._chunks: deque[tuple[int, bytes]] = deque()  # each with the time of its arrival
        self._parsed_bytes = 0  # the raw size of `_commands`
        self._limits = limits
        self._parser = self._new_parser()

    def _new_parser(self) -> RequestParser:
        parser = RequestParser(self._limits.limits.request)
        parser.large_limits = self._limits.large_limits
        return parser

    @property
    def owes_replies(self) -> bool:
        return self.waiting > 0 or self.discarded is not None

    @property
    def is_between_commands(self) -> bool:
        """Whether all received bytes are parsed, and end with a complete command."""
        return not (self.unparsed_bytes or self._parser.is_inside_request)

    @property
    def is_empty(self) -> bool:
        return not self.owes_replies and self.is_between_commands

    @property
    def buffered_bytes(self) -> int:
        return self.unparsed_bytes + self._parsed_bytes + self._parser.kept_bytes

    # ------------------------------------------------------------------ bytes

    def add(self, data: bytes, now: int) -> None:
        self.received_at, chunks = now, self._chunks
        if len(data) > CHUNK_BYTES:
            begins = range(0, len(data), CHUNK_BYTES)
            chunks.extend([(now, data[begin : begin + CHUNK_BYTES]) for begin in begins])
        elif self.unparsed_bytes > CHUNK_BYTES and len(chunks[-1][1]) < _SMALL_CHUNK_BYTES:
            arrived_at, earlier = chunks.pop()  # many small chunks would use uncounted memory
            chunks.append((arrived_at, earlier + data))
        else:
            chunks.append((now, data))
        self.unparsed_bytes += len(data)

    def parse(self, waiting_since: int) -> bool:
        """Parses the next commands, and returns whether there are any.

        Chunks that arrived up to `waiting_since` have the same deadline, so they may be merged.
        """
        assert not self.owes_replies
        self._commands, self._parsed_bytes, chunks = [], 0, self._chunks
        while self.unparsed_bytes and not self.waiting:
            self.arrived_at, data = chunks.popleft()
            while chunks and len(data) < CHUNK_BYTES and chunks[0][0] <= waiting_since:
                data += chunks.popleft()[1]
            size = self._parser.kept_bytes + len(data)
            self._commands = self._split(data)
            self.waiting = len(self._commands)
            self._parsed_bytes = size if self.waiting else 0
        return self.waiting > 0

    def parse_ahead(self, most_commands: int, most_bytes: int = CHUNK_BYTES) -> bool:
        """Adds later commands to a short series of parsed ones. Returns whether it found any."""
        before = len(self._commands)
        if self.discarded is not None or before >= most_commands or self._parsed_bytes > most_bytes:
            return False
        while self.unparsed_bytes and len(self._commands) == before:
            self.arrived_at, data = self._chunks.popleft()
            size = self._parser.kept_bytes + len(data)
            if commands := self._split(data):
                self._commands += commands
                self._parsed_bytes += size
                self.waiting += len(commands)
        return len(self._commands) > before

    def _split(self, data: bytes) -> list[Words]:
        self.unparsed_bytes -= len(data)
        try:
            return self._parser.receive(data)
        except ProtocolError as error:
            self._chunks.clear()
            self.unparsed_bytes, self.error = 0, error
            return list(error.requests)

    def clear(self) -> None:
        """Drops everything that is waiting. No further input may follow."""
        self._chunks.clear()
        self._commands, self._parser = [], self._new_parser()
        self.waiting = self.unparsed_bytes = self._parsed_bytes = 0
        self.discarded = self.error = None

    # ------------------------------------------------------------------ waiting commands

    @property
    def first(self) -> Words:
        assert self.waiting
        return self._commands[-self.waiting]

    def peek(self, most: int) -> list[Words]:
        begin = len(self._commands) - self.waiting
        return self._commands[begin : begin + most]

    def peek_from_current(self, most: int) -> list[Words]:
        """Like `peek`, but starts with the command that was taken last."""
        begin = max(0, len(self._commands) - self.waiting - 1)
        return self._commands[begin : begin + most]

    def take(self) -> Words:
        command = self.first
        self.waiting -= 1
        return command

    def skip(self, count: int) -> None:
        assert count <= self.waiting
        self.waiting -= count

    def rewind(self, count: int) -> None:
        """Makes the commands that were taken last wait again, unless the input was cleared."""
        self.waiting = min(self.waiting + count, len(self._commands))

    def note_start(self, name: bytes) -> None:
        self.last_command = name

    # ------------------------------------------------------------------ discarding

    @property
    def can_discard(self) -> bool:
        """Whether `discard` or `discard_partial_command` would free memory."""
        return self.unparsed_bytes > 0 or self._parser.kept_bytes > CHUNK_BYTES

    def begin_discarding(self, now: int) -> None:
        assert self.discarded is None
        self.discarded = DiscardedCommands(now)

    def discard(self, most_chunks: int) -> None:
        assert self.discarded is not None
        for _ in range(most_chunks):
            if self._chunks:
                self.discarded.add(self._split(self._chunks.popleft()[1]))

    def discard_partial_command(self) -> None:
        """Drops a command that is still arriving. From now on, the parser can only count."""
        assert self.discarded is not None
        self.discarded.add_unidentified(self._parser.stop_keeping())

    def stop_discarding(self) -> None:
        self.discarded = None
