"""An upgraded cluster raises its level by itself, but not while a node may still go back."""

import pytest
from msgspec.structs import replace
from tests.simulated_clusters.cluster import SECOND, settings

from quorate.admin import automatic_raise
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.settings import draw_options
from quorate.simulator.violations import InvariantError
from quorate.storage.identity import Identity, has_identity
from quorate.verification.swarm import grace_periods
from quorate.verification.swarm.grace_periods import GracePeriods
from quorate.verification.swarm.world import World
from quorate.wire.announcement import LEVELS_WITHOUT_DRAFT, Levels

pytestmark = pytest.mark.long

OLD, LATEST = 10, LEVELS_WITHOUT_DRAFT.highest
PERIOD = 5 * SECOND


class Upgraded(SimulatedCluster):
    """A cluster with data, whose nodes have just been restarted with a later release."""

    def __init__(self, size=3, levels=LEVELS_WITHOUT_DRAFT):
        base = settings()
        node = replace(base.node, grace_period_us=PERIOD, levels=Levels(1, OLD))
        super().__init__(size, settings=replace(base, node=node), handshakes=True)
        self.start()
        self.call(self.leader, "SET", "k", "v")
        self.periods = GracePeriods(self)
        for server in self.in_use:
            self.install(server, levels)

    def install(self, server, levels):
        server.kill(power=False)
        server.levels = levels
        self.periods.note_start(server)
        server.start()

    def levels_after(self, duration_us):
        self.run(int(duration_us))
        return {server.node.state.level for server in self.up}


@pytest.mark.parametrize("size", [1, 3])
def test_the_level_is_raised_when_the_grace_period_is_over(size):
    cluster = Upgraded(size)
    assert cluster.levels_after(PERIOD) == {OLD}
    assert cluster.levels_after(SECOND) == {LATEST}
    assert cluster.leader.happened["automatic raises of the level"] == 1
    assert cluster.call(cluster.leader, "GET", "k") == b"v"


def test_a_restart_continues_the_count():
    cluster = Upgraded()
    cluster.run(PERIOD - SECOND)
    for server in cluster.in_use:
        server.kill(power=True)
        server.start()
    assert cluster.levels_after(3 * SECOND) == {LATEST}


def test_a_downgrade_of_one_member_restarts_the_count():
    cluster = Upgraded()
    cluster.run(PERIOD - SECOND)
    follower = cluster.followers[0]
    cluster.install(follower, Levels(1, OLD))
    cluster.install(follower, LEVELS_WITHOUT_DRAFT)
    assert cluster.levels_after(PERIOD) == {OLD}
    assert cluster.levels_after(SECOND) == {LATEST}


def test_jumps_of_the_clocks_do_not_shorten_the_period(monkeypatch):
    monkeypatch.setattr(automatic_raise, "MAX_STEP_US", SECOND // 5)
    cluster = Upgraded(size=1)
    cluster.run(SECOND)
    cluster.leader.clock.unix_error_ms = 30 * 86_400_000
    cluster.leader.jump_ahead(2 * PERIOD)
    assert cluster.levels_after(PERIOD - 2 * SECOND) == {OLD}
    assert cluster.levels_after(2 * SECOND) == {LATEST}


def test_a_member_that_is_down_holds_the_level_although_its_period_is_over():
    cluster = Upgraded()
    cluster.run(2 * SECOND)
    late, early = cluster.followers
    cluster.install(late, Levels(1, OLD))
    cluster.install(late, LEVELS_WITHOUT_DRAFT)
    cluster.run(PERIOD - SECOND)
    early.kill(power=False)
    assert cluster.levels_after(PERIOD) == {OLD}
    early.start()
    assert cluster.levels_after(2 * SECOND) == {LATEST}


def test_a_finding_that_only_a_follower_knows_holds_the_level():
    cluster = Upgraded()
    cluster.run(2 * SECOND)
    follower = cluster.followers[0]
    follower.feed(lambda node: node.quarantine("its data differs", follower.clock.now))
    assert cluster.levels_after(2 * PERIOD) == {OLD}


def test_a_draft_is_not_adopted(monkeypatch):
    draft = Levels(1, LATEST, draft=1)
    monkeypatch.setattr(grace_periods, "LEVELS_WITHOUT_DRAFT", draft)
    assert Upgraded(levels=draft).levels_after(3 * PERIOD) == {LATEST - 1}


def test_the_count_is_not_saved_in_a_directory_that_was_emptied():
    cluster = Upgraded(size=1)
    cluster.run(SECOND)
    files = cluster.leader.disk.files
    files.remove("identity.json")
    cluster.run(SECOND)
    assert not has_identity(files)


@pytest.mark.parametrize("is_full", [False, True])
def test_only_a_full_disk_lets_the_node_go_on_without_saving_the_count(is_full):
    cluster = Upgraded(size=1)
    cluster.run(SECOND)
    cluster[1].disk.files.fail_next_sync(is_full=is_full)
    cluster.run(SECOND)
    assert cluster[1].disk.files.failed_syncs == 1
    assert cluster[1].is_up == is_full


SWARM_RUNS = [
    draw_options(seed, seconds=3, tempo=12, foundings=0, upgrade=True, automatic_raise=True)
    for seed in range(1, 30)
]


def test_the_simulator_finds_a_count_that_survives_a_downgrade(monkeypatch):
    def with_next_boot(identity, _release):
        return replace(identity, boot=identity.boot + 1)

    monkeypatch.setattr(Identity, "with_next_boot", with_next_boot)
    cluster = Upgraded()
    cluster.run(PERIOD - SECOND)
    cluster.install(cluster[1], Levels(1, OLD))
    cluster.install(cluster[1], LEVELS_WITHOUT_DRAFT)
    with pytest.raises(InvariantError, match=r"in the grace period of nodes \[1\]"):
        cluster.run(PERIOD)


def test_a_run_with_faults_and_downgrades_raises_the_level():
    reports = (World(options).run().happened for options in SWARM_RUNS)
    happened = next(each for each in reports if each.get("downgrades"))
    assert happened["automatic raises of the level"]
