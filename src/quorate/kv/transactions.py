"""Transactions: commands that are executed at one instant, if no watched key has changed.

A transaction is one command of the log, so it is executed as a whole or not at all. As in Redis, a
command that fails changes nothing, and the others take effect all the same.
"""

from quorate.kv.catalogue import COMMANDS
from quorate.kv.collection import COLLECTIONS_LEVEL
from quorate.kv.common_bytes import lcs_work
from quorate.kv.constant_commands import CONSTANTS
from quorate.kv.definition import Command
from quorate.kv.errors import CommandError
from quorate.kv.inspection import MAX_SAMPLES, inspected_members
from quorate.kv.keys import INTERNAL
from quorate.kv.keyspace import Call, Keyspace
from quorate.kv.replies import ErrorReply, Reply
from quorate.kv.reply_size import reply_bytes
from quorate.kv.requests import Transaction
from quorate.kv.users import User
from quorate.kv.values import String

MAX_REPLY_BYTES = 32 * 1024 * 1024
"""Of all values in the reply to a transaction. A command that would exceed it fails."""
MAX_WORK = 16 * 1024 * 1024
"""Commands that look at more bytes together fail, for all nodes wait meanwhile."""
_WORK_PER_KEY = 400
"""To look at a key takes `KEYS` and `SCAN` as long as this number of bytes of a string."""
_WORK_PER_MEMBER = 100
_SCANNED_KEYS = 1_000
_COPIED_PER_WORK = 4
"""Bytes are copied faster than bits are counted."""

TRANSACTED: dict[bytes, Command] = COMMANDS | CONSTANTS.commands
"""The commands that a transaction may have, by name in capitals."""


def is_valid(transaction: Transaction, keyspace: Keyspace, level: int) -> bool:
    """Whether all its commands and databases exist at this level."""
    numbers = [database for database, _ in transaction.calls]
    numbers += [watched.database for watched in transaction.watched]
    return all(number < len(keyspace.databases) for number in numbers) and all(
        words and words[0] in TRANSACTED and TRANSACTED[words[0]].level <= level
        for _, words in transaction.calls
    )


def check(transaction: Transaction, user: User) -> None:
    """Raises `DeniedError` unless a user may do all of a valid transaction."""
    for watched in transaction.watched:
        user.check_watched(watched.key)
    for _, words in transaction.calls:
        if words[0] in COMMANDS:
            user.check(COMMANDS[words[0]], words)


def is_outdated(transaction: Transaction, keyspace: Keyspace) -> bool:
    """Whether a watched key has changed. It may say so of a key that has not."""
    for watched in transaction.watched:
        database = keyspace.databases[watched.database]
        has_expired = watched.existed and database.get(watched.key) is None
        if has_expired or database.has_changed(watched.key, since=watched.index):
            return True
    return False


class Budget:
    """What the further commands of a transaction may take."""

    def __init__(self) -> None:
        self.reply_bytes = MAX_REPLY_BYTES
        self._work = MAX_WORK

    def look_at(self, size: int) -> None:
        """Counts bytes that a command is about to look at, or refuses it."""
        if size > self._work:
            raise CommandError(f"the transaction looks at more than {MAX_WORK} bytes")
        self._work -= size


def execute(call: Call, words: list[bytes], budget: Budget) -> Reply:
    """Executes one command of a transaction.

    Args:
        call: for this command.
        words: its name in capitals, and arguments.
        budget: of the transaction.
    """
    command = TRANSACTED[words[0]]
    call.max_reply_bytes = budget.reply_bytes
    try:
        budget.look_at(_work(call, command, words))
        key = command.returned_key(words)
        if key is not None:  # this write must not take effect if its reply is refused
            call.check_reply(_length(call, key))
        reply = command.execute(call, words)
        size = reply_bytes(reply)
        if not (command.is_write and command.level >= COLLECTIONS_LEVEL):  # these check before
            call.check_reply(size)
    except CommandError as error:
        return ErrorReply(error.code, error.text)
    budget.reply_bytes = max(0, budget.reply_bytes - size)
    return reply


def _length(call: Call, *keys: bytes) -> int:
    """Returns the total length of some strings."""
    length = INTERNAL.commands[b"LENGTHS"].execute(call, [b"LENGTHS", *keys])
    assert isinstance(length, int)
    return length


def _work(call: Call, command: Command, words: list[bytes]) -> int:
    """Returns about how many bytes a command looks at, if it can take long."""
    if command.group == "bitmap":
        length = _length(call, *command.syntax.keys_of(words))
        # Level 2 counts only the strings, and never changes.
        return length if command.level == 2 else length + _WORK_PER_KEY * len(words)
    match words[0]:
        case b"KEYS":
            return _WORK_PER_KEY * len(call.database)
        case b"COPY" | b"MOVE":
            value = call.database.get(words[1])
            if value is None or isinstance(value, String):
                return len(value or b"") // _COPIED_PER_WORK
            return _WORK_PER_KEY * len(value) if words[0] == b"COPY" else 0
        case b"LCS":
            return lcs_work(_length(call, words[1]), _length(call, words[2]))
        case b"MEMORY":
            return _WORK_PER_KEY * MAX_SAMPLES if len(words) > 3 else 0  # with SAMPLES
        case b"OBJECT" if call.level >= COLLECTIONS_LEVEL and len(words) == 3:
            return _WORK_PER_MEMBER * inspected_members(call.database.get(words[2]))
        case b"SCAN" | b"RANDOMKEY":
            return _WORK_PER_KEY * _SCANNED_KEYS
        case _:
            return 0
