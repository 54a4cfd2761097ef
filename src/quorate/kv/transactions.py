"""Executes `MULTI`/`EXEC` transactions atomically, provided that no watched key has changed.

A transaction is a single command in the log, so it is executed entirely or not at all. As in Redis,
a command that fails changes nothing, and the other commands still take effect. A transaction is
rolled back if it reaches the work ceiling or exceeds the margin above `maxmemory`, if one of its
scripts is rolled back, or if `QUORATE.PENDING` fails. The limits of earlier levels are in
`old_levels.transactions`.

For `WATCH`, each database divides its keys into 4,096 groups, and records which entry last changed
each group. `EXEC` carries what `WATCH` read from these records, and every node compares that with
the current records.

- Since level 7, a flush keeps the records, and `EXEC` detects that a watched key is missing.
- Swaps could make a key appear and disappear without a trace. So a swap aborts all watchers, unless
  both databases are empty.
- An application may write another key of the watched key's group on every attempt. Since level 8,
  an abort therefore gives each watched key its own record.
"""

from collections.abc import Iterable
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.kv.acl.permissions import Permissions
from quorate.kv.catalogue import COMMANDS
from quorate.kv.commands.constants import CONSTANTS
from quorate.kv.data.feeds import FeedTable
from quorate.kv.data.keyspace import DATABASES, Keyspace
from quorate.kv.data.values import OWN_SLOTS
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Command
from quorate.kv.errors import (
    NoRoomError,
    PreconditionError,
    RefusedError,
    TooMuchWorkError,
    reply_too_long,
)
from quorate.kv.formats.entries import Watched
from quorate.kv.work import ARGUMENT_STEPS, COMMAND_STEPS, COPIED_PER_STEP
from quorate.protocol.replies import OK, UNDONE, ErrorReply, Reply
from quorate.protocol.reply_size import reply_bytes
from quorate.slices import in_parts, pause_point

_FAILURE_STEPS: Final = 20
_WATCHED_PER_PAUSE: Final = 256
_NO_ERROR: Final = ErrorReply("ERR")

TRANSACTED: Final[dict[bytes, Command]] = COMMANDS | CONSTANTS.commands
"""The commands allowed in a transaction, by upper-case name."""

Calls = Iterable[tuple[int, list[bytes]]]
"""The database and the arguments of each command. A long transaction yields pause points too."""


@mypyc_attr(free_list_len=1)
class TransactionTraits:
    """Flags that are set if any command in a transaction has them. See `Command` for each."""

    def __init__(self) -> None:
        self.may_add_data = False
        self.is_scripting = False
        self.uses_channels = False
        self.commands: list[Command] = []
        """The command of each call."""


def traits_of(calls: Calls, level: int) -> TransactionTraits | None:
    """Returns the traits of the called commands; None if a command or a database does not exist."""
    traits = TransactionTraits()
    for database, arguments in calls:
        command = TRANSACTED.get(arguments[0]) if arguments else None
        if command is None or command.level > level or database >= DATABASES:
            return None
        traits.commands.append(command)
        traits.may_add_data |= command.may_add_data
        traits.is_scripting |= command.is_scripting
        traits.uses_channels |= command.channel_right != 0
    return traits


def check(
    watched: list[Watched],
    calls: Calls,
    user: Permissions,
    feeds: FeedTable,
    level: int | None = None,
) -> None:
    """Raises `DeniedError` unless the user may run the whole transaction, which must be valid."""
    for each in watched:
        user.check_watched(each.key)
        pause_point()
    for _, arguments in calls:
        if arguments[0] in COMMANDS:
            user.check(COMMANDS[arguments[0]], arguments, feeds, level)
            pause_point()


def is_outdated(watched: list[Watched], keyspace: Keyspace) -> bool:
    """Whether a watched key has changed. False positives are possible."""
    for part in in_parts(watched, _WATCHED_PER_PAUSE):
        for each in part:
            database = keyspace.databases[each.database]
            has_expired = each.existed and database.get(each.key) is None
            if has_expired or database.has_changed(each.key, since=each.index):
                return True
    return False


def prepare_retry(watched: list[Watched], keyspace: Keyspace) -> None:
    """Prevents a false positive from `is_outdated` from recurring on every retry."""
    is_room_for_all = len(watched) <= OWN_SLOTS
    for part in in_parts(watched, _WATCHED_PER_PAUSE):
        for each in part:
            database = keyspace.databases[each.database]
            if is_room_for_all or database.has_changed(each.key, since=each.index):
                database.add_own_slot(each.key)


@mypyc_attr(free_list_len=1)
class Execution:
    """Executes one transaction's commands.

    If the transaction contains writes, the keyspace must be recording.

    Args:
        max_reply_bytes: a command fails if the total reply size would exceed this. Error replies
            cannot be rejected, so the transaction is rolled back at twice this size.
    """

    def __init__(self, max_reply_bytes: int) -> None:
        self._max_reply_bytes = max_reply_bytes
        self._reply_bytes = 0
        self._last_error = _NO_ERROR

    def execute(
        self, context: Context, command: Command, arguments: list[bytes], reader: int
    ) -> Reply:
        """Executes the next command, and returns its reply or its error. See `Query.reader`.

        Raises:
            RefusedError: the transaction must be rolled back.
        """
        context.spend(COMMAND_STEPS + ARGUMENT_STEPS * len(arguments))
        if reader:
            command.track_keys(context, arguments, reader)
        context.max_reply_bytes = max(0, self._max_reply_bytes - self._reply_bytes)
        try:
            reply = self._run(context, command, arguments)
        except RefusedError as error:
            is_fatal = isinstance(error, (TooMuchWorkError, NoRoomError, PreconditionError))
            if is_fatal or context.keyspace.must_undo:
                raise
            reply = self._count_failure(context, error)
        if self._reply_bytes > 2 * self._max_reply_bytes:
            raise reply_too_long(self._max_reply_bytes)
        if command.writes(arguments):
            context.check_memory(may_add_data=command.may_add_data)
        return reply

    def _run(self, context: Context, command: Command, arguments: list[bytes]) -> Reply:
        reply = command.execute_in_entry(context, arguments)
        if type(reply) is int or reply is None or reply is OK:
            return reply
        size = reply_bytes(reply, counts_all=True)
        context.spend(size // COPIED_PER_STEP)
        if not command.is_write:  # writes check before they change anything
            context.check_reply(size)
        self._reply_bytes += size
        return reply

    def _count_failure(self, context: Context, error: RefusedError) -> ErrorReply:
        reply = ErrorReply(error.code, error.text)
        size = reply_bytes(reply, counts_all=True)
        context.spend(_FAILURE_STEPS + size // COPIED_PER_STEP)
        self._reply_bytes += size
        if reply != self._last_error:  # equal errors share one object
            self._last_error = reply
        return self._last_error


def aborted(reason: RefusedError) -> ErrorReply:
    """Returns the reply to a transaction that was rolled back."""
    text = reason.text if reason.code == "ERR" else f"{reason.code} {reason.text}"
    return ErrorReply("EXECABORT", UNDONE + text)
