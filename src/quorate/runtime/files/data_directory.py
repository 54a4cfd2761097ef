"""Diagnoses data directories affected by a bad copy, a backup script or a wrong path.

The `storage` package recognises only its own file names. If the files were compressed, it sees an
empty or damaged directory and advises starting again without data. If the last log segment was
renamed or emptied, it notices that only with a marker, which release 0.7.0 did not write. This
module detects such cases and tells the operator how to fix them.

Nothing here modifies a file. Unreadable files and directories are skipped.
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
from quorate.storage.quarantine import FILE_NAME as QUARANTINE_NAME
from quorate.storage.segments import segment_name

_MAX_NAMED = 3
"""The maximum number of paths listed in one message."""
_MAX_EXAMINED = 200
"""The maximum number of entries examined per directory. A wrong path may lead to a huge one."""
_MAX_DEPTH = 3
"""How many levels down to search for the real data directory, as in `var/lib/quorate`."""

_SEGMENT = r"(\d{10})\.wal"
_NUMBERED = rf"{_SEGMENT}|\d{{16,}}-\d{{8,}}\.snapshot"
_is_numbered = re.compile(_NUMBERED).fullmatch
_is_node_file = re.compile(rf"{_NUMBERED}|identity\.json|quarantine\.json|users").fullmatch
_packing = re.compile(r"(?:\.(?:gz|bz2|xz|zst|lz4|zip|gpg|age|enc))+$").search
_is_litter = re.compile(r"\..*|lost\+found|__MACOSX|Thumbs\.db|desktop\.ini").fullmatch
_OWN_OR_DAMAGED = {FileKind.LOG, FileKind.SNAPSHOT, FileKind.ZEROS}


class MisplacedDataError(StorageError):
    """A node's files were compressed, encrypted, renamed or emptied, or are elsewhere."""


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
    """Returns the topmost directories at or below `directory` that contain the file in any form."""
    names = _names(directory)
    if name in map(unpacked_name, names):
        return [directory]
    below = names[:_MAX_EXAMINED] if depth else []
    return [found for each in below for found in find_below(directory / each, name, depth - 1)]


def describe_contents(directory: Path) -> str:
    """Describes what a path contains instead of a node's data; empty if nothing is notable."""
    if file := _describe_if_file(directory):
        return file
    names = _names(directory)
    if IDENTITY_NAME in names:
        return ""
    if IDENTITY_NAME in _names(above := directory.absolute().parent):
        return f"its parent, {above}, is a node's data directory: give that"
    if below := find_below(directory, IDENTITY_NAME):
        return f"a node's data is further down: give {one_of(below)}"
    if archives := find_below(directory, LABEL, depth=1):
        return f"{archives[0]} is an archive: `quorate restore` makes a data directory from it"
    files = [directory / name for name in names[:_MAX_EXAMINED]]
    return "; ".join(map(_describe, list(filter(_has_foreign_content, files))[-_MAX_NAMED:]))


def describe_incomplete_copy(directory: Path) -> str:
    """Describes a directory with a node's log or snapshot but no identity; else empty."""
    names = _names(directory)
    numbered = next(filter(_is_numbered, names), None)
    if numbered is None or IDENTITY_NAME in names:
        return ""
    return f"{directory} has a node's {numbered}, but no {IDENTITY_NAME}: copy that file too"


def describe_owner(directory: Path) -> str:
    """Names the owner of a directory or file that this user may not use; else empty."""
    files = [directory / name for name in _names(directory)]
    files.sort(key=lambda path: not _is_node_file(path.name))  # the likeliest cause first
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
    """Formats the paths as "one of A, B", or as "A" if there is only one."""
    named = ", ".join(map(str, paths[:_MAX_NAMED])) + (", ..." if len(paths) > _MAX_NAMED else "")
    return named if len(paths) == 1 else f"one of {named}"


def check_needed_files(directory: Path) -> None:
    """Raises `MisplacedDataError` if the node would start without an essential file.

    The essential files are the identity, the quarantine marker and the last log segment. `storage`
    detects any other loss itself, and replaces a snapshot or the users file.
    """
    names = _names(directory)
    number = _last_segment(names, re.fullmatch)
    last, following = segment_name(number), segment_name(number + 1)
    if not number and IDENTITY_NAME in names:  # every segment may have been renamed
        following = segment_name(_last_segment(names, re.match))
    needed, packed = {IDENTITY_NAME, QUARANTINE_NAME, last, following}, packed_files(directory)
    packed.sort(key=lambda path: unpacked_name(path.name) not in needed)
    if packed and unpacked_name(packed[0].name) in needed:
        raise MisplacedDataError(_describe_packed(packed))
    if not number and IDENTITY_NAME not in names:
        return
    has_number = re.compile(rf"(?<!\d){Path(following).stem}(?!\d)").search
    if renamed := next(filter(has_number, _all_names(directory)), None):
        raise MisplacedDataError(
            f"the node needs {following}, the end of its log, but there is only "
            f"{directory / renamed}: put the file back under its name, unpacked. If it does not "
            "belong to this log, move it out of the directory"
        )
    # A segment gets its name only after its header is durable, so no crash leaves an empty one.
    if number > 1 and _kind(directory / last) is FileKind.EMPTY:
        raise MisplacedDataError(
            f"{directory / last} is empty, so the log lacks its last writes: put the file back as "
            "it was. If it is lost, let the node rejoin on an empty directory; only if no other "
            "node has the data, remove the file"
        )


def _last_segment(names: list[str], match: Callable[[str, str], re.Match[str] | None]) -> int:
    """Returns the highest segment number among the matching names; 0 if none match."""
    return max((int(found[1]) for name in names if (found := match(_SEGMENT, name))), default=0)


@contextlib.contextmanager
def naming_misplaced_data(
    directory: Path, warn: Callable[[str], None], *, may_create: bool = False
) -> Iterator[None]:
    """Checks a data directory before its use, and adds what is wrong with it to errors.

    Args:
        directory: the data directory, which need not exist.
        warn: receives a line about data that will not be used.
        may_create: whether the caller begins without data if it finds none.

    Raises:
        MisplacedDataError: see `check_needed_files`.
    """
    check_needed_files(directory)
    if packed := packed_files(directory):
        named = "; ".join(map(_describe_packing, packed[-_MAX_NAMED:]))
        warn(f"the node does not read packed files; {named}")
    elif may_create and _kind(directory) is None and (contents := describe_contents(directory)):
        warn(f"{directory} holds no data of a node, so the node starts empty; {contents}")
    try:
        yield
    except (CorruptionError, DirectoryAccessError, IdentityError) as error:
        if text := _explain_failure(directory, error):
            raise MisplacedDataError(text) from error
        raise


def _explain_failure(directory: Path, error: StorageError) -> str:
    """Returns a more helpful message for a data directory error; empty if there is none."""
    if isinstance(error, CorruptionError):
        if packed := packed_files(directory):  # older files, which may not be the cause
            return f"{_describe_packed(packed)}. If the node fails after that too: {error}"
        if _kind(Path(error.file)) is FileKind.EMPTY:
            return str(error).replace(error.reason, "it is empty", 1)
    elif isinstance(error, DirectoryAccessError):
        is_denied = isinstance(error.__cause__, PermissionError)
        if cause := describe_owner(directory) if is_denied else _describe_if_file(directory):
            return f"{str(error).partition('. ')[0]}; {cause}"
    elif isinstance(error, NoDataError) and (contents := describe_contents(directory)):
        return f"{directory} holds no data of a node; {contents}"
    elif incomplete := describe_incomplete_copy(directory):
        return f"{incomplete}. If that file is lost: {error}"
    return ""


def _all_names(directory: Path) -> list[str]:
    try:
        return sorted(each.name for each in directory.iterdir())
    except OSError:
        return []


def _names(directory: Path) -> list[str]:
    return [name for name in _all_names(directory) if not _is_litter(name)]


def _kind(path: Path) -> FileKind | None:
    """Returns None unless the path is a readable file."""
    with contextlib.suppress(OSError):
        if path.is_file():  # a pipe would block
            with path.open("rb") as file:
                return kind_of(file.read(HEAD_BYTES))
    return None


def _has_foreign_content(path: Path) -> bool:
    # The users file starts with a checksum, which can look like any signature.
    kind = None if path.name == "users" else _kind(path)
    return kind is not None and bool(kind.advice) and kind not in _OWN_OR_DAMAGED


def _describe(path: Path) -> str:
    try:
        return f"{path} is {describe_file(path)}"
    except OSError:
        return f"{path} cannot be read"


def _describe_if_file(path: Path) -> str:
    return "" if _kind(path) is None else _describe(path)


def _describe_packing(path: Path) -> str:
    return f"{path} is {(_kind(path) or FileKind.BINARY).describe()}"


def _describe_packed(paths: list[Path]) -> str:
    others = f" In all, {len(paths)} of its files are packed." if paths[1:] else ""
    return (
        f"the node needs {unpacked_name(paths[0].name)}, but {_describe_packing(paths[0])}."
        f"{others} Delete nothing, and keep tools that compress files out of this directory"
    )


def _user_name(uid: int) -> str:
    try:
        return f"user {uid} ({pwd.getpwuid(uid).pw_name})"
    except KeyError:
        return f"user {uid}"
