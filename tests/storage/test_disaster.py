"""A new cluster from one survivor's data: the result, refusals, and crashes."""

import contextlib
import itertools
import random
from collections.abc import Callable

import msgspec
import pytest
from tests.storage.stores import save

from quorate.raft.configuration import Configuration, Member, NodeId
from quorate.raft.core import Raft
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.ready import LogWrite
from quorate.raft.settings import Settings
from quorate.raft.snapshot import LogStart, SnapshotMetadata
from quorate.simulator.machines.memory_disk import MemoryDisk, StoppedError
from quorate.storage.disaster import Survivor, examine_survivor, make_new_cluster
from quorate.storage.disk import Disk
from quorate.storage.errors import IdentityError, NoDataError, RecoveryError
from quorate.storage.identity import load_identity, save_identity
from quorate.storage.snapshots import SnapshotPart
from quorate.storage.store import Store

SEGMENT_SIZE = 1024
ME = NodeId(2)
OLD = tuple(
    Member(NodeId(node), f"peer:{node}", f"client:{node}", f"data-{node}") for node in (1, 2, 3)
)
NEW = Member(ME, "peer:9", "client:9", "data-9")


def entry(index: int, term: int = 3, size: int = 20) -> Entry:
    return Entry(index, term, 100 * index, EntryKind.DATA, b"x" * size)


def survivor(disk: Disk) -> Store:
    """Node 2 of the old cluster with six entries, known peers and a vote."""
    Store.initialize(
        disk,
        cluster_id="old",
        node=ME,
        data_id="data-2",
        members=OLD,
        segment_size=SEGMENT_SIZE,
    )
    store = Store.open(disk, segment_size=SEGMENT_SIZE)
    store.remember_peer(NodeId(1), "data-1")
    store.remember_peer(NodeId(3), "data-3")
    configuration = Configuration(OLD, removed=("data-0",))
    save(store, LogWrite(1, 3, None, tuple(entry(index, 1) for index in range(1, 5))))
    store.append(
        LogWrite(
            2,
            4,
            NodeId(3),
            (
                msgspec.structs.replace(
                    entry(5), kind=EntryKind.CONFIGURATION, data=b"", configuration=configuration
                ),
                entry(6),
            ),
        )
    )
    store.sync()
    return store


def snapshot(store: Store, index: int, term: int) -> None:
    metadata = SnapshotMetadata(index, term, 100 * index, Configuration(OLD))
    store.snapshots.write(SnapshotPart(metadata, (b"state",), is_first=True, is_last=True))


def recover(disk: Disk) -> None:
    make_new_cluster(disk, cluster_id="new", member=NEW)


def started(disk: Disk) -> Store:
    return Store.open(disk, segment_size=SEGMENT_SIZE)


# --------------------------------------------------------------------- examination


def test_examination_writes_nothing():
    disk = MemoryDisk()
    survivor(disk).close()
    disk.stop_after(0)  # any write would raise
    assert examine_survivor(disk, ME) == Survivor(
        identity=load_identity(disk),
        last_index=6,
        last_term=3,
        configuration=Configuration(OLD, removed=("data-0",)),
        warnings=(),
    )


@pytest.mark.long
def test_examination_of_a_newer_snapshot(disk):
    store = survivor(disk)
    snapshot(store, 9, 4)
    store.close()
    seen = examine_survivor(disk, ME)
    assert (seen.last_index, seen.last_term, seen.configuration) == (9, 4, Configuration(OLD))


# --------------------------------------------------------------------- the new node


def test_new_node_keeps_all_entries(disk):
    store = survivor(disk)
    entries = store.take_durable_state().entries
    store.close()
    before = load_identity(disk)
    recover(disk)
    store = started(disk)
    state, identity = store.take_durable_state(), store.identity
    store.close()
    assert (identity.cluster_id, identity.node, identity.data_id) == ("new", ME, "data-9")
    assert (identity.members, identity.peer_data_ids) == ((NEW,), {})
    assert identity.boot > before.boot, "ids of requests are made of it, and none may come again"
    *kept, founding = state.entries
    assert len(kept) == 6
    assert tuple(kept[: len(entries)]) == entries
    assert (state.term, state.voted_for) == (5, None)
    assert founding == Entry(
        7,
        5,
        600,
        EntryKind.CONFIGURATION,
        configuration=Configuration((NEW,), removed=("data-0", "data-1", "data-2", "data-3")),
    )


def test_new_node_commits_everything(disk):
    survivor(disk).close()
    recover(disk)
    store = started(disk)
    raft = Raft(
        ME,
        durable=store.take_durable_state(),
        settings=Settings(),
        rng=random.Random(1),
        now=0,
    )
    now = raft.deadline()
    assert now is not None
    raft.wake(now)
    for _ in range(5):
        ready = raft.take_ready(now)
        assert not ready.messages, "there is no other member"
        if ready.write is not None:
            store.append(ready.write)
            store.sync()
            raft.persisted(ready.write.number, now)
    assert raft.is_leader
    assert raft.commit_index == 8
    assert raft.configuration.voter_ids == (ME,)
    store.close()


def test_snapshot_is_kept(disk):
    store = survivor(disk)
    snapshot(store, 5, 3)
    save(store, LogWrite(3, 4, NodeId(3), start=LogStart(5, 3)))
    store.close()
    recover(disk)
    store = started(disk)
    state = store.take_durable_state()
    assert state.snapshot.index == 5
    assert [each.index for each in state.entries] == [6, 7]
    assert list(store.snapshots.sections()) == [b"state"]
    store.close()


def test_newer_snapshot_replaces_the_log(disk):
    store = survivor(disk)
    snapshot(store, 9, 4)
    store.close()
    recover(disk)
    store = started(disk)
    state = store.take_durable_state()
    assert (state.snapshot.index, state.start) == (9, LogStart(9, 4))
    assert [(each.index, each.term, each.time_ms) for each in state.entries] == [(10, 5, 900)]
    store.close()


def test_later_starts_add_no_entry(disk):
    survivor(disk).close()
    recover(disk)
    for _ in range(3):
        store = started(disk)
        assert store.take_durable_state().entries[-1].index == 7
        store.close()


# --------------------------------------------------------------------- refusals


def unchanged(disk: MemoryDisk, message: str, act: Callable[[], object]) -> None:
    disk.stop_after(0)  # any write would raise
    with pytest.raises(RecoveryError, match=message):
        act()


def test_damaged_snapshot_is_refused():
    disk = MemoryDisk()
    store = survivor(disk)
    snapshot(store, 5, 3)
    save(store, LogWrite(3, 4, NodeId(3), start=LogStart(5, 3)))
    (name,) = (name for name in disk.names() if name.endswith(".snapshot"))
    disk.open(name).write_at(40, b"\xff\xff")
    unchanged(disk, "Take another survivor", lambda: examine_survivor(disk, ME))
    unchanged(disk, "Take another survivor", lambda: recover(disk))


def test_empty_log_is_refused():
    disk = MemoryDisk()
    Store.initialize(disk, cluster_id="old", node=ME, data_id="data-2", members=())
    unchanged(disk, "is empty, so there is nothing to save", lambda: recover(disk))


def test_peer_address_must_not_change():
    disk = MemoryDisk()
    survivor(disk)
    recover(disk)
    other = msgspec.structs.replace(NEW, peer_address="127.0.0.1:1", data_id="data-10")
    for act in (
        lambda: make_new_cluster(disk, cluster_id="new", member=other),
        lambda: examine_survivor(disk, ME, cluster_id="new", member=other),
    ):
        unchanged(disk, "a recovery with the addresses", act)
    assert examine_survivor(disk, ME, cluster_id="new", member=NEW).last_index == 7


def test_other_nodes_directory_is_refused():
    disk = MemoryDisk()
    survivor(disk)
    other = msgspec.structs.replace(NEW, id=NodeId(1))
    unchanged(
        disk,
        "of node 2, not of node 1",
        lambda: make_new_cluster(disk, cluster_id="new", member=other),
    )


def test_empty_directory_is_refused(disk):
    with pytest.raises(NoDataError, match="holds no data of a node"):
        recover(disk)


def test_old_cluster_id_is_refused():
    disk = MemoryDisk()
    survivor(disk)
    unchanged(
        disk,
        "give the new one another",
        lambda: make_new_cluster(disk, cluster_id="old", member=NEW),
    )


def test_second_disaster_needs_another_id():
    disk = MemoryDisk()
    survivor(disk)
    recover(disk)
    store = started(disk)
    save(store, LogWrite(1, 6, ME, (entry(8, 6),)))
    unchanged(disk, "a node has run on it since", lambda: recover(disk))
    disk.stop_after(1_000_000)
    make_new_cluster(disk, cluster_id="newer", member=msgspec.structs.replace(NEW, data_id="x"))
    state = started(disk).take_durable_state()
    configuration = state.entries[-1].configuration
    assert configuration is not None
    assert state.entries[-1].index == 9
    assert configuration.removed == ("data-0", "data-1", "data-2", "data-3", "data-9")


@pytest.mark.parametrize("loses_power", [True, False])
def test_another_id_after_an_interruption(*, loses_power):
    """The log and the identity must have one data id.

    1. The first attempt replaced the identity, but did not append its entry. 2. The second attempt,
    with another id, opened the log, which appended the entry of the first. 3. The entry of the
    second seemed to be written already, so the node never became leader.
    """
    again = msgspec.structs.replace(NEW, data_id="data-10")
    for operations in itertools.count():
        disk = MemoryDisk()
        survivor(disk).close()
        disk.stop_after(operations)
        is_interrupted = True
        with contextlib.suppress(StoppedError):
            recover(disk)
            is_interrupted = False
        if loses_power:
            disk.crash(random.Random(operations))
        else:
            disk.kill()
        make_new_cluster(disk, cluster_id="newer", member=again)
        disk.crash(random.Random(operations))
        store = started(disk)
        last = store.take_durable_state().entries[-1]
        assert last.configuration is not None
        assert last.configuration.voters == (again,)
        assert (store.identity.cluster_id, store.identity.data_id) == ("newer", "data-10")
        disk.kill()
        if not is_interrupted:
            break


def test_repetition_needs_equal_addresses():
    disk = MemoryDisk()
    survivor(disk)
    recover(disk)
    other = msgspec.structs.replace(NEW, client_address="client:10")
    unchanged(
        disk,
        "give the same ones",
        lambda: make_new_cluster(disk, cluster_id="new", member=other),
    )


def test_older_copy_of_the_log_is_refused():
    """The directory has the new identity, but an older copy of the log."""
    copy, disk = MemoryDisk(), MemoryDisk()
    survivor(disk)
    recover(disk)
    Store.initialize(copy, cluster_id="old", node=ME, data_id="data-2", members=OLD)
    save_identity(copy, load_identity(disk))
    copy.stop_after(0)
    with pytest.raises(IdentityError, match="put that log back"):
        started(copy)


# --------------------------------------------------------------------- crashes


def unsynced(store: Store) -> None:
    """The process ended with an unsynced write that is larger than the rest of the segment."""
    store.append(LogWrite(3, 4, NodeId(3), (entry(7), entry(8, size=700))))


def ahead(store: Store) -> None:
    snapshot(store, 9, 4)


def at_peace(store: Store) -> None:
    del store


@pytest.mark.long
@pytest.mark.parametrize("end", [at_peace, unsynced, ahead])
@pytest.mark.parametrize("starts_in_between", [True, False])
@pytest.mark.parametrize("loses_power", [True, False])
def test_crash_at_any_operation(end, *, starts_in_between, loses_power):
    seen = set()
    for step in itertools.count():
        operations, seed = divmod(step, 4)
        disk = MemoryDisk()
        store = survivor(disk)
        end(store)
        disk.kill()
        before = examine_survivor(disk, ME).last_index
        disk.stop_after(operations)
        is_interrupted = True
        with contextlib.suppress(StoppedError):
            recover(disk)
            is_interrupted = False
        if loses_power:
            disk.crash(random.Random(operations * 100 + seed))
        else:
            disk.kill()
        if starts_in_between:
            store = started(disk)
            state = store.take_durable_state()
            last = state.entries[-1] if state.entries else None
            seen.add(store.identity.cluster_id)
            if store.identity.cluster_id == "old":
                assert store.identity.data_id == "data-2"
                assert state.term == 4
                assert last is None or last.index <= before
                assert is_interrupted
            else:
                assert last is not None
                assert (last.index, last.term) == (before + 1, 5)
                assert last.configuration is not None
                assert last.configuration.voters == (NEW,)
            disk.kill()
        recover(disk)
        disk.crash(random.Random(seed))
        store = started(disk)
        last = store.take_durable_state().entries[-1]
        assert store.identity.cluster_id == "new"
        assert last.configuration is not None
        assert last.configuration.voters == (NEW,)
        assert 7 <= last.index <= before + 1
        disk.kill()
        if not is_interrupted and seed == 3:
            break
    assert not starts_in_between or seen == {"old", "new"}
