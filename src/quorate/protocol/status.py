"""The status that a node reports about itself, and the facts that it is made from.

`NodeStatus` travels as JSON between releases. So no field is renamed, and a new one has a default
that is right for an earlier release. `make reference` puts the docstrings into the manual.
"""

import enum
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import msgspec

from quorate.protocol.addresses import parse_address
from quorate.protocol.predecessor import Predecessor

EXPIRY_WARNING_MS = 30 * 86_400_000
"""How long before the expiry of a certificate the warnings begin, at most."""
LINK_NOT_MADE = "it was not made yet"
"""The `trouble` of a link before the first attempt has ended."""
FOUNDED_TWICE = "was founded twice"
"""In the `trouble` of a link to a node of another founding, whichever release has refused it."""


class SnapshotProgress(msgspec.Struct, frozen=True):
    """The progress of a snapshot that is being taken, received, restored or sent."""

    index: int
    """The last log entry that it covers."""
    offset: int
    """The bytes that are done."""
    size: int | None
    """Its total size in bytes; None if that is not known yet."""
    to: int | None = None
    """The node to which it is sent; None otherwise."""


class MemberStatus(msgspec.Struct, frozen=True):
    """A member of the cluster, as this node knows it."""

    id: int
    """Its number."""
    votes: bool
    """True for a voter, false for a learner."""
    is_promoting: bool
    """Whether it is a learner that becomes a voter once it has caught up."""
    peer_address: str
    """Where other nodes reach it."""
    client_address: str
    """Where clients reach it."""
    data_id: str
    """The id of its data directory; empty until that is known."""
    match_index: int | None
    """The index up to which its log equals the leader's. Only the leader reports this and the next
    three fields, for the other members; otherwise they are None."""
    silent_ms: int | None
    """The time since its last answer."""
    is_in_touch: bool | None
    """Whether it has answered within an election timeout, and its link is still up."""
    answer_ms: int | None = None
    """How long a recent answer took."""
    latest_level: int | None = None
    """The latest feature level that it offers; None before the first contact."""
    is_far_behind: bool = False
    """Whether this node leads, and the member needs a snapshot or much of the log."""
    latest_version: int | None = None
    """The version of its class; None before the first contact, or without a class."""


class MachineStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The `Replicated` class of an embedded node."""

    name: str
    """The name of the class."""
    version: int
    """The version in force, as far as the node has applied the log; 0 before the first."""
    latest_version: int
    """The version of the class that the node runs."""
    is_ambiguous: bool = False
    """Whether a member runs `latest_version` with other types or commands."""
    obstacle: str = ""
    """Which value of the state keeps this leader from raising the version; otherwise empty."""
    failed_at: str = ""
    """The place in the log at which the class has failed, while the node waits for the others."""


class LinkFailure(enum.StrEnum):
    """Why a link is down. A later release may send further codes."""

    NOT_TRIED = "not-tried"
    PORT_CLOSED = "port-closed"
    DATA_LOST = "data-lost"
    """The other node refuses this one, because it knows it by another data directory."""
    REFUSED = "refused"
    OTHER = "other"


class LinkStatus(msgspec.Struct, frozen=True):
    """The connection over which this node sends to another one."""

    to: int
    """The other node."""
    is_up: bool
    """Whether the connection is open."""
    is_refused: bool
    """Whether one of the two nodes refuses the other."""
    trouble: str
    """Why it is down, and after a refusal what to do; empty while it is up."""
    losses: int = 0
    """How often it was lost in the last 10 minutes."""
    failure: str = ""
    """Why it is down: `not-tried`, `port-closed`, `data-lost`, `refused` or `other`. Empty while it
    is up, and from an earlier release."""

    @property
    def is_untried(self) -> bool:
        """Whether the first attempt to connect has not ended yet."""
        if self.failure:
            return self.failure == LinkFailure.NOT_TRIED
        return self.trouble == LINK_NOT_MADE

    @property
    def is_port_closed(self) -> bool:
        """Whether the other machine has answered that no process listens."""
        if self.failure:
            return self.failure == LinkFailure.PORT_CLOSED
        return "Connection refused" in self.trouble


class CertificateStatus(msgspec.Struct, frozen=True):
    """A certificate or revocation list that the node uses for new connections."""

    kind: str
    """`node`, `public`, `authority` or `revocations`."""
    subject: str
    """Its name; for a revocation list, the name of its certificate authority."""
    file: str
    """The file that holds it."""
    expires_ms: int
    """The end of its validity, in Unix milliseconds."""
    warning_ms: int = EXPIRY_WARNING_MS
    """How long before that it becomes a finding; 0 if nothing can need it."""
    is_needed: bool = False
    """Whether a certificate of the node is known to depend on it."""

    def is_due(self, date_ms: int) -> bool:
        """Whether an operator has to renew it at this Unix time."""
        left_ms = self.expires_ms - date_ms
        return left_ms < self.warning_ms and (self.is_needed or left_ms > 0)


class FileProblem(msgspec.Struct, frozen=True):
    """Something that is wrong with a file or secret of a running node."""

    kind: str
    """`data`, `options`, `tls`, `password` or `peer`."""
    text: str
    """What is wrong, without any secret."""
    peer: int | None = None
    """For the kind `peer`, the node with which a TLS handshake fails."""


class ArchiveStatus(msgspec.Struct, frozen=True):
    """The archive, as this node last saw it."""

    location: str
    """This cluster's part of the archive."""
    restorable_index: int
    """The latest entry that can be restored; 0 if none is known."""
    lag_ms: int
    """The age of the oldest write that it may lack; 0 if it has all that the node has."""
    is_writer: bool
    """True if this node writes it, false if the node stands by."""
    trouble: str
    """Why this node cannot read or write it; empty if it can."""
    failed_work: str = "log"
    """What `trouble` is about: `log`, `snapshot` or `removal`."""
    lost_index: int = 0
    """The index that it had reached before it lost objects; 0 if it has lost none, or the loss was
    acknowledged."""
    gaps: tuple[tuple[int, int], ...] = ()
    """The first and last index of each gap that was not acknowledged."""
    period_ms: int = 1000
    """The time between two writes of this node while it is the writer."""


class DiskStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The disk of the node's data directory."""

    free_bytes: int | None = None
    """Its free space; None if that is not known."""
    log_wait_ms: int = 0
    """How long the current write to the log has taken; 0 if there is none."""
    log_wait_bytes: int = 0
    """The size of the entries in that write."""
    snapshot_wait_ms: int = 0
    """How long the current step of a snapshot has taken."""
    slow_writes: int = 0
    """How many writes to the log were slow in the last minute."""
    slow_ms: int = 0
    """Their total duration."""
    recent_writes: int = 0
    """The number of writes since the first slow one."""


class ClockStatus(msgspec.Struct, frozen=True):
    """The wall clock of a member."""

    id: int
    """The member."""
    clock_ms: int
    """Its last reading plus the time since, in Unix milliseconds."""


class FindingStatus(msgspec.Struct, frozen=True, kw_only=True):
    """Something that is wrong. It carries its own texts, so that an earlier release can show it."""

    name: str
    """Its name in the list of findings."""
    severity: str
    """`critical`, `warning` or `notice`."""
    subject: str
    """What distinguishes several cases on one node, such as a member or a file."""
    cause: str
    """What is wrong."""
    action: str
    """What to do."""
    age_ms: int
    """How long it has lasted."""
    prevents_serving: bool
    """Whether clients should use another node."""
    prevents_restart: bool
    """Whether the node might not come back if it were stopped."""
    prevents_failover: bool
    """Whether no other node should be stopped."""


class RefusalStatus(msgspec.Struct, frozen=True):
    """A limit at which the node has refused commands recently."""

    limit: str
    """Its name, as in the metric `quorate_limit_refusals_total`."""
    count: int
    """The refusals since the last 10 minutes without any."""
    command: str
    """The last refused command; empty if it is not known."""
    client: str = ""
    """The client that sent it."""


class OverrunStatus(msgspec.Struct, frozen=True):
    """A script that was undone after a long run, and has a lowered ceiling on its work."""

    script: str
    """Its SHA-1, or the name of the function."""
    first_key: str
    """The first key that the call has declared; empty if it has none."""
    remaining_ms: int
    """How much longer the ceiling is lowered."""


class DifferenceStatus(msgspec.Struct, frozen=True):
    """An entry at which this node differs from others."""

    kind: str
    """`replies` or `contents`."""
    index: int
    """The entry's index."""
    nodes: tuple[int, ...]
    """The nodes from which it differs."""

    def __str__(self) -> str:
        what = "replies to entry" if self.kind == "replies" else "contents at index"
        nodes = f"node{'s' * (len(self.nodes) > 1)} {', '.join(map(str, self.nodes))}"
        return f"its {what} {self.index} differ from those of {nodes}"


class ComparisonStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The comparison of the replicas, as this node sees it."""

    replies_index: int
    """The last entry at which it has compared replies with another member."""
    period_s: int
    """The time between two rounds; 0 if there are no periodic ones."""
    proposed_index: int
    """The last round that it has begun as the current leader."""
    round_index: int
    """The latest round that it has applied; 0 if there was none since its start."""
    round_state: str
    """`computing`, `done`, `snapshotting`, `left-out` or `missed`; empty without a round."""
    digest: str
    """The digest of its contents in that round, in hexadecimal; empty until it is done."""
    overdue_ms: int
    """The time since its contents were compared, if that is far too long; otherwise 0."""
    undecided: DifferenceStatus | None
    """Its first difference from a serving node on which no majority agrees."""


class Quarantine(msgspec.Struct, frozen=True):
    """Why a node does not serve its data."""

    cause: str
    """A clause such as "its data differs from that of nodes 1 and 3 at index 812"."""
    since_ms: int = 0
    """When it began, in Unix milliseconds by the machine's clock; 0 if unknown."""


class PreferenceStatus(msgspec.Struct, frozen=True):
    """The members that should lead."""

    nodes: tuple[int, ...]
    """Their numbers."""
    attempts: tuple[int, ...]
    """For each of them, the transfers that have lengthened its wait."""
    suspended_ms: int
    """How much longer a manual transfer suspends the preference; 0 unless the node leads."""
    obstacle: str
    """Why none of them leads; empty unless the node leads in their place."""


class NodeStatus(msgspec.Struct, frozen=True):
    """The state of one node."""

    id: int
    """The node's number."""
    role: str
    """`follower`, `pre-candidate`, `candidate` or `leader`."""
    term: int
    """Its current term."""
    leader: int | None
    """The leader's number; None if it knows no leader."""
    commit_index: int
    """The last entry that it knows to be committed."""
    last_applied: int
    """The last entry that it has applied."""
    last_index: int
    """The last entry of its log."""
    last_term: int
    """The term of that entry."""
    raft_state_bytes: int
    """The size of term, vote and live log entries on disk, which `--max-raft-state` bounds."""
    snapshot_index: int
    """The last entry that its newest snapshot covers, even a lost one; 0 without one."""
    snapshot_bytes: int
    """That snapshot's size; 0 without one."""
    snapshot_age_ms: int | None
    """That snapshot's age in cluster time; None without one."""
    snapshot_is_lost: bool
    """Whether that snapshot is unreadable. The node then votes, but neither serves nor leads until
    the leader has sent one."""
    snapshot_has_failed: bool
    """Whether the last snapshot found no disk space, or was refused. The node tries again."""
    snapshot_taking: SnapshotProgress | None
    """The snapshot that it is taking."""
    snapshot_receiving: SnapshotProgress | None
    """The snapshot that the leader is sending to it."""
    snapshot_restoring: SnapshotProgress | None
    """The snapshot that it is loading."""
    snapshots_sending: tuple[SnapshotProgress, ...]
    """The snapshots that it is sending to followers."""
    members: tuple[MemberStatus, ...]
    """The cluster's members, voters first."""
    configuration_index: int
    """The index of the entry or snapshot that lists these members."""
    configuration_is_committed: bool
    """Whether it knows that entry to be committed."""
    is_transferring: bool
    """Whether it is handing its leadership over."""
    links: tuple[LinkStatus, ...]
    """Its connections to the other members."""
    client_address: str
    """Where clients reach it."""
    peer_address: str
    """Where other nodes reach it."""
    cluster_id: str
    """The id of its cluster."""
    data_id: str
    """The id of its data directory."""
    pid: int
    """Its process id; 0 in a simulation."""
    connections: int
    """How many clients are connected."""
    version: str
    """Its release of Quorate."""
    client_sockets: tuple[str, ...] = ()
    """Where it listens for clients, as numeric `HOST:PORT`."""
    peer_sockets: tuple[str, ...] = ()
    """Where it listens for other nodes."""
    election_timeout_ms: int = 0
    """Its `--election-timeout-ms`; 0 from an earlier release."""
    order_stamp: str = ""
    """The `STAMP` that makes a change of members expire; empty unless it leads."""
    level: int = 1
    """The cluster's feature level, as far as the node has applied the log."""
    latest_level: int = 1
    """The latest feature level that it offers. It offers a draft only if that is in force."""
    build: str = "interpreted"
    """`compiled` or `interpreted`."""
    tls_mode: str = "off"
    """`off`, `allow`, `prefer` or `require`."""
    certificates: tuple[CertificateStatus, ...] = ()
    """The certificates in use, its own first; empty without TLS."""
    file_problems: tuple[FileProblem, ...] = ()
    """What would fail at its next start or connection."""
    archive: ArchiveStatus | None = None
    """The state of its archive; None without `--archive`."""
    former_archive: str = ""
    """Without `--archive`, where its data was archived before; otherwise empty."""
    durable_index: int | None = None
    """The last entry that is synced to its disk; None from an earlier release."""
    refusals: tuple[RefusalStatus, ...] = ()
    """The limits at which it has refused commands recently."""
    refused_connections: int = 0
    """How many connections it has refused recently at `--max-connections`."""
    disk: DiskStatus = DiskStatus()
    """The state of its disk."""
    resident_bytes: int = 0
    """The memory of its process; 0 if unknown."""
    has_listen_options: bool = False
    """Whether it was given `--listen-peer` or `--listen-client`."""
    is_moving_large_message: bool = False
    """Whether parts of a large entry or a snapshot have just moved to or from another node."""
    draft_level: int = 0
    """The feature level that it knows only as a draft; 0 if there is none."""
    draft: int = 0
    """The number of that draft."""
    memory_bytes: int = 0
    """The memory that its process may use; 0 if unknown."""
    planned_memory_bytes: int = 0
    """The memory that it had at its start, from which its limits follow."""
    data_bytes: int = 0
    """The computed memory of its data."""
    max_memory: int = 0
    """The cluster's `maxmemory`; 0 for no limit."""
    can_evict: bool = False
    """Whether `maxmemory-policy` would find keys to evict at that limit."""
    is_replaying: bool = False
    """Whether it has yet to apply entries that its log had at its start."""
    clock_ms: int = 0
    """Its machine's clock, in Unix milliseconds; 0 if unknown."""
    obstacle: str = ""
    """Why it sends its clients to other nodes: `quarantined`, `removed`, `unconfirmed` if reads
    through it time out, or `behind` (see `far_behind_ms`). Otherwise empty."""
    comparison: ComparisonStatus | None = None
    """The comparison of its replica with the others; None from an earlier release."""
    quarantine: Quarantine | None = None
    """Why it serves no data until it is healed; None if it is not quarantined."""
    cluster_identity: str = ""
    """A random value that distinguishes two clusters with one id. Empty while the log is empty, and
    in a cluster that has no identity yet."""
    predecessors: tuple[Predecessor, ...] = ()
    """The clusters that this one was restored or recovered from, newest first."""
    abstains: bool = False
    """Whether it has no data and may not vote yet."""
    date_ms: int | None = None
    """The cluster's Unix time, by which keys expire. None unless a leader has reported it within 10
    s, and in a cluster without expiry."""
    clocks: tuple[ClockStatus, ...] = ()
    """The members' clocks that it has read since its own clock last jumped."""
    findings: tuple[FindingStatus, ...] | None = None
    """What is wrong; None from an earlier release."""
    is_embedded: bool = False
    """Whether it runs inside a program, and has no keys."""
    snapshot_refusal: str = ""
    """Which value of a program's state no snapshot can store; otherwise empty."""
    machine: MachineStatus | None = None
    """The class that it replicates; None for any other state machine."""
    overruns: tuple[OverrunStatus, ...] = ()
    """The scripts that have a lowered ceiling on their work."""
    running_ms: int = 0
    """How long it has been executing its present command; 0 between commands."""
    running_command: str = ""
    """The name of that command, its script, and its first key or argument."""
    far_behind_ms: int = 0
    """How far it is behind what a majority has applied, if too far; else 0."""
    rivals: tuple[int, ...] = ()
    """The nodes that it has just refused, because they belong to a second cluster with its id."""
    preference: PreferenceStatus | None = None
    """The members that should lead; None if none is preferred."""

    def __iter__(self) -> Iterator[tuple[str, Any]]:
        """Lets `dict(status)`, which FastAPI also tries, give values that JSON can hold."""
        return iter(msgspec.to_builtins(self).items())


class Statistics(msgspec.Struct):
    """The counters of a node since its start, or since `CONFIG RESETSTAT`."""

    connections: int = 0
    """The connections that clients have made."""
    denials: Counter[str] = msgspec.field(default_factory=Counter)
    """Refused logins and commands, by reason."""
    cross_slot_commands: int = 0
    """Commands that a Redis Cluster would refuse with `CROSSSLOT`."""
    disconnects_during_write: int = 0
    """Connections that ended before the reply to a plain write."""
    refused_connections: int = 0
    """Connections refused at `--max-connections`."""
    evicted_clients: int = 0
    """Clients disconnected because they took up memory and made no progress."""
    attempts: int = 0
    """Writes for blocked clients."""
    put_back_elements: int = 0
    """Elements that were popped for a closed connection, and put back."""
    failed_put_backs: int = 0
    """Such pops whose elements may be lost."""
    push_overflows: int = 0
    """Clients disconnected because they were too far behind in reading pushes."""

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
    """Returns the present `now`, for the age of findings."""
    read_wall_clock_ms: Callable[[], int] = _zero
    measure_memory: Callable[[], int] = _zero
    """Returns how much memory the process has, in bytes."""
    measure_free_space: Callable[[], int | None] = _unknown
    """Returns the free bytes of the data's file system; None if unknown."""
    measure_peak_memory: Callable[[], int] = _zero
    measure_processor_times: Callable[[], dict[str, float]] = dict
    """Returns seconds by kind, such as `user` and `sys`, if known."""
    platform: Platform | None = None
    """None in a simulation."""
    startup_bytes: int = 0
    """The memory of the process before it loaded its data."""
    unix_socket: str = ""
    """The path of its Unix socket; empty if it has none."""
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
