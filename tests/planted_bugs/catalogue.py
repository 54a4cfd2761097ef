"""All planted bugs, with the runs that have to find them.

A *plant* is a function that replaces a function of the product by one with a bug. `seeds` holds the
seed on which each bug is found.
"""

import re
import traceback
from collections.abc import Callable
from functools import cache, partial
from typing import NamedTuple

import pytest
from tests.planted_bugs.plants import (
    client_plants,
    collection_plants,
    coordination_plants,
    founding_plants,
    level_plants,
    membership_plants,
    offer_plants,
    proxy_plants,
    queue_plants,
    raft_plants,
    replica_plants,
    script_plants,
    snapshot_plants,
    storage_plants,
    transaction_plants,
    user_plants,
)
from tests.planted_bugs.seeds import SEEDS
from tests.raft.random_worlds import churn

from quorate.lab import suite
from quorate.lab.environment.world import CheckFailedError, Edition
from quorate.lab.runner import ClockKind, Judgement, run_scenario
from quorate.simulator.faults.schedule import KINDS
from quorate.simulator.settings import RunOptions, draw_options
from quorate.storage.errors import CorruptionError
from quorate.verification.swarm.foundings import simulate_foundings
from quorate.verification.swarm.world import World


def describe_failure(plant, run):
    """Plants a bug and calls `run`; returns the error that it raises, or None."""
    with pytest.MonkeyPatch.context() as patches:
        plant(patches)
        try:
            run()
        except (AssertionError, ValueError, LookupError, CorruptionError) as error:
            (where,) = traceback.extract_tb(error.__traceback__)[-1:]
            return f"{type(error).__name__}: {str(error) or where.line}"
    return None


class PlantedBug(NamedTuple):
    """A planted bug, and the run that has to find it.

    Attributes:
        id: the sort of the run, and the name of the plant.
        plant: plants the bug.
        symptom: a pattern that the error of the run has to match.
        run: simulates something with a seed, and raises an error if a promise is broken.
    """

    id: str
    plant: Callable[[pytest.MonkeyPatch], None]
    symptom: str
    run: Callable[[int], None]

    @property
    def seed(self):
        return SEEDS.get(self.id, 1)

    def failure_on(self, seed):
        """Returns the error that a run with the bug raises, or None."""
        return describe_failure(self.plant, partial(self.run, seed))

    def is_found_by(self, failure):
        return failure is not None and re.search(self.symptom, failure) is not None


# ---------------------------------------------------------------------- what runs


def simulate(seed):
    World(RunOptions(seed=seed)).run()


def simulate_churn(seed):
    World(RunOptions(seed=seed, churn=True)).run()


def simulate_zones(seed):
    World(RunOptions(seed=seed, seconds=6, zones=True)).run()


def simulate_upgrade(seed):
    World(draw_options(seed, seconds=6, upgrade=True, slices=False, zones=False)).run()


def simulate_users(seed):
    World(RunOptions(seed=seed, seconds=6, tempo=3, users=True)).run()


def simulate_collections(seed):
    World(RunOptions(seed=seed, seconds=6, tempo=3, collections=True)).run()


def simulate_scripts(seed):
    World(RunOptions(seed=seed, seconds=6, tempo=3, scripts=True)).run()


def simulate_queues(seed):
    World(RunOptions(seed=seed, seconds=4, tempo=3, queues=True)).run()


def simulate_coordination(seed):
    World(RunOptions(seed=seed, seconds=3, tempo=3, coordination=True)).run()


def simulate_redis(seed):
    World(RunOptions(seed=seed, seconds=4, tempo=3, redis_clients=True)).run()


IN_OUTAGES = {"late publisher", "late subscriber", "short taker"}


def simulate_proxy(seed):
    without = tuple(sorted(IN_OUTAGES))
    World(RunOptions(seed=seed, seconds=3, tempo=3, proxy=True, without=without)).run()


def simulate_proxied(clients, seed, seconds=8, without=()):
    """Runs only some of the proxy's clients, so that more faults fit into the same CPU time."""
    options = partial(RunOptions, seed=seed, seconds=seconds, tempo=3, proxy=True)
    others = set(World(options()).clients) - clients
    World(options(without=(*sorted(others), *without))).run()


simulate_takes = partial(simulate_proxied, {"proxied-1", "proxied-3", "library worker"})
simulate_resends = partial(simulate_proxied, {"go-redis", "ioredis"})
simulate_outages = partial(simulate_proxied, IN_OUTAGES, seconds=20, without=KINDS)
"""These clients make their own outages, so most seeds find their bugs."""


def simulate_slices(seed):
    World(draw_options(seed, seconds=6, upgrade=True, tempo=3, slices=True, zones=False)).run()


def simulate_preferred(seed):
    World(RunOptions(seed=seed, seconds=10, tempo=5, preferred=True, without=KINDS)).run()


def simulate_swarm(seed):
    """As `quorate swarm` does: longer, with fewer faults."""
    World(draw_options(seed, seconds=60, upgrade=False, slices=False, zones=False)).run()


def simulate_founding(seed):
    """The first founding that follows the run of this seed in `quorate swarm`."""
    simulate_foundings(seed, 1)


def simulate_cores(seed):
    """Raft cores alone, whose members change.

    They check the consequences of a change: the entries on a majority of the disks, and whether a
    server without a committed entry could be elected.
    """
    churn.live("production", 3, "empty", seed)


@cache
def lab_test(name, variant):
    scenario = suite.find(name, variant)

    def run(seed):
        played = run_scenario(scenario, seed=seed, clock=ClockKind.VIRTUAL, edition=Edition.Y2022)
        failure = Judgement.on(played.histories).applied_to(played.outcome).failure
        if failure is not None:
            raise CheckFailedError(failure)

    return run


# ---------------------------------------------------------------------- the simulator

NOT_COPIED = "not on its disk|on the disks of"
NOT_DURABLE = f"but its disk|{NOT_COPIED}"
LOST = "committed another entry|leads term .* without entry|committed entry never changes"
STALE = "a read by .* began at"
TWICE = r"is \d+ times in"
ORDER = "which its writer had begun earlier"
STATE = "have different states as of"
NOT_COMMITTED = "which is not committed"
FORGOTTEN = "found term .* on its disk, where|is down: "
"""A server finds another state than was synced, or cannot start."""
REUSED = f"{FORGOTTEN}|calls are not answered|this node has numbered"
"""Or it uses the numbers of an earlier start again."""
NOT_CUT = "has not cut off the torn tail"
FAILED_SYNC = "after its sync had failed"
ANY = "."

FOUNDING = {
    founding_plants.empty_node_votes_for_any_member: "one history",
    founding_plants.foundings_share_an_identity: "one history|committed entry never changes",
    founding_plants.majority_founds: "a second cluster has begun",
}

SIMULATION = {
    raft_plants.vote_not_persisted: NOT_DURABLE,
    raft_plants.term_not_persisted: NOT_DURABLE,
    raft_plants.follower_answers_before_sync: NOT_DURABLE,
    raft_plants.leader_counts_itself_before_sync: NOT_DURABLE,
    raft_plants.truncation_keeps_durable_index: NOT_DURABLE,
    raft_plants.old_terms_committed_by_counting: f"by counting|{LOST}",
    raft_plants.half_is_a_majority: NOT_DURABLE,
    raft_plants.all_servers_needed: "calls are not answered",
    raft_plants.vote_for_shorter_log: LOST,
    raft_plants.commit_index_beyond_new_entries: f"{LOST}|{NOT_DURABLE}",
    raft_plants.conflict_answered_with_success: NOT_DURABLE,
    raft_plants.read_confirmed_by_old_answer: STALE,
    raft_plants.reads_before_first_commit: STALE,
    raft_plants.receipts_keep_a_deaf_leader: r"not answered, with lasting faults \(deaf\)",
    replica_plants.duplicates_not_detected: TWICE,
    replica_plants.ordered_session_ignores_gaps: ORDER,
    replica_plants.replies_never_freed: r"holds \d+ objects",
    replica_plants.read_before_index_applied: STALE,
    replica_plants.read_index_serves_later_reads: STALE,
    replica_plants.expired_session_resends_writes: TWICE,
    replica_plants.timed_out_write_not_executed: "as not executed",
    replica_plants.expiry_of_repeated_call_reported: TWICE,
    replica_plants.read_overtakes_own_writes: ORDER,
    snapshot_plants.snapshot_lacks_sessions: STATE,
    snapshot_plants.value_replaced_during_snapshot: STATE,
    snapshot_plants.cluster_time_not_restored: STATE,
    snapshot_plants.snapshot_has_current_term: f"snapshot.term ==|{NOT_COMMITTED}",
    snapshot_plants.snapshot_has_commit_index: ANY,
    snapshot_plants.log_starts_with_wrong_term: ANY,
    snapshot_plants.one_entry_too_many_dropped: ANY,
    snapshot_plants.log_dropped_before_snapshot_synced: "has dropped entries",
    snapshot_plants.snapshot_not_synced: FORGOTTEN,
    snapshot_plants.snapshot_acknowledged_too_early: NOT_COPIED,
    snapshot_plants.log_start_not_recorded: ANY,
    snapshot_plants.segments_removed_too_early: FORGOTTEN,
    snapshot_plants.restart_ignores_snapshot: ANY,
    snapshot_plants.pieces_of_snapshots_mixed: "are not one snapshot",
    snapshot_plants.newest_snapshot_sent_instead: "are not one snapshot",
    storage_plants.nothing_synced: REUSED,
    storage_plants.log_not_synced: REUSED,
    storage_plants.directory_not_synced: REUSED,
    storage_plants.segment_name_not_synced: REUSED,
    storage_plants.torn_tail_not_cut: NOT_CUT,
    storage_plants.failed_sync_repeated: FAILED_SYNC,
    storage_plants.new_segment_lacks_vote: REUSED,
    storage_plants.boot_not_counted: ANY,
    storage_plants.full_disk_ignored: REUSED,
}

CHURN = {
    membership_plants.change_committed_by_old_majority: NOT_COPIED,
    membership_plants.two_changes_at_once: "has changed the members",
    membership_plants.change_before_first_commit: "has changed the members",
    membership_plants.snapshot_lacks_members: "says that the members",
    membership_plants.removed_servers_cause_elections: "leaders were elected after",
    membership_plants.new_data_reuses_old_sessions: "this node has numbered",
    membership_plants.late_request_executed: "late request .* was executed",
    storage_plants.identity_name_not_synced: REUSED,
}

ZONES = {
    offer_plants.offer_used_before_sync: NOT_COPIED,
    offer_plants.offer_used_in_another_term: f"by counting|{LOST}|{NOT_COPIED}",
    offer_plants.offers_among_five: NOT_COPIED,
}

REDIS = {
    client_plants.batch_sent_again_with_new_numbers: TWICE,
    client_plants.unanswered_batch_called_not_executed: "as not executed",
    client_plants.watched_keys_not_sent: "or after WATCH",
}

PROXY = {
    proxy_plants.write_sent_again_at_its_timeout: TWICE,
    proxy_plants.invalidation_overtakes_its_value: "a cache behind the proxy is stale",
    proxy_plants.backpressure_stalls_a_client_that_resends: "by redis-py is stored",
}

RESENDS = {
    proxy_plants.subscriber_is_closed_before_its_writes_are_answered: "a push .* is stored",
}

TAKES = {
    proxy_plants.pop_of_a_client_that_left_is_dropped: "are lost behind the proxy|have not ended",
    proxy_plants.undelivered_move_is_not_undone: "were moved, but never received",
    proxy_plants.recovery_skips_the_fence: "are lost behind the proxy|but never received",
}

OUTAGES = {
    proxy_plants.outage_rejects_messages: "an outage has dropped the message",
    proxy_plants.late_message_is_only_promised: "has missed the messages",
    proxy_plants.message_overtakes_late_ones: "the message .* came after",
    proxy_plants.message_in_doubt_is_published_again: "the message .* came after",
    proxy_plants.short_take_is_answered_at_once: "were lost as an outage ended",
}

NOT_SERIALIZABLE = "came before the next|have replaced"

USERS = {
    user_plants.only_the_receiving_node_checks: "was forbidden from",
    user_plants.login_without_read_index: "was forbidden from",
    user_plants.refusal_without_read_index: "was allowed from",
    user_plants.snapshot_lacks_users: f"was (allowed|forbidden) from|{STATE}",
}

COLLECTIONS = {
    collection_plants.spop_by_own_chance: STATE,
    collection_plants.snapshot_sees_later_members: STATE,
    collection_plants.size_differs_after_restore: STATE,
    collection_plants.pop_leaves_an_element: "popped twice",
    collection_plants.pop_drops_another_element: "members are lost",
    collection_plants.push_at_the_wrong_end: "was overtaken",
}

SCRIPTS = {
    script_plants.script_sees_the_time_of_its_node: STATE,
    script_plants.order_follows_addresses: STATE,
    script_plants.script_sees_the_memory_of_its_node: STATE,
    script_plants.budget_differs_between_nodes: f"{STATE}|scripts have counted",
    script_plants.script_is_not_undone: "a part of a script",
    script_plants.snapshot_lacks_scripts: STATE,
}

QUEUES = {
    queue_plants.element_lost_with_closed_connection: r"jobs \[.*\] are lost",
    queue_plants.waiter_misses_a_push: "a worker sleeps while",
    queue_plants.message_delivered_again_after_a_replay: "was delivered again",
    queue_plants.resuming_skips_a_message: "has a gap",
    queue_plants.resuming_repeats_a_message: "was delivered again",
    queue_plants.reads_are_not_tracked: "a cache is stale",
    queue_plants.follower_answers_before_it_invalidates: "misses its own write",
    queue_plants.reply_leaves_before_the_invalidations_of_a_pool: "misses its own write",
}

COORDINATION = {
    coordination_plants.token_is_only_the_date: "one token",
    coordination_plants.lease_ends_early: "a lease has ended early",
    coordination_plants.last_waiter_is_served_first: "was overtaken by",
    coordination_plants.commit_ignores_a_lost_lock: "with a lost lock",
    coordination_plants.feed_lacks_expiries: r"the feed has a gap|at position \d+, not",
    coordination_plants.reader_skips_trimmed_changes: r"reader-\d has a gap",
    coordination_plants.consumer_ignores_a_moved_position: "the consumer has handled",
}

UPGRADE = {
    level_plants.keys_expire_by_own_clock: STATE,
    level_plants.keys_are_ordered_by_hash: f"{STATE}|before its time",
    level_plants.old_entries_get_new_rules: ANY,
    level_plants.times_to_live_start_anew_at_elections: "after its time",
    level_plants.time_stands_still_in_elections: "ms behind",
    transaction_plants.watch_misses_a_change: NOT_SERIALIZABLE,
    transaction_plants.half_a_transaction_after_a_crash: f"{STATE}|{NOT_SERIALIZABLE}",
    transaction_plants.half_a_transaction_after_an_election: NOT_SERIALIZABLE,
}

SLICES = {
    transaction_plants.read_enters_an_open_entry: NOT_SERIALIZABLE,
    transaction_plants.snapshot_of_an_open_entry: STATE,
}

BROKEN_DISK = (
    "found term .* on its disk, where|is down: |this node has numbered|calls are not answered|"
    "has not noticed that its log is damaged|have different states|times in|is not on its disk|"
    f"on the disks of|leads term .* without entry|committed another entry|without a gap|{NOT_CUT}|"
    f"{FAILED_SYNC}"
)
"""A server finds something else than was synced, cannot start, or has a history of its own."""

SWARM = (
    storage_plants.nothing_synced,
    storage_plants.directory_not_synced,
    storage_plants.failed_sync_repeated,
    storage_plants.torn_tail_not_cut,
    storage_plants.torn_tail_called_corruption,
    storage_plants.corruption_called_torn_tail,
    storage_plants.checksum_not_checked,
    storage_plants.recovered_log_not_synced,
    storage_plants.new_segment_lacks_vote,
    storage_plants.full_disk_ignored,
    snapshot_plants.snapshot_not_synced,
    snapshot_plants.segments_removed_too_early,
    replica_plants.entries_applied_again,
)

# ---------------------------------------------------------------------- Raft cores alone

NOT_ON_MAJORITY = "on a majority's disks"
SPLIT = "may be elected without|election safety|leader completeness|state machine safety"

CORES = {
    membership_plants.change_committed_by_old_majority: NOT_ON_MAJORITY,
    membership_plants.two_changes_at_once: SPLIT,
    membership_plants.change_before_first_commit: SPLIT,
    membership_plants.learners_count_in_quorum: NOT_ON_MAJORITY,
    membership_plants.snapshot_lacks_members: "as of the snapshot",
    membership_plants.removed_leader_counts_itself: NOT_ON_MAJORITY,
}

# ---------------------------------------------------------------------- the lab

OVERWRITTEN = r"apply error: commit index=\d+ server="
TWO_LEADERS = "was led by server"
DUPLICATE = "duplicate element|history is not linearizable|get wrong value"
TOO_LARGE = "the state of a server is too large"

LAB_2 = (
    (raft_plants.term_not_persisted, "TestPersistTerm2C", "term of server . went back"),
    (raft_plants.follower_answers_before_sync, "TestSlowFollowers2C", OVERWRITTEN),
    (raft_plants.leader_counts_itself_before_sync, "TestSlowLeader2C", OVERWRITTEN),
    (raft_plants.old_write_covers_new_entries, "TestSlowTruncation2C", OVERWRITTEN),
    (raft_plants.truncation_keeps_durable_index, "TestSlowTruncation2C", OVERWRITTEN),
    (raft_plants.old_terms_committed_by_counting, "TestFigure8Steps2C", OVERWRITTEN),
    (raft_plants.half_is_a_majority, "TestFailNoAgree2B", "committed but no majority"),
    (raft_plants.vote_for_shorter_log, "TestPersist32C", OVERWRITTEN),
    (raft_plants.commit_index_beyond_new_entries, "TestFigure8Steps2C", OVERWRITTEN),
    (raft_plants.commit_index_beyond_new_entries, "TestFigure8Unreliable2C", OVERWRITTEN),
    (raft_plants.conflict_answered_with_success, "TestRejoin2B", "failed to reach agreement"),
    (raft_plants.late_request_truncates_log, "TestOvertakenAppends2C", OVERWRITTEN),
)
"""Each for Raft as in Figure 2 of the paper, and as in production."""

LAB = (
    (raft_plants.vote_not_persisted, "TestPersistVote2C", "figure2", TWO_LEADERS),
    (raft_plants.vote_not_persisted, "TestTwoCandidates2C", "production", TWO_LEADERS),
    *(
        (plant, test, variant, symptom)
        for plant, test, symptom in LAB_2
        for variant in ("figure2", "production")
    ),
    (replica_plants.duplicates_not_detected, "TestUnreliableOneKey3A", "clerk", DUPLICATE),
    (
        replica_plants.duplicates_not_detected,
        "TestPersistPartitionUnreliable3A",
        "plain",
        DUPLICATE,
    ),
    (raft_plants.reads_without_majority, "TestStaleRead3A", "clerk", r"Get\(x\): expected:"),
    (
        replica_plants.overwritten_write_acknowledged,
        "TestOverwritten3A",
        "clerk",
        "missing element",
    ),
    (replica_plants.entries_applied_again, "TestReplay3A", "clerk", DUPLICATE),
    (replica_plants.replies_never_freed, "TestSessions3A", "clerk", TOO_LARGE),
    (replica_plants.replies_never_freed, "TestSessions3A", "plain", TOO_LARGE),
    (replica_plants.sessions_never_expire, "TestSessions3A", "clerk", TOO_LARGE),
    (replica_plants.sessions_never_evicted, "TestSessions3A", "clerk", TOO_LARGE),
    (
        replica_plants.interrupted_write_in_new_session,
        "TestPersistPartitionUnreliable3A",
        "plain",
        DUPLICATE,
    ),
    (
        snapshot_plants.snapshot_lacks_sessions,
        "TestSnapshotUnreliableRecover3B",
        "clerk",
        "a clerk's call failed: the session expired",
    ),
    (
        snapshot_plants.snapshot_lacks_sessions,
        "TestSnapshotUnreliableRecover3B",
        "plain",
        DUPLICATE,
    ),
)

# ---------------------------------------------------------------------- all of them


def _bugs():
    for sort, run, symptoms in (
        ("simulation", simulate, SIMULATION),
        ("churn", simulate_churn, CHURN),
        ("zones", simulate_zones, ZONES),
        ("upgrade", simulate_upgrade, UPGRADE),
        ("users", simulate_users, USERS),
        ("collections", simulate_collections, COLLECTIONS),
        ("scripts", simulate_scripts, SCRIPTS),
        ("queues", simulate_queues, QUEUES),
        ("coordination", simulate_coordination, COORDINATION),
        ("redis", simulate_redis, REDIS),
        ("proxy", simulate_proxy, PROXY),
        ("proxy", simulate_resends, RESENDS),
        ("proxy", simulate_takes, TAKES),
        ("proxy", simulate_outages, OUTAGES),
        ("slices", simulate_slices, SLICES),
        ("preferred", simulate_preferred, {membership_plants.attempts_not_counted: "flaps"}),
        ("swarm", simulate_swarm, dict.fromkeys(SWARM, BROKEN_DISK)),
        ("founding", simulate_founding, FOUNDING),
        ("cores", simulate_cores, CORES),
    ):
        for plant, symptom in symptoms.items():
            yield PlantedBug(f"{sort}/{plant.__name__}", plant, symptom, run)
    for plant, test, variant, symptom in LAB:
        bug_id = f"{test}/{variant}/{plant.__name__}"
        yield PlantedBug(bug_id, plant, symptom, lab_test(test, variant))


BUGS = {bug.id: bug for bug in _bugs()}
