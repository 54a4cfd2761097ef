"""Splits a pipeline into runs: commands that are sent together. Only one run is in flight."""

import enum

from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.waiting import MAY_BLOCK, blocking_command
from quorate.protocol.command_kinds import FAST_READS, NODE_COMMANDS, SCRIPTING, SLOW_READS

MAX_RUN_COMMANDS = 512
MAX_BATCH_SCRIPTS = 8
"""A node accepts no more in one batch, and the rest would be sent again."""
MAX_BATCH_BYTES = 512 * 1024
MAX_READS_BYTES = 32 * 1024
"""This fits into the socket buffers, so sending does not block if the node stops reading."""
_BYTES_PER_ARGUMENT = 12  # on the wire; it also keeps a batch within the limit on arguments


class Handling(enum.Enum):
    WRITE = enum.auto()
    FAST_READ = enum.auto()
    """Goes into the batch if it is between two writes."""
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
    """Returns how to send a command. An unknown one may be a write of a later release."""
    name = arguments[0].upper()
    if name in MAY_BLOCK and blocking_command(arguments) is None:
        return Handling.READ if name == b"XREAD" else Handling.WRITE
    if name == b"QUORATE.FEED" and len(arguments) > 1:
        return Handling.READ if arguments[1].upper() in _FEED_READS else Handling.WRITE
    return _HANDLING.get(name, _WRITE)


def next_run(commands: list[Words], begin: int) -> list[Words]:
    """Returns the run that starts at `begin`: only reads, or a batch that ends with a write."""
    if begin + 1 == len(commands):  # as in each call outside a pipeline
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
    """What still fits into a batch that merges several runs."""

    def __init__(self) -> None:
        self._commands, self._bytes = MAX_RUN_COMMANDS, MAX_BATCH_BYTES
        self._scripts = MAX_BATCH_SCRIPTS

    def take(self, run: list[Words]) -> bool:
        """Counts a run; returns whether it fits."""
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
