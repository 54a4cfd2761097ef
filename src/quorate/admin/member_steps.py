"""Changes of members that take more than one request, or checks before it.

They print nothing, and raise `CommandFailure`. Each can be repeated after an interruption.
"""

import asyncio
from collections.abc import Callable

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.leader_client import LeaderClient
from quorate.admin.requests import (
    Watch,
    addition,
    carry_out,
    member_of,
    removal,
    transfer_from,
    transfer_to,
)
from quorate.protocol.status import NodeStatus

_RESTART_GRACE_S = 3.0
"""How long to wait for nodes that were just started."""


async def rejoin_member(leader: LeaderClient, new: NodeStatus, *, force: bool, watch: Watch) -> str:
    """Replaces a member by the new node with its id; returns a line about the node's role.

    Args:
        leader: the cluster's leader.
        new: the node, from `check_new_node`.
        force: whether to replace a member that is running.
        watch: called with each status of the leader while the node catches up.
    """
    former = member_of(await leader.status(), new.id)
    replaces = former is not None and former.data_id != new.data_id
    if former is not None and replaces:
        if not force:
            await _check_is_stopped(leader, new)
        await carry_out(removal(former, new_data_id=new.data_id), leader)
    # The new member gets the old one's role. If an earlier attempt has removed the old member, its
    # role is not known, and the new one becomes a voter.
    learner = former is not None and not former.votes and not former.is_promoting
    await carry_out(addition(new, learner=learner), leader, watch)
    role = "learner" if learner else "voter"
    return f"node {new.id} is a {role}{' again' if replaces else ''}"


async def remove_member(leader: LeaderClient, node: int, *, force: bool) -> None:
    """Removes a member; with `force`, even if too few others can be reached for a majority."""
    meant = member_of(await leader.status(), node)
    if meant is None:
        raise CommandFailure(
            f"there is no member {node}: see `quorate member list`", ExitStatus.NOT_EXECUTED
        )
    if not force:
        await _wait_for_restarts(leader, lambda status: _has_majority_without(status, node))
    await carry_out(removal(meant, force=force), leader)


async def transfer_leadership(leader: LeaderClient, node: int | None) -> NodeStatus:
    """Makes a node the leader, or any other one if None; returns the new leader's status."""
    before = await leader.status()
    await _wait_for_restarts(leader, lambda status: _can_transfer(status, node))
    if node is None:
        return await carry_out(transfer_from(before.id), leader)
    await _check_may_lead(leader, node)
    return await carry_out(transfer_to(node), leader)


# --------------------------------------------------------------------- before a request


async def _wait_for_restarts(leader: LeaderClient, is_ready: Callable[[NodeStatus], bool]) -> None:
    """Gives nodes that were just started time to answer the leader.

    If they do not, the leader refuses the request that follows, and says what is wrong.
    """
    now = asyncio.get_running_loop().time
    deadline = now() + _RESTART_GRACE_S
    status = await leader.status()
    while now() < deadline and not is_ready(status):
        status = await leader.status_after_pause(
            "the other nodes do not answer the leader: run `quorate explain` to find out why"
        )


async def _check_may_lead(leader: LeaderClient, node: int) -> None:
    """Refuses a quarantined node: each attempt would hold up writes for an election timeout."""
    known = member_of(await leader.status(), node)
    if known is None or not known.client_address:
        return
    status = await leader.status_of(known.client_address)
    if status is not None and status.quarantine is not None:
        raise CommandFailure(
            f"node {node} is quarantined, so it cannot lead: run `quorate member heal {node}`",
            ExitStatus.NOT_EXECUTED,
        )


def _can_transfer(status: NodeStatus, node: int | None) -> bool:
    """Whether the given voter, or any voter if None, is in touch with the leader.

    Also true if there is no such voter: waiting would not help.
    """
    others = [member for member in status.members if member.votes and member.id != status.id]
    candidates = [member for member in others if node in {None, member.id}]
    return not candidates or any(member.is_in_touch for member in candidates)


def _has_majority_without(status: NodeStatus, node: int) -> bool:
    others = [member for member in status.members if member.votes and member.id != node]
    in_touch = [member for member in others if member.is_in_touch or member.id == status.id]
    return len(in_touch) > len(others) // 2


async def _check_is_stopped(leader: LeaderClient, new: NodeStatus) -> None:
    """Checks that the member that `new` is to replace is not running.

    The member is asked directly. It may be out of reach from here, so the leader's status counts
    too. But the leader reports a member as in touch for a short time after its process has ended;
    so the member counts as running only if the leader hears from it again.

    Raises:
        CommandFailure: the member is running, so `new` was probably started with a wrong id.
    """
    before: NodeStatus | None = None
    present = member_of(await leader.status(), new.id)
    answer = None
    if present is not None and present.client_address:
        answer = await leader.status_of(present.client_address)
    status = await leader.status()
    while True:
        former = member_of(status, new.id)
        if former is None or former.data_id == new.data_id:
            return
        answers = answer is not None and answer.data_id == former.data_id
        if former.is_in_touch is False and not answers:
            return
        leads_itself = former.silent_ms is None
        if answers or leads_itself or was_heard_between(new.id, before, status):
            option = "node=" if new.is_embedded else "--id"
            raise CommandFailure(
                f"member {new.id} is running at {former.client_address} with other data. To "
                "replace it, stop it first, or use --force. If the id is wrong, start the node at "
                f"{new.client_address} with another {option} and an empty data directory"
            )
        before = status
        status = await leader.status_after_pause(
            f"cannot tell whether the old member {new.id} is running. Try again, or use --force if "
            "you know that it has stopped"
        )


def was_heard_between(node: int, before: NodeStatus | None, now: NodeStatus) -> bool:
    """Whether the leader has heard from a member between two of the leader's statuses."""
    if before is None or (before.id, before.term) != (now.id, now.term):
        return False  # a new leader counts the silence from its election on
    was, present = member_of(before, node), member_of(now, node)
    if was is None or was.silent_ms is None or present is None or present.silent_ms is None:
        return False
    return present.silent_ms <= was.silent_ms
