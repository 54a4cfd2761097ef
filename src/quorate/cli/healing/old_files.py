"""Moves the files of a data directory into a folder in it, and makes it that of a joining node.

The folder has a name of its own until all is done, so the next start completes the work after a
crash. The quarantine's mark is moved last: as long as it is there, the other files are old ones.
"""

import secrets
from itertools import count
from pathlib import Path

from quorate.archive.memory import FILE_NAME as ARCHIVE_MEMORY_NAME
from quorate.protocol.comparison_status import Quarantine
from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.disk import Disk
from quorate.storage.identity import Identity, has_identity, load_identity, save_identity
from quorate.storage.quarantine import FILE_NAME as MARK_NAME
from quorate.storage.quarantine import save_quarantine
from quorate.storage.users_file import FILE_NAME as USERS_NAME
from quorate.storage.wal import WriteAheadLog

_UNFINISHED = "old.moving"


def is_unfinished(data_dir: str) -> bool:
    """Whether `set_aside` was interrupted in this directory."""
    try:
        return (Path(data_dir) / _UNFINISHED).is_dir()
    except OSError:  # the server says what is wrong with the directory
        return False


def set_aside(disk: Disk, *, segment_size: int) -> str:
    """Does or completes the work; returns where the old files are."""
    if _UNFINISHED not in disk.names() and MARK_NAME not in disk.names():
        save_quarantine(disk, Quarantine("an operator took its data for wrong"))
    with DirectoryDisk(disk.location(_UNFINISHED), create=True) as old:
        if MARK_NAME in disk.names():
            # The users stay, so that the node asks for the same logins while it has no data.
            # What it knows of its archive stays, so that a loss or a gap is still reported.
            stay = {MARK_NAME, USERS_NAME, ARCHIVE_MEMORY_NAME}
            files = [name for name in disk.names() if Path(disk.location(name)).is_file()]
            _move([name for name in files if name not in stay], disk, old)
            _move([MARK_NAME], disk, old)
        if not has_identity(disk):
            WriteAheadLog.create(disk, segment_size=segment_size)
            save_identity(disk, _successor_of(load_identity(old)))
    kept = next(name for number in count(1) if (name := f"old-{number}") not in disk.names())
    disk.rename(_UNFINISHED, kept)
    disk.sync_directory()
    return disk.location(kept)


def _move(names: list[str], disk: Disk, old: Disk) -> None:
    for name in names:
        disk.rename(name, f"{_UNFINISHED}/{name}")
    old.sync_directory()
    disk.sync_directory()


def _successor_of(old: Identity) -> Identity:
    return Identity(
        cluster_id=old.cluster_id,
        node=old.node,
        data_id=secrets.token_hex(16),
        members=(),
        origin=old.origin,
    )
