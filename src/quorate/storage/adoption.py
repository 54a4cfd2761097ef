"""Changes the data directories of a class, so that all its nodes use one chosen node's state.

No node loses its vote or an entry that the others may need, and the members stay the same:

1. `choose_state` records the choice in a stopped node's identity, and ends its quarantine.
2. That node starts. The others hear of the choice, and are quarantined (`cluster.comparison`),
   so the chosen node becomes the leader, with every committed entry. It takes a snapshot.
3. Each other node calls `discard_state`. It then starts like a node whose snapshot is lost
   (`restart`, rule 3), and serves nothing until the leader has sent its snapshot.
"""

from contextlib import closing

import msgspec

from quorate.raft.ready import LogWrite
from quorate.raft.snapshot import LogStart
from quorate.storage.disk import Disk
from quorate.storage.identity import Adoption, Identity, load_identity, save_identity
from quorate.storage.quarantine import remove_quarantine
from quorate.storage.restart import open_log
from quorate.storage.segments import DEFAULT_SEGMENT_SIZE
from quorate.storage.snapshots import named_snapshots


def choose_state(disk: Disk, date_ms: int) -> None:
    """Chooses this directory's state. After a crash, the call can be repeated."""
    identity = load_identity(disk)
    _truncate_log(disk, identity, least_index=0, segment_size=DEFAULT_SEGMENT_SIZE)
    choice = Adoption(max(date_ms, (identity.adoption or Adoption()).date_ms + 1), identity.node)
    save_identity(disk, msgspec.structs.replace(identity, adoption=choice))
    remove_quarantine(disk)


def discard_state(disk: Disk, choice: Adoption, *, segment_size: int) -> None:
    """Discards the snapshots and the entries that they cover. The first entry must be committed.

    The choice is recorded last. So after a crash the node hears of it again, and repeats this.
    """
    identity = load_identity(disk)
    _truncate_log(disk, identity, least_index=1, segment_size=segment_size)
    for snapshot in named_snapshots(disk):
        disk.remove(snapshot.name)
    disk.sync_directory()
    remove_quarantine(disk)
    save_identity(disk, msgspec.structs.replace(identity, adoption=choice))


def _truncate_log(disk: Disk, identity: Identity, *, least_index: int, segment_size: int) -> None:
    """Drops the entries before the snapshot, so that no node builds its own state from them."""
    log, restart = open_log(disk, identity, segment_size=segment_size)
    with closing(log):
        state = restart.state
        index = max(state.snapshot.index, least_index)
        if last := next((entry for entry in state.entries if entry.index == index), None):
            log.append(LogWrite(0, state.term, state.voted_for, start=LogStart(index, last.term)))
            log.sync()
