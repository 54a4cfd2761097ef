"""A simulated operator that changes a cluster's membership through a client connection.

The operator finds the leader from any server's status. It then sends `QUORATE.MEMBER` requests
until the status shows that the current goal is reached, or until that goal times out. New servers
start with empty disks. A member that lost its disk is removed, and is added again once the removal
is committed.

The operator never destroys data that the cluster may need. It does not remove a server while a
voter's snapshot is corrupt, because that server might hold the last good copy. (A real operator
could not know of the corruption.)

Several configurations may be in force at once, in the servers' memory and on their disks. Only one
server at a time may lose its data, and only if the others form a majority in each of these
configurations.

The network delays some requests, and they must be harmless when they finally arrive. A delayed
request rarely reaches a leader that could execute it. So at the end of each run, copies of the most
recent requests are also delivered to the current leader.
"""

import random
from collections import Counter, deque
from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

import msgspec

from quorate.cluster.admin_requests import request_conditions
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import MemberStatus, NodeStatus
from quorate.raft.configuration import Configuration, NodeId
from quorate.simulator.client_drivers import Command, deliver_late, draw_delay_us
from quorate.simulator.cluster import SimulatedCluster, address_of
from quorate.simulator.faults.kinds import Notify
from quorate.simulator.machines.network import ClientStream, Dial
from quorate.simulator.machines.scheduler import Scheduler
from quorate.simulator.machines.server import SimulatedServer
from quorate.simulator.violations import InvariantError
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_command

_REPLY_TIMEOUT_US = 300_000
_GOAL_TIMEOUT_US = 3_000_000

_Command = tuple[str | int, ...]

_status_decoder = msgspec.json.Decoder(NodeStatus)


class _Goal(msgspec.Struct, frozen=True):
    """A change that the operator wants."""

    kind: str
    """`add`, `add learner`, `remove`, `move` or `transfer`."""
    node: NodeId | None
    """The server to change; None for any server."""
    until: int
    """When the operator abandons the goal, in virtual microseconds."""
    host: str = ""
    """The new host of the server, for `move`."""


class Operator:
    """Changes the membership, one goal at a time, and adds new servers to `cluster.in_use`.

    Args:
        extra_pause_us: see `RunOptions`.
        only_repairs: whether the only goal is to make all servers voters.
    """

    def __init__(
        self,
        cluster: SimulatedCluster,
        *,
        dial: Dial,
        rng: random.Random,
        extra_pause_us: int,
        notify: Notify,
        only_repairs: bool = False,
    ) -> None:
        self.counts: Counter[str] = Counter()
        """How often each command was accepted or rejected."""
        self._servers = cluster.servers
        self._running = cluster.in_use
        self._committed = cluster.invariants.configurations
        self._dial = dial
        self._scheduler = cluster.scheduler
        self._rng = rng
        self._notify = notify
        self._only_repairs = only_repairs
        self._kinds = rng.choice(
            (
                ("add", "remove"),
                ("add", "add", "add learner", "remove", "remove", "move", "transfer"),
                ("add", "add", "remove", "remove", "remove", "transfer"),
            )
        )
        self._pause_us = extra_pause_us + rng.choice((10_000, 100_000, 400_000))
        self._impatience = rng.choice((0.0, 0.3))
        self._late = _LateRequests(dial, cluster.scheduler, rng, self.counts)
        self._goal: _Goal | None = None
        self._is_sent = False
        self._hosts = 0
        self._retired: set[str] = set()
        self._leader = ""
        self._newest = (0, 0)
        self._connection: _Connection | None = None
        self._stopped = False
        self._is_done = False

    @property
    def is_idle(self) -> bool:
        """Whether the operator has stopped, and has removed all members that lost their data."""
        return self._is_done and self._late.is_idle

    @property
    def _is_calm(self) -> bool:
        """Whether no operator command is in flight or waiting to be executed."""
        is_busy = self._connection is not None and self._connection.is_command_sent
        is_busy = is_busy or self._late.may_act(self._newest)
        return not is_busy and not any(server.is_behind for server in self._running)

    def start(self) -> None:
        self._pause()

    def stop(self) -> None:
        """Chooses no new goals; members that have lost their data are still removed."""
        self._stopped = True
        self._goal = None

    def break_connection(self) -> None:
        if self._connection is not None:
            self._connection.stream.close()

    # ------------------------------------------------------------------ one connection at a time

    def _pause(self) -> None:
        self._scheduler.after(self._rng.randrange(1, self._pause_us), self._connect)

    def _connect(self) -> None:
        if self._is_done:
            return
        address = self._leader or address_of(self._rng.choice(self._running).id)
        self._leader = ""
        self._connection = _Connection(self, address, self._dial)
        self._scheduler.after(_REPLY_TIMEOUT_US, partial(self._time_out, self._connection))

    def _time_out(self, connection: _Connection) -> None:
        if self._connection is connection:
            connection.stream.close()

    def connection_lost(self, connection: _Connection) -> None:
        if self._connection is connection:
            self._connection = None
            self._pause()

    def next_command(self, status: NodeStatus) -> _Command | None:
        """Returns the command for a server with this status, if there is one to send."""
        if status.role != "leader":
            leader = next((m for m in status.members if m.id == status.leader), None)
            self._leader = "" if leader is None else leader.client_address
            return None
        if _state_of(status) < self._newest:
            return None  # a former leader
        self._newest = _state_of(status)
        self._leader = status.client_address
        if not status.configuration_is_committed and self._rng.random() >= self._impatience:
            return None
        return self._repair(status) or self._advance(status)

    def encode(self, command: _Command, status: NodeStatus, address: str) -> bytes | None:
        """Returns the encoded request for this leader; None if it will be delivered late."""
        member = next((m for m in status.members if command[:2] == ("REMOVE", m.id)), None)
        request = ("QUORATE.MEMBER", *command, *request_conditions(status, member))
        return None if self._late.hold_back(request, status, address) else encode_command(*request)

    def replied(self, command: _Command, reply: object) -> None:
        if isinstance(reply, ErrorReply):
            self.counts[f"refused: {reply.code}"] += 1
            if reply.code == "ERR":
                self._goal = None
            return
        name = f"{command[0]}".lower()
        self.counts[name] += 1
        self._notify(f"operator: {name}", [NodeId(int(node)) for node in command[1:2]], None)
        self._is_sent = True

    # ------------------------------------------------------------------ goals

    def _repair(self, status: NodeStatus) -> _Command | None:
        """Removes a member whose data was lost, so that it can be added again."""
        lost = next((m for m in status.members if not self._has_its_data(m)), None)
        if lost is None:
            self._is_done = self._stopped and status.configuration_is_committed
            if self._is_done:
                self._late.deliver_copies(status)
            return None
        if not self._stopped:
            self._set_goal("add", NodeId(lost.id))
        return self._remove(lost)

    def _has_its_data(self, member: MemberStatus) -> bool:
        return self._servers[NodeId(member.id)].has_data_of(member.data_id)

    def _advance(self, status: NodeStatus) -> _Command | None:
        """Returns the next command towards the goal; draws a goal if there is none."""
        goal = self._goal
        if goal is not None and self._scheduler.now >= goal.until:
            self.counts["goals abandoned"] += 1
            goal = self._goal = None
        if goal is None:
            if self._stopped:
                return None
            goal = self._draw_goal(status)
        members = {NodeId(member.id): member for member in status.members}
        command = self._command_for(goal, members, status)
        if command is None and self._is_reached(goal, members):
            self._goal = None
        return command

    def _draw_goal(self, status: NodeStatus) -> _Goal:
        if self._only_repairs:
            voters = {member.id for member in status.members if member.votes}
            return self._set_goal("add", min(self._servers.keys() - voters, default=None))
        kind = self._rng.choice(self._kinds)
        members = [NodeId(member.id) for member in status.members]
        others = [node for node in self._servers if node not in members]
        node: NodeId | None = self._rng.choice(members)
        if kind.startswith("add"):
            learners = [NodeId(member.id) for member in status.members if not member.votes]
            candidates = others + (learners if kind == "add" else [])
            node = self._rng.choice(candidates) if candidates else None
        elif kind == "remove" and self._rng.random() < 0.3:
            node = NodeId(status.id)
        elif kind == "transfer" and self._rng.random() < 0.3:
            node = None
        self._hosts += 1
        return self._set_goal(kind, node, host=f"host-{self._hosts}")

    def _set_goal(self, kind: str, node: NodeId | None, host: str = "") -> _Goal:
        self._is_sent = False
        self._goal = _Goal(kind, node, self._scheduler.now + _GOAL_TIMEOUT_US, host)
        return self._goal

    def _command_for(
        self, goal: _Goal, members: dict[NodeId, MemberStatus], status: NodeStatus
    ) -> _Command | None:
        member = None if goal.node is None else members.get(goal.node)
        match goal.kind:
            case "add" | "add learner" if goal.node is not None:
                if member is None:
                    return self._add(goal, status)
                if goal.kind == "add" and not member.votes and not member.is_promoting:
                    return ("PROMOTE", member.id)
            case "remove" if member is not None and not self._lacks_a_snapshot(members):
                voters = [other for other in members.values() if other.votes]
                if len(voters) > 1 or not member.votes:
                    return self._remove(member)
            case "move" if member is not None and not self._is_sent:
                peer, client = (f"{goal.host}:{port}" for port in (100 + member.id, member.id))
                return ("ADDRESS", member.id, peer, client)
            case "transfer" if not self._is_sent:
                return ("TRANSFER",) if goal.node is None else ("TRANSFER", goal.node)
            case _:
                pass
        return None

    def _lacks_a_snapshot(self, members: dict[NodeId, MemberStatus]) -> bool:
        """Whether any voter's snapshot is corrupt, even if the voter has not detected that."""
        return any(
            self._servers[node].lacks_its_snapshot
            for node, member in members.items()
            if member.votes
        )

    def _is_reached(self, goal: _Goal, members: dict[NodeId, MemberStatus]) -> bool:
        member = None if goal.node is None else members.get(goal.node)
        if goal.kind == "add":
            return member is None or member.votes
        return True

    def _add(self, goal: _Goal, status: NodeStatus) -> _Command | None:
        assert goal.node is not None
        server = self._servers[goal.node]
        if server.founders or server.disk.data_id in self._retired:
            # A former member must not rejoin with its old data. The cluster no longer needs that
            # data once the removal is committed.
            if not status.configuration_is_committed:
                return None
            server.lose_disk()
        if server not in self._running:
            self._running.append(server)
        if not server.is_up:
            server.start()
        node = goal.node
        addresses = f"server:{100 + node}", address_of(node)
        command = ("ADD", node, *addresses, server.disk.data_id)
        return (*command, "LEARNER") if goal.kind == "add learner" else command

    def _remove(self, member: MemberStatus) -> _Command:
        self._retired.add(member.data_id or f"data-{member.id}")
        return ("REMOVE", member.id)

    # ------------------------------------------------------------------ which data may be lost

    def can_spare(self, server: SimulatedServer) -> bool:
        """Whether the cluster can survive the loss of a server's data."""
        if server.lacks_its_snapshot:
            return False
        if not self._is_calm:
            return False  # a pending change may create a configuration that is not known yet
        return all(self._survives_loss(server, each) for each in self.possible_configurations())

    def _survives_loss(self, lost: SimulatedServer, configuration: Configuration) -> bool:
        voters = [server for server in self._running if configuration.is_voter(server.id)]
        if any(server.lacks_its_snapshot or self._has_lost_data(server) for server in voters):
            return False
        return lost not in voters or len(voters) - 1 > len(configuration.voters) // 2

    def _has_lost_data(self, server: SimulatedServer) -> bool:
        member = self._committed.latest.member(server.id)
        return member is not None and not server.has_data_of(member.data_id)

    def possible_configurations(self) -> Iterator[Configuration]:
        """Yields all configurations that may be in force, also after a restart or a promotion."""
        for configuration in (self._committed.latest, *self._uncommitted_configurations()):
            yield configuration
            for node in configuration.promoting:
                yield configuration.with_voter(node)

    def _uncommitted_configurations(self) -> Iterator[Configuration]:
        index = self._committed.latest_index
        for server in self._running:
            yield from server.disk.record.configurations_after(index)
            if server.node is not None and server.node.raft.membership.index > index:
                yield server.node.raft.configuration


class _Connection:
    """A connection on which the operator asks for the status, and sends at most one command."""

    def __init__(self, operator: Operator, address: str, dial: Dial) -> None:
        self.is_command_sent = False
        self._operator = operator
        self._address = address
        self._command: _Command = ()
        self._parser = ReplyParser()
        self.stream: ClientStream = dial(address, self)

    def connected(self) -> None:
        self.stream.send_to_server(encode_command("QUORATE.STATUS"))

    def data_received(self, data: bytes) -> None:
        for reply in self._parser.receive(data):
            if self.is_command_sent:
                self.is_command_sent = False
                self._operator.replied(self._command, reply)
                self.stream.close()
            elif isinstance(reply, bytes):
                status = _status_decoder.decode(reply)
                command = self._operator.next_command(status)
                request = self._operator.encode(command, status, self._address) if command else None
                if command is None or request is None:
                    self.stream.close()
                    return
                self.is_command_sent, self._command = True, command
                self.stream.send_to_server(request)

    def connection_lost(self) -> None:
        self._operator.connection_lost(self)


# ---------------------------------------------------------------------- late requests

_SHARES = (0.0, 0.1, 0.3)
"""The fraction of requests that are delayed. Each run picks one of these values."""
_MAX_COPIES = 32


class _HeldRequest(NamedTuple):
    command: Command
    made_in: tuple[int, int]


def _state_of(status: NodeStatus) -> tuple[int, int]:
    """Returns a value that grows whenever the leader or the members change."""
    return status.term, status.configuration_index


class _LateRequests:
    """Delivers some requests late. `counts` records how many were executed or rejected."""

    def __init__(
        self, dial: Dial, scheduler: Scheduler, rng: random.Random, counts: Counter[str]
    ) -> None:
        self._dial = dial
        self._scheduler = scheduler
        self._rng = rng
        self._counts = counts
        self._share = rng.choice(_SHARES)
        self._under_way: list[_HeldRequest] = []
        self._copies: deque[_HeldRequest] = deque(maxlen=_MAX_COPIES)

    def may_act(self, state: tuple[int, int]) -> bool:
        """Whether a request that was made in this cluster state is still in flight."""
        return any(request.made_in == state for request in self._under_way)

    @property
    def is_idle(self) -> bool:
        return not self._under_way

    def hold_back(self, request: Command, leader: NodeStatus, address: str) -> bool:
        """Randomly decides to delay a request. If it returns True, this object will send it."""
        held = _HeldRequest(request, _state_of(leader))
        self._copies.append(held)
        if self._rng.random() >= self._share:
            return False
        self._deliver([held], address, draw_delay_us(self._rng))
        return True

    def deliver_copies(self, leader: NodeStatus) -> None:
        """Delivers the copies that are out of date to the leader with this status."""
        outdated = [copy for copy in self._copies if copy.made_in != _state_of(leader)]
        self._copies.clear()
        if outdated:
            self._deliver(outdated, leader.client_address, delay_us=1)

    def _deliver(self, requests: list[_HeldRequest], address: str, delay_us: int) -> None:
        self._under_way += requests
        deliver_late(
            [("QUORATE.STATUS",), *(request.command for request in requests)],
            address,
            partial(self._judge, requests),
            dial=self._dial,
            scheduler=self._scheduler,
            delay_us=delay_us,
        )

    def _judge(self, requests: list[_HeldRequest], replies: list[ReceivedReply]) -> None:
        for request in requests:
            self._under_way.remove(request)
        for request, reply in zip(requests, replies[1:], strict=False):
            if isinstance(reply, ErrorReply):
                self._counts[f"late request refused: {reply.code}"] += 1
            elif isinstance(replies[0], bytes):
                arrived_in = _state_of(_status_decoder.decode(replies[0]))
                if arrived_in != request.made_in:
                    text = " ".join(map(str, request.command))
                    raise InvariantError(
                        f"late request {text} was executed: it was given at (term, index of the "
                        f"members) {request.made_in}, and arrived at {arrived_in}"
                    )
                self._counts["late request still valid"] += 1
