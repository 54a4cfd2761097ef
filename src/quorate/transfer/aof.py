"""Reads Redis and Valkey append-only files (AOF). The format is defined by Redis's `aof.c`.

Up to Redis 6, an AOF is a single file. Since Redis 7, a *manifest* lists a *base file* with the
data as of the last rewrite, and *incr files* with the later writes. The manifest has one line per
file, such as `file appendonly.aof.1.base.rdb seq 1 type b`.

Each file contains commands, RDB data, or RDB data followed by commands. The reader stops where
Redis would stop executing commands.
"""

import re
from collections.abc import Iterator
from typing import IO, NamedTuple

from quorate.transfer.records import SourceError
from quorate.transfer.translation import Words
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_parser import split_inline

MAX_MANIFEST_BYTES = 1024 * 1024

_BASE, _INCR, _HISTORY = b"b", b"i", b"h"

MAX_LINE_BYTES = 1024
_SEARCHED_BYTES = 1024 * 1024
_COMMAND = re.compile(rb"\r\n\*\d+\r\n\$\d+\r\n[A-Za-z]+\r\n\$")
_BEGUN_HEADER = re.compile(rb"(?:[*$]\d*\r?)?")


class CommandReader:
    """Reads commands from the current position of a buffered, seekable file.

    What a server appends beyond `size` is not read.
    """

    def __init__(self, file: IO[bytes], size: int) -> None:
        self._file = file
        self._size = size
        self.offset = self._position = file.tell()
        """The file offset at which the last yielded command starts.

        After reading has finished, this is the end of the last complete command or transaction,
        which is less than `size` if the file is truncated.
        """

    def commands(self) -> Iterator[tuple[int, Words]]:
        """Yields each command with its database, except `SELECT`, `MULTI` and `EXEC`.

        The command's name is in upper case.

        Raises:
            SourceError: the file is damaged.
        """
        database = 0
        try:
            while (arguments := self._next_command()) is not None:
                match arguments:
                    case [b"SELECT", number] if number.isdigit() and len(number) < 10:
                        database = int(number)
                    case [b"SELECT", *_]:
                        raise self._damaged("SELECT names no database")
                    case [b"MULTI"]:
                        self._find_exec()
                    case [b"EXEC"]:
                        pass
                    case _:
                        yield database, arguments
                self.offset = self._position
        except _CutOffError:
            return
        self.offset = self._position

    def _find_exec(self) -> None:
        """Looks ahead for `EXEC`, so that a transaction never has to be held in memory."""
        start = self._position
        while (arguments := self._next_command()) != [b"EXEC"]:
            if arguments is None:
                raise _CutOffError
            if arguments == [b"MULTI"]:
                raise self._damaged("a transaction has no EXEC")
        self._position = self._file.seek(start)

    def _next_command(self) -> Words | None:
        while self._position < self._size:
            line = self._line()
            if not line.startswith(b"#"):  # an annotation, such as `#TS:1700000000`
                arguments = [self._argument() for _ in range(self._number(line, b"*"))]
                if not arguments:
                    raise self._damaged("a command has no name")
                arguments[0] = arguments[0].upper()
                return arguments
        return None

    def _line(self) -> bytes:
        line = self._file.readline(min(MAX_LINE_BYTES, self._size - self._position))
        if not line and self._position < self._size:
            raise self._damaged("the file has become shorter while it was read")
        self._position += len(line)
        return line

    def _number(self, line: bytes, sign: bytes) -> int:
        digits = line[1:-2]
        if line[:1] == sign and line[-2:] == b"\r\n" and digits.isdigit():
            return int(digits)
        if self._position == self._size and _BEGUN_HEADER.fullmatch(line):
            raise _CutOffError
        raise self._damaged("there is no command")

    def _argument(self) -> bytes:
        length = self._number(self._line(), b"$")
        if self._position + length + 2 > self._size:
            # Redis treats this as a write truncated by a crash, and drops everything after it.
            rest = self._file.read(min(_SEARCHED_BYTES, self._size - self._position))
            if _COMMAND.search(rest):
                raise self._damaged(
                    "an argument's length covers later commands and runs past the end"
                )
            raise _CutOffError
        argument = self._file.read(length)
        self._position += length + 2
        if self._file.read(2) != b"\r\n":
            raise self._damaged("an argument does not match its declared length")
        return argument

    def _damaged(self, reason: str) -> SourceError:
        return SourceError(
            f"it is damaged after byte {self.offset}, where {reason}: copy it again, or run "
            "`redis-check-aof --fix` on a copy, which drops all writes from there on"
        )


class _CutOffError(Exception):
    """The file ends within a command or a transaction."""


# ---------------------------------------------------------------------- the manifest


class _ManifestLine(NamedTuple):
    name: bytes
    sequence: int
    kind: bytes


def files_of(manifest: bytes) -> list[bytes]:
    """Returns the names of the files in the order of loading, except superseded files.

    Raises:
        SourceError: the manifest is damaged.
    """
    *texts, rest = manifest.split(b"\n")
    if rest and not rest.startswith(b"#"):
        raise _damaged("its last line is truncated")
    lines = [_parse(text, n) for n, text in enumerate(texts, 1) if not text.startswith(b"#")]
    bases = [line for line in lines if line.kind == _BASE]
    increments = [line for line in lines if line.kind == _INCR]
    sequences = [line.sequence for line in increments]
    if len(bases) > 1:
        raise _damaged("it names several base files")
    if sequences != sorted(set(sequences)):
        raise _damaged("its incr files are out of order")
    if not bases and not increments:
        raise _damaged("it names no file")
    return [line.name for line in bases + increments]


def _parse(text: bytes, number: int) -> _ManifestLine:
    try:
        arguments = split_inline(text.strip())
        fields = dict(zip(map(bytes.lower, arguments[::2]), arguments[1::2], strict=True))
        line = _ManifestLine(fields[b"file"], int(fields[b"seq"]), fields[b"type"])
    except ProtocolError, KeyError, ValueError:
        raise _damaged(f"line {number} cannot be read") from None
    if line.kind not in {_BASE, _INCR, _HISTORY} or b"/" in line.name or b"\0" in line.name:
        raise _damaged(f"line {number} cannot be read")
    return line


def _damaged(reason: str) -> SourceError:
    return SourceError(f"its manifest is damaged, because {reason}: copy the directory again")
