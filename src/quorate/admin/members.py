"""Membership changes that need several admin requests, or checks before the request.

The functions print nothing, and report errors as `CommandFailure`. Each can be run again after an
interruption.
"""

import asyncio
from collections.abc import Callable

from quorate.admin.access_advice import with_advice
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
from quorate.admin.survey import has_majority
from quorate.client.connection.ask import AccessRefusedError, NoAnswerError, UncheckedLoginError
from quorate.protocol.addresses import check_advertised_address
from quorate.protocol.status import NodeStatus

START_ADVICE = ": start the node there with `quorate serve --join`"
_ONLY_DEFAULT = (
    "A new node knows only the user `default`, with the password that it was started with: run "
    "this command with that login"
)
_START_EMPTY = "start it with `--join` and an empty data directory"
_START_EMBEDDED_EMPTY = "start it with the cluster= of the members, and an empty directory"
_RESTART_GRACE_S = 3.0
"""How long to wait for nodes that were just started."""


async def rejoin_member(leader: LeaderClient, new: NodeStatus, *, force: bool, watch: Watch) -> str:
    """Replaces a member by the node from `check_new_node`; returns a line about the node's role.

    With `force`, even a member that is running is replaced.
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
        await _wait_for_restarts(leader, lambda status: has_majority(status, without=node))
    await carry_out(removal(meant, force=force), leader)


async def transfer_leadership(leader: LeaderClient, node: int | None) -> NodeStatus:
    """Transfers leadership to `node` (any other if None); returns the new leader's status."""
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
    """Rejects a quarantined target: each attempt would block writes for an election timeout."""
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


async def _check_is_stopped(leader: LeaderClient, new: NodeStatus) -> None:
    """Checks that the member that `new` will replace is not running.

    The member is asked directly. It may be unreachable from this machine, so the leader's status is
    checked too. The leader still reports a member as in touch shortly after its process has exited,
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
        return False  # a new leader measures silence from the time of its election
    was, present = member_of(before, node), member_of(now, node)
    if was is None or was.silent_ms is None or present is None or present.silent_ms is None:
        return False
    return present.silent_ms <= was.silent_ms


# --------------------------------------------------------------------- a new node


def why_not_addable(new: NodeStatus, address: str, cluster: NodeStatus) -> str | None:
    """Returns what is wrong and what to do; None if the node may be added, or is a member.

    A node that already has a log is refused even if its cluster id is the same. If its log ended
    with the same index and term as the leader's, Raft would treat the two logs as equal.

    Args:
        address: where the new node has answered.
        cluster: the status of a member, read after `new`.
    """
    start_empty = _START_EMBEDDED_EMPTY if new.is_embedded else _START_EMPTY
    if new.cluster_id != cluster.cluster_id:
        return (
            f"node {new.id} at {address} belongs to cluster {new.cluster_id}, not to "
            f"{cluster.cluster_id}: {start_empty}"
        )
    if (kind := _kind_of(new)) != _kind_of(cluster):
        return (
            f"node {new.id} at {address} replicates {kind}, and the cluster {_kind_of(cluster)}: "
            "check the addresses, and run the same application on all nodes"
        )
    is_member = any((m.id, m.data_id) == (new.id, new.data_id) for m in cluster.members)
    if (new.members or new.last_index > 0) and not is_member:
        return (
            f"node {new.id} at {address} already has data: it belonged to another cluster with the "
            "same id, was removed from the cluster, or was being added when the leader failed; "
            f"{start_empty}"
        )
    return None


def _kind_of(status: NodeStatus) -> str:
    if status.machine is not None:
        return f"the class {status.machine.name}"
    return "an application's state machine" if status.is_embedded else "keys"


async def check_new_node(
    server: str, leader: LeaderClient, on_wait: Callable[[str], None]
) -> NodeStatus:
    """Returns the status of the node that is to become a member, once it has been checked.

    `on_wait` is called once, with the reason, if the node does not answer soon.
    """
    new = await _wait_for_node(server, leader, on_wait)
    # The leader is asked after the node, so it knows of any change that has made the node a member.
    status = await leader.status()
    if problem := why_not_addable(new, server, status):
        raise CommandFailure(problem)
    _check_addresses(new, status)
    return new


async def _wait_for_node(
    server: str, leader: LeaderClient, on_wait: Callable[[str], None]
) -> NodeStatus:
    """Waits until the node at this address answers; the user may still have to start it."""
    reason, has_reported = "", False
    while True:
        try:
            return await leader.read_status_of(server)
        except AccessRefusedError as error:
            raise CommandFailure(with_advice(error)) from error
        except NoAnswerError as error:
            is_late = isinstance(error.__cause__, TimeoutError)
            if isinstance(error, UncheckedLoginError) and not is_late:
                raise CommandFailure(f"{error}. {_ONLY_DEFAULT}") from error
            # The last attempts have very short timeouts, so keep the earlier reason if they expire.
            if not reason or not is_late:
                reason = f"{error}{START_ADVICE}"
        if not has_reported and leader.has_waited:
            on_wait(reason)
            has_reported = True
        await leader.pause(reason)


def _check_addresses(new: NodeStatus, status: NodeStatus) -> None:
    """Rejects addresses that the leader would reject.

    `rejoin` must find this out before it removes the old member.
    """
    own = {new.client_address, new.peer_address}
    for address in sorted(own):
        try:
            check_advertised_address(address)
        except ValueError as error:
            raise CommandFailure(f"node {new.id}: {error}", ExitStatus.NOT_EXECUTED) from error
    for other in status.members:
        shared = own & {other.client_address, other.peer_address}
        if other.id != new.id and shared:
            raise CommandFailure(
                f"node {new.id} has the address {shared.pop()}, which belongs to member "
                f"{other.id}: each node needs its own addresses",
                ExitStatus.NOT_EXECUTED,
            )
