"""The commands in one append-only file, as far as Redis would execute them."""

import re
from collections.abc import Iterator
from typing import IO

from quorate.transfer.loading import Words
from quorate.transfer.records import SourceError

MAX_LINE_BYTES = 1024
_SEARCHED_BYTES = 1024 * 1024
_COMMAND = re.compile(rb"\r\n\*\d+\r\n\$\d+\r\n[A-Za-z]+\r\n\$")
_BEGUN_HEADER = re.compile(rb"(?:[*$]\d*\r?)?")


class _CutOffError(Exception):
    """The file ends within a command or a transaction."""


class CommandReader:
    """Reads commands from the current position of a file.

    Args:
        file: a buffered, seekable file.
        size: where the file ends. What a server appends after that is not read.

    Attributes:
        offset: where the last yielded command begins; at the end, where the complete commands and
            transactions end. That is less than `size` if the file is cut off.
    """

    def __init__(self, file: IO[bytes], size: int) -> None:
        self._file = file
        self._size = size
        self.offset = self._position = file.tell()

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
        """Looks ahead, so that a transaction of any size needs no memory."""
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
            # Redis takes this for a write that a crash has cut off, and drops all that follows.
            rest = self._file.read(min(_SEARCHED_BYTES, self._size - self._position))
            if _COMMAND.search(rest):
                raise self._damaged("a length reaches over further commands, beyond the end")
            raise _CutOffError
        argument = self._file.read(length)
        self._position += length + 2
        if self._file.read(2) != b"\r\n":
            raise self._damaged("an argument does not have its length")
        return argument

    def _damaged(self, reason: str) -> SourceError:
        return SourceError(
            f"it is damaged behind byte {self.offset}, where {reason}: copy it again, or run "
            "`redis-check-aof --fix` on a copy, which drops all writes from there on"
        )
