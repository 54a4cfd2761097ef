"""Bugs planted in the founding of a cluster."""

import msgspec

from quorate.cluster.founding import Founding
from quorate.cluster.peer_admission import PeerAdmission
from quorate.codec import origin
from quorate.raft.core import Raft


def _trust_what_another_has_heard(patches):
    choose = Founding._choose

    def choose_without_answers(self, now):
        answers = self._answers(now)
        for hello in answers.values():
            theirs = hello.origin
            names_all = len(theirs.founders) == len(self._members.voters) and self._names_me(theirs)
            if names_all and not self.members_with_data and self._is_viable(theirs, answers):
                return theirs
        return choose(self, now)

    patches.setattr(Founding, "_choose", choose_without_answers)


def empty_node_votes_for_any_member(patches):
    """The rule of commit 0a299c1: an empty node waits before it stands, but always votes."""
    _trust_what_another_has_heard(patches)  # it asked at the ports for clients, not peers
    receive, refusal = Raft.receive, PeerAdmission._refusal

    def receive_and_vote(self, sender, message, now):
        is_abstaining, self._is_abstaining = self._is_abstaining, False
        receive(self, sender, message, now)
        self._is_abstaining = is_abstaining

    def by_earlier_links_alone(self, mine, theirs, now, acknowledged):
        unnamed = msgspec.structs.replace(mine.origin, founders={})
        mine = msgspec.structs.replace(mine, origin=unnamed)
        return refusal(self, mine, theirs, now, acknowledged)

    patches.setattr(Raft, "receive", receive_and_vote)
    patches.setattr(Founding, "is_foreign", lambda _self, _hello: False)
    patches.setattr(PeerAdmission, "_refusal", by_earlier_links_alone)
    patches.setattr(PeerAdmission, "link_for_messages", PeerAdmission.outgoing)


def foundings_share_an_identity(patches):
    patches.setattr(origin, "identity_from", lambda _facts: "one name")


def majority_founds(patches):
    silent_members = Founding.silent_members

    def unless_a_minority(self, now):
        silent = silent_members(self, now)
        return silent if 2 * len(silent) >= len(self._members.voters) else []

    patches.setattr(Founding, "silent_members", unless_a_minority)
