"""The node's side of `quorate member heal`: sets its data aside and restarts as a joining node.

The old files are moved into a subdirectory of the data directory. The node then restarts within the
same process, so healing needs no supervisor and no login.

The subdirectory has a temporary name until the move is complete, so the next start can finish the
move after a crash. The quarantine marker is moved last. While it is in place, the files next to it
are known to be the old ones.

A node that adopts another node's state (`storage.adoption`) restarts in the same way, but remains a
member. So it copies its files, and keeps its identity and its log.
"""

import logging
import secrets
import shutil
from contextlib import closing
from itertools import count
from pathlib import Path

from quorate.archive.memory import FILE_NAME as ARCHIVE_MEMORY_NAME
from quorate.protocol.status import Quarantine
from quorate.restore.new_cluster import copy_file
from quorate.runtime.files.disk import DirectoryDisk
from quorate.server.config import ServerConfig, ServerEnvironment
from quorate.storage.adoption import discard_state
from quorate.storage.disk import Disk
from quorate.storage.errors import DiskFullError
from quorate.storage.identity import Adoption, Identity, has_identity, load_identity, save_identity
from quorate.storage.quarantine import FILE_NAME as MARK_NAME
from quorate.storage.quarantine import save_quarantine
from quorate.storage.users_file import FILE_NAME as USERS_NAME
from quorate.storage.wal import WriteAheadLog

_UNFINISHED = "old.moving"
_UNFINISHED_COPY = "old.partial"


log = logging.getLogger("quorate")


class HealingRequestedError(Exception):
    """The node has stopped in order to restart without data."""

    def __init__(self, servers: tuple[str, ...], adoption: Adoption | None) -> None:
        super().__init__()
        self.servers = servers
        """The client addresses of the other members."""
        self.adoption = adoption
        """Set if the node discards only its state, in favour of this choice."""


def begin_again(config: ServerConfig, environment: ServerEnvironment) -> None:
    """Sets the node's data aside, so that its next run joins the cluster."""
    with environment.open_disk(config.data_dir, create=False) as disk:
        kept = _set_aside(disk, segment_size=config.segment_size)
    log.warning("node %d is restarting without data; its old files are in %s", config.node, kept)


def begin_adopting(config: ServerConfig, environment: ServerEnvironment, choice: Adoption) -> None:
    """Keeps a copy of the node's files, and makes its next run ask the leader for a snapshot."""
    with environment.open_disk(config.data_dir, create=False) as disk:
        kept = keep_files(disk)
        discard_state(disk, choice, segment_size=config.segment_size)
    line = "node %d is adopting the state of node %d; its old files are in %s"
    log.warning(line, config.node, choice.node, kept)


def is_unfinished(data_dir: str) -> bool:
    """Whether `_set_aside` was interrupted in this directory."""
    try:
        return (Path(data_dir) / _UNFINISHED).is_dir()
    except OSError:  # the run reports what is wrong with the directory
        return False


def _set_aside(disk: Disk, *, segment_size: int) -> str:
    """Moves the node's files to a new subdirectory, or resumes that move. Returns the path."""
    if _UNFINISHED not in disk.names() and MARK_NAME not in disk.names():
        save_quarantine(disk, Quarantine("an operator took its data for wrong"))
    with DirectoryDisk(disk.location(_UNFINISHED), create=True) as old:
        if MARK_NAME in disk.names():
            # Keep the users, so that the node requires the same logins while it has no data. Keep
            # the record of the archive, so that a loss or gap is still reported.
            stay = {MARK_NAME, USERS_NAME, ARCHIVE_MEMORY_NAME}
            files = [name for name in disk.names() if Path(disk.location(name)).is_file()]
            _move([name for name in files if name not in stay], disk, old)
            _move([MARK_NAME], disk, old)
        if not has_identity(disk):
            WriteAheadLog.create(disk, segment_size=segment_size)
            save_identity(disk, _successor_of(load_identity(old)))
    return _name_kept(disk, _UNFINISHED)


def keep_files(disk: Disk, subdirectory: str = "") -> Path:
    """Copies the files durably into a subdirectory, because the parent may be on another disk."""
    directory = Path(disk.location(""))
    unfinished = directory / _UNFINISHED_COPY
    if unfinished.is_symlink():  # `rmtree` leaves it, and the copy would land elsewhere
        disk.remove(_UNFINISHED_COPY)
    shutil.rmtree(unfinished, ignore_errors=True)
    try:
        with DirectoryDisk(unfinished, create=True) as copy:
            for name in disk.names():
                if (directory / name).is_file():
                    with closing(disk.open(name)) as file:
                        copy_file(file, copy, name)
            copy.sync_directory()
    except DiskFullError:
        shutil.rmtree(unfinished, ignore_errors=True)
        raise
    return Path(_name_kept(disk, _UNFINISHED_COPY, subdirectory))


def _name_kept(disk: Disk, unfinished: str, kept: str = "") -> str:
    """Gives a complete subdirectory its final name, by default `old-N`. Returns the path."""
    kept = kept or next(
        name for number in count(1) if (name := f"old-{number}") not in disk.names()
    )
    disk.rename(unfinished, kept)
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
        machine=old.machine,
    )
