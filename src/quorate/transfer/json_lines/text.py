"""The lines of a text file, however it was saved: UTF-8, UTF-16 or UTF-32, with any line ends."""

import io
import json
from collections.abc import Iterator
from itertools import count

from quorate.rdb.scanner import ByteStream
from quorate.transfer.records import SourceError

MAX_LINE_CHARACTERS = 512 * 1024 * 1024
"""Enough for a field and a value of 64 MiB each, however they are written."""

_ENCODING_BYTES = 4
_AROUND_A_LINE = " \t\n\ufeff"  # files that were joined have a byte order mark each


class _Rewound(io.RawIOBase):
    """A stream whose first bytes were read ahead, and are returned again."""

    def __init__(self, stream: ByteStream) -> None:
        self._stream = stream
        self.beginning = b""
        while len(self.beginning) < _ENCODING_BYTES and (data := stream.read(1)):
            self.beginning += data

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview, /) -> int:  # type: ignore[override]
        data = self.beginning or self._stream.read(len(buffer))
        self.beginning = b""
        buffer[: len(data)] = data
        return len(data)


def numbered_lines(stream: ByteStream) -> Iterator[tuple[int, str]]:
    """Yields the lines that are not blank, counted from 1.

    Undecodable bytes are returned as surrogates, so that the error can name their line.
    """
    raw = _Rewound(stream)
    encoding = json.detect_encoding(raw.beginning)
    errors = "surrogateescape" if encoding.startswith("utf-8") else "surrogatepass"
    with io.TextIOWrapper(io.BufferedReader(raw), encoding, errors) as text:
        for number in count(1):
            try:
                line = text.readline(MAX_LINE_CHARACTERS)
            except UnicodeError as error:
                raise SourceError(
                    f"line {number} or a later one is cut off or is not {encoding.upper()}, as "
                    "the beginning is: copy the file again, or save it as UTF-8"
                ) from error
            if not line:
                return
            if len(line) == MAX_LINE_CHARACTERS:
                raise SourceError(
                    f"line {number} has {MAX_LINE_CHARACTERS} characters or more: write one key "
                    "on each line, and a large collection in parts"
                )
            if line := line.strip(_AROUND_A_LINE):
                yield number, line
