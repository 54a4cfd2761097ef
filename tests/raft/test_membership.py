"""Changes of the configuration, one server at a time, and handing over leadership.

Dissertation chapter 4 and §3.10; the sentences quoted are those of that text.
"""

import random

import pytest
from tests.raft.cluster import RaftCluster, Server, durable_state

from quorate.raft.configuration import (
    ChangeRefusal,
    Configuration,
    Member,
    Membership,
    NodeId,
)
from quorate.raft.core import Raft
from quorate.raft.entry import Entry
from quorate.raft.messages import AppendEntries, PreVote, RequestVote, RequestVoteAnswer, TimeoutNow
from quorate.raft.ready import DurableState
from quorate.raft.settings import Settings
from quorate.raft.snapshot import SnapshotMetadata

PRODUCTION = Settings()
TIMEOUT = PRODUCTION.election_timeout_us
HEARTBEAT = PRODUCTION.heartbeat_interval_us
LATER = 1 << 40
"""A request id greater than all others."""


def ids(configuration):
    """The ids of the voters and of the learners."""
    return configuration.voter_ids, tuple(member.id for member in configuration.learners)


def lead(cluster, node=1):
    """Lets a server lead, with an entry of its term committed; returns the configuration."""
    cluster.elect(node)
    cluster.run(HEARTBEAT)
    return cluster[node].raft.configuration


def entries_in(packet):
    """Returns the log entries in a packet."""
    return packet.message.entries if isinstance(packet.message, AppendEntries) else ()


def beat(cluster, times, *, without_entries):
    """Lets heartbeats pass, and drops entries for some servers."""
    for _ in range(times):
        cluster.advance(HEARTBEAT)
        cluster.wake()
        cluster.deliver(lambda packet: packet.to not in without_entries or not entries_in(packet))
        cluster.drop()


def hand_over(cluster, node, *, to):
    """Lets a leader begin a transfer of its leadership, without delivering its messages."""
    outcome = cluster[node].raft.transfer_leadership(NodeId(to), cluster[node].now)
    cluster[node].settle()
    cluster.collect()
    return outcome


def test_learner_becomes_voter():
    """ "The new server joins as a non-voting member", and the leader itself makes it a voter."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    for _ in range(20):
        cluster.propose(1)
    cluster.add(4)
    cluster.change(1, configuration.with_learner(Member(NodeId(4)), promote=True))
    assert ids(cluster[1].raft.configuration) == ((1, 2, 3), (4,))
    cluster.run(3 * HEARTBEAT)
    for node in (1, 2, 3, 4):
        assert ids(cluster[node].raft.configuration) == ((1, 2, 3, 4), ())
        assert cluster[node].raft.configuration_is_committed
    assert cluster[4].raft.last_index == cluster[1].raft.last_index


def test_learner_without_promotion():
    """A learner does not count: without a majority of the voters nothing is committed."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.add(4)
    cluster.change(1, configuration.with_learner(Member(NodeId(4)), promote=False))
    cluster.run(5 * TIMEOUT)
    assert ids(cluster[4].raft.configuration) == ((1, 2, 3), (4,))
    cluster.isolate(2, 3)
    entry = cluster.propose(1)
    assert entry is not None
    cluster.run(HEARTBEAT)
    assert cluster[4].raft.last_index == entry.index
    assert cluster[1].raft.commit_index < entry.index


def test_learners_do_not_make_up_a_majority():
    """The leader and two learners are most of the members, but only one of three voters."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    for node in (4, 5):
        cluster.add(node)
        configuration = configuration.with_learner(Member(NodeId(node)), promote=False)
        cluster.change(1, configuration)
        cluster.run(2 * HEARTBEAT)
    cluster.isolate(2, 3)
    entry = cluster.propose(1)
    cluster.run(HEARTBEAT)
    assert cluster[4].raft.last_index == cluster[5].raft.last_index == entry.index
    assert cluster[1].raft.commit_index < entry.index


def test_removal_changes_the_majority():
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.isolate(3)
    cluster.change(1, configuration.without(NodeId(3)))
    cluster.run(2 * HEARTBEAT)
    assert cluster[1].raft.configuration_is_committed
    assert ids(cluster[2].raft.configuration) == ((1, 2), ())
    entry = cluster.propose(1)
    assert entry is not None
    cluster.run(HEARTBEAT)
    assert cluster[1].raft.commit_index == entry.index


def test_removed_server_disturbs_nobody():
    """It does not know that it was removed, and asks for votes again and again (§4.2.3)."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.change(1, configuration.without(NodeId(3)))
    cluster.run(20 * TIMEOUT)
    assert cluster[1].raft.is_leader
    assert cluster[1].raft.current_term == 1


def test_removed_leader_leads_until_committed():
    """ "it replicates log entries but does not count itself in majorities" (§4.2.2)."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    entry = cluster.change(1, configuration.without(NodeId(1)))
    assert isinstance(entry, Entry)
    cluster.deliver(lambda packet: 3 not in (packet.sender, packet.to))
    assert cluster[1].raft.is_leader, "of servers 2 and 3, one alone is no majority"
    assert cluster[1].raft.commit_index < entry.index
    cluster.deliver(lambda packet: not isinstance(packet.message, TimeoutNow))
    assert cluster[1].raft.commit_index == entry.index
    assert not cluster[1].raft.is_leader
    cluster.deliver()
    assert cluster.leader.me in (2, 3), "another one stands at once"
    cluster.run(20 * TIMEOUT)
    assert not cluster[1].raft.is_leader
    assert cluster.leader.raft.current_term == 2


def test_reading_learner_confirms_nothing():
    """A learner's vote does not count, so a new leader may have been elected without it."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.add(4)
    cluster.change(1, configuration.with_learner(Member(NodeId(4)), promote=False))
    cluster.run(2 * HEARTBEAT)
    cluster.isolate(2, 3)
    cluster.read(4, 5)
    cluster.deliver()
    assert cluster[4].reads == []


def test_removed_leader_reads_need_majority():
    """It asks two followers, because it does not count itself. One follower is not enough."""
    cluster = RaftCluster(4, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.change(1, configuration.without(NodeId(1)))
    cluster.deliver(lambda packet: 2 in (packet.sender, packet.to))
    cluster.drop()
    assert cluster[1].raft.is_leader
    cluster.read(1, 5)
    asked = [packet.to for packet in cluster.network if isinstance(packet.message, AppendEntries)]
    assert len(asked) == 2
    cluster.read(2, 6)
    cluster.deliver(lambda packet: 2 in (packet.sender, packet.to))
    assert cluster[1].reads == cluster[2].reads == []


def test_removed_server_may_have_to_lead():
    """Only this server has the entry that removes it, so no other server can win (§4.2.2)."""
    cluster = RaftCluster(2, settings=PRODUCTION)
    configuration = lead(cluster)
    entry = cluster.change(1, configuration.without(NodeId(1)))
    assert isinstance(entry, Entry)
    cluster.drop()
    cluster.crash(1)
    cluster.restart(1)
    assert ids(cluster[1].raft.configuration) == ((2,), ())
    cluster.run(20 * TIMEOUT)
    assert cluster[2].raft.is_leader
    assert ids(cluster[2].raft.configuration) == ((2,), ())
    assert cluster[2].raft.commit_index > entry.index


def test_joined_and_removed_server_may_lead():
    """Found by random worlds in which servers come and go.

    1. Server 2 joins, leads, and removes itself. 2. It crashes when only its own log has that. 3.
    It restarts, and does not know what is committed. At the beginning of its log it is no member.
    If it relied on that, it would never stand for election. Server 1 has the shorter log, so it
    would wait for that vote for ever.
    """
    cluster = RaftCluster(1, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.add(2)
    cluster.change(1, configuration.with_learner(Member(NodeId(2)), promote=True))
    cluster.run(3 * HEARTBEAT)
    hand_over(cluster, 1, to=2)
    cluster.run(HEARTBEAT)
    assert cluster[2].raft.is_leader
    configuration = cluster[2].raft.configuration
    entry = cluster.change(2, configuration.without(NodeId(2)))
    assert isinstance(entry, Entry)
    cluster.drop()
    cluster.crash(2)
    cluster.restart(2)
    cluster.run(20 * TIMEOUT)
    assert cluster[1].raft.is_leader
    assert ids(cluster[1].raft.configuration) == ((1,), ())
    assert cluster[1].raft.commit_index > entry.index
    term = cluster[1].raft.current_term
    cluster.run(20 * TIMEOUT)
    assert (cluster[2].raft.role_name, cluster[1].raft.current_term) == ("follower", term)


def test_removed_server_stands_until_committed():
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.isolate(1)
    cluster.change(1, configuration.without(NodeId(1)))
    cluster.run(4 * TIMEOUT)
    assert cluster[1].raft.role_name == "pre-candidate"
    cluster.heal()
    cluster.run(2 * TIMEOUT)
    gone = cluster.leader
    assert gone.raft.configuration == configuration, "it was taken back"
    cluster.change(gone.me, configuration.without(gone.me))
    cluster.run(HEARTBEAT)
    assert cluster.leader is not gone
    cluster.isolate(gone.me)
    for _ in range(20):
        cluster.run(TIMEOUT)
        assert gone.raft.role_name == "follower"


def test_one_server_to_two_and_back():
    """The first server removes itself, and the second one continues alone."""
    cluster = RaftCluster(1, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.propose(1, b"kept")
    cluster.add(2)
    cluster.change(1, configuration.with_learner(Member(NodeId(2)), promote=True))
    cluster.run(3 * HEARTBEAT)
    configuration = cluster[1].raft.configuration
    assert ids(configuration) == ((1, 2), ())
    cluster.isolate(2)
    entry = cluster.propose(1)
    assert entry is not None
    cluster.run(HEARTBEAT)
    assert cluster[1].raft.commit_index < entry.index, "two of two are needed"
    cluster.heal()
    cluster.change(1, configuration.without(NodeId(1)))
    cluster.run(TIMEOUT)
    cluster.crash(1)
    cluster.run(TIMEOUT)
    assert cluster[2].raft.is_leader
    assert ids(cluster[2].raft.configuration) == ((2,), ())
    entry = cluster.propose(2)
    assert entry is not None
    assert cluster[2].raft.commit_index == entry.index
    assert b"kept" in [known.data for known in cluster[2].committed]


def test_one_change_at_a_time():
    """ "must not start a new change until the previous one is committed"."""
    cluster = RaftCluster(5, settings=PRODUCTION)
    configuration = lead(cluster)
    new = configuration.without(NodeId(5))
    assert isinstance(cluster.change(1, new), Entry)
    assert cluster.change(1, new.without(NodeId(4))) is ChangeRefusal.CHANGE_UNDER_WAY
    cluster.deliver()
    assert isinstance(cluster.change(1, new.without(NodeId(4))), Entry)


def test_truncated_change_is_undone():
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.isolate(1)
    cluster.change(1, configuration.without(NodeId(3)))
    assert ids(cluster[1].raft.configuration) == ((1, 2), ())
    cluster.run(3 * TIMEOUT)
    assert cluster.leader.me != 1
    cluster.heal()
    cluster.run(TIMEOUT)
    assert ids(cluster[1].raft.configuration) == ((1, 2, 3), ())


def test_new_data_is_not_the_old_voter():
    """Found by a simulation with membership changes.

    1. Server 2 was the only voter for a while, then server 7 was, and 2 was removed. 2. It came
    back with an empty disk and was added as a learner. 3. It received the log up to the
    configuration in which it had been the only voter. 4. Then it was cut off, stood for election,
    and elected itself.
    """
    alone = Configuration(voters=(Member(NodeId(1), data_id="old"),))
    snapshot = SnapshotMetadata(index=3, term=1, time_ms=0, configuration=alone)
    for data_ids, role in ((("new",), "follower"), (("old",), "leader"), (("", "new"), "follower")):
        raft = Raft(
            NodeId(1),
            durable=DurableState(term=1, voted_for=None, snapshot=snapshot, snapshot_size=1),
            settings=PRODUCTION,
            rng=random.Random(0),
            now=0,
            data_ids=frozenset(data_ids),
        )
        for now in range(0, 4 * TIMEOUT, HEARTBEAT):
            raft.wake(now)
            write = raft.take_ready(now).write
            if write is not None:
                raft.persisted(write.number, now)
        assert raft.role_name == role


# --------------------------------------------------------------------- when a change is allowed


def change_refused(cluster, node, configuration):
    outcome = cluster.change(node, configuration)
    assert isinstance(outcome, ChangeRefusal)
    return outcome


def test_no_change_before_entry_of_term():
    """Ongaro's correction of 2015. `planted_bugs/test_early_change.py` shows why."""
    cluster = RaftCluster(4, settings=PRODUCTION)
    cluster.time_out(1)
    while cluster[1].raft.role_name == "follower":
        cluster.time_out(1)
    cluster.deliver(lambda packet: not isinstance(packet.message, AppendEntries))
    assert cluster[1].raft.is_leader
    wanted = cluster[1].raft.configuration.without(NodeId(3))
    assert change_refused(cluster, 1, wanted) is ChangeRefusal.TERM_NOT_COMMITTED
    cluster.deliver()  # the no-op of its term is committed
    assert isinstance(cluster.change(1, wanted), Entry)


def test_only_the_leader_makes_changes():
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    wanted = configuration.without(NodeId(3))
    assert change_refused(cluster, 2, wanted) is ChangeRefusal.NOT_LEADER


def test_no_change_during_transfer():
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    assert cluster[1].raft.transfer_leadership(NodeId(2), cluster[1].now)
    wanted = configuration.without(NodeId(3))
    assert change_refused(cluster, 1, wanted) is ChangeRefusal.TRANSFER_UNDER_WAY


# --------------------------------------------------------------------- what is in force


def test_configuration_applies_at_once():
    """Committed or not: "a server always uses the latest configuration in its log" (Raft §6)."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.change(1, configuration.without(NodeId(3)))
    assert ids(cluster[1].raft.configuration) == ((1, 2), ())
    cluster.deliver(lambda packet: isinstance(packet.message, AppendEntries) and packet.to == 2)
    assert ids(cluster[2].raft.configuration) == ((1, 2), ())
    assert not cluster[2].raft.configuration_is_committed


def test_restart_finds_configuration():
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.change(1, configuration.without(NodeId(3)))
    cluster.run(2 * HEARTBEAT)
    cluster.crash(2)
    cluster.restart(2)
    assert ids(cluster[2].raft.configuration) == ((1, 2), ())


def test_snapshot_holds_configuration():
    """A snapshot holds the configuration as of its last entry. A later one may still be undone."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    before = cluster.propose(1)
    assert before is not None
    cluster.deliver()
    entry = cluster.change(1, configuration.without(NodeId(3)))
    assert isinstance(entry, Entry)
    cluster.deliver()
    assert ids(cluster[1].raft.snapshot_metadata(before.index).configuration) == ((1, 2, 3), ())
    assert ids(cluster[1].raft.snapshot_metadata(entry.index).configuration) == ((1, 2), ())
    cluster[1].compact(before.index)
    assert ids(cluster[1].raft.configuration) == ((1, 2), ())
    cluster[1].compact(entry.index)
    assert ids(cluster[1].raft.configuration) == ((1, 2), ())
    cluster.crash(1)
    cluster.restart(1)
    assert ids(cluster[1].raft.configuration) == ((1, 2), ())
    assert cluster[1].raft.membership.index == entry.index


def test_newcomer_learns_from_snapshot():
    """It is promoted although the beginning of the log was dropped."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    lead(cluster)
    for _ in range(5):
        cluster.propose(1)
    cluster.run(HEARTBEAT)
    cluster[1].compact()
    cluster.add(4)
    configuration = cluster[1].raft.configuration
    cluster.change(1, configuration.with_learner(Member(NodeId(4)), promote=True))
    cluster.run(2 * TIMEOUT)
    assert cluster[4].installed
    assert ids(cluster[4].raft.configuration) == ((1, 2, 3, 4), ())


def test_change_after_snapshot_survives():
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.run(HEARTBEAT)
    cluster[2].compact()
    cluster.change(1, configuration.without(NodeId(3)))
    cluster.deliver()
    cluster.crash(2)
    cluster.restart(2)
    assert ids(cluster[2].raft.snapshot.configuration) == ((1, 2, 3), ())
    assert ids(cluster[2].raft.configuration) == ((1, 2), ())
    assert not cluster[2].raft.configuration_is_committed, "nobody has told it again yet"


def test_undone_change_after_snapshot():
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.change(1, configuration.without(NodeId(2)))
    cluster.run(HEARTBEAT)
    cluster.change(1, cluster[1].raft.configuration.with_learner(Member(NodeId(2)), promote=True))
    cluster.run(2 * HEARTBEAT)
    configuration = cluster[1].raft.configuration
    assert ids(configuration) == ((1, 2, 3), ())
    cluster[1].compact()
    cluster.isolate(1)
    cluster.change(1, configuration.without(NodeId(3)))
    assert ids(cluster[1].raft.configuration) == ((1, 2), ())
    cluster.run(4 * TIMEOUT)
    cluster.heal()
    cluster.run(TIMEOUT)
    assert cluster.leader.me != 1
    assert cluster[1].raft.configuration == configuration


def test_installed_snapshot_has_members():
    """ "load snapshot's cluster configuration" (Raft Figure 13, step 8)."""
    cluster = RaftCluster(4, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.isolate(4)
    cluster.change(1, configuration.without(NodeId(3)))
    cluster.run(2 * HEARTBEAT)
    cluster[1].compact()
    assert ids(cluster[4].raft.configuration) == ((1, 2, 3, 4), ())
    cluster.heal()
    cluster.run(4 * HEARTBEAT)
    assert cluster[4].installed
    assert ids(cluster[4].raft.configuration) == ((1, 2, 4), ())
    assert ids(cluster[4].raft.snapshot.configuration) == ((1, 2, 4), ())


# --------------------------------------------------------------------- votes and candidates


def test_a_learner_gives_its_vote():
    """It may have been promoted without knowing it yet (dissertation §4.2.2)."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.add(4)
    cluster.change(1, configuration.with_learner(Member(NodeId(4)), promote=False))
    cluster.run(2 * HEARTBEAT)
    cluster.crash(1)
    cluster.advance(2 * TIMEOUT)
    cluster[4].receive(
        2, RequestVote(99, 7, last_log_index=cluster[2].raft.last_index, last_log_term=1)
    )
    (answer,) = [e.message for e in cluster[4].sent if e.to == 2 and e.message.term == 7]
    assert getattr(answer, "vote_granted", False)


def test_learner_does_not_stand():
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.add(4)
    cluster.change(1, configuration.with_learner(Member(NodeId(4)), promote=False))
    cluster.run(2 * HEARTBEAT)
    for node in (1, 2, 3):
        cluster.crash(node)
    cluster.run(20 * TIMEOUT)
    assert cluster[4].raft.role_name == "follower"
    assert not [packet for packet in cluster.network if isinstance(packet.message, PreVote)]


def test_server_without_cluster_does_not_stand():
    cluster = RaftCluster(1, settings=PRODUCTION)
    cluster.add(2)
    cluster.run(20 * TIMEOUT)
    assert (cluster[2].raft.role_name, cluster[2].raft.current_term) == ("follower", 0)


def test_candidate_uses_own_configuration():
    """Servers 3 and 4 know of four voters, so the two of them cannot elect a leader."""
    cluster = RaftCluster(5, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.change(1, configuration.without(NodeId(5)))
    cluster.run(2 * HEARTBEAT)
    cluster.crash(1)
    cluster.isolate(2, 5)
    cluster.run(20 * TIMEOUT)
    assert not [server for server in cluster.up if server.raft.is_leader], "3 and 4 are 2 of 4"
    cluster.heal()
    cluster.run(20 * TIMEOUT)
    assert cluster.leader.me in (2, 3, 4)


def test_absent_learner_is_not_promoted():
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.add(4)
    cluster.change(1, configuration.with_learner(Member(NodeId(4)), promote=True))
    cluster.isolate(4)
    cluster.run(5 * TIMEOUT)
    assert ids(cluster[1].raft.configuration) == ((1, 2, 3), (4,))
    cluster.heal()
    cluster.run(2 * TIMEOUT)
    assert ids(cluster[1].raft.configuration) == ((1, 2, 3, 4), ())


def test_returning_learner_catches_up_first():
    """Otherwise it would be a voter without the latest entries: "an availability gap".

    1. It has caught up, but the previous change is not committed yet. 2. It is cut off before it
    gets the latest entries, and the change is committed. 3. Its link returns. It used to be
    promoted at its first answer.
    """
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.add(4)
    cluster.change(1, configuration.with_learner(Member(NodeId(4)), promote=True))
    beat(cluster, 3, without_entries={2, 3})
    assert cluster[4].raft.last_index == cluster[1].raft.last_index
    for _ in range(50):
        cluster.propose(1)
    beat(cluster, 2, without_entries={2, 3, 4})
    cluster.isolate(4)
    beat(cluster, 2 * TIMEOUT // HEARTBEAT, without_entries={2, 3})
    assert not cluster[1].raft.configuration_is_committed
    cluster.heal()
    beat(cluster, 10, without_entries={4})
    assert cluster[1].raft.followers[NodeId(4)].is_in_touch
    assert ids(cluster[1].raft.configuration) == ((1, 2, 3), (4,))
    assert cluster[1].raft.configuration_is_committed
    cluster.run(TIMEOUT)
    assert ids(cluster[1].raft.configuration) == ((1, 2, 3, 4), ())


def test_answer_of_predecessor_is_ignored():
    """A server lost its data and was added again. A late answer describes its former disk."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.propose(1)
    cluster.deliver(lambda packet: packet.to == 3 or packet.sender == 2 or packet.to == 2)
    late = [packet for packet in cluster.network if packet.sender == 3]
    cluster.drop()
    assert late
    cluster.change(1, configuration.without(NodeId(3)))
    cluster.deliver()
    configuration = cluster[1].raft.configuration
    cluster.isolate(3)
    cluster.change(1, configuration.with_learner(Member(NodeId(3)), promote=False))
    for packet in late:
        cluster[1].receive(3, packet.message)
    assert cluster[1].raft.followers[NodeId(3)].match_index == 0


# --------------------------------------------------------------------- handing over (§3.10)


def test_transfer_needs_no_timeout():
    """The others vote although they hear the leader, because it started the transfer (§4.2.3)."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    lead(cluster)
    assert cluster[1].raft.transfer_leadership(NodeId(2), cluster[1].now)
    assert cluster[1].raft.is_transferring
    assert cluster[1].propose() is None, "what comes now waits for the next leader"
    cluster[1].settle()
    cluster.collect()
    cluster.deliver()
    assert cluster[2].raft.is_leader
    assert not cluster[1].raft.is_transferring


def test_next_leader_gets_whole_log():
    cluster = RaftCluster(3, settings=PRODUCTION)
    lead(cluster)
    cluster.propose(1)
    cluster[1].raft.transfer_leadership(NodeId(2), cluster[1].now)
    cluster[1].settle()
    cluster.collect()
    told = [packet for packet in cluster.network if isinstance(packet.message, TimeoutNow)]
    assert not told, "it lacks an entry"
    cluster.deliver()
    assert cluster[2].raft.is_leader
    assert cluster[2].raft.last_index == cluster[1].raft.last_index


def test_transfer_times_out():
    cluster = RaftCluster(3, settings=PRODUCTION)
    lead(cluster)
    cluster.isolate(2)
    assert cluster[1].raft.transfer_leadership(NodeId(2), cluster[1].now)
    cluster.run(TIMEOUT + HEARTBEAT)
    assert cluster[1].raft.is_leader
    assert not cluster[1].raft.is_transferring
    assert cluster.propose(1) is not None


@pytest.mark.parametrize("to", [1, 4, 9])
def test_transfer_to_voters_only(to):
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.add(4)
    cluster.change(1, configuration.with_learner(Member(NodeId(4)), promote=False))
    cluster.run(HEARTBEAT)
    assert not cluster[1].raft.transfer_leadership(NodeId(to), cluster[1].now)
    assert not cluster[2].raft.transfer_leadership(NodeId(3), cluster[2].now)


def test_forwarded_waits_for_next_leader():
    cluster = RaftCluster(3, settings=PRODUCTION)
    lead(cluster)
    cluster.isolate(2)
    cluster[1].raft.transfer_leadership(NodeId(2), cluster[1].now)
    assert cluster[3].raft.forward(7, b"data", cluster[3].now)
    cluster[3].settle()
    cluster.collect()
    cluster.deliver()
    assert cluster[1].forwarded == []
    cluster.run(TIMEOUT + HEARTBEAT)
    assert [proposal.data for proposal in cluster[1].forwarded] == [b"data"]


def test_forwarded_goes_to_next_leader():
    """The old leader holds it until the transfer ends, and then refuses it."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    lead(cluster)
    hand_over(cluster, 1, to=2)
    assert cluster[3].raft.forward(7, b"data", cluster[3].now)
    cluster[3].settle()
    cluster.collect()
    cluster.deliver(lambda packet: packet.to == 1)
    assert cluster[1].forwarded == []
    cluster.deliver()
    assert cluster[2].raft.is_leader
    assert [proposal.data for proposal in cluster[1].forwarded] == [b"data"]
    assert cluster[1].propose() is None


def test_timeout_now_is_sent_once():
    """If it is lost, the transfer times out. A second one could arrive after that."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    lead(cluster)
    hand_over(cluster, 1, to=2)
    orders = 0
    for _ in range(2 * TIMEOUT // HEARTBEAT):
        orders += sum(isinstance(packet.message, TimeoutNow) for packet in cluster.network)
        cluster.drop(lambda packet: isinstance(packet.message, TimeoutNow))
        cluster.deliver(lambda packet: not isinstance(packet.message, TimeoutNow))
        cluster.advance(HEARTBEAT)
        cluster.wake()
    assert orders == 1
    assert cluster[1].raft.is_leader
    assert cluster.propose(1) is not None


def test_second_transfer_is_refused():
    cluster = RaftCluster(3, settings=PRODUCTION)
    lead(cluster)
    cluster.isolate(2)
    assert hand_over(cluster, 1, to=2)
    assert not hand_over(cluster, 1, to=3)
    cluster.run(TIMEOUT)
    assert hand_over(cluster, 1, to=3)


def test_transfer_end_is_a_deadline():
    """The timer is due exactly at the end of the transfer, and no longer after it."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    lead(cluster)
    cluster.isolate(2)
    hand_over(cluster, 1, to=2)
    end = cluster[1].now + TIMEOUT
    cluster.run(TIMEOUT - 1)
    assert cluster[1].raft.is_transferring
    assert cluster[1].raft.deadline() == end
    cluster.run(1)
    assert not cluster[1].raft.is_transferring
    due = cluster[1].raft.deadline()
    assert due is not None
    assert due > cluster[1].now


def test_no_promotion_during_transfer():
    cluster = RaftCluster(3, settings=PRODUCTION)
    configuration = lead(cluster)
    cluster.add(4)
    cluster.isolate(2)
    cluster.change(1, configuration.with_learner(Member(NodeId(4)), promote=True))
    hand_over(cluster, 1, to=2)
    cluster.run(TIMEOUT - HEARTBEAT)
    assert cluster[4].raft.last_index == cluster[1].raft.last_index
    assert ids(cluster[1].raft.configuration) == ((1, 2, 3), (4,))
    cluster.run(2 * HEARTBEAT)
    assert ids(cluster[1].raft.configuration) == ((1, 2, 3, 4), ())


def test_transfer_vote_despite_leader():
    """ "I have permission to disrupt the leader", says the request (§4.2.3)."""
    for is_transfer in (False, True):
        cluster = RaftCluster(3, settings=PRODUCTION)
        lead(cluster)
        cluster.drop()
        cluster[3].receive(
            2,
            RequestVote(
                99, 2, cluster[3].raft.last_index, last_log_term=1, is_transfer=is_transfer
            ),
        )
        answer = cluster[3].take_one(RequestVoteAnswer)
        assert answer.vote_granted == is_transfer
        assert cluster[3].raft.current_term == (2 if is_transfer else 1)


def test_server_without_snapshot_ignores_order():
    """Without its snapshot it could not serve. The leader cancels the transfer and stays leader."""
    server = Server(
        2, durable=durable_state(snapshot=(5, 1), snapshot_is_lost=True), settings=PRODUCTION
    )
    server.receive(1, TimeoutNow(5, term=1))
    assert (server.raft.role_name, server.raft.current_term) == ("follower", 1)


def test_old_order_is_ignored():
    cluster = RaftCluster(3, settings=PRODUCTION)
    lead(cluster)
    cluster.run(HEARTBEAT)
    cluster[2].receive(1, TimeoutNow(LATER, term=0))
    assert cluster[2].raft.role_name == "follower"
    cluster[2].receive(1, TimeoutNow(LATER, term=1))
    assert cluster[2].raft.role_name == "candidate"


@pytest.mark.parametrize("link_breaks", [False, True])
def test_abandoned_order_costs_no_term(*, link_breaks):
    """A late TimeoutNow must not start an election after the transfer was cancelled."""
    cluster = RaftCluster(3, settings=PRODUCTION)
    lead(cluster)
    hand_over(cluster, 1, to=2)
    (late,) = [packet for packet in cluster.network if isinstance(packet.message, TimeoutNow)]
    cluster.drop(lambda packet: packet is late)
    cluster.run(3 * TIMEOUT)
    if link_breaks:  # then it is a pre-candidate when the order arrives
        cluster[2].raft.link_changed(NodeId(1), up=False, now=cluster[2].now)
        cluster.advance(HEARTBEAT)
        cluster[2].wake()
        assert cluster[2].raft.role_name == "pre-candidate"
    cluster.hand_over(late)
    cluster.deliver()
    assert cluster[1].raft.is_leader
    assert cluster[1].raft.current_term == 1


def test_server_without_snapshot_and_members():
    """It knows only the members that the cluster was started with, and must not count them as
    committed.

    Otherwise it would refuse a leader that has since lost its data and rejoined, although it may
    need that leader's snapshot.
    """
    started_with = Configuration(voters=(Member(NodeId(1)), Member(NodeId(2))))
    lost = SnapshotMetadata(index=9, term=1, time_ms=0, configuration=started_with)
    raft = Raft(
        NodeId(1),
        durable=DurableState(term=1, voted_for=None, snapshot=lost, snapshot_is_lost=True),
        settings=PRODUCTION,
        rng=random.Random(0),
        now=0,
    )
    assert raft.membership == Membership(started_with, 0, committed=None, committed_index=0)
    assert not raft.configuration_is_committed


def test_previous_members_are_certain():
    """After a restart no entry is known to be committed. But members change one at a time, so the
    configuration before the last one must be.

    Otherwise a node that has rejoined could not prove it after all nodes restarted. A node that had
    missed the change would refuse it, even if the cluster needs both for a majority.
    """
    cluster = RaftCluster(3, settings=PRODUCTION)
    before = lead(cluster)
    cluster.add(4)
    change = before.with_learner(Member(NodeId(4)), promote=False)
    entry = cluster[1].raft.change_configuration(change, cluster[1].now)
    assert isinstance(entry, Entry)
    cluster.run(HEARTBEAT)
    further = change.without(NodeId(4))
    last = cluster[1].raft.change_configuration(further, cluster[1].now)
    assert isinstance(last, Entry)
    cluster.run(2 * HEARTBEAT)
    assert cluster[2].raft.membership == Membership(further, last.index, further, last.index)
    cluster.crash(2)
    cluster.restart(2)
    assert cluster[2].raft.membership == Membership(further, last.index, change, entry.index)
