"""A node's part in `quorate member heal`: it restarts without data, as a joining node.

The server starts again in the same process, so healing needs no supervisor and no login. Before
that, the files of the data directory are moved into a folder in it.

The folder has a temporary name until the move is complete, so the next start can finish it after a
crash. The quarantine mark is moved last: while it is in place, the other files are the old ones.
"""

import gc
import logging
import secrets
import signal
import sys
from collections.abc import Callable
from itertools import count
from pathlib import Path

import msgspec

from quorate.archive.memory import FILE_NAME as ARCHIVE_MEMORY_NAME
from quorate.protocol.comparison_status import Quarantine
from quorate.runtime.files.disk import DirectoryDisk
from quorate.server.config import ServerConfig
from quorate.server.errors import HealingOrderedError
from quorate.server.process.environment import ServerEnvironment
from quorate.storage.disk import Disk
from quorate.storage.identity import Identity, has_identity, load_identity, save_identity
from quorate.storage.quarantine import FILE_NAME as MARK_NAME
from quorate.storage.quarantine import save_quarantine
from quorate.storage.users_file import FILE_NAME as USERS_NAME
from quorate.storage.wal import WriteAheadLog

_UNFINISHED = "old.moving"


log = logging.getLogger("quorate")


def run_healable(
    run: Callable[[ServerConfig, ServerEnvironment], None],
    config: ServerConfig,
    environment: ServerEnvironment,
) -> None:
    """Calls `run`, and again without the old data after each order to heal the node."""
    if is_unfinished(config.data_dir):
        _open_and_set_aside(config, environment)
    while True:
        try:
            run(config, environment)
        except HealingOrderedError as order:
            servers = order.servers
        else:
            return
        # The server's signal handler is gone, and process 1 of a container has no default one.
        signal.signal(signal.SIGTERM, lambda _number, _frame: sys.exit())
        _open_and_set_aside(config, environment)
        gc.unfreeze()  # free the old data: two copies may not fit into memory
        gc.collect()
        settings = msgspec.structs.replace(config.settings, resets_admin=False)
        config = msgspec.structs.replace(config, join=servers, settings=settings)


def _open_and_set_aside(config: ServerConfig, environment: ServerEnvironment) -> None:
    with environment.open_disk(config.data_dir, create=False) as disk:
        kept = set_aside(disk, segment_size=config.segment_size)
    log.warning("node %d begins again without data; its old files are in %s", config.node, kept)


def is_unfinished(data_dir: str) -> bool:
    """Whether `set_aside` was interrupted in this directory."""
    try:
        return (Path(data_dir) / _UNFINISHED).is_dir()
    except OSError:  # the server reports what is wrong with the directory
        return False


def set_aside(disk: Disk, *, segment_size: int) -> str:
    """Moves the node's files into a new folder, or finishes such a move; returns the folder."""
    if _UNFINISHED not in disk.names() and MARK_NAME not in disk.names():
        save_quarantine(disk, Quarantine("an operator took its data for wrong"))
    with DirectoryDisk(disk.location(_UNFINISHED), create=True) as old:
        if MARK_NAME in disk.names():
            # The users stay, so that the node asks for the same logins while it has no data.
            # Its record of the archive stays, so that a loss or a gap is still reported.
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
