"""Reads text files in the encodings that editors, Windows and spreadsheets produce.

A byte-order mark determines the encoding. The default is UTF-8, regardless of the locale. All line
endings are accepted. A trailing Ctrl-Z, which some programs write, is dropped.
"""

import codecs
import io
from collections.abc import Iterator
from pathlib import Path
from typing import IO

_MARKS = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),  # before UTF-16, whose mark is the beginning of this one
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_CHUNK_BYTES = 64 * 1024
_CTRL_Z = "\x1a"


class TextError(ValueError):
    """A line, counted from 1, is not valid text; `problem` says why and what to do."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(f"line {line}: {problem}")
        self.line = line
        self.problem = problem


def read_text(path: Path) -> str:
    r"""Returns the text of a file, with `\n` between its lines.

    Raises:
        TextError: it is not valid text.
        OSError: it cannot be read.
    """
    with path.open("rb") as file:
        return "\n".join(text_lines(file))


def text_lines(file: IO[bytes]) -> Iterator[str]:
    """Returns the lines of an open file, without their line endings.

    Raises:
        TextError: a line is not valid text.
    """
    for number, line in enumerate(_split(file), start=1):
        try:
            line.encode()
        except UnicodeEncodeError as error:
            byte = ord(line[error.start]) & 0xFF
            raise TextError(
                number,
                f"byte 0x{byte:02X} at column {error.start + 1} is not UTF-8, the encoding of this "
                "file: save it as UTF-8",
            ) from None
        yield line.removesuffix(_CTRL_Z)


def _split(file: IO[bytes]) -> Iterator[str]:
    chunk = file.read(4)
    # Bytes that are not UTF-8 become surrogates, so that `text_lines` can name their line.
    encoding = encoding_of(chunk)
    decoder = codecs.getincrementaldecoder(encoding)("surrogateescape")
    text = io.IncrementalNewlineDecoder(decoder, translate=True)
    number, rest = 1, ""
    while True:
        try:
            *lines, rest = (rest + text.decode(chunk, final=not chunk)).split("\n")
        except UnicodeDecodeError:  # `surrogateescape` does not cover UTF-16 and UTF-32
            raise TextError(
                number,
                f"its bytes are not {encoding}, in which the file begins: save it as UTF-8",
            ) from None
        yield from lines
        number += len(lines)
        if not chunk:
            break
        chunk = file.read(_CHUNK_BYTES)
    if rest:
        yield rest


def encoding_of(beginning: bytes) -> str:
    """Detects a text file's encoding from its first four or more bytes."""
    for mark, encoding in _MARKS:
        if beginning.startswith(mark):
            return encoding
    # UTF-16 without a mark: the first character is ASCII, as in JSON and TOML.
    if len(beginning) > 1 and not (beginning[0] and beginning[1]):
        return "utf-16-le" if beginning[0] else "utf-16-be"
    return "utf-8"
