"""Bugs planted between the log and the clients: sessions, replica, gateway."""

from quorate.node.calls.replies import NOT_EXECUTED
from quorate.node.connections.connection import Connection
from quorate.node.in_flight import session_requests as calls
from quorate.node.in_flight.own_session import OwnSession
from quorate.node.node import Node
from quorate.replica.outcomes import Completed
from quorate.replica.pace import Pace
from quorate.replica.reads import IndexedReads
from quorate.replica.session import Session
from quorate.replica.sessions import SessionTable
from quorate.replica.submissions import Submissions

# ---------------------------------------------------------------------- sessions


def _before_execution(patches, prepare):
    execute = SessionTable._execute

    def prepared(self, session, submission, *rest):
        prepare(session, submission.first_seq)
        return execute(self, session, submission, *rest)

    patches.setattr(SessionTable, "_execute", prepared)


def duplicates_not_detected(patches):
    def forget_the_replies(session, first_seq):
        session.stored.clear()
        session.reply_bytes = 0
        session.last_seq = first_seq - 1

    _before_execution(patches, forget_the_replies)


def ordered_session_ignores_gaps(patches):
    def close_the_gap(session, first_seq):
        session.last_seq = first_seq - 1

    _before_execution(patches, close_the_gap)


def acknowledged_writes_repeated(patches):
    def forget_acked(session, first_seq):
        session.acked = min(session.acked, first_seq - 1)
        session.last_seq = min(session.last_seq, first_seq - 1)

    _before_execution(patches, forget_acked)


def replies_never_freed(patches):
    def acknowledge(self, acked):
        self.acked = max(self.acked, acked)
        self.last_seq = max(self.last_seq, acked)

    patches.setattr(Session, "acknowledge", acknowledge)


def sessions_never_expire(patches):
    patches.setattr(SessionTable, "expire", lambda _self, _time_ms: None)


def sessions_never_evicted(patches):
    patches.setattr(SessionTable, "_make_room", lambda _self, _time_ms: True)


# ---------------------------------------------------------------------- replica


def term_of_proposal_ignored(patches):
    applied = Submissions.applied

    def without_term(self, entry, results):
        proposed = self._proposed.get(entry.index)
        if proposed is not None:
            proposed.term = entry.term
        applied(self, entry, results)

    def complete_those_that_there_are(self, tickets, results, *, from_peer):
        for ticket, result in zip(tickets, results, strict=False):
            self._outcomes.append(Completed(ticket, result, from_peer))

    patches.setattr(Submissions, "applied", without_term)
    patches.setattr(Submissions, "_complete", complete_those_that_there_are)


def overwritten_write_acknowledged(patches):
    """The client is not told either when its server stops leading."""
    term_of_proposal_ignored(patches)
    patches.setattr(Submissions, "interrupt_if_deposed", lambda _self: None)


def entries_applied_again(patches):
    machines = {}
    init = Node.__init__

    def with_the_machine_of_before(self, identity, **rest):
        init(self, identity, **rest)
        kept = machines.setdefault(identity.node, self.state._machine)
        self.state._machine = kept

    patches.setattr(Node, "__init__", with_the_machine_of_before)


def read_before_index_applied(patches):
    take_ready = IndexedReads.take_ready

    def too_early(self, last_applied):
        del last_applied
        return take_ready(self, 2**63)

    patches.setattr(IndexedReads, "take_ready", too_early)


def read_index_serves_later_reads(patches):
    confirm = IndexedReads.confirm

    def all_confirmed(self, index):
        assert self._requested is not None
        self._requested.update(self._arrived)
        self._arrived.clear()
        confirm(self, index)

    patches.setattr(IndexedReads, "confirm", all_confirmed)


# ---------------------------------------------------------------------- gateway


def expired_session_resends_writes(patches):
    def expire(self):
        self._queued.extendleft(reversed(self._outstanding))
        self._outstanding.clear()
        self._session = None
        self._epoch += 1
        self._must_repeat = False

    patches.setattr(OwnSession, "_expire", expire)


def interrupted_write_in_new_session(patches):
    """It may be executed in the old session too."""
    repeat = OwnSession._repeat

    def interrupted(self, ticket, now):
        attempt = self._attempts.pop(ticket)
        if attempt.session == 0:
            repeat(self, attempt)
        elif attempt.epoch == self._epoch:
            self._queued.extendleft(reversed(self._outstanding))
            self._outstanding.clear()
            self._session = None
            self._epoch += 1
        self._retry_at = now + self._limits.retry_delay_us

    patches.setattr(OwnSession, "interrupted", interrupted)


def timed_out_write_not_executed(patches):
    abandon = OwnSession.abandon

    def certain(self, write, reason):
        self._settle_rest(write, reason or NOT_EXECUTED)
        abandon(self, write, reason)

    patches.setattr(OwnSession, "abandon", certain)


def expiry_of_repeated_call_reported(patches):
    """A later submission of the same write may still be executed."""
    patches.setattr(calls, "_OF_ONE_SUBMISSION", ())


def progress_excuses_any_lag(patches):
    patches.setattr(Pace, "_measure_lag", lambda *_: None)


def read_overtakes_own_writes(patches):
    patches.setattr(Connection, "may_begin", lambda _self, _request: True)
