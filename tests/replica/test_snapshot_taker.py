"""When a snapshot is due, and how it is taken in parts with pauses between them."""

import msgspec
import pytest
from tests.support.configurations import configuration_of

from quorate.raft.configuration import NodeId
from quorate.raft.entry import ENTRY_HEADER_BYTES, Entry, EntryKind
from quorate.raft.snapshot import SnapshotMetadata
from quorate.replica.pressure import MemoryPressure
from quorate.replica.settings import NEVER, SnapshotSettings
from quorate.replica.snapshot_taker import ENTRY_MEMORY_BYTES, SnapshotTaker
from quorate.storage.snapshots import SnapshotPart

METADATA = SnapshotMetadata(7, 2, 500, configuration_of([1]))
SETTINGS = SnapshotSettings(max_raft_state=1000, part_bytes=10, pause_us=50, retry_us=900)


def apply_bytes(taker, size):
    taker.applied(Entry(1, 1, 0, EntryKind.DATA, bytes(size - ENTRY_HEADER_BYTES)))


def take_all(taker, now=0):
    parts = []
    while (part := taker.take_part(now)) is not None:
        parts.append(part)
        taker.written(now)
        now += SETTINGS.pause_us
    return parts


def test_snapshot_due_by_size():
    taker = SnapshotTaker(SETTINGS)
    apply_bytes(taker, 900)
    assert not taker.is_due(1000, 0)
    assert taker.is_due(1001, 0)


@pytest.mark.parametrize(
    ("large_bytes", "snapshot_bytes", "bound"),
    [(None, 6000, 1000), (2000, 100, 1000), (2000, 6000, 3000)],
)
def test_the_bound_grows_with_a_large_snapshot(large_bytes, snapshot_bytes, bound):
    taker = SnapshotTaker(msgspec.structs.replace(SETTINGS, large_snapshot_bytes=large_bytes))
    apply_bytes(taker, 900)
    assert not taker.is_due(bound, 0, snapshot_bytes=snapshot_bytes)
    assert taker.is_due(bound + 1, 0, snapshot_bytes=snapshot_bytes)


GROWING = msgspec.structs.replace(SETTINGS, large_snapshot_bytes=1000, max_extra_bytes=99_000)


def longest_log(taker, *, entry_size=100, steps=0, snapshot_bytes=10**6, **circumstances):
    """Applies entries until a snapshot is due, and returns the log's size before the last one."""
    size = 0
    while not taker.is_due(size, 0, snapshot_bytes=snapshot_bytes, **circumstances):
        taker.applied(Entry(1, 1, 0, EntryKind.DATA, bytes(entry_size - ENTRY_HEADER_BYTES)), steps)
        size += entry_size
    assert taker.may_be_due(size, snapshot_bytes=snapshot_bytes)
    return size - entry_size


@pytest.mark.parametrize("entry_size", [50, 5000])
def test_the_real_memory_of_entries_limits_the_growth(entry_size):
    entries = longest_log(SnapshotTaker(GROWING), entry_size=entry_size) // entry_size
    assert entries == 100_000 // (entry_size + ENTRY_MEMORY_BYTES)


def test_the_time_for_a_replay_limits_the_growth():
    large, larger = (
        longest_log(SnapshotTaker(GROWING), steps=10**6, snapshot_bytes=size)
        for size in (2 * 10**9, 4 * 10**9)
    )
    assert larger == pytest.approx(2 * large, rel=0.05)
    assert larger < longest_log(SnapshotTaker(GROWING))


@pytest.mark.parametrize(
    ("node", "snapshot_bytes", "replay_s", "is_early"),
    [
        (1, 10**6, 2.4, False),
        (1, 10**6, 2.6, True),
        (5, 10**6, 1.9, False),
        (5, 10**6, 2.1, True),
        (1, 10**9, 9, False),
        (1, 10**9, 11, True),
    ],
)
def test_a_slow_replay_at_most_doubles_the_snapshots(node, snapshot_bytes, replay_s, is_early):
    settings = msgspec.structs.replace(GROWING, max_extra_bytes=1400).of_node(NodeId(node))
    usual = longest_log(SnapshotTaker(settings), entry_size=50, snapshot_bytes=snapshot_bytes)
    taker = SnapshotTaker(settings)
    taker.record_work(int(replay_s * 10**6))
    longest = longest_log(taker, entry_size=50, snapshot_bytes=snapshot_bytes)
    kept = settings.trailing_bytes
    assert longest - kept == pytest.approx((usual - kept) / (1 + is_early), abs=50)


def test_a_grown_bound_is_staggered_and_waits_for_followers():
    usual = longest_log(SnapshotTaker(GROWING))
    fifth = longest_log(SnapshotTaker(GROWING.of_node(NodeId(5))))
    assert fifth == pytest.approx(0.8 * usual, rel=0.01)
    waiting = SnapshotTaker(msgspec.structs.replace(GROWING, sending_unit_bytes=0))
    assert longest_log(waiting, is_catching_up=True) == usual + 7000


def test_scarce_memory_shortens_the_log_and_hurries_the_snapshot():
    pressure = MemoryPressure(lambda: 800, 1000)
    pressure.update(0, is_walking=False)
    taker = SnapshotTaker(GROWING, pressure)
    assert longest_log(taker) == 1000
    taker.begin(METADATA, iter([bytes(10)] * 20))
    assert len(taker.take_part(0).sections) > 1
    taker.written(0)
    assert taker.deadline() == 0


def test_useless_snapshot_is_not_due():
    """The log of a leader without a majority grows, but none of its new entries is applied."""
    taker = SnapshotTaker(SETTINGS)
    apply_bytes(taker, 100)
    assert not taker.is_due(1001, 0)
    apply_bytes(taker, 200)
    assert taker.is_due(1001, 0)


def test_members_count_in_size():
    """Otherwise a log of a few long configurations could stay above its bound.

    Found by a simulation with membership changes: with seven members and a bound of one
    byte, the last change of them stayed in the log for good.
    """
    taker = SnapshotTaker(msgspec.structs.replace(SETTINGS, max_raft_state=1))
    configuration = configuration_of(range(1, 101))
    taker.applied(Entry(1, 1, 0, EntryKind.CONFIGURATION, configuration=configuration))
    assert taker.is_due(len(msgspec.msgpack.encode(configuration)), 0)


def test_bound_is_higher_for_followers():
    """With the usual bound, each new snapshot would leave the follower behind again."""
    taker = SnapshotTaker(msgspec.structs.replace(SETTINGS, sending_factor=3, sending_unit_bytes=0))
    apply_bytes(taker, 3000)
    assert not taker.is_due(3000, 0, is_catching_up=True)
    assert taker.is_due(3000, 0)
    assert taker.is_due(3001, 0, is_catching_up=True)
    taker.want()
    assert taker.is_due(0, 0, is_catching_up=True), "whoever asks for one gets it"


def test_low_bound_leaves_a_follower_as_much_time_as_the_default():
    taker, default = SnapshotTaker(SETTINGS), SnapshotSettings().max_raft_state
    apply_bytes(taker, 2 * default)
    assert not taker.is_due(7 * default + SETTINGS.max_raft_state, 0, is_catching_up=True)
    assert taker.is_due(7 * default + SETTINGS.max_raft_state + 1, 0, is_catching_up=True)


def test_work_causes_no_snapshot_while_a_follower_catches_up():
    taker = SnapshotTaker(SETTINGS)
    taker.applied(Entry(1, 1, 0, EntryKind.DATA), SETTINGS.max_work_steps + 1)
    assert taker.may_be_due(0, snapshot_bytes=0)
    assert not taker.is_due(0, 0, is_catching_up=True)
    assert taker.is_due(0, 0)


def test_without_bound_only_on_request():
    taker = SnapshotTaker(SnapshotSettings(max_raft_state=NEVER))
    apply_bytes(taker, 1_000_000)
    assert not taker.is_due(1_000_000, 0)
    taker.want()
    assert taker.is_due(1_000_000, 0)
    taker.begin(METADATA, iter([b"state"]))
    assert not taker.is_due(1_000_000, 0)


def test_bytes_count_once():
    taker = SnapshotTaker(SETTINGS)
    apply_bytes(taker, 2000)
    taker.begin(METADATA, iter([b"state"]))
    take_all(taker)
    assert not taker.is_due(1001, 0), "the log is not yet shortened on the disk"


def late_taker():
    taker = SnapshotTaker(SETTINGS)
    taker.mark_late()
    taker.begin(METADATA, iter([bytes(10)] * 20))
    return taker


@pytest.mark.parametrize(("has_backlog", "sections"), [(False, 8), (True, 1)])
def test_late_snapshot_has_large_parts_unless_entries_wait(has_backlog, sections):
    taker = late_taker()
    assert len(taker.take_part(0, has_backlog=has_backlog).sections) == sections
    taker.written(0)
    assert taker.deadline() == SETTINGS.pause_us


@pytest.mark.parametrize(
    ("end", "sections"),
    [(take_all, 1), (SnapshotTaker.abandon, 1), (lambda taker: taker.failed(0), 8)],
    ids=["written", "received", "failed"],
)
def test_snapshots_are_late_until_one_is_durable(end, sections):
    taker = late_taker()
    end(taker)
    taker.begin(METADATA, iter([bytes(10)] * 20))
    assert len(taker.take_part(1000).sections) == sections


def test_small_state_is_one_part():
    taker = SnapshotTaker(SETTINGS)
    taker.begin(METADATA, iter([b"state"]))
    assert taker.take_part(0) == SnapshotPart(METADATA, (b"state",), is_first=True, is_last=True)
    assert taker.take_part(1000) is None


def test_large_state_comes_in_parts():
    taker = SnapshotTaker(SETTINGS)
    sections = [bytes([number]) * 4 for number in range(7)]
    taker.begin(METADATA, iter(sections))
    first = taker.take_part(0)
    assert first == SnapshotPart(METADATA, tuple(sections[:3]), is_first=True, is_last=False)
    assert taker.take_part(1000) is None, "it is not written yet"
    assert taker.deadline() is None
    taker.written(1000)
    assert taker.take_part(1049) is None, "a pause comes first"
    assert taker.deadline() == 1050
    rest = take_all(taker, 1050)
    assert rest == [
        SnapshotPart(METADATA, tuple(sections[3:6]), is_first=False, is_last=False),
        SnapshotPart(METADATA, tuple(sections[6:]), is_first=False, is_last=True),
    ]
    assert taker.deadline() is None


def test_progress_is_visible():
    taker = SnapshotTaker(SETTINGS)
    progress = [(taker.snapshot_under_way, taker.bytes_taken)]
    taker.begin(METADATA, iter([bytes(12), bytes(5)]))
    progress.append((taker.snapshot_under_way, taker.bytes_taken))
    for now in (0, 50):
        taker.take_part(now)
        progress.append((taker.snapshot_under_way, taker.bytes_taken))
        taker.written(now)
    progress.append((taker.snapshot_under_way, taker.bytes_taken))
    assert progress == [(None, 0), (METADATA, 0), (METADATA, 12), (METADATA, 17), (None, 0)]


def test_request_during_snapshot():
    taker = SnapshotTaker(SETTINGS)
    taker.begin(METADATA, iter([b"state"]))
    taker.want()
    assert not taker.is_due(0, 0)
    take_all(taker)
    assert taker.is_due(0, 0)
    taker.cancel_request()
    assert not taker.is_due(0, 0)


def test_failed_snapshot_is_repeated():
    taker = SnapshotTaker(SETTINGS)
    taker.begin(METADATA, iter([bytes(12), bytes(5)]))
    taker.take_part(0)
    taker.failed(100)
    assert taker.take_part(999) is None
    assert not taker.is_due(0, 999)
    assert taker.deadline() == 1000
    assert taker.is_due(0, 1000)
    taker.begin(METADATA, iter([bytes(12), bytes(5)]))
    part = taker.take_part(1000)
    assert part is not None
    assert part.is_first


def test_failure_is_visible():
    taker = SnapshotTaker(SETTINGS)
    for fails in (True, True, False):
        taker.begin(METADATA, iter([bytes(5)]))
        taker.take_part(10_000)
        taker.failed(0) if fails else taker.written(0)
        assert taker.has_failed is fails


def test_request_repeats_at_once():
    taker = SnapshotTaker(SETTINGS)
    taker.begin(METADATA, iter([bytes(12)]))
    taker.take_part(0)
    taker.failed(100)
    taker.want()
    assert not taker.is_due(0, 100), "a follower that needs one asks again and again"
    taker.want_at_once()
    assert not taker.has_failed
    assert taker.is_due(0, 100)


def test_request_keeps_pauses():
    taker = SnapshotTaker(SETTINGS)
    taker.begin(METADATA, iter([bytes(12), bytes(5)]))
    taker.take_part(0)
    taker.written(0)
    taker.want_at_once()
    assert taker.take_part(49) is None
    assert taker.deadline() == 50


def test_abandoned_snapshot():
    taker = SnapshotTaker(SETTINGS)
    taker.begin(METADATA, iter([bytes(12), bytes(5)]))
    taker.take_part(0)
    taker.abandon()
    assert taker.snapshot_under_way is None
    taker.want()
    assert not taker.is_due(0, 0), "the disk still has its part"
    taker.written(0)
    assert taker.take_part(1000) is None
    assert taker.is_due(0, 0)


@pytest.mark.parametrize(
    "settings",
    [
        {"max_raft_state": -2},
        {"part_bytes": 0},
        {"pause_us": -1},
        {"retry_us": -1},
        {"sending_factor": 0},
    ],
)
def test_invalid_settings(settings):
    with pytest.raises(ValueError, match="got"):
        SnapshotSettings(**settings)


def test_trailing_bytes():
    assert SnapshotSettings(max_raft_state=1000).trailing_bytes == 250
    assert SnapshotSettings(max_raft_state=NEVER).trailing_bytes == 0


def test_nodes_take_turns():
    settings = SnapshotSettings(max_raft_state=1000)
    bounds = [settings.of_node(NodeId(node)).max_raft_state for node in range(1, 7)]
    assert bounds == [1000, 950, 900, 850, 800, 1000]
    assert SnapshotSettings(max_raft_state=1).of_node(NodeId(3)).max_raft_state == 1
    never = SnapshotSettings(max_raft_state=NEVER)
    assert never.of_node(NodeId(3)) == never


def test_snapshot_ends_with_an_error():
    """It must not seem to be whole."""

    def sections():
        yield bytes(SETTINGS.part_bytes)
        raise LookupError

    taker = SnapshotTaker(SETTINGS)
    taker.begin(METADATA, sections())
    assert not taker.take_part(0).is_last
    taker.written(0)
    with pytest.raises(LookupError):
        taker.take_part(SETTINGS.pause_us)
    assert taker.take_part(SETTINGS.pause_us) is None
