"""Names what a copy, a backup job or a wrong path has left in a data directory.

`storage` knows only its own file names. It takes a directory with compressed files for an empty or
damaged one, and advises starting again without data. It cannot even notice that the last segment
of the log was compressed, and the node would forget writes that it has acknowledged.

Nothing here changes a file, and a file or folder that cannot be read is skipped.
"""

import contextlib
import os
import pwd
import re
import shlex
from collections.abc import Callable, Iterator
from pathlib import Path

from quorate.archive.names import LABEL
from quorate.runtime.files.kinds import HEAD_BYTES, FileKind, kind_of
from quorate.runtime.files.unpacking import describe_file
from quorate.storage.errors import (
    CorruptionError,
    DirectoryAccessError,
    IdentityError,
    NoDataError,
    StorageError,
)
from quorate.storage.identity import FILE_NAME as IDENTITY_NAME

MAX_NAMED = 3
"""How many files or folders one message names."""
_MAX_EXAMINED = 200
"""How many entries of a folder are looked into; a wrong path can lead to a huge one."""
_MAX_DEPTH = 3
"""How far below a directory the real one is looked for, as in `var/lib/quorate`."""

_NUMBERED = r"\d{10}\.wal|\d{16,}-\d{8,}\.snapshot"
_is_numbered = re.compile(_NUMBERED).fullmatch
_is_node_file = re.compile(rf"{_NUMBERED}|identity\.json|quarantine\.json|users").fullmatch
_packing = re.compile(r"(?:\.(?:gz|bz2|xz|zst|lz4|zip|gpg|age|enc))+$").search
_is_litter = re.compile(r"\..*|lost\+found|__MACOSX|Thumbs\.db|desktop\.ini").fullmatch
_OWN_OR_DAMAGED = {FileKind.LOG, FileKind.SNAPSHOT, FileKind.ZEROS}


class MisplacedDataError(StorageError):
    """A node's files are packed, or elsewhere. No data needs to be lost."""


def unpacked_name(name: str) -> str:
    """Returns a file's name without the endings that compression and encryption have added."""
    found = _packing(name)
    return name if found is None else name[: found.start()]


def packed_files(directory: Path) -> list[Path]:
    """Returns the node's files that exist only in another form, such as compressed."""
    names = _names(directory)
    return [
        directory / name
        for name in names
        if _is_node_file(original := unpacked_name(name))
        if (_has_foreign_content(directory / name) if name == original else original not in names)
    ]


def find_below(directory: Path, name: str, depth: int = _MAX_DEPTH) -> list[Path]:
    """Returns the uppermost folders, from `directory` down, with this file in any form."""
    names = _names(directory)
    if name in map(unpacked_name, names):
        return [directory]
    below = names[:_MAX_EXAMINED] if depth else []
    return [found for each in below for found in find_below(directory / each, name, depth - 1)]


def describe_contents(directory: Path) -> str:
    """Says what a path holds in place of a node's data; empty if nothing is worth a word."""
    if file := _describe_if_file(directory):
        return file
    names = _names(directory)
    if IDENTITY_NAME in names:
        return ""
    if IDENTITY_NAME in _names(above := directory.absolute().parent):
        return f"the folder above it, {above}, is a node's data directory: give that"
    if below := find_below(directory, IDENTITY_NAME):
        return f"a node's data is further down: give {one_of(below)}"
    if archives := find_below(directory, LABEL, depth=1):
        return f"{archives[0]} is an archive: `quorate restore` makes a data directory from it"
    files = [directory / name for name in names[:_MAX_EXAMINED]]
    return "; ".join(map(_describe, list(filter(_has_foreign_content, files))[-MAX_NAMED:]))


def describe_incomplete_copy(directory: Path) -> str:
    """Says so if a directory has a node's log or snapshot without the identity; else empty."""
    names = _names(directory)
    numbered = next(filter(_is_numbered, names), None)
    if numbered is None or IDENTITY_NAME in names:
        return ""
    return f"{directory} has a node's {numbered}, but no {IDENTITY_NAME}: copy that file too"


def describe_owner(directory: Path) -> str:
    """Says so if another user owns the directory or a file, and that is in the way; else empty."""
    files = [directory / name for name in _names(directory) if _is_node_file(name)]
    for path in (directory, *files):
        with contextlib.suppress(OSError):
            owner, user = path.stat().st_uid, os.geteuid()
            if owner != user and not os.access(path, os.R_OK | os.W_OK):
                return (
                    f"{path} belongs to {_user_name(owner)}, and this runs as {_user_name(user)}: "
                    f"run it as the owner, or `chown -R {user} {shlex.quote(str(directory))}`"
                )
    return ""


def one_of(paths: list[Path]) -> str:
    """Returns the paths as the end of a sentence that asks for one of them."""
    named = ", ".join(map(str, paths[:MAX_NAMED])) + (", ..." if len(paths) > MAX_NAMED else "")
    return named if len(paths) == 1 else f"one of {named}"


def check_is_unpacked(directory: Path) -> None:
    """Raises `MisplacedDataError` if a file is packed, and a node might not notice that."""
    if needed := [path for path in packed_files(directory) if not _has_successor(path)]:
        raise MisplacedDataError(_describe_packed(needed))


@contextlib.contextmanager
def naming_misplaced_data(
    directory: Path, *, warn: Callable[[str], None] | None = None
) -> Iterator[None]:
    """Checks a data directory before its use, and adds what is wrong with it to errors.

    Args:
        directory: the data directory, which need not exist.
        warn: for a caller that begins without data if it finds none; receives what is there.

    Raises:
        MisplacedDataError: a file that the node needs is packed.
    """
    check_is_unpacked(directory)
    if warn is not None and _kind(directory) is None and (contents := describe_contents(directory)):
        warn(f"{directory} holds no data of a node, so the node begins without any; {contents}")
    try:
        yield
    except (CorruptionError, DirectoryAccessError, IdentityError) as error:
        if text := _explain_failure(directory, error):
            raise MisplacedDataError(text) from error
        raise


def _explain_failure(directory: Path, error: StorageError) -> str:
    """Returns a better text for an error about a data directory; empty if there is none."""
    if isinstance(error, CorruptionError):
        if packed := packed_files(directory):  # older ones, which need not be the cause
            return f"{_describe_packed(packed)}. If the node fails after that too: {error}"
        if (kind := _kind(Path(error.file))) in {FileKind.EMPTY, FileKind.WIDE_TEXT}:
            return str(error).replace(error.reason, f"it is {kind.phrase}", 1)
    elif isinstance(error, DirectoryAccessError):
        is_denied = isinstance(error.__cause__, PermissionError)
        if cause := describe_owner(directory) if is_denied else _describe_if_file(directory):
            return f"{str(error).partition('. ')[0]}; {cause}"
    elif isinstance(error, NoDataError) and (contents := describe_contents(directory)):
        return f"{directory} holds no data of a node; {contents}"
    elif incomplete := describe_incomplete_copy(directory):
        return f"{incomplete}. If that file is lost: {error}"
    return ""


def _names(directory: Path) -> list[str]:
    try:
        return sorted(each.name for each in directory.iterdir() if not _is_litter(each.name))
    except OSError:
        return []


def _kind(path: Path) -> FileKind | None:
    """Returns None unless the path is a readable file."""
    with contextlib.suppress(OSError):
        if path.is_file():  # a pipe would block
            with path.open("rb") as file:
                return kind_of(file.read(HEAD_BYTES))
    return None


def _has_foreign_content(path: Path) -> bool:
    # The file of the users begins with a checksum, which can look like any signature.
    kind = None if path.name == "users" else _kind(path)
    return kind is not None and bool(kind.advice) and kind not in _OWN_OR_DAMAGED


def _has_successor(packed: Path) -> bool:
    """Whether a later file may have replaced it. `storage` notices if it is still needed."""
    name = unpacked_name(packed.name)
    later = [each for each in _names(packed.parent) if _is_numbered(each) and each > name]
    is_renamed = name != packed.name and _is_numbered(name) is not None
    return is_renamed and any(Path(each).suffix == Path(name).suffix for each in later)


def _describe(path: Path) -> str:
    try:
        return f"{path} is {describe_file(path)}"
    except OSError:
        return f"{path} cannot be read"


def _describe_if_file(path: Path) -> str:
    return "" if _kind(path) is None else _describe(path)


def _describe_packed(paths: list[Path]) -> str:
    kind = _kind(paths[0]) or FileKind.BINARY
    others = f" In all, {len(paths)} of its files are packed." if paths[1:] else ""
    return (
        f"the node needs {unpacked_name(paths[0].name)}, but {paths[0]} is {kind.describe()}."
        f"{others} Delete nothing, and keep jobs that compress files out of this directory"
    )


def _user_name(uid: int) -> str:
    try:
        return f"user {uid} ({pwd.getpwuid(uid).pw_name})"
    except KeyError:
        return f"user {uid}"
