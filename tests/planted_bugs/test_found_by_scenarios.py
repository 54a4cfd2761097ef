"""Each scenario fails if the bug that it is about is planted.

A row of `BUGS` names a plant, the error that it causes, and a scripted scenario. The scenario must
also be a test of its own, which shows that it passes without the bug.
"""

import re
import tempfile
from functools import partial
from pathlib import Path

import pytest
from tests.client.locks import test_keeper
from tests.incidents import (
    test_clocks,
    test_elections,
    test_failover,
    test_full_disk,
    test_reads,
    test_replies,
    test_snapshot_load,
    test_stalled_disk,
    test_torn_vote,
)
from tests.kv.data import test_packed_deadlines
from tests.node.features.pubsub import test_resuming
from tests.node.upkeep import test_far_behind
from tests.planted_bugs.catalogue import describe_failure
from tests.planted_bugs.plants import (
    collection_plants,
    coordination_plants,
    membership_plants,
    offer_plants,
    proxy_plants,
    queue_plants,
    raft_plants,
    replica_plants,
    snapshot_plants,
    storage_plants,
)
from tests.planted_bugs.plants import scenario_plants as plants
from tests.proxy import test_libraries, test_recovery, test_undelivered
from tests.raft import test_membership, test_offers, test_paper, test_persistence
from tests.replica import test_replica, test_sessions
from tests.simulated_clusters import test_snapshot_cycle
from tests.simulator import test_operator
from tests.storage import test_wal
from tests.storage.snapshots import test_crash

from quorate.raft.settings import Settings
from quorate.replica.settings import SnapshotSettings

pytestmark = [pytest.mark.interpreted, pytest.mark.long]

FIGURE_2 = Settings(pre_vote=False, check_quorum=False)
"""Raft as in Figure 2 of the paper, which has the problems of the first scenarios."""


@pytest.mark.parametrize(
    ("scenario", "raft"),
    [
        (test_elections.rejoin, FIGURE_2),
        (test_elections.cut_one_link, FIGURE_2),
        (test_elections.cut_off_in_part, FIGURE_2),
        (test_elections.connect_only_one, Settings(check_quorum=False)),
    ],
)
def test_plain_raft_fails_in_elections(scenario, raft):
    with pytest.raises(AssertionError):
        scenario(raft)


def forward_many_writes():
    """On several seeds, because crossed replies may be equal."""
    for seed in range(3):
        test_replies.forward_many_writes(seed)


def overwrite_a_proposal():
    leader = test_replica.Server()
    leader.lead()
    test_replica.test_other_entry_at_the_index(leader)


def answer_a_renewal_late():
    server = test_keeper.Server()
    ann, bob = test_keeper.Client(server, b"ann"), test_keeper.Client(server, b"bob")
    holder = ann.acquire()
    ann.take_events()
    test_keeper.test_lease_counts_from_the_sending_and_ends_before_the_clusters(
        server, ann, bob, holder
    )


def crash_a_store_everywhere():
    """On several histories, because the disk chooses what a power loss keeps."""
    for seed in range(10):
        test_crash.test_power_loss_at_any_operation(seed)
        test_crash.test_repeated_crashes(seed)


power_fails = test_snapshot_cycle.test_power_fails_on_a_deposed_leader
restore_deadlines = partial(test_packed_deadlines.test_packing_changes_no_reply, 700)
lower_term = partial(test_elections.test_node_of_lower_term_catches_up, 1)
stalled = test_stalled_disk.test_stalled_disk_deposes_no_leader
isolated = partial(test_stalled_disk.test_isolated_stalled_leader_serves_nothing, is_paused=False)
paused = partial(test_reads.test_paused_leader_serves_no_stale_read, clock_goes_on=False)
hears_nothing, dies, is_cut_off = (
    partial(test_replies.test_not_executed_never_takes_effect, fault)
    for fault in test_replies.FAULTS
)
failover = test_failover.test_new_leader_has_all_data
crash = partial(test_failover.test_crash_applies_each_entry_once, SnapshotSettings())
crash_with_snapshots = partial(crash.func, test_failover.EVERY_ENTRY)
receiving = test_snapshot_load.test_node_dies_receiving_a_snapshot
reading = test_snapshot_load.test_node_dies_reading_a_snapshot
full_disk = partial(test_full_disk.test_node_recovers_from_full_disk, victim_leads=True)
torn_vote = partial(test_torn_vote.test_torn_vote_is_no_vote, 0)
clock_jump = partial(test_clocks.jump, is_leader=True)

DIFFERENT_LOGS = "have applied the same log"
NOT_EXECUTED = "it was reported as not executed, but took effect"
FORGOTTEN = "found term .* on its disk, where"
DAMAGED = "is damaged at|Possible|DurableState"


def in_a_directory(scenario):
    with tempfile.TemporaryDirectory() as directory:
        scenario(Path(directory))


BUGS = [
    (
        proxy_plants.put_back_is_resent_under_a_new_number,
        "put back twice",
        partial(in_a_directory, test_recovery.test_put_back_in_doubt_is_not_repeated),
    ),
    (
        proxy_plants.living_proxy_is_recovered,
        "a delivered job was put back",
        partial(in_a_directory, test_recovery.test_take_of_a_living_proxy_is_not_recovered),
    ),
    (
        proxy_plants.each_reply_restarts_the_timeout_of_go_redis,
        r"== \(300, True\)",
        partial(
            test_libraries.test_go_redis_gets_all_replies_within_one_timeout,
            "CLIENT SETINFO LIB-NAME go-redis(,go1.24.0)",
        ),
    ),
    (
        proxy_plants.undelivered_entries_are_forgotten,
        "1-0",
        partial(
            test_undelivered.test_missed_entries_are_delivered_in_order_when_their_consumer_asks_again,
            "",
            2,
        ),
    ),
    (plants.old_pre_votes_ignored, "there is a leader", lower_term),
    (plants.leader_waits_for_its_disk, "UNKNOWN", stalled),
    (plants.stalled_leader_ignores_timers, "still believes that it leads", isolated),
    (raft_plants.read_confirmed_by_old_answer, "a stale read", paused),
    (plants.answers_matched_by_order, "crossed", forward_many_writes),
    (plants.interrupted_write_not_executed, NOT_EXECUTED, hears_nothing),
    (plants.interrupted_write_not_executed, NOT_EXECUTED, dies),
    (plants.interrupted_write_not_executed, NOT_EXECUTED, is_cut_off),
    (
        replica_plants.timed_out_write_not_executed,
        NOT_EXECUTED,
        hears_nothing,
    ),
    (plants.new_leader_starts_empty, "None", failover),
    (replica_plants.entries_applied_again, "different states", crash),
    (plants.snapshot_index_too_low, DIFFERENT_LOGS, crash_with_snapshots),
    (snapshot_plants.snapshot_has_commit_index, DIFFERENT_LOGS, crash_with_snapshots),
    (plants.leader_waits_for_lost_piece, f"piece 1 does not arrive|{DIFFERENT_LOGS}", receiving),
    (plants.leader_never_repeats_pieces, DIFFERENT_LOGS, receiving),
    (snapshot_plants.snapshot_not_synced, FORGOTTEN, receiving),
    (plants.partial_state_installed, "different states", reading),
    (plants.missing_space_ignored, "is_up", full_disk),
    (plants.term_and_vote_in_two_records, FORGOTTEN, torn_vote),
    (raft_plants.vote_not_persisted, "a torn vote", torn_vote),
    (plants.clock_jump_counts_as_time, "its session has expired", clock_jump),
    (
        raft_plants.old_write_covers_new_entries,
        "durable_index",
        test_persistence.test_write_confirms_only_current_entries,
    ),
    (
        raft_plants.late_request_truncates_log,
        "Right contains",
        test_paper.test_append_3_no_conflict,
    ),
    (raft_plants.reads_without_majority, "a stale read", paused),
    (
        replica_plants.acknowledged_writes_repeated,
        "STALE",
        test_sessions.test_acknowledged_number_is_stale,
    ),
    (replica_plants.term_of_proposal_ignored, "NotProposed", overwrite_a_proposal),
    (snapshot_plants.snapshot_name_not_synced, FORGOTTEN, power_fails),
    (snapshot_plants.restart_ignores_snapshot, FORGOTTEN, power_fails),
    (snapshot_plants.old_snapshot_removed_too_early, DAMAGED, crash_a_store_everywhere),
    (
        snapshot_plants.new_segment_lacks_log_start,
        DAMAGED,
        test_wal.test_start_outlives_the_segment_that_recorded_it,
    ),
    (storage_plants.recovered_log_not_synced, DAMAGED, crash_a_store_everywhere),
    (storage_plants.segment_name_not_synced, DAMAGED, crash_a_store_everywhere),
    (
        membership_plants.learners_count_in_quorum,
        "commit|majority",
        test_membership.test_learners_do_not_make_up_a_majority,
    ),
    (
        membership_plants.truncation_keeps_configuration,
        r"\(1, 2\) != \(1, 2, 3\)",
        test_membership.test_truncated_change_is_undone,
    ),
    (
        membership_plants.server_without_its_data_accepted,
        "1 != 0",
        test_operator.test_server_without_its_data_is_refused,
    ),
    (collection_plants.snapshot_lacks_deadlines_of_fields, "1 != -1", restore_deadlines),
    (
        queue_plants.subscription_outlasts_a_snapshot,
        "has_gap",
        test_resuming.test_node_that_installed_a_snapshot_reports_a_gap,
    ),
    (
        offer_plants.read_index_ignores_offers,
        "2 != 3",
        test_offers.test_read_waits_for_an_offered_entry_but_not_for_the_follower_that_got_the_offer,
    ),
    (
        replica_plants.progress_excuses_any_lag,
        "False = all",
        partial(test_far_behind.test_follower_behind_a_slow_line, "entries"),
    ),
    (coordination_plants.lease_counts_from_the_reply, "expires_at", answer_a_renewal_late),
]


@pytest.mark.parametrize(("plant", "symptom", "scenario"), BUGS)
def test_scenario_finds_its_bug(plant, symptom, scenario):
    failure = describe_failure(plant, scenario)
    assert failure is not None
    assert re.search(symptom, failure)
