"""The verdict of `quorate upgrade --check`, from the statuses of the nodes."""

import pytest
from msgspec.structs import replace
from tests.cli import fake_servers
from tests.node.memory_cluster import SECOND, Cluster

from quorate.admin.errors import CommandFailure
from quorate.admin.survey import NoStatus, Survey
from quorate.admin.upgrade import Release, judge
from quorate.protocol.status import FindingStatus, LinkStatus, SnapshotProgress
from quorate.wire.announcement import LEVELS, OLDEST_PEER_RELEASE, Levels

RELEASE = Release("9.0.0", Levels(1, 6), "compiled")
SNAPSHOT = SnapshotProgress(90, 0, 1000, to=3)


class SurveyedCluster:
    """The statuses of a healthy cluster under writes, which a test changes. Node 1 leads.

    The leader has entry 100 at the earlier survey and 150 at the later one, when its followers
    have 140.
    """

    def __init__(self, latest_levels=(1, 1, 1), *, level=1):
        self.members, self.statuses = {}, {}
        for node, latest in enumerate(latest_levels, start=1):
            address = f"127.0.0.1:700{node}"
            self.members[node] = fake_servers.member(
                node, address, match_index=140, latest_level=latest
            )
            self.statuses[node] = fake_servers.status(
                node, address, leader=1, last_applied=130, version="9.0.0", latest_level=latest
            )
            self.change(node, level=level)
        self.change(1, role="leader", last_index=150, durable_index=150, commit_index=140)
        self.change_member(1, match_index=None, silent_ms=None, is_in_touch=None)
        self.earlier_leader = replace(self.statuses[1], last_index=100, commit_index=90)

    def change(self, node, **changes):
        self.statuses[node] = replace(self.statuses[node], **changes)

    def change_member(self, node, **changes):
        self.members[node] = replace(self.members[node], **changes)

    def judge(self, node=None, release=RELEASE):
        members = tuple(self.members.values())
        statuses = [replace(status, members=members) for status in self.statuses.values()]
        down = {m.client_address: NoStatus("refused") for m in members if m.id not in self.statuses}
        return judge(Survey([self.earlier_leader], {}), Survey(statuses, down), release, node)


@pytest.mark.parametrize(
    ("latest_levels", "level", "step", "node"),
    [
        ((1, 1, 1), 1, "restart", 2),
        ((1, 6, 1), 1, "restart", 3),
        ((1, 6, 6), 1, "restart", 1),
        ((6, 6, 2), 2, "restart", 3),
        ((6, 6, 6), 1, "raise-level", None),
        ((6, 6, 6), 6, "done", None),
    ],
)
def test_steps_under_steady_writes(latest_levels, level, step, node):
    verdict = SurveyedCluster(latest_levels, level=level).judge()
    assert (verdict.is_safe, verdict.step, verdict.node) == (True, step, node)


DRAFT = Release("9.0.0", Levels(1, 7, draft=2), "compiled")


def with_drafts(offered, *, level, drafts=(2, 2, 2)):
    cluster = SurveyedCluster(offered, level=level)
    for node, draft in enumerate(drafts, start=1):
        cluster.change(node, draft_level=7 if draft else 0, draft=draft)
    return cluster


@pytest.mark.parametrize(
    ("offered", "drafts", "level", "step", "node"),
    [
        ((6, 6, 6), (2, 2, 0), 6, "restart", 3),
        ((6, 6, 6), (2, 1, 2), 6, "restart", 2),
        ((6, 6, 6), (2, 2, 2), 1, "raise-level", None),
        ((6, 6, 6), (2, 2, 2), 6, "done", None),
        ((7, 7, 7), (2, 2, 2), 7, "done", None),
    ],
)
def test_a_draft_is_no_step(offered, drafts, level, step, node):
    verdict = with_drafts(offered, level=level, drafts=drafts).judge(release=DRAFT)
    assert (verdict.is_safe, verdict.step, verdict.node) == (True, step, node)


def test_a_draft_is_earlier_than_the_release_of_its_level():
    release = Release("9.0.0", Levels(1, 7), "compiled")
    verdict = with_drafts((7, 6, 7), level=6, drafts=(0, 2, 0)).judge(release=release)
    assert (verdict.is_safe, verdict.step, verdict.node) == (True, "restart", 2)
    verdict = with_drafts((7, 7, 7), level=7).judge(release=release)
    assert (verdict.is_safe, verdict.step) == (False, "other-release")


@pytest.mark.parametrize("node", [None, 2])
@pytest.mark.parametrize(("draft", "rules"), [(1, "draft 1 of"), (0, "the released")])
def test_the_data_of_another_draft_cannot_be_opened(node, draft, rules):
    verdict = with_drafts((7, 7, 7), level=7, drafts=[draft] * 3).judge(node, DRAFT)
    assert (verdict.is_safe, verdict.step) == (False, "other-release")
    assert f"the data of a cluster with {rules} level 7" in verdict.obstacles[0]


def test_versions_of_one_level_are_compared_as_numbers():
    cluster = SurveyedCluster((6, 6, 6), level=6)
    for node, version in enumerate(["0.10.0", "0.10.0", "0.9.1"], start=1):
        cluster.change(node, version=version)
    verdict = cluster.judge(release=Release("0.10.0", RELEASE.levels, "compiled"))
    assert [member.release for member in verdict.members] == ["this", "this", "earlier"]
    assert (verdict.is_safe, verdict.node) == (True, 3)


@pytest.mark.parametrize(
    ("own", "at_leader", "state"),
    [
        ({}, {"match_index": 99}, "is catching up"),
        ({"last_applied": 89}, {}, "is catching up"),
        ({}, {"is_in_touch": False}, "is not in touch with the leader"),
        ({"leader": None}, {}, "is not in touch with the leader"),
        ({"term": 2}, {}, "is not in touch with the leader"),
        ({"snapshot_restoring": SNAPSHOT}, {}, "is loading a snapshot"),
        ({"snapshot_receiving": SNAPSHOT}, {}, "is loading a snapshot"),
        ({"data_id": "another"}, {}, "has lost its data"),
    ],
)
def test_only_the_voter_in_trouble_may_stop(own, at_leader, state):
    cluster = SurveyedCluster()
    cluster.change(3, **own)
    cluster.change_member(3, **at_leader)
    for other in (1, 2):
        (obstacle,) = cluster.judge(other).obstacles
        assert obstacle.startswith(f"node 3 {state}")
    assert cluster.judge(3).is_safe
    assert cluster.judge().members[2].state == state


def finding(name, **effects):
    """A finding of a later release: this program knows it only from the status."""
    usual = dict.fromkeys(("prevents_serving", "prevents_restart", "prevents_failover"), False)
    words = {"severity": "warning", "subject": "", "cause": "it is odd", "action": "look"}
    return FindingStatus(name=name, age_ms=0, **words, **usual | effects)


def test_a_node_that_might_not_start_again_is_not_stopped():
    cluster = SurveyedCluster()
    cluster.change(3, findings=(finding("odd-file", prevents_restart=True),))
    line = "warning: node 3: it is odd: look [odd-file]"
    assert cluster.judge(3).obstacles == [line]
    assert (cluster.judge(2).is_safe, cluster.judge(2).findings) == (True, [line])


def test_no_other_node_is_stopped_beside_an_unreliable_one():
    cluster, name = SurveyedCluster(), "odd-disk"
    cluster.change(3, findings=(finding(name, prevents_failover=True),))
    for other in (1, 2):
        (obstacle,) = cluster.judge(other).obstacles
        assert obstacle.endswith(f"[{name}]")
    verdict = cluster.judge()
    assert (verdict.is_safe, verdict.node, verdict.members[2].state) == (True, 3, f"reports {name}")


def test_the_voter_in_trouble_comes_first():
    cluster = SurveyedCluster()
    cluster.change_member(3, match_index=0)
    assert (cluster.judge().is_safe, cluster.judge().node) == (True, 3)


@pytest.mark.parametrize("voters", [3, 5])
def test_a_voter_that_has_not_come_back_stops_the_upgrade(voters):
    cluster = SurveyedCluster([1] * voters)
    del cluster.statuses[2]  # the leader has not noticed yet
    verdict = cluster.judge()
    assert not verdict.is_safe
    assert verdict.obstacles[0].startswith("node 2 does not answer (refused): start it")


@pytest.mark.parametrize(
    ("changes", "obstacle"),
    [
        ({"role": "follower"}, "no leader answers"),
        ({"term": 2}, "node 1 has only just become the leader"),
        ({"commit_index": 99}, "the leader has not committed its entry 100"),
        ({"configuration_is_committed": False}, "a change of members is under way"),
        ({"is_transferring": True}, "node 1 is handing its leadership over"),
        ({"snapshots_sending": (SNAPSHOT,)}, "the leader is sending a snapshot to node 3"),
    ],
)
@pytest.mark.parametrize("latest", [1, 6])
def test_a_busy_leader_allows_no_step(changes, obstacle, latest):
    cluster = SurveyedCluster([latest] * 3)
    cluster.change(1, **changes)
    for node in (None, 1, 2, 3):
        verdict = cluster.judge(node)
        assert not verdict.is_safe
        assert verdict.obstacles[0].startswith(obstacle)


def test_the_leader_stays_while_the_others_could_not_elect_one():
    cluster = SurveyedCluster()
    cluster.change(2, links=(LinkStatus(3, is_up=False, is_refused=False, trouble="no route"),))
    assert cluster.judge(1).obstacles == ["node 2 cannot reach node 3 for an election: no route"]
    assert cluster.judge(2).is_safe


def test_a_learner_is_needed_only_for_the_level():
    cluster = SurveyedCluster((6, 6, 6, 1))
    cluster.change_member(4, votes=False)
    assert cluster.judge().node == 4
    del cluster.statuses[4]
    cluster.change_member(4, is_in_touch=False)
    cluster.change(1, snapshots_sending=(replace(SNAPSHOT, to=4),))
    assert cluster.judge(2).is_safe
    assert cluster.judge().obstacles[0].startswith("node 4 does not answer")
    cluster.change_member(4, is_promoting=True)
    assert cluster.judge(2).obstacles == ["node 4 is becoming a voter: wait for that, or remove it"]


def test_the_level_waits_until_the_leader_has_heard_all():
    cluster = SurveyedCluster((6, 6, 6))
    cluster.change_member(2, latest_level=1)
    assert cluster.judge().obstacles == ["the leader has not heard yet which level node 2 knows"]


@pytest.mark.parametrize("voters", [1, 2, 3])
def test_small_clusters_are_told_about_the_pause(voters):
    verdict = SurveyedCluster([1] * voters).judge()
    assert verdict.is_safe
    assert any("the cluster pauses until" in note for note in verdict.notes) == (voters < 3)


@pytest.mark.parametrize("node", [None, 2])
@pytest.mark.parametrize("levels", [Levels(1, 2), Levels(4, 9)])
def test_a_release_that_cannot_open_the_data(node, levels):
    verdict = SurveyedCluster((3, 3, 3), level=3).judge(node, Release("9.0.0", levels, "compiled"))
    assert (verdict.is_safe, verdict.step) == (False, "other-release")
    assert "cannot open the data of a cluster of level 3" in verdict.obstacles[0]


@pytest.mark.parametrize("node", [None, 2, 3])
def test_a_node_that_is_too_old_stops_the_upgrade(node):
    cluster = SurveyedCluster()
    cluster.change(3, version=OLDEST_PEER_RELEASE)
    assert cluster.judge(node).is_safe
    cluster.change(3, version="0.7.0")
    verdict = cluster.judge(node)
    assert (verdict.step, verdict.members[2].state) == ("other-release", "is too old")
    (obstacle,) = verdict.obstacles
    assert obstacle.startswith("node 3 runs release 0.7.0, which is too old for release 9.0.0: ")


def test_no_step_back_is_advised_but_it_can_be_asked_for():
    cluster = SurveyedCluster((6, 7, 6), level=6)
    assert cluster.judge().obstacles[0].startswith("node 2 has a later release")
    assert cluster.judge(2).is_safe


def test_a_node_that_is_no_member():
    with pytest.raises(CommandFailure, match="there is no member 4: give --node one of 1, 2, 3"):
        SurveyedCluster().judge(4)


def test_no_node_answers():
    verdict = judge(Survey([], {}), Survey([], {}), RELEASE)
    assert (verdict.is_safe, verdict.step, verdict.members) == (False, None, [])


@pytest.mark.long
def test_a_leader_whose_disk_has_stalled_needs_both_followers():
    """Such a leader goes on committing with its followers, and the check let one of them stop."""
    nodes = Cluster()
    leader = nodes.run_until_led()
    nodes.run(SECOND)
    follower = nodes.followers[0]
    client = leader.connect()

    def write_and_survey():
        client.send("SET", "k", "v")
        nodes.run(SECOND)
        return Survey([server.node.status() for server in nodes.up], {})

    write_and_survey()
    leader.writes_are_stalled = True
    surveys = [write_and_survey() for _ in range(7)]
    assert client.take_replies() == [b"OK"] * 8
    verdict = judge(*surveys[:2], Release("1.2.3", LEVELS, "compiled"), follower.id)
    assert verdict.obstacles == [f"node {leader.id} is waiting for its disk"]
    (obstacle,) = judge(*surveys[-2:], Release("1.2.3", LEVELS, "compiled"), follower.id).obstacles
    assert obstacle.startswith(f"critical: node {leader.id}: its disk has not synced")

    nodes.crash(follower)
    write_and_survey()
    assert client.take_replies() == []


@pytest.mark.parametrize("old", ["compiled", "interpreted"])
@pytest.mark.parametrize("new", ["compiled", "interpreted"])
def test_only_the_loss_of_a_compiled_core_is_warned_of(old, new):
    cluster, release = SurveyedCluster(), RELEASE._replace(build=new)
    cluster.change(2, build=old)
    verdict = cluster.judge(release=release)
    assert (verdict.is_safe, verdict.node) == (True, 2)
    assert len(verdict.warnings) == ((old, new) == ("compiled", "interpreted"))
    assert cluster.judge(3, release).warnings == []
