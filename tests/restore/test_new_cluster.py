"""The data directory that a restore writes."""

import itertools
import random

import pytest
from tests.archive.histories import history_of

from quorate.kv.catalogue import COMMANDS
from quorate.kv.formats.entries import encode_request
from quorate.kv.formats.subscriptions import CountSubscribers
from quorate.kv.reads import Query
from quorate.raft.configuration import Member
from quorate.raft.entry import Entry, EntryKind
from quorate.replica.records import LevelChange
from quorate.replica.replicated_state import encode_level
from quorate.replica.state_machine import NewHistory
from quorate.restore.new_cluster import check_is_unused, write_new_cluster
from quorate.restore.replay import Replay
from quorate.simulator.machines.memory_disk import MemoryDisk, StoppedError
from quorate.storage.errors import IdentityError
from quorate.storage.identity import has_identity
from quorate.storage.store import Store

MEMBER = Member(4, "127.0.0.1:8001", "127.0.0.1:7001", "d" * 32)
DATE_MS = 1_798_236_447_123


def write(disk, replay, date_ms=DATE_MS):
    return write_new_cluster(
        disk, replay, cluster_id="new", member=MEMBER, history=NewHistory(date_ms)
    )


def read(disk):
    store = Store.open(disk)
    _, name, file = store.snapshots.open_newest()
    return store, Replay.of_snapshot(file, name)


@pytest.mark.long
@pytest.mark.parametrize("level", [1, 2, 4, 5, 6])
def test_it_has_the_data_and_the_users_and_no_sessions(level):
    old, disk = history_of(level).replay(history_of(level).last // 2), MemoryDisk()
    digest, users = old.machine.digest(), old.machine.users
    assert old.state.sessions > 0
    index = write(disk, old)
    store, new = read(disk)
    assert (new.machine.digest(), new.state.level) == (digest, old.state.level)
    assert (new.index, new.state.sessions) == (index, 0) == (1_798_236_447_000_000, 0)
    assert store.users == (users if users.index else None)
    assert store.identity.cluster_id == "new"
    assert store.take_durable_state().snapshot.configuration.voters == (MEMBER,)
    with pytest.raises(IdentityError, match="give an empty directory"):
        check_is_unused(disk)


def test_index_jumps_even_if_the_clock_is_wrong():
    assert write(MemoryDisk(), history_of(1).replay(9), date_ms=0) > 10**9


def test_two_restores_of_a_cluster_that_was_just_restored_share_no_indices():
    """Both began a fixed jump after its index, so they gave out the same ids for sessions."""

    def restore_again(seconds_later):
        replay = history_of(1).replay(9)
        write(MemoryDisk(), replay)
        return write(MemoryDisk(), replay, date_ms=DATE_MS + 1000 * seconds_later)

    assert restore_again(70) - restore_again(60) == 10 * 10**6


@pytest.mark.long
def test_after_a_loss_of_power_the_directory_is_whole_or_no_node_starts_on_it():
    digest = history_of(4).replay(40).machine.digest()
    for operations in itertools.count():
        disk = MemoryDisk()
        disk.stop_after(operations)
        try:
            write(disk, history_of(4).replay(40))
            is_done = True
        except StoppedError:
            is_done = False
        disk.crash(random.Random(operations))
        if is_done or has_identity(disk):
            assert read(disk)[1].machine.digest() == digest
        if is_done:
            break
    assert operations > 10


def test_it_has_no_subscribers():
    old, disk = Replay(), MemoryDisk()
    old.state.apply(
        Entry(
            index=1,
            term=1,
            time_ms=0,
            kind=EntryKind.LEVEL,
            data=encode_level(LevelChange(7, DATE_MS)),
        )
    )
    old.machine.apply(encode_request(CountSubscribers(1, b"", replaces=True, counts={b"ca": 1})))
    counting = Query(COMMANDS[b"PUBSUB"], [b"PUBSUB", b"NUMSUB", b"a"])
    assert old.machine.query(counting) == [b"a", 1]
    write(disk, old)
    assert read(disk)[1].machine.query(counting) == [b"a", 0]
