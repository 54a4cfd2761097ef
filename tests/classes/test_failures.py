"""Errors that only some nodes may have, in the simulator.

`ZoneInfo("Europe")` raises an `OSError`. That stopped every node, and again at each start.
"""

# ruff: noqa: RUF012 - each instance gets a copy of a default

import contextlib
import os
import random

import msgspec
import pytest
from tests.support.soak import new_seeds

from quorate import Replicated, command, query
from quorate.classes.host import ClassHost
from quorate.embedded.services import class_service
from quorate.node.features.local_calls import CallEnding, LocalCall
from quorate.node.upkeep.preferred_leader import LeaderPreference
from quorate.raft.configuration import Member
from quorate.raft.messages import InstallSnapshot, StepReport
from quorate.replica.records import LevelChange
from quorate.replica.state_machine import ApplyError
from quorate.server.life.cycle import remember_shutdown
from quorate.simulator.cluster import SECOND_US, SimulatedCluster
from quorate.simulator.machines.server import Hardware
from quorate.simulator.machines.timing import DrawnSlices
from quorate.simulator.settings import HEALTHY, fork
from quorate.wire.announcement import LEVELS, Levels

ERRORS = [MemoryError, RecursionError, ImportError, SystemError, OSError]


class Notes(Replicated):
    items: list[str] = []

    @command
    def add(self, item: str) -> int:
        self.items.append(item)
        return len(self.items)

    @command
    def add_later(self, items: list[str]) -> None:
        for item in items:
            self.context.schedule(0.01, Notes.add, item)

    @query
    def read(self) -> list[str]:
        return self.items


class FailingCluster(SimulatedCluster):
    """On the nodes in `failing`, an item that begins with "bad" raises after it was added."""

    def __init__(self, size=3, *, error=MemoryError, levels=LEVELS, **options):
        super().__init__(size, handshakes=True, **options)
        self.failing, self.error = set(self.servers), error
        self.host = ClassHost(Notes, report=print)
        for server in self.in_use:
            self.install(server, levels)
        self.start()
        assert self.result(self.begin(self.leader, Notes.add, "first")) == 1
        self.wait_for_agreement()

    def install(self, server, levels=LEVELS):
        @contextlib.contextmanager
        def around(_instance, invocation):
            yield
            if server.id in self.failing and str(invocation).startswith("add('bad"):
                if self.error is OSError:
                    os.close(-1)
                raise self.error

        server.service = class_service(ClassHost(Notes, report=lambda _: None, around=around))
        server.levels = levels

    def begin(self, server, method, *args):
        prepared = self.host.prepare(method, args, {})
        call = (
            LocalCall(query=prepared) if method is Notes.read else LocalCall(command=prepared.data)
        )
        server.feed(lambda node: node.local.add(call))
        return call

    def result(self, call):
        self.run_until(lambda: call.ending, "the call ends", within_us=30 * SECOND_US)
        assert call.ending is CallEnding.ANSWERED
        return self.host.result_of(call.result)

    def agreed_items(self):
        items, *others = (self.result(self.begin(server, Notes.read)) for server in self.up)
        self.wait_for_agreement()
        assert all(each == items for each in others)
        return items

    def expect_stop(self, server):
        with pytest.raises(ApplyError) as raised:
            self.run(3 * SECOND_US)
        assert isinstance(raised.value.original, self.error)
        server.kill(power=False)

    def fail_without(self, absent):
        absent.kill(power=True)
        call = self.begin(self.leader, Notes.add, "bad")
        self.run(SECOND_US)
        assert call.ending is None
        assert all(server.node.status().machine.failed_at for server in self.up)


class ShortestSlices(DrawnSlices):
    def is_over(self, *, may_vary=False):
        return not may_vary


def with_shortest_slices(node):
    rng = random.Random(node)
    slices = ShortestSlices(rng)
    slices.duration_us = 10_000
    return Hardware(clock_start_us=SECOND_US, rng=fork(rng), slices=slices)


def restart(*servers):
    for server in servers:
        server.kill(power=True)
        server.start()


def is_in_failing_entry(server):
    state = server.node.state
    is_in_entry = state.is_entry_open and not server.node.replica.tasks.lacks_state
    return is_in_entry and b"bad" in server.raft.entry_at(state.last_applied + 1).data


@pytest.mark.parametrize("error", ERRORS)
@pytest.mark.long
def test_a_command_that_fails_on_all_nodes_is_skipped_and_its_batch_is_not(error):
    cluster = FailingCluster(error=error)
    cluster.leader.feed(lambda node: node.replica.request_snapshot())
    calls = [
        cluster.begin(cluster.followers[0], Notes.add, item) for item in ("a", "bad", "b", "bad")
    ]
    assert [cluster.result(call) for call in calls[::2]] == [2, 3]
    for call in calls[1::2]:
        with pytest.raises(error):
            cluster.result(call)
    assert cluster.agreed_items() == ["first", "a", "b"]
    cluster.failing.clear()
    restart(*cluster.up)
    assert cluster.agreed_items() == ["first", "a", "b"]


@pytest.mark.parametrize("error", ERRORS)
@pytest.mark.parametrize("leads", [False, True])
@pytest.mark.long
def test_a_node_that_fails_alone_stops_and_tries_again_at_its_start(error, leads):
    cluster = FailingCluster(error=error)
    failing = cluster.leader if leads else cluster.followers[0]
    cluster.failing = {failing.id}
    call = cluster.begin(cluster.followers[1], Notes.add, "bad")
    cluster.expect_stop(failing)
    assert cluster.result(call) == 2
    cluster.failing.clear()
    failing.start()
    assert cluster.agreed_items() == ["first", "bad"]


def test_a_timer_that_fails_is_dropped():
    cluster = FailingCluster()
    cluster.begin(cluster.leader, Notes.add_later, ["a", "bad", "b"])
    cluster.run(SECOND_US)
    assert cluster.agreed_items() == ["first", "a", "b"]


@pytest.mark.long
def test_a_report_holds_after_a_restart_at_which_the_command_would_succeed():
    cluster = FailingCluster()
    absent = cluster.followers[0]
    cluster.fail_without(absent)
    cluster.failing = {absent.id}
    restart(*cluster.up)
    cluster.wait_for_leader()
    absent.start()
    assert cluster.agreed_items() == ["first"]


@pytest.mark.long
def test_a_removal_ends_the_wait_and_a_node_that_joins_skips_too():
    raft = msgspec.structs.replace(HEALTHY.node.raft, max_append_bytes=1, max_unapplied_bytes=1)
    node = msgspec.structs.replace(HEALTHY.node, raft=raft)
    cluster = FailingCluster(settings=msgspec.structs.replace(HEALTHY, node=node))
    leader, absent = cluster.leader, cluster.followers[0]
    cluster.fail_without(absent)
    leader.feed(lambda node: node.members.remove(absent.id, leader.clock.now, force=False))
    assert cluster.agreed_items() == ["first"]
    new = cluster.add(4)
    cluster.install(new)
    cluster.in_use.append(new)
    new.start()
    member = Member(new.id, "server:104", "server:4", new.disk.data_id)
    leader.feed(lambda node: node.members.add(member, leader.clock.now, promote=True))
    assert cluster.agreed_items() == ["first"]


def test_an_acknowledged_command_that_fails_in_a_replay_is_not_skipped():
    cluster = FailingCluster(1, error=ImportError)
    cluster.failing.clear()
    assert cluster.result(cluster.begin(cluster[1], Notes.add, "bad")) == 2
    cluster.failing = {1}
    restart(cluster[1])
    cluster.expect_stop(cluster[1])
    cluster.failing.clear()
    cluster[1].start()
    assert cluster.agreed_items() == ["first", "bad"]


def test_a_report_that_arrives_after_its_ruling_has_left_the_log_stops_no_node():
    cluster = FailingCluster()
    with pytest.raises(MemoryError):
        cluster.result(cluster.begin(cluster.leader, Notes.add, "bad"))
    cluster.wait_for_agreement()
    for server in cluster.up:
        server.feed(lambda node: node.replica.request_snapshot())
    cluster.run(SECOND_US // 5)
    sender, failure = cluster.followers[0], cluster.leader.node.replica.guard.failure
    report = StepReport(0, 0, failure.entry, failure.position, True, sender.disk.data_id)
    cluster.leader.received(sender.id, report)
    cluster.run(SECOND_US // 5)
    assert cluster.agreed_items() == ["first"]


def test_a_member_that_restarts_before_it_has_tried_the_command_stops_and_can_be_removed():
    """It cannot know whether it had executed the command."""
    cluster = FailingCluster()
    leader, other = cluster.leader, cluster.followers[0]
    index, call = leader.raft.last_index + 1, cluster.begin(leader, Notes.add, "bad")
    while other.raft.durable_index < index:
        cluster.scheduler.step()
    restart(other)
    cluster.expect_stop(other)
    leader.feed(lambda node: node.members.remove(other.id, leader.clock.now, force=False))
    with pytest.raises(MemoryError):
        cluster.result(call)
    assert cluster.agreed_items() == ["first"]


def test_a_member_that_was_shut_down_before_it_had_tried_the_command_reports_it():
    cluster = FailingCluster()
    leader, other = cluster.leader, cluster.followers[0]
    index, call = leader.raft.last_index + 1, cluster.begin(leader, Notes.add, "bad")
    while other.raft.durable_index < index:
        cluster.scheduler.step()
    for _ in range(2):
        remember_shutdown(other.node, other.driver.store.disk)
        restart(other)
    with pytest.raises(MemoryError):
        cluster.result(call)
    assert cluster.agreed_items() == ["first"]


def test_a_member_that_was_shut_down_within_the_entry_stops():
    """A shutdown records whole entries, so the member may have executed the command."""
    cluster = FailingCluster(draw_hardware=with_shortest_slices)
    leader, other = cluster.leader, cluster.followers[0]
    for item in ("a", "b", "bad"):
        cluster.begin(leader, Notes.add, item)
    while not is_in_failing_entry(other):
        cluster.scheduler.step()
    assert other.node.replica.guard.failure is None
    remember_shutdown(other.node, other.driver.store.disk)
    restart(other)
    cluster.expect_stop(other)


def test_a_shutdown_says_nothing_about_what_other_runs_have_executed():
    cluster = FailingCluster(1)
    cluster.failing.clear()
    server = cluster[1]
    cluster.begin(server, Notes.add, "bad")
    while server.has_applied_all:
        cluster.scheduler.step()
    remember_shutdown(server.node, server.driver.store.disk)
    restart(server)
    cluster.result(cluster.begin(server, Notes.add, "bad"))
    cluster.failing = {1}
    restart(server)
    remember_shutdown(server.node, server.driver.store.disk)  # before its replay
    restart(server)
    cluster.expect_stop(server)


def test_a_node_acknowledges_no_command_that_a_crash_would_make_it_forget():
    """It reported the command as new after the crash, so an acknowledged write was skipped."""
    cluster = FailingCluster()
    server = cluster.leader
    server.disk.stall(SECOND_US // 5)
    call = cluster.begin(server, Notes.add, "a")
    cluster.run_until(lambda: call.ending, "the call ends")
    assert server.raft.durable_index >= server.node.state.last_applied


@pytest.mark.long
def test_a_timer_that_fails_in_the_entry_that_sets_level_8_is_dropped():
    """The rebuilt states had level 7 and ignored all reports, so calls waited for ever."""
    cluster = FailingCluster(levels=Levels(1, 7))
    for server in cluster.up:
        server.levels = LEVELS
    restart(*cluster.up)
    server = cluster.wait_for_leader()
    cluster.result(cluster.begin(server, Notes.add_later, ["bad"]))
    server.clock.jump(SECOND_US // 50)
    change = LevelChange(8, server.clock.unix_ms)
    server.feed(lambda node: node.replica.set_level(change, server.clock.now))
    cluster.run(SECOND_US // 2)
    assert cluster.agreed_items() == ["first"]


def test_level_7_has_no_rulings():
    cluster = FailingCluster(1, levels=Levels(1, 7))
    cluster.begin(cluster[1], Notes.add, "bad")
    cluster.expect_stop(cluster[1])


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, 1, *new_seeds(78)])
def test_calls_take_effect_once_under_pauses_restarts_and_snapshots(seed):
    rng, replace = random.Random(seed), msgspec.structs.replace
    snapshots = replace(HEALTHY.node.snapshots, max_raft_state=rng.choice([500, 5_000]))

    def draw_hardware(_node):
        slices = DrawnSlices(fork(rng)) if seed % 2 else None
        return Hardware(clock_start_us=SECOND_US, rng=fork(rng), slices=slices)

    settings = replace(HEALTHY, node=replace(HEALTHY.node, snapshots=snapshots))
    cluster = FailingCluster(rng=fork(rng), settings=settings, draw_hardware=draw_hardware)
    calls = {}
    for number in range(60):
        server, item = rng.choice(cluster.up), f"{rng.choice(['good', 'good', 'bad'])} {number}"
        calls[item] = cluster.begin(server, Notes.add, item)
        cluster.run(rng.choice([0, 1_000, 10_000, 200_000]))
        if rng.random() < 0.1:
            server.pause(rng.randrange(SECOND_US))
        elif rng.random() < 0.2 and server.node.status().machine.failed_at:
            restart(server)
        elif rng.random() < 0.1 and not is_in_failing_entry(server):  # or else it would stop
            remember_shutdown(server.node, server.driver.store.disk)
            restart(server)
    for server in cluster.up:
        cluster.result(cluster.begin(server, Notes.add, f"last {server.id}"))
    items = cluster.agreed_items()
    assert len(set(items)) == len(items)
    for item, call in calls.items():
        if item.startswith("bad"):
            assert item not in items
        elif call.ending:
            assert items[cluster.result(call) - 1] == item


@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.long
def test_a_rebuilt_state_keeps_the_preferred_leader(has_snapshot):
    cluster = FailingCluster()
    leader = cluster.leader
    data = msgspec.msgpack.encode(LeaderPreference({leader.id: 0}))
    leader.feed(lambda node: node.replica.set_preference(data, leader.clock.now))
    cluster.result(cluster.begin(leader, Notes.add, "a"))
    if has_snapshot:
        leader.feed(lambda node: node.replica.request_snapshot())
        cluster.run_until(lambda: leader.node.raft.snapshot.index, "it has a snapshot")
    with pytest.raises(MemoryError):
        cluster.result(cluster.begin(leader, Notes.add, "bad"))
    assert cluster.agreed_items() == ["first", "a"]
    assert all(server.node.status().preference.nodes == (leader.id,) for server in cluster.up)


@pytest.mark.long
@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize("covers_the_failure", [False, True])
def test_a_rebuild_continues_from_an_overtaken_snapshot(has_snapshot, covers_the_failure):
    """1. A follower stores the leader's snapshot. 2. It applies the snapshot's entries meanwhile,
    and a command fails. 3. The snapshot replaces the log from which the state is being rebuilt.
    """
    cluster = FailingCluster(draw_hardware=with_shortest_slices)
    leader, other = cluster.leader, cluster.followers[0]
    replica = other.node.replica
    if has_snapshot:
        other.feed(lambda node: node.replica.request_snapshot())
        cluster.run_until(lambda: other.raft.snapshot.index, "the follower has a snapshot")
    replica.tasks.are_held = True
    items = ["a", "b", "c"]
    if covers_the_failure:
        cluster.failing, items = {other.id}, [*items, "bad"]
    for item in items:
        cluster.result(cluster.begin(leader, Notes.add, item))
    leader.feed(lambda node: node.replica.request_snapshot())
    cluster.run_until(lambda: leader.raft.snapshot.index, "the leader has a snapshot")
    newer, size = leader.raft.snapshot, leader.raft.snapshot_size
    data = leader.driver.store.snapshots.read(newer.index, 0, size)
    if not covers_the_failure:
        cluster.begin(leader, Notes.add, "bad")
        cluster.run(SECOND_US // 5)
    other.disk.stall(SECOND_US // 10)  # ends during the rebuild
    cluster.network.cut([(other.id, leader.id)])  # so that no ruling comes before the snapshot
    other.received(leader.id, InstallSnapshot(0, newer.term, newer, size, 0, data))
    replica.tasks.are_held = False
    while not replica.tasks.lacks_state:
        cluster.scheduler.step()
    assert other.raft.snapshot != newer
    while other.raft.snapshot != newer:
        cluster.scheduler.step()
    assert replica.tasks.lacks_state
    cluster.network.heal()
    assert cluster.agreed_items() == ["first", *items]
