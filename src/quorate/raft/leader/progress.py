"""Tracks what a leader knows about one follower's log, and controls the flow of AppendEntries.

As long as the follower needs no snapshot, it is in one of two states, as in the dissertation's
pipelining (§10.2.2):

* probing: the leader does not know where the logs match. It sends one request at a time, until one
  succeeds.
* pipelining: the logs match up to `match_index`, and the leader keeps sending without waiting, up
  to a limit on unanswered requests. `next_index` runs ahead of the answers.

A request that fails or times out returns the follower to probing. Each request in flight occupies a
*slot*. The slot is freed when the answer arrives or the slot's own timer expires, regardless of
what happens to the call that carried the request.

A follower that is far behind *catches up*: it gets a snapshot if it needs one, and then receives
the log in rounds (dissertation §4.2.1). Each round ends at the commit index that the leader had
when the round started. The follower has caught up when a round leaves little to send.
"""

from typing import Final

from quorate.raft.deadlines import earliest
from quorate.raft.leader.snapshot_transfer import SnapshotTransfer

MAX_EXPIRED_PROBES: Final = 8
"""How many of the latest timed-out probes are remembered while probing."""


class SentAppend:
    """One unanswered AppendEntries with entries (or a probe)."""

    __slots__ = ("expires_at", "extra_us", "prev_log_index")

    def __init__(self, prev_log_index: int, expires_at: int, extra_us: int) -> None:
        self.prev_log_index = prev_log_index
        self.expires_at = expires_at
        """When the request counts as lost."""
        self.extra_us = extra_us
        """The time allowed for a large entry beyond `append_timeout_us`."""


class Progress:
    """One follower, as its leader sees it.

    Args:
        next_index: the first entry to send, initially the one after the leader's last entry.
        now: the current time.
        first_id: the id that the leader's next request will have.

    Attributes:
        first_id: the lowest request id whose answer counts. Earlier answers may come from a former
            member with the same id and other data.
        match_index: the index up to which its log is known to be durable and to match the leader's.
        applied_index: the last applied index that it has reported; 0 if none.
        is_applying: whether it had not finished that entry.
        next_index: the first entry to send next.
        probing: whether the leader is still searching for the point where the logs match.
        acknowledged_id: the greatest id of a request of this leader that was answered in its
            term. The follower acknowledged the leader some time after it was sent.
        last_contact_at: when an answer last came, in microseconds.
        is_cut_off: whether its link was lost, and nothing was heard since.
        is_silent: whether it has not answered for so long that it gets only heartbeats.
        last_sent_at: when anything was last sent, in microseconds; None before that.
        last_sent_id: the id of the last request that was sent.
        answer_time_us: how long the last timed answer took. One answer is timed at a time.
        timed_id: the request whose answer is timed; 0 if none is in flight.
        timed_at: when that request was sent.
        commit_index_sent: the commit index that it will have once everything sent has arrived.
        commit_index_awaited: the commit index that a read or a client of this follower waits for.
        read_index: the highest read index that it was given, which may not be committed yet.
        wants_commits: whether its last answer asked to learn of each commit promptly.
        has_clients_until: until when further requests of its clients are expected.
        needed_index: the index that a snapshot must cover because the follower has lost its own; 0
            if it has not.
        is_offered_snapshot: whether it is sent a snapshot in addition to the entries.
        transfer: the snapshot being sent to it, if any.
        installed_index: the index of the last snapshot that it has received; 0 if there is none.
        round_end: the last index of its current or latest round of catching up.
        advanced_at: when it last acknowledged new chunks or entries, reported entries that it has
            yet to apply, or answered before a transfer began; None if it never did.
    """

    def __init__(self, *, next_index: int, now: int, first_id: int) -> None:
        self.first_id = first_id
        self.match_index = 0
        self.applied_index = 0
        self.is_applying = False
        self.next_index = next_index
        self.probing = True
        self.acknowledged_id = 0
        self.last_contact_at = now
        self.is_cut_off = False
        self.is_silent = False
        self.last_sent_at: int | None = None
        self.last_sent_id = 0
        self.answer_time_us = 0
        self.timed_id = 0
        self.timed_at = 0
        self.commit_index_sent = 0
        self.commit_index_awaited = 0
        self.read_index = 0
        self.wants_commits = False
        self.has_clients_until = 0
        self.needed_index = 0
        self.is_offered_snapshot = False
        self.transfer: SnapshotTransfer | None = None
        self.installed_index = 0
        self.round_end = 0
        self.advanced_at: int | None = None
        self._slots: dict[int, SentAppend] = {}
        self._large_id = 0  # the unanswered request with a large entry
        self._expired_probes: dict[int, SentAppend] = {}

    @property
    def lacks_log(self) -> bool:
        """Whether the follower needs a snapshot or much of the log, even if it has stalled."""
        return self.transfer is not None or self.match_index < self.round_end

    @property
    def is_restoring(self) -> bool:
        """Whether the follower has received a snapshot, and has applied no entry after it."""
        return self.installed_index > 0 and self.applied_index <= self.installed_index

    @property
    def awaits_commit_index(self) -> bool:
        """Whether the follower waits for a commit index that has not been sent to it."""
        return self.commit_index_sent < self.commit_index_awaited <= self.match_index

    def has_clients(self, now: int) -> bool:
        """Whether clients of the follower wait for entries, or have done so recently."""
        return self.wants_commits or now < self.has_clients_until

    def may_send(self, max_in_flight: int) -> bool:
        """Whether another AppendEntries with entries may be sent now."""
        if self.is_silent:
            return False
        return len(self._slots) < (1 if self.probing or self._large_id else max_in_flight)

    def sent(
        self,
        request_id: int,
        *,
        prev_log_index: int,
        last_index: int,
        expires_at: int,
        extra_us: int = 0,
    ) -> None:
        """Notes an AppendEntries with the entries up to `last_index`.

        Args:
            request_id: the id of the request.
            prev_log_index: the index before its first entry.
            last_index: the index of its last entry.
            expires_at: when it counts as lost.
            extra_us: the part of the timeout that allows for a large entry; 0 if it has none.
        """
        self._slots[request_id] = SentAppend(prev_log_index, expires_at, extra_us)
        if extra_us:
            self._large_id = request_id
        if not self.probing:
            self.next_index = last_index + 1

    def earliest_expiry(self) -> int | None:
        """Returns when the oldest unanswered request counts as lost, in microseconds."""
        if self._slots:
            for oldest in self._slots.values():
                return oldest.expires_at
        return None

    def deadline(self) -> int | None:
        """Returns when something unanswered has to be sent again, in microseconds."""
        expiry = self.earliest_expiry()
        if self.transfer is None or self.is_silent:
            return expiry
        return earliest(expiry, self.transfer.expires_at)

    def expire(self, now: int) -> None:
        """Continues after the last known match if a request was lost."""
        earliest = self.earliest_expiry()
        if earliest is not None and earliest <= now:
            if self.probing:
                # If all answers came late and late answers were ignored, the search would never
                # end.
                probes = [*self._expired_probes.items(), *self._slots.items()]
                self._expired_probes = dict(probes[-MAX_EXPIRED_PROBES:])
            self._go_back()

    def delivered(self, now: int, timeout_us: int) -> None:
        """Notes that everything sent has arrived, and restarts the timeouts for the answers."""
        for slot in self._slots.values():
            slot.expires_at = now + timeout_us + slot.extra_us
        if self.transfer is not None:
            self.transfer.delivered(now, timeout_us)

    def restart(self) -> None:
        """Forgets unanswered requests and continues after `match_index`."""
        self._go_back()
        self.timed_id = 0
        if self.transfer is not None:
            self.transfer.restart()

    def _go_back(self) -> None:
        # If no match is known yet, the search continues where it was.
        self._slots.clear()
        self._large_id = 0
        self.commit_index_sent = 0
        if not self.probing:
            self.probing = True
            self.next_index = self.match_index + 1

    def succeeded(self, request_id: int, *, match_index: int) -> None:
        """Records the index up to which the follower's log is durable and matches the leader's.

        That stays true for the whole term, so it counts even if the request has timed out.
        """
        answered_in_time = self._slots.pop(request_id, None) is not None
        if request_id == self._large_id:
            self._large_id = 0
        self.match_index = max(self.match_index, match_index)
        self.next_index = max(self.next_index, self.match_index + 1)
        if answered_in_time and self.probing:
            self.probing = False
            self._expired_probes.clear()

    def installed(self, index: int) -> None:
        """Records that the follower has a durable snapshot up to `index`."""
        self.installed_index = index
        self.match_index = max(self.match_index, index)
        self.next_index = max(self.next_index, self.match_index + 1)
        if self.needed_index <= index:
            self.needed_index = 0
        if self.transfer is not None and self.transfer.snapshot.index <= index:
            self.transfer, self.is_offered_snapshot = None, False

    def failed(self, request_id: int, *, next_index: int) -> None:
        """Records that the follower has no matching entry for this request.

        Args:
            request_id: the rejected request. If it has timed out, the answer is ignored unless the
                leader is still probing at the same index.
            next_index: where to try next, according to the answer's hints.
        """
        slot = self._slots.get(request_id)
        if slot is None:
            slot = self._expired_probes.get(request_id)
            if slot is None or not self.probing or slot.prev_log_index != self.next_index - 1:
                return
        self._expired_probes.clear()
        self._slots.clear()
        self._large_id = 0
        self.probing = True
        self.next_index = max(self.match_index + 1, min(next_index, slot.prev_log_index))
