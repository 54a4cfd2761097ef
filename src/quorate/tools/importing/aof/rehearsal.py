"""Finds the keys in append-only files that a cluster does not support, without writing to it."""

import sqlite3
from collections.abc import Iterable

from quorate.tools.importing.aof.losses import Losses
from quorate.tools.importing.ledger import KeySet
from quorate.tools.importing.reports import ImportFailedError, Omissions, counted, named
from quorate.tools.importing.sizes import Sizes
from quorate.tools.importing.target import Target
from quorate.transfer.aof.changes import CommandEffect
from quorate.transfer.loading import Words, longest_member, obstacle_of
from quorate.transfer.records import KeyRecord
from quorate.transfer.translation import Key, check_swap


class Rehearsal:
    """A dry run with the methods of `AofReplay`.

    Args:
        target: the cluster, which is only asked for its limits.
        ledger: the database that stores the lost keys.
        foreign: the keys that the cluster has.
    """

    def __init__(self, target: Target, ledger: sqlite3.Connection, foreign: KeySet) -> None:
        self.has_streams = target.has_streams
        self._sizes = Sizes(target)
        self._losses = Losses(ledger, "foreseen_losses")
        self._foreign = foreign

    def load(self, records: Iterable[KeyRecord]) -> None:
        for record in records:
            obstacle = obstacle_of(record, has_streams=self.has_streams)
            reason = obstacle or self._sizes.refusal(record.key, longest_member(record))
            if reason is not None:
                self._losses.add((record.database, record.key), reason)

    def apply(self, _database: int, change: CommandEffect) -> None:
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
        if (obstacle := check_swap(one, other)) is not None:
            raise ImportFailedError(f"{obstacle}: let Redis rewrite its files with BGREWRITEAOF")
        if one != other and self._foreign.has_any_of([one, other]):
            raise ImportFailedError(
                "the files have a SWAPDB, which would also hit keys that the cluster had before: "
                "import into an empty cluster"
            )
        self._losses.table.swap(one, other)

    def refuse_losses(self, omissions: Omissions) -> None:
        """Ends the import if keys would be lost, and the operator has not agreed to that."""
        if not omissions.are_allowed and (count := len(self._losses)):
            key, reason = next(iter(self._losses))
            others = f", like {counted(count - 1, 'other')}," if count > 1 else ""
            omissions.omit(f"{named(key)}{others}", reason)
