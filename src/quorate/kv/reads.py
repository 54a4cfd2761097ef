"""Defines and executes reads: single commands, and transactions without writes.

A read runs on one node, between two logged commands, and changes no replicated state.

Keyspace hits and misses are counted only here. Reads inside log entries run on every node, so a sum
over the nodes would count them several times.
"""

from typing import Final

from mypy_extensions import mypyc_attr

from quorate.kv import transactions
from quorate.kv.acl.permissions import Permissions
from quorate.kv.acl.user_table import UserTable
from quorate.kv.catalogue import COMMANDS
from quorate.kv.data.database import Database
from quorate.kv.data.events.records import KeysRead
from quorate.kv.data.keyspace import KeyCounts, Keyspace
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Command, Returns
from quorate.kv.errors import REPLY_TOO_LONG, RefusedError, reply_too_long
from quorate.kv.formats.entries import LONG_WRITE_BYTES, LoggedTransaction, LongTransaction
from quorate.kv.work import ARGUMENT_STEPS, COMMAND_STEPS, COPIED_PER_STEP
from quorate.kv.writes import decode_long_write, decode_write
from quorate.protocol.levels import Since
from quorate.protocol.replies import NULL_ARRAY, ErrorReply, Reply
from quorate.slices import in_parts

_MAX_REPLY_BYTES: Final = 32 * 1024 * 1024

_NEXT_POSITION: Final = -(2**32)
"""Each command of a transaction gets random numbers of its own."""
_KEYS_PER_PAUSE: Final = 1_000
_CHECKED_TRANSACTION_BYTES: Final = 16 * 1024
_VALUES: Final = Returns.VALUES


@mypyc_attr(acyclic=True)
class Query:
    """A read request. Queries may be shared, so make a `copy` before changing one."""

    __slots__ = (
        "arguments",
        "command",
        "database",
        "max_reply_bytes",
        "reader",
        "touches",
        "user",
    )

    def __init__(
        self,
        command: Command,
        arguments: list[bytes],
        database: int = 0,
        max_reply_bytes: int = _MAX_REPLY_BYTES,
        user: str | None = None,
        *,
        touches: bool = False,
        reader: int = 0,
    ) -> None:
        self.command = command
        self.arguments = arguments
        """The command name, followed by its arguments."""
        self.database = database
        self.max_reply_bytes = max_reply_bytes
        self.user = user
        """The id of the sender; None for the node itself."""
        self.touches = touches
        """Whether the read counts as a use of its keys, which protects them from eviction."""
        self.reader = reader
        """The tracker for which `KeysTracked` reports its keys; 0 for none."""

    def copy(self) -> Query:
        return Query(
            self.command,
            self.arguments,
            self.database,
            self.max_reply_bytes,
            self.user,
            touches=self.touches,
            reader=self.reader,
        )


@mypyc_attr(acyclic=True)
class TransactionQuery(Query):
    """A transaction without writes.

    Args:
        query: its `arguments` only name the keys whose values the transaction returns.
        transaction: encoded as for the log.
    """

    __slots__ = ("transaction",)

    def __init__(self, query: Query, transaction: bytes) -> None:
        super().__init__(
            query.command,
            query.arguments,
            query.database,
            query.max_reply_bytes,
            query.user,
            touches=query.touches,
            reader=query.reader,
        )
        self.transaction = transaction

    def copy(self) -> Query:
        return TransactionQuery(self, self.transaction)


def is_too_long(result: Reply) -> bool:
    """Whether a read was rejected because of its `max_reply_bytes`.

    This has to match the text, because the released error code is the generic `ERR`, and scripts
    pass errors on as text.
    """
    return type(result) is ErrorReply and result.text.startswith(REPLY_TOO_LONG)


def read(*arguments: bytes, database: int = 0) -> Query:
    """Builds a query from an upper-case command name and its arguments."""
    return Query(COMMANDS[arguments[0]], [*arguments], database)


class ReadExecutor:
    """Executes queries, and reports their keys for statistics, tracking and eviction."""

    def __init__(self, context: Context, user_table: UserTable) -> None:
        self.date_ms = 0
        """The present Unix time."""
        self._context = context
        self._keyspace: Keyspace = context.keyspace
        self._user_table = user_table
        self._queries = 0

    def execute(self, query: Query) -> Reply:
        """Returns the reply to a read, which may be an error."""
        context = self._context
        context.database = self._keyspace.databases[query.database]
        context.time_ms = self.date_ms
        context.max_reply_bytes = query.max_reply_bytes
        context.steps = 0
        self._queries -= 1
        # Each read between two entries gets random numbers of its own.
        context.position = self._queries
        context.counts_uses = False
        user = query.user
        try:
            sender = self._restricted_sender(user)
            if type(query) is TransactionQuery:
                return self._execute_transaction(query, sender)
            if sender is not None:
                sender.check(query.command, query.arguments, self._keyspace.feeds.table)
            if query.reader:
                query.command.track_keys(context, query.arguments, query.reader)
            context.spend(COMMAND_STEPS + ARGUMENT_STEPS * len(query.arguments))
            reply = query.command.execute(context, query.arguments)
        except RefusedError as error:
            return ErrorReply(error.code, error.text)
        if user is not None:
            self._note_read(query.command, query.arguments, reply, query)
        # A command that returns an array has already been charged for it.
        if type(reply) is bytes and context.level >= Since.WORK_CEILING:
            context.steps += len(reply) // COPIED_PER_STEP
        return reply

    def is_overdue(self, query: Query, date_ms: int) -> bool:
        """Whether one of a query's keys, or a field in it, is still visible after its deadline.

        This method cannot pause, so for a long query it checks whether any key is overdue.
        """
        databases = self._keyspace.databases
        if type(query) is not TransactionQuery:
            return _is_overdue(query.command, query.arguments, databases[query.database], date_ms)
        if len(query.transaction) > _CHECKED_TRANSACTION_BYTES:
            return any(database.has_overdue(date_ms) for database in databases)
        return any(
            _is_overdue(transactions.TRANSACTED[call[0]], call, databases[number], date_ms)
            for number, call in decode_write(query.transaction).calls
        )

    def _restricted_sender(self, user: str | None) -> Permissions | None:
        """Returns the permissions of a query's user; None if the query needs no check."""
        if user is None or not self._user_table.must_check(user, self._context.level):
            return None
        return self._user_table.permissions(user)

    def _execute_transaction(self, query: TransactionQuery, sender: Permissions | None) -> Reply:
        """Returns the reply to `EXEC` that the log would give (`transactions`).

        Client-side caches send such a transaction for every miss, to read a value together with its
        time to live.

        Raises:
            RefusedError: the user lacks a permission, or the reply exceeds the limit of the query.
        """
        context, keyspace, encoded = self._context, self._keyspace, query.transaction
        decode = decode_write if len(encoded) <= LONG_WRITE_BYTES else decode_long_write
        write = decode(encoded)
        assert isinstance(write, (LoggedTransaction, LongTransaction))
        calls: transactions.Calls = write.calls if isinstance(write, LoggedTransaction) else write
        if sender is not None:
            transactions.check(write.watched, calls, sender, keyspace.feeds.table)
        if write.watched and transactions.is_outdated(write.watched, keyspace):
            return NULL_ARRAY
        is_limited_by_query = query.max_reply_bytes < keyspace.max_reply_bytes
        execution = transactions.Execution(min(query.max_reply_bytes, keyspace.max_reply_bytes))
        replies: list[Reply] = []
        for database, arguments in calls:
            context.database = keyspace.databases[database]
            context.position += _NEXT_POSITION
            command = transactions.TRANSACTED[arguments[0]]
            try:
                reply = execution.execute(context, command, arguments, query.reader)
            except RefusedError as error:
                return transactions.aborted(error)
            if is_limited_by_query and is_too_long(reply):
                raise reply_too_long(query.max_reply_bytes)
            if type(reply) is not ErrorReply:
                self._note_read(command, arguments, reply, query)
            replies.append(reply)
        return replies

    def _note_read(
        self, command: Command, arguments: list[bytes], reply: Reply, query: Query
    ) -> None:
        """Counts the hits of a client's call in a query, and reports its keys for eviction."""
        keyspace = self._keyspace
        _count_hits(keyspace.counts, command, arguments, reply, self._context.database)
        if keyspace.reports_reads and (query.touches or command.name == "touch"):
            key_hashes = command.used_hashes(self._context, arguments)
            if key_hashes:
                keyspace.events.add(KeysRead(key_hashes))


def _is_overdue(command: Command, arguments: list[bytes], database: Database, date_ms: int) -> bool:
    if len(arguments) > _KEYS_PER_PAUSE:
        return database.has_overdue(date_ms)
    return any(database.is_overdue(key, date_ms) for key, _ in command.used_keys(arguments))


def _count_hits(
    counts: KeyCounts, command: Command, arguments: list[bytes], reply: Reply, database: Database
) -> None:
    """Counts each key of a read that has just succeeded. It may pause."""
    if type(reply) is bytes and command.returns is _VALUES:  # `GET`, whose reply saves a look-up
        counts.hits += 1
    elif reply is None and command.returns is _VALUES:
        counts.misses += 1
    elif command.syntax.keys == (1, 1, 1):
        _count(counts, database, arguments[1])
    elif "readonly" in command.flags:
        for part in in_parts(command.used_keys(arguments), _KEYS_PER_PAUSE):
            for key, _ in part:
                _count(counts, database, key)


def _count(counts: KeyCounts, database: Database, key: bytes) -> None:
    if database.size_of(key) is None:
        counts.misses += 1
    else:
        counts.hits += 1
