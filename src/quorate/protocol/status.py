"""The status that a node reports about itself."""

from collections import Counter
from collections.abc import Callable
from typing import NamedTuple

import msgspec

from quorate.protocol.addresses import parse_address
from quorate.protocol.comparison_status import ComparisonStatus, Quarantine
from quorate.protocol.predecessor import Predecessor

EXPIRY_WARNING_MS = 30 * 86_400_000
"""How long before the expiry of a certificate the warnings begin, at most."""
LINK_NOT_MADE = "it was not made yet"
"""The `trouble` of a link before the first attempt has ended."""


class SnapshotProgress(msgspec.Struct, frozen=True):
    """The progress of a snapshot that is being taken, received, restored or sent.

    Attributes:
        index: the last log entry that it covers.
        offset: the bytes that are done.
        size: its total size in bytes; None if that is not known yet.
        to: the node to which it is sent; None otherwise.
    """

    index: int
    offset: int
    size: int | None
    to: int | None = None


class MemberStatus(msgspec.Struct, frozen=True):
    """A member of the cluster, as this node knows it.

    Attributes:
        id: its number.
        votes: true for a voter, false for a learner.
        is_promoting: whether it is a learner that becomes a voter once it has caught up.
        peer_address: where other nodes reach it.
        client_address: where clients reach it.
        data_id: the id of its data directory; empty until that is known.
        match_index: the index up to which its log equals the leader's. Only the leader reports this
            and the next three fields, for the other members; otherwise they are None.
        silent_ms: the time since its last answer.
        is_in_touch: whether it has answered within an election timeout, and its link is still up.
        answer_ms: how long a recent answer took.
        latest_level: the latest feature level that it offers; None before the first contact.
        is_far_behind: whether this node leads, and the member needs a snapshot or much of the log.
        latest_version: the version of its class; None before the first contact, or without a class.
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
    latest_version: int | None = None


class MachineStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The `Replicated` class of an embedded node.

    Attributes:
        name: the name of the class.
        version: the version in force, as far as the node has applied the log; 0 before the first.
        latest_version: the version of the class that the node runs.
        is_ambiguous: whether a member runs `latest_version` with other types or commands.
    """

    name: str
    version: int
    latest_version: int
    is_ambiguous: bool = False


class LinkStatus(msgspec.Struct, frozen=True):
    """The connection over which this node sends to another one.

    Attributes:
        to: the other node.
        is_up: whether the connection is open.
        is_refused: whether one of the two nodes refuses the other.
        trouble: why it is down, and after a refusal what to do; empty while it is up.
        losses: how often it was lost in the last 10 minutes.
    """

    to: int
    is_up: bool
    is_refused: bool
    trouble: str
    losses: int = 0


class CertificateStatus(msgspec.Struct, frozen=True):
    """A certificate or revocation list that the node uses for new connections.

    Attributes:
        kind: `node`, `public`, `authority` or `revocations`.
        subject: its name; for a revocation list, the name of its certificate authority.
        file: the file that holds it.
        expires_ms: the end of its validity, in Unix milliseconds.
        warning_ms: how long before that it becomes a finding; 0 if nothing can need it.
        is_needed: whether a certificate of the node is known to depend on it.
    """

    kind: str
    subject: str
    file: str
    expires_ms: int
    warning_ms: int = EXPIRY_WARNING_MS
    is_needed: bool = False

    def is_due(self, date_ms: int) -> bool:
        """Whether an operator has to renew it at this Unix time."""
        left_ms = self.expires_ms - date_ms
        return left_ms < self.warning_ms and (self.is_needed or left_ms > 0)


class FileProblem(msgspec.Struct, frozen=True):
    """Something that is wrong with a file or secret of a running node.

    Attributes:
        kind: `data`, `options`, `tls`, `password` or `peer`.
        text: what is wrong, without any secret.
        peer: for the kind `peer`, the node with which a TLS handshake fails.
    """

    kind: str
    text: str
    peer: int | None = None


class ArchiveStatus(msgspec.Struct, frozen=True):
    """The archive, as this node last saw it.

    Attributes:
        location: this cluster's part of the archive.
        restorable_index: the latest entry that can be restored; 0 if none is known.
        lag_ms: the age of the oldest write that it may lack; 0 if it has all that the node has.
        is_writer: true if this node writes it, false if the node stands by.
        trouble: why this node cannot read or write it; empty if it can.
        failed_work: what `trouble` is about: `log`, `snapshot` or `removal`.
        lost_index: the index that it had reached before it lost objects; 0 if it has lost none, or
            the loss was acknowledged.
        gaps: the first and last index of each gap that was not acknowledged.
        period_ms: the time between two writes of this node while it is the writer.
    """

    location: str
    restorable_index: int
    lag_ms: int
    is_writer: bool
    trouble: str
    failed_work: str = "log"
    lost_index: int = 0
    gaps: tuple[tuple[int, int], ...] = ()
    period_ms: int = 1000


class DiskStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The disk of the node's data directory.

    Attributes:
        free_bytes: its free space; None if that is not known.
        log_wait_ms: how long the current write to the log has taken; 0 if there is none.
        log_wait_bytes: the size of the entries in that write.
        snapshot_wait_ms: how long the current step of a snapshot has taken.
        slow_writes: how many writes to the log were slow in the last minute.
        slow_ms: their total duration.
        recent_writes: the number of writes since the first slow one.
    """

    free_bytes: int | None = None
    log_wait_ms: int = 0
    log_wait_bytes: int = 0
    snapshot_wait_ms: int = 0
    slow_writes: int = 0
    slow_ms: int = 0
    recent_writes: int = 0


class ClockStatus(msgspec.Struct, frozen=True):
    """The wall clock of a member.

    Attributes:
        id: the member.
        clock_ms: its last reading plus the time since, in Unix milliseconds.
    """

    id: int
    clock_ms: int


class FindingStatus(msgspec.Struct, frozen=True, kw_only=True):
    """Something that is wrong. It carries its own texts, so that an earlier release can show it.

    Attributes:
        name: its name in the list of findings.
        severity: `critical`, `warning` or `notice`.
        subject: what distinguishes several cases on one node, such as a member or a file.
        cause: what is wrong.
        action: what to do.
        age_ms: how long it has lasted.
        prevents_serving: whether clients should use another node.
        prevents_restart: whether the node might not come back if it were stopped.
        prevents_failover: whether no other node should be stopped.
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
    """A limit at which the node has refused commands recently.

    Attributes:
        limit: its name, as in the metric `quorate_limit_refusals_total`.
        count: the refusals since the last 10 minutes without any.
        command: the last refused command; empty if it is not known.
        client: the client that sent it.
    """

    limit: str
    count: int
    command: str
    client: str = ""


class OverrunStatus(msgspec.Struct, frozen=True):
    """A script that was undone after a long run, and has a lowered ceiling on its work.

    Attributes:
        script: its SHA-1, or the name of the function.
        first_key: the first key that the call has declared; empty if it has none.
        remaining_ms: how much longer the ceiling is lowered.
    """

    script: str
    first_key: str
    remaining_ms: int


class NodeStatus(msgspec.Struct, frozen=True):
    """The state of one node.

    Attributes:
        id: the node's number.
        role: `follower`, `pre-candidate`, `candidate` or `leader`.
        term: its current term.
        leader: the leader's number; None if it knows no leader.
        commit_index: the last entry that it knows to be committed.
        last_applied: the last entry that it has applied.
        last_index: the last entry of its log.
        last_term: the term of that entry.
        raft_state_bytes: the size of term, vote and live log entries on disk, which
            `--max-raft-state` bounds.
        snapshot_index: the last entry that its newest snapshot covers, even a lost one; 0 without
            one.
        snapshot_bytes: that snapshot's size; 0 without one.
        snapshot_age_ms: that snapshot's age in cluster time; None without one.
        snapshot_is_lost: whether that snapshot is unreadable. The node then votes, but neither
            serves nor leads until the leader has sent one.
        snapshot_has_failed: whether the last snapshot found no disk space, or was refused. The node
            tries again.
        snapshot_refusal: which value of a program's state no snapshot can store; otherwise empty.
        snapshot_taking: the snapshot that it is taking.
        snapshot_receiving: the snapshot that the leader is sending to it.
        snapshot_restoring: the snapshot that it is loading.
        snapshots_sending: the snapshots that it is sending to followers.
        members: the cluster's members, voters first.
        configuration_index: the index of the entry or snapshot that lists these members.
        configuration_is_committed: whether it knows that entry to be committed.
        is_transferring: whether it is handing its leadership over.
        order_stamp: the `STAMP` that makes a change of members expire; empty unless it leads.
        links: its connections to the other members.
        client_address: where clients reach it.
        peer_address: where other nodes reach it.
        cluster_id: the id of its cluster.
        data_id: the id of its data directory.
        pid: its process id; 0 in a simulation.
        connections: how many clients are connected.
        version: its release of Quorate.
        client_sockets: where it listens for clients, as numeric `HOST:PORT`.
        peer_sockets: where it listens for other nodes.
        election_timeout_ms: its `--election-timeout-ms`; 0 from an earlier release.
        level: the cluster's feature level, as far as the node has applied the log.
        latest_level: the latest feature level that it offers. It offers a draft only if that is
            in force.
        build: `compiled` or `interpreted`.
        tls_mode: `off`, `allow`, `prefer` or `require`.
        certificates: the certificates in use, its own first; empty without TLS.
        file_problems: what would fail at its next start or connection.
        archive: the state of its archive; None without `--archive`.
        former_archive: without `--archive`, where its data was archived before; otherwise empty.
        refusals: the limits at which it has refused commands recently.
        refused_connections: how many connections it has refused recently at `--max-connections`.
        disk: the state of its disk.
        resident_bytes: the memory of its process; 0 if unknown.
        has_listen_options: whether it was given `--listen-peer` or `--listen-client`.
        is_moving_large_message: whether parts of a large entry or a snapshot have just moved to or
            from another node.
        durable_index: the last entry that is synced to its disk; None from an earlier release.
        draft_level: the feature level that it knows only as a draft; 0 if there is none.
        draft: the number of that draft.
        memory_bytes: the memory that its process may use; 0 if unknown.
        planned_memory_bytes: the memory that it had at its start, from which its limits follow.
        data_bytes: the computed memory of its data.
        max_memory: the cluster's `maxmemory`; 0 for no limit.
        can_evict: whether `maxmemory-policy` would find keys to evict at that limit.
        is_replaying: whether it has yet to apply entries that its log had at its start.
        clock_ms: its machine's clock, in Unix milliseconds; 0 if unknown.
        obstacle: why it sends its clients to other nodes: `quarantined`, `removed`, `unconfirmed`
            if reads through it time out, or `behind` (see `far_behind_ms`). Otherwise empty.
        comparison: the comparison of its replica with the others; None from an earlier release.
        quarantine: why it serves no data until it is healed; None if it is not quarantined.
        cluster_identity: a random value that distinguishes two clusters with one id. Empty while
            the log is empty, and in a cluster that has no identity yet.
        predecessors: the clusters that this one was restored or recovered from, newest first.
        abstains: whether it has no data and may not vote yet.
        date_ms: the cluster's Unix time, by which keys expire. None unless a leader has reported it
            within 10 s, and in a cluster without expiry.
        clocks: the members' clocks that it has read since its own clock last jumped.
        findings: what is wrong; None from an earlier release.
        is_embedded: whether it runs inside a program, and has no keys.
        machine: the class that it replicates; None for any other state machine.
        overruns: the scripts that have a lowered ceiling on their work.
        running_ms: how long it has been executing its present command; 0 between commands.
        running_command: the name of that command, its script, and its first key or argument.
        far_behind_ms: how far it is behind what a majority has applied, if too far; else 0.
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
    planned_memory_bytes: int = 0
    data_bytes: int = 0
    max_memory: int = 0
    can_evict: bool = False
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
    is_embedded: bool = False
    snapshot_refusal: str = ""
    machine: MachineStatus | None = None
    overruns: tuple[OverrunStatus, ...] = ()
    running_ms: int = 0
    running_command: str = ""
    far_behind_ms: int = 0


class Statistics(msgspec.Struct):
    """The counters of a node since its start, or since `CONFIG RESETSTAT`.

    Attributes:
        connections: the connections that clients have made.
        denials: refused logins and commands, by reason.
        disconnects_during_write: connections that ended before the reply to a plain write.
        refused_connections: connections refused at `--max-connections`.
        evicted_clients: clients disconnected by `node.connections.memory`.
        attempts: writes for blocked clients; see `node.blocking.attempts`.
        put_back_elements: elements that were popped for a closed connection, and put back.
        failed_put_backs: such pops whose elements may be lost.
        push_overflows: clients disconnected because they were too far behind in reading pushes.
    """

    connections: int = 0
    denials: Counter[str] = msgspec.field(default_factory=Counter)
    disconnects_during_write: int = 0
    refused_connections: int = 0
    evicted_clients: int = 0
    attempts: int = 0
    put_back_elements: int = 0
    failed_put_backs: int = 0
    push_overflows: int = 0

    def reset(self) -> None:
        """Sets all counters to 0."""
        self.denials.clear()  # the log of denials shares this object
        for name in self.__struct_fields__:
            if name != "denials":
                setattr(self, name, 0)


class Platform(NamedTuple):
    """The machine and the program of a server, by the names that `INFO` has for them."""

    os: str
    arch_bits: int
    monotonic_clock: str
    multiplexing_api: str
    executable: str
    config_file: str


def _zero() -> int:
    return 0


def _unknown() -> None:
    return None


class NodeInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The facts about a node that never change while it runs, and functions that measure it.

    Fields that are not described here have the meaning that they have in `NodeStatus`.

    Attributes:
        read_monotonic_us: returns the present `now`, for the age of findings.
        read_wall_clock_ms: returns what the machine's clock shows.
        measure_memory: returns how much memory the process has, in bytes.
        measure_peak_memory: returns the most memory that the process has had.
        measure_free_space: returns the free bytes of the data's file system; None if unknown.
        measure_processor_times: returns seconds by kind, such as `user` and `sys`, if known.
        platform: None in a simulation.
        unix_socket: the path of its Unix socket; empty if it has none.
        startup_bytes: the memory of the process before it loaded its data.
        list_certificates: returns the certificates in use.
        started_ms: when the node started, in Unix milliseconds by the machine's clock.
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
    measure_peak_memory: Callable[[], int] = _zero
    measure_processor_times: Callable[[], dict[str, float]] = dict
    platform: Platform | None = None
    startup_bytes: int = 0
    unix_socket: str = ""
    has_listen_options: bool = False
    client_sockets: tuple[str, ...] = ()
    peer_sockets: tuple[str, ...] = ()
    tls_mode: str = "off"
    list_certificates: Callable[[], tuple[CertificateStatus, ...]] = tuple
    is_embedded: bool = False

    @property
    def client_port(self) -> int:
        """The port of `client_address`; 0 if the node has none."""
        return parse_address(self.client_address).port if self.client_address else 0
