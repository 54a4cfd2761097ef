"""A connection's transaction: the commands between `MULTI` and `EXEC`, and the watched keys.

The commands are queued here until `EXEC`, and then go into the log as one write.

A cluster at feature level 1 does not support transactions, and rejects each one as a whole.
Applications send a whole transaction at once and read the replies later, so if only `MULTI` were
rejected, the commands after it would take effect one by one. At that level, `MULTI` therefore still
replies `OK`, each following command is rejected, and `EXEC` replies `EXECABORT`. Many clients
report only the reply to `EXEC`, so that reply gives the reason.
"""

from collections.abc import Sequence
from functools import partial
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.kv.commands.keys import INTERNAL
from quorate.kv.definitions.definition import Command, Definition
from quorate.kv.errors import RefusedError
from quorate.kv.formats.entries import Watched
from quorate.kv.reads import Query
from quorate.kv.transactions import TRANSACTED
from quorate.node.calls.encoded_calls import EncodedCalls
from quorate.node.calls.requests import Read
from quorate.node.calls.traits import Trait
from quorate.protocol.replies import OK, ErrorReply, Reply
from quorate.slices import PART_ITEMS, pause_point
from quorate.wire.resp_reply import encode_simple_string

QUEUED: Final = encode_simple_string("QUEUED")
WATCHED_BYTES = 300
"""Measured memory of a watched key, without its own bytes."""
NOT_SUPPORTED = "transactions are not supported"
ABORTED = "Transaction discarded because of previous errors"
LOST_WATCH = f"{ABORTED}: WATCH has failed"

MANY_READ_ARGUMENTS: Final = 1_000
"""A read with more arguments may take long."""
_SHORT_BYTES: Final = 32 * 1024
"""Up to this `Queue.size`, calls that arrive in one socket read are encoded together."""


def is_local(command: Definition, arguments: list[bytes]) -> bool:
    """Whether a queued call must run locally on this node, because it cannot be logged."""
    return not isinstance(command, Command) and arguments[0] not in TRANSACTED


@mypyc_attr(free_list_len=1)
class Queue:
    """The commands since `MULTI`."""

    def __init__(self, *, is_supported: bool, failure: str = "") -> None:
        self.is_supported = is_supported
        """Whether the cluster supports transactions."""
        self.calls = EncodedCalls()
        self.size = 0
        """Memory of the commands while they are executed."""
        self.local_bytes = 0
        """The part of `size` that belongs to `local_calls`."""
        self.failure = failure
        """Why `EXEC` will reject the transaction; empty if it will not."""
        self.local_calls: list[tuple[int, int | None, list[bytes]]] = []
        """Position, database and arguments of the commands that this node executes alone."""
        self.uses_users = False
        """Whether one of the `local_calls` logs in or shows users."""
        self.selected: int | None = None
        """The database of the last `SELECT`; None if there was no change of database."""
        self.slot: int | None = None
        """The hash slot of the transaction's first key, with `--cluster-enabled`."""

    @property
    def has_local_part(self) -> bool:
        """Whether this node executes a part itself (`commands.transactions`)."""
        return bool(self.local_calls) or self.selected is not None

    def database_or(self, database: int | None) -> int | None:
        """Returns the database of the next command, given the connection's database."""
        return database if self.selected is None else self.selected

    def check_supported(self) -> None:
        """Rejects a queued command if the cluster does not support transactions."""
        if not self.is_supported:
            self.failure = f"{ABORTED}: {NOT_SUPPORTED}, and nothing of it was executed"
            raise RefusedError(f"{NOT_SUPPORTED}: nothing between MULTI and EXEC is executed")


class TransactionState:
    """A connection's open transaction, if any, and its watched keys."""

    def __init__(self) -> None:
        self.queue: Queue | None = None
        self.watched: dict[tuple[int, bytes], Watched] = {}
        """The watched keys, by database and key."""
        self.size = 0
        """Memory of the queue and the watched keys while the transaction is executed."""
        self.has_lost_watch = False
        """Whether a `WATCH` was rejected or had no answer, so `EXEC` must not execute anything."""

    @property
    def length(self) -> int:
        """How many commands the open transaction has."""
        return 0 if self.queue is None else self.queue.calls.count

    @property
    def kept_bytes(self) -> int:
        """How much memory the queue and the watched keys take until `EXEC`."""
        queue = self.queue
        if queue is None:
            return self.size
        return self.size - queue.size + queue.local_bytes + queue.calls.kept_bytes

    # ------------------------------------------------------------------ requests

    def watch(self, database: int, arguments: list[bytes], user: str) -> Read:
        """Returns the read by which `WATCH` learns the state of its keys."""
        had_lost_watch, self.has_lost_watch = self.has_lost_watch, True
        note = partial(self._note_watched, database, arguments, had_lost_watch=had_lost_watch)
        query = Query(INTERNAL.commands[b"WATCH"], arguments, database, user=user)
        return Read(query, note, may_take_long=len(arguments) > MANY_READ_ARGUMENTS)

    def _note_watched(
        self,
        database: int,
        arguments: list[bytes],
        found: Sequence[tuple[int, bool]] | ErrorReply,
        *,
        had_lost_watch: bool,
    ) -> Reply:
        if isinstance(found, ErrorReply):
            return found
        self.has_lost_watch = had_lost_watch
        for position, (index, exists) in enumerate(found, 1):
            if position % PART_ITEMS == 0:
                pause_point()
            key = arguments[position]
            if (database, key) not in self.watched:
                self.watched[database, key] = Watched(database, key, index, exists)
                self.size += WATCHED_BYTES + len(key)
        return OK

    def add(
        self, database: int | None, command: Definition, arguments: list[bytes], size: int
    ) -> None:
        """Queues a validated call of `size` bytes. `database` is the connection's database."""
        queue = self.queue
        assert queue is not None
        database = queue.database_or(database)
        if is_local(command, arguments):
            queue.local_calls.append((queue.calls.count, database, arguments))
            queue.local_bytes += size
            queue.uses_users = queue.uses_users or Trait.ABOUT_USERS in command.traits
            arguments = [b"PING"]
        elif command.traits and Trait.SELECTS in command.traits and int(arguments[1]) != database:
            database = queue.selected = int(arguments[1])
        if isinstance(command, Command) and queue.size + size <= _SHORT_BYTES:
            queue.calls.defer(database or 0, command, arguments)
        else:
            queue.calls.add(database or 0, arguments)
        queue.size += size
        self.size += size

    def abort(self) -> None:
        """Makes `EXEC` reject the open transaction, because one of its commands was rejected."""
        assert self.queue is not None
        self.size -= self.queue.size
        self.queue = Queue(is_supported=True, failure=f"{ABORTED}.")

    def refuse(self, command: Definition, error: RefusedError) -> RefusedError:
        """Notes that a command was not admitted; returns the error to answer."""
        if Trait.COMMITS in command.traits:
            self.end()
            reason = error.text if error.code == "ERR" else str(error)
            return RefusedError(f"Transaction discarded because of: {reason}", code="EXECABORT")
        if self.queue is not None:
            self.abort()
        return error

    def end(self) -> None:
        """Forgets the transaction and the watched keys."""
        self.queue = None
        self.unwatch()

    def unwatch(self) -> None:
        """Forgets the watched keys."""
        self.watched.clear()
        self.size = 0
        self.has_lost_watch = False
