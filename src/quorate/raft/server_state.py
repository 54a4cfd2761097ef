"""The state of one Raft server (Figure 2), and the read-only queries on it.

Only `core.Raft` changes the state, so this type serves as a read-only view of a server. Times are
integer microseconds of any monotonic clock.
"""

import random
from collections.abc import Iterator

from mypy_extensions import mypyc_attr

from quorate.defragmentation import Mover
from quorate.raft.clock import ClusterClock
from quorate.raft.configuration import Configuration, Membership, NodeId
from quorate.raft.delivery import Delivery
from quorate.raft.entry import Entry
from quorate.raft.follower.acceptance import Acceptance
from quorate.raft.follower.incoming import IncomingSnapshot
from quorate.raft.follower.remote import RemoteCalls
from quorate.raft.leader.leader import Leader
from quorate.raft.offers import Offers
from quorate.raft.outbox import Outbox
from quorate.raft.persistence import Persistence
from quorate.raft.ready import (
    Acknowledged,
    DurableState,
    FollowerState,
    ForwardedProposal,
    ForwardOutcome,
    ReadyRead,
)
from quorate.raft.records import TransferProgress
from quorate.raft.roles import Candidate, Follower, PreCandidate
from quorate.raft.settings import Settings
from quorate.raft.snapshot import LogStart, SnapshotMetadata
from quorate.raft.votes import Votes

Role = Follower | PreCandidate | Candidate | Leader


@mypyc_attr(allow_interpreted_subclasses=True)
class ServerState:
    """The state of one server.

    Args:
        me: the id of this server. It stands for election only if it is a voter.
        durable: what its disk holds.
        settings: timeouts and options.
        rng: the source of random election timeouts.
        now: the current time.
        first_request_id: the id of its first request. No id may repeat, so a server that restarts
            begins above all ids that it used before.
        data_ids: the data ids that identify this server. A member with this server's id must have
            one of them. Otherwise another server has, or had, the same id. None accepts any data
            id.
    """

    def __init__(
        self,
        me: NodeId,
        *,
        durable: DurableState,
        settings: Settings,
        rng: random.Random,
        now: int,
        first_request_id: int = 1,
        data_ids: frozenset[str] | None = None,
    ) -> None:
        if not __debug__:
            raise RuntimeError("run Python without -O: the assertions here are a safety net")
        self.me = me
        self.commit_index = durable.snapshot.index
        self._data_ids = data_ids
        self._settings = settings
        self._election_timeout_us = settings.election_timeout_us
        self._rng = rng
        self._now = now
        self._persistence = Persistence(durable, settings)
        self._log = self._persistence.log
        self._outbox = Outbox(self._persistence, settings, first_request_id)
        self._acceptance = Acceptance(self._persistence, self._outbox)
        self._offers = Offers(me, self._persistence)
        self._votes = Votes(self._persistence, self._outbox)
        self._clock = ClusterClock()
        self._uses_dates = False
        self._date_at_zero_ms: int | None = None
        self._remote = RemoteCalls(self._outbox, settings)
        self._incoming = IncomingSnapshot()
        self._ready_reads: list[ReadyRead] = []  # for `Events`, like the next two
        self._forwarded: list[ForwardedProposal] = []
        self._forward_outcomes: list[ForwardOutcome] = []
        self._voting_in: Configuration | None = None  # caches the last success of `_votes_in`
        self._newest_request = (0, 0)  # from a leader: the term and the id of the request
        self._carrying: set[NodeId] = set()  # servers that are receiving a large message
        self._large_entry_bytes = settings.large_entry_bytes
        self._large_index = 0  # the index of the last large entry
        self._extension_us = 0  # how much longer servers may be silent because of that entry
        self._extended_until = 0
        self._snapshot_is_lost = durable.snapshot_is_lost
        self._may_stand = True
        self._is_abstaining = False
        self._is_quarantined = False
        self._has_let_others_stand = False  # since this server last knew a leader
        self._quarantined_peers: set[NodeId] = set()
        self._delivery = Delivery(
            self._log,
            max_bytes=settings.max_committed_bytes,
            max_waiting_bytes=settings.max_unapplied_bytes,
            max_replayed_bytes=settings.max_replayed_bytes,
        )
        if durable.snapshot.index > 0 and not durable.snapshot_is_lost:
            # The layer above starts with an empty state, so it must restore the snapshot.
            self._delivery.install(durable.snapshot)
        self._role: Role = Follower(election_deadline=self._new_election_deadline())

    @property
    def current_term(self) -> int:
        """The latest term that this server has seen."""
        return self._persistence.current_term

    @property
    def heartbeat_interval_us(self) -> int:
        """See `Settings`."""
        return self._settings.heartbeat_interval_us

    @property
    def handles_large_entry(self) -> bool:
        """Whether timeouts are extended because servers may still be busy with a large entry.

        The extension ends at the latest when this server stands for election.
        """
        return self._extension_us > 0

    @property
    def role_name(self) -> str:
        """`follower`, `pre-candidate`, `candidate` or `leader`."""
        match self._role:
            case Follower():
                return "follower"
            case PreCandidate():
                return "pre-candidate"
            case Candidate():
                return "candidate"
            case Leader():
                return "leader"

    @property
    def configuration(self) -> Configuration:
        """The latest configuration in the log, committed or not."""
        return self._log.configuration

    @property
    def configuration_is_committed(self) -> bool:
        """Whether the latest configuration is known to be committed."""
        # A lost snapshot held the members as of its last entry. The configuration that is left may
        # be as old as the data directory.
        return not self._snapshot_is_lost and self._log.configuration_index <= self.commit_index

    @property
    def membership(self) -> Membership:
        """The configuration in force, where it is in the log, and the latest committed one."""
        configuration, index = self.configuration, self._log.configuration_index
        if self.configuration_is_committed:
            return Membership(configuration, index, configuration, index)
        if self._snapshot_is_lost:
            index = 0 if index == self.snapshot.index else index
            return Membership(configuration, index, committed=None, committed_index=0)
        committed_index, committed = self._log.previous_configuration
        return Membership(configuration, index, committed, committed_index)

    @property
    def followers(self) -> dict[NodeId, FollowerState]:
        """What this server, as the leader, knows of each other member."""
        return self._role.followers(self._now) if isinstance(self._role, Leader) else {}

    def acknowledged_by(self, peer: NodeId) -> Acknowledged | None:
        """Returns what another member has acknowledged to this leader; None if nothing."""
        progress = self._role.progress.get(peer) if isinstance(self._role, Leader) else None
        if progress is None or progress.match_index == 0:
            return None
        return Acknowledged(self.current_term, progress.match_index)

    @property
    def is_transferring(self) -> bool:
        """Whether this leader is handing leadership over, and accepts no proposals."""
        return isinstance(self._role, Leader) and self._role.transfer is not None

    @property
    def is_cut_off(self) -> bool:
        """Whether this server leads, but has lost its links to a majority."""
        return isinstance(self._role, Leader) and self._role.is_cut_off

    @property
    def leader(self) -> NodeId | None:
        """The leader of the current term, as far as this server knows."""
        role = self._role
        if isinstance(role, Follower):
            return role.leader
        return self.me if isinstance(role, Leader) else None

    @property
    def is_leader(self) -> bool:
        """Whether this server leads the current term."""
        return isinstance(self._role, Leader)

    @property
    def has_committed_in_term(self) -> bool:
        """Whether an entry of the current term is committed, so that no older entry is in doubt."""
        return self._log.term_at(self.commit_index) == self.current_term

    def commits_early(self, now: int) -> bool:
        """Whether this follower keeps up with its leader, and can use commit offers promptly."""
        leader = self.leader
        return (
            leader is not None
            and leader != self.me
            and self._hears_a_leader()
            and self._offers.are_possible_with(leader, self.commit_index)
            and self.has_committed_in_term
            and not (self._is_quarantined or self._snapshot_is_lost or self.receiving is not None)
            and not self._offers.is_disk_slow(now)
        )

    def move_log(self, mover: Mover) -> Iterator[None]:
        """Moves the entries in memory, without changing them; see `quorate.defragmentation`."""
        return self._log.move(mover)

    @property
    def last_index(self) -> int:
        """The index of the last entry of this server's log, committed or not."""
        return self._log.last_index

    @property
    def last_time_ms(self) -> int:
        """The cluster time of the last entry."""
        return self._log.last_time_ms

    @property
    def last_term(self) -> int:
        """The term of the last entry."""
        return self._log.last_term

    @property
    def durable_index(self) -> int:
        """The index up to which this server's own disk holds its log."""
        return self._persistence.durable_index

    @property
    def snapshot(self) -> SnapshotMetadata:
        """What this server's newest snapshot covers."""
        return self._log.snapshot

    @property
    def log_start(self) -> LogStart:
        """The entry after which this server's log begins."""
        return self._log.start

    @property
    def log_start_is_durable(self) -> bool:
        """Whether the log on disk begins at `log_start` too."""
        return self._persistence.log_start_is_durable

    @property
    def snapshot_is_lost(self) -> bool:
        """Whether this server waits for the leader's snapshot, because its own cannot be read."""
        return self._snapshot_is_lost

    @property
    def snapshot_is_damaged(self) -> bool:
        """Whether the newest snapshot cannot be read any more, although this server has its state.

        This server has to take another one, which may have the same index.
        """
        return not self.snapshot_size and self.snapshot.index > 0 and not self._snapshot_is_lost

    @property
    def snapshot_size(self) -> int:
        """Bytes of the newest snapshot; 0 if there is none that can be read."""
        return self._persistence.snapshot_size

    @property
    def sending(self) -> dict[NodeId, TransferProgress]:
        """The snapshots that this server, as the leader, sends to followers."""
        if not isinstance(self._role, Leader):
            return {}
        return {
            peer: progress.transfer.progress
            for peer, progress in self._role.progress.items()
            if progress.transfer is not None
        }

    @property
    def brings_up_a_follower(self) -> bool:
        """Whether this server leads, and a follower that is far behind answers and is not stuck.

        That follower gets or restores a snapshot, or gets more than `trailing_bytes` of the log. A
        new snapshot of this server would leave it behind again, because the log that it needs next
        would be dropped.
        """
        return isinstance(self._role, Leader) and self._role.brings_up_a_follower(self._now)

    @property
    def receiving(self) -> TransferProgress | None:
        """The snapshot that the leader is sending to this server; None if there is none."""
        progress = self._incoming.progress(self.current_term)
        if progress is None or (
            progress.index <= self._delivery.index and not self._snapshot_is_lost
        ):
            return None
        return progress

    def snapshot_metadata(self, index: int) -> SnapshotMetadata:
        """Returns the metadata for a snapshot of the state as of `index`.

        Args:
            index: the index of an entry after the current snapshot that was returned as committed,
                or of the snapshot's last entry.
        """
        if index == self.snapshot.index:
            return self.snapshot
        assert self.snapshot.index < index <= self._delivery.index
        (entry,) = self._log.slice(index, index)
        configuration = self._log.configuration_at(index)
        return SnapshotMetadata(index, entry.term, entry.time_ms, configuration)

    def knows_members_at(self, index: int) -> bool:
        """Whether this server knows any members as of an entry after the current snapshot.

        A server that joins a cluster knows none before its log reaches the first configuration.
        """
        return bool(self._log.configuration_at(index).voters)

    def term_at(self, index: int) -> int | None:
        """The term of an entry of this server's log; None if the log does not hold it."""
        return self._log.term_at(index)

    def committed_entry(self, index: int) -> Entry:
        """Returns a committed entry that the log still holds."""
        assert index <= self.commit_index
        return self.entry_at(index)

    def committed_entries(self, first: int, last: int, max_bytes: int) -> tuple[Entry, ...]:
        """Returns committed entries that the log holds: up to `max_bytes`, but at least one."""
        assert last <= self.commit_index
        return self._log.slice_bytes(first, max_bytes, last=last)

    def has_committed_more_than(self, max_bytes: int, *, after: int) -> bool:
        """Whether the committed entries after an index in the log exceed `max_bytes`."""
        return self._log.has_more_than(max_bytes, first=after + 1, last=self.commit_index)

    def entry_at(self, index: int) -> Entry:
        """Returns an entry that the log holds, committed or not."""
        return self._log.slice(index, index)[0]

    def time_ms(self, now: int) -> int:
        """Returns the current cluster time; 0 if this server does not know it."""
        role = self._role
        if isinstance(role, Leader):
            return role.time_ms(now)
        return self._clock.time_ms(now, last_log_term=self.last_term)

    @property
    def abstains(self) -> bool:
        """Whether this server neither votes nor stands for election now; see `Raft.abstain`."""
        return self._is_abstaining and self._log.last_index == 0

    def reached_at(self, time_ms: int) -> int | None:
        """Returns when cluster time reaches `time_ms`, if this server leads."""
        return self._role.reached_at(time_ms) if isinstance(self._role, Leader) else None

    # ------------------------------------------------------------------ queries for `core`

    def _may_lead(self) -> bool:
        """Whether this server could lead, and may vote.

        A server that is being removed may still be needed to commit the entry that removes it
        (dissertation §4.2.2). After that it may not lead.
        """
        if self._snapshot_is_lost:
            return False
        if self._votes_in(self.configuration):
            return True
        before = self.membership.committed
        return before is not None and self._votes_in(before)

    def _votes_in(self, configuration: Configuration) -> bool:
        """Whether this server, with its current data, is a voter of a configuration.

        A server that has lost its data and rejoins under its old id gets the log from the
        beginning, with configurations in which its predecessor is a voter.
        """
        if configuration is self._voting_in:
            return True
        member = configuration.member(self.me)
        if member is None or not configuration.is_voter(self.me):
            return False
        if self._data_ids is not None and member.data_id not in self._data_ids:
            return False
        self._voting_in = configuration
        return True

    def _hears_a_leader(self) -> bool:
        """Whether there is a leader, as far as this server can tell (§4.2.3, §9.6)."""
        match self._role:
            case Leader():
                return True
            case Follower(heard_leader_at=int(heard_at)):
                silent_us = self._now - heard_at
                return silent_us < self._election_timeout_us + self._extension_us
            case _:
                return False

    def _peers(self) -> list[NodeId]:
        return [node for node in self.configuration.voter_ids if node != self.me]

    def _new_election_deadline(self) -> int:
        timeout = self._election_timeout_us
        return self._now + timeout + self._extension_us + self._rng.randrange(timeout)

    def _deadline_after_contact(self) -> int:
        """Returns when a follower stands for election, if its leader stays silent from now on.

        A leader steps down after one election timeout without a majority, so a longer wait would
        not save it. The random part is short, because pre-votes prevent most split votes.
        """
        timeout, settings = self._election_timeout_us, self._settings
        delay_us = self._rng.randrange(timeout)
        if settings.pre_vote:
            delay_us %= settings.heartbeat_interval_us
        return self._now + timeout + self._extension_us + delay_us
