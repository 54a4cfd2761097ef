"""What a node says of itself."""

from collections import Counter
from collections.abc import Callable

import msgspec

from quorate.protocol.comparison_status import ComparisonStatus, Quarantine
from quorate.protocol.predecessor import Predecessor

EXPIRY_WARNING_MS = 30 * 86_400_000
"""How long before the end of a certificate the warnings begin, at most."""
LINK_NOT_MADE = "it was not made yet"
"""The trouble of a link before the first attempt has ended."""


class SnapshotProgress(msgspec.Struct, frozen=True):
    """How far a snapshot has come that is being taken, received, restored or sent.

    Attributes:
        index: of the last entry of the log that it covers.
        offset: how many of its bytes are done.
        size: of all of it, in bytes; None if that is not known yet.
        to: to which node it is sent, if it is.
    """

    index: int
    offset: int
    size: int | None
    to: int | None = None


class MemberStatus(msgspec.Struct, frozen=True):
    """A member of the cluster, as one node knows it.

    Attributes:
        id: its number.
        votes: whether it is a voter; else it is a learner.
        is_promoting: a learner that the leader makes a voter as soon as it has caught up.
        peer_address: where other nodes reach it.
        client_address: where clients reach it.
        data_id: of its data directory; empty until that is known.
        match_index: up to where its log is known to be as the leader's; None if this node does not
            lead, or is the member itself.
        silent_ms: for how long it has answered nothing; None if `match_index` is.
        is_in_touch: whether that is less than the leader's election timeout, and its link was not
            lost since; None if `match_index` is.
        answer_ms: how long one of its last answers took; None also from an earlier release.
        latest_level: the latest level that it offers; None if it was not heard yet.
        is_far_behind: whether this node leads, and the member needs a snapshot or much of the log.
    """

    id: int
    votes: bool
    is_promoting: bool
    peer_address: str
    client_address: str
    data_id: str
    match_index: int | None
    silent_ms: int | None
    is_in_touch: bool | None
    answer_ms: int | None = None
    latest_level: int | None = None
    is_far_behind: bool = False


class LinkStatus(msgspec.Struct, frozen=True):
    """A node's own connection to another one, over which it sends.

    Attributes:
        to: the other node.
        is_up: whether there is one.
        is_refused: there is none because one of the two does not talk to the other.
        trouble: why there is none, as far as that is known, and if it is refused, what to do; empty
            if there is one.
        losses: how often a connection was lost in the last 10 minutes.
    """

    to: int
    is_up: bool
    is_refused: bool
    trouble: str
    losses: int = 0


class CertificateStatus(msgspec.Struct, frozen=True):
    """A certificate that a node uses for new connections, or a list of revocations.

    Attributes:
        kind: `node`, `authority` or `revocations`.
        subject: its name; for revocations, that of their authority.
        file: from which it was read.
        expires_ms: the end of its validity, in milliseconds since 1970.
        warning_ms: how long before that it should have been renewed; 0 if nothing may need it.
        is_needed: whether the node's own certificate is known to depend on it.
    """

    kind: str
    subject: str
    file: str
    expires_ms: int
    warning_ms: int = EXPIRY_WARNING_MS
    is_needed: bool = False

    def is_due(self, date_ms: int) -> bool:
        """Whether an operator has to renew it at this date."""
        left_ms = self.expires_ms - date_ms
        return left_ms < self.warning_ms and (self.is_needed or left_ms > 0)


class FileProblem(msgspec.Struct, frozen=True):
    """Something that is wrong with a file or secret of a running node.

    Attributes:
        kind: `data`, `options`, `tls`, `password` or `peer`.
        text: what is wrong; it has no secret.
        peer: for the kind `peer`, the node with which a TLS handshake fails.
    """

    kind: str
    text: str
    peer: int | None = None


class ArchiveStatus(msgspec.Struct, frozen=True):
    """The archive, as a node with `--archive` saw it last.

    Attributes:
        location: of this cluster's part.
        restorable_index: the latest moment that can be restored from it; 0 if none is known.
        lag_ms: it may lack the writes of this last time; 0 if it has all that the node has.
        is_writer: whether this node writes it; else the node stands by.
        trouble: why this node cannot read or write it; empty if it can.
        failed_work: what `trouble` is about: `log`, `snapshot` or `removal`.
        lost_index: it has lost objects that it had at this index; 0 if not, or if acknowledged.
        gaps: the first and the last index of each gap that was not acknowledged.
    """

    location: str
    restorable_index: int
    lag_ms: int
    is_writer: bool
    trouble: str
    failed_work: str = "log"
    lost_index: int = 0
    gaps: tuple[tuple[int, int], ...] = ()


class DiskStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The disk of a node's data directory.

    Attributes:
        free_bytes: None if that is not known.
        log_wait_ms: how long the present write to the log has taken; 0 if there is none.
        log_wait_bytes: of the entries in that write.
        snapshot_wait_ms: how long the present step of work on a snapshot has taken.
        slow_writes: how many writes to the log were slow in the last minute.
        slow_ms: how long they took together.
        recent_writes: how many writes there were from the first of them on.
    """

    free_bytes: int | None = None
    log_wait_ms: int = 0
    log_wait_bytes: int = 0
    snapshot_wait_ms: int = 0
    slow_writes: int = 0
    slow_ms: int = 0
    recent_writes: int = 0


class ClockStatus(msgspec.Struct, frozen=True):
    """What the clock of a member shows, in milliseconds since 1970."""

    id: int
    clock_ms: int


class FindingStatus(msgspec.Struct, frozen=True, kw_only=True):
    """Something that is wrong, as a node reports it; see `node.findings.definition`.

    It is complete in itself, so that a command of this release can show a finding of a later one.
    `age_ms` is how long it has lasted.
    """

    name: str
    severity: str
    subject: str
    cause: str
    action: str
    age_ms: int
    prevents_serving: bool
    prevents_restart: bool
    prevents_failover: bool


class RefusalStatus(msgspec.Struct, frozen=True):
    """A limit at which a node has refused commands lately.

    Attributes:
        limit: its name in `LIMITS`.
        count: of the refusals since the last time without any that was as long as `RECENT_US`.
        command: the name of the last one; empty if it is not known.
        client: that has sent it; empty from an earlier release.
    """

    limit: str
    count: int
    command: str
    client: str = ""


class NodeStatus(msgspec.Struct, frozen=True):
    """The state of one node; `QUORATE.STATUS` answers it as JSON.

    Attributes:
        id: the node's number.
        role: `follower`, `pre-candidate`, `candidate` or `leader`.
        term: its current term.
        leader: the id of the leader, as far as it knows.
        commit_index: up to which index it knows the log to be committed.
        last_applied: up to which index it has applied the log.
        last_index: the last index of its log.
        last_term: the term of that entry.
        raft_state_bytes: term, vote and live log entries as its disk holds them, in bytes.
        snapshot_index: up to which index its newest snapshot covers the log; 0 without one. Of a
            lost one, how far that went.
        snapshot_bytes: its size; 0 without one.
        snapshot_age_ms: by how much cluster time has gone on since; None without one. It stands
            still without a leader.
        snapshot_is_lost: its snapshot cannot be read any more. It waits for one from the leader,
            and neither serves nor stands for election before that.
        snapshot_has_failed: there was no space for the last snapshot that it began to take, and
            it will try again.
        snapshot_taking: the snapshot that it is taking.
        snapshot_receiving: the one that the leader is sending to it.
        snapshot_restoring: the one that it is reading, after its start or after one was received.
        snapshots_sending: those that it sends, as the leader, to followers that lag behind.
        members: of the cluster, as it knows them; voters first.
        configuration_index: the index of the entry that says so, or of the snapshot.
        configuration_is_committed: whether it knows that to be committed.
        is_transferring: whether it is handing its leadership over.
        order_stamp: see `node.cluster.orders`; empty unless it leads, and from an earlier release.
        links: its connections to the other members.
        client_address: where clients reach it.
        peer_address: where other nodes reach it.
        cluster_id: the cluster that it belongs to.
        data_id: of its data directory.
        pid: its process; 0 in a simulation.
        connections: how many clients are connected.
        version: of Quorate.
        client_sockets: where it listens for clients, `HOST:PORT` without names; empty if an
            earlier release has answered.
        peer_sockets: where it listens for other nodes.
        election_timeout_ms: its `--election-timeout-ms`; 0 if an earlier release has answered.
        level: of the cluster, as far as it has applied the log.
        latest_level: the latest one that it offers; a draft only with `--preview-level`, or if it
            is in force.
        build: whether its core is `compiled` or `interpreted`.
        tls_mode: `off`, `allow`, `prefer` or `require`.
        certificates: its own first; none without TLS.
        file_problems: what its next start or its next connection would meet.
        archive: None without `--archive`.
        former_archive: without `--archive`, where its data was archived before, if anywhere.
        refusals: the limits at which it has refused commands lately.
        refused_connections: how many it has refused lately at its limit.
        disk: of its data directory.
        resident_bytes: the memory that its process has; 0 if that is not known.
        has_listen_options: whether it was given `--listen-peer` or `--listen-client`.
        is_moving_large_message: whether parts of one have just moved to or from another node.
        durable_index: up to which index its disk holds the log; None from an earlier release.
        draft_level: the level that it knows only as a draft; 0 if there is none.
        draft: the number of that draft.
        memory_bytes: what its process may use; 0 if that is not known.
        data_bytes: the computed memory of its data.
        max_memory: the cluster's limit on that; 0 for none.
        is_replaying: whether it has yet to apply entries that its log had at its start.
        clock_ms: what its machine's clock shows, in milliseconds since 1970; 0 if unknown.
        obstacle: why it sends its clients to other nodes; empty if it does not.
        comparison: of its replica with the others; None from an earlier release.
        quarantine: why it does not serve its data until it is healed; None if it may.
        cluster_identity: tells two clusters with one id apart (`codec.origin`). Empty while its log
            is, and in a cluster of an earlier release before level 7.
        predecessors: the clusters that this one was restored or recovered from, newest first.
        abstains: whether it has no data, and no vote either (`node.cluster.founding`).
        date_ms: the cluster's date, by which keys expire; None if it is not known, and at level 1.
        clocks: of the members, counted on from their last readings.
        findings: what is wrong; None from an earlier release.
    """

    id: int
    role: str
    term: int
    leader: int | None
    commit_index: int
    last_applied: int
    last_index: int
    last_term: int
    raft_state_bytes: int
    snapshot_index: int
    snapshot_bytes: int
    snapshot_age_ms: int | None
    snapshot_is_lost: bool
    snapshot_has_failed: bool
    snapshot_taking: SnapshotProgress | None
    snapshot_receiving: SnapshotProgress | None
    snapshot_restoring: SnapshotProgress | None
    snapshots_sending: tuple[SnapshotProgress, ...]
    members: tuple[MemberStatus, ...]
    configuration_index: int
    configuration_is_committed: bool
    is_transferring: bool
    links: tuple[LinkStatus, ...]
    client_address: str
    peer_address: str
    cluster_id: str
    data_id: str
    pid: int
    connections: int
    version: str
    client_sockets: tuple[str, ...] = ()
    peer_sockets: tuple[str, ...] = ()
    election_timeout_ms: int = 0
    order_stamp: str = ""
    level: int = 1
    latest_level: int = 1
    build: str = "interpreted"
    tls_mode: str = "off"
    certificates: tuple[CertificateStatus, ...] = ()
    file_problems: tuple[FileProblem, ...] = ()
    archive: ArchiveStatus | None = None
    former_archive: str = ""
    durable_index: int | None = None
    refusals: tuple[RefusalStatus, ...] = ()
    refused_connections: int = 0
    disk: DiskStatus = DiskStatus()
    resident_bytes: int = 0
    has_listen_options: bool = False
    is_moving_large_message: bool = False
    draft_level: int = 0
    draft: int = 0
    memory_bytes: int = 0
    data_bytes: int = 0
    max_memory: int = 0
    is_replaying: bool = False
    clock_ms: int = 0
    obstacle: str = ""
    comparison: ComparisonStatus | None = None
    quarantine: Quarantine | None = None
    cluster_identity: str = ""
    predecessors: tuple[Predecessor, ...] = ()
    abstains: bool = False
    date_ms: int | None = None
    clocks: tuple[ClockStatus, ...] = ()
    findings: tuple[FindingStatus, ...] | None = None


class Statistics(msgspec.Struct):
    """What a node has counted since its start, or since `CONFIG RESETSTAT`.

    Attributes:
        connections: of clients.
        commands: that they have sent.
        denials: refused logins and commands, by reason.
        disconnects_during_write: connections that ended before the reply to a plain write.
        refused_connections: at the limit on connections.
        evicted_clients: see `node.connections.memory`.
    """

    connections: int = 0
    commands: int = 0
    denials: Counter[str] = msgspec.field(default_factory=Counter)
    disconnects_during_write: int = 0
    refused_connections: int = 0
    evicted_clients: int = 0

    def reset(self) -> None:
        """Begins again with 0."""
        self.denials.clear()
        self.connections = self.commands = self.disconnects_during_write = 0
        self.refused_connections = self.evicted_clients = 0


def _zero() -> int:
    return 0


def _unknown() -> None:
    return None


class NodeInfo(msgspec.Struct, frozen=True, kw_only=True):
    """What stays the same while a node runs; fields as in `NodeStatus`.

    Attributes:
        read_monotonic_us: returns the present `now`, for the age of findings.
        read_wall_clock_ms: returns what the machine's clock shows.
        measure_memory: returns how much memory the process has, in bytes.
        measure_free_space: the same for the file system of the data; None if that is not known.
        measure_processor_s: returns the processor time of the process, if that is known.
        list_certificates: returns those in use.
        started_ms: when the node was made, by the machine's clock, in milliseconds since 1970.
    """

    client_address: str = ""
    peer_address: str = ""
    cluster_id: str = ""
    data_id: str = ""
    pid: int = 0
    version: str = ""
    build: str = "interpreted"
    started_ms: int = 0
    memory_bytes: int = 0
    read_monotonic_us: Callable[[], int] = _zero
    read_wall_clock_ms: Callable[[], int] = _zero
    measure_memory: Callable[[], int] = _zero
    measure_free_space: Callable[[], int | None] = _unknown
    measure_processor_s: Callable[[], float | None] = _unknown
    has_listen_options: bool = False
    client_sockets: tuple[str, ...] = ()
    peer_sockets: tuple[str, ...] = ()
    tls_mode: str = "off"
    list_certificates: Callable[[], tuple[CertificateStatus, ...]] = tuple
