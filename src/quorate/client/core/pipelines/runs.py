"""Classifies commands, and splits a pipeline into *runs* of commands that are sent together.

A run consists either of reads only, or of a batch of writes with any fast reads between them. Only
one run of a pipeline is in flight at a time.
"""

import enum

from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.waiting import MAY_BLOCK, blocking_command
from quorate.protocol.command_kinds import FAST_READS, NODE_COMMANDS, SCRIPTING, SLOW_READS

MAX_RUN_COMMANDS = 512
MAX_BATCH_SCRIPTS = 8
"""The most scripts that a node accepts in one batch. Any more would have to be resent."""
MAX_BATCH_BYTES = 512 * 1024
MAX_READS_BYTES = 32 * 1024
"""The size limit for a run of reads. It fits into the socket buffers, so sending does not block
if the node stops reading.
"""
# The wire overhead. Counting it also keeps a batch within the limit on the number of arguments.
_BYTES_PER_ARGUMENT = 12


class Handling(enum.Enum):
    WRITE = enum.auto()
    FAST_READ = enum.auto()
    """A read that is included in the batch if it comes between two writes."""
    READ = enum.auto()
    ALONE = enum.auto()
    """A command on the connection or the node, which is sent by itself."""
    BLOCKING = enum.auto()


_HANDLING = (
    dict.fromkeys(FAST_READS, Handling.FAST_READ)
    | dict.fromkeys(NODE_COMMANDS, Handling.ALONE)
    | dict.fromkeys([*SLOW_READS, b"PING", b"ECHO"], Handling.READ)
    | dict.fromkeys(MAY_BLOCK, Handling.BLOCKING)
)
_WRITE = Handling.WRITE
_FEED_READS = frozenset({b"LIST", b"POSITION"})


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
    """Returns the run that starts at `begin`: only reads, or a batch that ends with a write."""
    if begin + 1 == len(commands):  # the fast path for every call outside a pipeline
        return commands[begin:]
    is_batch = handling_of(commands[begin]) is Handling.WRITE
    own, room = (Handling.WRITE, MAX_BATCH_BYTES) if is_batch else (Handling.READ, MAX_READS_BYTES)
    end, scripts = begin + 1, 0
    for position in range(begin, min(len(commands), begin + MAX_RUN_COMMANDS)):
        arguments = commands[position]
        handling = handling_of(arguments)
        room -= sum(map(len, arguments)) + _BYTES_PER_ARGUMENT * len(arguments)
        scripts += arguments[0].upper() in SCRIPTING
        if room < 0 or scripts > MAX_BATCH_SCRIPTS or handling not in (own, Handling.FAST_READ):
            break
        if handling is own or not is_batch:
            end = position + 1
    return commands[begin:end]


class BatchRoom:
    """The remaining capacity of a batch that merges several runs."""

    def __init__(self) -> None:
        self._commands, self._bytes = MAX_RUN_COMMANDS, MAX_BATCH_BYTES
        self._scripts = MAX_BATCH_SCRIPTS

    def take(self, run: list[Words]) -> bool:
        """Subtracts a run from the capacity; returns whether the run fits."""
        self._commands -= len(run)
        for arguments in run:
            self._bytes -= sum(map(len, arguments)) + _BYTES_PER_ARGUMENT * len(arguments)
            self._scripts -= arguments[0].upper() in SCRIPTING
        return min(self._commands, self._bytes, self._scripts) >= 0


def flatten_commands(commands: list[Words]) -> Words:
    """Returns the commands as one list, each preceded by its length."""
    row: Words = []
    for arguments in commands:
        row.append(b"%d" % len(arguments))
        row += arguments
    return row
