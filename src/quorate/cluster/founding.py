"""Bootstraps a new cluster safely, and decides whether a node with an empty log may vote. No I/O.

Operators may use the command that creates a cluster at every start, so it also runs after a node
has lost its disk. Such a node has forgotten its votes and its entries, which makes Raft unsafe. Two
rules ensure that a cluster still has only one history.

In identifiers, a bootstrap is a *founding* and the initial members are *founders*. An `Origin`
identifies one bootstrap and lists the data directories that took part in it. A *hello* is the
handshake message between nodes.

**An empty node votes only in a bootstrap that lists its data directory.** Each hello contains the
sender's origin and says whether the sender has data. An empty node decides from the members'
hellos:

1. If any member has data, whatever its cluster id, the node does not bootstrap. It adopts that
   member's origin and follows a leader. It votes at once if the origin lists it, and otherwise only
   after it has received its first entry.
2. If no member has data, the node waits until all members have answered, however long that takes: a
   silent member may be the one that has the data. Answers given to another node do not count,
   because they may predate the loss of this node's disk.
3. The node agrees to a bootstrap that it or another member has already agreed to, provided that a
   majority of the listed directories still answers. Otherwise it proposes a new bootstrap that
   lists all members.

A listed directory existed before the bootstrap, so it cannot have forgotten any of that cluster's
votes or entries. The first leader needs a majority of these directories, so Raft's proof holds: one
bootstrap has one history. An unlisted directory may be the replacement for a directory that
acknowledged entries. It therefore has no vote while it is empty, and receives no entries until a
member list that includes it has been committed without its help
(`PeerAdmission.link_for_messages`). Every later leader has that list, and rejects any other
directory for that node. A node that joins takes no part in a bootstrap.

A second bootstrap can happen only if a majority of the disks is lost. For each entry committed in
the first cluster, the second cluster's first leader needs the vote of a node that had stored the
entry. That node must now have a new directory, and with that directory it has since heard from
every member that the member is empty.

**Nodes from different bootstraps accept nothing from each other.** The first rule cannot see a
directory that is not mounted, or a node that was added later and is down. And up to release 0.7.0,
a majority could bootstrap without the other members. A second bootstrap lists other directories, so
it has a different identity. A node stores its origin before using it, and keeps that origin once it
has an entry. It ignores messages from other origins, and two nodes with data from different origins
reject each other (`peer_rules`). An empty node that changes its origin keeps its term and vote.

A hello is sent only once on each link, so a node that changes its origin reconnects.

Data that was created before origins existed has no identity. At level 7, each node computes an
identity from the entry that sets the level. A node that receives a snapshot instead of that entry
learns the identity from a hello.
"""

from collections import Counter
from collections.abc import Collection

from quorate.cluster.levels import ClusterLevel
from quorate.codec.origin import NO_ORIGIN, Origin, identity_from, new_origin
from quorate.kv.reads import Query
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
"""How long a node from another bootstrap is remembered. Such a node reconnects every second."""


class Founding:
    """Chooses this node's origin. `PeerAdmission` reports events and gets the origin stored."""

    def __init__(
        self, identity: Identity, replica: Replica[Query, Reply], level: ClusterLevel
    ) -> None:
        self.origin = identity.origin
        """The origin chosen so far; read-only."""
        self.waits_alone = False
        """Holds back a cluster's only initial member until `stop_waiting_alone`. The cluster may
        already exist and have grown, in which case its other members will connect to this node.
        """
        self._identity = identity
        self._replica = replica
        self._raft = replica.raft
        self._level = level
        self._members = Configuration(identity.members)
        self._hellos: dict[NodeId, Hello] = {}  # each node's latest, while our log is empty
        self._answered_at: dict[NodeId, int] = {}
        self._refusing_with_data: set[NodeId] = set()
        self._rival_seen_at: dict[NodeId, int] = {}

    @property
    def has_data(self) -> bool:
        """Whether this node has an entry or a snapshot."""
        return self._raft.last_index > 0

    @property
    def final_origin(self) -> Origin:
        """The origin once no other bootstrap can replace it; `NO_ORIGIN` until then."""
        return self.origin if self.has_data else NO_ORIGIN

    @property
    def members_with_data(self) -> list[NodeId]:
        """The nodes known to have data. Any such node rules out a bootstrap."""
        announcing_data = {node for node, hello in self._hellos.items() if hello.has_data}
        return sorted(announcing_data | self._refusing_with_data)

    @property
    def client_addresses(self) -> list[str]:
        """The client addresses that the nodes with data announced in their hellos."""
        hellos = (hello for hello in self._hellos.values() if hello.has_data)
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
        """Returns the nodes recently rejected because their data is from another bootstrap."""
        seen = self._rival_seen_at
        return tuple(node for node in sorted(seen) if now < seen[node] + RIVAL_TTL_US)

    # ------------------------------------------------------------------ events

    def rival_refused(self, node: NodeId, now: int) -> None:
        """Records a node whose data is from another bootstrap. It need not be a member."""
        recent = self.rivals(now)[:MAX_MEMBERS]
        self._rival_seen_at = {each: self._rival_seen_at[each] for each in recent} | {node: now}

    def hello_received(self, hello: Hello, now: int) -> None:
        """Records the hello of another node with this cluster id, even if it was rejected."""
        node = hello.sender
        if self.has_data:
            return
        self._refusing_with_data.discard(node)
        self._hellos.pop(node, None)
        self._answered_at.pop(node, None)
        # Any process can claim to be a node, so limit the hellos kept from non-initial members.
        if self._members.is_voter(node) or (hello.has_data and len(self._hellos) < MAX_MEMBERS):
            self._hellos[node], self._answered_at[node] = hello, now

    def refused_by_data(self, node: NodeId) -> None:
        """Records that a node with data, reached at a member's address, rejected this node."""
        if self._members.is_voter(node):
            self._refusing_with_data.add(node)

    def accepted_by(self, hello: Hello) -> None:
        """Adopts the cluster's identity from a peer, if this node has data but no identity."""
        if self.has_data and not self.origin.identity and hello.has_data and hello.origin.identity:
            self.origin = hello.origin

    def stop_waiting_alone(self) -> None:
        """Lets the only initial member bootstrap, unless it has ever met a member with data."""
        # An origin without this node was taken from such a member, perhaps before a restart.
        if self.origin == NO_ORIGIN or self._names_me(self.origin):
            self.waits_alone = False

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
            self._replica.abstain(is_abstaining=True)  # ends a candidacy under the old origin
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
        if self.silent_members(now) or self.waits_alone:
            return self.origin
        agreed = (self.origin, *(hello.origin for hello in answers.values()))
        viable = [origin for origin in agreed if self._is_viable(origin, answers)]
        if viable:
            best = max(viable, key=lambda origin: (len(origin.founders), origin.identity))
            return best if self._names_me(best) else self.origin
        founders = {node: hello.data_id for node, hello in answers.items()}
        founders[self._raft.me] = self._identity.data_id
        return new_origin(founders)

    def _answers(self, now: int) -> dict[NodeId, Hello]:
        return {
            node: hello
            for node, hello in self._hellos.items()
            if now - self._answered_at[node] < ANSWER_TTL_US
        }

    def _is_viable(self, origin: Origin, answers: dict[NodeId, Hello]) -> bool:
        """Whether enough of the directories listed in `origin` answer to elect a leader."""
        present = {node: hello.data_id for node, hello in answers.items() if not hello.has_joined}
        present[self._raft.me] = self._identity.data_id
        return self._members.is_majority(
            node for node, data_id in present.items() if origin.founders.get(node) == data_id
        )

    def _origin_of_data(self, answers: dict[NodeId, Hello]) -> Origin:
        """Returns the origin with the most potential votes, among those of nodes with data."""
        origins = [hello.origin for hello in answers.values() if hello.has_data]
        holders = Counter(origin.identity for origin in origins)
        empty = {node: hello.data_id for node, hello in answers.items() if not hello.has_data}
        empty[self._raft.me] = self._identity.data_id

        def rank(origin: Origin) -> tuple[int, str, bool]:
            votes = holders[origin.identity] + len(empty.items() & origin.founders.items())
            return votes, origin.identity, origin == self.origin  # the same order on all nodes

        return max(origins, key=rank, default=self.origin)

    def _may_vote(self) -> bool:
        if not self._members.voters:
            return True  # peers accept a joining node only with the directory in their member list
        with_data = (hello for hello in self._hellos.values() if hello.has_data)
        return self._names_me(self.origin) and (
            not self.members_with_data or any(hello.origin == self.origin for hello in with_data)
        )

    def _names_me(self, origin: Origin) -> bool:
        return origin.founders.get(self._raft.me) == self._identity.data_id
