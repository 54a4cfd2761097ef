"""Random worlds in which servers are also added and removed, and leadership is transferred.

Servers have the ids 1 to 7. A removed server may come back under its id, with its old data or with
an empty disk. An empty disk begins another *life* of the id, with a `data_id` of its own. As in
production, where connections are bound to data directories, a message to one life never reaches
another. But messages from an earlier life may still arrive.
"""

import random

import msgspec
from tests.raft.cluster import Disk, Packet, RaftCluster, durable_state
from tests.raft.random_worlds.worlds import SETTINGS, Invariants, State, World, first_disks

from quorate.raft.configuration import Member, NodeId
from quorate.raft.messages import (
    AppendEntries,
    Forward,
    InstallSnapshot,
    PreVote,
    ReadIndex,
    RequestVote,
    TimeoutNow,
)

STEPS = 4000
CHANGES = ["add", "add", "add", "add", "remove", "remove", "promote", "transfer"]

KINDS = {kind: SETTINGS[kind] for kind in ("no_op_off", "production", "spares")}
"""Plain Figure 2 is not among them: "removed servers [...] can disrupt the cluster" there (§4.2.3),
and it need not make progress."""

Request = PreVote | RequestVote | TimeoutNow | AppendEntries | InstallSnapshot | ReadIndex | Forward


# ---------------------------------------------------------------------- the network


class BoundPacket(Packet, frozen=True, kw_only=True):
    """A message to one life of a server."""

    data_id: str


class ChangingCluster(RaftCluster):
    """A cluster with changing members, whose connections are bound to data directories."""

    def __init__(self, size, *, settings, seed, disks):
        self.data_ids = dict.fromkeys(range(1, size + 1), "")
        """By server: the data id of its present life."""
        self._asked_by = {}
        """By the id of a request: the data id of the life that sent it."""
        super().__init__(size, settings=settings, seed=seed, disks=disks, slow_disks=True)

    def replace(self, node):
        """Starts a server with an empty disk, in place of the one with this id if there is one."""
        self.down.discard(node)
        self.data_ids[node] = f"{node}.{self._boots}"
        disk = Disk(durable_state(members=0))
        self.servers[node] = self._boot(node, disk, slow_disk=True)
        return self.servers[node]

    def data_ids_of(self, node):
        return frozenset({self.data_ids[node]})

    def has(self, member):
        """Whether this member's data is still there, though its server may be down."""
        return self.data_ids.get(member.id) == member.data_id

    def collect(self):
        for server in self.up:
            self.network += [
                BoundPacket(
                    server.me,
                    envelope.to,
                    envelope.message,
                    data_id=self._addressee(server, envelope),
                )
                for envelope in server.sent
            ]
            server.sent = []

    def hand_over(self, packet):
        if self.arrives(packet):
            super().hand_over(packet)

    def arrives(self, packet):
        """Whether the receiver of a packet still has the data that the packet is meant for."""
        assert isinstance(packet, BoundPacket)
        return packet.data_id == self.data_ids.get(packet.to)

    def _addressee(self, sender, envelope):
        """Returns the data id that a message is for; that of the request if it is an answer."""
        message = envelope.message
        if not isinstance(message, Request):
            return self._asked_by[message.id]
        self._asked_by[message.id] = self.data_ids[sender.me]
        member = sender.raft.configuration.member(envelope.to)
        return self.data_ids[envelope.to] if member is None else member.data_id


# ---------------------------------------------------------------------- what must always hold


class ChurnInvariants(Invariants):
    """The safety properties, checked with the configurations in force."""

    def __init__(self, cluster, *, committed_before):
        first = cluster[1].raft.configuration
        self.configurations = [(committed_before, first)]
        """The committed configurations, each with its index."""
        self._changing_cluster = cluster
        self._in_force = {}
        self._configuration_of = {}
        """By index and term of the entry with the configuration."""
        super().__init__(cluster, committed_before=committed_before)

    def replaced(self, server):
        """Notes a new life with an empty disk. Promises of earlier lives do not bind it."""
        me = server.me
        self._vote_of = {key: vote for key, vote in self._vote_of.items() if key[0] != me}
        self._greatest_promised_term.pop(me, None)
        self._leader_of = {
            term: -leader if leader == me else leader for term, leader in self._leader_of.items()
        }
        self.restarted(server)

    def restarted(self, server):
        super().restarted(server)
        self._in_force[server.me] = server.raft.configuration

    def check(self, server, events, ready):
        self._check_commitment(server)
        super().check(server, events, ready)
        self._check_configuration(server)
        if server.raft.is_leader and server.raft.configuration != self._in_force[server.me]:
            self._check_no_other_can_win(server)
        self._in_force[server.me] = server.raft.configuration

    @property
    def members(self):
        """The newest configuration that is committed."""
        return self.configurations[-1][1]

    def configuration_at(self, index):
        """The configuration as of a committed index."""
        return next(known for at, known in reversed(self.configurations) if at <= index)

    def _check_commitment(self, server):
        """Checks that a majority of the leader's latest voters has the committed entries on disk.

        Those are the voters as of the turn before: within one turn it commits first, and changes
        the configuration then.
        """
        raft, seen = server.raft, self._seen[server.me]
        if seen.led_term is None or raft.current_term != seen.led_term:
            return
        if raft.commit_index <= max(seen.commit_index, raft.snapshot.index):
            return
        term = raft.term_at(raft.commit_index)
        assert term is not None
        configuration = self._in_force[server.me]
        holders = [
            member.id
            for member in configuration.voters
            if self._changing_cluster.has(member)
            and self._cluster[member.id].disk.holds(raft.commit_index, term)
        ]
        assert configuration.is_majority(holders), "what is committed is on a majority's disks"

    def _check_no_other_can_win(self, leader):
        """Checks that no server can win without a change of the members that may be committed.

        So a forbidden change is detected even if no server stands for election. It would lead to
        this: 1. A server without the change in its log gets all votes that it can get. 2. The old
        leader commits the change with the other voters. 3. The new leader lacks a committed entry.
        """
        membership, term = leader.raft.membership, leader.raft.current_term
        may_accept = {
            voter.me
            for voter in self._up(membership.configuration)
            if voter.raft.current_term <= term
        }
        for other in self._cluster.up:
            raft = other.raft
            has_it = membership.index <= raft.snapshot.index or term == raft.term_at(
                membership.index
            )
            if has_it or raft.snapshot_is_lost or other not in self._up(raft.configuration):
                continue
            may_elect = {
                voter.me
                for voter in self._up(raft.configuration)
                if (voter.raft.last_term, voter.raft.last_index)
                <= (raft.last_term, raft.last_index)
            }
            missing = max(0, raft.configuration.majority - len(may_elect - may_accept))
            if missing <= len(may_elect & may_accept):
                assert len(may_accept) - missing < membership.configuration.majority, (
                    f"{other.me} may be elected without anybody who may have the change"
                )

    def _up(self, configuration):
        """The voters that are not crashed."""
        return [
            self._cluster[member.id]
            for member in configuration.voters
            if self._changing_cluster.has(member) and self._cluster[member.id] in self._cluster.up
        ]

    def _check_holders(self, entry):
        # `_check_commitment` has checked the disks, with the voters of that time.
        if entry.configuration is not None:
            difference = set(entry.configuration.voter_ids) ^ set(self.members.voter_ids)
            assert len(difference) <= 1, "configurations in a row differ by one voter (§4.1)"
            self.configurations.append((entry.index, entry.configuration))

    def _register(self, previous_term, entries):
        super()._register(previous_term, entries)
        for entry in entries:
            if entry.configuration is not None:
                self._configuration_of[entry.index, entry.term] = entry.configuration

    def _check_configuration(self, server):
        """ "a server always uses the latest configuration in its log" (Raft §6)."""
        raft = server.raft
        if raft.snapshot_is_lost:  # such a server neither leads nor stands
            return
        if raft.snapshot.index:  # else it may not know any members yet
            as_of_snapshot = self.configuration_at(raft.snapshot.index)
            assert raft.snapshot.configuration == as_of_snapshot, "as of the snapshot"
        terms = self._seen[server.me].terms
        if raft.durable_index < raft.last_index:
            return  # the newest entries are not registered yet
        in_log = [
            key
            for key in self._configuration_of
            if raft.snapshot.index < key[0] and terms.get(key[0]) == key[1]
        ]
        latest = self._configuration_of[max(in_log)] if in_log else raft.snapshot.configuration
        assert raft.configuration == latest, "the latest configuration in the log is in force"


# ---------------------------------------------------------------------- what happens


class Churn(msgspec.Struct, frozen=True):
    """How often members change, and how."""

    change: float
    """The weight of a step that changes the members."""
    promotion: float
    """The probability that a new member becomes a voter."""
    ids: int
    """The greatest id. The fewer ids there are, the more often a removed server comes back."""
    empty_disk: float
    """The probability that a server comes back with an empty disk."""

    @classmethod
    def drawn(cls, rng):
        """Returns random values."""
        return cls(
            change=rng.choice([4, 12, 25]),
            promotion=rng.choice([0.5, 0.9, 1.0]),
            ids=rng.choice([3, 4, 5, 7]),
            empty_disk=rng.choice([0.2, 0.8]),
        )


class ChangingWorld(World):
    """A cluster with random events and changing members."""

    def __init__(self, rng, cluster, base):
        self.churn = Churn.drawn(rng)
        self.changing_cluster = cluster
        self._ids = range(1, max(self.churn.ids, len(cluster.servers) + 1) + 1)
        super().__init__(rng, cluster, committed_before=base)
        self.invariants = ChurnInvariants(cluster, committed_before=base)

    def hand_over(self, packet):
        if self.changing_cluster.arrives(packet):
            super().hand_over(packet)

    def step(self):
        """Runs one random event."""
        if self.rng.random() < self.churn.change / 100:
            self._change()
        else:
            super().step()

    # ------------------------------------------------------------------ the operator

    def _change(self):
        """Requests a random change from a leader, which may already be deposed."""
        leaders = [server for server in self.running if server.raft.is_leader]
        if not leaders:
            return
        leader = self.rng.choice(leaders)
        match self.rng.choice(CHANGES):
            case "add":
                self._add(leader)
            case "remove":
                self._remove(leader)
            case "promote":
                self._promote(leader)
            case "transfer":
                voters = leader.raft.configuration.voter_ids
                leader.raft.transfer_leadership(self.rng.choice(voters), leader.now)
                self.turn(leader)

    def _add(self, leader):
        configuration = leader.raft.configuration
        strangers = [
            node
            for node in self._ids
            if node != leader.me and configuration.member(NodeId(node)) is None
        ]
        if not strangers:
            return
        node = self.rng.choice(strangers)
        data_id = self.changing_cluster.data_ids.get(node)
        if data_id is None or (self._is_gone(node) and self._begins_anew(data_id)):
            self._replace(node)
        member = Member(NodeId(node), data_id=self.changing_cluster.data_ids[node])
        if member.data_id and member.data_id in configuration.removed:
            return
        promote = self.rng.random() < self.churn.promotion
        self._propose(leader, configuration.with_learner(member, promote=promote))

    def _begins_anew(self, data_id):
        """Whether a server that comes back gets an empty disk. It must, if its data was removed."""
        return (
            data_id in self.invariants.members.removed or self.rng.random() < self.churn.empty_disk
        )

    def _remove(self, leader):
        configuration = leader.raft.configuration
        if len(configuration.voters) > 1:
            member = self.rng.choice(configuration.members)
            self._propose(leader, configuration.without(member.id))

    def _promote(self, leader):
        configuration = leader.raft.configuration
        if configuration.learners:
            learner = self.rng.choice(configuration.learners)
            self._propose(leader, configuration.with_promoting(learner.id))

    def _propose(self, leader, configuration):
        leader.raft.change_configuration(configuration, leader.now)
        self.turn(leader)

    def _is_gone(self, node):
        """Whether its removal is committed, so that the cluster needs its data no more."""
        return self.invariants.members.member(NodeId(node)) is None

    def _replace(self, node):
        """Starts a server with an empty disk."""
        self.paused.discard(node)
        self.taking.pop(node, None)
        self.restoring.pop(node, None)
        self.forwards[node] = set()
        self.states[node] = State.first(0)
        self.invariants.replaced(self.changing_cluster.replace(node))

    def _may_lose_snapshots(self):
        # With one or two voters, the server that lost its snapshot may be needed to send one.
        in_logs = [server.raft.configuration for server in self.cluster.servers.values()]
        voters = [len(known.voters) for known in [self.invariants.members, *in_logs]]
        return all(count == 0 or count > 2 for count in voters) and super()._may_lose_snapshots()

    # ------------------------------------------------------------------ after the faults

    def _members(self):
        """The servers that are members by the newest committed configuration."""
        return [
            self.cluster[member.id]
            for member in self.invariants.members.members
            if self.changing_cluster.has(member)
        ]

    def _is_owed(self):
        # Servers that were removed get no answers.
        members = self._members()
        promoting = self.invariants.members.promoting
        return (
            any(server.me in promoting for server in members)
            or any(self.forwards[server.me] for server in members)
            or any(
                node == server.me for node, _ in self.invariants.read_floor for server in members
            )
        )

    def _is_everywhere(self, entry):
        committed, _ = self.invariants.committed.get(entry.index, (None, 0))
        return committed == entry and all(
            self.states[server.me].index >= entry.index for server in self._members()
        )


def live(kind, size, start, seed):
    """Runs a whole world; returns it in its final state."""
    rng = random.Random(f"churn {kind} {size} {start} {seed}")
    disks = first_disks(rng, size, start)
    cluster = ChangingCluster(size, settings=KINDS[kind], seed=seed, disks=disks)
    world = ChangingWorld(rng, cluster, 0 if start == "empty" else 10)
    for _ in range(STEPS):
        world.step()
    world.heal()
    world.progress()
    return world
