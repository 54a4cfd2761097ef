"""`MULTI`, `EXEC` and `WATCH`. Their per-connection state is in `connections.transactions`.

A transaction with only reads and no `WATCH` runs as a read. Any other transaction goes through the
log, which alone decides whether it is executed. Queued commands that concern the connection or the
node, such as `SELECT`, `CLIENT` and `INFO`, must therefore wait for the result of `EXEC`. Each is
logged as a `PING` placeholder. The node executes the real command afterwards, and substitutes its
reply for the `PONG`.
"""

from typing import cast

from quorate.kv.errors import RefusedError, reply_too_long
from quorate.node.calls.replies import UNKNOWN, end_of_replies
from quorate.node.calls.sizes import estimated_bytes
from quorate.node.calls.traits import Trait
from quorate.node.connections.connection import ReplySlot
from quorate.node.connections.transactions import LOST_WATCH, NOT_SUPPORTED, WATCHED_BYTES, Queue
from quorate.node.definitions.node_command import (
    Barrier,
    CommandResult,
    NodeCommand,
    NodeContext,
    NodeFamily,
)
from quorate.node.definitions.parser import Arguments, check_watched
from quorate.node.features.logins.authorizer import Authorizer
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK, ErrorReply, Reply
from quorate.wire.resp_reply import encode_error

TRANSACTIONS = NodeFamily("transactions")


@TRANSACTIONS.command(
    "MULTI", "noscript loading stale fast", "Begins a transaction.", Trait.NOT_QUEUED
)
def multi(context: NodeContext) -> Reply:
    transactions = context.state.transactions
    if transactions.queue is not None:
        raise RefusedError("MULTI calls can not be nested")
    transactions.queue = Queue(is_supported=context.level >= Since.TRANSACTIONS)
    return OK


@TRANSACTIONS.command(
    "EXEC",
    "noscript loading stale",
    "Executes a transaction.",
    Trait.NOT_QUEUED,
    Trait.ON_DATA,
    Trait.COMMITS,
)
def exec_(context: NodeContext) -> CommandResult:
    transactions = context.state.transactions
    queue = transactions.queue
    watched = list(transactions.watched.values()) if transactions.watched else []
    if queue is None:
        raise RefusedError("EXEC without MULTI")
    failure = queue.failure
    if transactions.has_lost_watch and not failure:
        failure = LOST_WATCH
    context.size += transactions.size
    transactions.end()
    if failure:
        return ErrorReply("EXECABORT", failure)
    if not queue.calls.count and not watched:
        return []
    is_read = not queue.calls.has_write and not queue.has_local_part
    if watched and context.level >= Since.EXACT_RETRY:
        is_read = False  # an abort changes the state
    if is_read and context.level >= Since.READ_TRANSACTIONS:
        state, limit = context.state, context.parser.max_reply_bytes
        return queue.calls.read(state.user, watched, limit, touches=state.touches)
    write = queue.calls.write(context.state.user, watched)
    if not queue.has_local_part:
        return write
    for estimate in queue.calls.estimates_in_other_databases():
        context.size += estimated_bytes(estimate, context.node.replica)
    return Barrier(write, _LocalPart(context, queue).finish)


@TRANSACTIONS.command(
    "DISCARD", "noscript loading stale fast", "Drops a transaction.", Trait.NOT_QUEUED
)
def discard(context: NodeContext) -> Reply:
    if context.state.transactions.queue is None:
        raise RefusedError("DISCARD without MULTI")
    context.state.transactions.end()
    return OK


@TRANSACTIONS.command(
    "WATCH key [key ...]",
    "noscript loading stale fast",
    "Aborts the next EXEC if any of these keys changes.",
    Trait.NOT_QUEUED,
    Trait.ON_DATA,
    keys="-",
    is_raw=True,
)
def watch(context: NodeContext) -> CommandResult:
    state, arguments = context.state, context.arguments
    transactions = state.transactions
    if transactions.queue is not None:
        raise RefusedError("WATCH inside MULTI is not allowed")
    if context.level < Since.TRANSACTIONS:
        raise RefusedError(f"{NOT_SUPPORTED}, nor is WATCH")
    context.size += transactions.size
    check_watched(context.parser, context.size + WATCHED_BYTES * (len(arguments) - 1))
    # The next `EXEC` needs the result of this read.
    return Barrier(transactions.watch(context.parser.database(state), arguments, state.user))


@TRANSACTIONS.command("UNWATCH", "noscript loading stale fast", "Stops watching all keys.")
def unwatch(context: NodeContext) -> Reply:
    context.state.transactions.unwatch()
    return OK


class _LocalPart:
    """The part of a transaction that the node executes after the log has executed the rest."""

    def __init__(self, context: NodeContext, queue: Queue) -> None:
        self._context = context
        self._calls = queue.local_calls
        self._length = queue.calls.count
        state = context.state
        self._database_before = state.database
        self._database_after = queue.database_or(state.database)
        if self._database_after != self._database_before:
            state.deselect()  # this remains after a timeout: either database could be wrong

    def finish(self, slot: ReplySlot, now: int) -> None:
        """Executes the local commands if the log has executed the others; completes the reply."""
        reply, state = slot.reply, self._context.state
        if not reply or (reply.startswith(b"-") and not reply.startswith(b"-EXECABORT ")):
            return
        if reply.startswith((b"*-1", b"_", b"-")):  # a watched key changed, or a rollback
            state.database = self._database_before
            return
        if not reply.startswith(b"*%d\r\n" % self._length):  # the leader's reply makes no sense
            slot.replace_reply(UNKNOWN)
            return
        self._context.now = now
        parts: list[bytes] = []
        copied, end, passed, size = 0, reply.index(b"\n") + 1, 0, 0
        for position, database, arguments in self._calls:
            begin = end_of_replies(reply, end, position - passed)
            end, passed = end_of_replies(reply, begin, 1), position + 1
            state.database = database
            local = self._execute(arguments, size)
            size += len(local)
            parts += [reply[copied:begin], local]
            copied = end
        state.database = self._database_after
        slot.replace_reply(b"".join([*parts, reply[copied:]]))

    def _execute(self, arguments: Arguments, earlier_reply_bytes: int) -> bytes:
        context = self._context.inner(arguments, 0)
        context.is_queued = True
        limit = context.node.limits.connection_output_bytes
        if earlier_reply_bytes >= limit:
            return encode_error("ERR", reply_too_long(limit).text)
        try:
            command = context.parser.find(arguments)
            assert isinstance(command, NodeCommand)
            context.part(Authorizer).check(context.connection, command, arguments, context.now)
            return context.encode(cast("Reply", context.run(command)))
        except RefusedError as error:
            return encode_error(error.code, error.text)
