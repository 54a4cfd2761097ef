"""Admin requests (an operator's commands to the leader), and the loop that retries them.

The leader replies as soon as a request is in its log, so the request can still be lost if that
leader fails. `carry_out` therefore retries until a node status shows the result. Each attempt
carries a *stamp* from the status on which it was based, so an attempt that arrives late has no
effect (`cluster.admin_requests`).

The CLI and the web console share this code. Each provides an `AdminChannel` to reach the leader.
"""

import enum
from collections.abc import Callable
from typing import Protocol

import msgspec

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.protocol.status import MemberStatus, NodeStatus

Watch = Callable[[NodeStatus], None]
"""A callback that receives each status while a request is in progress."""


class AdminRequest(msgspec.Struct, frozen=True):
    """A command for the leader, and how to recognize its effect."""

    arguments: tuple[str | int, ...]
    """The command's arguments, without the stamp."""
    is_done: Callable[[NodeStatus], bool]
    """Whether a status shows the effect."""
    member: MemberStatus | None = None
    """The member that the request is about. A later member with that id is left alone."""
    command: str = "QUORATE.MEMBER"
    check_with: str = "quorate member list"
    """The command with which the operator can check an unconfirmed request."""


class Receipt(enum.Enum):
    """The outcome of one attempt to send a request."""

    ACCEPTED = enum.auto()
    DECLINED = enum.auto()
    """This attempt was not executed, but a retry may succeed."""
    UNANSWERED = enum.auto()


class AdminChannel(Protocol):
    """A route to the leader, with a time limit. Any method can raise an error to stop retrying.

    `earlier` contains the receipts of the previous attempts.
    """

    async def observe(self, request: AdminRequest, earlier: set[Receipt], /) -> NodeStatus:
        """Returns a status that would show the effect."""

    async def send(
        self, request: AdminRequest, earlier: set[Receipt], seen: NodeStatus, /
    ) -> Receipt:
        """Sends the request once. `seen` is the status on which this attempt is based."""

    async def pause_request(self, request: AdminRequest, /) -> None:
        """Waits before the next attempt."""


def may_take_effect(earlier: set[Receipt]) -> bool:
    """Whether an earlier attempt may still be executed."""
    return bool(earlier - {Receipt.DECLINED})


async def carry_out(
    request: AdminRequest, channel: AdminChannel, watch: Watch | None = None
) -> NodeStatus:
    """Retries a request until it takes effect; returns the first status that shows the effect.

    Raises:
        CommandFailure: the member that the request is about was replaced in the meantime.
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
                # An initial member has now reported its data id.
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
        else:  # an initial member may report its data id in the meantime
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
    """Makes a voter the leader. Suspends a preference for other nodes, even if it already leads."""

    def is_done(status: NodeStatus) -> bool:
        known = status.preference if status.id == node else None  # only a leader shows a suspension
        may_hand_over = known is not None and node not in known.nodes and not known.suspended_ms
        return status.leader == node and not may_hand_over

    return AdminRequest(("TRANSFER", node), is_done)


def transfer_from(leader: int) -> AdminRequest:
    """Lets the leader choose its successor."""
    return AdminRequest(("TRANSFER",), lambda status: status.leader not in {None, leader})


def preference_for(nodes: tuple[int, ...]) -> AdminRequest:
    """Sets the preferred leaders, and resets any suspension or backoff of the preference."""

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
"""Raises the feature level to the latest one that all members support."""


def _shows(node: int, is_changed: Callable[[MemberStatus], bool]) -> Callable[[NodeStatus], bool]:
    """Returns a predicate that checks a status for a committed change to one member."""

    def is_done(status: NodeStatus) -> bool:
        known = member_of(status, node)
        return known is not None and is_changed(known) and status.configuration_is_committed

    return is_done
