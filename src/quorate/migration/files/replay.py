"""Replays append-only files into the cluster (`AofReplay`), after a dry run (`Rehearsal`).

Redis expires nothing while it loads these files, because a later command may extend a key that is
long past its first deadline. The replay therefore *holds* all deadlines: it writes a far-future
placeholder, and sets the real deadlines after the last command (see `migration/deadlines.py`).

*Foreign* keys existed in the cluster before the import. A foreign key is replaced when the files
write to it. *Lost* keys are keys whose correct values the replay cannot reproduce.
"""

import sqlite3
from collections.abc import Iterable, Iterator
from itertools import groupby, islice
from typing import Any

from quorate.client.core.pipelines.runs import flatten_commands
from quorate.kv.commands.sort_options import SortOptions
from quorate.kv.data.keyspace import DATABASES
from quorate.migration.comparison import scan
from quorate.migration.deadlines import HeldDeadlines
from quorate.migration.ledger import KeySet, Table
from quorate.migration.loader import BATCH_BYTES, Loader
from quorate.migration.reports import Console, ImportFailedError, Omissions, counted, named
from quorate.migration.target import Sizes, Target, check_fatal
from quorate.rdb.values import PART_MEMBERS
from quorate.transfer.aof_changes import REWRITE_REMOVES_IT, CommandEffect, why_not
from quorate.transfer.calls import Trial
from quorate.transfer.records import KeyRecord
from quorate.transfer.translation import (
    ANSWER_ONE,
    Key,
    Words,
    keys_of,
    longest_member,
    size_of,
    why_no_swap,
    why_unsupported,
)

BATCH_CHANGES = 2000
_HOLD_MS = 10 * 365 * 86_400_000
_MEETS_FOREIGN_KEY = (
    "a command that wrote it would read a key that the cluster had before, so it needs an empty "
    "cluster"
)


class AofReplay:
    """Writes the files' changes to the cluster in batches.

    Order is preserved within each database, and around commands that span databases.

    Args:
        trial: finds the commands to leave out; None if the dry run has found none.
    """

    def __init__(
        self,
        target: Target,
        ledger: sqlite3.Connection,
        foreign: KeySet,
        console: Console,
        trial: Trial | None,
    ) -> None:
        self.has_streams = target.has_streams
        self._target = target
        self._trial = trial
        self._foreign = foreign
        self._losses = _Losses(ledger, "losses")
        self._deadlines = HeldDeadlines(ledger, target, KeySet(ledger, "stale"), console, _HOLD_MS)
        self._queues: dict[int, list[CommandEffect]] = {}
        self._queued = self._queued_bytes = 0

    def load(self, records: Iterable[KeyRecord]) -> None:
        self._flush()
        loader = Loader(self._target, self._losses.add, self._deadlines.hold, may_exist=True)
        for record in records:
            self._foreign.discard((record.database, record.key))
            loader.add(record)
        loader.flush()

    def apply(self, database: int, change: CommandEffect) -> None:
        if self._trial is not None:
            change = _rejected(self._trial, database, change) or change
        if self._foreign:
            if change.is_deletion and change.written[0] in self._foreign:
                return
            change = self._isolate_from_foreign_keys(database, change)
        for arguments in change.commands:
            if (keys := keys_of(database, arguments)) is not None:
                self._deadlines.follow(arguments, *keys)
        held = [self._deadlines.hold(database, arguments) for arguments in change.commands]
        spans_databases = any(key[0] != database for key in change.written)
        if spans_databases:
            self._flush()
        self._enqueue(database, change._replace(commands=held))
        if spans_databases or self._queued >= BATCH_CHANGES or self._queued_bytes >= BATCH_BYTES:
            self._flush()

    def _isolate_from_foreign_keys(self, database: int, change: CommandEffect) -> CommandEffect:
        """Deletes foreign keys that a change writes. Rejects it if it reads other foreign keys."""
        for key in change.written:
            if key in self._foreign:
                self._foreign.discard(key)
                self._enqueue(key[0], CommandEffect([[b"DEL", key[1]]], [key], []))
        has_pattern = any(map(_sorts_by_pattern, change.commands))
        if any(key in self._foreign for key in change.read) or (
            has_pattern and self._foreign.has_any_of([database])
        ):
            return CommandEffect([], change.written, change.read, _MEETS_FOREIGN_KEY)
        return change

    def _enqueue(self, database: int, change: CommandEffect) -> None:
        self._queues.setdefault(database, []).append(change)
        self._queued += 1
        self._queued_bytes += sum(map(size_of, change.commands))

    def _flush(self) -> None:
        queues, self._queues = self._queues, {}
        self._queued = self._queued_bytes = 0
        for database, changes in queues.items():
            commands = [_request(arguments) for change in changes for arguments in change.commands]
            replies = iter(self._target.write(database, commands) if commands else [])
            for change in changes:
                refusals = [_refusal(arguments, next(replies)) for arguments in change.commands]
                self._losses.follow(change, next(filter(None, refusals), None))

    def field_deadlines(self, key: Key, fields: Words) -> list[int | None]:
        """Returns the fields' real deadlines. Asks the cluster which fields still have one."""
        self._flush()
        if key[0] >= DATABASES or key in self._foreign:
            return [None] * len(fields)
        found: list[int | None] = []
        for start in range(0, len(fields), PART_MEMBERS):
            part = fields[start : start + PART_MEMBERS]
            command = [b"HPEXPIRETIME", key[1], b"FIELDS", b"%d" % len(part), *part]
            (reply,) = self._target.read(key[0], [command])
            check_fatal(reply)
            dates = reply if isinstance(reply, list) else [-1] * len(part)
            found += [
                self._deadlines.of(key, field) if date > 0 else None
                for field, date in zip(part, dates, strict=True)
            ]
        return found

    def clear(self, databases: list[int] | None) -> None:
        """Removes what the files have written to some databases, or to all."""
        self._flush()
        for database in range(DATABASES) if databases is None else databases:
            if self._foreign.has_any_of([database]):
                for names in scan(self._target, database):
                    self._delete([(database, name) for name in names])
            elif database < DATABASES:
                self._execute(database, [b"FLUSHDB"])
        self._losses.table.clear(databases)
        self._deadlines.table.clear(databases)

    def swap(self, one: int, other: int) -> None:
        self._flush()
        if max(one, other) < DATABASES:
            self._execute(0, [b"SWAPDB", b"%d" % one, b"%d" % other])
        self._losses.table.swap(one, other)
        self._deadlines.table.swap(one, other)

    def finish(self, omissions: Omissions) -> None:
        """Deletes and reports the lost keys, and writes the real deadlines."""
        self._flush()
        lost = (key for key, _ in self._losses if key[0] < DATABASES)
        while keys := list(islice(lost, BATCH_CHANGES)):
            self._delete(keys)
        self._deadlines.release()
        for key, reason in self._losses:
            omissions.omit(named(key), reason)

    def _delete(self, keys: list[Key]) -> None:
        own = sorted(key for key in keys if key not in self._foreign)
        for database, group in groupby(own, key=lambda key: key[0]):
            for reply in self._target.write(database, [[b"DEL", name] for _, name in group]):
                check_fatal(reply)

    def _execute(self, database: int, arguments: Words) -> None:
        (reply,) = self._target.write(database, [arguments])
        if isinstance(reply, Exception):
            raise ImportFailedError(f"the cluster refuses {arguments[0].decode()}: {reply}")


def _rejected(trial: Trial, database: int, change: CommandEffect) -> CommandEffect | None:
    """Returns the change with its problem if a node would reject the arguments, or else None."""
    for arguments in change.commands:
        if (error := trial.rejection(database, arguments)) is not None:
            return change._replace(commands=[], problem=why_not(arguments, error))
    return None


def _sorts_by_pattern(arguments: Words) -> bool:
    if arguments[0] != b"SORT":
        return False
    options = SortOptions(arguments[2:], may_store=True)
    return options.by is not None or any(b"*" in pattern for pattern in options.gets)


def _score_probes(arguments: Words) -> list[Words]:
    """Returns reads of a sorted set's lowest and highest score, if the command needs them equal.

    Redis defines a lexicographic range only when all scores are equal. Otherwise the result depends
    on the set's encoding, so the cluster may select different members than Redis did.
    """
    match arguments:
        case [b"ZREMRANGEBYLEX", name, low, high]:
            pass
        case [b"ZRANGESTORE", _, name, low, high, *rest] if b"BYLEX" in map(bytes.upper, rest):
            pass
        case _:
            return []
    if {low, high} == {b"-", b"+"}:
        return []
    return [[b"ZRANGE", name, rank, rank, b"WITHSCORES"] for rank in (b"0", b"-1")]


def _request(arguments: Words) -> Words:
    """Returns the command, in one transaction with its probes if it has any."""
    probes = _score_probes(arguments)
    return [b"QUORATE.EXEC", b"0", *flatten_commands([*probes, arguments])] if probes else arguments


def _refusal(arguments: Words, reply: Any) -> str | None:  # noqa: ANN401 - a reply
    """Returns the reason why a `_request` failed, or None if its reply shows success."""
    if isinstance(reply, list) and _score_probes(arguments):
        lowest, highest, reply = reply
        if isinstance(lowest, list) and isinstance(highest, list) and lowest[1:] == highest[1:]:
            return _refusal(arguments, reply)
        return (
            f"{arguments[0].decode()} has used a lexicographic range among different scores, where "
            f"the result is undefined; {REWRITE_REMOVES_IT}"
        )
    check_fatal(reply)
    if isinstance(reply, Exception):
        return str(reply)
    if reply == 0 and arguments[0] in ANSWER_ONE and arguments[0] != b"PEXPIREAT":
        return f"its {arguments[0].decode()} has no effect, though it had one in the source"
    return None


class Rehearsal:
    """A dry run with the methods of `AofReplay`. It only reads the cluster's limits and level."""

    def __init__(self, target: Target, ledger: sqlite3.Connection, foreign: KeySet) -> None:
        self.has_streams = target.has_streams
        self._sizes = Sizes(target)
        self._trial = Trial(target.level())
        self.failed_trial: Trial | None = None
        """The trial, once it has rejected a command."""
        self._losses = _Losses(ledger, "foreseen_losses")
        self._foreign = foreign

    def load(self, records: Iterable[KeyRecord]) -> None:
        for record in records:
            problem = why_unsupported(record, has_streams=self.has_streams)
            reason = problem or self._sizes.refusal(record.key, longest_member(record))
            if reason is not None:
                self._losses.add((record.database, record.key), reason)

    def apply(self, database: int, change: CommandEffect) -> None:
        if (rejected := _rejected(self._trial, database, change)) is not None:
            change, self.failed_trial = rejected, self._trial
        refusal = None
        if change.commands:
            name = max((key[1] for key in change.written), key=len, default=b"")
            longest = max((max(arguments, key=len) for arguments in change.commands), key=len)
            refusal = self._sizes.refusal(name, longest)
        self._losses.follow(change, refusal)

    def field_deadlines(self, _key: Key, fields: Words) -> list[int | None]:
        return [None] * len(fields)

    def clear(self, databases: list[int] | None) -> None:
        self._losses.table.clear(databases)

    def swap(self, one: int, other: int) -> None:
        if (problem := why_no_swap(one, other)) is not None:
            raise ImportFailedError(f"{problem}: let Redis rewrite its files with BGREWRITEAOF")
        if one != other and self._foreign.has_any_of([one, other]):
            raise ImportFailedError(
                "the files have a SWAPDB, which would also affect keys that the cluster had "
                "before: import into an empty cluster"
            )
        self._losses.table.swap(one, other)

    def refuse_losses(self, omissions: Omissions) -> None:
        """Fails the import if keys would be lost, unless the operator allowed skipping them."""
        if not omissions.are_allowed and (count := len(self._losses)):
            key, reason = next(iter(self._losses))
            others = f", like {counted(count - 1, 'other')}," if count > 1 else ""
            omissions.omit(f"{named(key)}{others}", reason)


class _Losses:
    """Tracks the lost keys and the reason for each.

    A key is lost if a write to it cannot be replayed, or if that write read a lost key. Deleting or
    overwriting the key clears the loss, so only keys that are still lost at the end count.
    """

    def __init__(self, ledger: sqlite3.Connection, name: str) -> None:
        self.table = Table(ledger, name, "(db, name, reason, UNIQUE (db, name))")
        self._may_have_any = False

    def __len__(self) -> int:
        return int(self.table.run("SELECT count(*) FROM {table}").fetchone()[0])

    def __iter__(self) -> Iterator[tuple[Key, str]]:
        for database, name, reason in self.table.run("SELECT * FROM {table} ORDER BY rowid"):
            yield (database, name), reason.decode()

    def add(self, key: Key, reason: str) -> None:
        self._may_have_any = True
        self.table.run("REPLACE INTO {table} VALUES (?, ?, ?)", *key, reason.encode())

    def follow(self, change: CommandEffect, refusal: str | None) -> None:
        """Records the next change. `refusal` is the cluster's reason for rejecting it, if any."""
        reason = None
        if not change.is_deletion:  # a key whose name is rejected cannot exist anyway
            reason = self._reason_of(change.read) or change.problem or refusal
        for key in change.written:
            if reason is not None:
                self.add(key, reason)
            elif self._may_have_any:
                self.table.run("DELETE FROM {table} WHERE db = ? AND name = ?", *key)

    def _reason_of(self, keys: list[Key]) -> str | None:
        query = "SELECT reason FROM {table} WHERE db = ? AND name = ?"
        for key in keys if self._may_have_any else ():
            if (row := self.table.run(query, *key).fetchone()) is not None:
                return str(row[0].decode())
        return None
