"""Where the lines of `quorate export` go: standard output, a pipe, or a file."""

import contextlib
import re
import sys
import zlib
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import BinaryIO

from quorate.cli.common.output_file import OutputFile

_BLOCK_BYTES = 64 * 1024
_GZIP_FORMAT = 16 + zlib.MAX_WBITS
_OTHER_FORMATS = (".bz2", ".csv", ".rdb", ".tar", ".tar.gz", ".tgz", ".xz", ".zip", ".zst")


def problem_with_name(text: str) -> str:
    """Returns why the text is not a valid name for an export; empty if it is valid."""
    path = Path(text)
    if not text:
        return "the name is empty"
    if re.match(r"[a-z][a-z0-9+]*://", text, re.IGNORECASE):
        return f"{text} is no local file: give a cluster with --servers, and upload with a pipe"
    if text.endswith("/") or path.is_dir():
        return f"{text} is a folder: give a file, such as {path / 'data.jsonl'}"
    if text.startswith("~") and "/" in text and not path.parent.exists():
        return f"the ~ in {text} was not expanded: write the full path"
    if text.lower().endswith(_OTHER_FORMATS):
        return (
            f"{text} would hold JSON Lines: let its name end with .jsonl or .jsonl.gz; a backup "
            "to read is given with --from"
        )
    return ""


def is_stream(path: Path | None) -> bool:
    """Whether this is standard output (None), a pipe or a device, which are written in place."""
    return path is None or (path.exists() and not path.is_file())


@contextlib.contextmanager
def open_output(
    path: Path | None, *, may_replace: bool
) -> Iterator[Callable[[Iterable[bytes]], None]]:
    """Yields a function that writes the lines. A file gets its name only if no error occurs.

    Raises:
        CommandFailure: the file exists, or cannot be written.
        OSError: a stream cannot be written.
    """
    if path is None:
        yield partial(_write, partial(_send, sys.stdout.buffer), is_compressed=False)
        return
    is_compressed = path.suffix.lower() == ".gz"
    if is_stream(path):
        with path.open("wb") as stream:
            yield partial(_write, partial(_send, stream), is_compressed=is_compressed)
        return
    with contextlib.closing(OutputFile(path, may_replace=may_replace)) as file:
        yield partial(_write, file.append, is_compressed=is_compressed)
        file.publish()


def _send(stream: BinaryIO, block: bytes) -> None:
    stream.write(block)
    stream.flush()


def _write(send: Callable[[bytes], None], lines: Iterable[bytes], *, is_compressed: bool) -> None:
    blocks = _blocks(lines)
    for block in _compressed(blocks) if is_compressed else blocks:
        send(block)


def _blocks(lines: Iterable[bytes]) -> Iterator[bytes]:
    block: list[bytes] = []
    size = 0
    for line in lines:
        block.append(line)
        size += len(line)
        if size >= _BLOCK_BYTES:
            yield b"".join(block)
            block, size = [], 0
    yield b"".join(block)


def _compressed(blocks: Iterable[bytes]) -> Iterator[bytes]:
    compressor = zlib.compressobj(wbits=_GZIP_FORMAT)
    yield from map(compressor.compress, blocks)
    yield compressor.flush()
