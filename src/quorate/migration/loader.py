"""Checks imported records and writes them to the cluster, for both file and live imports.

`ImportContext` holds an import's options and runs the checks that precede the first write. `Loader`
turns key records into commands and sends them in batches.
"""

from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass
from pathlib import Path

from quorate.client.core.pipelines.runs import MAX_RUN_COMMANDS
from quorate.kv.data.feed_definition import is_lasting
from quorate.kv.data.keyspace import DATABASES
from quorate.migration.reports import (
    Console,
    ImportFailedError,
    Omissions,
    counted,
    named,
    quoted,
)
from quorate.migration.target import Sizes, Target, check_fatal
from quorate.runtime.files.directories import temporary_directory
from quorate.transfer.rdb import DEDUPLICATION, MODULE_DATA, NO_EVICTION
from quorate.transfer.records import KeyRecord, LibraryRecord, Record, ScriptRecord
from quorate.transfer.translation import (
    Key,
    Words,
    commands_for,
    longest_member,
    size_of,
    why_unsupported,
)

BATCH_BYTES = 200 * 1024
"""The size at which a batch is sent.

This limit and `_BATCH_COMMANDS` leave room for one more record, so that a batch still fits in one
session request.
"""
RECORDS_PER_REPORT = 500
_BATCH_COMMANDS = MAX_RUN_COMMANDS - 4
_BYTES_PER_WORD = 12


@dataclass(frozen=True, kw_only=True)
class ImportContext:
    """The shared context of one import: the target cluster, the console and the options."""

    target: Target
    console: Console
    omissions: Omissions
    replaces: bool
    """Whether existing keys and libraries in the cluster may be replaced."""
    spool_dir: Path | None
    spool_limit: int
    """The byte limit for the unpacked files, each snapshot, and each server's spooled changes."""

    def temporary_directory(self) -> Path:
        """Returns `spool_dir`, or else the system's temporary directory.

        Raises:
            TemporaryDirectoryError: neither is available.
        """
        return self.spool_dir or temporary_directory()

    def check(self, records: Iterable[Record]) -> int:
        """Checks all records without writing anything, and returns the number of keys.

        Raises:
            ImportFailedError: a key cannot be imported, and skipping is not allowed.
        """
        keys = unsupported = 0
        first: tuple[Key, str] | None = None
        last: Key | None = None  # the last key that is not supported
        with_longest_name = with_longest_member = (0, b"")
        longest = b""
        for number, record in enumerate(records):
            if number % RECORDS_PER_REPORT == 0:
                self.console.show_progress(f"checking: {counted(keys, 'key')}")
            if not isinstance(record, KeyRecord):
                continue
            keys += record.is_first
            key = record.database, record.key
            if problem := why_unsupported(record, has_streams=self.target.has_streams):
                unsupported += key != last
                first, last = first or (key, problem), key
                continue
            if len(record.key) > len(with_longest_name[1]):
                with_longest_name = key
            if len(member := longest_member(record)) > len(longest):
                with_longest_member, longest = key, member
        if self.omissions.are_allowed:
            return keys
        if first is not None:
            others = f", like {counted(unsupported - 1, 'other')}," if unsupported > 1 else ""
            self.omissions.omit(f"{named(first[0])}{others}", first[1])
        sizes = Sizes(self.target)
        for key, member in ((with_longest_name, b""), (with_longest_member, longest)):
            if (refusal := sizes.refusal(key[1], member)) is not None:
                self.omissions.omit(named(key), refusal)
        return keys

    def check_is_empty(self, unchecked: Iterable[Record] = ()) -> None:
        """Raises `ImportFailedError` if the cluster has keys that may not be replaced.

        The error advises `FLUSHALL`, so this is the last check before the first write.

        Args:
            unchecked: the records of a pipe. They are read only if the import fails here.
        """
        if not self.replaces and (keys := self.target.count_keys()):
            self.check(unchecked)
            raise ImportFailedError(
                f"the cluster has {counted(keys, 'key')}: empty it with FLUSHALL, or give "
                "--replace to replace keys with the same names and keep the others"
            )

    def warn_of_skipped(self, auxiliary: Container[bytes]) -> None:
        """Warns of state besides the keys' values, which the readers mark in auxiliary fields."""
        if MODULE_DATA in auxiliary:
            self.console.warn(
                "the source's modules have saved data besides their keys, such as search indexes, "
                "which is not imported"
            )
        if DEDUPLICATION in auxiliary:
            self.console.warn(
                "the source's producers use XADD with IDMP or IDMPAUTO, which Quorate does not "
                "have: the entries are imported, but not the ids that prevent duplicates"
            )
        if NO_EVICTION in auxiliary:
            self.console.warn(
                "the source protects keys from eviction with BLESS, which Quorate does not have: "
                "the keys are imported, but an eviction policy may delete them"
            )

    def load_code(self, record: LibraryRecord | ScriptRecord) -> bytes | None:
        """Loads a library or script; returns its name or SHA-1, or None if it was skipped."""
        if isinstance(record, LibraryRecord):
            kind = "library"
            arguments = [b"FUNCTION", b"LOAD", *[b"REPLACE"] * self.replaces, record.code]
        else:
            kind = "script"
            arguments = [b"SCRIPT", b"LOAD", record.code]
        had_written = self.target.has_written
        (reply,) = self.target.write(0, [arguments])
        if isinstance(reply, bytes):
            return reply
        self.target.has_written = had_written
        check_fatal(reply)
        first_line = record.code.partition(b"\n")[0]
        self.omissions.omit(f"the {kind} that begins with {quoted(first_line)}", str(reply))
        return None


class Loader:
    """Writes keys in batches, filling the next batch while the cluster executes the previous one.

    Call `flush` before using the target for anything else.

    Args:
        skip: called once for each key that the cluster rejects, with the reason. Unless the
            callback raises, no part of that key remains in the cluster.
        prepare: takes a database number and a command, and returns the command to send instead.
        may_exist: whether the cluster may already contain keys with the same names.
    """

    def __init__(
        self,
        target: Target,
        skip: Callable[[Key, str], None],
        prepare: Callable[[int, Words], Words] = lambda _database, arguments: arguments,
        *,
        may_exist: bool,
    ) -> None:
        self._target = target
        self._skip = skip
        self._prepare = prepare
        self._may_exist = may_exist
        self._key: Key = (0, b"")  # the key of the last record
        self._is_skipped = False  # whether `_key` is skipped
        self._batch: list[Words] = []
        self._batch_bytes = 0
        self._sent: tuple[int, list[Words]] | None = None

    def add(self, record: KeyRecord) -> None:
        if record.is_first:
            self._begin((record.database, record.key))
        if self._is_skipped:
            return
        if (problem := why_unsupported(record, has_streams=self._target.has_streams)) is None:
            may_exist = self._may_exist or is_lasting(record.key)  # even in an "empty" cluster
            self._queue(commands_for(record, may_exist=may_exist))
            return
        if not record.is_first:
            if self._was_rejected():
                return
            self.delete(self._key)
        self._is_skipped = True
        self._skip(self._key, problem)

    def _was_rejected(self) -> bool:
        """Waits for the earlier parts of the current key. Returns whether one was rejected."""
        self.flush()
        return self._is_skipped

    def delete(self, key: Key) -> None:
        if key[0] < DATABASES:
            self._begin(key)
            self._queue([[b"DEL", key[1]]])

    def _begin(self, key: Key) -> None:
        if key[0] != self._key[0]:
            self._send()
        self._key, self._is_skipped = key, False

    def _queue(self, commands: list[Words]) -> None:
        for arguments in commands:
            self._batch.append(self._prepare(self._key[0], arguments))
            self._batch_bytes += size_of(arguments) + _BYTES_PER_WORD * len(arguments)
        if len(self._batch) >= _BATCH_COMMANDS or self._batch_bytes >= BATCH_BYTES:
            self._send()

    def flush(self) -> None:
        """Sends the remaining records, and waits until the cluster has executed them all."""
        self._send()
        self._settle()

    def _send(self) -> None:
        self._settle()
        if self._batch:
            self._target.begin_write(self._key[0], self._batch)
            self._sent = self._key[0], self._batch
        self._batch, self._batch_bytes = [], 0

    def _settle(self) -> None:
        """Waits for the batch in flight, and deletes every key that was partly rejected."""
        if self._sent is None:
            return
        (database, commands), self._sent = self._sent, None
        refused: dict[bytes, str] = {}
        for arguments, reply in zip(commands, self._target.await_replies(), strict=True):
            if isinstance(reply, Exception):
                check_fatal(reply)
                if arguments[0] != b"DEL":  # a key whose name is rejected cannot exist anyway
                    refused.setdefault(arguments[1], str(reply))
        if not refused:
            return
        if database == self._key[0]:
            self._batch = [arguments for arguments in self._batch if arguments[1] not in refused]
            self._is_skipped |= self._key[1] in refused
        self._target.write(database, [[b"DEL", name] for name in refused])
        for name, reason in refused.items():
            self._skip((database, name), reason)
