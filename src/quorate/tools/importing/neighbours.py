"""Checks the other files in a data directory for data that an import would miss."""

import contextlib
import re
from pathlib import Path

from quorate.tools.importing.aof.layout import append_only_in, is_manifest, paths_of
from quorate.tools.importing.reports import Console
from quorate.transfer import rdb
from quorate.transfer.records import SourceError

_MASTER_WITH_SLOTS = re.compile(rb"^\w{40} \S+ \S*master\S* (?:\S+ ){5}\d", re.MULTILINE)
_MAX_NODES_BYTES = 1024 * 1024


def warn_of_newer_append_only(dump: Path, auxiliary: dict[bytes, bytes], console: Console) -> None:
    """Warns if append-only files beside an RDB file have writes from after it was saved."""
    with contextlib.suppress(OSError, SourceError):
        saved_s = dump.stat().st_mtime
        if (second := auxiliary.get(b"ctime", b"")).isdigit():  # a copy keeps this date
            saved_s = min(saved_s, int(second) + 1)
        for located in append_only_in(dump.parent):
            if _written_s(located) > saved_s:
                console.warn(
                    f"{dump.name} may be outdated: the append-only files beside it were written "
                    f"later, and Redis loads those. Import {located} instead"
                )


def later_dump(located: Path) -> Path | None:
    """Returns the `dump.rdb` beside append-only files if Redis began it after their last write.

    It has all their writes, and further ones if `appendonly` was turned off. A copy may change the
    dates of files, so the date within the dump has to be later too.
    """
    for dump in (folder / "dump.rdb" for folder in _data_directories(located)):
        with contextlib.suppress(OSError, SourceError):
            if dump.is_file() and min(dump.stat().st_mtime, _begun_s(dump)) > _written_s(located):
                return dump
    return None


def _begun_s(dump: Path) -> int:
    auxiliary: dict[bytes, bytes] = {}
    with dump.open("rb") as file:
        next(rdb.read_records(file, auxiliary), None)  # the auxiliary fields precede it
    second = auxiliary.get(b"ctime", b"")
    return int(second) if second.isdigit() else 0


def warn_of_other_shards(
    located: Path | None, auxiliary: dict[bytes, bytes], console: Console
) -> None:
    """Warns if the data is that of one shard of a Redis Cluster, which may have others."""
    shards = None
    for folder in [] if located is None else _data_directories(located):
        with contextlib.suppress(OSError), (folder / "nodes.conf").open("rb") as file:
            shards = len(_MASTER_WITH_SLOTS.findall(file.read(_MAX_NODES_BYTES)))
    if b"slot-info" in auxiliary if shards is None else shards > 1:
        console.warn(
            "the data is that of one shard of a Redis Cluster: import each other shard too, with "
            "--replace"
        )


def _data_directories(located: Path) -> list[Path]:
    folder = located.absolute().parent
    return [folder, folder.parent] if is_manifest(located) else [folder]


def _written_s(located: Path) -> float:
    """Returns the time of the last write. Redis makes an empty incr file when it starts."""
    found = [path.stat() for path in paths_of(located)]
    return max((each.st_mtime for each in found if each.st_size), default=found[0].st_mtime)
