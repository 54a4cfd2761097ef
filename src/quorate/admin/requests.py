"""Admin requests (an operator's commands to the leader), and the loop that repeats one.

The leader answers a request as soon as it is in the log, and the request may be lost if that leader
fails. So it is repeated until a status shows the result. Each copy has the stamp of the status that
it was decided on, so one that arrives late does nothing (`node.cluster.admin_requests`).

The command line and the web console differ only in how they reach the leader: their `AdminChannel`.
"""

import enum
from collections.abc import Callable
from typing import Protocol

import msgspec

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.protocol.status import MemberStatus, NodeStatus

Watch = Callable[[NodeStatus], None]
"""Is called with each status while a request is under way."""


class AdminRequest(msgspec.Struct, frozen=True):
    """A command for the leader, and how to recognize its effect."""

    arguments: tuple[str | int, ...]
    """Without the stamp."""
    is_done: Callable[[NodeStatus], bool]
    """Whether a status shows the effect."""
    member: MemberStatus | None = None
    """The member that the request is about. A later member with that id is left alone."""
    command: str = "QUORATE.MEMBER"
    check_with: str = "quorate member list"
    """The command with which the operator can check an unconfirmed request."""


class Receipt(enum.Enum):
    """What became of one copy of a request."""

    ACCEPTED = enum.auto()
    DECLINED = enum.auto()
    """It was not executed, but a later copy may be."""
    UNANSWERED = enum.auto()


class AdminChannel(Protocol):
    """A way to the leader, with a time limit. Each method raises an error to end the attempts.

    `earlier` has the receipts of the copies that were sent so far.
    """

    async def observe(self, request: AdminRequest, earlier: set[Receipt], /) -> NodeStatus:
        """Returns a status that would show the effect."""

    async def send(
        self, request: AdminRequest, earlier: set[Receipt], seen: NodeStatus, /
    ) -> Receipt:
        """Sends one copy, which was decided on the status `seen`."""

    async def pause_request(self, request: AdminRequest, /) -> None:
        """Waits before the next attempt."""


def may_take_effect(earlier: set[Receipt]) -> bool:
    """Whether a copy that was sent may still be executed."""
    return bool(earlier - {Receipt.DECLINED})


async def carry_out(
    request: AdminRequest, channel: AdminChannel, watch: Watch | None = None
) -> NodeStatus:
    """Repeats a request until it has taken effect; returns the first status that shows the effect.

    Raises:
        CommandFailure: the member that the request is about was replaced meanwhile.
    """
    earlier: set[Receipt] = set()
    while True:
        status = await channel.observe(request, earlier)
        if watch is not None:
            watch(status)
        if request.is_done(status):
            return status
        meant = request.member
        present = None if meant is None else member_of(status, meant.id)
        if meant is not None and present is not None and present.data_id != meant.data_id:
            if not meant.data_id and not may_take_effect(earlier):
                # A first member has reported its data id.
                request = msgspec.structs.replace(request, member=present)
            elif status.configuration_is_committed:
                raise CommandFailure(
                    f"member {meant.id} has another data directory than when this command "
                    "began, and is left as it is: check with `quorate member list`",
                    ExitStatus.OUTCOME_UNKNOWN,
                )
        # If no change is in progress, a request that was accepted was lost with its leader.
        elif Receipt.ACCEPTED not in earlier or status.configuration_is_committed:
            earlier.add(await channel.send(request, earlier, status))
        await channel.pause_request(request)


def member_of(status: NodeStatus, node: int) -> MemberStatus | None:
    """Returns the member with this id, or None."""
    return next((member for member in status.members if member.id == node), None)


# --------------------------------------------------------------------- the requests


def addition(new: NodeStatus, *, learner: bool, waits_for_vote: bool = True) -> AdminRequest:
    """Makes a node a member: a learner, or a voter as soon as it has caught up."""
    needs_vote = waits_for_vote and not learner
    arguments = ("ADD", new.id, new.peer_address, new.client_address, new.data_id)
    return AdminRequest(
        (*arguments, "LEARNER") if learner else arguments,
        _shows(new.id, lambda m: m.data_id == new.data_id and (m.votes or not needs_vote)),
    )


def removal(member: MemberStatus, *, force: bool = False, new_data_id: str = "") -> AdminRequest:
    """Removes a member, but no later one with its id.

    Args:
        force: whether to remove it even if the others have no majority that can be reached.
        new_data_id: the data id of the node that replaces the member, if there is one. If it is a
            member already, an earlier attempt has removed the old one.
    """

    def is_done(status: NodeStatus) -> bool:
        known = member_of(status, member.id)
        if known is not None and member.data_id:
            is_gone = known.data_id != member.data_id
        else:  # a first member may report its data id meanwhile
            is_gone = known is None or (new_data_id != "" and known.data_id == new_data_id)
        return is_gone and status.configuration_is_committed

    return AdminRequest(("REMOVE", member.id, *(("FORCE",) if force else ())), is_done, member)


def promotion(before: NodeStatus, node: int) -> AdminRequest:
    """Makes a learner a voter as soon as it has caught up."""
    return AdminRequest(("PROMOTE", node), _shows(node, lambda m: m.votes), member_of(before, node))


def address_change(before: NodeStatus, node: int, *, client: str, peer: str) -> AdminRequest:
    """Gives a member new addresses."""
    is_done = _shows(node, lambda m: (m.client_address, m.peer_address) == (client, peer))
    return AdminRequest(("ADDRESS", node, peer, client), is_done, member_of(before, node))


def transfer_to(node: int) -> AdminRequest:
    """Makes a voter the leader, and suspends a preference for others even if it leads already."""

    def is_done(status: NodeStatus) -> bool:
        known = status.preference if status.id == node else None  # only a leader shows a suspension
        may_hand_over = known is not None and node not in known.nodes and not known.suspended_ms
        return status.leader == node and not may_hand_over

    return AdminRequest(("TRANSFER", node), is_done)


def transfer_from(leader: int) -> AdminRequest:
    """Lets the leader choose its successor."""
    return AdminRequest(("TRANSFER",), lambda status: status.leader not in {None, leader})


def preference_for(nodes: tuple[int, ...]) -> AdminRequest:
    """Names the members that should lead, and ends a suspension and longer waits."""

    def is_done(status: NodeStatus) -> bool:
        known = status.preference
        if status.is_replaying:
            return False
        if known is None:
            return not nodes
        return set(known.nodes) == set(nodes) and not known.suspended_ms and not any(known.attempts)

    return AdminRequest(("PREFER", *nodes), is_done, check_with="quorate status")


def _has_latest_level(status: NodeStatus) -> bool:
    return all(status.level >= (member.latest_level or 1) for member in status.members)


LEVEL_RAISE = AdminRequest(("RAISE",), _has_latest_level, command="QUORATE.LEVEL")
"""Raises the feature level to the latest one that all members know."""


def _shows(node: int, is_changed: Callable[[MemberStatus], bool]) -> Callable[[NodeStatus], bool]:
    """Returns a test for a committed change of one member."""

    def is_done(status: NodeStatus) -> bool:
        known = member_of(status, node)
        return known is not None and is_changed(known) and status.configuration_is_committed

    return is_done
