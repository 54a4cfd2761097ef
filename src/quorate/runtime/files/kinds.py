"""Detects a file's format from its first bytes, so that an error can say what the file is.

The signatures of Quorate's own files are duplicated here, because clients use this module and must
not import node code. The tests compare the signatures with real files.
"""

import enum
import re

from quorate.runtime.files.text_files import encoding_of

HEAD_BYTES = 4096
"""`kind_of` needs this many of a file's first bytes."""

_IMPORT = "`quorate import` reads it"
_DOWNLOAD = "a download may have saved an error page in place of the file"


class FileKind(enum.Enum):
    """A file format, with a description and advice for error messages."""

    EMPTY = "empty", ""
    ZEROS = "blank (it begins with nothing but zeros)", "a crash or a failed copy leaves such files"
    GZIP = "compressed with gzip", "unpack it with `gunzip`"
    BZIP2 = "compressed with bzip2", "unpack it with `bunzip2`"
    XZ = "compressed with xz", "unpack it with `unxz`"
    ZSTD = "compressed with zstd", "unpack it with `unzstd`"
    LZ4 = "compressed with lz4", "unpack it with `unlz4`"
    ZIP = "a zip file", "unpack it with `unzip`"
    SEVEN_ZIP = "a 7-Zip file", "unpack it with `7z x`"
    RAR = "a RAR file", "unpack it with `unrar x`"
    TAR = "a tar file", "unpack it with `tar -xf`"
    GPG = "encrypted with GPG", "decrypt it with `gpg --decrypt`"
    AGE = "encrypted with age", "decrypt it with `age --decrypt`"
    OPENSSL = "encrypted with OpenSSL", "decrypt it with `openssl enc -d`"
    ANSIBLE_VAULT = "encrypted with Ansible Vault", "decrypt it with `ansible-vault decrypt`"
    GIT_CRYPT = "encrypted with git-crypt", "decrypt it with `git-crypt unlock`"
    LFS_POINTER = "a Git LFS pointer", "fetch the file itself with `git lfs pull`"
    RDB = "an RDB file of Redis", _IMPORT
    AOF = "an append-only file of Redis", _IMPORT
    AOF_MANIFEST = (
        "the manifest of Redis's append-only files",
        "`quorate import` reads its directory",
    )
    REDIS_CONFIG = "a configuration file of Redis", ""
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
    HTML = "an HTML page", _DOWNLOAD
    XML = "an XML document", _DOWNLOAD
    PEM = "a certificate or key in PEM format", ""
    JSON_LINES = "JSON Lines", ""
    JSON = "JSON", ""
    WIDE_TEXT = "text in UTF-16 or UTF-32", ""
    TEXT = "text", ""
    BINARY = "binary data of an unknown format", ""

    def __init__(self, phrase: str, advice: str) -> None:
        self.phrase = phrase
        """The description, worded to follow "it is"."""
        self.advice = advice
        """The command that handles such a file, or the likely cause. May be empty."""

    @property
    def is_text(self) -> bool:
        """Whether the file may be handwritten text, which should be left to a parser."""
        return self in _WRITTEN

    def describe(self, compressions: "tuple[FileKind, ...]" = ()) -> str:
        """Returns the description and the advice, worded to follow "it is"."""
        what = ", ".join(kind.phrase for kind in (self, *reversed(compressions)))
        return f"{what}: {self.advice}" if self.advice else what


_WRITTEN = {FileKind.JSON_LINES, FileKind.JSON, FileKind.WIDE_TEXT, FileKind.TEXT}

_BINARY_SIGNATURES = {
    # First, because a tar file begins with a name, which can look like any signature.
    FileKind.BACKUP: rb"(?=\d{16,}-\d{8,}\.snapshot\0).{257}ustar",
    FileKind.TAR: rb".{257}ustar(?:\0|  \0)",
    FileKind.GZIP: rb"\x1f\x8b",
    FileKind.BZIP2: rb"BZh[1-9](?:1AY&SY|\x17rE8P\x90)",
    FileKind.XZ: rb"\xfd7zXZ\0",
    FileKind.ZSTD: rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18",  # pzstd begins with metadata
    FileKind.LZ4: rb"\x04\x22\x4d\x18|\x02\x21\x4c\x18",
    FileKind.ZIP: rb"PK(?:\x03\x04|\x05\x06)",
    FileKind.SEVEN_ZIP: rb"7z\xbc\xaf\x27\x1c",
    FileKind.RAR: rb"Rar!\x1a\x07",
    # RFC 9580 §5.1 and §5.3: a packet with the session key, for a public key or a passphrase.
    FileKind.GPG: rb"(?:\x84.|\x85..|\xc1..?)[\x03\x06]|[\x8c\xc3].[\x04-\x06]",
    FileKind.AGE: rb"age-encryption\.org/",
    FileKind.OPENSSL: rb"Salted__",
    FileKind.GIT_CRYPT: rb"\0GITCRYPT\0",
    FileKind.RDB: rb"REDIS\d{4}|VALKEY\d{3}",
    FileKind.AOF: rb"(?:#TS:\d+\r\n)*\*\d+\r\n\$",
    # `storage.frames`; the first record of a snapshot is an array of three values.
    FileKind.SNAPSHOT: rb"QFRM.{24}\x93",
    FileKind.LOG: rb"QFRM",
}
_TEXT_SIGNATURES = {
    FileKind.GPG: r"-----BEGIN PGP MESSAGE",
    FileKind.AGE: r"-----BEGIN AGE ENCRYPTED",
    FileKind.OPENSSL: r"U2FsdGVkX1",  # `Salted__` in Base64
    FileKind.ANSIBLE_VAULT: r"\$ANSIBLE_VAULT;",
    FileKind.PEM: r"-----BEGIN [A-Z0-9 ]+-----",
    FileKind.LFS_POINTER: r"version https://git-lfs\.",
    FileKind.AOF_MANIFEST: r"(?:#.*\n)*file .+ seq \d+ type [bhi]\b",
    FileKind.HTML: r"(?is)(?:<\?xml[^>]*>\s*)?<(?:!doctype html|html|head|body)\b",
    FileKind.XML: r"<\?xml\b|<Error>",
    FileKind.EXPORT: r'\{\s*"export"\s*:',
    FileKind.JSON_LINES: r"\{.*\}\s*\n\s*\{",
    FileKind.JSON: r'\{\s*["}]|\[\s*\{',
    FileKind.REDIS_CONFIG: r"# (?:Redis|Valkey) configuration file example"
    r"|(?:.*\n)*?(?:port \d+|appendonly (?:yes|no)|maxmemory \d+\w*)\r?\n",
}
_CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0e-\x19\x1c-\x1f]")


def kind_of(head: bytes) -> FileKind:
    """Detects a file's format from its first `HEAD_BYTES`, or from all of a shorter file."""
    if not any(head):
        return FileKind.ZEROS if head else FileKind.EMPTY
    for kind, signature in _BINARY_SIGNATURES.items():
        if re.match(signature, head, re.DOTALL):
            return kind
    encoding = encoding_of(head)
    text = head.decode(encoding, errors="replace")
    is_wide = not encoding.startswith("utf-8")
    # Nearly any bytes are valid UTF-16, so text without a byte-order mark has to begin with ASCII.
    is_unmarked = encoding in {"utf-16-le", "utf-16-be"}
    if _CONTROL_CHARACTER.search(text) or (is_unmarked and not text[:2].isascii()):
        return FileKind.BINARY
    for kind, pattern in _TEXT_SIGNATURES.items():
        if re.match(pattern, text.lstrip()):
            return kind
    return FileKind.WIDE_TEXT if is_wide else FileKind.TEXT
