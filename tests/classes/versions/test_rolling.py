"""A class changes node by node, on a cluster in memory."""

from dataclasses import dataclass
from typing import Annotated

import pytest
from tests.classes.versions.nodes import ClassCluster
from tests.classes.versions.releases import first_release, host_of, second_release, third_release
from tests.node.features.test_local_calls import Letters, result
from tests.node.memory_cluster import SECOND, Cluster

from quorate import Replicated, command, since
from quorate.classes.errors import VersionNotInForceError
from quorate.cluster.versions import REJOIN_WAIT_US
from quorate.embedded.services import class_service, machine_service
from quorate.raft.entry import EntryKind
from quorate.replica.state_machine import IncompatibleClassError

FIRST, SECOND_RELEASE, THIRD = first_release(), second_release(), third_release()


@pytest.fixture
def mixed():
    """Nodes 1 and 2 run the second release, and have replayed a command of the first."""
    cluster = ClassCluster(FIRST)
    cluster.call(1, "open", "a", 5)
    cluster.install(1, SECOND_RELEASE)
    cluster.install(2, SECOND_RELEASE)
    return cluster


def test_mixed_releases_give_equal_replies_and_digests(mixed):
    assert mixed.call(1, "open", "b", 7).balance == mixed.call(3, "open", "c", 7).balance == 7
    assert mixed.versions == [1, 1, 1]
    assert len(mixed.compare()) == 1
    assert [server.node.status().quarantine for server in mixed.up] == [None] * 3
    for call in (("close", "a"), ("open", "d", 1, 2)):
        with pytest.raises(VersionNotInForceError):
            mixed.call(1, *call)
    status = mixed[1].node.status()
    assert (status.machine.name, status.machine.latest_version) == ("Bank", 2)
    assert [member.latest_version for member in status.members] == [2, 2, 1]


def test_the_old_release_loads_a_snapshot_of_the_new_one(mixed):
    mixed.take_snapshots(1)
    mixed.install(1, FIRST)
    assert mixed.call(1, "names") == ["a"]
    assert len(mixed.compare()) == 1


def test_the_last_member_raises_the_version_and_what_is_new_begins_at_its_default(mixed):
    mixed.take_snapshots(1, 3)  # node 2 keeps what its replay has set
    mixed.call(1, "open", "b")
    mixed.install(3, SECOND_RELEASE)
    assert mixed.versions == [2, 2, 2]
    for node in (1, 2, 3):
        bank = mixed.instance(node)
        assert (bank.upgrades, bank.openings, bank.accounts["b"].opened) == ([2], 0, 0)
        assert all(tag.weight == 0 and tag in bank.tags for tag in bank.tags)
    assert mixed.call(3, "open", "c", 1, 2).opened > 0
    mixed.call(2, "close", "a")
    mixed.install(2, SECOND_RELEASE)  # replays the raise
    assert len(mixed.compare()) == 1


def with_spoil(base):
    class Bank(base, version=base.version):
        @command
        def spoil(self, is_odd: bool) -> None:  # noqa: FBT001 - `call` has no keywords
            self.accounts["a"].balance = {}.keys() if is_odd else 0

    return Bank


@pytest.mark.long
def test_a_value_that_cannot_be_stored_delays_the_raise():
    """New fields were not reset then, so they kept what each node's own replay had set."""
    cluster = ClassCluster(with_spoil(FIRST))
    cluster.call(1, "open", "a")
    cluster.take_snapshots(1)
    cluster.call(1, "spoil", True)
    for node in (1, 2, 3):
        cluster.install(node, with_spoil(SECOND_RELEASE))
    assert "cannot be stored" in cluster.findings(cluster.lead().id)["version-not-raised"].cause
    assert cluster.versions == [1, 1, 1]
    cluster.call(1, "spoil", False)
    cluster.run(SECOND)
    assert cluster.versions == [2, 2, 2]
    assert len(cluster.compare()) == 1


@pytest.mark.long
def test_such_a_value_delays_the_raise_also_if_its_command_was_under_way():
    cluster = ClassCluster(with_spoil(FIRST))
    cluster.call(1, "open", "a")
    cluster.take_snapshots(1)
    cluster.call(1, "spoil", True)
    for node in (1, 2, 3):
        cluster.install(node, with_spoil(SECOND_RELEASE))
    leader = cluster.lead()
    cluster.call(leader.id, "open", "b")
    cluster.run(2 * SECOND)  # the next change is checked at once
    first = leader.raft.last_index
    for is_odd in (False, True):
        cluster.begin(leader.id, "spoil", is_odd)
        cluster.step()
    cluster.run(SECOND // 5)
    assert leader.raft.entry_at(first + 3).kind is EntryKind.VERSION
    assert cluster.versions == [1, 1, 1]
    cluster.call(1, "spoil", False)
    cluster.run(2 * SECOND)
    assert cluster.versions == [2, 2, 2]
    assert len(cluster.compare()) == 1


def mending_release(version):
    """Version 2 removes a value that cannot be stored, and version 3 adds a field."""

    @dataclass
    class Note:
        text: str
        if version >= 3:
            weight: Annotated[int, since(3)] = 0

    class Board(Replicated, version=version):
        note: Note | None = None

        @command
        def spoil(self) -> None:
            self.note = Note({}.keys())

        def upgrade(self, _version):
            self.note = None

    return Board


@pytest.mark.long
def test_a_field_of_a_later_release_does_not_undo_a_raise_in_its_replay():
    cluster = ClassCluster(mending_release(1))
    cluster.call(1, "spoil")
    for node in (1, 2, 3):
        cluster.install(node, mending_release(2))
    assert cluster.versions == [2, 2, 2]
    cluster.install(1, mending_release(3))
    assert cluster.versions == [2, 2, 2]
    assert len(cluster.compare()) == 1


@pytest.mark.long
def test_an_upgrade_that_fails_on_all_members_is_skipped():
    class Bank(SECOND_RELEASE, version=2):
        def upgrade(self, _version):
            self.accounts.clear()
            raise MemoryError

    cluster = ClassCluster(FIRST)
    cluster.call(1, "open", "a")
    for node in (1, 2, 3, 1):
        cluster.install(node, Bank)
    assert cluster.versions == [2, 2, 2]
    assert cluster.call(1, "names") == ["a"]
    assert len(cluster.compare()) == 1


def test_a_member_that_is_down_delays_the_raise(mixed):
    mixed.install(1, FIRST)
    mixed.install(3, SECOND_RELEASE)
    mixed.crash(mixed[3])  # it may come back with the first release
    mixed.install(1, SECOND_RELEASE)
    assert mixed.versions == [1, 1]


def test_a_new_leader_does_not_count_on_a_member_that_has_not_answered_it(mixed):
    mixed.install(1, FIRST)
    mixed.install(3, SECOND_RELEASE)
    mixed.crash(mixed[3])
    mixed.install(1, SECOND_RELEASE)
    for node in (1, 2):  # only node 2 has had a hello of node 3
        mixed.lead().node.replica.transfer_leadership(node, mixed.now)
        mixed.run(SECOND)
        assert (mixed.lead().id, mixed.versions) == (node, [1, 1])


@pytest.mark.long
def test_a_removed_member_has_time_to_rejoin_before_the_raise(mixed):
    mixed.crash(mixed[3])
    leader = mixed.lead()
    without = leader.raft.configuration.without(3)
    assert leader.node.replica.change_configuration(without, mixed.now) is None
    mixed.run(SECOND)
    assert leader.node.replica.transfer_leadership(3 - leader.id, mixed.now)
    mixed.run(SECOND)
    assert mixed.versions == [1, 1]
    mixed.run(REJOIN_WAIT_US)
    assert mixed.versions == [2, 2]


@pytest.mark.parametrize("older", [1, 2, 3])
@pytest.mark.long
def test_a_new_cluster_begins_at_the_lowest_version(older):
    cluster = ClassCluster(SECOND_RELEASE, others={older: FIRST})
    assert cluster.call(older, "open", "a", 5).balance == 5
    assert cluster.versions == [1, 1, 1]
    cluster.install(older, SECOND_RELEASE)
    assert (cluster.versions, cluster.instance(older).upgrades) == ([2, 2, 2], [2])


def test_two_classes_of_one_version_are_not_raised_to(mixed):
    class Bank(SECOND_RELEASE):
        @command(since=2)
        def other(self) -> None: ...

    mixed.install(3, Bank)
    assert mixed.versions == [1, 1, 1]
    finding = mixed.findings(mixed.lead().id)["version-not-raised"]
    assert "version 2 differs between the members" in finding.cause


@pytest.mark.long
def test_a_skipped_version_is_upgraded_to_but_a_new_cluster_needs_no_upgrade():
    cluster = ClassCluster(FIRST)
    for node in (1, 2, 3):
        cluster.install(node, THIRD)
    assert (cluster.versions, cluster.instance(1).upgrades) == ([3, 3, 3], [2, 3])
    cluster = ClassCluster(THIRD)
    assert (cluster.versions, cluster.instance(1).upgrades) == ([3, 3, 3], [])


@pytest.mark.long
@pytest.mark.parametrize("snapshots", [(), (1,)])
def test_a_release_that_is_too_old_stops(snapshots):
    cluster = ClassCluster(SECOND_RELEASE)
    cluster.take_snapshots(*snapshots)
    with pytest.raises(IncompatibleClassError, match="raised Bank to version 2"):
        cluster.install(1, FIRST)


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_class_refuses_the_data_of_another_machine(has_snapshot):
    cluster = Cluster(1, service=machine_service(Letters))
    server = cluster.run_until_led()
    result(cluster, server, b"a")
    if has_snapshot:
        server.node.replica.request_snapshot()
        cluster.run(SECOND)
    cluster.service = class_service(host_of(FIRST))
    with pytest.raises(IncompatibleClassError, match="not to the class Bank"):  # noqa: PT012
        cluster.reboot(server)
        cluster.run(SECOND)


def test_another_machine_refuses_the_log_of_a_class():
    cluster = ClassCluster(FIRST)
    cluster.service = machine_service(Letters)
    cluster.reboot(cluster[1])
    with pytest.raises(IncompatibleClassError, match="open it with that application"):
        cluster.lead()
