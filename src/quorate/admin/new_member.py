"""Checks a node before it is added to a cluster: that it answers, its data, and its addresses."""

from collections.abc import Callable

from quorate.admin.access_advice import with_advice
from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.leader_client import LeaderClient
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


def why_not_addable(new: NodeStatus, address: str, cluster: NodeStatus) -> str | None:
    """Returns what is wrong and what to do; None if the node may be added, or is a member.

    A node that already has a log is refused even if its cluster id is the same. If its log ended
    with the same index and term as the leader's, Raft would treat the two logs as equal.

    Args:
        new: the status of the node.
        address: where it has answered.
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
            "check the addresses, and run the same program on all nodes"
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
    return "a program's state machine" if status.is_embedded else "keys"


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
            # The last attempts have little time. If they time out, that says nothing new.
            if not reason or not is_late:
                reason = f"{error}{START_ADVICE}"
        if not has_reported and leader.has_waited:
            on_wait(reason)
            has_reported = True
        await leader.pause(reason)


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
