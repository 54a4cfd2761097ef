"""Stores one Raft server's term, vote, log and snapshot in SQLite.

Each method is one transaction, which is fsynced before the method returns. The log always starts
right after the snapshot, because the transaction that saves a snapshot also truncates the log.
"""

import sqlite3

from msgspec import msgpack

from quorate.raft import Configuration, DurableState, Entry, LogWrite, SnapshotMetadata

SCHEMA = """
    PRAGMA locking_mode = EXCLUSIVE;  -- two servers on one file could vote twice
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = FULL;
    CREATE TABLE IF NOT EXISTS log (position INTEGER PRIMARY KEY, term, entry);
    CREATE TABLE IF NOT EXISTS server (id PRIMARY KEY, starts, term, voted_for, metadata, snapshot);
"""


class Storage:
    def __init__(self, path: str, members: Configuration) -> None:
        self._db = sqlite3.connect(path)
        self._db.executescript(SCHEMA)
        empty = msgpack.encode(SnapshotMetadata(index=0, term=0, time_ms=0, configuration=members))
        with self._db as db:
            db.execute("INSERT OR IGNORE INTO server VALUES (1, 0, 0, NULL, ?, x'')", [empty])
            db.execute("UPDATE server SET starts = starts + 1")
        self.starts, self.snapshot = db.execute("SELECT starts, snapshot FROM server").fetchone()

    def close(self) -> None:
        self._db.close()

    def load(self) -> DurableState:
        query = "SELECT term, voted_for, metadata FROM server"
        term, voted_for, metadata = self._db.execute(query).fetchone()
        rows = self._db.execute("SELECT entry FROM log ORDER BY position")
        return DurableState(
            term=term,
            voted_for=voted_for,
            snapshot=msgpack.decode(metadata, type=SnapshotMetadata),
            snapshot_size=len(self.snapshot),
            entries=tuple(msgpack.decode(entry, type=Entry) for (entry,) in rows),
        )

    def write(self, write: LogWrite) -> None:
        """Saves the term, vote and entries. `save_snapshot` has already handled `write.start`."""
        with self._db as db:
            db.execute("UPDATE server SET term = ?, voted_for = ?", [write.term, write.voted_for])
            if write.entries:  # overwrite the log, starting at the first new entry (Raft §5.3)
                db.execute("DELETE FROM log WHERE position >= ?", [write.entries[0].index])
                rows = [(entry.index, entry.term, msgpack.encode(entry)) for entry in write.entries]
                db.executemany("INSERT INTO log VALUES (?, ?, ?)", rows)

    def save_snapshot(self, metadata: SnapshotMetadata, snapshot: bytes) -> None:
        """Replaces the snapshot. Keeps later entries only if the log matches it (Raft §7)."""
        with self._db as db:
            values = [msgpack.encode(metadata), snapshot]
            db.execute("UPDATE server SET metadata = ?, snapshot = ?", values)
            last = db.execute("SELECT term FROM log WHERE position = ?", [metadata.index])
            if last.fetchone() == (metadata.term,):
                db.execute("DELETE FROM log WHERE position <= ?", [metadata.index])
            else:
                db.execute("DELETE FROM log")
        self.snapshot = snapshot
