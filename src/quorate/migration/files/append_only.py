"""Imports a Redis server's append-only files (AOF) in two passes.

The first pass, `Rehearsal`, is a dry run that finds corruption and unsupported keys. The second
pass, `AofReplay`, writes to the cluster. The import fails if a server modifies the files meanwhile.
"""

import contextlib
import sqlite3
import time
from collections.abc import Callable, Iterator
from itertools import groupby
from pathlib import Path
from typing import IO, Any

from quorate.kv.definitions.parsing import parse_count
from quorate.kv.errors import RefusedError
from quorate.migration.comparison import note_keys
from quorate.migration.files.layout import Part, has_changed, open_parts, unlisted
from quorate.migration.files.replay import AofReplay, Rehearsal
from quorate.migration.ledger import KeySet, open_ledger, temporary_files_failed
from quorate.migration.loader import RECORDS_PER_REPORT, ImportContext
from quorate.migration.reports import (
    Console,
    ImportFailedError,
    OutdatedFilesError,
    counted,
    quoted,
    what_was_imported,
)
from quorate.runtime.files.kinds import FileKind
from quorate.runtime.files.unpacking import UnpackError, unpacked
from quorate.transfer import rdb, translation
from quorate.transfer.aof import CommandReader
from quorate.transfer.aof_changes import (
    REWRITE_REMOVES_IT,
    CommandEffect,
    Libraries,
    UnknownCommandError,
    changes_of,
)
from quorate.transfer.calls import parse
from quorate.transfer.records import InlineCommand, KeyRecord, LibraryRecord, SourceError
from quorate.transfer.translation import Words

MAX_UNKNOWN_COMMANDS = 1000
"""At most this many unknown commands are reported by name."""
_NOT_A_COMMAND = f"Quorate does not have it. If Quorate has the key's type, {REWRITE_REMOVES_IT}"
_WRITTEN_BY_UNKNOWN = {
    **dict.fromkeys([b"LMOVEM", b"ZMOVE", b"ZMOVEMEMBER"], slice(1, 3)),
    **dict.fromkeys([b"HIMPORT", b"PFDEBUG"], slice(2, 3)),
    b"JSON.MSET": slice(1, None, 3),
}
"""The keys of the commands that Quorate lacks, if they write more than their first argument."""
_ON_SLOTS = frozenset(b"SFLUSH TRIMSLOTS".split())


def import_append_only(located: Path, context: ImportContext) -> dict[bytes, bytes]:
    """Imports a single file or all files in a manifest. Returns the RDB auxiliary fields.

    Raises:
        ImportFailedError: the cluster rejects the data, or a server modifies the files.
        SourceError: the files are damaged or incomplete.
    """
    target, console, omissions = context.target, context.console, context.omissions
    directory = context.temporary_directory()
    begun = time.monotonic()
    with contextlib.ExitStack() as stack:
        later = unlisted(located)
        parts = open_parts(located, stack)
        console.say(f"importing the append-only {_listed(parts)}")
        if later and later[0] not in [part.path for part in parts]:
            console.warn(
                f"{later[0].name} is left out, because the manifest does not name it. If it has "
                "later writes, copy the whole directory again while Redis is not rewriting it"
            )
        try:
            ledger = stack.enter_context(contextlib.closing(open_ledger(directory)))
        except (OSError, sqlite3.OperationalError) as error:
            raise temporary_files_failed(directory, error) from None
        try:
            foreign, now_ms = KeySet(ledger, "foreign_keys"), target.time_ms()
            if context.replaces:
                note_keys(target, foreign, console)
            rehearsal = Rehearsal(target, ledger, foreign)
            reading = _AofPass(rehearsal, now_ms, console, "checking")
            reading.read(parts)
            for name in reading.unknown_commands:
                omissions.omit(f"the command {quoted(name)}", _NOT_A_COMMAND)
            rehearsal.refuse_losses(omissions)
            _refuse_changes(located, parts)
            _warn_of_dropped_end(parts[-1], reading.dropped_bytes, console)
            context.check_is_empty()
            libraries = sum(
                context.load_code(record) is not None for record in reading.libraries.records()
            )
            replay = AofReplay(target, ledger, foreign, console, rehearsal.failed_trial)
            _AofPass(replay, now_ms, console, "loading").read(parts)
            replay.finish(omissions)
            keys = max(0, target.count_keys() - len(foreign))
        except sqlite3.OperationalError as error:
            raise temporary_files_failed(directory, error) from None
        _refuse_changes(located, parts)
        console.say(
            f"imported {what_was_imported(keys, libraries)} in {time.monotonic() - begun:.1f} s, "
            f"after {counted(reading.commands, 'command')} of the files"
        )
        return reading.auxiliary


def _refuse_changes(located: Path, parts: list[Part]) -> None:
    if has_changed(located, parts):
        raise OutdatedFilesError(
            "Redis still writes the append-only files, so the cluster would lack its latest "
            "writes: stop Redis, or import from the running server. For a trial, import a copy"
        )


def _warn_of_dropped_end(last: Part, size: int, console: Console) -> None:
    if size:
        console.warn(
            f"{last.path.name} ends within a command or transaction, as after a crash or an "
            f"incomplete copy. Its last {counted(size, 'byte')} are left out, as Redis would do"
        )


def _listed(parts: list[Part]) -> str:
    names = ", ".join(part.path.name for part in parts)
    return f"{'file' if len(parts) == 1 else 'files'} {names} in {parts[0].path.parent}"


class _AofPass:
    """One pass over the files.

    Args:
        now_ms: the Unix time that relative TTLs are added to.
        activity: the name of this pass in progress lines.
    """

    def __init__(
        self, writer: Rehearsal | AofReplay, now_ms: int, console: Console, activity: str
    ) -> None:
        self.libraries = Libraries()
        self.auxiliary: dict[bytes, bytes] = {}
        self.unknown_commands: dict[bytes, None] = {}
        self.commands = self.dropped_bytes = 0
        self._writer = writer
        self._now_ms = now_ms
        self._console = console
        self._activity = activity

    def read(self, parts: list[Part]) -> None:
        for part in parts:
            try:
                self._read_part(part)
            except (SourceError, UnpackError) as error:
                raise SourceError(f"{part.path.name}: {error}") from None
            if self.dropped_bytes and part is not parts[-1]:
                raise SourceError(
                    f"{part.path.name} ends within a command or transaction, and is not the last "
                    "of the append-only files: copy the whole directory again"
                )

    def _read_part(self, part: Part) -> None:
        part.file.seek(0)
        with unpacked(part.file) as content:  # Valkey may compress a base file
            if content.kind is FileKind.RDB:
                self._read_rdb(part, content.stream)
            elif part.path.suffix == ".rdb":
                raise SourceError("it has no RDB data: copy it again")
            if content.compressions and content.stream.read(1):
                raise SourceError("it has compressed commands: unpack it")
        reader = CommandReader(part.file, part.size)
        self._replay(part, reader.commands(), lambda: reader.offset)
        self.dropped_bytes = max(0, part.size - reader.offset)

    def _replay(
        self, part: Part, commands: Iterator[tuple[int, Words]], offset: Callable[[], int]
    ) -> None:
        for database, arguments in commands:
            self.commands += 1
            if self.commands % RECORDS_PER_REPORT == 0:
                self._show_progress(part)
            try:
                self._execute(database, arguments)
            except RefusedError, IndexError:
                raise SourceError(
                    f"the command {quoted(arguments[0])} at byte {offset()} has arguments "
                    "that Quorate does not know: let Redis rewrite the files with BGREWRITEAOF"
                ) from None

    def _read_rdb(self, part: Part, stream: IO[bytes]) -> None:
        items = self._items_in(part, stream)
        for are_keys, run in groupby(items, lambda item: isinstance(item, KeyRecord)):
            if are_keys:
                self._writer.load(run)
            else:
                self._replay(part, run, part.file.tell)

    def _items_in(self, part: Part, stream: IO[bytes]) -> Iterator[Any]:
        """Yields the keys and the inline commands of RDB data, and collects its libraries."""
        for number, record in enumerate(rdb.read_items(stream, self.auxiliary)):
            if number % RECORDS_PER_REPORT == 0:
                self._show_progress(part)
            if isinstance(record, KeyRecord | InlineCommand):
                yield record
            elif isinstance(record, LibraryRecord):
                self.libraries.add(record)

    def _show_progress(self, part: Part) -> None:
        share = part.file.tell() / max(1, part.size)
        self._console.show_progress(f"{self._activity} {part.path.name}: {share:.0%}")

    def _execute(self, database: int, arguments: Words) -> None:
        name = arguments[0]
        if name in translation.WITHOUT_EFFECT:
            return
        if name in translation.SCRIPTS:
            raise ImportFailedError(
                "the append-only file contains scripts instead of what they write, and a script "
                "may write any key: let Redis rewrite the file with BGREWRITEAOF"
            )
        if name in _ON_SLOTS:
            raise ImportFailedError(f"Quorate cannot replay {name.decode()}; {REWRITE_REMOVES_IT}")
        if dropped := translation.dropped_state(arguments):
            self.auxiliary[dropped] = b""
        if name == b"FUNCTION":
            self.libraries.execute(arguments)
        elif name == b"SWAPDB":
            self._writer.swap(*map(parse_count, parse(arguments)[0]))
        elif name in translation.ON_DATABASES:
            parse(arguments)
            self._writer.clear(None if name == b"FLUSHALL" else [database])
        elif name not in translation.ON_DROPPED_STATE:
            self._change_keys(database, arguments)

    def _change_keys(self, database: int, arguments: Words) -> None:
        try:
            for change in changes_of(database, arguments, self._now_ms, self._writer):
                self._writer.apply(database, change)
        except UnknownCommandError:
            if len(self.unknown_commands) < MAX_UNKNOWN_COMMANDS:
                self.unknown_commands[arguments[0]] = None
            positions = _WRITTEN_BY_UNKNOWN.get(arguments[0], slice(1, 2))
            keys = [(database, name) for name in arguments[positions]]
            reason = f"Quorate does not have the command {quoted(arguments[0])}"
            self._writer.apply(database, CommandEffect([], keys, [], reason))
