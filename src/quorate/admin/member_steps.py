"""The steps that add, remove and replace a member, for `quorate member` and `serve --rejoin`.

They print nothing, and raise `CommandFailure`. Each can be repeated after an interruption.
"""

from collections.abc import Callable

from quorate.admin.access_advice import with_advice
from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.leader_client import LeaderClient, member_of
from quorate.admin.new_member import why_not_addable
from quorate.client.connection.ask import AccessRefusedError, NoAnswerError, UncheckedLoginError
from quorate.protocol.addresses import check_advertised_address
from quorate.protocol.status import MemberStatus, NodeStatus

START_ADVICE = ": start the node there with `quorate serve --join`"
_ONLY_DEFAULT = (
    "A new node knows only the user `default`, with the password that it was started with: run "
    "this command with that login"
)

Watch = Callable[[NodeStatus], None]
"""Is called with each status of the leader while a node catches up."""


async def rejoin_member(leader: LeaderClient, new: NodeStatus, *, force: bool, watch: Watch) -> str:
    """Gives a node the place of the member with its id; returns a line that says what it is now.

    Args:
        leader: the cluster's leader.
        new: the node, from `check_new_node`.
        force: whether to replace a member that is running.
        watch: see `Watch`.
    """
    former = member_of(await leader.status(), new.id)
    replaces = former is not None and former.data_id != new.data_id
    if former is not None and replaces:
        if not force:
            await _check_is_stopped(leader, new)
        await remove_member(leader, former, force=False, new_data_id=new.data_id)
    # The new member gets the old one's role. If an earlier attempt has removed the old member, its
    # role is not known, and the new one becomes a voter.
    learner = former is not None and not former.votes and not former.is_promoting
    await add_member(leader, new, learner=learner, watch=watch)
    role = "learner" if learner else "voter"
    return f"node {new.id} is a {role}{' again' if replaces else ''}"


async def add_member(
    leader: LeaderClient, new: NodeStatus, *, learner: bool, watch: Watch
) -> NodeStatus:
    """Makes a node a member; returns the first status of the leader that shows it as one."""

    def is_done(status: NodeStatus) -> bool:
        known = member_of(status, new.id)
        is_in = known is not None and known.data_id == new.data_id and (learner or known.votes)
        return is_in and status.configuration_is_committed

    arguments: list[str | int] = ["ADD", new.id, new.peer_address, new.client_address, new.data_id]
    return await leader.order(arguments + (["LEARNER"] if learner else []), is_done, watch)


async def remove_member(
    leader: LeaderClient, member: MemberStatus, *, force: bool, new_data_id: str = ""
) -> None:
    """Removes a member, but no later one with its number.

    Args:
        leader: the cluster's leader.
        member: as the leader has described it.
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

    arguments: list[str | int] = ["REMOVE", member.id]
    await leader.order(arguments + (["FORCE"] if force else []), is_done, member=member)


# --------------------------------------------------------------------- checks of a new node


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
    complaint, has_told = "", False
    while True:
        try:
            return await leader.read_status_of(server)
        except AccessRefusedError as error:
            raise CommandFailure(with_advice(error)) from error
        except NoAnswerError as error:
            is_late = isinstance(error.__cause__, TimeoutError)
            if isinstance(error, UncheckedLoginError) and not is_late:
                raise CommandFailure(f"{error}. {_ONLY_DEFAULT}") from error
            # The last attempts have little time. If they time out, that says nothing new.
            if not complaint or not is_late:
                complaint = f"{error}{START_ADVICE}"
        if not has_told and leader.has_waited:
            on_wait(complaint)
            has_told = True
        await leader.pause(complaint)


def _check_addresses(new: NodeStatus, status: NodeStatus) -> None:
    """Refuses addresses that the leader would refuse.

    `rejoin` has to know that before it removes the old member.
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


async def _check_is_stopped(leader: LeaderClient, new: NodeStatus) -> None:
    """Checks that the member that `new` is to replace is not running.

    The member is asked itself. It may be out of reach from here, so the leader's status counts too.
    But the leader reports a member as in touch for a moment after its process has ended; so the
    member counts as running only if the leader hears from it again.

    Raises:
        CommandFailure: the member is running, so `new` was probably started with a wrong id.
    """
    before: NodeStatus | None = None
    present = member_of(await leader.status(), new.id)
    answer = None
    if present is not None and present.client_address:
        answer = await leader.status_of(present.client_address)
    while True:
        status = await leader.status()
        former = member_of(status, new.id)
        if former is None or former.data_id == new.data_id:
            return
        answers = answer is not None and answer.data_id == former.data_id
        if former.is_in_touch is False and not answers:
            return
        leads_itself = former.silent_ms is None
        if answers or leads_itself or was_heard_between(new.id, before, status):
            raise CommandFailure(
                f"member {new.id} is running at {former.client_address} with other data. To "
                "replace it, stop it first, or use --force. If the id is wrong, start the node at "
                f"{new.client_address} with another --id and an empty data directory"
            )
        before = status
        await leader.pause(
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
