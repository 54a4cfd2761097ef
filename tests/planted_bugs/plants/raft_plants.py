"""Bugs planted in the Raft core."""

import msgspec

from quorate.raft import core
from quorate.raft.configuration import Configuration
from quorate.raft.core import Raft
from quorate.raft.follower.acceptance import Acceptance
from quorate.raft.leader.leader import Leader
from quorate.raft.leader.reads import ReadRounds
from quorate.raft.log import RaftLog
from quorate.raft.messages import AppendEntriesAnswer
from quorate.raft.persistence import Persistence
from quorate.raft.records import Promise
from quorate.wire.peer_link import PeerConnection

# ---------------------------------------------------------------------- what must be durable


def vote_not_persisted(patches):
    take_write = Persistence.take_write

    def without_vote(self):
        write = take_write(self)
        return None if write is None else msgspec.structs.replace(write, voted_for=None)

    patches.setattr(Persistence, "take_write", without_vote)


def term_not_persisted(patches):
    def adopt_term(self, term):
        self.current_term = term
        self.voted_for = None

    patches.setattr(Persistence, "adopt_term", adopt_term)


def follower_answers_before_sync(patches):
    def promise_of_entries(_self, _last_index):
        return Promise(write=0, last_index=0)

    patches.setattr(Persistence, "promise_of_entries", promise_of_entries)


def leader_counts_itself_before_sync(patches):
    def match_index_of(self, node):
        if node == self._me:
            return self._persistence.log.last_index
        return self.progress[node].match_index

    patches.setattr(Leader, "match_index_of", match_index_of)


def old_write_covers_new_entries(patches):
    truncate_from = Persistence.truncate_from

    def without_lowering(self, index):
        in_flight = self._in_flight_last_index
        truncate_from(self, index)
        self._in_flight_last_index = in_flight

    patches.setattr(Persistence, "truncate_from", without_lowering)


def truncation_keeps_durable_index(patches):
    truncate_from = Persistence.truncate_from

    def without_lowering(self, index):
        durable = self.durable_index
        truncate_from(self, index)
        self.durable_index = durable

    patches.setattr(Persistence, "truncate_from", without_lowering)


# ---------------------------------------------------------------------- what is committed


def old_terms_committed_by_counting(patches):
    def by_counting(*, commit_index, current_term, log, configuration, match_index_of):
        del current_term, log
        return max(commit_index, configuration.majority_value(match_index_of))

    patches.setattr(core, "advanced_commit_index", by_counting)


def half_is_a_majority(patches):
    def majority(self):
        return (len(self.voters) + 1) // 2 if len(self.voters) < 5 else 2

    patches.setattr(Configuration, "majority", property(majority))


def all_servers_needed(patches):
    patches.setattr(Configuration, "majority", property(lambda self: len(self.voters)))


def vote_for_shorter_log(patches):
    def is_up_to_date(_self, *, last_log_index, last_log_term):
        del last_log_index, last_log_term
        return True

    patches.setattr(RaftLog, "is_up_to_date", is_up_to_date)


def commit_index_beyond_new_entries(patches):
    receive = Raft._receive_append_entries

    def believing_all(self, sender, request):
        receive(self, sender, request)
        matches = self._log.term_at(request.prev_log_index) == request.prev_log_term
        if matches and request.term == self.current_term:
            commit_index = min(request.leader_commit, self._log.last_index)
            self.commit_index = max(self.commit_index, commit_index)

    patches.setattr(Raft, "_receive_append_entries", believing_all)


def conflict_answered_with_success(patches):
    def accept(self, sender, request, *, conflict_index, conflict_term):
        del conflict_index, conflict_term
        self._outbox.send(
            sender,
            AppendEntriesAnswer(
                id=request.id,
                term=self._persistence.current_term,
                success=True,
                match_index=min(request.prev_log_index, self._log.last_index),
                conflict_index=0,
                conflict_term=0,
            ),
        )

    patches.setattr(Acceptance, "refuse", accept)


def late_request_truncates_log(patches):
    take_in = Acceptance._store

    def exactly(self, entries, *, commit_index):
        take_in(self, entries, commit_index=commit_index)
        last = max(entries[-1].index, commit_index, self._log.start.index) if entries else 0
        if 0 < last < self._log.last_index:
            self._persistence.truncate_from(last + 1)

    patches.setattr(Acceptance, "_store", exactly)


# ---------------------------------------------------------------------- reads


def reads_without_majority(patches):
    take_confirmed = ReadRounds.take_confirmed

    def unconfirmed(self, _acknowledged_id):
        return take_confirmed(self, self.first_id)

    patches.setattr(ReadRounds, "take_confirmed", unconfirmed)


def read_confirmed_by_old_answer(patches):
    begin = ReadRounds.begin

    def begin_earlier(self, *, read_index, first_id, ask_all_at):
        begin(self, read_index=read_index, first_id=first_id - 10, ask_all_at=ask_all_at)

    patches.setattr(ReadRounds, "begin", begin_earlier)


def reads_before_first_commit(patches):
    patches.setattr(Raft, "has_committed_in_term", property(lambda _self: True))


# ---------------------------------------------------------------------- stepping down


def receipts_keep_a_deaf_leader(patches):
    patches.setattr(PeerConnection, "receipts_are_contact", lambda _self, **_heard_at: True)
