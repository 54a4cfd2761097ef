"""The members of the cluster, and what a majority of them is.

A configuration is a value: it is replaced, never changed in place. Consecutive configurations in
the log differ by one voter at most (dissertation §4.1), so any two of their majorities overlap.
Every method here that returns a new configuration follows this rule.
"""

import enum
from collections.abc import Callable, Iterable
from functools import cached_property
from typing import NewType

import msgspec

NodeId = NewType("NodeId", int)
"""The number of a server, 1 to `MAX_NODE_ID`, chosen by the operator."""
MAX_NODE_ID = 2**31 - 1
"""The largest id that fits into every format."""

MAX_MEMBERS = 64
"""The limit on voters plus learners. The whole configuration is stored in one log entry."""
MAX_REMOVED = 32
"""How many removed members are remembered by their data ids.

A member removed before these is rejected if another member has its id, and otherwise has no effect.
"""

_STRUCT_BYTES = 16  # the overhead of a member or a configuration, excluding its strings


class Member(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One server of the cluster. Addresses and data id are opaque to Raft.

    Attributes:
        id: the number of the server.
        peer_address: where other servers reach it, `HOST:PORT`.
        client_address: where clients reach it, `HOST:PORT`.
        data_id: the id of its data directory. A server that has lost its data counts as a new
            server, because it has forgotten its votes. Empty for members that the cluster was
            started with, until they report it.
    """

    id: NodeId
    peer_address: str = ""
    client_address: str = ""
    data_id: str = ""


class ChangeRefusal(enum.Enum):
    """Why the leader does not change the configuration now. Nothing was appended."""

    NOT_LEADER = "this server does not lead"
    TERM_NOT_COMMITTED = "the leader has not committed an entry of its term yet"
    CHANGE_UNDER_WAY = "the change before this one is not committed yet"
    TRANSFER_UNDER_WAY = "leadership is being handed over"


class ConfigurationError(ValueError):
    """The requested configuration is impossible; the text says why and what to do."""


class Configuration(msgspec.Struct, frozen=True, array_like=True, dict=True):
    """The members of the cluster.

    Attributes:
        voters: the members that count toward a majority, sorted by id. Empty on a joining server
            until it hears from the leader.
        learners: the members that receive the log but do not vote (dissertation §4.2.1), sorted by
            id.
        promoting: ids of learners that become voters when their logs have caught up.
        removed: data ids of the most recently removed members. None of them can come back.
    """

    voters: tuple[Member, ...]
    learners: tuple[Member, ...] = ()
    promoting: tuple[NodeId, ...] = ()
    removed: tuple[str, ...] = ()

    @cached_property
    def size(self) -> int:
        """An upper bound on its encoded size, in bytes."""
        texts = [
            *self.removed,
            *(
                text
                for member in self.members
                for text in (member.peer_address, member.client_address, member.data_id)
            ),
        ]
        structs = 1 + len(self.members) + len(self.promoting)
        return structs * _STRUCT_BYTES + sum(3 + len(text.encode()) for text in texts)

    # ------------------------------------------------------------------ majorities

    @cached_property
    def voter_ids(self) -> tuple[NodeId, ...]:
        """The ids of all voting members."""
        return tuple([member.id for member in self.voters])

    @cached_property
    def majority(self) -> int:
        """How many voters are a majority."""
        return len(self.voters) // 2 + 1

    def is_majority(self, ids: Iterable[NodeId]) -> bool:
        """Whether the voters among `ids` are a majority of the cluster."""
        voters = self.voter_ids
        return sum(1 for node in set(ids) if node in voters) >= self.majority

    def majority_value(self, value_of: Callable[[NodeId], int]) -> int:
        """Returns the largest value that a majority of the voters has reached.

        With `value_of` = the `match_index` of a server, that is the last index on a majority.
        """
        return sorted(map(value_of, self.voter_ids))[-self.majority]

    # ------------------------------------------------------------------ members

    @cached_property
    def members(self) -> tuple[Member, ...]:
        """All members, voters first."""
        return self.voters + self.learners

    def member(self, node: NodeId) -> Member | None:
        """Returns the member with this id; None if there is none."""
        for member in self.members:
            if member.id == node:
                return member
        return None

    def is_voter(self, node: NodeId) -> bool:
        """Whether `node` is a voting member."""
        return node in self.voter_ids

    # ------------------------------------------------------------------ the next configuration

    def with_learner(self, member: Member, *, promote: bool) -> Configuration:
        """Adds a learner; with `promote`, it becomes a voter once it has caught up.

        Raises:
            ConfigurationError: the id or the data directory belongs to a member, the data directory
                was removed before, or there are `MAX_MEMBERS`.
        """
        if member.data_id and member.data_id in self.removed:
            raise ConfigurationError(
                f"the data directory {member.data_id} was removed from the cluster: give the node "
                "a new, empty one"
            )
        if self.member(member.id) is not None:
            raise ConfigurationError(
                f"there is a member {member.id} already: if it has lost its data, let it in with "
                "`quorate member rejoin`; else remove it first, or choose another id"
            )
        for other in self.members:
            if member.data_id and other.data_id == member.data_id:
                raise ConfigurationError(
                    f"member {other.id} has the data directory {member.data_id}: give each node "
                    "one of its own"
                )
        if len(self.members) >= MAX_MEMBERS:
            raise ConfigurationError(
                f"there are {MAX_MEMBERS} members, and no more are possible: remove one first"
            )
        return msgspec.structs.replace(
            self,
            learners=_by_id((*self.learners, member)),
            promoting=(*self.promoting, member.id) if promote else self.promoting,
        )

    def with_promoting(self, node: NodeId) -> Configuration:
        """Marks a learner for promotion once it has caught up.

        Raises:
            ConfigurationError: there is no such learner.
        """
        self._learner(node)
        if node in self.promoting:
            return self
        return msgspec.structs.replace(self, promoting=(*self.promoting, node))

    def with_voter(self, node: NodeId) -> Configuration:
        """Makes a learner a voter.

        Raises:
            ConfigurationError: there is no such learner.
        """
        learner = self._learner(node)
        return msgspec.structs.replace(
            self,
            voters=_by_id((*self.voters, learner)),
            learners=tuple(member for member in self.learners if member.id != node),
            promoting=tuple(other for other in self.promoting if other != node),
        )

    def without(self, node: NodeId) -> Configuration:
        """Removes a member.

        Raises:
            ConfigurationError: there is no such member, or it is the last voter.
        """
        gone = self.member(node)
        if gone is None:
            raise ConfigurationError(f"there is no member {node}: {self._present}")
        if self.voter_ids == (node,):
            raise ConfigurationError(
                f"member {node} is the only one that votes, and without it there would be no "
                "cluster: add another one first"
            )
        return Configuration(
            voters=tuple(member for member in self.voters if member.id != node),
            learners=tuple(member for member in self.learners if member.id != node),
            promoting=tuple(other for other in self.promoting if other != node),
            removed=(*self.removed, gone.data_id)[-MAX_REMOVED:] if gone.data_id else self.removed,
        )

    def with_member(self, member: Member) -> Configuration:
        """Replaces the details of a member, for example its addresses.

        Raises:
            ConfigurationError: there is no such member.
        """
        if self.member(member.id) is None:
            raise ConfigurationError(f"there is no member {member.id}: {self._present}")
        return msgspec.structs.replace(
            self,
            voters=tuple(member if other.id == member.id else other for other in self.voters),
            learners=tuple(member if other.id == member.id else other for other in self.learners),
        )

    def may_follow(self, other: Configuration) -> bool:
        """Whether this may come right after `other`: they differ by one voter at most.

        A voter whose data id changes counts as two: one server leaves and another joins.
        """
        is_one_change = len(set(self.voter_ids) ^ set(other.voter_ids)) <= 1
        before = {member.id: member.data_id for member in other.members}
        return (
            bool(self.voters)
            and is_one_change
            and all(before.get(own.id) in (None, "", own.data_id) for own in self.members)
        )

    def _learner(self, node: NodeId) -> Member:
        learner = next((member for member in self.learners if member.id == node), None)
        if learner is None:
            state = "votes already" if self.is_voter(node) else f"is not a member: {self._present}"
            raise ConfigurationError(f"there is no learner {node}: it {state}")
        return learner

    @property
    def _present(self) -> str:
        return f"the members are {', '.join(str(member.id) for member in self.members)}"


class Membership(msgspec.Struct, frozen=True):
    """The latest configuration in a server's log, and the latest one known to be committed.

    Changes come one at a time, so the configuration before the latest one is committed, even if a
    server that has just started does not know yet how much of its log is.

    Attributes:
        configuration: the latest one in the log. It is in force, and may still be truncated.
        index: the index of its entry, or of the snapshot that holds it.
        committed: the latest one that is certainly committed; None if the server has lost it.
        committed_index: the index of `committed`; 0 if that is lost. A greater index means a newer
            configuration, even across servers.
    """

    configuration: Configuration
    index: int
    committed: Configuration | None
    committed_index: int

    @property
    def is_committed(self) -> bool:
        """Whether the configuration in force is known to be committed."""
        return self.committed is not None and self.index == self.committed_index


def _by_id(members: Iterable[Member]) -> tuple[Member, ...]:
    return tuple(sorted(members, key=lambda member: member.id))


# Several modules decode this class, so analyse it under this module's import lock.
msgspec.msgpack.Decoder(Configuration)
