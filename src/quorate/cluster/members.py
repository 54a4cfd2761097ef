"""Executes the membership changes that an operator requests with `QUORATE.MEMBER`.

Only the leader executes them. Each change becomes one log entry, and the reply is sent as soon as
the entry is appended. The leader's status shows when the entry is committed. A later member may
reuse a node id, so a request can also identify its member by data id. `admin_requests` rejects
requests that arrive late.

The leader also fills in the configuration automatically. At first, the initial members are known
only by their addresses. When a member reports its data directory's id, the leader adds the id to
the configuration, so that all nodes agree on it. Embedded nodes are not configured with each
other's admin ports, so the leader adds these too and keeps them up to date.
"""

from collections.abc import Mapping

from quorate.kv.errors import RefusedError, printable
from quorate.kv.reads import Query
from quorate.protocol.replies import Reply
from quorate.raft.configuration import (
    ChangeRefusal,
    Configuration,
    Member,
    NodeId,
)
from quorate.replica.replica import Replica


class Members:
    """Changes the membership. `data_ids` maps each node to its last known data directory."""

    def __init__(self, replica: Replica[Query, Reply], data_ids: Mapping[NodeId, str]) -> None:
        self._replica = replica
        self._raft = replica.raft
        self._data_ids = dict(data_ids)
        self._admin_ports: dict[NodeId, tuple[str, str]] = {}  # data id and address
        self._complete: Configuration | None = None  # the last one with nothing to fill in

    def identified(self, node: NodeId, data_id: str) -> None:
        """Records the data directory of a peer that has been accepted under this node id."""
        self._data_ids[node] = data_id
        self._complete = None

    def announced(self, node: NodeId, data_id: str, client_address: str) -> None:
        """Records an embedded node's admin address, which is empty if it has no admin port."""
        if node == self._raft.me or self._raft.configuration.member(node) is not None:
            self._admin_ports[node] = data_id, client_address
            self._complete = None

    def complete(self, now: int) -> None:
        """Adds missing data ids and ports to the configuration, if this node leads."""
        configuration = self._raft.configuration
        if configuration is self._complete or not self._raft.is_leader:
            return
        completed = configuration
        for member in configuration.members:
            data_id = member.data_id or self._data_ids.get(member.id, "")
            announcer, announced = self._admin_ports.get(member.id, (None, ""))
            client_address = announced if announcer == data_id else member.client_address
            if (data_id, client_address) != (member.data_id, member.client_address):
                completed = completed.with_member(
                    Member(member.id, member.peer_address, client_address, data_id)
                )
        if completed is configuration:
            self._complete = configuration
        else:
            self._replica.change_configuration(completed, now)  # retried if rejected

    # ------------------------------------------------------------------ admin requests
    # Each raises `RefusedError` or `ConfigurationError` with a text that says what to do.

    def find(self, node: NodeId) -> Member:
        member = self._raft.configuration.member(node)
        if member is None:
            raise RefusedError(f"there is no member {node}")
        return member

    def check_data_id(self, node: NodeId, data_id: bytes) -> None:
        """Rejects a request that was meant for an earlier member with this id."""
        member = self._raft.configuration.member(node)
        if member is not None and member.data_id.encode() != data_id:
            raise RefusedError(
                f"not executed: member {member.id} is not the one with the data directory "
                f"{printable(data_id)}: see `quorate member list`",
                code="OUTDATED",
            )

    def add(self, member: Member, now: int, *, promote: bool) -> None:
        self._change(self._with_added(member, promote=promote), now)

    def remove(self, node: NodeId, now: int, *, force: bool) -> None:
        configuration = self._without(node, force=force)
        if not force:
            self._hand_over_if_removed(configuration, now)
        self._change(configuration, now)

    def promote(self, node: NodeId, now: int) -> None:
        self._change(self._with_promoting(node), now)

    def move(self, member: Member, now: int) -> None:
        """Changes the addresses of a member."""
        self._check_addresses(member)
        self._change(self._raft.configuration.with_member(member), now)

    def _change(self, configuration: Configuration, now: int) -> None:
        if configuration == self._raft.configuration:
            return
        refusal = self._replica.change_configuration(configuration, now)
        if refusal is not None:
            raise RefusedError(f"not now: {refusal.value}", code="TRYAGAIN")

    def _with_added(self, member: Member, *, promote: bool) -> Configuration:
        configuration = self._raft.configuration
        if configuration.member(member.id) == member:  # it was added before
            if member.id in configuration.promoting and not promote:
                raise RefusedError(
                    f"member {member.id} is to vote as soon as it has caught up: if it is not to, "
                    f"`quorate member remove {member.id}` first"
                )
            is_learner = not configuration.is_voter(member.id)
            return self._with_promoting(member.id) if promote and is_learner else configuration
        self._check_addresses(member)
        return configuration.with_learner(member, promote=promote)

    def _with_promoting(self, node: NodeId) -> Configuration:
        configuration = self._raft.configuration
        if configuration.is_voter(node):
            return configuration
        return configuration.with_promoting(node)

    def _without(self, node: NodeId, *, force: bool) -> Configuration:
        if (
            self._raft.configuration.member(node) is None
            and not self._raft.configuration_is_committed
        ):
            # An earlier copy of this command may have removed it, and that entry may still be lost.
            raise RefusedError(f"not now: {ChangeRefusal.CHANGE_UNDER_WAY.value}", code="TRYAGAIN")
        configuration = self._raft.configuration.without(node)
        if not force:
            self._check_quorum(configuration, node)
        return configuration

    def _check_addresses(self, member: Member) -> None:
        if member.peer_address == member.client_address:
            raise RefusedError(
                f"clients and servers cannot both connect to {member.client_address}: give "
                "different ports"
            )
        for other in self._raft.configuration.members:
            theirs = {other.peer_address, other.client_address}
            shared = theirs & {member.peer_address, member.client_address}
            if other.id != member.id and shared:
                raise RefusedError(
                    f"member {other.id} has the address {shared.pop()}: each needs its own"
                )

    def _check_quorum(self, configuration: Configuration, gone: NodeId) -> None:
        """Rejects a change after which the cluster could not commit anything."""
        followers = self._raft.followers
        others = {node: followers[node] for node in configuration.voter_ids if node in followers}
        silent = [node for node, follower in others.items() if not follower.is_in_touch]
        unable = [node for node, follower in others.items() if not follower.is_able]
        count = len(configuration.voters)
        if count - len(silent) < configuration.majority:
            raise RefusedError(
                f"without member {gone}, {configuration.majority} of {count} voters would be "
                "needed, but "
                f"{', '.join(map(str, silent))} cannot be reached: nothing could be written any "
                "more. Remove those instead, or bring them back. If you know that they are "
                "about to come back, force it with `quorate member remove --force`"
            )
        if count - len(unable) < configuration.majority:
            names = ", ".join(map(str, unable))
            raise RefusedError(
                f"not now: voter {names} is being brought up, and is needed without member {gone}",
                code="TRYAGAIN",
            )

    # ------------------------------------------------------------------ leadership

    def _hand_over_if_removed(self, configuration: Configuration, now: int) -> None:
        """Hands leadership over before a leader is removed.

        A leader could remove itself (dissertation §4.2.2), but could then not report the outcome of
        its clients' commands.
        """
        if configuration.member(self._raft.me) is not None:
            return
        successor = self._replica.successor(now)
        if successor is not None:
            self._replica.transfer_leadership(successor, now)
            raise RefusedError("not now: leadership is handed over first", code="TRYAGAIN")

    def choose_successor(self, to: NodeId | None, now: int) -> NodeId | None:
        """Checks and returns `to`, by default the best successor; None if `to` already leads."""
        successor = self._replica.successor(now)
        to = to or successor
        if not self._raft.is_leader:
            raise RefusedError("not now: this server has just ceased to lead", code="TRYAGAIN")
        if to is None:
            raise RefusedError("there is no other voter in touch that could lead")
        if to == self._raft.leader:
            return None
        if not self._raft.configuration.is_voter(to):
            raise RefusedError(f"node {to} is no voter, so it cannot lead")
        # Otherwise all writes would wait until the transfer times out.
        follower = self._raft.followers.get(to)
        if follower is not None and not follower.is_in_touch:
            raise RefusedError(f"node {to} cannot be reached, so it cannot lead")
        if follower is not None and follower.lacks_log:
            raise RefusedError(f"not now: node {to} is being brought up", code="TRYAGAIN")
        return to

    def transfer(self, to: NodeId, now: int) -> None:
        if not self._replica.transfer_leadership(to, now):
            raise RefusedError("not now: leadership is being handed over", code="TRYAGAIN")
