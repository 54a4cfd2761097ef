"""A whole node without I/O: a replica, and the parts that serve its clients and its cluster.

A driver feeds the node and drains it:

- `replica` receives messages from other nodes, completed writes and snapshots;
- `gateway` receives connections and the bytes of clients;
- `replica.take_urgent` and `take_ready` return what the driver has to do.

The same code runs on real sockets and disks (`server.driver`) and in the simulator. `node.parts`
lists the parts, and `node.turn` runs them.
"""

import random
from functools import partial

import msgspec

from quorate.cluster.comparison import Comparer
from quorate.cluster.founding import Founding
from quorate.cluster.levels import ClusterLevel
from quorate.cluster.members import Members
from quorate.cluster.versions import ClusterVersion
from quorate.kv.acl.users import Users
from quorate.kv.reads import Query
from quorate.node.definitions.parser import CommandTable, Parser
from quorate.node.features.local_calls import LocalCalls
from quorate.node.features.logins.logins import KnownUsers
from quorate.node.features.maxmemory import DefaultLimit
from quorate.node.gateway import Gateway
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.overview import Overview
from quorate.node.parts import COMMAND_TABLE, OPERATOR_TABLE, PARTS
from quorate.node.ready import NodeReady
from quorate.node.service import TABLE, Service
from quorate.node.settings import NodeSettings
from quorate.node.turn import NodeParts
from quorate.node.upkeep.serving import Serving
from quorate.protocol.replies import Reply
from quorate.protocol.status import NodeInfo, NodeStatus, Quarantine, Statistics
from quorate.raft.core import Raft
from quorate.raft.deadlines import earliest
from quorate.raft.ready import DurableState
from quorate.replica.failures import FailureGuard
from quorate.replica.pressure import MemoryPressure
from quorate.replica.replica import Replica
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import ReplicaLimits, SnapshotSettings
from quorate.slices import SliceTimer
from quorate.storage.identity import Identity
from quorate.wire.peer_hello import Hello

_REQUEST_IDS_PER_BOOT = 1 << 40


class Node:
    """One node of a cluster.

    Args:
        durable: the Raft state on the node's disk.
        rng: randomizes election timeouts.
        raft_state_bytes: the size of the Raft state on disk.
        users: the users that the node knew before this start.
        quarantine: the quarantine mark in the data directory, if there is one.
        timer: decides where the slices of long commands end. Without a timer, commands never pause.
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
        raft_settings = msgspec.structs.replace(
            settings.raft,
            trailing_bytes=settings.snapshots.trailing_bytes,
            max_replayed_bytes=settings.snapshots.max_extra_bytes or 0,
        )
        self.replica: Replica[Query, Reply] = Replica(
            Raft(
                node,
                durable=durable,
                settings=raft_settings,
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
            discards_state=has_keys,
            pressure=MemoryPressure(info.measure_memory, info.memory_bytes),
            read_cpu_us=info.read_cpu_us,
        )
        self.raft = self.replica.raft
        self.replica.allow_offers()
        if not has_keys:
            self.replica.guard = FailureGuard(self.raft, identity)
        self.parts = parts = NodeParts(self.replica, identity, settings, info, service, now)
        self.members = Members(self.replica, {**identity.peer_data_ids, node: info.data_id})
        self.level = ClusterLevel(
            self.replica, settings.levels, log=durable.entries, date_ms=info.started_ms, now=now
        )
        self.comparer = Comparer(self.replica, identity, now, has_class=service.version is not None)
        self.version: ClusterVersion | None = None
        if service.version is not None:
            self.version = ClusterVersion(self.replica, service.version, log=durable.entries)
            parts.share(self.version)
        self.founding = Founding(identity, self.replica, self.level)
        self.meter = Meter()
        self.overview = Overview(
            self.replica,
            self.level,
            info,
            comparer=self.comparer,
            version=self.version,
            refusals=self.meter.refusals,
            disk=self.meter.disk,
            traffic=self.meter.client_traffic,
            founding=self.founding,
            election_timeout_us=raft_settings.election_timeout_us,
        )
        known = KnownUsers(
            users,
            settings.admin_password,
            resets_admin=settings.resets_admin,
            proposes=has_keys,
            caller=service.caller,
        )
        parts.share(self.members, self.level, self.comparer, self.meter, self.overview, known)
        parts.share(Statistics(), Parser(_commands_of(service), settings.limits))
        parts.start([kind for kind in PARTS if kind is not LocalCalls or not has_keys])
        self.gateway = Gateway(parts)
        self.local = None if has_keys else parts.get(LocalCalls)
        """The calls of the application in which the node is embedded; None on a server."""
        if quarantine is not None:
            parts.get(Serving).enter_quarantine(quarantine, now)

    def status(self) -> NodeStatus:
        return self.overview.status(self.gateway.connections)

    @property
    def state(self) -> ReplicatedState[Query, Reply]:
        """The replicated state as of the last entry applied; read-only."""
        return self.replica.state

    def peer_announced(self, hello: Hello, date_ms: int, now: int) -> None:
        """Handles another node's handshake. `date_ms` is this machine's Unix time."""
        for part in self.parts.in_order:
            part.peer_announced(hello, date_ms, now)

    def memory_changed(self, memory_bytes: int) -> None:
        """Notes how much memory the process may use from now on."""
        self.overview.memory_bytes = self.replica.pressure.limit_bytes = memory_bytes
        self.parts.get(DefaultLimit).announced(self.raft.me, memory_bytes)

    # ------------------------------------------------------------------ removal and shutdown

    def removed(self) -> None:
        """Sends clients to other nodes, because this one was removed from the cluster permanently.

        Clients whose commands are on their way to the leader still get their answers.
        """
        self.parts.get(Serving).mark_removed()

    def quarantine(self, cause: str, now: int) -> None:
        """Stops using this node's state for anything but its own snapshots, also after restarts.

        The node keeps voting and storing entries. Only the first call has an effect. The `cause`
        says how the node differs from the others.
        """
        self.parts.get(Serving).quarantine(cause, now)

    def leave(self) -> None:
        """Prepares this node for shutdown.

        From now on clients wait for a new leader no longer than an election takes: the other
        nodes may be shutting down too.
        """
        for part in self.parts.in_order:
            part.leave()

    def stop(self) -> None:
        """Cancels any paused command, which leaves the state unusable. No turn may follow."""
        self.replica.tasks.cancel()
        for part in self.parts.in_order:
            part.stop()

    def transfer_leadership(self, now: int) -> bool:
        """Begins to hand leadership over; returns False if there is nothing to hand over."""
        successor = self.replica.successor(now)
        return successor is not None and self.replica.transfer_leadership(successor, now)

    # ------------------------------------------------------------------ the driver's turn

    def deadline(self, now: int) -> int | None:
        """Returns when to call `replica.wake` and `take_ready` next, at the latest."""
        return earliest(self.replica.deadline(), self.parts.deadline(now))

    def take_ready(self, now: int, *, submits: bool = True) -> NodeReady:
        """Runs a turn: applies what is committed, serves clients, and returns the driver's work.

        Without `submits`, the operations of clients wait for the next turn.
        """
        return self.parts.run_turn(now, ends_batch=submits)


def _new_state(service: Service, settings: NodeSettings) -> ReplicatedState[Query, Reply]:
    machine = service.new_machine()
    machine.listen()
    sessions = SessionTable(settings.sessions, keeps_expired=not service.has_keys)
    return ReplicatedState(machine, sessions, latest_level=settings.levels.highest)


def _commands_of(service: Service) -> CommandTable:
    if not service.commands:
        return COMMAND_TABLE if service.has_keys else OPERATOR_TABLE
    return CommandTable(
        [*OPERATOR_TABLE.commands.values(), *service.commands],
        refusal="this node replicates a class and has no keys. Call it with `quorate.ClassClient`",
    )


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
    """Returns the data ids under which a member with this node's id counts as this node."""
    if not data_id:
        return None
    # When a cluster is bootstrapped, the data ids of its members are not known yet.
    return frozenset((data_id,)) if has_joined else frozenset((data_id, ""))
