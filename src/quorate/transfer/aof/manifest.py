"""The manifest: a line such as `file appendonly.aof.1.base.rdb seq 1 type b` for each file."""

from typing import NamedTuple

from quorate.transfer.records import SourceError
from quorate.wire.errors import ProtocolError
from quorate.wire.resp_parser import split_inline

MAX_MANIFEST_BYTES = 1024 * 1024

_BASE, _INCR, _HISTORY = b"b", b"i", b"h"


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
        raise _damaged("its last line is cut off")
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
    except (ProtocolError, KeyError, ValueError):
        raise _damaged(f"line {number} cannot be read") from None
    if line.kind not in {_BASE, _INCR, _HISTORY} or b"/" in line.name or b"\0" in line.name:
        raise _damaged(f"line {number} cannot be read")
    return line


def _damaged(reason: str) -> SourceError:
    return SourceError(f"its manifest is damaged, because {reason}: copy the folder again")
