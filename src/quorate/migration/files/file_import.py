"""The entry point for importing RDB files, JSON Lines and Redis append-only files.

The input may be a file, a directory or standard input, and may be compressed or inside a tar or zip
file. This module detects the format and loads RDB and JSON Lines records itself. It delegates tar
and zip files to `staging`, and append-only files to `append_only`.
"""

import contextlib
import dataclasses
import time
from collections.abc import Callable, Iterator
from itertools import chain, islice
from pathlib import Path
from typing import IO

from quorate.migration.files.append_only import import_append_only
from quorate.migration.files.layout import (
    PART_ADVICE,
    QUORATE_ADVICE,
    append_only_in,
    compressed_one_by_one,
    dumps_near,
    is_manifest,
    later_dump,
    locate,
    may_be_later,
    plain_name,
    reject_outdated_dump,
    warn_of_other_shards,
)
from quorate.migration.files.staging import StagingDirectory, files_at
from quorate.migration.loader import RECORDS_PER_REPORT, ImportContext, Loader
from quorate.migration.reports import (
    Console,
    counted,
    named,
    what_was_imported,
)
from quorate.runtime.files.kinds import FileKind
from quorate.runtime.files.unpacking import CONTAINERS, Unpacked, UnpackError, unpacked
from quorate.transfer import json_lines, rdb
from quorate.transfer.records import (
    InlineCommandError,
    KeyRecord,
    LibraryRecord,
    Record,
    SourceError,
)
from quorate.transfer.translation import Key

_IS_RDB = b"is-rdb"
"""An auxiliary field that we add to mark RDB data, because old RDB files have no such fields."""
_END_MARK_BYTES = 40
"""`redis-cli --rdb -` leaves a mark of this length after the data."""
_AOF_ADVICE = "give the path of the file or of its directory, or pipe a tar file of that directory"


class FileImport:
    """Imports a path or a stream into the cluster.

    The methods may raise `ImportFailedError`, `SourceError` or `TemporaryDirectoryError`.
    """

    def __init__(self, context: ImportContext, *, is_single: bool) -> None:
        self._context = context
        self._console = context.console
        self._is_single = is_single
        """Whether to import only the given file, even if it is part of a set of files."""

    def of_path(self, path: Path) -> None:
        """Imports a file and the other files in its set, or the data in a directory."""
        if not self._is_single and (found := compressed_one_by_one(path)):
            directory, paths = found
            self._of_packed(
                str(directory), lambda staging: staging.unpack(files_at(paths, directory))
            )
            return
        located = path if self._is_single else locate(path)
        if path.is_dir() and located in append_only_in(path):
            located = self._latest_in(path, located)
        if is_manifest(located):
            auxiliary = self._append_only(located)
        else:
            if located != path:
                self._console.say(f"importing {located}")
            auxiliary = self._of_file(located)
        if auxiliary is not None:
            warn_of_other_shards(located, auxiliary, self._console)
            self._context.warn_of_skipped(auxiliary)

    def of_stream(self, file: IO[bytes]) -> None:
        """Imports standard input."""
        auxiliary = self._of_content(file, "standard input")
        warn_of_other_shards(None, auxiliary or {}, self._console)
        self._context.warn_of_skipped(auxiliary or {})

    def _of_file(self, path: Path) -> dict[bytes, bytes] | None:
        """Imports one file. Returns the auxiliary fields if it directly contains RDB data."""
        if plain_name(path).suffix != ".aof" and not self._is_single:
            reject_outdated_dump(path)
        with path.open("rb") as file:
            try:
                auxiliary = self._of_content(file, str(path))
            except _AppendOnlyError, InlineCommandError:
                if not file.seekable():
                    raise
                file.seek(0)
                with _content_of(file) as content:
                    is_compressed = bool(content.compressions)
                if not is_compressed:
                    return self._append_only(path)
                packed = files_at([path], path.parent)
                self._of_packed(str(path.parent), lambda staging: staging.unpack(packed))
                return None
        return auxiliary

    def _of_packed(self, name: str, unpack: Callable[[StagingDirectory], Path]) -> None:
        """Unpacks into a temporary directory, shown as `name` in messages, and imports that."""
        with contextlib.closing(StagingDirectory(self._context)) as staging:
            console = _RenamingConsole(self._console, str(staging.root), name)
            try:
                path = unpack(staging)
                is_single = self._is_single and not path.is_dir()
                context = dataclasses.replace(self._context, console=console)
                FileImport(context, is_single=is_single).of_path(path)
            except (SourceError, UnpackError) as error:
                raise SourceError(console.renamed(str(error))) from None

    def _latest_in(self, directory: Path, append_only: Path) -> Path:
        dump = later_dump(append_only)
        if dump is None or not dump.parent.samefile(directory):
            for each in dumps_near(append_only):
                if each.parent.samefile(directory) and may_be_later(each, append_only):
                    raise SourceError(
                        f"{each.name} may be newer than the append-only files. If Redis last ran "
                        f"with appendonly yes, give {append_only}; otherwise give {each} with "
                        "--single-file"
                    )
            return append_only
        self._console.say(
            f"{dump.name} is newer than the append-only files. To import those instead, give "
            f"{append_only}"
        )
        return dump

    def _append_only(self, located: Path) -> dict[bytes, bytes] | None:
        if (dump := later_dump(located)) is not None:
            self._console.say(
                f"{dump} is newer than the append-only files. If appendonly was turned off, they "
                "are outdated: import that file instead"
            )
        elif dumps := dumps_near(located):
            self._console.say(
                f"{dumps[0]} is not imported. If appendonly was turned off before it was saved, "
                "import that file instead, with --single-file"
            )
        return import_append_only(located, self._context)

    def _of_content(self, file: IO[bytes], name: str) -> dict[bytes, bytes] | None:
        """Imports an open file. Checks it completely first, unless records come from a pipe.

        Returns:
            The auxiliary fields of RDB data, or None for other formats.
        """
        begun, start = time.monotonic(), file.tell() if file.seekable() else None
        auxiliary: dict[bytes, bytes] = {}
        with _content_of(file) as content:
            if content.kind in CONTAINERS - {FileKind.BACKUP}:
                self._of_packed(name, lambda staging: staging.unpack_container(content))
                return None
            records = _records_in(content, auxiliary, allows_part=self._is_single)
            if start is None:
                self._context.check_is_empty(records)
                self._load(records, "", begun)
                return auxiliary if _IS_RDB in auxiliary else None
            keys = self._context.check(records)
        self._context.check_is_empty()
        file.seek(start)
        with _content_of(file) as content:
            records = _records_in(content, auxiliary, allows_part=self._is_single)
            self._load(records, f" of {keys:,}", begun)
        return auxiliary if _IS_RDB in auxiliary else None

    def _load(self, records: Iterator[Record], of_all: str, begun: float) -> None:
        keys = expired = libraries = scripts = 0

        def skip(key: Key, reason: str) -> None:
            nonlocal keys
            self._context.omissions.omit(named(key), reason)
            keys -= 1

        now_ms = self._context.target.time_ms()
        # Keys may exist even without `replaces`: if two lines have the same key, the later wins.
        loader = Loader(self._context.target, skip, may_exist=True)
        for number, record in enumerate(records):
            if number % RECORDS_PER_REPORT == 0:
                self._console.show_progress(f"loading: {keys + expired:,}{of_all} keys")
            if not isinstance(record, KeyRecord):
                loader.flush()
                if self._context.load_code(record) is not None:
                    libraries += isinstance(record, LibraryRecord)
                    scripts += not isinstance(record, LibraryRecord)
            elif record.deadline_ms is not None and record.deadline_ms <= now_ms:
                if record.is_first:
                    expired += 1
                    loader.delete((record.database, record.key))
            else:
                keys += record.is_first
                loader.add(record)
        loader.flush()
        imported = what_was_imported(keys, libraries, scripts)
        left_out = f"; {counted(expired, 'key')} had expired" if expired else ""
        self._console.say(f"imported {imported} in {time.monotonic() - begun:.1f} s{left_out}")


class _AppendOnlyError(SourceError):
    """The input contains AOF commands, which can only be imported from a named file."""


def _records_in(
    content: Unpacked, auxiliary: dict[bytes, bytes], *, allows_part: bool
) -> Iterator[Record]:
    """Yields a file's records, and reads the file to the end.

    Args:
        auxiliary: receives the auxiliary fields of RDB data.
        allows_part: whether to accept one file of a set, such as an append-only base file.

    Raises:
        SourceError: the file is damaged, or has an unsupported format.
        UnpackError: the compressed data is damaged.
    """
    kind, stream = content.kind, content.stream
    if kind is FileKind.RDB:
        auxiliary[_IS_RDB] = b""
        records = rdb.read_records(stream, auxiliary)
        first = list(islice(records, 1))  # also reads the auxiliary fields, which come first
        if auxiliary.get(b"aof-base", b"0") != b"0" and not allows_part:
            raise SourceError(
                "it is the base file of an append-only Redis, and lacks the writes since the "
                f"last rewrite: {PART_ADVICE}"
            )
        if auxiliary.keys() & {b"shard-count", b"shard-id"} and not allows_part:
            raise SourceError(
                "it is only one of the files of a Dragonfly snapshot: run SAVE RDB there, and "
                "import the .rdb file"
            )
        yield from chain(first, records)
        _check_end(stream)
    elif kind is FileKind.AOF:
        raise _AppendOnlyError(f"it is an append-only file: {_AOF_ADVICE}")
    elif kind is FileKind.BACKUP:
        raise SourceError(f"it is a backup of Quorate: {QUORATE_ADVICE}")
    elif kind in {FileKind.TEXT, FileKind.EXPORT, FileKind.EMPTY}:
        yield from json_lines.read_records(stream)
    elif kind.advice:
        raise SourceError(f"it is {content.describe()}")
    else:
        raise SourceError(
            f"it is {content.describe()}: give an RDB file, append-only files or JSON Lines"
        )


def _check_end(stream: IO[bytes]) -> None:
    """Rejects commands after the RDB data. Reading to the end also verifies compressed data."""
    rest = stream.read(_END_MARK_BYTES + 1)
    if rest and not (len(rest) == _END_MARK_BYTES and rest.isalnum()):
        raise _AppendOnlyError(
            f"more follows its RDB data, as in an append-only file: {_AOF_ADVICE}"
        )


@contextlib.contextmanager
def _content_of(file: IO[bytes]) -> Iterator[Unpacked]:
    try:
        with unpacked(file) as content:
            yield content
    except UnpackError as error:
        raise SourceError(str(error)) from None


class _RenamingConsole:
    """A `Console` that shows a packed file's name in place of its temporary directory."""

    def __init__(self, console: Console, directory: str, name: str) -> None:
        self._console = console
        self._directory = directory
        self._name = name

    def renamed(self, text: str) -> str:
        return text.replace(self._directory, self._name)

    def say(self, line: str) -> None:
        self._console.say(self.renamed(line))

    def warn(self, line: str) -> None:
        self._console.warn(self.renamed(line))

    def show_command(self, command: list[bytes]) -> None:
        self._console.show_command(command)

    def show_progress(self, line: str) -> None:
        self._console.show_progress(line)

    def await_switch(self, timeout_s: float) -> bool:
        return self._console.await_switch(timeout_s)
