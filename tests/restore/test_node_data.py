"""States from the directory of a stopped node, and a new cluster without some of its commands."""

import itertools
import random

import msgspec
import pytest
from tests.restore.stopped_nodes import CLIENT, DATE_MS, ORDERED, command, log_of, store_log, writes
from tests.support.configurations import configuration_of

from quorate.archive.contents import DamageError, LaterReleaseError, NoSuchPointInTimeError
from quorate.kv.catalogue import COMMANDS
from quorate.kv.formats.entries import decode_reply
from quorate.kv.reads import Query
from quorate.raft.configuration import Member
from quorate.replica.state_machine import ApplyError, Place
from quorate.restore.new_cluster import is_made, make_cluster_without, write_snapshot
from quorate.restore.node_data import NodeData
from quorate.restore.points_in_time import PointInTime
from quorate.simulator.machines.memory_disk import MemoryDisk, StoppedError
from quorate.storage.snapshots import named_snapshots
from quorate.storage.store import Store
from quorate.wire.announcement import LEVELS

MEMBER = Member(1, "127.0.0.1:8001", "127.0.0.1:7001", "n" * 32)
LOG = log_of(
    [writes(ORDERED, 1, "APPEND k a")],
    [
        writes(ORDERED, 1, "APPEND k a"),  # a repetition has a position too
        writes(CLIENT, 1, "APPEND k b"),
        writes(ORDERED, 2, "APPEND k c", "APPEND k X", "APPEND k d"),
    ],
    [writes(ORDERED, 3, "APPEND k X", "APPEND k d", "APPEND k e")],
    [writes(CLIENT, 2, "APPEND k Y"), writes(CLIENT, 2, "APPEND k Y", "APPEND k f")],
)
X, Y = Place(5, 4), Place(7, 1)


def value_in(replay):
    return replay.state.query(Query(COMMANDS[b"GET"], [b"GET", b"k"]))


@pytest.fixture
def disk():
    return store_log(MemoryDisk(), LOG)


def take_snapshot(disk, index):
    write_snapshot(
        disk, NodeData(disk).replay(PointInTime(index=index)), configuration_of([1, 2, 3])
    )


@pytest.mark.long
@pytest.mark.parametrize("snapshot", [0, 4, 5, 7])
def test_each_moment_of_the_log(disk, snapshot):
    if snapshot:
        take_snapshot(disk, snapshot)
    data = NodeData(disk)
    for index, value in {3: None, 4: b"a", 5: b"abcXd", 6: b"abcXde", 7: b"abcXdeYf"}.items():
        assert value_in(data.replay(PointInTime(index=index))) == value
        assert value_in(data.replay(PointInTime(date_ms=DATE_MS + (index - 1) * 1000))) == value
    assert data.replay(PointInTime(date_ms=DATE_MS + 3999)).index == 4
    assert data.replay().index == 7
    assert data.committed_index == snapshot


@pytest.mark.parametrize(
    ("moment", "reason"),
    [
        (PointInTime(index=8), "its log ends with index 7"),
        (PointInTime(date_ms=DATE_MS + 6001), "it ends with index 7"),
        (PointInTime(date_ms=DATE_MS - 1), "no entry with a Unix time before that"),
    ],
)
def test_a_moment_outside_of_the_log_is_refused(disk, moment, reason):
    with pytest.raises(NoSuchPointInTimeError, match=reason):
        NodeData(disk).replay(moment)


def test_the_log_of_an_only_voter_is_committed():
    assert NodeData(store_log(MemoryDisk(), LOG, voters=1)).committed_index == 7


def test_another_draft_of_a_level_is_refused():
    data = msgspec.msgpack.encode((LEVELS.highest, DATE_MS, LEVELS.draft + 1))
    disk = store_log(MemoryDisk(), (msgspec.structs.replace(LOG[0], data=data),))
    with pytest.raises(LaterReleaseError):
        NodeData(disk).replay()


def test_a_failure_has_the_place_of_its_command(disk):
    def fail_in_x(_place, encoded, apply):
        if encoded.endswith(b"X"):
            raise MemoryError
        return apply(encoded)

    with pytest.raises(ApplyError) as raised:
        NodeData(disk).replay(interceptor=fail_in_x)
    assert raised.value.place == X
    assert raised.value.command == NodeData(disk).command_at(X) == command("APPEND k X")
    assert raised.value.cause.startswith("MemoryError in restore/test_node_data.py, line ")
    for place in (Place(1, 1), Place(2, 1), Place(5, 6), Place(8, 1)):
        assert NodeData(disk).command_at(place) is None


def test_a_skipped_command_uses_its_number_and_is_not_repeated(disk):
    take_snapshot(disk, 4)
    make_cluster_without(disk, [X, Y], cluster_id="new", member=MEMBER)
    state = Store.open(disk).take_durable_state()
    assert (state.entries, state.snapshot.configuration.voters) == ((), (MEMBER,))
    replay = NodeData(disk).replay()
    assert value_in(replay) == b"abcdef"
    again = replay.state.earlier_result(writes(CLIENT, 2, "APPEND k Y", "APPEND k f"))
    skipped, length = map(decode_reply, again.outcomes)
    assert (skipped.text.endswith("was skipped"), length) == (True, 6)
    with pytest.raises(NoSuchPointInTimeError, match="begins with the snapshot of index 8"):
        NodeData(disk).replay(PointInTime(index=7))
    disk.remove(named_snapshots(disk)[0].name)
    with pytest.raises(DamageError, match="has lost its snapshot"):
        NodeData(disk)


@pytest.mark.long
def test_after_a_crash_the_old_cluster_has_skipped_nothing_and_a_repetition_completes():
    for operations in itertools.count():
        disk = store_log(MemoryDisk(), LOG)
        disk.stop_after(operations)
        try:
            make_cluster_without(disk, [X, Y], cluster_id="new", member=MEMBER)
        except StoppedError:
            disk.crash(random.Random(operations))
        else:
            break
        if not is_made(NodeData(disk), "new"):
            assert value_in(NodeData(disk).replay()) == b"abcXdeYf"
            make_cluster_without(disk, [X, Y], cluster_id="new", member=MEMBER)
        assert value_in(NodeData(disk).replay()) == b"abcdef"
        assert Store.open(disk).take_durable_state().entries == ()
    assert operations > 10
