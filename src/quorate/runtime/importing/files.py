"""Imports an RDB or JSON Lines file, with or without gzip."""

import gzip
import io
import time
import zlib
from collections.abc import Iterator
from typing import IO, Any

from quorate.runtime.importing.loader import RECORDS_PER_REPORT, Loader, check, load_code
from quorate.runtime.importing.reports import Console, Omissions, counted, named
from quorate.runtime.importing.target import Target
from quorate.transfer import json_lines, rdb
from quorate.transfer.records import KeyRecord, LibraryRecord, Record, SourceError
from quorate.transfer.translation import Key

_HEAD_BYTES = 512
_GZIP = b"\x1f\x8b"
_RDB = (b"REDIS", b"VALKEY")
_TAR_MARK = slice(257, 262)
_AOF_ADVICE = "let Redis write an .rdb file with BGSAVE, or import from the running server"


class _Rewound(io.RawIOBase):
    """A stream, with the bytes in front that were read from it to tell its kind."""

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
    return head, io.BufferedReader(_Rewound(head, stream))


def records_in(file: IO[bytes]) -> Iterator[Record]:
    """Yields the records of a file, whose kind is told by its content.

    Raises:
        SourceError: it is damaged, or of another kind.
    """
    try:
        head, stream = _with_head(file)
        if head.startswith(_GZIP):
            head, stream = _with_head(gzip.GzipFile(fileobj=stream))
        if head.startswith(_RDB):
            yield from rdb.read_records(stream)
            _check_end(stream)
        elif head[_TAR_MARK] == b"ustar" and b"\0" in head:
            raise SourceError("it is a tar file: for a backup of Quorate, use `quorate restore`")
        elif head.startswith((b"*", b"#TS:")):
            raise SourceError(f"it is an append-only file: {_AOF_ADVICE}")
        else:
            yield from json_lines.read_records(stream)
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise SourceError(f"its gzip data is damaged or cut off ({error}): copy it again") from None


def _check_end(stream: IO[bytes]) -> None:
    """Refuses commands behind RDB data. Reading on also makes gzip check its sum."""
    rest = stream.read(_HEAD_BYTES)
    is_mark = len(rest) == 40 and rest.isalnum()  # `redis-cli --rdb -` leaves it
    if rest and not is_mark:
        raise SourceError(f"more follows its RDB data, as in an append-only file: {_AOF_ADVICE}")


def import_file(
    file: IO[bytes], target: Target, omissions: Omissions, console: Console, *, replaces: bool
) -> None:
    """Writes a file into the cluster; after a check of all of it, unless it is a pipe.

    Raises:
        ImportFailedError: the cluster does not take it.
        SourceError: it is damaged, or of another kind.
    """
    begun, of_all = time.monotonic(), ""
    if file.seekable():
        start = file.tell()
        of_all = f" of {check(records_in(file), target, omissions, console):,}"
        file.seek(start)
    keys = expired = libraries = scripts = 0

    def skip(key: Key, reason: str) -> None:
        nonlocal keys
        omissions.omit(named(key), reason)
        keys -= 1

    now_ms = target.time_ms()
    # Also without `replaces`: of two lines with one key, the later one holds.
    loader = Loader(target, skip, may_exist=True)
    for number, record in enumerate(records_in(file)):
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
    parts = [counted(keys, "key")]
    parts += [f"{libraries:,} {'library' if libraries == 1 else 'libraries'}"] * (libraries > 0)
    parts += [counted(scripts, "script")] * (scripts > 0)
    left_out = f"; {counted(expired, 'key')} had expired" if expired else ""
    console.say(f"imported {', '.join(parts)} in {time.monotonic() - begun:.1f} s{left_out}")
