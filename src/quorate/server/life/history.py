"""Protects an embedded node's state from being recomputed or replaced unnoticed.

A start replays the log with the application's current code, which may have changed. So the node
takes a snapshot when it closes, and soon after commands while its state is small. What remains to
be replayed after a crash is checked against the earlier replies (`replica.replay_check`).

A quarantined node may be the only one that is right, and the leader's snapshot may replace its
state at any time. So it keeps a backup of that state, or else copies its files at the next start.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from contextlib import closing
from functools import partial

from quorate.node.node import Node
from quorate.protocol.status import Quarantine
from quorate.replica.replay_check import ReplayCheck
from quorate.replica.settings import NEVER
from quorate.restore.new_cluster import copy_file
from quorate.server.disk.disk_thread import DiskThread
from quorate.server.life.healing import keep_files
from quorate.storage.backup import Backup
from quorate.storage.disk import Disk
from quorate.storage.errors import DiskFullError, StorageError
from quorate.storage.quarantine import load_quarantine
from quorate.storage.store import Store

CHECKSUMS_NAME = "reply-checksums"
SMALL_SNAPSHOT_BYTES = 256 * 1024
"""While snapshots are no larger than this, one follows soon after each command."""
MAX_SNAPSHOT_WAIT_S = 600
"""How long a closing node waits for its snapshot."""
_LEAST_PAUSE_S, _LONGEST_PAUSE_S = 1, 60
_PAUSE_PER_SNAPSHOT = 100
"""The pause after a small snapshot is this many times as long as the snapshot took."""
_POLL_S = 0.002
_UNFINISHED_BACKUP = "quarantined.partial"

log = logging.getLogger("quorate")


class HistoryKeeper:
    """Does this work for one run of a node. `wake` schedules a turn of the node."""

    def __init__(self, node: Node, store: Store, wake: Callable[[], None]) -> None:
        assert node.replica.guard is not None, "the node is embedded"
        self._node, self._guard, self._store, self._wake = node, node.replica.guard, store, wake
        self._is_quarantined = asyncio.Event()
        disk = store.disk
        self._file = (disk.open if CHECKSUMS_NAME in disk.names() else disk.create)(CHECKSUMS_NAME)
        # A quarantined node serves nothing, and must keep running to be healed.
        ring = self._file.read_all() if store.quarantine is None else b""
        self._check = ReplayCheck(ring, store.identity, disk.location(CHECKSUMS_NAME))
        self._guard.replay_check = self._check
        self._thread = DiskThread(asyncio.get_running_loop(), "history", on_failure=_log_no_backup)

    def close(self) -> None:
        """Waits for a backup in progress."""
        self._thread.close()
        self._file.close()

    def save_checksums(self) -> None:
        """Writes the checksums of new replies, before callers get those replies."""
        for offset, records in self._check.take_unsaved():
            try:  # noqa: SIM105 - `suppress` is too slow for each turn
                self._file.write_at(offset, bytes(records))
            except DiskFullError:
                pass  # a replay then leaves these entries unchecked

    def mark_quarantined(self, quarantine: Quarantine) -> None:
        """Marks the directory, and lets `run` make the backup."""
        self._store.mark_quarantined(quarantine)
        self._is_quarantined.set()

    async def run(self) -> None:
        """Saves a small state soon after each change. Ends with the backup of a new quarantine."""
        replica = self._node.replica
        while not self._is_quarantined.is_set():
            if self._has_small_change:
                replica.taker.want()
                self._wake()
            pause_s = replica.taker.last_duration_us * _PAUSE_PER_SNAPSHOT / 1e6
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(max(pause_s, _LEAST_PAUSE_S), _LONGEST_PAUSE_S)):
                    await self._is_quarantined.wait()
        if not await self._take_snapshot():
            _log_no_backup("the snapshot has failed")
        elif self._store.snapshots.newest is not None:  # otherwise it has no state yet
            line = "node %d keeps the state that it had when it was quarantined in %s"
            self._thread.do(self._write_backup, partial(log.warning, line, replica.raft.me))

    @property
    def _has_small_change(self) -> bool:
        node = self._node
        return (
            self._guard.last_change > node.raft.snapshot.index
            and node.raft.snapshot_size <= SMALL_SNAPSHOT_BYTES
            and node.parts.settings.snapshots.max_raft_state != NEVER
            and node.replica.taker.snapshot_under_way is None
            and not self._guard.is_replaying(node.state)
        )

    async def save_last_state(self) -> None:
        """Applies the entries that have arrived, and then no more. Takes a snapshot of the result.

        The snapshot of an unfinished replay could contain a change that the check has yet to find.
        """
        node, raft = self._node, self._node.raft
        last = raft.last_index  # a follower may not know yet that it is committed
        timeout_s = node.parts.settings.raft.election_timeout_us / 1e6
        await self._until(lambda: node.state.last_applied >= last or not raft.leader, timeout_s)
        self._guard.hold_all()
        is_changed = self._guard.last_change > raft.snapshot.index or node.state.is_entry_open
        if (
            is_changed
            and not self._guard.is_replaying(node.state)
            and not await self._take_snapshot()
        ):
            log.warning("node %d has no final snapshot, so its next start replays the log", raft.me)

    async def _take_snapshot(self) -> bool:
        """Returns whether a snapshot now covers every entry that the node has started to apply."""
        replica = self._node.replica
        index = replica.state.last_applied + replica.state.is_entry_open

        if not replica.raft.knows_members_at(max(index, replica.raft.snapshot.index)):
            return False  # it has just joined

        def is_saved() -> bool:
            return replica.raft.snapshot.index >= index

        replica.request_snapshot()
        self._wake()
        await self._until(
            lambda: is_saved() or replica.taker.has_failed or replica.tasks.lacks_state,
            MAX_SNAPSHOT_WAIT_S,
        )
        return is_saved()

    async def _until(self, condition: Callable[[], bool], timeout_s: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not condition():  # noqa: ASYNC110 - the driver has no event for this
                    await asyncio.sleep(_POLL_S)

    def _write_backup(self) -> str:
        disk, quarantine = self._store.disk, self._store.quarantine
        assert quarantine is not None
        name = f"{_kept_name(quarantine)}.tar"
        try:
            with closing(Backup(self._store, date_s=quarantine.since_ms // 1000)) as backup:
                copy_file(backup, disk, _UNFINISHED_BACKUP)
            disk.rename(_UNFINISHED_BACKUP, name)
        finally:
            _remove_unfinished(disk)
        disk.sync_directory()
        return disk.location(name)


def keep_quarantined_files(disk: Disk) -> None:
    """Copies the files of a quarantined node before it starts, unless it has kept its state."""
    _remove_unfinished(disk)
    if (quarantine := load_quarantine(disk)) is not None:
        name = _kept_name(quarantine)
        if {name, f"{name}.tar"}.isdisjoint(disk.names()):
            log.warning("the quarantined node keeps its files in %s", keep_files(disk, name))


def _kept_name(quarantine: Quarantine) -> str:
    return f"quarantined-{quarantine.since_ms}"


def _remove_unfinished(disk: Disk) -> None:
    if _UNFINISHED_BACKUP in disk.names():
        disk.remove(_UNFINISHED_BACKUP)


def _log_no_backup(cause: StorageError | str) -> None:
    log.error(
        "the quarantined node has no backup (%s): restart it, so that it copies its files", cause
    )
