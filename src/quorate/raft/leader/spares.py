"""Batches replication to *spare* followers, which are those not needed to form a majority.

Each request costs a follower a wake-up and an fsync, and costs the leader two system calls. With
three servers, the leader and one follower can commit an entry. Sending entries to the other
follower later and in batches saves most of its cost.

Time is divided into *periods* of `spare_delay_us`. A period starts with an entry that closely
follows another, and the slowest followers are spare until the period ends. They then get all of the
period's entries, as if a slow link had delayed them. So safety does not depend on this module.

A follower whose clients read or wait needs each entry soon anyway. So that follower should be part
of the majority and another one should be spare, unless this would slow down commits.

If a period's first entry is still uncommitted when the period ends, a disk or a link is slow, and
the spare followers might have helped. No follower is then spare for `PAUSE_US`.
"""

from typing import Final

from quorate.raft.configuration import Configuration, NodeId
from quorate.raft.leader.progress import Progress

PAUSE_US: Final = 200_000
"""How long batching stops: for all followers after a late commit, and for one with clients."""
HEAD_START_US: Final = 500
"""A follower with clients that read or wait counts as this much quicker than it is."""


class Spares:
    """Chooses the followers from which the leader temporarily holds back new entries.

    Args:
        delay_us: the length of a period; 0 if no follower is ever spare.

    Attributes:
        nodes: the spare followers.
        until: when the current period ends; None if there is no period.
    """

    def __init__(self, delay_us: int) -> None:
        self.nodes: list[NodeId] = []
        self.until: int | None = None
        self._delay_us = delay_us
        self._first_index = 0
        self._paused_until = 0
        self._lone_from = 0  # an entry after this time would probably be alone in its period

    def begin_period(
        self, index: int, followers: dict[NodeId, Progress], configuration: Configuration, now: int
    ) -> None:
        """Starts a period at a new entry, unless a period is running or a follower is lagging."""
        is_lone, self._lone_from = now >= self._lone_from, now + self._delay_us
        if not self._delay_us or is_lone or self.until is not None or now < self._paused_until:
            return
        voters: list[tuple[int, NodeId]] = []
        for node, progress in followers.items():
            if node not in configuration.voter_ids:
                continue
            if progress.probing or progress.lacks_log or progress.next_index < index:
                return
            unanswered_us = now - progress.timed_at if progress.timed_id else 0
            answer_us = max(progress.answer_time_us, unanswered_us)
            has_clients = progress.has_clients(now)
            voters.append((answer_us - HEAD_START_US if has_clients else answer_us, node))
        voters.sort(reverse=True)
        count = len(configuration.voters) - configuration.majority
        self.nodes = [
            node for _, node in voters[:count] if now >= followers[node].has_clients_until
        ]
        if self.nodes:
            self.until, self._first_index = now + self._delay_us, index

    def note_clients(self, node: NodeId, progress: Progress, now: int) -> None:
        """Keeps a follower from being spare for a while, because its clients wait for entries."""
        progress.has_clients_until = now + PAUSE_US
        if node in self.nodes:
            self.end_period()

    def expire(self, commit_index: int, now: int) -> None:
        """Ends the period if its time is over."""
        if self.until is None or now < self.until:
            return
        if commit_index < self._first_index:
            self.pause(now)
        else:
            self.end_period()

    def end_period(self) -> None:
        """Lets all followers get the entries that they lack."""
        self.nodes, self.until = [], None

    def pause(self, now: int) -> None:
        """Ends the period, and prevents a new one for `PAUSE_US`."""
        self.end_period()
        self._paused_until = now + PAUSE_US
