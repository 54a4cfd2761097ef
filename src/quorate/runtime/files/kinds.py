"""Detects a file's format from its first bytes, to choose how to read it.

Only the formats that some command reads are recognised.

The signatures of Quorate's own files are duplicated here, because clients use this module and must
not import node code. The tests compare the signatures with real files.
"""

import enum
import json
import re

HEAD_BYTES = 4096
"""`kind_of` needs this many of a file's first bytes."""

_IMPORT = "`quorate import` reads it"


class FileKind(enum.Enum):
    """A file format, with a description and advice for error messages."""

    EMPTY = "empty", ""
    ZEROS = "blank (it begins with nothing but zeros)", "a crash or a failed copy leaves such files"
    GZIP = "compressed with gzip", "unpack it with `gunzip`"
    BZIP2 = "compressed with bzip2", "unpack it with `bunzip2`"
    XZ = "compressed with xz", "unpack it with `unxz`"
    ZSTD = "compressed with zstd", "unpack it with `unzstd`"
    LZ4 = "compressed with lz4", "unpack it with `unlz4`"
    VCS = "wrapped by Valkey's rdbcompression", _IMPORT
    ZIP = "a zip file", "unpack it with `unzip`"
    TAR = "a tar file", "unpack it with `tar -xf`"
    RDB = "an RDB file of Redis", _IMPORT
    AOF = "an append-only file of Redis", _IMPORT
    AOF_MANIFEST = (
        "the manifest of Redis's append-only files",
        "`quorate import` reads its directory",
    )
    EXPORT = "a file of `quorate export`", _IMPORT
    BACKUP = "a backup of Quorate", "`quorate restore` and `quorate export` read it"
    SNAPSHOT = (
        "a snapshot from a data directory or an archive of Quorate",
        ("`quorate restore` reads the whole directory or archive"),
    )
    LOG = (
        "a part of the log from a data directory or an archive of Quorate",
        ("`quorate restore` reads the whole directory or archive"),
    )
    TEXT = "text", ""
    BINARY = "encrypted, or binary data of an unknown format", ""

    def __init__(self, phrase: str, advice: str) -> None:
        self.phrase = phrase
        """The description, worded to follow "it is"."""
        self.advice = advice
        """The command that handles such a file, or the likely cause. May be empty."""

    def describe(self, compressions: tuple[FileKind, ...] = ()) -> str:
        """Returns the description and the advice, worded to follow "it is"."""
        what = ", ".join(kind.phrase for kind in (self, *reversed(compressions)))
        return f"{what}: {self.advice}" if self.advice else what


_BINARY_SIGNATURES = {
    # First, because a tar file begins with a name, which can look like any signature.
    FileKind.BACKUP: rb"(?=\d{16,}-\d{8,}\.snapshot\0).{257}ustar",
    FileKind.TAR: rb".{257}ustar(?:\0|  \0)",
    FileKind.GZIP: rb"\x1f\x8b",
    FileKind.BZIP2: rb"BZh[1-9](?:1AY&SY|\x17rE8P\x90)",
    FileKind.XZ: rb"\xfd7zXZ\0",
    FileKind.ZSTD: rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18",  # pzstd begins with metadata
    FileKind.LZ4: rb"\x04\x22\x4d\x18|\x02\x21\x4c\x18",
    FileKind.VCS: rb"VCS\x01[\x01\x02]\0\x01",  # version, codec, reserved, "RDB follows"
    FileKind.ZIP: rb"PK(?:\x03\x04|\x05\x06)",
    FileKind.RDB: rb"REDIS\d{4}|VALKEY\d{3}",
    FileKind.AOF: rb"(?:#TS:\d+\r\n)*\*\d+\r\n\$",
    # `storage.frames`; the first record of a snapshot is an array of three values.
    FileKind.SNAPSHOT: rb"QFRM.{24}\x93",
    FileKind.LOG: rb"QFRM",
}
_TEXT_SIGNATURES = {
    FileKind.AOF_MANIFEST: r"(?:#.*\n)*file .+ seq \d+ type [bhi]\b",
    FileKind.EXPORT: r'\{\s*"export"\s*:',
}
_CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0e-\x19\x1c-\x1f]")


def kind_of(head: bytes) -> FileKind:
    """Detects a file's format from its first `HEAD_BYTES`, or from all of a shorter file."""
    if not any(head):
        return FileKind.ZEROS if head else FileKind.EMPTY
    for kind, signature in _BINARY_SIGNATURES.items():
        if re.match(signature, head, re.DOTALL):
            return kind
    text = head.decode(json.detect_encoding(head), errors="replace")
    if _CONTROL_CHARACTER.search(text):
        return FileKind.BINARY
    for kind, pattern in _TEXT_SIGNATURES.items():
        if re.match(pattern, text.lstrip()):
            return kind
    return FileKind.TEXT
