"""Chooses the master that a node reports to Sentinel clients, and announces changes.

Any node could serve such a client. But some clients, such as Redisson, keep asking a random
sentinel, and drop their connections whenever the answer changes. So all nodes name the leader.
During an election, a node still names the previous leader. If its link to that leader has failed,
it names itself, so that commands wait for the election instead of failing to connect.

Other clients, such as Jedis, subscribe on every sentinel, and change their master only when they
receive `+switch-master`. Each node sends that message to its own subscribers, without going through
the log. It does so when a former leader has fallen silent, and when the cluster drops any lost
node's subscribers. That node may have named itself during an election.

A handover alone is not announced. The former leader still serves its clients, and the message would
make go-redis close connections that are in use and resend their writes. A closed link is not
announced either. Clients are reconnecting at that moment, and ioredis with `failoverDetector`
closes for good if the message arrives while it looks for the master.
"""

import contextlib

from quorate.cluster.levels import ClusterLevel
from quorate.kv.data.events.records import Published
from quorate.kv.data.events.subscribers import CHANNEL
from quorate.node.monitoring.overview import Overview
from quorate.node.turn import NodePart, NodeParts
from quorate.protocol.addresses import is_loopback, parse_address
from quorate.protocol.sentinel import SWITCH_CHANNEL
from quorate.raft.configuration import NodeId
from quorate.wire.peer_hello import Hello

SAME_FAILURE_US = 10_000_000
"""A silent leader may be dropped later. Within this time, only one message is sent."""


class SentinelMaster(NodePart):
    """The master of one node's Sentinel clients. The `Broker` delivers the messages."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._raft = parts.replica.raft
        self._overview = parts.get(Overview)
        self._peer_addresses: dict[NodeId, str] = {}
        self._named_leader: NodeId | None = None
        self._leaders: set[NodeId] = set()  # present and former ones, which may have clients
        self._lost_leader: NodeId | None = None
        self._lost_at = 0

    def peer_announced(self, hello: Hello, _date_ms: int, _now: int) -> None:
        """Notes the peer's `--client` address, which may be newer than the member list's."""
        member, known = self._raft.configuration.member, self._peer_addresses
        self._peer_addresses = {node: known[node] for node in known if member(node) is not None}
        with contextlib.suppress(ValueError):  # an embedded node may have no address
            if not parse_address(hello.client_address).is_wildcard:
                self._peer_addresses[hello.sender] = hello.client_address

    def choose_address(self) -> str | None:
        """Returns the master's address; None if this node cannot serve and follows no leader."""
        overview, leader = self._overview, self._raft.leader
        if overview.serving.reason_not_to_serve:
            return None if leader is None or self._raft.is_leader else self._address_of(leader)
        leader = self._named_leader = leader or self._named_leader
        if leader is None or overview.has_link_failed(leader):
            return overview.info.client_address
        return self._address_of(leader) or overview.info.client_address

    def check_leaders(self, now: int) -> list[Published]:
        """Notes the leader; returns the messages to send if a former leader is silent."""
        leader = self._raft.leader
        if leader is None:
            return []
        self._leaders.add(leader)
        clocks = self.parts.get(ClusterLevel).dates
        for node in sorted(self._leaders - {leader, self._raft.me}):
            if clocks.is_silent(node, now):
                self._leaders.remove(node)
                self._lost_leader, self._lost_at = node, now
                return self._switch_from(node)
        return []

    def announce_loss(self, lost: NodeId, now: int) -> list[Published]:
        """Returns the messages to send after another node's subscribers were dropped."""
        if lost in self._leaders:
            if self._raft.leader in {None, lost}:
                return []  # `check_leaders` will name its successor
            self._leaders.remove(lost)
        elif lost == self._lost_leader and now < self._lost_at + SAME_FAILURE_US:
            return []
        return self._switch_from(lost)

    def _switch_from(self, old: NodeId) -> list[Published]:
        new = self.choose_address()
        if new is None:
            return []
        words = *parse_address(self._address_of(old) or new), *parse_address(new)
        change = " ".join(map(str, words)).encode()
        return [
            Published(SWITCH_CHANNEL, b"%b %b" % (name, change), [CHANNEL + SWITCH_CHANNEL])
            for name in self.parts.settings.sentinel_names
        ]

    def _address_of(self, node: NodeId) -> str | None:
        """Returns where this node's clients can reach a node, if they can."""
        own = self._overview.info.client_address
        if node == self._raft.me:
            return own
        if self._raft.configuration.member(node) is None:
            return None
        address = self._peer_addresses.get(node) or self._overview.client_address(node)
        is_local_only = address and own and is_loopback(address) and not is_loopback(own)
        return None if is_local_only else address
