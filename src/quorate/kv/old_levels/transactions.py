"""Work accounting for transactions up to level 6.

A command that exceeds the budget fails, and nothing is rolled back. The cost table in `_work` is
frozen: it lists only the commands of those levels.
"""

from quorate.kv.data.types.keyed import Keyed
from quorate.kv.data.values import String, Value
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Command
from quorate.kv.errors import RefusedError
from quorate.kv.old_levels.caps import MAX_REPLY_BYTES
from quorate.kv.old_levels.memory_usage import MAX_SAMPLES
from quorate.kv.old_levels.prices import lcs_work
from quorate.protocol.levels import Since
from quorate.protocol.replies import ErrorReply, Reply
from quorate.protocol.reply_size import reply_bytes
from quorate.slices import pause_point

MAX_WORK = 16 * 1024 * 1024
"""The maximum number of bytes that a transaction may read, because it blocks all nodes."""
_WORK_PER_KEY = 400
"""For `KEYS` and `SCAN`, one key takes as long as this many bytes of a string."""
_WORK_PER_MEMBER = 100
_SCANNED_KEYS = 1_000
_COPIED_PER_WORK = 4
"""Bytes are copied faster than bits are counted."""
_MAX_INSPECTED = 512
_MAX_INSPECTED_BYTES = 128


class TransactionBudget:
    """Executes a transaction's commands against shared budgets for work and reply size."""

    def __init__(self) -> None:
        self._reply_bytes = MAX_REPLY_BYTES
        self._work = MAX_WORK

    def execute(self, context: Context, command: Command, arguments: list[bytes]) -> Reply:
        """Executes the next command, and returns its reply or its error."""
        context.max_reply_bytes = self._reply_bytes
        try:
            reply = self._run(context, command, arguments)
        except RefusedError as error:
            reply = ErrorReply(error.code, error.text)
        context.keyspace.free_excess()
        pause_point()
        return reply

    def _run(self, context: Context, command: Command, arguments: list[bytes]) -> Reply:
        work = _work(context, command, arguments)
        if work > self._work:
            raise RefusedError(f"the transaction looks at more than {MAX_WORK} bytes")
        self._work -= work
        key = command.returned_key(arguments, context.level)
        if key is not None:  # this write must not take effect if its reply is too large
            context.check_reply(_length(context, key))
        reply = command.execute_in_entry(context, arguments)
        size = reply_bytes(reply)
        if not (command.is_write and command.counts_own_work):  # such writes check in advance
            context.check_reply(size)
        self._reply_bytes = max(0, self._reply_bytes - size)
        return reply


def _inspected_members(value: Value | None) -> int:
    """Returns how many members `OBJECT ENCODING` looks at."""
    if not isinstance(value, Keyed) or len(value) > _MAX_INSPECTED:
        return 0
    return len(value) if value.content_bytes <= _MAX_INSPECTED_BYTES * len(value) else 0


def _length(context: Context, *keys: bytes) -> int:
    """Returns the total length of some strings."""
    values = [context.database.get(key) for key in keys]
    return sum(len(value) for value in values if isinstance(value, String))


def _work(context: Context, command: Command, arguments: list[bytes]) -> int:
    """Estimates how many bytes a potentially slow command reads; 0 for other commands."""
    if command.group == "bitmap":
        length = _length(context, *command.syntax.keys_of(arguments))
        # Level 2 counts only the strings, and never changes.
        return (
            length if command.level < Since.BITFIELDS else length + _WORK_PER_KEY * len(arguments)
        )
    match arguments[0]:
        case b"KEYS":
            return _WORK_PER_KEY * len(context.database)
        case b"COPY" | b"MOVE":
            value = context.database.get(arguments[1])
            if value is None or isinstance(value, String):
                return len(value or b"") // _COPIED_PER_WORK
            return _WORK_PER_KEY * len(value) if arguments[0] == b"COPY" else 0
        case b"LCS":
            return lcs_work(_length(context, arguments[1]), _length(context, arguments[2]))
        case b"MEMORY":
            return _WORK_PER_KEY * MAX_SAMPLES if len(arguments) > 3 else 0  # with SAMPLES
        case b"OBJECT" if context.level >= Since.COLLECTIONS and len(arguments) == 3:
            return _WORK_PER_MEMBER * _inspected_members(context.database.get(arguments[2]))
        case b"SCAN" | b"RANDOMKEY":
            return _WORK_PER_KEY * _SCANNED_KEYS
        case _:
            return 0
