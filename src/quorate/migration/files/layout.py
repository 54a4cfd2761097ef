"""Works out which files in a Redis data directory to import, and opens them.

A directory may contain an RDB dump, a single append-only file, or a manifest that lists several
append-only files (*parts*). `locate` picks a manifest or a single file, and other functions take
that result as `located`. The module also checks whether the remaining files point to data that the
import would miss.
"""

import contextlib
import math
import os
import re
from pathlib import Path
from typing import IO, NamedTuple

from quorate.migration.reports import Console
from quorate.runtime.files.kinds import FileKind
from quorate.runtime.files.system_errors import cause_of
from quorate.runtime.files.unpacking import UnpackError, unpacked
from quorate.storage.identity import FILE_NAME as IDENTITY_NAME
from quorate.transfer import rdb
from quorate.transfer.aof import MAX_MANIFEST_BYTES, files_of
from quorate.transfer.records import SourceError

MAX_OPEN_ATTEMPTS = 10
QUORATE_ADVICE = (
    "`quorate restore` creates a new cluster from it, and `quorate export --from PATH | quorate "
    "import -` adds its keys to this one"
)
PART_ADVICE = (
    "give the directory with the manifest and all its files, usually appendonlydir. To import this "
    "file alone, give --single-file"
)

_PART = re.compile(r"(?P<prefix>.+)\.\d+\.(?:base\.rdb|base\.aof|incr\.aof)", re.DOTALL)
_COMPRESSED = {".gz", ".bz2", ".xz", ".zst", ".zstd", ".lz4"}
_TEMPORARY = "temp-"
"""Redis writes a new manifest or base file under a name with this prefix, and then renames it."""

_MASTER_WITH_SLOTS = re.compile(rb"^\w{40} \S+ \S*master\S* (?:\S+ ){5}\d", re.MULTILINE)
_MAX_NODES_BYTES = 1024 * 1024


class Part(NamedTuple):
    """An open file, and its size when it was opened."""

    path: Path
    file: IO[bytes]
    size: int


def locate(path: Path) -> Path:
    """Returns the manifest that a directory or file belongs to, or else the one file to import.

    Raises:
        SourceError: there is nothing to import, there are several candidates, or the path is a part
            whose manifest is missing.
    """
    if path.is_dir():
        return _in_directory(path)
    if is_manifest(path) or not path.is_file():
        return path
    for each in (path, path.resolve()):
        part = _PART.fullmatch(each.name)
        for manifest in _manifests_in(each.parent):
            if (part and manifest.stem == part["prefix"]) or _lists(manifest, each):
                return manifest
    plain = plain_name(path)
    if is_part(plain) or (is_unfinished(plain) and plain.suffix in {".aof", ".incr"}):
        raise SourceError(f"it is only one of the append-only files of a Redis: {PART_ADVICE}")
    if path.suffix == ".aof":  # as Redis 7 does, if both are there
        return next((m for m in _manifests_below(path.parent) if m.stem == path.name), path)
    return path


def is_manifest(path: Path) -> bool:
    return path.suffix == ".manifest"


def is_part(path: Path) -> bool:
    """Whether this is the name of a base or incr file, which a manifest lists."""
    return _PART.fullmatch(path.name) is not None


def is_unfinished(path: Path) -> bool:
    return path.name.startswith(_TEMPORARY)


def plain_name(path: Path) -> Path:
    """Returns the path without a compression suffix such as `.gz`."""
    return path.with_suffix("") if path.suffix.lower() in _COMPRESSED else path


def compressed_one_by_one(path: Path) -> tuple[Path, list[Path]] | None:
    """Finds append-only files that were compressed individually, for example by `gzip -r`.

    `path` is their directory, its parent, or one of the files. Returns a directory and the Redis
    files in it, or None if no compressed file is needed.
    """
    plain = plain_name(path)
    if path.is_dir():
        directory, paths = path, _files_near(path)
    elif is_part(plain) or is_manifest(plain):
        directory, paths = path.parent, _files_in(path.parent, "*")
    else:
        return None
    packed = [plain_name(each) for each in paths if plain_name(each) != each]
    if not any(is_part(each) or is_manifest(each) for each in packed):
        return None
    with contextlib.suppress(OSError, SourceError):
        if any(all(map(Path.exists, _paths_of(each))) for each in append_only_in(directory)):
            return None
    suffixes = {".rdb", ".aof", ".manifest", ".conf"}
    return directory, [each for each in paths if plain_name(each).suffix in suffixes]


def append_only_in(directory: Path) -> list[Path]:
    """Returns the manifests in a directory or one level down, or else its standalone AOFs."""
    return (
        _manifests_in(directory)
        or _manifests_below(directory)
        or [path for path in _files_in(directory, "*.aof") if not is_part(path)]
    )


def _paths_of(located: Path) -> list[Path]:
    """Returns the files that a manifest lists, in load order, or the single file."""
    if not is_manifest(located):
        return [located]
    with located.open("rb") as file:
        names = files_of(file.read(MAX_MANIFEST_BYTES))
    return [located.parent / os.fsdecode(name) for name in names]


def open_parts(located: Path, stack: contextlib.ExitStack) -> list[Part]:
    """Opens a consistent set of files. They stay readable even if an AOF rewrite deletes them."""
    for _ in range(MAX_OPEN_ATTEMPTS):
        paths = _paths_of(located)
        with contextlib.ExitStack() as opened:
            try:
                files = [opened.enter_context(path.open("rb")) for path in paths]
            except OSError as error:
                if _paths_of(located) != paths:
                    continue
                raise SourceError(
                    f"cannot read {error.filename}, which its manifest names: {cause_of(error)}. "
                    "Copy the whole directory again while Redis is not rewriting it"
                ) from None
            sizes = [os.fstat(file.fileno()).st_size for file in files]
            if _paths_of(located) == paths:
                stack.enter_context(opened.pop_all())
                return list(map(Part, paths, files, sizes, strict=False))
    raise SourceError("its manifest changes all the time: stop Redis, or import from the server")


def has_changed(located: Path, parts: list[Part]) -> bool:
    """Whether a server has written or replaced the files since they were opened."""
    try:
        return _paths_of(located) != [part.path for part in parts] or any(
            (now := part.path.stat()).st_size != part.size
            or not os.path.samestat(now, os.fstat(part.file.fileno()))
            for part in parts
        )
    except OSError, SourceError:
        return True


def unlisted(located: Path) -> list[Path]:
    """Returns the incr files that are newer than all files in the manifest."""
    if not is_manifest(located):
        return []
    numbers = [_number_of_incr(located, path) for path in _paths_of(located)]
    text = located.read_bytes()  # the manifest also lists history files
    return [
        path
        for path in _files_in(located.parent, "*.incr.aof")
        if _number_of_incr(located, path) > max(numbers)
        and os.fsencode(path.name) not in text
        and path.stat().st_size
    ]


def _number_of_incr(manifest: Path, path: Path) -> int:
    found = re.fullmatch(rf"{re.escape(manifest.stem)}\.(\d+)\.incr\.aof", path.name)
    return int(found[1]) if found else 0


def _in_directory(directory: Path) -> Path:
    next(directory.iterdir(), None)  # raises any error that `glob` would hide
    found = append_only_in(directory)
    if not found and (parts := [*filter(is_part, _files_near(directory))]):
        raise SourceError(
            f"it has {parts[0].relative_to(directory)}, but not the manifest that lists the "
            "append-only files: copy the whole directory again"
        )
    files = _files_in(directory, "*")
    found = (
        found
        or [path for path in files if path.suffix == ".rdb"]
        or [path for path in files if plain_name(path).suffix == ".aof"]
        or [path for path in files if plain_name(path).suffix == ".rdb"]
    )
    if len(found) > 1:
        names = ", ".join(str(path.relative_to(directory)) for path in found)
        raise SourceError(f"it has the data of several servers or times ({names}): give one file")
    if not found and (directory / IDENTITY_NAME).is_file():
        raise SourceError(f"it is a data directory of Quorate: {QUORATE_ADVICE}")
    if not found:
        raise SourceError(
            "it is a directory without append-only files or an .rdb file: give the data directory "
            "of Redis, which `CONFIG GET dir` shows"
        )
    return found[0]


def _files_near(directory: Path) -> list[Path]:
    return _files_in(directory, "*") + _files_in(directory, "*/*")


def _lists(manifest: Path, path: Path) -> bool:
    try:
        return path in _paths_of(manifest)
    except OSError, SourceError:
        return manifest.stem == path.name


def _manifests_in(directory: Path) -> list[Path]:
    return _files_in(directory, "*.manifest")


def _manifests_below(directory: Path) -> list[Path]:
    return _files_in(directory, "*/*.manifest")


def _files_in(directory: Path, pattern: str) -> list[Path]:
    paths = [path for path in sorted(directory.glob(pattern)) if not is_unfinished(path)]
    return [p for p in paths if os.path.isfile(p) and (not is_manifest(p) or _is_redis_manifest(p))]  # noqa: PTH113 - never raises


def _is_redis_manifest(manifest: Path) -> bool:
    """Whether Redis wrote this manifest. Other programs use the suffix too."""
    try:
        with manifest.open("rb") as file:
            head = file.read(MAX_MANIFEST_BYTES)
    except OSError:
        head = b""
    return manifest.stem.endswith(".aof") or bool(re.search(rb"\bseq \d", head))


# ---------------------------------------------------------------------- other files


def reject_outdated_dump(dump: Path) -> None:
    """Raises `SourceError` if an append-only file beside an RDB file was written after it."""
    try:
        begun_s = _begun_s(dump)  # copying does not change this time
    except OSError, SourceError, UnpackError:
        return  # the import reports that
    if begun_s is None:
        return
    saved_s = min(dump.stat().st_mtime, begun_s + 1 if begun_s else math.inf)
    for directory in (dump.parent, dump.resolve().parent):
        for path in _files_near(directory):
            plain = plain_name(path)
            is_append_only = is_part(plain) or (path.parent == directory and plain.suffix == ".aof")
            if is_append_only and (status := path.stat()).st_size and status.st_mtime > saved_s:
                raise SourceError(
                    "it is older than the append-only files beside it, and lacks their later "
                    f"writes: import {path.parent if is_part(plain) else path} instead. If they "
                    "only look newer because they were copied, give --single-file"
                )


def dumps_near(located: Path) -> list[Path]:
    """Returns the RDB files beside append-only files, starting with the last modified."""
    paths = [path for each in _data_directories(located) for path in _files_in(each, "*.rdb")]
    others = [path for path in paths if not is_part(path) and path != located.absolute()]
    return sorted(others, key=os.path.getmtime, reverse=True)


def may_be_later(dump: Path, located: Path) -> bool:
    """Whether nothing proves that the append-only files were written after a dump began.

    The time inside their base file can prove it. Their modification times count only if one of the
    files is no newer than the time inside the dump, which is not so in a copy by `cp -r`.
    """
    with contextlib.suppress(OSError, SourceError, UnpackError):  # then there is no choice
        begun_s, paths = _begun_s(dump) or 0, _paths_of(located)
        if is_manifest(located):
            is_original = min(map(os.path.getmtime, paths)) < begun_s
        else:
            is_original = dump.stat().st_mtime < begun_s + 1
        return begun_s > (_written_s(located) if is_original else _begun_s(paths[0]) or 0)
    return False


def later_dump(located: Path) -> Path | None:
    """Returns the nearby `dump.rdb` if Redis started it after the last append-only write.

    Such a dump contains all writes in the append-only files, and more if `appendonly` was turned
    off. Copying can change modification times, so the timestamp inside the dump must be later too.
    """
    for dump in (directory / "dump.rdb" for directory in _data_directories(located)):
        with contextlib.suppress(OSError, SourceError, UnpackError):
            if min(dump.stat().st_mtime, _begun_s(dump) or 0) > _written_s(located):
                return dump
    return None


def _begun_s(dump: Path) -> int | None:
    """Returns the time inside an RDB file, or 0 if it has none. Returns None for other files."""
    if not dump.is_file():  # a pipe can be read only once
        return None
    auxiliary: dict[bytes, bytes] = {}
    with dump.open("rb") as file, unpacked(file) as content:
        if content.kind is not FileKind.RDB:
            return None
        next(rdb.read_items(content.stream, auxiliary), None)  # reads the leading fields
    second = auxiliary.get(b"ctime", b"")
    return int(second) if second.isdigit() else 0


def warn_of_other_shards(
    located: Path | None, auxiliary: dict[bytes, bytes], console: Console
) -> None:
    """Warns if the data comes from one shard of a Redis Cluster that may have more shards."""
    shards = None
    for directory in [] if located is None else _data_directories(located):
        with contextlib.suppress(OSError), (directory / "nodes.conf").open("rb") as file:
            shards = len(_MASTER_WITH_SLOTS.findall(file.read(_MAX_NODES_BYTES)))
    if b"slot-info" in auxiliary if shards is None else shards > 1:
        console.warn(
            "the data comes from one shard of a Redis Cluster: import each other shard too, with "
            "--replace"
        )


def _data_directories(located: Path) -> list[Path]:
    directory = located.absolute().parent
    return [directory, directory.parent] if is_manifest(located) else [directory]


def _written_s(located: Path) -> float:
    """Returns the time of the last write, ignoring the empty incr file that a Redis start adds."""
    found = [path.stat() for path in _paths_of(located)]
    return max((each.st_mtime for each in found if each.st_size), default=found[0].st_mtime)
