"""A whole node without I/O: a replica of the key/value table, and the gateway for its clients.

A driver feeds the parts and drains the node:

- `replica` receives messages from other nodes, completed writes and snapshots;
- `gateway` receives connections and the bytes of clients;
- `take_urgent` and `take_ready` return what the driver has to do.

The same code runs on real sockets and disks (`server.driver`) and in the simulator.
"""

import random
from functools import partial

import msgspec

from quorate.kv.acl.users import Users, UsersChanged
from quorate.kv.data.events.records import KeysRead, ScriptLogged, SettingsChanged, WorkMeasured
from quorate.kv.reads import Query
from quorate.node.auth.known_users import KnownUsers
from quorate.node.cache_upkeep import CacheUpkeep
from quorate.node.cluster.comparison import Comparer
from quorate.node.cluster.founding import Founding
from quorate.node.cluster.levels import ClusterLevel
from quorate.node.cluster.members import Members
from quorate.node.cluster.versions import ClusterVersion
from quorate.node.commands.context import NodeParts
from quorate.node.default_limit import DefaultLimit
from quorate.node.gateway import Gateway
from quorate.node.monitoring.log_lines import ScriptLog
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.overview import Overview
from quorate.node.ready import GatewayReady, NodeReady
from quorate.node.requests.own_session import OwnSession
from quorate.node.requests.results import QUARANTINED, REMOVED, encode_not_leader
from quorate.node.service import TABLE, ServedMachine, Service, machine_of
from quorate.node.serving.watch import ServingWatch
from quorate.node.settings import NodeSettings
from quorate.protocol.replies import Reply
from quorate.protocol.status import NodeInfo, NodeStatus, Quarantine
from quorate.raft.configuration import Configuration, NodeId
from quorate.raft.core import Raft
from quorate.raft.deadlines import earliest
from quorate.raft.ready import DurableState, Envelope
from quorate.replica.outcomes import Report
from quorate.replica.replica import Replica
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import ReplicaLimits, SnapshotSettings
from quorate.slices import SliceTimer
from quorate.storage.identity import Identity
from quorate.wire.announcement import COMPARISON
from quorate.wire.peer_hello import Hello

_REQUEST_IDS_PER_BOOT = 1 << 40


class Node:
    """One node of the key/value service.

    Args:
        identity: the identity stored in the node's data directory.
        durable: what its disk holds.
        settings: this node's settings.
        info: facts about the process and its machine, which `status` reports.
        rng: randomizes election timeouts.
        now: monotonic time in microseconds.
        raft_state_bytes: how much Raft state the disk holds.
        service: what the node replicates.
        users: the users that the node knew before this start.
        quarantine: the quarantine mark in its data directory, if there is one.
        timer: decides where the slices of long commands end. Without one, they do not pause.

    Attributes:
        replica: this node's copy of the table, and Raft.
        gateway: the connections of clients.
        local: the calls of the program in which the node is embedded; None on a server.
        members: changes the members of the cluster.
        level: raises the level of the cluster.
        version: raises the version of a program's class; None for any other machine.
        comparer: compares its replica with the others.
        founding: chooses the cluster's origin.
        overview: describes the node.
        meter: measures commands and writes to the log.
        raft: what this node knows of the cluster; read-only.
    """

    def __init__(  # noqa: PLR0913 - keywords with defaults
        self,
        identity: Identity,
        *,
        durable: DurableState,
        rng: random.Random,
        now: int,
        settings: NodeSettings | None = None,
        info: NodeInfo | None = None,
        raft_state_bytes: int = 0,
        service: Service = TABLE,
        users: Users | None = None,
        quarantine: Quarantine | None = None,
        timer: SliceTimer | None = None,
    ) -> None:
        info, settings = info or NodeInfo(), settings or NodeSettings()
        node, boot, has_keys = identity.node, identity.boot, service.has_keys
        self._raft_settings = msgspec.structs.replace(
            settings.raft, trailing_bytes=settings.snapshots.trailing_bytes
        )
        self.replica: Replica[Query, Reply] = Replica(
            Raft(
                node,
                durable=durable,
                settings=self._raft_settings,
                rng=rng,
                now=now,
                first_request_id=boot * _REQUEST_IDS_PER_BOOT + 1,
                data_ids=_data_ids(info.data_id, has_joined=not identity.members),
            ),
            partial(_new_state, service, settings),
            ReplicaLimits() if settings.levels.highest == 1 else settings.replica,
            snapshots=_snapshot_settings(service, settings).of_node(node),
            raft_state_bytes=raft_state_bytes,
            timer=timer,
            new_hash=service.new_hash,
            holds_entries=service.holds_entries,
        )
        self.raft = self.replica.raft
        self.members = Members(self.replica, {**identity.peer_data_ids, node: info.data_id})
        if info.is_embedded:
            self.members.announced(node, info.data_id, info.client_address)
        self.level = ClusterLevel(
            self.replica, settings.levels, log=durable.entries, date_ms=info.started_ms, now=now
        )
        self._compared = self.raft.configuration
        self._compare_clocks(now)  # a single node never gets a hello
        election_timeout_us = self._raft_settings.election_timeout_us
        self.comparer = Comparer(self.replica, identity, now)
        self.version: ClusterVersion | None = None
        if service.version is not None:
            self.version = ClusterVersion(self.replica, service.version, log=durable.entries)
            self.comparer.set_period(settings.compare_period_s)
        self.founding = Founding(identity, self.replica, self.level)
        self.meter = Meter()
        self.meter.set_date(info.started_ms, now)
        self.overview = Overview(
            self.replica,
            self.level,
            info,
            comparer=self.comparer,
            version=self.version,
            refusals=self.meter.refusals,
            disk=self.meter.disk,
            read_origin=lambda: self.founding.final_origin,
            election_timeout_us=election_timeout_us,
        )
        self._users = KnownUsers(
            users, settings.admin_password, resets_admin=settings.resets_admin, proposes=has_keys
        )
        self._script_log = ScriptLog()
        self._followed: ReplicatedState[Query, Reply] | None = None
        self._machine: ServedMachine  # that of `_followed`
        self.gateway = Gateway(
            self.replica,
            OwnSession(
                node,
                boot,
                settings.limits,
                info.data_id,
                encode_reply=service.encode_reply,
                started_s=info.started_ms // 1000,
            ),
            NodeParts(
                self.replica,
                self.overview,
                self.members,
                self.level,
                self.meter,
                self._users,
                settings.limits,
            ),
            settings.limits,
            timer,
            has_keys=has_keys,
        )
        self.gateway.level = self.level.for_clients
        self.local = None if has_keys else self.gateway.new_local_calls()
        self._default_limit = DefaultLimit(
            self.raft,
            self.gateway,
            identity,
            settings,
            memory_bytes=info.memory_bytes,
            measure=lambda: self.overview.figures,
            has_keys=has_keys,
        )
        self._cache = CacheUpkeep(
            self.raft, self.gateway.node_writes, self.meter.keys, lambda: self.overview.figures
        )
        if self.raft.current_term > 0:
            self.gateway.restarted(now)
        self._serving = self.overview.serving
        self._watch = ServingWatch(
            self.replica,
            self._serving,
            command_timeout_us=settings.limits.command_timeout_us,
            election_timeout_us=election_timeout_us,
        )
        self._forwards = self._raft_settings.forwarding
        self._named_leader: tuple[NodeId | None, Configuration] | None = None  # in `_not_leader`
        self._not_leader = b""
        # A program that embeds its own state machine cannot move to another node.
        self._may_shed = has_keys and self._forwards
        self._is_leaving = False
        self._cannot_commit_at: int | None = None
        self._unsaved_quarantine: Quarantine | None = None
        if quarantine is not None:
            self._enter_quarantine(quarantine, now)

    def status(self) -> NodeStatus:
        """Describes this node."""
        return self.overview.status(self.gateway.connections)

    @property
    def state(self) -> ReplicatedState[Query, Reply]:
        """The replicated state as of the last entry applied; read-only."""
        return self.replica.state

    def peer_announced(self, hello: Hello, date_ms: int, now: int) -> None:
        """Handles the hello of another node.

        Args:
            hello: what the other node announced.
            date_ms: this machine's Unix time.
            now: monotonic time in microseconds.
        """
        if hello.is_embedded:
            self.members.announced(hello.sender, hello.data_id, hello.client_address)
        self.level.announced(hello.sender, hello.levels)
        if self.version is not None:
            self.version.announced(hello.sender, hello.machine)
        self.level.dates.announced(hello, now)
        self.level.dates.read(self.raft.me, date_ms, now)
        self.meter.set_date(date_ms, now)
        self.comparer.announced(hello.sender, takes_reports=COMPARISON in hello.features)
        self._default_limit.announced(hello.sender, hello.memory_bytes)
        self._compare_clocks(now)

    def memory_changed(self, memory_bytes: int) -> None:
        """Notes how much memory the process may use from now on."""
        self.overview.memory_bytes = memory_bytes
        self._default_limit.announced(self.raft.me, memory_bytes)

    def _compare_clocks(self, now: int) -> None:
        self._compared = self.raft.configuration
        self.level.dates.compare(now)

    # ------------------------------------------------------------------ removal and shutdown

    def removed(self) -> None:
        """Sends clients to other nodes, because this one was removed from the cluster permanently.

        Clients whose commands are on their way to the leader still get their answers.
        """
        self._serving.was_removed = True
        self._note_obstacle()

    def quarantine(self, cause: str, now: int) -> None:
        """Stops using this node's state for anything but its own snapshots, also after restarts.

        The node keeps voting and storing entries. Only the first call has an effect.

        Args:
            cause: how the node differs from the others.
            now: monotonic time in microseconds.
        """
        if self._serving.quarantine is None:
            self._unsaved_quarantine = Quarantine(cause, self.overview.info.read_wall_clock_ms())
            self._enter_quarantine(self._unsaved_quarantine, now)

    def _enter_quarantine(self, quarantine: Quarantine, now: int) -> None:
        self._serving.quarantine = quarantine
        self.replica.quarantine()
        self.gateway.withhold_data(QUARANTINED, now)
        self._note_obstacle()

    def leave(self) -> None:
        """Prepares this node for shutdown.

        From now on clients wait for a new leader no longer than an election takes: the other
        nodes may be shutting down too.
        """
        self._is_leaving = True
        self.gateway.leave()
        self._cache.leave()

    def stop(self) -> None:
        """Drops a command that has paused, and with it the state. No turn may follow."""
        self.replica.jobs.cancel()
        self.gateway.stop()

    def transfer_leadership(self, now: int) -> bool:
        """Begins to hand leadership over; returns False if there is nothing to hand over."""
        successor = self.replica.successor(now)
        return successor is not None and self.replica.transfer_leadership(successor, now)

    # ------------------------------------------------------------------ the driver's turn

    def deadline(self, now: int) -> int | None:
        """Returns when to call `replica.wake` and `take_ready` next, at the latest."""
        if self._unsaved_quarantine is not None:
            return now
        due = earliest(self.replica.deadline(), self.gateway.deadline(now))
        due = earliest(due, self._watch.deadline)
        if self.local is not None:
            due = earliest(due, self.local.deadline(now))
        if self._cache.is_active:
            due = earliest(due, self._cache.deadline)
        if self._cannot_commit_at is None or self.gateway.is_idle:
            return due
        return earliest(due, self._cannot_commit_at)

    def take_ready(self, now: int, *, submits: bool = True) -> NodeReady:
        """Applies what is committed, serves clients, and returns the work for the driver.

        Args:
            now: monotonic time in microseconds.
            submits: whether to submit the operations of clients; if not, they wait for the next
                call.
        """
        replica, gateway, local = self.replica, self.gateway, self.local
        clients = GatewayReady()
        replica.jobs.begin_turn(now)
        self._deliver_events(clients, now)  # of a resumed entry, or a restored snapshot
        gateway.begin_turn()
        self.members.complete(now)
        replica_reports = self._compare_replicas(now) if now >= self.comparer.due_at else None
        level_may_change = not self.level.is_latest
        if level_may_change:
            self.level.begin_turn(now)
        if self.raft.configuration is not self._compared:
            self._compare_clocks(now)  # other members may count
        while True:
            reports = replica.take_reports(now)
            self._deliver_events(clients, now)
            if reports:
                self._deliver_reports(reports, now)
            is_due = now >= self._watch.check_at or self.raft.leader is None
            has_probe = is_due and self._check_serving(now)
            if level_may_change:
                gateway.level = self.level.for_clients
                gateway.clients.fit_limits(replica.coming_level)
            if not self._default_limit.is_settled:
                self._default_limit.advance(now, last_applied=replica.state.last_applied)
            if self._cache.is_active:
                self._cache.advance(now)
            can_submit = self._advance_version(now) and submits and self._has_leader
            can_submit, refusal = can_submit and replica.has_room, self._refusal()
            has_reads = has_probe | gateway.advance(
                clients,
                now,
                can_submit=can_submit,
                ends_batch=submits,
                refusal=refusal,
                finishes_begun=self._serving.was_removed and self._finishes_begun,
                cannot_commit=self._check_cannot_commit(now),
            )
            if local is not None:
                has_reads |= local.advance(now, can_submit=can_submit, refusal=refusal)
            if not (has_reads or replica.has_proposals or replica.has_outcomes):
                break
            replica.propose(now)
            if not (has_reads or replica.has_outcomes):
                break
        self._end_turn(clients, now)
        quarantine, self._unsaved_quarantine = self._unsaved_quarantine, None
        ready = replica.take_ready(now)
        if replica_reports:
            ready.messages.extend(replica_reports)
        return NodeReady(ready, clients, quarantine)

    def _deliver_reports(self, reports: list[Report], now: int) -> None:
        if self._watch.is_probing:
            reports = self._watch.take_reports(reports, now)
        if self.local is not None:
            reports = self.local.take_reports(reports, now)
        self.gateway.take_reports(reports, now)

    def _advance_version(self, now: int) -> bool:
        """Declares a version that is due; returns whether commands have the version they need."""
        if self.version is None:
            return True
        self.version.advance(now)
        return self.version.present > 0

    def _end_turn(self, clients: GatewayReady, now: int) -> None:
        if self.gateway.listeners.trackers.is_used:
            self._deliver_events(clients, now)  # of the reads that were just answered
        self.gateway.end_turn(clients, now)
        is_watched = self.local is not None and self.local.wants_commits
        self.replica.want_commits(is_wanted=is_watched or self.gateway.listeners.wants_commits(now))
        self.meter.count_refusals(now)
        if self.raft.leader is not None:
            self.meter.note_leader(self.raft.current_term)

    def _deliver_events(self, clients: GatewayReady, now: int) -> None:
        """Gives each event of the state machine to the part of this node that listens for it."""
        state = self.replica.state
        if state is not self._followed:  # the first one, or a snapshot has replaced it
            self._followed, self._machine = state, machine_of(state)
            self._machine.report_keys(self.gateway.listeners.interest)
            self._machine.count_keys(self.meter.keys)
            self.gateway.listeners.machine_replaced(now)
        for event in self._machine.take_events():
            if type(event) is WorkMeasured:
                self.gateway.work_measured(event)
            elif type(event) is KeysRead:
                self._cache.add_reads(event.key_hashes)
            elif type(event) is UsersChanged:
                self._users.report(event.users)
            elif type(event) is SettingsChanged:
                self.comparer.set_period(event.settings.compare_period_s)
                self._cache.configure(event.settings)
            elif type(event) is ScriptLogged:
                if line := self._script_log.line_for(event.text, now):
                    clients.audit = (*clients.audit, line)
            else:
                self.gateway.listeners.take_event(event, now)

    def _compare_replicas(self, now: int) -> list[Envelope]:
        """Quarantines this node if it differs from a majority; returns its reports."""
        self.comparer.advance(now)
        if self.comparer.verdict is not None:
            self.quarantine(str(self.comparer.verdict), now)
        return self.comparer.take_messages(now, is_quarantined=self._serving.quarantine is not None)

    def _check_serving(self, now: int) -> bool:
        """Begins or ends the shedding of clients; returns whether the replica got a new read."""
        if not self._may_shed:
            return False
        has_probe = self._watch.check(now, waiting_since=self.gateway.waiting_since)
        self._note_obstacle()
        return has_probe

    def _note_obstacle(self) -> None:
        if self._may_shed:
            self.gateway.set_obstacle(self._serving.reason_not_to_serve)

    @property
    def _has_leader(self) -> bool:
        """Whether operations can be proposed here or forwarded."""
        return self.raft.is_leader or (self._forwards and self.raft.leader is not None)

    @property
    def _finishes_begun(self) -> bool:
        """Whether a removed node can still answer the commands that it has forwarded."""
        return self.raft.leader is not None and self._serving.quarantine is None

    def _check_cannot_commit(self, now: int) -> bool:
        """Whether this node is shutting down and has had no leader for an election timeout."""
        if not self._is_leaving or self._has_leader:
            self._cannot_commit_at = None
            return False
        if self._cannot_commit_at is None:
            self._cannot_commit_at = now + self._raft_settings.election_timeout_us
        return now >= self._cannot_commit_at

    def _refusal(self) -> bytes | None:
        """Returns the answer to requests that this node cannot serve; None if it can."""
        if self._serving.was_removed:
            return REMOVED
        if self._serving.quarantine is not None:
            return QUARANTINED
        if self._forwards or self.raft.is_leader:
            return None
        leader = self.raft.leader, self.raft.configuration
        if leader != self._named_leader:
            self._named_leader = leader
            self._not_leader = encode_not_leader(self.overview.leader_address)
        return self._not_leader


def _new_state(service: Service, settings: NodeSettings) -> ReplicatedState[Query, Reply]:
    machine = service.new_machine()
    machine.listen()
    sessions = SessionTable(settings.sessions, keeps_expired=not service.has_keys)
    return ReplicatedState(machine, sessions, latest_level=settings.levels.highest)


def _snapshot_settings(service: Service, settings: NodeSettings) -> SnapshotSettings:
    """Makes snapshots short and rare if commands have to wait for them."""
    snapshots = settings.snapshots
    if not service.holds_entries:
        return snapshots
    large = snapshots.large_snapshot_bytes
    if large is None and snapshots.max_raft_state == SnapshotSettings().max_raft_state:
        large = snapshots.max_raft_state
    return msgspec.structs.replace(snapshots, pause_us=0, large_snapshot_bytes=large)


def _data_ids(data_id: str, *, has_joined: bool) -> frozenset[str] | None:
    """Returns the data ids by which a member with this node's id is this node."""
    if not data_id:
        return None
    # A cluster is started with members whose data ids are not known yet.
    return frozenset((data_id,)) if has_joined else frozenset((data_id, ""))
