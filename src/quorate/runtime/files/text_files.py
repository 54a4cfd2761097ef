r"""Decodes the text files that people edit, whatever the locale.

The standard library tells UTF-8 from UTF-16 and UTF-32, drops a byte-order mark, and turns every
line ending into `\n`.
"""

import io
import json
from pathlib import Path
from typing import IO

MAX_TEXT_BYTES = 1024 * 1024
"""The size limit for configuration and password files, since a wrong path may be /dev/zero."""

NOT_TEXT = "it is not text in UTF-8 or UTF-16: save it as UTF-8"


class TextError(ValueError):
    """A file is too large or is not text. The message calls the file "it", and quotes no byte."""


def open_text(file: IO[bytes]) -> IO[str]:
    """Wraps an open file, and takes over closing it. Reading may raise `UnicodeError`."""
    buffered = io.BufferedReader(file)  # type: ignore[type-var]  # any stream with `readinto` works
    return io.TextIOWrapper(buffered, json.detect_encoding(buffered.peek()))


def decode_text(content: bytes) -> str:
    """Returns the text of a small file's content, or raises `TextError`."""
    if len(content) > MAX_TEXT_BYTES:
        raise TextError(f"it has more than {MAX_TEXT_BYTES // 2**20} MiB")
    try:
        with open_text(io.BytesIO(content)) as text:
            return text.read()
    except UnicodeError:
        raise TextError(NOT_TEXT) from None


def read_text(path: Path) -> str:
    """Returns the text of a small file or pipe. May raise `TextError` and `OSError`."""
    with path.open("rb") as file:
        return decode_text(file.read(MAX_TEXT_BYTES + 1))
