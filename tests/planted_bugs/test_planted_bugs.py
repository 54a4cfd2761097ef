"""The simulator, random Raft cores and the lab find planted bugs."""

from functools import cache

import pytest
from tests.planted_bugs.catalogue import BUGS, FORGOTTEN
from tests.planted_bugs.plants import snapshot_plants
from tests.simulated_clusters.test_snapshot_cycle import (
    OWN_ENTRIES,
    fail_at_each_operation,
    run_deposed_leader,
)

from quorate.simulator.violations import InvariantError

pytestmark = pytest.mark.interpreted

QUICK = {
    "simulation/conflict_answered_with_success",
    "simulation/follower_answers_before_sync",
    "simulation/snapshot_lacks_sessions",
    "zones/offer_used_before_sync",
    "upgrade/keys_expire_by_own_clock",
    "founding/empty_node_votes_for_any_member",
    "cores/learners_count_in_quorum",
    "TestPersistVote2C/figure2/vote_not_persisted",
}
"""These run in `make test`."""
LONG = {
    "cores/two_changes_at_once",
    "collections/spop_by_own_chance",
    "users/only_the_receiving_node_checks",
    "simulation/log_not_synced",
    "simulation/old_terms_committed_by_counting",
    "simulation/all_servers_needed",
    "simulation/ordered_session_ignores_gaps",
    "TestOverwritten3A/clerk/overwritten_write_acknowledged",
    "simulation/pieces_of_snapshots_mixed",
    "simulation/log_dropped_before_snapshot_synced",
    "simulation/reads_before_first_commit",
    "simulation/receipts_keep_a_deaf_leader",
    "simulation/duplicates_not_detected",
    "churn/two_changes_at_once",
    "churn/removed_servers_cause_elections",
    "churn/late_request_executed",
    "churn/snapshot_lacks_members",
    "zones/offer_used_in_another_term",
    "collections/pop_leaves_an_element",
    "scripts/script_is_not_undone",
    "queues/message_delivered_again_after_a_replay",
    "queues/resuming_skips_a_message",
    "queues/resuming_repeats_a_message",
    "coordination/token_is_only_the_date",
    "coordination/lease_ends_early",
    "coordination/feed_lacks_expiries",
    "upgrade/times_to_live_start_anew_at_elections",
    "upgrade/time_stands_still_in_elections",
    "slices/read_enters_an_open_entry",
    "preferred/attempts_not_counted",
    "redis/batch_sent_again_with_new_numbers",
    "proxy/write_sent_again_at_its_timeout",
    "proxy/invalidation_overtakes_its_value",
    "proxy/backpressure_stalls_a_client_that_resends",
    "proxy/subscriber_is_closed_before_its_writes_are_answered",
    "proxy/recovery_skips_the_fence",
    "proxy/late_message_is_only_promised",
    "proxy/message_overtakes_late_ones",
    "proxy/short_take_is_answered_at_once",
}
"""These run in `make test-interpreted`: they take longer, or other checks find them.

`make soak` runs the rest.
"""


def marks_of(name):
    if name in QUICK:
        return ()
    return pytest.mark.long if name in LONG else pytest.mark.soak


@cache
def check_passes(run, seed):
    """Runs the product as it is; once for all bugs that are found on this seed."""
    run(seed)


@pytest.mark.parametrize("bug_id", [pytest.param(name, marks=marks_of(name)) for name in BUGS])
def test_planted_bug_is_found(bug_id):
    bug = BUGS[bug_id]
    failure = bug.failure_on(bug.seed)
    assert bug.is_found_by(failure), (
        f"seed {bug.seed} ends with {failure}, not with {bug.symptom!r}. If a change of the "
        "product has changed the run, replace the seed with a scripted scenario, as "
        "tests/planted_bugs/seeds.py describes"
    )


@pytest.mark.soak
@pytest.mark.parametrize("bug_id", BUGS)
def test_run_passes_without_its_bug(bug_id):
    check_passes(BUGS[bug_id].run, BUGS[bug_id].seed)


@pytest.mark.long
def test_replaced_entries_are_noticed():
    """Random runs do not find this bug.

    It needs a log that continues beyond a snapshot with other entries, and a crash between the
    snapshot and the next write to the log.
    """
    with pytest.MonkeyPatch.context() as patches:
        snapshot_plants.restart_keeps_replaced_entries(patches)
        with pytest.raises(InvariantError, match=FORGOTTEN):
            fail_at_each_operation(run_deposed_leader, *OWN_ENTRIES, seed=1)
