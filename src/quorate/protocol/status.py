"""Defines the status that a node reports (`QUORATE.STATUS`), and the facts it is built from.

Different releases exchange `NodeStatus` as JSON. So never rename a field, and give each new field a
default that is correct for the previous release. Keep the older defaults too: `quorate upgrade
--check` must decode the status of any release to say that it is too old.

`make reference` copies the docstrings to the manual.
"""

import enum
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import msgspec

from quorate.protocol.addresses import parse_address
from quorate.protocol.predecessor import Predecessor

EXPIRY_WARNING_MS = 30 * 86_400_000
"""The maximum time before a certificate's expiry at which warnings start."""
ADOPTION_ADVICE = (
    "make the class's commands deterministic, and choose one node's state with `quorate adopt`, "
    "unless that is done (docs/develop/embedding/operating.md#adopting-one-nodes-state)"
)
FOUNDED_TWICE = "was founded twice"
"""Every release puts this text in the `trouble` of a link to a node from another bootstrap."""


class SnapshotProgress(msgspec.Struct, frozen=True):
    """The progress of a snapshot that is being taken, received, restored or sent."""

    index: int
    """The index of the last log entry that the snapshot covers."""
    offset: int
    """The number of bytes processed so far."""
    size: int | None
    """The snapshot's total size in bytes; None if not yet known."""
    to: int | None = None
    """The id of the receiving node if the snapshot is being sent; None otherwise."""


class GracePeriod(msgspec.Struct, frozen=True):
    """How long a member delays the automatic raise of the feature level."""

    left_ms: int
    """How much longer the member has to run its release."""
    keeps_level: bool
    """Whether the member has `--keep-level`, which prevents the automatic raise."""


class MemberStatus(msgspec.Struct, frozen=True):
    """A member of the cluster, as this node knows it."""

    id: int
    """The member's node id."""
    votes: bool
    """True for a voter, false for a learner."""
    is_promoting: bool
    """Whether the member is a learner that will become a voter once it has caught up."""
    peer_address: str
    """The address at which other nodes reach the member."""
    client_address: str
    """The address at which clients reach the member."""
    data_id: str
    """The id of the member's data directory; empty until known."""
    match_index: int | None
    """The index up to which the member's log matches the leader's. Only the leader reports this and
    the next three fields, and only for the other members; otherwise they are None.
    """
    silent_ms: int | None
    """The time since the member last responded."""
    is_in_touch: bool | None
    """Whether the member has responded within an election timeout and is still connected."""
    answer_ms: int | None = None
    """The member's response time for a recent request."""
    latest_level: int | None = None
    """The latest feature level that the member offers; None before the first contact."""
    is_far_behind: bool = False
    """Whether the member needs a snapshot or much of the log. Only the leader reports this."""
    latest_version: int | None = None
    """The member's class version; None before the first contact, or without a replicated class."""
    apply_lag_ms: int | None = None
    """How long ago the leader applied the first entry that the member has not reported as applied.
    Only the leader reports this, and only for the other members; otherwise None.
    """
    grace_period: GracePeriod | None = None
    """What the member last reported; None if it offers no later level, or has not reported yet."""


class MachineStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The `Replicated` class of an embedded node."""

    name: str
    """The name of the class."""
    version: int
    """The active version, according to the entries applied so far; 0 until a version is set."""
    latest_version: int
    """The version of the class that the node runs."""
    is_ambiguous: bool = False
    """Whether a member runs `latest_version` with different types or commands."""
    obstacle: str = ""
    """The value in the state that prevents this leader from raising the version; empty if none."""
    failed_at: str = ""
    """The log position at which the class failed, while the node waits for the other members."""


class LinkFailure(enum.StrEnum):
    """Why a link is down. A later release may send further codes."""

    NOT_TRIED = "not-tried"
    PORT_CLOSED = "port-closed"
    DATA_LOST = "data-lost"
    """The peer rejects this node because it knows this node by a different data directory."""
    REFUSED = "refused"
    OTHER = "other"


class LinkStatus(msgspec.Struct, frozen=True):
    """The connection on which this node sends messages to a peer."""

    to: int
    """The peer's node id."""
    is_up: bool
    """Whether the connection is open."""
    is_refused: bool
    """Whether one of the two nodes rejects the other."""
    trouble: str
    """Why the connection is down and, after a rejection, what to do; empty while it is up."""
    losses: int = 0
    """How many times the connection was lost in the last 10 minutes."""
    failure: str = ""
    """Why the connection is down: `not-tried`, `port-closed`, `data-lost`, `refused` or `other`.
    Empty while it is up.
    """

    @property
    def is_untried(self) -> bool:
        """Whether the first attempt to connect has not ended yet."""
        return self.failure == LinkFailure.NOT_TRIED

    @property
    def is_port_closed(self) -> bool:
        """Whether the connection was refused because no process listens on the peer's port."""
        return self.failure == LinkFailure.PORT_CLOSED


class CertificateStatus(msgspec.Struct, frozen=True):
    """A certificate or revocation list that the node uses for new connections."""

    kind: str
    """`node`, `public`, `authority` or `revocations`."""
    subject: str
    """The certificate's name; for a revocation list, the name of its certificate authority."""
    file: str
    """The file that contains the certificate or list."""
    expires_ms: int
    """The expiry time, in Unix milliseconds."""
    warning_ms: int = EXPIRY_WARNING_MS
    """How long before expiry a finding is reported; 0 if nothing can depend on this item."""
    is_needed: bool = False
    """Whether one of the node's certificates is known to depend on this item."""

    def is_due(self, date_ms: int) -> bool:
        """Whether renewal is due at this Unix time."""
        left_ms = self.expires_ms - date_ms
        return left_ms < self.warning_ms and (self.is_needed or left_ms > 0)


class FileProblem(msgspec.Struct, frozen=True):
    """A problem with one of a running node's files or secrets."""

    kind: str
    """`data`, `options`, `tls`, `password` or `peer`."""
    text: str
    """A description of the problem. It never contains a secret."""
    peer: int | None = None
    """For the kind `peer`, the node with which a TLS handshake fails."""


class ArchiveStatus(msgspec.Struct, frozen=True):
    """The archive, as this node last saw it."""

    location: str
    """The location of this cluster's part of the archive."""
    restorable_index: int
    """The index of the latest entry that can be restored; 0 if none is known."""
    lag_ms: int
    """The age of the oldest write that may not be archived; 0 if all the node's writes are."""
    is_writer: bool
    """True if this node writes the archive, false if it is on standby."""
    trouble: str
    """Why this node cannot read or write the archive; empty if there is no problem."""
    failed_work: str = "log"
    """The operation that `trouble` refers to: `log`, `snapshot` or `removal`."""
    lost_index: int = 0
    """The index that the archive had reached before it lost objects; 0 if nothing was lost, or the
    loss was acknowledged.
    """
    gaps: tuple[tuple[int, int], ...] = ()
    """The first and last index of each gap that was not acknowledged."""
    period_ms: int = 1000
    """The interval between archive writes while this node is the writer."""


class DiskStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The disk that holds the node's data directory."""

    free_bytes: int | None = None
    """The free disk space; None if unknown."""
    log_wait_ms: int = 0
    """How long the current log write has been running; 0 if none is in progress."""
    log_wait_bytes: int = 0
    """The size of the entries in the current log write."""
    snapshot_wait_ms: int = 0
    """How long the current disk operation for a snapshot has been running."""
    slow_writes: int = 0
    """The number of slow log writes in the last minute."""
    slow_ms: int = 0
    """The total duration of those slow writes."""
    recent_writes: int = 0
    """The number of log writes since the first of those slow writes."""


class ClockStatus(msgspec.Struct, frozen=True):
    """The wall clock of a member."""

    id: int
    """The member's node id."""
    clock_ms: int
    """The clock's last reading plus the time elapsed since, in Unix milliseconds."""


class FindingStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A problem that the node detected. Its texts are included so earlier releases can show it."""

    name: str
    """The finding's name, as shown in the list of findings."""
    severity: str
    """`critical`, `warning` or `notice`."""
    subject: str
    """What the finding is about, such as a member or a file. It tells cases on one node apart."""
    cause: str
    """What is wrong."""
    action: str
    """What to do."""
    age_ms: int
    """How long the problem has lasted."""
    prevents_serving: bool
    """Whether clients should use another node."""
    prevents_restart: bool
    """Whether the node might not come back if it were stopped."""
    prevents_failover: bool
    """Whether it is unsafe to stop any other node."""


class RefusalStatus(msgspec.Struct, frozen=True):
    """A limit that has recently caused the node to reject commands."""

    limit: str
    """The limit's name, as in the metric `quorate_limit_refusals_total`."""
    count: int
    """The number of rejected commands. The count restarts after 10 minutes without a rejection."""
    command: str
    """The last rejected command; empty if unknown."""
    client: str = ""
    """The client that sent that command."""


class OverrunStatus(msgspec.Struct, frozen=True):
    """A script that was rolled back after a long run, and now has a reduced work limit."""

    script: str
    """The script's SHA-1, or the function's name."""
    first_key: str
    """The first key that the call declared; empty if it declared none."""
    remaining_ms: int
    """How much longer the reduced limit applies."""


class DifferenceStatus(msgspec.Struct, frozen=True):
    """A log entry at which this node's results differ from those of other nodes."""

    kind: str
    """`replies` or `contents`."""
    index: int
    """The entry's index."""
    nodes: tuple[int, ...]
    """The ids of the nodes that this node differs from."""

    def __str__(self) -> str:
        what = "replies to entry" if self.kind == "replies" else "contents at index"
        nodes = f"node{'s' * (len(self.nodes) > 1)} {', '.join(map(str, self.nodes))}"
        return f"its {what} {self.index} differ from those of {nodes}"


class ComparisonStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The comparison of the replicas, as this node sees it."""

    replies_index: int = 0
    """The index of the last entry whose replies were compared with another member's."""
    period_s: int = 0
    """The interval between comparison rounds; 0 if periodic rounds are off."""
    proposed_index: int = 0
    """The log index of the last round that this node started as the current leader."""
    round_index: int = 0
    """The log index of the latest round that this node applied; 0 if none since it started."""
    round_state: str = ""
    """`computing`, `done`, `snapshotting`, `left-out` or `missed`; empty without a round."""
    digest: str = ""
    """The digest of the node's contents in that round, in hexadecimal; empty until computed."""
    overdue_ms: int = 0
    """The time since the contents were last compared, if a round is long overdue; otherwise 0."""
    undecided: DifferenceStatus | None = None
    """The first difference from a serving node that no majority has been able to decide."""


class Quarantine(msgspec.Struct, frozen=True):
    """Why a node does not serve its data."""

    cause: str
    """A clause such as "its data differs from that of nodes 1 and 3 at index 812"."""
    since_ms: int = 0
    """When the quarantine started, in Unix milliseconds by the machine's clock; 0 if unknown."""
    awaits_adoption: bool = False
    """Whether the node replicates a class, and waits for the state chosen with `quorate adopt`."""


class PreferenceStatus(msgspec.Struct, frozen=True):
    """The members that are preferred as leader."""

    nodes: tuple[int, ...]
    """The node ids of the preferred members."""
    attempts: tuple[int, ...]
    """For each of those members, the number of leadership transfer attempts that have lengthened
    the wait for the next attempt.
    """
    suspended_ms: int
    """How much longer a manual transfer suspends the preference; 0 unless the node leads."""
    obstacle: str
    """Why no preferred member is the leader; empty unless this node leads instead."""


class NodeStatus(msgspec.Struct, frozen=True):
    """The state of one node."""

    id: int
    """The node's id."""
    role: str
    """`follower`, `pre-candidate`, `candidate` or `leader`."""
    term: int
    """The current Raft term."""
    leader: int | None
    """The leader's node id; None if no leader is known."""
    commit_index: int
    """The index of the last entry known to be committed."""
    last_applied: int
    """The index of the last entry that the node has applied."""
    last_index: int
    """The index of the last entry in the node's log."""
    last_term: int
    """The term of the last entry in the node's log."""
    raft_state_bytes: int
    """The on-disk size of the term, vote and live log entries, which `--max-raft-state` limits."""
    snapshot_index: int
    """The last index covered by the newest snapshot, even if it is lost; 0 without a snapshot."""
    snapshot_bytes: int
    """The size of the newest snapshot; 0 without a snapshot."""
    snapshot_age_ms: int | None
    """The age of the newest snapshot in cluster time; None without a snapshot."""
    snapshot_is_lost: bool
    """Whether the newest snapshot is unreadable. The node then still votes, but cannot serve or
    lead until the leader has sent it a snapshot.
    """
    snapshot_has_failed: bool
    """Whether the last snapshot failed, for lack of disk space or for the reason in
    `snapshot_refusal`. The node retries automatically.
    """
    snapshot_taking: SnapshotProgress | None
    """The snapshot that the node is taking."""
    snapshot_receiving: SnapshotProgress | None
    """The snapshot that the node is receiving from the leader."""
    snapshot_restoring: SnapshotProgress | None
    """The snapshot that the node is loading."""
    snapshots_sending: tuple[SnapshotProgress, ...]
    """The snapshots that the node is sending to followers."""
    members: tuple[MemberStatus, ...]
    """The cluster's members, voters first."""
    configuration_index: int
    """The index of the entry or snapshot that lists these members."""
    configuration_is_committed: bool
    """Whether this member list is known to be committed."""
    is_transferring: bool
    """Whether the node is transferring leadership to another member."""
    links: tuple[LinkStatus, ...]
    """The node's connections to the other members."""
    client_address: str
    """The address at which clients reach the node."""
    peer_address: str
    """The address at which other nodes reach the node."""
    cluster_id: str
    """The id of the node's cluster."""
    data_id: str
    """The id of the node's data directory."""
    pid: int
    """The process id; 0 in a simulation."""
    connections: int
    """How many clients are connected."""
    version: str
    """The Quorate release that the node runs."""
    client_sockets: tuple[str, ...] = ()
    """The addresses on which the node listens for clients, as numeric `HOST:PORT`."""
    peer_sockets: tuple[str, ...] = ()
    """The addresses on which the node listens for other nodes."""
    election_timeout_ms: int = 0
    """The value of `--election-timeout-ms`."""
    order_stamp: str = ""
    """The `STAMP` value that keeps a membership request from running late; empty unless leader."""
    level: int = 1
    """The cluster's feature level, according to the entries that the node has applied."""
    latest_level: int = 1
    """The latest feature level that the node offers. A draft counts only if already in use."""
    build: str = "interpreted"
    """`compiled` or `interpreted`."""
    tls_mode: str = "off"
    """`off`, `allow`, `prefer` or `require`."""
    certificates: tuple[CertificateStatus, ...] = ()
    """The certificates in use, starting with the node's own; empty without TLS."""
    file_problems: tuple[FileProblem, ...] = ()
    """Problems with files or secrets that would make the next start or connection fail."""
    archive: ArchiveStatus | None = None
    """The state of the archive; None without `--archive`."""
    former_archive: str = ""
    """Where the data used to be archived, if the node now has no `--archive`; otherwise empty."""
    durable_index: int = 0
    """The index of the last entry fsynced to the node's disk."""
    refusals: tuple[RefusalStatus, ...] = ()
    """The limits that have recently caused the node to reject commands."""
    refused_connections: int = 0
    """The number of connections recently rejected because of `--max-connections`."""
    disk: DiskStatus = DiskStatus()
    """The state of the node's disk."""
    resident_bytes: int = 0
    """The resident memory (RSS) of the process; 0 if unknown."""
    has_listen_options: bool = False
    """Whether the node was started with `--listen-peer` or `--listen-client`."""
    is_moving_large_message: bool = False
    """Whether the node has just sent or received part of a large entry or a snapshot."""
    draft_level: int = 0
    """The feature level that the node supports only as a draft; 0 if there is none."""
    draft: int = 0
    """The number of that draft."""
    memory_bytes: int = 0
    """The memory that the process may use; 0 if unknown."""
    planned_memory_bytes: int = 0
    """The memory that was available at startup, from which the node's limits are derived."""
    data_bytes: int = 0
    """The computed memory usage of the data."""
    max_memory: int = 0
    """The cluster's `maxmemory`; 0 for no limit."""
    can_evict: bool = False
    """Whether `maxmemory-policy` would find keys to evict at `maxmemory`."""
    is_replaying: bool = False
    """Whether the node is still applying entries that were in its log at startup."""
    clock_ms: int = 0
    """The machine's wall clock, in Unix milliseconds; 0 if unknown."""
    obstacle: str = ""
    """Why the node sends clients to other nodes: `quarantined`, `removed`, `unconfirmed` (reads
    through this node time out), or `behind` (see `far_behind_ms`). Otherwise empty.
    """
    comparison: ComparisonStatus = ComparisonStatus()
    """The state of the comparison with other replicas."""
    quarantine: Quarantine | None = None
    """Why the node serves no data until it is healed; None if it is not quarantined."""
    cluster_identity: str = ""
    """A random value that distinguishes two clusters with the same id. Empty while the log is
    empty, and in a cluster that has no identity yet.
    """
    predecessors: tuple[Predecessor, ...] = ()
    """The clusters that this one was restored or recovered from, newest first."""
    abstains: bool = False
    """Whether the node has no data and is not yet allowed to vote."""
    date_ms: int | None = None
    """The cluster's Unix time, by which keys expire. None if no leader has reported it in the last
    10 s, or if the cluster does not support expiry.
    """
    clocks: tuple[ClockStatus, ...] = ()
    """The members' wall clocks. Readings from before this node's clock last jumped are omitted."""
    findings: tuple[FindingStatus, ...] = ()
    """The problems that the node has detected."""
    is_embedded: bool = False
    """Whether the node is embedded in an application, and therefore stores no keys."""
    snapshot_refusal: str = ""
    """The value in the application's state that cannot be stored in a snapshot; empty if none."""
    machine: MachineStatus | None = None
    """The class that the node replicates; None for any other state machine."""
    overruns: tuple[OverrunStatus, ...] = ()
    """The scripts that currently have a reduced work limit."""
    running_ms: int = 0
    """How long the current command has been running; 0 between commands."""
    running_command: str = ""
    """The running command's name, script, and first key or argument."""
    far_behind_ms: int = 0
    """How far the node lags behind what a majority has applied, if too far to serve; else 0."""
    rivals: tuple[int, ...] = ()
    """The nodes recently rejected because they belong to a second cluster with the same id."""
    preference: PreferenceStatus | None = None
    """The members that are preferred as leader; None if there is no preference."""
    starved_percent: int = 0
    """The estimated share of the last 10 s that the node spent waiting for a CPU."""
    throttled_percent: int = 0
    """The share of the last 10 s in which the node slowed writes down for a lagging majority."""
    overload_rejections: int = 0
    """The number of requests that the node rejected because of overload, excluding those that
    proxies and clients rejected. The count restarts after 10 minutes without a rejection.
    """
    commands_per_s: int = 0
    """The current rate of requests from clients. A proxy's batch counts as one."""
    snapshot_date_ms: int | None = None
    """The Unix time of the newest snapshot's last entry; None without a snapshot, or at level 1."""
    http_address: str = ""
    """The address of the node's web console; empty if other machines cannot reach one."""

    def __iter__(self) -> Iterator[tuple[str, Any]]:
        """Makes `dict(status)` return JSON-compatible values. FastAPI also tries that call."""
        fields: dict[str, Any] = msgspec.to_builtins(self)
        return iter(fields.items())


class Statistics(msgspec.Struct):
    """The counters of a node since its start, or since `CONFIG RESETSTAT`."""

    connections: int = 0
    """The connections that clients have made."""
    denials: Counter[str] = msgspec.field(default_factory=Counter)
    """Rejected logins and commands, by reason."""
    cross_slot_commands: int = 0
    """Commands that a Redis Cluster would reject with `CROSSSLOT`."""
    disconnects_during_write: int = 0
    """Connections that ended before the reply to a plain write."""
    refused_connections: int = 0
    """Connections rejected because of `--max-connections`."""
    evicted_clients: int = 0
    """Clients disconnected because they took up memory and made no progress."""
    attempts: int = 0
    """Writes submitted to try to get an element for a blocked client."""
    put_back_elements: int = 0
    """Elements that were popped for a closed connection, and put back."""
    failed_put_backs: int = 0
    """Pops for a closed connection whose elements may have been lost."""
    push_overflows: int = 0
    """Clients disconnected because they were too far behind in reading pushes."""

    def reset(self) -> None:
        """Sets all counters to 0."""
        self.denials.clear()  # the log of denials shares this object
        for name in self.__struct_fields__:
            if name != "denials":
                setattr(self, name, 0)


class Platform(NamedTuple):
    """Describes a server's machine and executable, using the field names of `INFO`."""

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
    """

    client_address: str = ""
    peer_address: str = ""
    cluster_id: str = ""
    data_id: str = ""
    pid: int = 0
    version: str = ""
    build: str = "interpreted"
    started_ms: int = 0
    """When the node started, in Unix milliseconds by the machine's clock."""
    memory_bytes: int = 0
    read_monotonic_us: Callable[[], int] = _zero
    """Returns the current monotonic time (`now`), used for the age of findings."""
    read_wall_clock_ms: Callable[[], int] = _zero
    read_cpu_us: Callable[[], int] = _zero
    """Returns the CPU time of the calling thread."""
    measure_memory: Callable[[], int] = _zero
    """Returns the resident memory of the process, in bytes."""
    measure_free_space: Callable[[], int | None] = _unknown
    """Returns the free bytes of the data's file system; None if unknown."""
    measure_peak_memory: Callable[[], int] = _zero
    measure_processor_times: Callable[[], dict[str, float]] = dict
    """Returns CPU seconds by kind, such as `user` and `sys`, if known."""
    platform: Platform | None = None
    """None in a simulation."""
    startup_bytes: int = 0
    """The memory of the process before it loaded its data."""
    unix_socket: str = ""
    """The path of the node's Unix socket; empty if it has none."""
    http_address: str = ""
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


# Several modules decode this class, so analyse it under this module's import lock.
msgspec.msgpack.Decoder(NodeStatus)
