"""Describes the single shard that Redis Cluster clients see, and decides when to redirect them.

The leader is reported as the master of all slots, and the other voters as its replicas. This is
only advisory. Every node serves every key, so a client with an outdated view works correctly and
gets no `MOVED`.

The exception is a node that is shedding its clients because it cannot serve. They reconnect to the
same node, and many look for another master only after `MOVED`. They then also retry the command, so
only a command that has not started may get that reply.
"""

import hashlib
from typing import NamedTuple

from quorate.cluster.levels import ClusterLevel
from quorate.kv.definitions.access import READ_ALL
from quorate.kv.definitions.definition import Definition
from quorate.kv.definitions.key_specs import key_specs
from quorate.kv.errors import RefusedError
from quorate.node.connections.transactions import Queue
from quorate.node.definitions.parser import Arguments, Parser
from quorate.node.monitoring.overview import Overview
from quorate.node.turn import NodePart, NodeParts
from quorate.protocol.addresses import Address, parse_address
from quorate.protocol.slots import slot_of
from quorate.protocol.status import Statistics
from quorate.raft.configuration import NodeId

_ID_DIGITS = 40
_MAX_COMPARED_KEYS = 100
"""Only the first keys of a call are compared, which bounds the work."""


class ShardNode(NamedTuple):
    """A member as clients of Redis Cluster see it."""

    member: NodeId
    id: str
    address: Address
    peer_port: int
    is_online: bool


class SingleShard(NodePart):
    """Describes the shard, redirects shed clients, and counts commands across slots."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._raft = parts.replica.raft
        self._overview = parts.get(Overview)
        self._redirections = 0
        commands = parts.get(Parser).table.commands if parts.settings.is_cluster_enabled else {}
        self.multi_key_commands = {each.name for each in commands.values() if _is_multi_key(each)}

    def id_of(self, member: int) -> str:
        """Returns a member's id, which is the same on all nodes; for 0, the shard's id."""
        text = f"{self._overview.info.cluster_id} {self._overview.read_origin().identity} {member}"
        return hashlib.sha256(text.encode()).hexdigest()[:_ID_DIGITS]

    @property
    def is_up(self) -> bool:
        is_member = self._raft.configuration.member(self._raft.me) is not None
        return is_member and not self._overview.serving.reason_not_to_serve

    def nodes(self, now: int) -> list[ShardNode]:
        """Returns the voters and this node, the master first.

        During an election the master is the first node that is online: commands wait there.
        """
        raft, overview = self._raft, self._overview
        nodes = [
            ShardNode(
                member.id,
                self.id_of(member.id),
                parse_address(member.client_address),
                parse_address(member.peer_address).port,
                self._is_online(member.id, now),
            )
            for member in raft.configuration.members
            if member.id == raft.me
            or (raft.configuration.is_voter(member.id) and overview.client_address(member.id))
        ]
        return sorted(nodes, key=lambda node: (not node.is_online, node.member != raft.leader))

    def _is_online(self, member: NodeId, now: int) -> bool:
        if member in {self._raft.me, self._raft.leader}:
            return True
        is_silent = self.parts.get(ClusterLevel).dates.is_silent(member, now)
        return not (is_silent or self._overview.has_link_failed(member))

    def redirection(
        self, command: Definition, arguments: Arguments, now: int
    ) -> RefusedError | None:
        """Returns `MOVED` for a call with a key or a published channel, if another node may serve.

        If this node knows no leader, a majority can only exist among the nodes that it cannot
        reach. Redirections rotate through those nodes, since some may be down.
        """
        if self.parts.limits.sheds_with_loading:
            return None  # the call is queued, and `EXEC` gets `LOADING`
        names = _keys_of(command, arguments)
        if command.channel_right and (command.is_write or key_specs(command)):
            names = arguments[1:2]
        others = [node for node in self.nodes(now) if node.member != self._raft.me]
        targets = [node for node in others if node.member == self._raft.leader]
        targets = targets or [node for node in others if not node.is_online]
        if not names or not targets or len(names[0]) > self.parts.limits.max_key_bytes:
            return None
        self._redirections += 1
        host, port = targets[self._redirections % len(targets)].address
        return RefusedError(f"{slot_of(names[0])} {host}:{port}", code="MOVED")

    def count_slots(self, command: Definition, arguments: Arguments, queue: Queue | None) -> None:
        """Counts a call whose keys, together with its transaction's first key, span slots."""
        slots = [slot_of(key) for key in _keys_of(command, arguments)]
        if queue is not None and slots:
            if queue.slot is None:
                queue.slot = slots[0]
            slots.append(queue.slot)
        if len(set(slots)) > 1:
            self.parts.get(Statistics).cross_slot_commands += 1


def _is_multi_key(command: Definition) -> bool:
    specs = key_specs(command)
    return len(specs) > 1 or any(spec.last for spec in specs)


def _keys_of(command: Definition, arguments: Arguments) -> list[bytes]:
    used = command.used_keys(arguments)
    return [key for key, rights in used[:_MAX_COMPARED_KEYS] if rights != READ_ALL]
