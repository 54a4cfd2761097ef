"""Bugs planted in changes of members, and in the handshake between servers."""

import msgspec

from quorate.cluster import peer_admission, peer_rules
from quorate.cluster.admin_requests import RequestStamps
from quorate.cluster.members import Members
from quorate.cluster.peer_rules import refuse_reason
from quorate.node.in_flight.own_session import OwnSession
from quorate.node.upkeep.preferred_leader import PreferredLeader
from quorate.raft import core
from quorate.raft.commitment import advanced_commit_index
from quorate.raft.configuration import ChangeRefusal, Configuration
from quorate.raft.core import Raft
from quorate.raft.leader.leader import Leader
from quorate.raft.log import RaftLog
from quorate.raft.server_state import ServerState


def change_committed_by_old_majority(patches):
    def by_the_old(*, commit_index, current_term, log, configuration, match_index_of):
        def match_index(node):
            try:
                return match_index_of(node)
            except KeyError:  # it has just been removed
                return 0

        if log.configuration_index > commit_index >= log.snapshot.index:
            configuration = log.configuration_at(commit_index)
        return advanced_commit_index(
            commit_index=commit_index,
            current_term=current_term,
            log=log,
            configuration=configuration,
            match_index_of=match_index,
        )

    patches.setattr(core, "advanced_commit_index", by_the_old)


def _without_refusal(patches, ignored):
    change_refusal = Raft._change_refusal

    def careless(self):
        refusal = change_refusal(self)
        if refusal is ignored:  # what it would have looked at next
            return ChangeRefusal.TRANSFER_UNDER_WAY if self.is_transferring else None
        return refusal

    patches.setattr(Raft, "_change_refusal", careless)


def two_changes_at_once(patches):
    _without_refusal(patches, ChangeRefusal.CHANGE_UNDER_WAY)


def change_before_first_commit(patches):
    _without_refusal(patches, ChangeRefusal.TERM_NOT_COMMITTED)


def learners_count_in_quorum(patches):
    def majority(self):
        return len(self.members) // 2 + 1

    def is_majority(self, ids):
        members = {member.id for member in self.members}
        return len(members & set(ids)) >= majority(self)

    def majority_value(self, value_of):
        values = sorted((value_of(member.id) for member in self.members), reverse=True)
        return values[majority(self) - 1]

    def by_all_members(*, configuration, **others):
        return advanced_commit_index(configuration=Configuration(configuration.members), **others)

    patches.setattr(core, "advanced_commit_index", by_all_members)
    patches.setattr(Configuration, "is_majority", is_majority)
    patches.setattr(Configuration, "majority_value", majority_value)


def snapshot_lacks_members(patches):
    """It has the members as of the snapshot before."""
    snapshot_metadata = Raft.snapshot_metadata

    def of_before(self, index):
        metadata = snapshot_metadata(self, index)
        return msgspec.structs.replace(metadata, configuration=self.snapshot.configuration)

    patches.setattr(Raft, "snapshot_metadata", of_before)


def server_without_its_data_accepted(patches):
    def trusting(mine, theirs, **known):
        reason = refuse_reason(mine, theirs, **known)
        return None if reason is not None and "has lost its data" in reason else reason

    patches.setattr(peer_admission, "refuse_reason", trusting)


def removed_servers_cause_elections(patches):
    """Three rules are missing, each of which would prevent it.

    Removed servers are accepted, there is no PreVote, and servers vote although they hear a leader.
    """
    init = ServerState.__init__

    def without_pre_vote(self, *args, **options):
        init(self, *args, **options)
        self._settings = msgspec.structs.replace(self._settings, pre_vote=False)

    patches.setattr(ServerState, "__init__", without_pre_vote)
    patches.setattr(Raft, "_hears_a_leader", lambda _self: False)
    patches.setattr(peer_rules, "was_removed", lambda _theirs, _membership: False)


def new_data_reuses_old_sessions(patches):
    """A node has the session id of the former node with its number."""
    init = OwnSession.__init__

    def by_number(self, node, boot, limits, *_, encode_reply, **__):
        init(self, node, boot, limits, encode_reply=encode_reply)

    patches.setattr(OwnSession, "__init__", by_number)


def removed_leader_counts_itself(patches):
    """It counts its own log, though it does not vote any more."""
    match_index_of = Leader.match_index_of

    def counting_itself(self, node):
        own = match_index_of(self, self._me)
        removed = not self._configuration.is_voter(self._me)
        return max(own, match_index_of(self, node)) if removed else match_index_of(self, node)

    patches.setattr(Leader, "match_index_of", counting_itself)
    patches.setattr(Leader, "waits_for_followers", lambda _self, _commit_index: False)


def truncation_keeps_configuration(patches):
    truncate_from = RaftLog.truncate_from

    def without_taking_back(self, index):
        known = list(self._configurations)
        truncate_from(self, index)
        self._configurations, self.configuration = known, known[-1][1]

    patches.setattr(RaftLog, "truncate_from", without_taking_back)


def late_request_executed(patches):
    """As in earlier releases, the leader looks neither at the stamp nor at the data id."""
    patches.setattr(RequestStamps, "_check", lambda _self, _stamp: None)
    patches.setattr(Members, "check_data_id", lambda _self, _node, _data_id: None)


def attempts_not_counted(patches):
    log = PreferredLeader._log_attempts
    patches.setattr(
        PreferredLeader, "_log_attempts", lambda self, to, _, now: log(self, to, 0, now)
    )
