"""What a follower does with its leader's entries: Figure 2, AppendEntries, steps 2 to 4.

`core` checks that the sender is the leader, and advances the commit index afterwards.
"""

from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry
from quorate.raft.messages import AppendEntries, AppendEntriesAnswer
from quorate.raft.outbox import Outbox
from quorate.raft.persistence import Persistence


class Acceptance:
    """Checks requests against the log, stores their entries, and answers.

    Args:
        persistence: the log.
        outbox: sends each answer when the state that it reports is durable.

    Attributes:
        wants_commits: see `AppendEntriesAnswer`.
        is_applying: see `AppendEntriesAnswer`.
        majority_applied: see `Raft.majority_applied`.
        leader_time_ms: see `Raft.reported_at_ms`.
        leader_stalled_ms: see `Raft.leader_stalled_ms`.
        is_leader_in_debt: see `Raft.is_leader_in_debt`.
    """

    def __init__(self, persistence: Persistence, outbox: Outbox) -> None:
        self.wants_commits = False
        self.is_applying = False
        self.majority_applied = 0
        self.leader_time_ms = 0
        self.leader_stalled_ms: int | None = None
        self.is_leader_in_debt = False
        self._persistence = persistence
        self._log = persistence.log
        self._outbox = outbox

    def note_pace(self, request: AppendEntries) -> None:
        """Records the time, stall, debt and applied index from the leader's newest request."""
        self.leader_time_ms = request.time_ms
        self.is_leader_in_debt = request.is_in_debt
        self.leader_stalled_ms = stalled_ms = request.stalled_ms
        self.majority_applied = (
            request.leader_commit if stalled_ms is None else request.majority_applied
        )

    def accept(
        self, sender: NodeId, request: AppendEntries, *, commit_index: int, applied_index: int
    ) -> int | None:
        """Answers a request of the current leader.

        Args:
            sender: the leader.
            request: the leader's request.
            commit_index: entries up to here never change (Raft §5.4).
            applied_index: the last applied entry, which the answer reports.

        Returns:
            The index up to which the log is now known to match the leader's; None if the request
            was refused.
        """
        previous = request.prev_log_index
        # "2. Reply false if log doesn't contain an entry at prevLogIndex whose term matches
        # prevLogTerm". What a snapshot covers is committed, so it matches.
        if previous > self._log.last_index:
            conflict_index = self._log.last_index + 1
            self.refuse(sender, request, conflict_index=conflict_index, conflict_term=0)
            return None
        if previous >= self._log.first_index - 1:
            term = self._log.term_at(previous)
            assert term is not None
            if term != request.prev_log_term:
                assert previous > commit_index, "a committed entry never changes (§5.4)"
                first = self._log.first_index_of_term_at(previous)
                self.refuse(sender, request, conflict_index=first, conflict_term=term)
                return None
        self._store(request.entries, commit_index=commit_index)
        match_index = previous + len(request.entries)
        answer = AppendEntriesAnswer(
            id=request.id,
            term=self._persistence.current_term,
            success=True,
            match_index=match_index,
            conflict_index=0,
            conflict_term=0,
            applied_index=applied_index,
            wants_commits=self.wants_commits,
            is_applying=self.is_applying,
        )
        self._outbox.send_after(self._persistence.promise_of_entries(match_index), sender, answer)
        return match_index

    def refuse(
        self, sender: NodeId, request: AppendEntries, *, conflict_index: int, conflict_term: int
    ) -> None:
        """Rejects a request because its term is old or the logs do not match (hints: §5.3)."""
        answer = AppendEntriesAnswer(
            id=request.id,
            term=self._persistence.current_term,
            success=False,
            match_index=0,
            conflict_index=conflict_index,
            conflict_term=conflict_term,
        )
        self._outbox.send_after(self._persistence.promise_of_vote(), sender, answer)

    def _store(self, entries: tuple[Entry, ...], *, commit_index: int) -> None:
        """Stores entries that follow a matching one, and removes what conflicts with them."""
        # "3. If an existing entry conflicts with a new one (same index but different terms), delete
        # the existing entry and all that follow it. 4. Append any new entries not already in the
        # log". Without a conflict nothing is deleted, because the request may be an old one that a
        # newer one has overtaken.
        for position, entry in enumerate(entries):
            if entry.index < self._log.first_index:
                continue
            term = self._log.term_at(entry.index)
            if term == entry.term:
                continue
            if term is not None:
                assert entry.index > commit_index, "a committed entry never changes (§5.4)"
                self._persistence.truncate_from(entry.index)
            self._persistence.append(entries[position:])
            return
