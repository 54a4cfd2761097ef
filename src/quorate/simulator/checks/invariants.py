"""The safety invariants that the simulator checks after each event.

They include the properties in Figure 3 of the Raft paper, as far as these can be observed from
outside a node. In addition:

- A committed entry is on the disks of a majority of the voters.
- Membership changes by one member at a time.
- Snapshots cover only committed entries.
- Servers that have applied the same entries have equal states.
- The stage of each unanswered request agrees with the tables that contain the request.

"It is safe for each server to use the latest configuration in its log only because any majority of
the old and any majority of the new overlap" (dissertation §4.1). So consecutive committed
configurations differ by at most one voter. A voter that has lost its data counts as a different
voter.
"""

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import NamedTuple

import msgspec

from quorate.codec import crc32c
from quorate.node.admission.admission import Admission
from quorate.node.admission.condition import Condition
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import ReplySlot
from quorate.node.connections.stages import Stage
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.in_flight.own_session import PendingWrite
from quorate.node.in_flight.session_requests import PendingOperation
from quorate.node.node import Node
from quorate.raft.configuration import Configuration, NodeId
from quorate.raft.entry import Entry
from quorate.raft.server_state import ServerState
from quorate.raft.snapshot import LogStart, SnapshotMetadata
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.machines.server_disk import AppliedState
from quorate.simulator.violations import InvariantError

_SAMPLED = 32
"""After each entry whose index is a multiple of this, the states of servers are compared."""


class _Committed(msgspec.Struct, frozen=True):
    """A committed entry."""

    term: int
    time_ms: int
    """The entry's cluster time."""
    checksum: int
    """A checksum of the entry's data and configuration."""
    known_in: int
    """The term of the first server that learned of the commit."""


class _CheckedState(NamedTuple):
    """The state of a running server when it was last checked."""

    node: Node
    term: int
    commit_index: int
    last_applied: int
    log_start: LogStart
    is_leader: bool
    configuration_index: int
    last_index: int
    last_term: int


def _check_no_difference(name: NodeId, node: Node) -> None:
    """Fails if the node's own replica comparison raises an alarm. A false alarm is a bug too."""
    if difference := node.comparer.verdict or node.comparer.undecided:
        raise InvariantError(
            f"nodes have different states as of entry {difference.index}: node {name} reports that "
            f"{difference}"
        )


def _check_requests(node: Node) -> None:
    """Fails if a request has the wrong stage, or memory is counted although none is left."""
    unanswered, held = node.parts.get(InFlight).unanswered, node.parts.get(Condition).held
    for slot in (*unanswered, *held, *node.parts.get(Admission).slow_writes.waiting):
        if slot.stage != (expected := _stage_by_tables(slot, node)):
            raise InvariantError(
                f"node {node.raft.me} has a request in stage {slot.stage} instead of {expected}"
            )
    table = node.parts.get(ConnectionTable)
    if unanswered or node.parts.tickets.is_paused:
        return
    if (size := table.memory.pending_bytes) and all(each.is_idle for each in table.by_id.values()):
        raise InvariantError(f"node {node.raft.me} counts {size} bytes without a request")


def _stage_by_tables(slot: ReplySlot, node: Node) -> int:
    if slot.reply is not None:
        return Stage.ANSWERED
    if slot in node.parts.get(Condition).held:
        return Stage.HELD
    if slot in node.parts.get(Admission).slow_writes.waiting:
        return Stage.THROTTLED
    match node.parts.get(InFlight).unanswered[slot]:
        case None:
            return Stage.BACKLOG
        case PendingWrite(seq=0) | PendingOperation(submissions=0):
            return Stage.QUEUED
        case PendingWrite(submissions=0):
            return Stage.NUMBERED
        case _:
            return Stage.SENT


class Invariants:
    """Checks all servers across their restarts, including any added to `servers` later.

    Each check raises `InvariantError` if an invariant is violated.
    """

    def __init__(self, servers: Sequence[SimulatedServer]) -> None:
        self.configurations = CommittedConfigurations(Configuration(servers[0].founders))
        self.log: list[Entry] = []
        """All committed entries, starting with the first."""
        self._servers = servers
        self._founders = {server.id: server.disk.data_id for server in servers}
        self._leader_of_term: dict[int, tuple[NodeId, str]] = {}
        self._committed: list[_Committed] = []
        self._entries: dict[tuple[int, int], tuple[int, int | None]] = {}
        self._seen: dict[NodeId, _CheckedState] = {}
        self._snapshots: dict[NodeId, SnapshotMetadata] = {}
        self._states: dict[int, tuple[NodeId, bytes]] = {}

    @property
    def leaders(self) -> int:
        """The number of terms with a leader."""
        return len(self._leader_of_term)

    @property
    def committed(self) -> int:
        """The number of entries that were committed."""
        return len(self._committed)

    def check(self) -> bool:
        """Checks every server that has acted since its last check; returns whether any has."""
        have_acted = False
        for server in self._servers:
            if not server.has_acted:
                continue
            server.has_acted = False
            have_acted = True
            if server.node is not None:
                self._check(server)
                _check_no_difference(server.id, server.node)
                _check_requests(server.node)
                for state in server.take_snapshot_states():
                    self.check_state(server.id, state)
            self._check_snapshot(server)
        return have_acted

    def check_state(self, node: NodeId, state: AppliedState) -> None:
        """Compares a server's state with those of servers that had applied the same entries."""
        other, digest = self._states.setdefault(state.last_applied, (node, state.digest))
        if digest != state.digest:
            raise InvariantError(
                f"nodes {other} and {node} have different states as of entry {state.last_applied}"
            )

    def _check(self, server: SimulatedServer) -> None:
        node = server.node
        assert node is not None
        raft, seen = node.raft, self._seen.get(server.id)
        is_leader = raft.is_leader
        now = _CheckedState(
            node,
            raft.current_term,
            raft.commit_index,
            node.state.last_applied,
            raft.log_start,
            is_leader,
            raft.membership.index if is_leader else 0,
            raft.last_index,
            raft.last_term,
        )
        if now == seen:
            return
        if seen is None or seen.node is not node:
            seen = _CheckedState(node, 0, 0, 0, LogStart(0, 0), False, 0, 0, 0)
        if (
            now.term < seen.term
            or now.commit_index < seen.commit_index
            or now.last_applied < seen.last_applied
        ):
            raise InvariantError(
                f"node {server.id} went from term {seen.term}, commit index {seen.commit_index}, "
                f"last applied {seen.last_applied} back to {now.term}, {now.commit_index}, "
                f"{now.last_applied}"
            )
        leader = (server.id, server.disk.data_id)
        if now.is_leader and self._leader_of_term.get(now.term) != leader:
            self._check_new_leader(leader, raft)
        if now.commit_index > seen.commit_index:
            is_early = not (now.is_leader or seen.is_leader) and now.commit_index > self.committed
            server.happened["early commits"] += is_early
            self._check_committed(server.id, raft, seen.commit_index)
            if (is_early or (now.is_leader and seen.is_leader)) and now.term == seen.term:
                self._check_rule(server.id, raft)
        if now.is_leader and seen.is_leader and now.term == seen.term:
            self._check_change(server.id, raft, seen)
        if (now.last_index, now.last_term) != (seen.last_index, seen.last_term):
            self._check_log(server.id, raft)
        is_sampled = now.last_applied != seen.last_applied and now.last_applied % _SAMPLED == 0
        if is_sampled and not node.state.is_entry_open:
            self.check_state(server.id, AppliedState.of(node))
        if now.log_start != seen.log_start:
            self._check_committed_end(server.id, "log begins after", now.log_start)
        self._seen[server.id] = now

    def _check_log(self, node: NodeId, raft: ServerState) -> None:
        # Log Matching: "if two logs contain an entry with the same index and term, then the logs
        # are identical in all entries up through the given index". Each entry and its predecessor's
        # term were checked when it was appended, so the scan can stop at the first known entry.
        for index in range(raft.last_index, raft.log_start.index, -1):
            entry = raft.entry_at(index)
            written = (crc32c.value(entry.data), raft.term_at(index - 1))
            known = self._entries.setdefault((index, entry.term), written)
            if known is written:
                continue
            if known != written:
                raise InvariantError(
                    f"node {node} has another entry of index {index} and term {entry.term} in its "
                    "log than another server"
                )
            return

    def _check_new_leader(self, server: tuple[NodeId, str], raft: ServerState) -> None:
        node, term = server[0], raft.current_term
        # Election Safety: "at most one leader can be elected in a given term". A server that has
        # lost its data counts as a different server.
        leader = self._leader_of_term.setdefault(term, server)
        if leader != server:
            raise InvariantError(f"nodes {leader} and {server} both lead term {term}")
        # Leader Completeness: "if a log entry is committed in a given term, then that entry will be
        # present in the logs of the leaders for all higher-numbered terms". `_check_snapshot`
        # covers the entries before the start of the leader's log.
        for index, committed in self._committed_after(raft.log_start.index):
            if committed.known_in < term and raft.term_at(index) != committed.term:
                raise InvariantError(
                    f"node {node} leads term {term} without entry {index} of term "
                    f"{committed.term}, which was committed in term {committed.known_in} or before"
                )

    def _check_committed(self, node: NodeId, raft: ServerState, since: int) -> None:
        # "State Machine Safety: if a server has applied a log entry at a given index to its state
        # machine, no other server will ever apply a different log entry for the same index."
        for index in range(max(since, raft.log_start.index) + 1, raft.commit_index + 1):
            entry = raft.committed_entry(index)
            checksum = crc32c.value(entry.data)
            if entry.configuration is not None:
                members = msgspec.msgpack.encode(entry.configuration)
                checksum = crc32c.extend(checksum, members)
            if index <= len(self._committed):
                known = self._committed[index - 1]
                if (entry.term, checksum) != (known.term, known.checksum):
                    raise InvariantError(
                        f"node {node} has committed another entry at index {index} than was "
                        f"committed before: one of term {entry.term}, not of term {known.term}"
                    )
            else:
                assert index == len(self._committed) + 1, "every commit is checked"
                self._check_durable(node, index, entry.term, raft.configuration)
                if entry.configuration is not None:
                    self.configurations.add(index, entry.configuration)
                self.log.append(entry)
                self._committed.append(
                    _Committed(entry.term, entry.time_ms, checksum, raft.current_term)
                )

    def _committed_after(self, index: int) -> Iterator[tuple[int, _Committed]]:
        return enumerate(islice(self._committed, index, None), index + 1)

    def _check_snapshot(self, server: SimulatedServer) -> None:
        snapshot = server.disk.record.snapshot
        if snapshot is None or self._snapshots.get(server.id) is snapshot:
            return
        self._snapshots[server.id] = snapshot
        end = LogStart(snapshot.index, snapshot.term)
        last = self._check_committed_end(server.id, "snapshot ends with", end)
        if snapshot.configuration != self.configurations.at(end.index):
            raise InvariantError(
                f"node {server.id}: its snapshot says that the members as of entry {end.index} are "
                f"{snapshot.configuration}, but they are {self.configurations.at(end.index)}"
            )
        if snapshot.time_ms != last.time_ms:
            raise InvariantError(
                f"node {server.id}: its snapshot says that the time of entry {end.index} is "
                f"{snapshot.time_ms}, but it is {last.time_ms}"
            )

    def _check_committed_end(self, node: NodeId, what: str, end: LogStart) -> _Committed:
        """Checks that everything up to an entry is committed."""
        last = self._committed[end.index - 1] if end.index <= len(self._committed) else None
        if last is None or last.term != end.term:
            raise InvariantError(
                f"node {node}: its {what} entry {end.index} of term {end.term}, which is not "
                f"committed: {last}"
            )
        return last

    def _check_rule(self, node: NodeId, raft: ServerState) -> None:
        # "only log entries from the leader's current term are committed by counting replicas"
        # (§5.4.2). The rule is checked directly, because breaking it loses data only after five
        # unlikely events in a row (Figure 8). It also binds a follower that accepts a commit offer.
        term = raft.term_at(raft.commit_index)
        if term != raft.current_term:
            raise InvariantError(
                f"node {node}, which is in term {raft.current_term}, has committed entry "
                f"{raft.commit_index} of term {term} by counting"
            )

    def _check_change(self, node: NodeId, raft: ServerState, seen: _CheckedState) -> None:
        # A leader makes one change at a time (dissertation §4.1), and none before it has committed
        # an entry in its term (Ongaro 2015, "bug in single-server membership changes"). The rules
        # are checked directly, because a violation rarely causes visible harm.
        index = raft.membership.index
        if index == seen.configuration_index or index <= raft.snapshot.index:
            return  # unchanged, or in a snapshot by now
        if seen.configuration_index > raft.commit_index:
            raise InvariantError(
                f"node {node} has changed the members with entry {index}, but the change of entry "
                f"{seen.configuration_index} is not committed"
            )
        if not raft.has_committed_in_term:
            raise InvariantError(
                f"node {node} has changed the members with entry {index}, but has committed "
                f"nothing in its term {raft.current_term}"
            )

    def _check_durable(
        self, node: NodeId, index: int, term: int, configuration: Configuration
    ) -> None:
        # The first to know of a commit is the leader, or a follower that accepts a commit offer.
        # Either must have a majority of the latest configuration in its log, committed or not.
        holders = [
            server.id for server in self._servers if self._holds(server, configuration, index, term)
        ]
        # Avoid `Configuration.is_majority`, because it is part of the code under test.
        if len(holders) <= len(configuration.voters) // 2:
            raise InvariantError(
                f"node {node} has committed entry {index} of term {term}, which is on the disks "
                f"of {holders} only, of the voters {configuration.voter_ids}"
            )

    def _holds(
        self, server: SimulatedServer, configuration: Configuration, index: int, term: int
    ) -> bool:
        """Whether a server is a voter and stores the entry on the disk with which it joined.

        That disk counts even if it has since been lost, because the server acknowledged the entry
        before the loss.
        """
        member = configuration.member(server.id)
        if member is None or not configuration.is_voter(server.id):
            return False
        record = server.disk.record_of(member.data_id or self._founders[server.id])
        return record is not None and record.holds(index, term)


class CommittedConfigurations:
    """All committed configurations, starting with the cluster's initial configuration."""

    def __init__(self, first: Configuration) -> None:
        self._known = [(0, first)]

    @property
    def latest(self) -> Configuration:
        return self._known[-1][1]

    @property
    def latest_index(self) -> int:
        """The index of the entry with the latest configuration."""
        return self._known[-1][0]

    @property
    def changes(self) -> int:
        """The number of configurations committed after the initial one."""
        return len(self._known) - 1

    def at(self, index: int) -> Configuration:
        """Returns the configuration in force as of a committed entry."""
        return next(known for at, known in reversed(self._known) if at <= index)

    def add(self, index: int, configuration: Configuration) -> None:
        """Adds the next committed configuration, with the index of its entry.

        Raises:
            InvariantError: the configuration is not a valid successor of the previous one.
        """
        before = self.latest
        changed = set(before.voter_ids) ^ set(configuration.voter_ids)
        if len(changed) > 1 or not configuration.voters:
            raise InvariantError(
                f"the configuration of entry {index} has the voters {configuration.voter_ids}, the "
                f"one before it {before.voter_ids}: more than one voter has changed"
            )
        for member in configuration.voters:
            other = before.member(member.id)
            if other is not None and other.data_id not in ("", member.data_id):
                raise InvariantError(
                    f"the configuration of entry {index} has the voter {member}, the one before "
                    f"it {other}: its data has changed without its being removed"
                )
        self._known.append((index, configuration))
