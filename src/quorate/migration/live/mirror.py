"""Replays a live source's changes in the cluster, and tracks the keys for which that fails.

Every key has the same value in the cluster as in the source, except for four sets of keys:

* *Stale* keys were written by a command that could not be replayed. They will be fetched again.
* *Skipped* keys are not supported by the cluster.
* *Foreign* keys existed in the cluster before the import, and do not exist in the source.
* *Hidden* keys still exist in the source, which did not return them because they had expired. If
  the source is a replica, its master may have extended their TTLs in time.

A command that touches any of these keys is not replayed, and the keys that it writes become stale.
"""

import sqlite3
from typing import Any, NamedTuple

from quorate.client.core.pipelines.runs import flatten_commands
from quorate.kv.data.keyspace import DATABASES
from quorate.kv.errors import RefusedError
from quorate.migration.deadlines import HeldDeadlines
from quorate.migration.ledger import KeySet
from quorate.migration.loader import ImportContext
from quorate.migration.reports import ImportFailedError, quoted
from quorate.migration.source import Source
from quorate.migration.target import check_fatal
from quorate.protocol.doubles import parse_double
from quorate.transfer import translation
from quorate.transfer.replication import ReplicatedChange
from quorate.transfer.translation import Key, Words


class _QueuedChange(NamedTuple):
    arguments: Words
    written: list[Key]
    read: list[Key]


class SourceMirror:
    """Applies the source's changes to the cluster.

    Order is preserved within each database, and around commands that span databases.
    """

    def __init__(self, context: ImportContext, ledger: sqlite3.Connection) -> None:
        self.stale = KeySet(ledger, "stale")
        self.skipped = KeySet(ledger, "skipped")
        self.foreign = KeySet(ledger, "foreign_keys")
        self.hidden = KeySet(ledger, "hidden")
        self.deadlines = HeldDeadlines(ledger, context.target, self.stale, context.console)
        self.are_libraries_stale = False
        self.writes = 0
        """The number of commands that came from the source's clients, as opposed to expiry."""
        self.bitfields = 0
        """How many commands were `BITFIELD`."""
        self._context = context
        self._warned_of: set[bytes] = set()
        self._target = context.target
        self._omissions = context.omissions
        self._sets = (self.stale, self.skipped, self.foreign, self.hidden)
        self._expiring_hash: Key | None = None
        self._queues: dict[int, list[list[_QueuedChange]]] = {}
        """The queued changes of each database. Each inner list is applied atomically."""

    def apply(self, source: Source, received: list[ReplicatedChange], source_time_ms: int) -> None:
        """Applies changes that a source server made before `source_time_ms`."""
        for change in received:
            together: list[_QueuedChange] = []
            last = 0
            for database, arguments in change.commands:
                if database != last or arguments[0] in translation.ON_DATABASES:
                    self._enqueue(last, together)
                    together, last = [], database
                changes = self._changes_of(source, database, arguments, source_time_ms)
                if changes and any(key[0] != database for key in changes[0].written):
                    self._enqueue(database, together)
                    together = []
                    self._flush()
                    self._enqueue(database, changes)
                    self._flush()
                else:
                    together += changes
            self._enqueue(last, together)
        self._flush()

    def _enqueue(self, database: int, together: list[_QueuedChange]) -> None:
        if together:
            self._queues.setdefault(database, []).append(together)

    def _changes_of(
        self, source: Source, database: int, arguments: Words, source_time_ms: int
    ) -> list[_QueuedChange]:
        name = arguments[0]
        if name in translation.WITHOUT_EFFECT:
            return []
        self.writes += self.is_write(database, arguments, source_time_ms)
        self.bitfields += name == b"BITFIELD"
        if name in translation.ON_DATABASES:
            if source.slots is not None:
                raise ImportFailedError(
                    f"the shard {source.address} has executed {name.decode()}, which the cluster "
                    "cannot limit to the keys of one shard: import while no application does that"
                )
            self._change_databases(database, arguments)
            return []
        if name == b"FUNCTION":
            self.are_libraries_stale = True
            return []
        if (dropped := translation.dropped_state(arguments)) and dropped not in self._warned_of:
            self._warned_of.add(dropped)
            self._context.warn_of_skipped([dropped])
        if name in translation.ON_DROPPED_STATE:
            return []
        if self._deletes_hidden(database, arguments):
            self.hidden.discard((database, arguments[1]))
            return []
        written, read = self._keys_of(source, database, arguments)
        for key in written:
            source.check_owned(key)
        commands = translation.translate(arguments)
        if commands == []:
            return []
        if (
            commands is None
            or self._may_differ(written + read)
            or self._is_ambiguous(
                database, commands[0] if name == b"HPEXPIREAT" else arguments, source_time_ms
            )
        ):
            self._mark_stale(written)
            return []
        self.deadlines.follow(commands[0], written, read)
        return [
            _QueuedChange(self.deadlines.hold(database, each), written, read) for each in commands
        ]

    def is_write(self, database: int, arguments: Words, source_time_ms: int) -> bool:
        """Whether a command changes data, and is not the expiry of a key or of fields."""
        expiring_hash, self._expiring_hash = self._expiring_hash, None
        if self._deletes_hidden(database, arguments):
            return False
        match arguments:
            case [b"DEL" | b"UNLINK", name] if (database, name) == expiring_hash:
                return False  # Valkey sends it when the last field has expired
            case [b"DEL" | b"UNLINK", name]:
                deadlines = [self.deadlines.of((database, name))]
            case [b"HDEL", name, *fields]:
                self._expiring_hash = database, name
                deadlines = [self.deadlines.of((database, name), field) for field in fields]
            case _:
                return arguments[0] not in translation.WITHOUT_EFFECT
        return any(each is None or each > source_time_ms for each in deadlines)

    def _deletes_hidden(self, database: int, arguments: Words) -> bool:
        is_deletion = arguments[0] in {b"DEL", b"UNLINK"} and len(arguments) == 2
        return is_deletion and (database, arguments[1]) in self.hidden

    def _is_ambiguous(self, database: int, arguments: Words, source_time_ms: int) -> bool:
        """Whether the command's effect on a hash field with a deadline is ambiguous.

        There are two causes. Redis 7.4 replicates `HINCRBYFLOAT` as `HSET`, although only `HSET`
        removes a deadline. Also, a source may treat an expired field as missing before it has
        replicated the `HDEL`. It still replicates a command that names the expired field, if the
        command changed another field.
        """
        match arguments:
            case [b"HSET", name, field, value] if parse_double(value) is not None:
                return self.deadlines.of((database, name), field) is not None
            case [b"HINCRBY", name, field, _]:
                return self.deadlines.of((database, name), field) is not None
            case [b"HPERSIST", name, _, _, *fields] | [b"HPEXPIREAT", name, _, _, _, *fields]:
                deadlines = [self.deadlines.of((database, name), field) for field in fields]
                return len(fields) > 1 and any(
                    each is not None and each <= source_time_ms for each in deadlines
                )
            case [b"COPY", name, *_]:  # Valkey leaves expired fields out
                return self.deadlines.has_field_before((database, name), source_time_ms)
        return False

    def _may_differ(self, keys: list[Key]) -> bool:
        return any(key[0] >= DATABASES for key in keys) or any(
            key in each for each in self._sets if each for key in keys
        )

    def _mark_stale(self, keys: list[Key]) -> None:
        for key in keys:
            self.stale.add(key)

    def _keys_of(
        self, source: Source, database: int, arguments: Words
    ) -> tuple[list[Key], list[Key]]:
        try:
            if known := translation.keys_of(database, arguments):
                return known
        except RefusedError:
            raise ImportFailedError(
                f"the source has executed {arguments[0].decode()} with arguments that Quorate does "
                "not know: import while no application does that"
            ) from None
        if arguments[0] in translation.SCRIPTS:
            raise ImportFailedError(
                "the source sends scripts instead of what they write, and a script may write any "
                "key: run `CONFIG SET lua-replicate-commands yes` there, or upgrade it to Redis 7"
            )
        keys = source.keys_of(database, arguments)
        if not keys:
            self._omissions.omit(f"the command {quoted(arguments[0])}", "Quorate does not have it")
        return keys, []

    def _change_databases(self, database: int, arguments: Words) -> None:
        name, is_swap = arguments[0], arguments[0] == b"SWAPDB"
        numbers = (
            None if name == b"FLUSHALL" else [*map(int, arguments[1:])] if is_swap else [database]
        )
        if self.foreign.has_any_of(numbers):
            raise ImportFailedError(
                f"the source has executed {name.decode()}, which would also affect keys that the "
                "cluster had before: import into an empty cluster"
            )
        self._flush()
        exists = [number < DATABASES for number in numbers or [0]]
        if all(exists):
            (reply,) = self._target.write(
                database if name == b"FLUSHDB" else 0, [arguments if is_swap else [name]]
            )
            if isinstance(reply, Exception):
                raise ImportFailedError(f"the cluster refuses {name.decode()}: {reply}")
        elif is_swap and (problem := translation.why_no_swap(int(arguments[1]), int(arguments[2]))):
            raise ImportFailedError(f"{problem}: import while it does not do that")
        for table in (self.stale, self.skipped, self.hidden, self.deadlines.table):
            if is_swap:
                table.swap(int(arguments[1]), int(arguments[2]))
            else:
                table.clear(numbers)

    # ------------------------------------------------------------------ sending

    def _flush(self) -> None:
        queues, self._queues = self._queues, {}
        for database, queue in queues.items():
            replies = self._target.write(database, [_request(together) for together in queue])
            for together, reply in zip(queue, replies, strict=True):
                for change, result in zip(together, _results(together, reply), strict=True):
                    # Check the keys again: an earlier command may have failed since this change was
                    # queued.
                    if _has_failed(change, result) or self._may_differ(
                        change.written + change.read
                    ):
                        self._mark_stale(change.written)
        if not self.deadlines.advance():
            for queue in queues.values():
                self._mark_stale([key for each in queue for one in each for key in one.written])


def _request(together: list[_QueuedChange]) -> Words:
    if len(together) == 1:
        return together[0].arguments
    return [b"QUORATE.EXEC", b"0", *flatten_commands([change.arguments for change in together])]


def _results(together: list[_QueuedChange], reply: Any) -> list[Any]:  # noqa: ANN401 - a reply
    return reply if len(together) > 1 and isinstance(reply, list) else [reply] * len(together)


def _has_failed(change: _QueuedChange, result: object) -> bool:
    check_fatal(result)
    return isinstance(result, Exception) or (
        result == 0 and change.arguments[0] in translation.ANSWER_ONE
    )
