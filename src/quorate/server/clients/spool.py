"""Buffers client input that the node cannot accept yet, first in memory and then in a file.

All clients share one unnamed file, which exists only while in use. It is in the data directory,
because a container may have no other writable place. A thread does all the file I/O.

If the rest of a pipeline does not fit, each remaining command gets an error and the connection is
closed. Every command needs a reply, or the client would assume a connection failure and retry the
whole pipeline. The connection cannot stay open, because a rejected command may have been meant to
start a transaction or select a database.
"""

import asyncio
import os
import tempfile
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import IO, Protocol

from quorate.node.limits import NodeLimits
from quorate.runtime.files.directories import free_bytes
from quorate.runtime.process import resident_bytes
from quorate.server.disk.disk_thread import DiskThread
from quorate.storage.errors import StorageError
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_parser import RequestParser
from quorate.wire.resp_reply import encode_error

BLOCK_BYTES = 256 * 1024
LEAST_READ_BYTES = 16 * 1024
"""The size of reads from the file while the spool's memory is full."""
LOG_RESERVE_BYTES = 256 * 1024 * 1024
"""Space that stays free for the log, in addition to the space for a snapshot."""
_GROWTH_BYTES = 8 * 1024 * 1024
"""The free space is checked whenever the file has grown by this much."""
_HELPFUL_FRACTION = 16

REFUSAL = encode_error(
    "ERR", "pipeline exceeds maximum allowed size: not executed. Read replies while you send"
)
QUIET_US = 200_000
"""A rejected pipeline is considered complete when no input has arrived for this long."""
LONGEST_REFUSAL_US = 5_000_000
"""After rejecting for this long, close as soon as all commands received so far have replies."""
_ERRORS_AT_A_TIME = 512


class _File:
    """The spool file, divided into numbered block slots. Only the spool thread uses it."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._file: IO[bytes] | None = None
        self._allowed_bytes = 0

    def write(self, slot: int, data: bytes) -> bool:
        """Writes a block; False on failure. The file uses at most half of the spare disk space."""
        offset = slot * BLOCK_BYTES
        if offset >= self._allowed_bytes:
            spare = (free_bytes(self._directory) or 0) - LOG_RESERVE_BYTES - resident_bytes()
            if offset + _GROWTH_BYTES > spare:
                return False
            self._allowed_bytes = offset + _GROWTH_BYTES
        try:
            if self._file is None:
                self._file = tempfile.TemporaryFile(buffering=0, dir=self._directory)  # noqa: SIM115
            return os.pwrite(self._file.fileno(), data, offset) == len(data)
        except OSError:
            return False

    def read(self, slot: int, start: int, size: int) -> bytes:
        assert self._file is not None
        try:
            return os.pread(self._file.fileno(), size, slot * BLOCK_BYTES + start)
        except OSError as error:
            raise StorageError(f"cannot read a file in {self._directory}: {error}") from error

    def close(self) -> None:
        self._allowed_bytes = 0
        if self._file is not None:
            self._file.close()
            self._file = None


@dataclass(slots=True, eq=False)
class _Block:
    """A part of one client's input."""

    size: int
    data: bytes | None
    """The content; None while the block is only in the file."""
    slot: int | None = None
    """The block's slot in the file, if it has one."""
    taken: int = 0
    """The number of bytes already consumed."""
    is_busy: bool = False
    """Whether the thread is reading or writing this block."""
    is_dropped: bool = False


class SpoolHolder(Protocol):
    """A client with a spool."""

    @property
    def spooled_bytes(self) -> int: ...

    @property
    def is_idle(self) -> bool:
        """Whether the client has stopped both sending and reading."""
        ...

    def overflow(self) -> None:
        """Rejects the rest of the client's pipeline, which empties its spool."""
        ...


class SpoolSpace:
    """The memory and the file shared by all of a node's spools.

    Args:
        on_failure: called if the file cannot be read.
    """

    def __init__(
        self, directory: str, limits: NodeLimits, on_failure: Callable[[StorageError], None]
    ) -> None:
        self.memory_bytes = 0
        """The size of the input that is in memory."""
        self.holders: set[SpoolHolder] = set()
        """The clients whose pipelines have not been rejected."""
        self.filling: set[Spool] = set()
        """The spools of the clients that do not read."""
        self.unflushed: set[Spool] = set()
        """The spools with input that does not fill a block yet."""
        self._waiting: set[Callable[[], None]] = set()
        self._max_memory_bytes = limits.node_output_bytes // 4
        self._max_slots = limits.node_spool_bytes // BLOCK_BYTES
        self._file = _File(directory)
        self._thread = DiskThread(asyncio.get_running_loop(), "spool", on_failure=on_failure)
        self._slots = 0  # the number of slots in the file
        self._free_slots: list[int] = []
        self._without_slot: set[_Block] = set()  # in memory only because the file was full
        self._writes = 0
        self._refuses_from = 0.0

    @property
    def has_room(self) -> bool:
        """Whether more input may be added."""
        return self.memory_bytes < self._max_memory_bytes

    @property
    def share_bytes(self) -> int:
        """How much one client may add at a time."""
        return self._max_memory_bytes // 2 // max(1, len(self.filling))

    def wait_for_room(self, wake: Callable[[], None]) -> None:
        """Calls `wake` once, when there may be room again."""
        self._waiting.add(wake)
        self._make_room()

    def stop_waiting(self, wake: Callable[[], None]) -> None:
        self._waiting.discard(wake)

    def choose_refused(self, waiting: SpoolHolder, pause_s: float) -> list[SpoolHolder]:
        """Chooses whose pipelines to reject, after `waiting` has timed out waiting for space.

        All idle clients are chosen, unless that would free very little. In that case, all clients
        with at least the average spool size are chosen together. If they were rejected one by one,
        the last would time out and retry. No client is chosen within `pause_s` of the previous
        choice, which may have freed enough.
        """
        now = asyncio.get_running_loop().time()
        if now < self._refuses_from:
            return []
        self._refuses_from = now + pause_s
        holders = [each for each in self.holders if each.spooled_bytes or each is waiting]
        idle = [each for each in holders if each.is_idle]
        if sum(each.spooled_bytes for each in idle) > waiting.spooled_bytes // _HELPFUL_FRACTION:
            return idle
        average = sum(each.spooled_bytes for each in holders) // len(holders)
        return [each for each in holders if each.spooled_bytes >= average]

    def _make_room(self) -> None:
        if self._waiting and not self._writes:
            for spool in list(self.unflushed):
                spool.flush()

    def close(self) -> None:
        self._thread.close()
        self._file.close()

    def store(self, block: _Block) -> None:
        """Moves a block to the file, if half of the memory is taken and the file has room."""
        if self.memory_bytes < self._max_memory_bytes // 2:
            return
        if self._free_slots:
            block.slot = self._free_slots.pop()
        elif self._slots < self._max_slots:
            block.slot = self._slots
            self._slots += 1
        else:
            self._without_slot.add(block)
            return
        assert block.data is not None
        block.is_busy = True
        self._writes += 1
        self._thread.do(
            partial(self._file.write, block.slot, block.data), partial(self._stored, block)
        )

    def _stored(self, block: _Block, is_written: bool) -> None:  # noqa: FBT001 - a result
        self._writes -= 1
        block.is_busy = False
        if block.is_dropped:
            self.drop(block)
        elif is_written:
            block.data = None
            self.free_memory(block.size)
        else:
            self._free_slot(block)
            self._without_slot.add(block)
        self._make_room()

    def load(self, block: _Block, most: int, then: Callable[[bytes], None]) -> None:
        """Reads the next bytes of a block into memory; only a few if there is no room."""
        assert block.slot is not None
        size = min(block.size - block.taken, most if self.has_room else LEAST_READ_BYTES)

        def loaded(data: bytes) -> None:
            block.is_busy = False
            if block.is_dropped:
                self.drop(block)
                self.free_memory(size)
            else:
                then(data)

        block.is_busy = True
        self.memory_bytes += size
        self._thread.do(partial(self._file.read, block.slot, block.taken, size), loaded)

    def drop(self, block: _Block) -> None:
        """Frees the memory and the slot of a block, as soon as the thread is done with it."""
        block.is_dropped = True
        self._without_slot.discard(block)
        if not block.is_busy:
            had_slot = block.slot is not None
            self._free_slot(block)
            self.free_memory(0 if block.data is None else block.size)
            if had_slot and self._without_slot:
                self.store(self._without_slot.pop())

    def free_memory(self, size: int) -> None:
        self.memory_bytes -= size
        if self._waiting and self.has_room:
            for wake in self._waiting:
                asyncio.get_running_loop().call_soon(wake)
            self._waiting.clear()

    def _free_slot(self, block: _Block) -> None:
        if block.slot is None:
            return
        self._free_slots.append(block.slot)
        block.slot = None
        if len(self._free_slots) == self._slots:
            self._slots, self._free_slots = 0, []
            self._thread.do(self._file.close, lambda _: None)


class Spool:
    """A FIFO buffer for one client's input.

    Args:
        on_loaded: called when a file read started by `take` completes, so that data is available.
    """

    def __init__(self, space: SpoolSpace, on_loaded: Callable[[], None]) -> None:
        self.size = 0
        """The number of buffered bytes. Read-only."""
        self._space = space
        self._on_loaded = on_loaded
        self._blocks: deque[_Block] = deque()
        self._newest = bytearray()  # less than a block

    @property
    def is_empty(self) -> bool:
        return not self._blocks and not self._newest

    def add(self, data: bytes | memoryview) -> None:
        self._space.memory_bytes += len(data)
        self.size += len(data)
        self._newest += data
        while len(self._newest) >= BLOCK_BYTES:
            self._space.store(self._end_block())
        if self._newest:
            self._space.unflushed.add(self)

    def flush(self) -> None:
        """Lets the newest input go to the file, although it does not fill a block."""
        self._space.store(self._end_block())

    def _end_block(self) -> _Block:
        data = bytes(self._newest[:BLOCK_BYTES])
        self._newest = self._newest[BLOCK_BYTES:]
        self._space.unflushed.discard(self)
        self._blocks.append(_Block(len(data), data))
        return self._blocks[-1]

    def take(self, most: int) -> bytes:
        """Returns the oldest bytes; none if they have to be read from the file first."""
        block = self._blocks[0] if self._blocks else self._end_block()
        if block.data is None:
            if not block.is_busy:
                self._space.load(block, most, self._loaded)
            return b""
        data = block.data[block.taken : block.taken + most]
        self._remove(len(data))
        self.size -= len(data)
        return data

    def _loaded(self, data: bytes) -> None:
        self._remove(len(data))
        self._blocks.appendleft(_Block(len(data), data))
        self._on_loaded()

    def _remove(self, size: int) -> None:
        block = self._blocks[0]
        block.taken += size
        if block.taken == block.size:
            self._space.drop(self._blocks.popleft())

    def close(self) -> None:
        """Drops the input and the callback, whose reference cycle might never be collected."""
        self._on_loaded = lambda: None
        self.size = 0
        while self._blocks:
            self._space.drop(self._blocks.popleft())
        self._space.free_memory(len(self._newest))
        self._space.unflushed.discard(self)
        self._newest = bytearray()


class RefusedPipeline:
    """Counts the remaining commands in a client's input, and answers each with an error.

    Args:
        parser: the parser that read the client's earlier input.
    """

    def __init__(self, parser: RequestParser, now: int) -> None:
        self.due_at: int | None = None
        """When the last command before the rejection was answered; None until then."""
        self.has_ended = False
        """Whether `take_errors` has returned the last error. Read-only."""
        self._parser = parser
        self._unanswered = parser.stop_keeping()
        self._input_at = now

    @property
    def missing_bytes(self) -> int:
        """How many bytes the client has yet to send of a long argument."""
        return self._parser.missing_bytes

    def receive(self, data: bytes, now: int) -> None:
        self._input_at = now
        try:
            self._unanswered += len(self._parser.receive(data))
        except ProtocolError as error:
            self._unanswered += len(error.requests) + 1

    def take_errors(self, now: int, *, has_input: bool) -> bytes:
        """Returns the next replies to send.

        The last one is held back until the connection ends, so that the client does not use the
        connection for other commands meanwhile.

        Args:
            has_input: whether input was read that has not reached `receive` yet.
        """
        if self.due_at is None:
            return b""
        if self._unanswered > 1:
            count = min(self._unanswered - 1, _ERRORS_AT_A_TIME)
            self._unanswered -= count
            return REFUSAL * count
        if has_input:
            return b""
        is_complete = now >= self._input_at + QUIET_US and not self._parser.is_inside_request
        self.has_ended = is_complete or now >= self.due_at + LONGEST_REFUSAL_US
        return REFUSAL * self._unanswered if self.has_ended else b""
