"""Executes a transaction that has no write as a read: at one instant, and without an entry.

The replies are those that the log would give (`transactions`). Client-side caches send such a
transaction for every miss, to read a value together with its time to live.
"""

from collections.abc import Callable

from quorate.kv import transactions
from quorate.kv.acl.users import User
from quorate.kv.errors import CommandError
from quorate.kv.formats.entries import LONG_WRITE_BYTES, LoggedTransaction, LongTransaction
from quorate.kv.query import REPLY_TOO_LONG, Query, TransactionQuery, is_too_long
from quorate.kv.table.context import Context
from quorate.kv.table.definition import Command
from quorate.kv.writes import decode_long_write, decode_write
from quorate.protocol.replies import NULL_ARRAY, ErrorReply, Reply

_NEXT_POSITION = -(2**32)
"""Each command gets random numbers of its own."""


def execute_reads(
    context: Context,
    query: TransactionQuery,
    sender: User | None,
    note_read: Callable[[Command, list[bytes], Reply, Query], None],
) -> Reply:
    """Returns the reply to `EXEC`.

    Args:
        context: prepared for a read.
        query: the transaction.
        sender: its user; None if that user may do everything.
        note_read: called after each command that has succeeded.

    Raises:
        CommandError: the user lacks a permission, or the reply exceeds the limit of the query.
    """
    keyspace, encoded = context.keyspace, query.transaction
    write = (
        decode_write(encoded) if len(encoded) <= LONG_WRITE_BYTES else decode_long_write(encoded)
    )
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
        except CommandError as error:
            return transactions.aborted(error)
        if is_limited_by_query and is_too_long(reply):
            raise CommandError(f"{REPLY_TOO_LONG} ({query.max_reply_bytes} bytes)")
        if type(reply) is not ErrorReply:
            note_read(transactions.TRANSACTED[arguments[0]], arguments, reply, query)
        replies.append(reply)
    return replies
