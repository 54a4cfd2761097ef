"""Bugs planted in the rule by which a follower commits before its leader."""

from quorate.raft.leader.leader import Leader
from quorate.raft.offers import Offers


def read_index_ignores_offers(patches):
    patches.setattr(Leader, "read_index", lambda _self, commit_index: commit_index)


def offer_used_before_sync(patches):
    def advanced_commit_index(self, commit_index):
        index, term = min(self._index, self._log.last_index), self._persistence.current_term
        is_usable = index > commit_index and self._log.term_at(index) == self._term == term
        return index if is_usable and self._log.configuration_index <= index else commit_index

    patches.setattr(Offers, "advanced_commit_index", advanced_commit_index)


def offer_used_in_another_term(patches):
    def advanced_commit_index(self, commit_index):
        index = min(self._index, self._persistence.durable_index)
        return max(index, commit_index) if self._log.configuration_index <= index else commit_index

    patches.setattr(Offers, "advanced_commit_index", advanced_commit_index)


def offers_among_five(patches):
    def are_possible_with(self, _peer, commit_index):
        return self.are_allowed and self._log.configuration_index <= commit_index

    patches.setattr(Offers, "are_possible_with", are_possible_with)
