"""The core is safe in every state within the scenarios' bounds, and planted bugs are not.

The exploration copies servers with `pickle`, which needs the interpreted core.
"""

import pytest
from tests.planted_bugs.plants import membership_plants, raft_plants, snapshot_plants
from tests.raft.exploration.scenarios import DEEP, QUICK
from tests.raft.exploration.search import Exploration, ViolationError

from quorate.raft.core import Raft
from quorate.raft.leader.leader import Leader
from quorate.raft.offers import Offers

pytestmark = [pytest.mark.interpreted, pytest.mark.long]


@pytest.mark.parametrize(
    "scenario",
    [pytest.param(each, id=name) for name, each in QUICK.items()]
    + [
        pytest.param(each, id=f"deep {name}", marks=pytest.mark.soak) for name, each in DEEP.items()
    ],
)
def test_every_state_is_safe(scenario):
    exploration = Exploration(scenario)
    exploration.run()
    print(f"{exploration.states:,} states")
    assert exploration.is_exhausted
    assert exploration.commits == scenario.commits


def overtaken_snapshot_ignored(patches):
    """A real bug: Raft kept naming a snapshot that a received one had replaced on the disk."""
    install = Raft._install_snapshot  # noqa: SLF001 - a planted bug

    def unless_overtaken(self, snapshot, size):
        if snapshot.index > self._delivery.index:
            install(self, snapshot, size)

    patches.setattr(Raft, "_install_snapshot", unless_overtaken)


def read_index_ignores_offers(patches):
    patches.setattr(Leader, "read_index", lambda _self, commit_index: commit_index)


def offer_used_before_sync(patches):
    def unsynced(self, commit_index):
        is_offered = self._log.term_at(self._index) == self._term
        return max(commit_index, self._index) if is_offered else commit_index

    patches.setattr(Offers, "advanced_commit_index", unsynced)


def offer_used_in_later_term(patches):
    def in_any_term(self, commit_index):
        return max(commit_index, min(self._index, self._persistence.durable_index))

    patches.setattr(Offers, "advanced_commit_index", in_any_term)


NOT_KEPT, NOT_STORED = "acknowledged entries are kept", "a majority has stored"
UNDONE, STALE, MEMBERS = "no election can undo", "no read is stale", "latest configuration"
FOUND = [
    (raft_plants.vote_not_persisted, "elections", "Election Safety"),
    (raft_plants.term_not_persisted, "figure 8", "term is durable"),
    (raft_plants.follower_answers_before_sync, "replication", NOT_KEPT),
    (raft_plants.leader_counts_itself_before_sync, "replication", NOT_STORED),
    (raft_plants.old_write_covers_new_entries, "failover", NOT_KEPT),
    (raft_plants.truncation_keeps_durable_index, "failover", NOT_KEPT),
    (raft_plants.old_terms_committed_by_counting, "figure 8", UNDONE),
    (raft_plants.half_is_a_majority, "removal", NOT_STORED),
    (raft_plants.vote_for_shorter_log, "removal", "Leader Completeness"),
    (raft_plants.commit_index_beyond_new_entries, "figure 8", "State Machine Safety"),
    (raft_plants.conflict_answered_with_success, "figure 8", "term is durable"),
    (raft_plants.late_request_truncates_log, "replication", NOT_KEPT),
    (raft_plants.reads_without_majority, "reads", STALE),
    (raft_plants.read_confirmed_by_old_answer, "reads", STALE),
    (raft_plants.reads_before_first_commit, "reads", STALE),
    (read_index_ignores_offers, "offers", STALE),
    (offer_used_before_sync, "offers", NOT_STORED),
    (offer_used_in_later_term, "late offer", NOT_STORED),
    (snapshot_plants.snapshot_has_current_term, "snapshot offer", "AssertionError"),
    (snapshot_plants.snapshot_has_commit_index, "snapshot offer", "of what was applied"),
    (snapshot_plants.log_starts_with_wrong_term, "snapshot offer", "no gaps"),
    (snapshot_plants.one_entry_too_many_dropped, "elections", "IndexError"),
    (snapshot_plants.snapshot_acknowledged_too_early, "snapshot transfer", NOT_KEPT),
    (snapshot_plants.log_start_not_recorded, "snapshot transfer", "no gaps"),
    (snapshot_plants.older_snapshot_installed, "snapshot offer", "never goes back"),
    (snapshot_plants.pieces_of_snapshots_mixed, "snapshot transfer", "DecodeError"),
    (overtaken_snapshot_ignored, "snapshot offer", "the disk's newest"),
    (membership_plants.change_committed_by_old_majority, "removal", NOT_STORED),
    (membership_plants.two_changes_at_once, "removal", UNDONE),
    (membership_plants.learners_count_in_quorum, "addition", NOT_STORED),
    (membership_plants.snapshot_lacks_members, "removal", MEMBERS),
    (membership_plants.removed_leader_counts_itself, "removal", NOT_STORED),
    (membership_plants.truncation_keeps_configuration, "removal", MEMBERS),
]


@pytest.mark.parametrize(
    ("plant", "name", "error"), [pytest.param(*each, id=each[0].__name__) for each in FOUND]
)
def test_planted_bug_is_found(plant, name, error, monkeypatch):
    plant(monkeypatch)
    with pytest.raises(ViolationError, match=error) as raised:
        Exploration(QUICK[name]).run()
    print(raised.value)


def test_trace_is_a_shortest_one(monkeypatch):
    raft_plants.leader_counts_itself_before_sync(monkeypatch)
    with pytest.raises(ViolationError) as raised:
        Exploration(QUICK["replication"]).run()
    steps = [(step.node, step.action) for step in raised.value.trace]
    assert steps == [(1, "propose"), (2, "receive"), (2, "fsync"), (1, "receive")]


def test_core_that_commits_too_little_is_noticed(monkeypatch):
    raft_plants.all_servers_needed(monkeypatch)
    exploration = Exploration(QUICK["elections"])
    exploration.run()
    assert exploration.commits < QUICK["elections"].commits
