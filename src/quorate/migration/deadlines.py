"""Keeps imported keys and hash fields from expiring in the cluster earlier than in the source.

A Redis replica never expires keys itself, but waits for a `DEL` from its master. A Quorate cluster
expires keys by its own clock, so a key could disappear while a command that extends its TTL is
still in transit.

The import therefore *holds* every deadline (expiry time) within the next `HOLD_MS`. It writes the
far-future placeholder `HELD` to the cluster, and keeps the real deadline in a table of its
temporary database (`ledger`). Later deadlines are written unchanged, and are held once they come
near. The final switch (cutover) to the cluster then only has to write the deadlines of the next few
minutes, however many others there are.

A table row may remain after its deadline is gone from the cluster, for example when a list loses
its last element. This is harmless: every new deadline passes through this module, and rows are
written back with `XX`, which only changes an existing deadline.

Deadlines are Unix times, so this module also checks for skew between the cluster's Unix time, the
nodes' clocks, and the clock of the source or of this machine.
"""

import sqlite3
from collections.abc import Callable, Iterable
from functools import partial
from itertools import groupby

from quorate.kv.commands.hashes.field_expiry import LATEST_FIELD_DEADLINE_MS
from quorate.migration.ledger import KeySet, Table
from quorate.migration.reports import Console, ImportFailedError, counted
from quorate.migration.source import Source
from quorate.migration.target import Target, check_fatal
from quorate.node.findings.date import TOLERANCE_MS, describe_difference
from quorate.runtime.clock import wall_clock_ms
from quorate.transfer.translation import Key, Words

HOLD_MS = 120_000
HELD = b"%d" % LATEST_FIELD_DEADLINE_MS
"""The placeholder for a held deadline: a time in the year 4199."""
_STEPS = 24
"""The window of held deadlines advances by its length divided by this number.

One such increment is also the safety margin for clock skew between the nodes.
"""
_ROWS_PER_WRITE = 2048
_OF_KEY = 0
"""The `field` value of a row for the key's own deadline. Real field names are bytes."""
_EARLIEST_MS = -(2**63)

MAX_CLOCK_DIFFERENCE_MS = 1000
MAX_DATE_ERROR_MS = HOLD_MS // 2
"""The largest tolerated error in the cluster's Unix time. It is well within the hold window."""


class HeldDeadlines:
    """Tracks the real deadlines of imported keys and fields, and holds those that are near.

    Args:
        stale: receives the keys that may have expired too early, so that they are fetched again.
        hold_ms: how far ahead deadlines are held.
    """

    def __init__(
        self,
        ledger: sqlite3.Connection,
        target: Target,
        stale: KeySet,
        console: Console,
        hold_ms: int = HOLD_MS,
    ) -> None:
        columns = "(db, name, field, ms, PRIMARY KEY (db, name, field)) WITHOUT ROWID"
        self.table = Table(ledger, "deadlines", columns)
        self.table.run("CREATE INDEX by_time ON {table} (ms)")
        self._target = target
        self._stale = stale
        self._console = console
        self._hold_ms = hold_ms
        self._step_ms = hold_ms // _STEPS
        self._is_released = False
        self._held_before_ms = target.time_ms() + hold_ms

    def hold(self, database: int, arguments: Words) -> Words:
        """Records any deadline that a translated command sets, and returns the command to send."""
        match arguments:
            case [b"SET", name, value, b"PXAT", deadline]:
                return [b"SET", name, value, b"PXAT", self._note((database, name), deadline)]
            case [b"PEXPIREAT", name, deadline]:
                return [b"PEXPIREAT", name, self._note((database, name), deadline)]
            case [b"HPEXPIREAT", name, deadline, *rest]:
                return [
                    b"HPEXPIREAT",
                    name,
                    self._note((database, name), deadline, rest[2:]),
                    *rest,
                ]
        return arguments

    def follow(self, arguments: Words, written: list[Key], read: list[Key]) -> None:
        """Updates the rows when a command moves, copies or removes deadlines."""
        match arguments:
            case [b"DEL" | b"UNLINK" | b"GETDEL" | b"MSET", *_] | [b"SET", _, _]:
                for key in written:
                    self.forget(key)
            case [b"PERSIST", _]:
                self._forget_fields(written[0], [_OF_KEY])
            case [b"HDEL", _, *fields] | [b"HPERSIST", _, _, _, *fields]:
                self._forget_fields(written[0], fields)
            case [b"RENAME" | b"RENAMENX" | b"MOVE", *_] if written[0] != written[1]:
                self._copy(written[0], written[1])
                self.forget(written[0])
            case [b"COPY", *_]:
                self._copy(read[0], written[0])

    def of(self, key: Key, field: bytes | None = None) -> int | None:
        """Returns the last deadline that was set for a key or a field."""
        query = "SELECT ms FROM {table} WHERE db = ? AND name = ? AND field = ?"
        row = self.table.run(query, *key, _OF_KEY if field is None else field).fetchone()
        return None if row is None else int(row[0])

    def has_field_before(self, key: Key, time_ms: int) -> bool:
        """Whether a field was given a deadline at or before this time."""
        query = "SELECT 1 FROM {table} WHERE db = ? AND name = ? AND field != ? AND ms <= ?"
        return self.table.run(query, *key, _OF_KEY, time_ms).fetchone() is not None

    def forget(self, key: Key) -> None:
        self.table.run("DELETE FROM {table} WHERE db = ? AND name = ?", *key)

    def _forget_fields(self, key: Key, fields: Iterable[bytes | int]) -> None:
        for field in fields:
            self.table.run(
                "DELETE FROM {table} WHERE db = ? AND name = ? AND field = ?", *key, field
            )

    def _copy(self, source: Key, destination: Key) -> None:
        self.forget(destination)
        self.table.run(
            "INSERT INTO {table} SELECT ?, ?, field, ms FROM {table} WHERE db = ? AND name = ?",
            *destination,
            *source,
        )

    def _note(self, key: Key, deadline: bytes, fields: Iterable[bytes | int] = (_OF_KEY,)) -> bytes:
        deadline_ms = int(deadline)
        for field in fields:
            self.table.run("REPLACE INTO {table} VALUES (?, ?, ?, ?)", *key, field, deadline_ms)
        return HELD if deadline_ms < self._held_before_ms else deadline

    # ------------------------------------------------------------------ as time passes

    def advance(self) -> bool:
        """Holds the deadlines that have entered the window.

        All commands returned by `hold` must have been executed first.

        Returns:
            False if the call came too late, for example because the process was suspended. Commands
            since the previous call may then have missed keys that had expired in the cluster.
        """
        begin_ms, now_ms = self._held_before_ms, self._target.time_ms()
        if self._is_released or now_ms + self._hold_ms < begin_ms + self._step_ms:
            return True
        self._held_before_ms = now_ms + self._hold_ms
        self._write(begin_ms, is_held=True)
        return self._mark_expired(begin_ms)

    def release(self) -> None:
        """Writes the real deadlines to the cluster. Data that is past its deadline disappears."""
        self._is_released = True
        self._write(_EARLIEST_MS, is_held=False)

    def hold_again(self) -> None:
        """Undoes `release`, because the source has changed."""
        self._is_released = False
        self._held_before_ms = max(self._held_before_ms, self._target.time_ms() + self._hold_ms)
        self._write(_EARLIEST_MS, is_held=True)
        self._mark_expired(_EARLIEST_MS)

    def _mark_expired(self, begin_ms: int) -> bool:
        """Marks keys that may have expired since `begin_ms` as stale.

        Returns whether `begin_ms` is still safely in the future.
        """
        end_ms = self._target.time_ms() + self._step_ms
        query = "SELECT db, name FROM {table} WHERE ms BETWEEN ? AND ?"
        for key in self.table.run(query, begin_ms, end_ms):
            self._stale.add(key)
        return end_ms < begin_ms

    def _write(self, begin_ms: int, *, is_held: bool) -> None:
        query = "SELECT db, name, field, ms FROM {table} WHERE ms >= ? AND ms < ? ORDER BY ms"
        cursor, done = self.table.run(query, begin_ms, self._held_before_ms), 0
        while rows := cursor.fetchmany(_ROWS_PER_WRITE):
            rows.sort(key=lambda row: row[0])
            for database, group in groupby(rows, key=lambda row: row[0]):
                commands = [
                    _change(name, field, HELD if is_held else b"%d" % max(1, deadline_ms))
                    for _, name, field, deadline_ms in group
                ]
                for reply in self._target.write(database, commands):
                    check_fatal(reply)  # WRONGTYPE only means that the row's hash is gone
            done += len(rows)
            if not is_held:
                self._console.show_progress(f"writing {counted(done, 'deadline')}")


def _change(name: bytes, field: bytes | int, deadline: bytes) -> Words:
    if isinstance(field, bytes):
        return [b"HPEXPIREAT", name, deadline, b"XX", b"FIELDS", b"1", field]
    return [b"PEXPIREAT", name, deadline, b"XX"]


# ---------------------------------------------------------------------- clocks


def check_date(target: Target, console: Console) -> None:
    """Fails if the cluster's Unix time is far from its nodes' clocks. Warns of a smaller gap."""
    ahead_ms = _ahead_of_nodes_ms(target, target.date_ms)
    text = (
        f"the cluster's Unix time is {describe_difference(ahead_ms)} the clocks of its nodes, so "
        f"imported keys expire that much too {'early' if ahead_ms > 0 else 'late'}: run `quorate "
        "date`, which says how to correct it"
    )
    if abs(ahead_ms) > MAX_DATE_ERROR_MS:
        raise ImportFailedError(text)
    if abs(ahead_ms) > TOLERANCE_MS:
        console.warn(text)


def warn_if_own_clock_differs(target: Target, console: Console) -> None:
    """Compares the nodes' clocks with this machine's, since a file import has no source clock."""
    if abs(ahead_ms := -_ahead_of_nodes_ms(target, wall_clock_ms)) > TOLERANCE_MS:
        console.warn(
            f"the clocks of the nodes are {describe_difference(ahead_ms)} this machine's clock. If "
            f"they are wrong, keys expire that much too {'early' if ahead_ms > 0 else 'late'}"
        )


def warn_if_clocks_differ(sources: Iterable[Source], target: Target, console: Console) -> None:
    """Warns about the largest clock skew between a source server and the nodes, if too large."""
    clocks = [partial(_time_ms_of, source) for source in sources]
    ahead_ms = max((_ahead_of_nodes_ms(target, clock) for clock in clocks), key=abs)
    if abs(ahead_ms) > MAX_CLOCK_DIFFERENCE_MS:
        when = "later" if ahead_ms > 0 else "earlier"
        console.warn(
            f"the clocks of the source and the cluster differ by {abs(ahead_ms) / 1000:.1f} s. "
            f"Expiry times are absolute, so keys expire that much {when}"
        )


def _time_ms_of(source: Source) -> int:
    return source.position().time_ms


def _ahead_of_nodes_ms(target: Target, read_clock: Callable[[], int | None]) -> int:
    """Returns the minimum amount by which a clock is ahead of the nodes (negative if behind)."""
    before_ms, clock_ms = target.time_ms(), read_clock()
    if clock_ms is None:
        return 0
    return max(clock_ms - target.time_ms(), 0) + min(clock_ms - before_ms, 0)
