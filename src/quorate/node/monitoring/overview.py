"""Builds a node's status for `QUORATE.STATUS` and `INFO`, and tells clients where the leader is."""

from collections import deque
from collections.abc import Callable
from typing import Protocol

import msgspec

from quorate.cluster.admin_requests import RequestStamps
from quorate.cluster.comparison import Comparer
from quorate.cluster.founding import Founding
from quorate.cluster.levels import ClusterLevel
from quorate.cluster.versions import ClusterVersion
from quorate.codec.origin import Origin, identity_reply
from quorate.kv.data.database import DatabaseCounts
from quorate.kv.figures import Figures
from quorate.kv.machine import KeyValueMachine
from quorate.kv.reads import Query
from quorate.node.calls.refusals import Refusals
from quorate.node.findings.tracker import FindingTracker
from quorate.node.monitoring.load import LoadMeter
from quorate.node.monitoring.meter import DiskMeter, Traffic
from quorate.node.monitoring.serving_state import ServingState
from quorate.node.service import machine_of
from quorate.protocol.addresses import parse_address
from quorate.protocol.replies import Reply
from quorate.protocol.status import (
    ArchiveStatus,
    FileProblem,
    GracePeriod,
    LinkFailure,
    LinkStatus,
    MemberStatus,
    NodeInfo,
    NodeStatus,
    OverrunStatus,
    PreferenceStatus,
    SnapshotProgress,
)
from quorate.raft.configuration import NodeId
from quorate.replica.replica import Replica

_LARGE_MESSAGE_US = 3_000_000
"""How long a large message counts as in transit after one of its parts has arrived."""
LOSS_WINDOW_US = 600_000_000
"""How long the loss of a connection is remembered."""
MAX_LOSSES = 1000
_REFUSALS = (LinkFailure.REFUSED, LinkFailure.DATA_LOST)


class _Link:
    """The state of an outgoing link, and when it was lost."""

    def __init__(self) -> None:
        self.error = "it was not made yet"  # empty while it is up
        self.failure: str = LinkFailure.NOT_TRIED
        self.lost_at: deque[int] = deque(maxlen=MAX_LOSSES)

    def describe(self, peer: int, now: int) -> LinkStatus:
        losses = sum(now < lost_at + LOSS_WINDOW_US for lost_at in self.lost_at)
        is_refused = self.failure in _REFUSALS
        return LinkStatus(peer, not self.error, is_refused, self.error, losses, self.failure)


class NodeView(msgspec.Struct, frozen=True):
    """A node at one point in time."""

    status: NodeStatus
    databases: list[DatabaseCounts]
    """The key counts of this node's replica, indexed by database number."""


class ServerFacts(Protocol):
    """What only the server around a node knows: the state of its files and of its archive."""

    def list_file_problems(self) -> tuple[FileProblem, ...]:
        """Returns what is wrong with the files that the next start needs."""

    def describe_archive(self) -> ArchiveStatus | None:
        """Returns the state of the archive; None if the node writes none."""

    def former_archive(self) -> str:
        """Returns where the data was archived before, if the node writes no archive now."""

    def acknowledge(self, finding: str) -> bool:
        """Clears a finding that needs an operator's acknowledgement; returns whether it was set."""


class Overview:
    """Gathers a node's status from its components."""

    def __init__(
        self,
        replica: Replica[Query, Reply],
        level: ClusterLevel,
        info: NodeInfo,
        *,
        comparer: Comparer,
        version: ClusterVersion | None,
        refusals: Refusals,
        disk: DiskMeter,
        traffic: Traffic,
        founding: Founding,
        election_timeout_us: int,
    ) -> None:
        self.info = info
        self.memory_bytes = info.memory_bytes  # follows the limit of the cgroup
        self.comparer = comparer
        self._founding = founding
        self.stamps = RequestStamps(replica.raft, info)
        self.serving = ServingState(info.data_id)
        self.load = LoadMeter()
        self.findings = FindingTracker()
        """The current findings, updated by each call to `status`."""
        self.describe_preference: Callable[[int], PreferenceStatus | None] = lambda _now: None
        """Reports the leader preference. Set by `node.upkeep.preferred_leader`."""
        self.grace_periods: dict[NodeId, GracePeriod | None] = {}
        """What each member last reported. Filled by `admin.automatic_raise`."""
        self._level = level
        self._version = version
        self._refusals = refusals
        self._disk = disk
        self._traffic = traffic
        self._server: ServerFacts | None = None
        self._replica = replica
        self._raft = replica.raft
        self._index_at_start = replica.raft.last_index
        self.election_timeout_us = election_timeout_us
        self._links: dict[NodeId, _Link] = {}

    def read_origin(self) -> Origin:
        """Returns the cluster's origin once that is final."""
        return self._founding.final_origin

    def include(self, server: ServerFacts) -> None:
        """Adds the facts of the node's server to each status from now on."""
        self._server = server

    def acknowledge(self, finding: str) -> bool:
        """Clears a finding that needs an operator's acknowledgement; returns whether it was set."""
        return self._server is not None and self._server.acknowledge(finding)

    def link_made(self, peer: NodeId) -> None:
        """Records that the outgoing link to a peer is up."""
        link = self._links.setdefault(peer, _Link())
        link.error = link.failure = ""

    def link_failed(self, peer: NodeId, error: str, code: LinkFailure) -> None:
        """Records why the outgoing link to a peer is down."""
        if self._raft.configuration.member(peer) is None:
            self._links.pop(peer, None)  # don't track non-members: their number is unbounded
            return
        link = self._links.setdefault(peer, _Link())
        if not link.error and code not in _REFUSALS:
            link.lost_at.append(self.info.read_monotonic_us())
        link.error, link.failure = error, code

    def has_link_failed(self, peer: NodeId) -> bool:
        return peer in self._links and bool(self._links[peer].error)

    # ------------------------------------------------------------------ addresses

    def client_address(self, node: int) -> str | None:
        """Returns where clients on other machines reach a member; None if that is not known."""
        member = self._raft.configuration.member(NodeId(node))
        return None if member is None else _reachable(member.client_address)

    @property
    def leader_address(self) -> str | None:
        """Where clients reach the leader, if that is known."""
        leader = self._raft.leader
        return None if leader is None else self.client_address(leader)

    @property
    def servers(self) -> tuple[int | str, ...]:
        """The committed configuration's index, then its client addresses, voters first."""
        membership = self._raft.membership
        if membership.committed is None:
            return (0,)
        addresses = (_reachable(member.client_address) for member in membership.committed.members)
        return (membership.committed_index, *filter(None, addresses))

    @property
    def identity(self) -> Reply:
        """The reply to `QUORATE.IDENTITY`. An empty node may still become part of any cluster."""
        if self._raft.last_index == 0:
            return None
        level, has_leader = self._level.present, self._raft.leader is not None
        origin = self.read_origin()
        return identity_reply(self.info.cluster_id, origin, level=level, has_leader=has_leader)

    @property
    def majority(self) -> int:
        """How many voters are a majority."""
        return self._raft.configuration.majority

    # ------------------------------------------------------------------ status

    @property
    def figures(self) -> Figures:
        """The statistics of the data as of the last fully applied entry."""
        state = self._replica.state
        return machine_of(state).figures(is_entry_open=state.is_entry_open)

    def view(self, connections: int) -> NodeView:
        return NodeView(self.status(connections), self.figures.databases)

    def status(self, connections: int) -> NodeStatus:
        """Describes the node as it is now, with this number of connected clients."""
        facts = self._facts(connections)
        findings = self.findings.update(facts, self.info.read_monotonic_us())
        return msgspec.structs.replace(facts, findings=findings)

    def _facts(self, connections: int) -> NodeStatus:
        raft, info, taker = self._raft, self.info, self._replica.taker
        figures, server = self.figures, self._server
        now, moved_at = info.read_monotonic_us(), self._replica.moved_at
        taking, receiving = taker.snapshot_under_way, raft.receiving
        tasks, machine = self._replica.tasks, self._replica.state.machine
        return NodeStatus(
            id=raft.me,
            role=raft.role_name,
            term=raft.current_term,
            leader=raft.leader,
            commit_index=raft.commit_index,
            last_applied=self._replica.state.last_applied,
            last_index=raft.last_index,
            last_term=raft.last_term,
            durable_index=raft.durable_index,
            raft_state_bytes=self._replica.raft_state_bytes,
            snapshot_index=raft.snapshot.index,
            snapshot_bytes=raft.snapshot_size,
            snapshot_age_ms=self._snapshot_age_ms(),
            snapshot_is_lost=raft.snapshot_is_lost,
            snapshot_has_failed=taker.has_failed,
            snapshot_refusal=taker.refusal,
            snapshot_taking=None
            if taking is None
            else SnapshotProgress(taking.index, taker.bytes_taken, size=None),
            snapshot_receiving=None
            if receiving is None
            else SnapshotProgress(receiving.index, receiving.offset, receiving.size),
            snapshot_restoring=self._restoring(),
            snapshots_sending=tuple(
                SnapshotProgress(sent.index, sent.offset, sent.size, to=peer)
                for peer, sent in raft.sending.items()
            ),
            members=self._members(now),
            configuration_index=raft.membership.index,
            configuration_is_committed=raft.configuration_is_committed,
            is_transferring=raft.is_transferring,
            order_stamp=self.stamps.issue(),
            links=tuple(
                self._links.get(member.id, _Link()).describe(member.id, now)
                for member in raft.configuration.members
                if member.id != raft.me
            ),
            client_address=info.client_address,
            peer_address=info.peer_address,
            cluster_id=info.cluster_id,
            cluster_identity=self.read_origin().identity,
            predecessors=self.read_origin().predecessors,
            abstains=raft.abstains,
            data_id=info.data_id,
            pid=info.pid,
            connections=connections,
            version=info.version,
            build=info.build,
            tls_mode=info.tls_mode,
            certificates=info.list_certificates(),
            file_problems=() if server is None else server.list_file_problems(),
            archive=None if server is None else server.describe_archive(),
            refusals=self._refusals.list_recent(now),
            refused_connections=self._refusals.count_recent_connections(now),
            disk=self._disk.describe(info.measure_free_space(), now),
            resident_bytes=info.measure_memory(),
            has_listen_options=info.has_listen_options,
            is_moving_large_message=moved_at is not None and now < moved_at + _LARGE_MESSAGE_US,
            is_embedded=info.is_embedded,
            former_archive="" if server is None else server.former_archive(),
            client_sockets=info.client_sockets,
            peer_sockets=info.peer_sockets,
            election_timeout_ms=self.election_timeout_us // 1000,
            memory_bytes=self.memory_bytes,
            planned_memory_bytes=info.memory_bytes,
            data_bytes=figures.data_bytes,
            max_memory=figures.settings.max_memory,
            can_evict=figures.can_evict,
            is_replaying=self._replica.state.last_applied
            < min(self._index_at_start, raft.last_index),
            clock_ms=info.read_wall_clock_ms(),
            obstacle=self.serving.reason_not_to_serve,
            comparison=self.comparer.status(info.read_monotonic_us()),
            quarantine=self.serving.quarantine,
            preference=self.describe_preference(now),
            date_ms=self._level.dates.cluster_date(now),
            clocks=self._level.dates.clocks(now),
            level=self._level.present,
            latest_level=self._level.offered,
            draft_level=self._level.levels.highest if self._level.levels.draft else 0,
            draft=self._level.levels.draft,
            machine=None if self._version is None else self._version.status(),
            overruns=self._overruns(figures, now),
            running_ms=max(0, now - tasks.began_at) // 1000 if tasks.is_running else 0,
            running_command=machine.describe_running()
            if isinstance(machine, KeyValueMachine)
            else "",
            rivals=self._founding.rivals(now),
            far_behind_ms=self._replica.pace.lag_us // 1000 if self.serving.is_far_behind else 0,
            starved_percent=self.load.starved_percent,
            throttled_percent=self.load.throttled_percent,
            overload_rejections=self._refusals.count_recent_overload(now),
            commands_per_s=round(self._traffic.rates(now).commands),
            snapshot_date_ms=self._snapshot_date_ms(),
            http_address=info.http_address,
        )

    def _overruns(self, figures: Figures, now: int) -> tuple[OverrunStatus, ...]:
        state = self._replica.state
        date_ms = self._level.dates.cluster_date(now) or state.time_ms + state.calendar.offset_ms
        stored_ms = date_ms - state.calendar.shift_ms
        return tuple(
            OverrunStatus(each.name, each.first_key, each.until_ms - stored_ms)
            for each in figures.scripts.overruns
            if stored_ms < each.until_ms
        )

    def _members(self, now: int) -> tuple[MemberStatus, ...]:
        configuration, followers = self._raft.configuration, self._raft.followers
        flow = self._replica.flow
        return tuple(
            MemberStatus(
                id=member.id,
                votes=configuration.is_voter(member.id),
                is_promoting=member.id in configuration.promoting,
                peer_address=member.peer_address,
                client_address=member.client_address,
                data_id=member.data_id,
                match_index=None if follower is None else follower.match_index,
                silent_ms=None if follower is None else follower.silent_us // 1000,
                is_in_touch=None if follower is None else follower.is_in_touch,
                answer_ms=None if follower is None else follower.answer_us // 1000,
                latest_level=self._level.latest_of(member.id),
                is_far_behind=follower is not None and follower.lacks_log,
                latest_version=None
                if self._version is None
                else self._version.latest_of(member.id),
                apply_lag_ms=None if follower is None else flow.lag_us(follower, now) // 1000,
                grace_period=self.grace_periods.get(member.id),
            )
            for member in configuration.members
            for follower in (followers.get(member.id),)
        )

    def _snapshot_age_ms(self) -> int | None:
        if not self._raft.snapshot_size:
            return None
        # The snapshot is newer than the state while it is being restored.
        return max(0, self._replica.state.time_ms - self._raft.snapshot.time_ms)

    def _snapshot_date_ms(self) -> int | None:
        offset_ms = self._replica.state.calendar.offset_ms
        is_known = self._raft.snapshot_size and offset_ms
        return self._raft.snapshot.time_ms + offset_ms if is_known else None

    def _restoring(self) -> SnapshotProgress | None:
        raft = self._raft
        if raft.snapshot_is_lost or self._replica.state.last_applied >= raft.snapshot.index:
            return None
        return SnapshotProgress(
            raft.snapshot.index, self._replica.restored_bytes, raft.snapshot_size
        )


def _reachable(client_address: str) -> str | None:
    """Returns the address unless it is missing or `0.0.0.0`, where clients would find themselves.

    Earlier releases accepted `0.0.0.0` as a member's address.
    """
    if not client_address or parse_address(client_address).is_wildcard:
        return None
    return client_address
