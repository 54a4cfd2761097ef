"""Executes reads: single commands, and transactions without writes.

A read runs on one node, between two commands of the log. It changes nothing that is replicated.
"""

from typing import Final

from quorate.kv import transactions
from quorate.kv.acl.user_table import UserTable
from quorate.kv.acl.users import User
from quorate.kv.data.events.records import KeysRead
from quorate.kv.data.keyspace import (
    Keyspace,
)
from quorate.kv.errors import RefusedError
from quorate.kv.formats.entries import (
    LONG_WRITE_BYTES,
    LoggedTransaction,
    LongTransaction,
)
from quorate.kv.hits import count_hits
from quorate.kv.query import REPLY_TOO_LONG, Query, TransactionQuery, is_too_long
from quorate.kv.table.context import Context
from quorate.kv.table.definition import Command
from quorate.kv.work import ARGUMENT_STEPS, COMMAND_STEPS, COPIED_PER_STEP
from quorate.kv.writes import decode_long_write, decode_write
from quorate.protocol.levels import Since
from quorate.protocol.replies import NULL_ARRAY, ErrorReply, Reply

_NEXT_POSITION: Final = -(2**32)
"""Each command of a transaction gets random numbers of its own."""


class ReadExecutor:
    """Executes queries, and reports their keys for statistics, tracking and eviction.

    Args:
        context: has the keyspace and the level in force.
        user_table: decides on permissions.

    Attributes:
        date_ms: the present Unix time.
    """

    def __init__(self, context: Context, user_table: UserTable) -> None:
        self.date_ms = 0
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
        context.marks_uses = False
        user = query.user
        try:
            sender = self._restricted_sender(user)
            if type(query) is TransactionQuery:
                return self._execute_transaction(query, sender)
            if sender is not None:
                sender.check(query.command, query.arguments, context.level)
            if query.reader:
                query.command.track_keys(context, query.arguments, query.reader)
            context.spend(COMMAND_STEPS + ARGUMENT_STEPS * len(query.arguments))
            reply = query.command.execute(context, query.arguments)
        except RefusedError as error:
            return ErrorReply(error.code, error.text)
        if user is not None:
            self._note_read(query.command, query.arguments, reply, query)
        # A command that returns an array has paid for it.
        if type(reply) is bytes and context.level >= Since.WORK_CEILING:
            context.steps += len(reply) // COPIED_PER_STEP
        return reply

    def _restricted_sender(self, user: str | None) -> User | None:
        """Returns the user of a query; None if the query needs no check."""
        if user is None or not self._user_table.must_check(user, self._context.level):
            return None
        return self._user_table.find(user)

    def _execute_transaction(self, query: TransactionQuery, sender: User | None) -> Reply:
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
            transactions.check(write.watched, calls, sender, context.level)
        if write.watched and transactions.is_outdated(write.watched, keyspace):
            return NULL_ARRAY
        is_limited_by_query = query.max_reply_bytes < keyspace.max_reply_bytes
        execution = transactions.Execution(min(query.max_reply_bytes, keyspace.max_reply_bytes))
        replies: list[Reply] = []
        for database, arguments in calls:
            context.database = keyspace.databases[database]
            context.position += _NEXT_POSITION
            try:
                reply = execution.execute(context, arguments, query.reader)
            except RefusedError as error:
                return transactions.aborted(error)
            if is_limited_by_query and is_too_long(reply):
                raise RefusedError(f"{REPLY_TOO_LONG} ({query.max_reply_bytes} bytes)")
            if type(reply) is not ErrorReply:
                self._note_read(transactions.TRANSACTED[arguments[0]], arguments, reply, query)
            replies.append(reply)
        return replies

    def _note_read(
        self, command: Command, arguments: list[bytes], reply: Reply, query: Query
    ) -> None:
        """Counts the hits of a client's call in a query, and reports its keys for eviction."""
        keyspace = self._keyspace
        count_hits(keyspace.counts, command, arguments, reply, self._context.database)
        if keyspace.reports_reads and (query.touches or command.name == "touch"):
            key_hashes = command.used_hashes(self._context, arguments)
            if key_hashes:
                keyspace.events.add(KeysRead(key_hashes))
