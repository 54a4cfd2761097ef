"""Imports files: RDB or JSON Lines, with or without gzip, or the append-only files of a Redis."""

import gzip
import io
import os
import time
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain, islice
from pathlib import Path
from typing import IO, Any

from quorate.tools.importing import neighbours
from quorate.tools.importing.aof.layout import PART_ADVICE, append_only_in, is_manifest, locate
from quorate.tools.importing.aof.whole import import_append_only
from quorate.tools.importing.loader import RECORDS_PER_REPORT, Loader, check, load_code
from quorate.tools.importing.reports import Console, Omissions, counted, named, what_was_imported
from quorate.tools.importing.target import Target
from quorate.transfer import json_lines, rdb
from quorate.transfer.records import KeyRecord, LibraryRecord, Record, SourceError
from quorate.transfer.translation import Key

_HEAD_BYTES = 512
_GZIP = b"\x1f\x8b"
_IS_RDB = b"is-rdb"
"""Marks RDB data in the auxiliary fields, because old files have no such fields."""
_TAR_MARK = slice(257, 262)
_AOF_ADVICE = "give the path of the file or of its folder, without a pipe or gzip"


class _AppendOnlyError(SourceError):
    """The data has commands, which can only be read from a plain file."""


class _PeekedStream(io.RawIOBase):
    """A stream that first returns the bytes that were read to detect its format."""

    def __init__(self, head: bytes, rest: IO[bytes] | gzip.GzipFile) -> None:
        self._head = io.BytesIO(head)
        self._rest = rest

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:  # noqa: ANN401 - Python 3.11 has no type for it
        data = self._head.read(len(buffer)) or self._rest.read(len(buffer))
        buffer[: len(data)] = data
        return len(data)


def _with_head(stream: IO[bytes] | gzip.GzipFile) -> tuple[bytes, IO[bytes]]:
    head = stream.read(_HEAD_BYTES)
    return head, io.BufferedReader(_PeekedStream(head, stream))


def records_in(
    file: IO[bytes], auxiliary: dict[bytes, bytes], *, allows_base: bool
) -> Iterator[Record]:
    """Yields the records of a file, and detects its format from the content.

    Args:
        file: the file, which is read to its end.
        auxiliary: receives the auxiliary fields of RDB data.
        allows_base: whether it may be the base file of an append-only Redis.

    Raises:
        SourceError: it is damaged, or of another kind.
    """
    try:
        head, stream = _with_head(file)
        if head.startswith(_GZIP):
            head, stream = _with_head(gzip.GzipFile(fileobj=stream))
        if head.startswith(rdb.SIGNATURES):
            auxiliary[_IS_RDB] = b""
            records = rdb.read_records(stream, auxiliary)
            first = list(islice(records, 1))  # the auxiliary fields precede it
            if auxiliary.get(b"aof-base", b"0") != b"0" and not allows_base:
                raise SourceError(
                    "it is the base file of an append-only Redis, and lacks the writes since the "
                    f"last rewrite: {PART_ADVICE}"
                )
            yield from chain(first, records)
            _check_end(stream)
        elif head[_TAR_MARK] == b"ustar" and b"\0" in head:
            raise SourceError("it is a tar file: for a backup of Quorate, use `quorate restore`")
        elif head.startswith((b"*", b"#TS:")):
            raise _AppendOnlyError(f"it is an append-only file: {_AOF_ADVICE}")
        else:
            yield from json_lines.read_records(stream)
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise SourceError(f"its gzip data is damaged or cut off ({error}): copy it again") from None


def _check_end(stream: IO[bytes]) -> None:
    """Refuses commands after RDB data. Reading to the end also verifies gzip's checksum."""
    rest = stream.read(_HEAD_BYTES)
    is_mark = len(rest) == 40 and rest.isalnum()  # `redis-cli --rdb -` leaves it
    if rest and not is_mark:
        raise _AppendOnlyError(
            f"more follows its RDB data, as in an append-only file: {_AOF_ADVICE}"
        )


@dataclass(frozen=True)
class FileImport:
    """One import of files. Its methods raise `ImportFailedError` and `SourceError`.

    Attributes:
        target: the cluster.
        omissions: handles data that the cluster does not support.
        console: the operator's terminal or log.
        directory: the folder for temporary files; None for the system's default.
        replaces: whether keys and libraries of the cluster may be replaced.
        is_single: whether a file is imported alone, even if it belongs to others.
    """

    target: Target
    omissions: Omissions
    console: Console
    directory: Path | None
    replaces: bool
    is_single: bool

    def of_path(self, path: Path) -> None:
        """Imports a file with all that belongs to it, or the data in a folder."""
        located = path if self.is_single else locate(path)
        if path.is_dir() and located in append_only_in(path):
            located = self._latest_in(path, located)
        if is_manifest(located):
            auxiliary = self._append_only(located)
        else:
            if located != path:
                self.console.say(f"importing {located}")
            with located.open("rb") as file:
                try:
                    auxiliary = self._records(file)
                except _AppendOnlyError:
                    if not file.seekable() or os.pread(file.fileno(), len(_GZIP), 0) == _GZIP:
                        raise
                    auxiliary = self._append_only(located)
                else:
                    if auxiliary is not None and located.suffix != ".aof" and not self.is_single:
                        neighbours.warn_of_newer_append_only(located, auxiliary, self.console)
        if auxiliary is not None:
            neighbours.warn_of_other_shards(located, auxiliary, self.console)

    def of_stream(self, file: IO[bytes]) -> None:
        """Imports standard input."""
        neighbours.warn_of_other_shards(None, self._records(file) or {}, self.console)

    def _latest_in(self, folder: Path, append_only: Path) -> Path:
        dump = neighbours.later_dump(append_only)
        if dump is None or not dump.parent.samefile(folder):
            return append_only
        self.console.say(
            f"{dump.name} is later than the append-only files. To import those instead, give "
            f"{append_only}"
        )
        return dump

    def _append_only(self, located: Path) -> dict[bytes, bytes] | None:
        if (dump := neighbours.later_dump(located)) is not None:
            self.console.say(
                f"{dump} is later than the append-only files. If appendonly was turned off, they "
                "are outdated: import that file instead"
            )
        return import_append_only(
            located,
            self.target,
            self.omissions,
            self.console,
            directory=self.directory,
            replaces=self.replaces,
        )

    def _records(self, file: IO[bytes]) -> dict[bytes, bytes] | None:
        """Imports a file. Unless it is a pipe, the whole file is checked first.

        Returns:
            The auxiliary fields of RDB data; None for JSON Lines.
        """
        begun, of_all = time.monotonic(), ""
        auxiliary: dict[bytes, bytes] = {}
        if file.seekable():
            start = file.tell()
            records = records_in(file, auxiliary, allows_base=self.is_single)
            of_all = f" of {check(records, self.target, self.omissions, self.console):,}"
            file.seek(start)
        records = records_in(file, auxiliary, allows_base=self.is_single)
        imported, expired = _write(
            records, of_all, self.target, self.omissions, self.console, replaces=self.replaces
        )
        left_out = f"; {counted(expired, 'key')} had expired" if expired else ""
        self.console.say(f"imported {imported} in {time.monotonic() - begun:.1f} s{left_out}")
        return auxiliary if _IS_RDB in auxiliary else None


def _write(
    records: Iterator[Record],
    of_all: str,
    target: Target,
    omissions: Omissions,
    console: Console,
    *,
    replaces: bool,
) -> tuple[str, int]:
    """Returns what was imported, and the number of keys that had expired."""
    keys = expired = libraries = scripts = 0

    def skip(key: Key, reason: str) -> None:
        nonlocal keys
        omissions.omit(named(key), reason)
        keys -= 1

    now_ms = target.time_ms()
    # Also without `replaces`: of two lines with one key, the later one wins.
    loader = Loader(target, skip, may_exist=True)
    for number, record in enumerate(records):
        if number % RECORDS_PER_REPORT == 0:
            console.show_progress(f"loading: {keys + expired:,}{of_all} keys")
        if not isinstance(record, KeyRecord):
            loader.flush()
            if load_code(record, target, omissions, replaces=replaces) is not None:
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
    return what_was_imported(keys, libraries, scripts), expired
