"""The *ledger*: a temporary SQLite database for an import's per-key state.

It stores data such as deadlines and sets of keys on disk, so that memory usage stays bounded.
"""

import sqlite3
import tempfile
from collections.abc import Iterable
from pathlib import Path

from quorate.migration.reports import ImportFailedError
from quorate.runtime.files.system_errors import cause_of
from quorate.transfer.translation import Key

CACHE_KIB = 16 * 1024


def open_ledger(directory: Path) -> sqlite3.Connection:
    """Returns an empty database in an unnamed file, which disappears when the process exits."""
    with tempfile.NamedTemporaryFile(dir=directory, prefix="quorate-import-") as file:
        ledger = sqlite3.connect(file.name, isolation_level=None)
        for setting in ("journal_mode=OFF", "synchronous=OFF", f"cache_size=-{CACHE_KIB}"):
            ledger.execute(f"PRAGMA {setting}")
        ledger.execute("BEGIN EXCLUSIVE")  # never committed: pages are written as the cache fills
    return ledger


def temporary_files_failed(directory: Path, error: Exception) -> ImportFailedError:
    cause = cause_of(error) if isinstance(error, OSError) else str(error)
    return ImportFailedError(
        f"cannot keep temporary files in {directory}: {cause}; give another --spool-dir, or set "
        "TMPDIR"
    )


class Table:
    """A table of per-key rows. The first two columns are `db` and `name`."""

    def __init__(self, ledger: sqlite3.Connection, table: str, definition: str) -> None:
        self._ledger = ledger
        self._table = table
        self.run(f"CREATE TABLE {{table}} {definition}")

    def run(self, statement: str, *values: int | bytes) -> sqlite3.Cursor:
        return self._ledger.execute(statement.replace("{table}", self._table), values)

    def clear(self, databases: Iterable[int] | None) -> None:
        """Removes the rows of some databases, or of all."""
        if databases is None:
            self.run("DELETE FROM {table}")
        for database in databases or ():
            self.run("DELETE FROM {table} WHERE db = ?", database)

    def swap(self, one: int, other: int) -> None:
        for new, old in ((-1, one), (one, other), (other, -1)) if one != other else ():
            self.run("UPDATE {table} SET db = ? WHERE db = ?", new, old)


class KeySet:
    """A set of keys, in the order in which they were added."""

    def __init__(self, ledger: sqlite3.Connection, name: str) -> None:
        self._table = Table(ledger, name, "(db, name, UNIQUE (db, name))")
        self._length = 0

    def __len__(self) -> int:
        return self._length

    def __contains__(self, key: Key) -> bool:
        query = "SELECT 1 FROM {table} WHERE db = ? AND name = ?"
        return self._length > 0 and self._table.run(query, *key).fetchone() is not None

    def add(self, key: Key) -> bool:
        """Adds a key, and returns whether it is new."""
        added = self._table.run("INSERT OR IGNORE INTO {table} VALUES (?, ?)", *key).rowcount
        self._length += added
        return added > 0

    def discard(self, key: Key) -> None:
        if self._length:
            statement = "DELETE FROM {table} WHERE db = ? AND name = ?"
            self._length -= self._table.run(statement, *key).rowcount

    def oldest(self, count: int) -> list[Key]:
        query = "SELECT db, name FROM {table} ORDER BY rowid LIMIT ?"
        return self._table.run(query, count).fetchall()

    def has_any_of(self, databases: list[int] | None) -> bool:
        if databases is None:
            return self._length > 0
        query = "SELECT 1 FROM {table} WHERE db = ?"
        return any(self._table.run(query, database).fetchone() for database in databases)

    def clear(self, databases: list[int] | None) -> None:
        self._table.clear(databases)
        (self._length,) = self._table.run("SELECT count(*) FROM {table}").fetchone()

    def swap(self, one: int, other: int) -> None:
        self._table.swap(one, other)
