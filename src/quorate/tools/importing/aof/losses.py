"""Tracks the keys that a replay cannot give their correct values."""

import sqlite3
from collections.abc import Iterator

from quorate.tools.importing.ledger import Table
from quorate.transfer.aof.changes import CommandEffect
from quorate.transfer.translation import Key


class Losses:
    """A key is lost if a write to it cannot be repeated, or has read a lost key.

    Deleting or overwriting the key clears that, so only keys that are lost at the end count.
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
        """Records the next change, with the cluster's reason for refusing it, if any."""
        reason = None
        if not change.is_deletion:  # a key with a refused name cannot exist
            reason = self._reason_of(change.read) or change.obstacle or refusal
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
