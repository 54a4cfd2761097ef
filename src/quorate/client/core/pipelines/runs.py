"""Classifies commands, and splits a pipeline into *runs* of commands that are sent together.

A run consists either of reads only, or of a *batch*: writes, the fast reads between them, and a few
fast reads at either end. Only one run of a pipeline is in flight at a time, so each run costs a
round trip.
"""

import enum
from typing import Final

from quorate.client.core.pipelines.requests import FEW_SCRIPTS, LinkRequest, Words
from quorate.client.core.pipelines.waiting import MAY_BLOCK, blocking_command
from quorate.protocol.command_kinds import FAST_READS, NODE_COMMANDS, SCRIPTING, SLOW_READS

MAX_RUN_COMMANDS: Final = 512
SCRIPT_WORK: Final = MAX_RUN_COMMANDS // FEW_SCRIPTS
"""A script counts as this many commands in `BatchRoom.work`."""
MAX_BATCH_BYTES: Final = 512 * 1024
MAX_EDGE_READS: Final = 8
"""The most reads that join a batch before its first write, or after its last write.

Every node executes a batch, so a longer series of reads is cheaper in a run of its own.
"""
MAX_READS_BYTES: Final = 32 * 1024
"""The size limit for a run of reads. It fits into the socket buffers, so sending does not block
if the node stops reading.
"""
# The wire overhead. Counting it also keeps a batch within the limit on the number of arguments.
_BYTES_PER_ARGUMENT: Final = 12


class Handling(enum.Enum):
    WRITE = enum.auto()
    FAST_READ = enum.auto()
    """A read that may be a part of a batch."""
    READ = enum.auto()
    ALONE = enum.auto()
    """A command on the connection or the node, which is sent by itself."""
    BLOCKING = enum.auto()


_HANDLING: Final = (
    dict.fromkeys(FAST_READS, Handling.FAST_READ)
    | dict.fromkeys(NODE_COMMANDS, Handling.ALONE)
    | dict.fromkeys([*SLOW_READS, b"PING", b"ECHO"], Handling.READ)
    | dict.fromkeys(MAY_BLOCK, Handling.BLOCKING)
)
_WRITE: Final = Handling.WRITE  # an enum's attributes are slow
_FAST_READ: Final = Handling.FAST_READ
_READ: Final = Handling.READ
_FEED_READS: Final = frozenset({b"LIST", b"POSITION"})
_CALLS_SCRIPT: Final = frozenset({b"EVAL", b"EVALSHA", b"FCALL"})
_MANY_VALUES: Final = frozenset({b"MGET", b"HMGET"})
"""These never join the edge of a batch, whose replies have a lower size limit than a read's.

That limit affects `GET` only if a string has grown beyond both `--max-value-bytes` and a quarter of
`maxmemory`.
"""


def handling_of(arguments: Words) -> Handling:
    """Returns how to send a command.

    An unknown command is treated as a write, because it may be one in a later release.
    """
    name = arguments[0].upper()
    if name in MAY_BLOCK and blocking_command(arguments) is None:
        return Handling.READ if name == b"XREAD" else Handling.WRITE
    if name == b"QUORATE.FEED" and len(arguments) > 1:
        return Handling.READ if arguments[1].upper() in _FEED_READS else Handling.WRITE
    return _HANDLING.get(name, _WRITE)


def next_run(commands: list[Words], begin: int) -> list[Words]:
    """Returns the run that starts at `begin`. It contains at least that command."""
    if begin + 1 == len(commands):  # the fast path for every call outside a pipeline
        return commands[begin:]
    end = end_of_batch(commands, begin, BatchRoom(), has_write=False)
    if end == begin:
        end = end_of_reads(commands, begin)
    return commands[begin : max(end, begin + 1)]


def is_batch(run: list[Words]) -> bool:
    """Whether a run contains a write, and so needs a session."""
    for command in run[: MAX_EDGE_READS + 1]:  # noqa: SIM110 - a generator is slower
        if handling_of(command) is _WRITE:
            return True
    return False


def end_of_batch(commands: list[Words], begin: int, room: BatchRoom, *, has_write: bool) -> int:
    """Returns the end of the commands from `begin` on that join a batch; `begin` if none do.

    `has_write` says whether the batch already contains a write. If so, it may also take reads
    without a further write.
    """
    end = position = begin
    are_edge_reads = True
    while position < len(commands):
        command = commands[position]
        handling = handling_of(command)
        if (handling is not _WRITE and handling is not _FAST_READ) or not room.take(command):
            break
        position += 1
        if handling is _WRITE:
            end, has_write, are_edge_reads = position, True, True
        elif position - end > MAX_EDGE_READS or command[0].upper() in _MANY_VALUES:
            are_edge_reads = False
            if not has_write:
                break
    return position if has_write and are_edge_reads else end


def end_of_reads(commands: list[Words], begin: int) -> int:
    """Returns the end of the reads from `begin` on that fit into one run."""
    end, room = begin, MAX_READS_BYTES
    while end < len(commands) and end - begin < MAX_RUN_COMMANDS:
        handling = handling_of(commands[end])
        room -= _wire_bytes(commands[end])
        if room < 0 or (handling is not _READ and handling is not _FAST_READ):
            break
        end += 1
    return end


class BatchRoom:
    """The remaining capacity of a batch."""

    def __init__(self, max_scripts: int = FEW_SCRIPTS) -> None:
        self._max_scripts = max_scripts
        self._commands = MAX_RUN_COMMANDS
        self._bytes = MAX_BATCH_BYTES
        self._scripts = 0

    @property
    def work(self) -> int:
        """The work taken so far, in commands."""
        return max(MAX_RUN_COMMANDS - self._commands, self._scripts * SCRIPT_WORK)

    @property
    def has_too_many_scripts(self) -> bool:
        """Whether a script or transaction did not fit because there were too many."""
        return self._scripts > self._max_scripts

    def take(self, command: Words) -> bool:
        """Subtracts a command from the capacity; returns whether the command fits."""
        self._commands -= 1
        self._bytes -= _wire_bytes(command)
        if command[0].upper() in SCRIPTING:
            self._scripts += 1
        return self._commands >= 0 and self._bytes >= 0 and not self.has_too_many_scripts

    def take_transaction(self, command: Words) -> bool:
        """Like `take`. A transaction counts as a script, because it may take as long."""
        self._scripts += 1
        return self.take(command)

    def take_request(self, request: LinkRequest) -> bool:
        """Like `take_all`. The request's own limit applies to the whole batch from now on."""
        self._max_scripts = min(self._max_scripts, request.max_scripts)
        return self.take_all(request.commands)

    def take_all(self, run: list[Words]) -> bool:
        for command in run:  # noqa: SIM110 - a generator is slower
            if not self.take(command):
                return False
        return True


def script_of(run: list[Words]) -> tuple[bytes, int] | None:
    """Identifies a run that only calls a script, by the script and the rough size of the call."""
    command = run[0]
    if len(run) > 1 or len(command) < 3 or command[0].upper() not in _CALLS_SCRIPT:
        return None
    return command[1], _wire_bytes(command[2:]).bit_length()


def _wire_bytes(command: Words) -> int:
    size = _BYTES_PER_ARGUMENT * len(command)
    for word in command:  # compiled, this is much quicker than `sum`
        size += len(word)
    return size


def flatten_commands(commands: list[Words]) -> Words:
    """Returns the commands as one list, each preceded by its length."""
    row: Words = []
    for arguments in commands:
        row.append(b"%d" % len(arguments))
        row += arguments
    return row
