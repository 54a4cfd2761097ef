"""A leader's state and rules (Figure 2, "Rules for Servers: Leaders").

`core.Raft` creates a `Leader` when it wins an election, and discards it when it steps down. The
`Leader` sends entries, heartbeats and snapshots, confirms reads, and transfers leadership.
"""

from collections.abc import Set as AbstractSet
from typing import Final

from quorate.raft.configuration import Configuration, NodeId
from quorate.raft.deadlines import earliest
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.leader.catching_up import CatchingUp
from quorate.raft.leader.progress import Progress
from quorate.raft.leader.reads import ReadRounds
from quorate.raft.leader.snapshot_transfer import (
    MAX_BACKOFF,
    MAX_REMEMBERED_CHUNKS,
    SnapshotTransfer,
)
from quorate.raft.leader.spares import Spares
from quorate.raft.messages import (
    AppendEntries,
    AppendEntriesAnswer,
    CommitOffer,
    ForwardPlaced,
    InstallSnapshot,
    InstallSnapshotAnswer,
    SnapshotNeeded,
    TimeoutNow,
)
from quorate.raft.offers import Offers
from quorate.raft.outbox import Outbox
from quorate.raft.persistence import Persistence
from quorate.raft.ready import ChunkToSend, FollowerState, ForwardedProposal
from quorate.raft.records import Read
from quorate.raft.settings import SLOWEST_DISK_BYTES_PER_US, Settings

STANDSTILL_TIMEOUTS: Final = MAX_BACKOFF * MAX_REMEMBERED_CHUNKS
"""The leader stops waiting for a follower that makes no progress for this many append timeouts.

By then an answer to a snapshot chunk would be ignored anyway.
"""

RESENDING_US: Final = 5_000_000
"""A follower that is silent for this long beyond an election timeout gets only heartbeats.

It may be able to receive but not to answer. Resending entries or chunks for ever would waste the
link, and the follower would keep its clients waiting, because data is still arriving.
"""

COMMIT_NOTICE_US: Final = 500
"""A follower with `wants_commits` is sent the commit index after this long without a new commit.

Until then, a new entry may carry the index, so a busy leader sends no extra message.
"""
QUIET_US: Final = 10_000
"""A commit after a pause of this length is reported at once: no entry is likely to follow."""

_DATA: Final = EntryKind.DATA


class LeadershipTransfer:
    """A handover of leadership that is in progress (dissertation §3.10).

    The leader accepts no more proposals, waits until the other server's log equals its own, and
    tells that server to stand for election at once. If there is no new leader within an election
    timeout, it keeps leading.

    Attributes:
        to: the next leader.
        expires_at: when the transfer times out, in microseconds.
        is_sent: whether the next leader was told to stand.
    """

    def __init__(self, to: NodeId, *, expires_at: int) -> None:
        self.to = to
        self.expires_at = expires_at
        self.is_sent = False


class Leader:
    """Replicates the log to the followers.

    Args:
        me: the id of this server.
        settings: timeouts and limits.
        persistence: the log. The leader only appends to it (Raft §5.3).
        outbox: sends the requests.
        offers: decides what may be offered to a follower.
        now: when this server was elected, in microseconds.
        time_ms: cluster time at the election; 0 if it has paused since the last entry.
        carrying: servers to which a large message is in flight. No request to them counts as lost
            meanwhile.
        quarantined_peers: servers that must not be the successor.

    Attributes:
        reads: the reads that wait for confirmation.
        progress: the progress of each other member.
        transfer: the handover of leadership in progress, if any.
        lacks_date: whether cluster time has paused, and no entry has recorded the Unix time since.
        is_quarantined: whether it leads only to pass its log on (`Raft.quarantine`).
        majority_applied: see `AppendEntries`.
        stalled_ms: see `AppendEntries`.
        is_in_debt: see `AppendEntries`.
    """

    def __init__(
        self,
        me: NodeId,
        *,
        settings: Settings,
        persistence: Persistence,
        outbox: Outbox,
        offers: Offers,
        now: int,
        time_ms: int = 0,
        carrying: set[NodeId],
        quarantined_peers: AbstractSet[NodeId] = frozenset(),
    ) -> None:
        self._me = me
        self._carrying = carrying
        self._quarantined_peers = quarantined_peers
        self._settings = settings
        self._heartbeat_interval_us = settings.heartbeat_interval_us
        self._silence_limit_us = settings.election_timeout_us + RESENDING_US
        self._max_in_flight = settings.max_appends_in_flight
        self._large_entry_bytes = settings.large_entry_bytes
        self._persistence = persistence
        self._outbox = outbox
        self._offers = offers
        self._offered_index = 0  # the highest offer
        self._elected_at = now
        self._last_index_at_election = persistence.log.last_index
        self.lacks_date = time_ms == 0 or persistence.log.lacks_date
        self._time_at_election_ms = max(time_ms, persistence.log.last_time_ms)
        self._wanted_index = 0
        self._notice_at: int | None = None
        self._committed_at = now
        self._spares = Spares(settings.spare_delay_us)
        self.reads = ReadRounds()
        self.progress: dict[NodeId, Progress] = {}
        self._catching_up: dict[NodeId, CatchingUp] = {}
        self._track_members(now)
        self.transfer: LeadershipTransfer | None = None
        self.is_quarantined = False
        self.majority_applied = 0
        self.stalled_ms: int | None = None
        self.is_in_debt = False

    # ------------------------------------------------------------------ the log

    def time_ms(self, now: int) -> int:
        """Returns cluster time. It never goes back, and no wall clock can move it."""
        return self._time_at_election_ms + (now - self._elected_at) // 1000

    def reached_at(self, time_ms: int) -> int:
        """Returns when cluster time reaches `time_ms`, in microseconds."""
        return self._elected_at + (time_ms - self._time_at_election_ms) * 1000

    def append(
        self,
        kind: EntryKind,
        now: int,
        *,
        data: bytes = b"",
        configuration: Configuration | None = None,
    ) -> Entry:
        """Appends a new entry, stamped with cluster time."""
        entry = Entry(
            index=self._persistence.log.last_index + 1,
            term=self._persistence.current_term,
            time_ms=self.time_ms(now),
            kind=kind,
            data=data,
            configuration=configuration,
        )
        self._persistence.append((entry,))
        if kind is _DATA:
            self._spares.begin_period(entry.index, self.progress, self._configuration, now)
        else:
            self._spares.end_period()
        return entry

    def match_index_of(self, node: NodeId) -> int:
        """Returns the index up to which a server's durable log matches the leader's.

        For the leader itself that is what its own disk holds, because it writes in parallel with
        its followers (dissertation §10.2.1).
        """
        if node == self._me:
            return self._persistence.durable_index
        return self.progress[node].match_index

    def waits_for_followers(self, commit_index: int) -> bool:
        """Whether a commit needs followers, and none has acknowledged a further entry."""
        for _, progress in self._followers:
            if progress.match_index > commit_index:
                return False
        return self._needed_voters > 0

    # ------------------------------------------------------------------ the members (§4)

    @property
    def _configuration(self) -> Configuration:
        return self._persistence.log.configuration

    def change(self, configuration: Configuration, now: int) -> Entry:
        """Appends a configuration, which this server uses from now on (dissertation §4.1)."""
        entry = self.append(EntryKind.CONFIGURATION, now, configuration=configuration)
        self._track_members(now)
        return entry

    def _track_members(self, now: int) -> None:
        """Keeps one `Progress` for each other member."""
        configuration, last_index = self._configuration, self._persistence.log.last_index
        first_id = self._outbox.next_id
        known = self.progress
        self.progress = {
            member.id: known.get(member.id)
            or Progress(next_index=last_index + 1, now=now, first_id=first_id)
            for member in configuration.members
            if member.id != self._me
        }
        self._followers = list(self.progress.items())  # compiled, a loop over a list is quicker
        voters = configuration.voter_ids
        self._other_voters = sorted([each for each in self._followers if each[0] in voters])
        self._needed_voters = configuration.majority - (self._me in voters)  # besides this server
        self._catching_up = {
            node: self._catching_up.get(node) or CatchingUp(last_index=last_index, now=now)
            for node in configuration.promoting
            if node != self._me
        }

    def learner_to_promote(self, now: int) -> NodeId | None:
        """Returns a learner whose log has caught up; None if there is none."""
        if not self._catching_up:
            return None
        for node, rounds in self._catching_up.items():
            if rounds.has_caught_up(now, self._settings.election_timeout_us):
                return node
        return None

    def _is_in_touch(self, progress: Progress, now: int) -> bool:
        """Whether a follower has answered within an election timeout and its link still exists."""
        silent_us = now - progress.last_contact_at
        return silent_us < self._settings.election_timeout_us and not progress.is_cut_off

    @property
    def is_cut_off(self) -> bool:
        """Whether so many links to voters are lost that nothing can be committed."""
        lacking = self._needed_voters
        for _, progress in self._other_voters:
            if not progress.is_cut_off:
                lacking -= 1
        return lacking > 0

    def followers(self, now: int) -> dict[NodeId, FollowerState]:
        """Returns what is known of each other member."""
        return {
            node: FollowerState(
                match_index=progress.match_index,
                silent_us=now - progress.last_contact_at,
                is_in_touch=self._is_in_touch(progress, now),
                lacks_log=progress.lacks_log or progress.needed_index > 0,
                answer_us=progress.answer_time_us,
                applied_index=progress.applied_index,
                is_applying=progress.is_applying,
            )
            for node, progress in self.progress.items()
        }

    def successor(self, now: int) -> NodeId | None:
        """Returns the healthy voter with the longest log; None if there is none.

        A voter that is far behind in applying its log comes last: it could not answer for a while.
        """
        able = self._possible_successors(now)
        prompt = [node for node in able if not self._lags_in_applying(self.progress[node])]
        return max(prompt or able, key=self.match_index_of, default=None)

    def successor_ahead(self, now: int, *, applied_index: int) -> NodeId | None:
        """Returns the healthy voter that has applied the most, if that is more than this leader.

        It must have reached this term. An earlier index proves nothing, because a server reports
        its snapshot's index while it is still restoring that.
        """
        reached = {
            node: self.progress[node].applied_index for node in self._possible_successors(now)
        }
        best = max(reached, key=reached.__getitem__, default=None)
        least = max(applied_index, self._last_index_at_election)
        return best if best is not None and reached[best] > least else None

    def has_old_backlog(self, *, applied_index: int) -> bool:
        """Whether the unapplied entries of earlier terms span an election timeout."""
        return self._is_backlog(first=applied_index + 1, last=self._last_index_at_election)

    def _possible_successors(self, now: int) -> list[NodeId]:
        return [
            node
            for node, follower in self.followers(now).items()
            if self._configuration.is_voter(node)
            and follower.is_able
            and node not in self._quarantined_peers
        ]

    def report_pace(self, *, applied_index: int, stalled_ms: int) -> None:
        """Updates the pace fields of AppendEntries. A stall's start and end are sent at once."""
        if bool(stalled_ms) != bool(self.stalled_ms):
            self._report_at_once()
        self.stalled_ms = stalled_ms
        self.majority_applied = self._configuration.majority_value(
            lambda node: applied_index if node == self._me else self.progress[node].applied_index
        )

    def report_debt(self, *, is_in_debt: bool) -> None:
        if is_in_debt != self.is_in_debt:
            self.is_in_debt = is_in_debt
            self._report_at_once()

    def _report_at_once(self) -> None:
        for progress in self.progress.values():
            progress.last_sent_at = None

    def _lags_in_applying(self, progress: Progress) -> bool:
        reached = progress.applied_index
        return reached > 0 and self._is_backlog(first=reached + 1, last=progress.match_index)

    def _is_backlog(self, *, first: int, last: int) -> bool:
        """Whether these unapplied entries span an election timeout."""
        log = self._persistence.log
        if first >= last:
            return False
        if first < log.first_index:
            return last >= log.first_index
        (oldest,) = log.slice(first, first)
        (newest,) = log.slice(last, last)
        return 1000 * (newest.time_ms - oldest.time_ms) > self._settings.election_timeout_us

    # ------------------------------------------------------------------ handing over (§3.10)

    @property
    def is_handing_over(self) -> bool:
        """Whether this leader accepts no proposals, because another server is to lead."""
        return self.transfer is not None or self.is_quarantined

    def begin_transfer(self, to: NodeId, now: int) -> None:
        """Hands leadership over to another voter as soon as its log is as long as the leader's."""
        expires_at = now + self._settings.election_timeout_us
        self.transfer = LeadershipTransfer(to, expires_at=expires_at)
        self._spares.end_period()

    def expire_transfer(self, now: int) -> None:
        """Cancels the transfer if it has timed out."""
        if self.transfer is not None and self.transfer.expires_at <= now:
            self.transfer = None

    def link_changed(self, peer: NodeId, *, up: bool) -> None:
        """Resends unanswered requests, and cancels a handover to a server whose link is down."""
        progress = self.progress[peer]
        progress.restart()
        progress.is_cut_off = not up
        if up and progress.is_silent:
            progress.last_sent_at = None
        self._spares.end_period()
        if self.transfer is not None and self.transfer.to == peer and not up:
            self.transfer = None

    def carrying(self, peer: NodeId) -> None:
        """Stops timing a follower's answer: a large message is in flight, and delays the answer."""
        if peer in self.progress:
            self.progress[peer].timed_id = 0

    def delivered(self, peer: NodeId, now: int) -> None:
        """Records that everything sent to a follower has arrived."""
        if peer in self.progress:
            self.progress[peer].delivered(now, self._settings.append_timeout_us)

    def sign_of_life(self, peer: NodeId, now: int) -> None:
        """Records that a follower is receiving or sending a large message."""
        if peer in self.progress:
            self.progress[peer].last_contact_at = now
            self.progress[peer].is_cut_off = False

    def send_timeout_now(self, to: NodeId) -> None:
        """Tells another voter to stand for election at once."""
        request = TimeoutNow(self._outbox.take_id(), self._persistence.current_term)
        self._outbox.send(to, request)

    def _hand_over_if_possible(self, now: int) -> None:
        self._spares.end_period()
        to = self.successor(now)
        # A new leader assumes that all followers are healthy, even one that will never answer.
        if to is not None and self.match_index_of(to) == self._persistence.log.last_index:
            self.begin_transfer(to, now)

    def _advance_transfer(self) -> None:
        transfer, last_index = self.transfer, self._persistence.log.last_index
        if transfer is None or transfer.is_sent:
            return
        if self.match_index_of(transfer.to) == last_index:
            transfer.is_sent = True
            self.send_timeout_now(transfer.to)

    # ------------------------------------------------------------------ sending

    @property
    def has_to_send(self) -> bool:
        """Whether `send_pending` may send anything, apart from timers, or reads wait."""
        if self.reads.has_reads or self.is_handing_over or self._catching_up or self._wanted_index:
            return True
        return any(self._has_to_send_to(peer, progress) for peer, progress in self._followers)

    def _has_to_send_to(self, peer: NodeId, progress: Progress) -> bool:
        if self._needs_snapshot(progress) or progress.last_sent_at is None:
            return True
        if progress.awaits_commit_index or progress.is_offered_snapshot:
            return True
        if peer in self._spares.nodes:
            return False
        return self._may_lack_entries(progress) and progress.may_send(self._max_in_flight)

    def send_pending(self, commit_index: int, now: int) -> None:
        """Sends each follower the entries that it lacks, as its window allows, or a heartbeat."""
        if self.is_quarantined and self.transfer is None:
            self._hand_over_if_possible(now)
        self._advance_transfer()
        self._spares.expire(commit_index, now)
        if self._notice_at is not None and now >= self._notice_at:
            self._give_notice(commit_index)
        for peer, progress in self._followers:
            progress.is_silent = now - progress.last_contact_at > self._silence_limit_us
            if not (self._carrying and peer in self._carrying):
                progress.expire(now)
            needs_snapshot = self._needs_snapshot(progress)
            if needs_snapshot or progress.is_offered_snapshot:
                self._send_chunk(peer, progress, now)
            else:
                progress.transfer = None
            if (
                not needs_snapshot
                and self._may_lack_entries(progress)
                and peer not in self._spares.nodes
            ):
                self._send_entries(peer, progress, commit_index, now)
            if self._heartbeat_is_due(progress, now) or progress.awaits_commit_index:
                self._send_heartbeat(peer, progress, commit_index, now)
        if self.reads.is_under_way:
            self._ask_for_round(commit_index, now)
        self.offer_commits(commit_index, now)

    def offer_commits(self, commit_index: int, now: int) -> None:
        """Tells followers with clients which entries lack only their own copy (`offers`)."""
        for peer, progress in self._other_voters:
            if not progress.has_clients(now) or progress.probing:
                continue
            index = min(self._persistence.durable_index, progress.next_index - 1)
            if (
                index > progress.commit_index_sent
                and self._offers.are_possible_with(peer, commit_index)
                and self._offers.may_offer(
                    index, match_index=progress.match_index, time_ms=self.time_ms(now)
                )
            ):
                progress.commit_index_sent = index
                self._offered_index = max(self._offered_index, index)
                self._outbox.send(peer, CommitOffer(0, self._persistence.current_term, index))

    def place_forward(
        self, proposal: ForwardedProposal, *, index: int, commit_index: int, now: int
    ) -> None:
        """Tells a follower which entry holds its proposals, if it may commit that entry itself."""
        peer = proposal.origin
        if self._offers.are_possible_with(peer, commit_index):
            self._spares.note_clients(peer, self.progress[peer], now)
            term = self._persistence.current_term
            self._outbox.send(peer, ForwardPlaced(0, term, proposal.request_id, index))

    def committed(self, commit_index: int, now: int) -> None:
        """Notes that the commit index has advanced."""
        is_quiet, self._committed_at = now >= self._committed_at + QUIET_US, now
        for _, progress in self._followers:
            if progress.read_index > progress.commit_index_awaited:
                progress.commit_index_awaited = min(progress.read_index, commit_index)
            if progress.wants_commits:
                self._notice_at = now if is_quiet else now + COMMIT_NOTICE_US

    def _give_notice(self, commit_index: int) -> None:
        """Queues the commit index for followers that want it; if idle, even for spare followers."""
        self._notice_at = None
        for peer, progress in self.progress.items():
            if progress.wants_commits:
                progress.commit_index_awaited = commit_index
                if peer in self._spares.nodes and commit_index == self._persistence.log.last_index:
                    self._spares.end_period()

    def send_to_spares(self, commit_index: int, now: int) -> None:
        """Sends the entries that spare followers lack, before a snapshot replaces them."""
        if self._spares.nodes:
            self._spares.end_period()
            self.send_pending(commit_index, now)

    def deadline(self) -> int | None:
        """Returns when the next message is due or a request times out; None without followers."""
        due = self._spares.until if self.transfer is None else self.transfer.expires_at
        due = earliest(due, self._notice_at)
        sent_at: int | None = None
        for peer, progress in self._followers:
            sent_at = earliest(sent_at, progress.last_sent_at)
            if not (self._carrying and peer in self._carrying):
                due = earliest(due, progress.deadline())
        if sent_at is not None:
            due = earliest(due, sent_at + self._heartbeat_interval_us)
        if self.reads.is_under_way:
            due = earliest(due, self.reads.ask_all_at)
        return due

    def _send_entries(self, peer: NodeId, progress: Progress, commit_index: int, now: int) -> None:
        log = self._persistence.log
        while self._may_lack_entries(progress) and progress.may_send(self._max_in_flight):
            previous = progress.next_index - 1
            previous_term = log.term_at(previous)
            assert previous_term is not None, "else it needs a snapshot"
            entries: tuple[Entry, ...] = ()
            if progress.next_index <= log.last_index:
                entries = log.slice_bytes(progress.next_index, self._settings.max_append_bytes)
            extra_us = 0
            if entries and len(entries[-1].data) > self._large_entry_bytes:
                extra_us = len(entries[-1].data) // SLOWEST_DISK_BYTES_PER_US
            request_id = self._outbox.take_id()
            self._outbox.send(
                peer,
                AppendEntries(
                    id=request_id,
                    term=self._persistence.current_term,
                    prev_log_index=previous,
                    prev_log_term=previous_term,
                    leader_commit=commit_index,
                    entries=entries,
                    time_ms=self.time_ms(now),
                    majority_applied=self.majority_applied,
                    stalled_ms=self.stalled_ms,
                    is_in_debt=self.is_in_debt,
                ),
            )
            progress.sent(
                request_id,
                prev_log_index=previous,
                last_index=previous + len(entries),
                expires_at=now + self._settings.append_timeout_us + extra_us,
                extra_us=extra_us,
            )
            reaches = min(commit_index, previous + len(entries))
            self._note_sent(progress, request_id, commit_index=reaches, now=now)

    def _may_lack_entries(self, progress: Progress) -> bool:
        # A follower may lack entries even if there are no new ones, until an answer shows that the
        # logs match. An empty request finds out, so that "all followers eventually store all log
        # entries" (§5.3) even if nothing is ever proposed again.
        if progress.next_index <= self._persistence.log.last_index:
            return True
        return progress.probing and progress.next_index > progress.match_index + 1

    def _needs_snapshot(self, progress: Progress) -> bool:
        # "the leader must occasionally send snapshots to followers that lag behind. This happens
        # when the leader has already discarded the next log entry that it needs to send" (§7).
        if progress.needed_index:
            return True
        return progress.next_index < self._persistence.log.first_index

    def _send_chunk(self, peer: NodeId, progress: Progress, now: int) -> None:
        """Sends the next chunk of a snapshot, if there is one and no chunk is in flight."""
        newest, size = self._persistence.log.snapshot, self._persistence.snapshot_size
        if size == 0 or newest.index < progress.needed_index or self.is_quarantined:
            progress.transfer = None
            return
        transfer = progress.transfer
        if transfer is None:
            transfer = progress.transfer = SnapshotTransfer(newest, size)
            if progress.acknowledged_id:
                progress.advanced_at = progress.last_contact_at
        is_carried = peer in self._carrying and transfer.expires_at is not None
        if is_carried or progress.is_silent or not transfer.may_send(now):
            return
        # Use a newer snapshot if none of the older one has arrived, or if the older one was removed
        # or does not cover what the follower needs.
        oldest_of_use = max(self._persistence.previous_index, progress.needed_index)
        index = transfer.snapshot.index
        if index < newest.index and (transfer.offset == 0 or index < oldest_of_use):
            transfer.replace(newest, size)
        request_id = self._outbox.take_id()
        request = InstallSnapshot(
            id=request_id,
            term=self._persistence.current_term,
            snapshot=transfer.snapshot,
            size=transfer.size,
            offset=transfer.offset,
            data=b"",
        )
        length = min(self._settings.max_chunk_bytes, transfer.size - transfer.offset)
        self._outbox.send_chunk(ChunkToSend(peer, request, length, transfer.is_doubted))
        transfer.sent(request_id, length, now=now, timeout_us=self._settings.append_timeout_us)

    def _send_heartbeat(
        self, peer: NodeId, progress: Progress, commit_index: int, now: int
    ) -> None:
        # A heartbeat continues where the logs are known to match, so it cannot conflict and needs
        # no slot. It tells the follower as much of the commit index as is safe.
        log = self._persistence.log
        previous = max(progress.match_index, log.first_index - 1)
        previous_term = log.term_at(previous)
        assert previous_term is not None
        request_id = self._outbox.take_id()
        self._outbox.send(
            peer,
            AppendEntries(
                id=request_id,
                term=self._persistence.current_term,
                prev_log_index=previous,
                prev_log_term=previous_term,
                leader_commit=commit_index,
                entries=(),
                time_ms=self.time_ms(now),
                majority_applied=self.majority_applied,
                stalled_ms=self.stalled_ms,
                is_in_debt=self.is_in_debt,
            ),
        )
        self._note_sent(progress, request_id, commit_index=min(commit_index, previous), now=now)

    def _note_sent(
        self, progress: Progress, request_id: int, *, commit_index: int, now: int
    ) -> None:
        progress.last_sent_at = now
        progress.last_sent_id = request_id
        if not progress.timed_id:
            progress.timed_id, progress.timed_at = request_id, now
        progress.commit_index_sent = max(progress.commit_index_sent, commit_index)

    def _heartbeat_is_due(self, progress: Progress, now: int) -> bool:
        if progress.last_sent_at is None:
            return True
        return now >= progress.last_sent_at + self._heartbeat_interval_us

    def _ask_for_round(self, commit_index: int, now: int) -> None:
        """Asks followers to confirm the round of reads, except those already asked.

        At first only the fastest followers that make up a majority are asked. If they are slow to
        answer, all are asked. A follower that did not answer the last heartbeats is probably
        unreachable; the next heartbeat asks it anyway.
        """
        lacking = self._needed_voters
        for _, progress in self._other_voters:
            if progress.last_sent_id >= self.reads.first_id and self._is_reachable(progress, now):
                lacking -= 1
        for _ in range(len(self._other_voters) if self.reads.take_asking_all(now) else lacking):
            peer = self._fastest_unasked(now)
            if peer is None:
                return
            self._send_heartbeat(peer, self.progress[peer], commit_index, now)

    def _fastest_unasked(self, now: int) -> NodeId | None:
        fastest: NodeId | None = None
        least_us = 0
        for peer, progress in self._other_voters:
            if (
                progress.last_sent_id < self.reads.first_id
                and (fastest is None or progress.answer_time_us < least_us)
                and self._is_reachable(progress, now)
            ):
                fastest, least_us = peer, progress.answer_time_us
        return fastest

    def _is_reachable(self, progress: Progress, now: int) -> bool:
        silent_us = now - progress.last_contact_at
        return silent_us <= 2 * self._heartbeat_interval_us and not progress.is_cut_off

    # ------------------------------------------------------------------ answers

    def receive_answer(
        self, peer: NodeId, answer: AppendEntriesAnswer, commit_index: int, now: int
    ) -> None:
        """Handles a follower's answer to AppendEntries of this term."""
        request_id, match_index, wants_commits = answer.id, answer.match_index, answer.wants_commits
        progress = self._progress_of(peer, request_id)
        if progress is None or match_index > self._persistence.log.last_index:
            return
        self._note_contact(progress, request_id, now)
        if answer.success:
            was_probing, lacked_log = progress.probing, progress.lacks_log
            matched = progress.match_index
            progress.succeeded(request_id, match_index=match_index)
            if request_id == progress.acknowledged_id:  # an answer may wait for the disk
                progress.applied_index = answer.applied_index
                progress.is_applying = answer.is_applying
            if wants_commits and not progress.wants_commits:
                progress.commit_index_awaited = commit_index
            progress.wants_commits = wants_commits
            # A follower stores nothing more while too many entries wait, as in a long restore.
            if progress.match_index > matched or progress.applied_index < progress.match_index:
                progress.advanced_at = now
            found = was_probing and not progress.probing
            # A follower with too large a backlog answers only heartbeats, so it stays probed.
            needs_round = (lacked_log or progress.probing) and not progress.lacks_log
            if found or needs_round:
                self._begin_catch_up_round(progress, commit_index)
            self._note_catching_up(peer, progress, now)
        else:
            progress.failed(request_id, next_index=self._next_index_after_conflict(answer))
        if request_id == progress.acknowledged_id:
            progress.needed_index = 0

    def receive_snapshot_answer(
        self, peer: NodeId, answer: InstallSnapshotAnswer, commit_index: int, now: int
    ) -> None:
        """Handles a follower's answer to a chunk of a snapshot."""
        progress = self._progress_of(peer, answer.id)
        if progress is None:
            return
        self._note_contact(progress, answer.id, now)
        if progress.transfer is None:
            return
        if not answer.next_offset:  # perhaps its disk is full, and the log needs the space
            progress.is_offered_snapshot = False
        offset = progress.transfer.offset
        index = progress.transfer.answered(answer.id, answer.next_offset)
        if index or progress.transfer.offset > offset:
            progress.advanced_at = now
        if index:
            progress.installed(index)
            self._begin_catch_up_round(progress, commit_index)
            self._note_catching_up(peer, progress, now)

    def receive_snapshot_needed(self, peer: NodeId, answer: SnapshotNeeded, now: int) -> None:
        """Records that a follower has lost its snapshot. Only its newest answer counts."""
        progress = self._progress_of(peer, answer.id)
        if progress is None:
            return
        self._note_contact(progress, answer.id, now)
        if answer.id == progress.acknowledged_id:
            if not progress.needed_index:
                progress.restart()
            progress.needed_index = answer.index
            if answer.index > self._persistence.log.snapshot.index:
                self._wanted_index = max(self._wanted_index, answer.index)

    def cancel_transfers_of(self, index: int) -> None:
        """Stops sending the snapshot of this index, which is damaged."""
        for progress in self.progress.values():
            if progress.transfer is not None and progress.transfer.snapshot.index == index:
                progress.transfer = None

    def take_wanted_index(self, handed_out: int) -> int:
        """Returns the index that a new snapshot has to cover for a waiting follower, or 0.

        Args:
            handed_out: the last index that a snapshot can cover now. A follower that needs more
                asks again later.
        """
        index, self._wanted_index = self._wanted_index, 0
        return index if index <= handed_out else 0

    def _begin_catch_up_round(self, progress: Progress, commit_index: int) -> None:
        """Begins a round in which a follower that is far behind gets everything committed by now.

        Far behind means that more remains to be sent than the log keeps after a snapshot: if a
        snapshot were taken now, the follower would need that snapshot. Entries in flight do not
        count, or a distant follower would never finish catching up.
        """
        log, lacks_from = self._persistence.log, progress.next_index
        if lacks_from >= log.first_index and log.has_more_than(
            self._settings.trailing_bytes, first=lacks_from, last=commit_index
        ):
            progress.round_end = commit_index

    def brings_up_a_follower(self, now: int) -> bool:
        """Whether a follower that is far behind or restoring still answers, and is not stuck."""
        limit_us = STANDSTILL_TIMEOUTS * self._settings.append_timeout_us
        return any(
            (progress.lacks_log or progress.is_restoring)
            and self._is_in_touch(progress, now)
            and progress.advanced_at is not None
            and now - progress.advanced_at <= limit_us
            for progress in self.progress.values()
        )

    def _progress_of(self, peer: NodeId, request_id: int) -> Progress | None:
        """Returns the progress of the member that was sent this request; None if there is none.

        An answer to a request with a lower id belongs to an earlier server with the same node id.
        An answer to a request that was not sent yet would wrongly confirm everything that is sent
        up to that id.
        """
        progress = self.progress.get(peer)
        if progress is None or not progress.first_id <= request_id < self._outbox.next_id:
            return None
        return progress

    def _note_catching_up(self, peer: NodeId, progress: Progress, now: int) -> None:
        if self._catching_up and peer in self._catching_up:
            self._catching_up[peer].advance(
                progress.match_index,
                last_index=self._persistence.log.last_index,
                now=now,
                limit_us=self._settings.election_timeout_us,
            )

    def _note_contact(self, progress: Progress, request_id: int, now: int) -> None:
        progress.last_contact_at = now
        progress.is_cut_off = progress.is_silent = False
        progress.acknowledged_id = max(progress.acknowledged_id, request_id)
        if 0 < progress.timed_id <= request_id:
            progress.answer_time_us = now - progress.timed_at
            progress.timed_id = 0

    def _next_index_after_conflict(self, answer: AppendEntriesAnswer) -> int:
        """Returns where the logs may match, by the follower's hints (Raft §5.3, fast backtracking).

        If the leader has entries of the conflicting term, that is after the last of them. Otherwise
        it is where the follower's entries of that term begin, so that one answer skips a whole
        term.
        """
        if answer.conflict_term:
            mine = self._persistence.log.last_index_of_term(answer.conflict_term)
            if mine is not None:
                return mine + 1
        return answer.conflict_index

    # ------------------------------------------------------------------ confirming leadership

    def read_index(self, commit_index: int) -> int:
        """Returns the highest index that any server may have committed in this term."""
        return max(commit_index, self._offered_index)

    def begin_read_round(self, commit_index: int, now: int) -> None:
        """Begins a round for the waiting reads, unless one is in progress.

        Args:
            commit_index: the commit index, which covers an entry of the leader's own term (§6.4).
            now: the current time.
        """
        self.reads.begin(
            read_index=self.read_index(commit_index),
            first_id=self._outbox.next_id,
            ask_all_at=now + self._heartbeat_interval_us // 10,
        )

    def is_confirmed_by_request_of(self, peer: NodeId) -> bool:
        """Whether a follower's request proves that this server led when the request was sent.

        The follower had not voted in a newer term by then, and this server has not by now. If every
        majority contains one of the two, no other server was elected. The follower must have
        answered this leader before: after that, no request can arrive from an earlier server with
        the same id and other data.
        """
        if peer not in self.progress or not self.progress[peer].acknowledged_id:
            return False
        return self._configuration.is_majority((self._me, peer))

    def expects_read(self, peer: NodeId, *, read_index: int, commit_index: int, now: int) -> None:
        """Makes sure that a follower with a waiting read soon learns how much is committed."""
        if peer in self.progress:
            progress = self.progress[peer]
            progress.read_index = max(progress.read_index, read_index)
            awaited = min(read_index, commit_index)  # `committed` raises it further
            progress.commit_index_awaited = max(progress.commit_index_awaited, awaited)
            self._spares.note_clients(peer, progress, now)

    def take_confirmed_reads(self) -> list[Read]:
        """Returns the reads that may be served at `reads.read_index`."""
        if not self.reads.is_under_way:
            return []
        return self.reads.take_confirmed(self._acknowledged_id())

    def _acknowledged_id(self) -> int:
        # The greatest id such that a majority has answered that request or a later one.
        if not self._needed_voters:
            return self._outbox.next_id
        ids = [progress.acknowledged_id for _, progress in self._other_voters]
        ids.sort()
        return ids[-self._needed_voters]

    def has_contact(self, now: int) -> bool:
        """Whether a majority answered within the last election timeout (dissertation §6.2)."""
        last_contact = self._configuration.majority_value(
            lambda node: now if node == self._me else self.progress[node].last_contact_at
        )
        return now - last_contact < self._settings.election_timeout_us
