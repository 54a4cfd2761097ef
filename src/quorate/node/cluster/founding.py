"""Which founding a node belongs to, and whether it may vote while its log is empty. No I/O.

The command that starts a new cluster may be given at each start, so it is also given after a disk
was lost. Raft is not safe with such a node: it has forgotten its votes and its entries. Two rules
keep a cluster to one history.

**An empty node votes only in a founding that names its data directory.** Each hello states whether
the sender has data, and its `Origin`. From the hellos of the members, an empty node chooses:

1. If a member has data, of any cluster id, the node founds nothing. It takes that member's origin,
   and follows a leader. It votes if the origin names it, and otherwise from its first entry on.
2. If not, it waits until all members have answered. After its own time limit, which `--rejoin`
   disables, a majority is enough. Answers to another node do not count: they may be older than
   the loss of this node's disk.
3. It agrees to a founding that it or another member has agreed to already, if a majority of the
   named directories still answers. Without such a founding, it names all members that answer.

A directory that a founding names existed before that founding, so it has forgotten nothing of it.
The first leader needs a majority of these directories, which makes Raft's proof hold: one founding
has one history. A directory that it does not name may replace one that has acknowledged entries.
So it has no vote while it is empty, and gets no entry before a member list that names it is
committed without its help (`PeerAdmission.link_for_messages`). Every later leader has that list,
and refuses another directory of that node. A node that joins has no part in a founding.

Without the time limit, a second founding needs a majority of lost disks. Its first leader has the
vote of a node that had stored each committed entry of the first, and that node must now have a new
directory. That directory has heard from every member, at a later time, that the member is empty.

**Nodes of different foundings accept nothing from each other.** The rule above cannot see a member
that is down, so a majority without data may found a second cluster after the time limit. That
founding names other directories, so it has another identity. A node stores its origin before it
uses it, and keeps it from its first entry on. It ignores messages from another origin, and two
nodes with data refuse each other (`peer_rules`). An empty node that changes its origin keeps
term and vote.

A hello is sent once on each link, so a node that changes its origin reconnects.

Nodes of earlier releases do not know about origins. A founding with such a node has no identity,
like the clusters that they have founded. With level 7 each node computes one from the entry that
sets the level. A node that gets a snapshot in place of that entry learns the identity from a hello.
"""

from collections import Counter
from collections.abc import Collection

from quorate.codec.origin import NO_ORIGIN, Origin, identity_from, new_origin
from quorate.kv.reads import Query
from quorate.node.cluster.levels import ClusterLevel
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.raft.configuration import MAX_MEMBERS, Configuration, NodeId
from quorate.raft.entry import EntryKind
from quorate.replica.replica import Replica
from quorate.storage.identity import Identity
from quorate.wire.peer_hello import Hello

ANSWER_TTL_US = 5_000_000
"""How long a member without a link still counts as answering. Reconnecting takes less time."""
RIVAL_TTL_US = 5_000_000
"""How long a node of another founding is remembered. It connects again every second."""


class Founding:
    """Chooses the origin of one node. `PeerAdmission` feeds it, and has the origin stored."""

    def __init__(
        self, identity: Identity, replica: Replica[Query, Reply], level: ClusterLevel
    ) -> None:
        self.origin = identity.origin
        """The origin chosen so far; read-only."""
        self.waits_alone = False
        """Makes the only first member of a cluster wait for the time limit. The cluster may exist
        and have grown, and its other members then connect to this node."""
        self._identity = identity
        self._replica = replica
        self._raft = replica.raft
        self._level = level
        self._members = Configuration(identity.members)
        self._hellos: dict[NodeId, Hello] = {}  # the latest of each node, while this one is empty
        self._answered_at: dict[NodeId, int] = {}
        self._refusing_with_data: set[NodeId] = set()
        self._has_waited = False
        self._rival_seen_at: dict[NodeId, int] = {}

    @property
    def has_data(self) -> bool:
        """Whether this node has an entry or a snapshot."""
        return self._raft.last_index > 0

    @property
    def final_origin(self) -> Origin:
        """The origin, as soon as no other founding can replace it."""
        return self.origin if self.has_data else NO_ORIGIN

    @property
    def members_with_data(self) -> list[NodeId]:
        """The nodes known to have data, which rules out a founding."""
        greeting = {node for node, hello in self._hellos.items() if hello.shows_data}
        return sorted(greeting | self._refusing_with_data)

    @property
    def client_addresses(self) -> list[str]:
        """Where the nodes with data serve clients, by their hellos."""
        hellos = (hello for hello in self._hellos.values() if hello.shows_data)
        return sorted(hello.client_address for hello in hellos if hello.client_address)

    def lack_client_address(self, nodes: Collection[NodeId]) -> bool:
        """Whether each of these nodes has announced that it has no port for clients."""
        return all(node in self._hellos and not self._hellos[node].client_address for node in nodes)

    def silent_members(self, now: int) -> list[NodeId]:
        """Returns the other members that do not answer."""
        answering = {self._raft.me, *self._answers(now)}
        return [node for node in self._members.voter_ids if node not in answering]

    def is_foreign(self, hello: Hello) -> bool:
        """Whether the messages that follow a hello have to be ignored."""
        theirs, mine = hello.origin.identity, self.origin.identity
        return theirs not in ("", mine) and (bool(mine) or not self.has_data)

    def rivals(self, now: int) -> tuple[NodeId, ...]:
        """Returns the nodes that were just refused because their data is of another founding."""
        seen = self._rival_seen_at
        return tuple(node for node in sorted(seen) if now < seen[node] + RIVAL_TTL_US)

    # ------------------------------------------------------------------ events

    def rival_refused(self, node: NodeId, now: int) -> None:
        """Records a node with the data of another founding. It need not be a member."""
        recent = self.rivals(now)[:MAX_MEMBERS]
        self._rival_seen_at = {each: self._rival_seen_at[each] for each in recent} | {node: now}

    def hello_received(self, hello: Hello, now: int) -> None:
        """Records the hello of another node with this cluster id, even if it was refused."""
        node = hello.sender
        if self.has_data:
            return
        self._refusing_with_data.discard(node)
        self._hellos.pop(node, None)
        self._answered_at.pop(node, None)
        # Any program can claim to be some node, so the number of non-founders is limited.
        if self._members.is_voter(node) or (hello.shows_data and len(self._hellos) < MAX_MEMBERS):
            self._hellos[node], self._answered_at[node] = hello, now

    def refused_by_data(self, node: NodeId) -> None:
        """Records that a node with data has refused this one at the address of a member."""
        if self._members.is_voter(node):
            self._refusing_with_data.add(node)

    def accepted_by(self, hello: Hello) -> None:
        """Adopts the cluster's identity from a peer, if this node has data but no identity."""
        if self.has_data and not self.origin.identity and hello.has_data and hello.origin.identity:
            self.origin = hello.origin

    def set_has_waited(self, *, has_waited: bool) -> None:
        """Sets whether a majority is enough for a founding."""
        self._has_waited = has_waited

    def level_raised(self, level: int) -> None:
        """Computes the identity of a cluster that has none, if the log has the level's entry."""
        if level < Since.CLUSTER_IDENTITY or self.origin.identity:
            return
        raft = self._raft
        for index in range(self._replica.state.last_applied, raft.snapshot.index, -1):
            entry = raft.entry_at(index)
            if entry.kind is EntryKind.LEVEL:
                members = raft.snapshot_metadata(index).configuration.members
                data_ids = [member.data_id for member in members if member.data_id]
                facts = (self._identity.cluster_id, index, entry.term, entry.data, data_ids)
                self.origin = Origin(identity=identity_from(facts))
                return

    # ------------------------------------------------------------------ the decision

    def review(self, linked: Collection[NodeId], now: int) -> None:
        """Chooses the origin of an empty node, and decides whether the node may vote."""
        if self.has_data:
            return
        for node in self._answered_at.keys() & linked:
            self._answered_at[node] = now
        # Entries or a snapshot of the leader may be on their way to the disk.
        is_following = self._raft.leader is not None or self._raft.receiving is not None
        origin = self.origin if is_following else self._choose(now)
        if origin != self.origin:
            self._replica.abstain(is_abstaining=True)  # ends a candidacy in the other founding
            self.origin = origin
            # The first leader sets the level, perhaps before its links are back.
            for node, hello in self._hellos.items():
                if origin.founders.get(node) == hello.data_id:
                    self._level.announced(node, hello.levels)
        self._replica.abstain(is_abstaining=not self._may_vote())

    def _choose(self, now: int) -> Origin:
        answers = self._answers(now)
        if self.members_with_data or not self._members.voters:
            return self._origin_of_data(answers)
        # An origin without this node was taken from a member with data, before a restart.
        may_omit = self._has_waited and (self.origin == NO_ORIGIN or self._names_me(self.origin))
        if (self.silent_members(now) or self.waits_alone) and not may_omit:
            return self.origin
        agreed = (self.origin, *(hello.origin for hello in answers.values()))
        viable = [origin for origin in agreed if self._is_viable(origin, answers)]
        if viable:
            best = max(viable, key=lambda origin: (len(origin.founders), origin.identity))
            return best if self._names_me(best) else self.origin
        founders = {node: hello.data_id for node, hello in answers.items()}
        founders[self._raft.me] = self._identity.data_id
        if not self._members.is_majority(founders):
            return self.origin
        if any(hello.has_data is None for hello in answers.values()):  # of an earlier release
            return Origin(founders=founders)
        return new_origin(founders)

    def _answers(self, now: int) -> dict[NodeId, Hello]:
        return {
            node: hello
            for node, hello in self._hellos.items()
            if now - self._answered_at[node] < ANSWER_TTL_US
        }

    def _is_viable(self, origin: Origin, answers: dict[NodeId, Hello]) -> bool:
        """Whether the directories that a founding names, and that answer, can elect a leader."""
        present = {node: hello.data_id for node, hello in answers.items() if not hello.has_joined}
        present[self._raft.me] = self._identity.data_id
        return self._members.is_majority(
            node for node, data_id in present.items() if origin.founders.get(node) == data_id
        )

    def _origin_of_data(self, answers: dict[NodeId, Hello]) -> Origin:
        """Returns the origin with the most potential votes, among those of nodes with data."""
        origins = [self._origin_of(hello) for hello in answers.values() if hello.shows_data]
        holders = Counter(origin.identity for origin in origins)
        empty = {node: hello.data_id for node, hello in answers.items() if not hello.shows_data}
        empty[self._raft.me] = self._identity.data_id

        def rank(origin: Origin) -> tuple[int, str, bool]:
            votes = holders[origin.identity] + len(empty.items() & origin.founders.items())
            return votes, origin.identity, origin == self.origin  # the same order on all nodes

        return max(origins, key=rank, default=self.origin)

    def _origin_of(self, hello: Hello) -> Origin:
        """Returns a node's origin; for a founder of an earlier release, this node's own origin."""
        is_named = self.origin.founders.get(hello.sender) == hello.data_id
        return self.origin if hello.has_data is None and is_named else hello.origin

    def _may_vote(self) -> bool:
        if not self._members.voters:
            return True  # the others accept it only with the directory that their list names
        with_data = (hello for hello in self._hellos.values() if hello.shows_data)
        return self._names_me(self.origin) and (
            not self.members_with_data
            or any(self._origin_of(hello) == self.origin for hello in with_data)
        )

    def _names_me(self, origin: Origin) -> bool:
        return origin.founders.get(self._raft.me) == self._identity.data_id
