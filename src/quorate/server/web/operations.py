"""The calls by which the page changes the leader and the members, and takes snapshots.

The leader answers an order when it is in its log, where it may still be lost. So an order is
repeated until this node sees its effect, each time with a new stamp (`node.cluster.orders`).
"""

import asyncio
from collections.abc import Callable
from http import HTTPStatus
from typing import Annotated

import msgspec

from quorate.admin.new_member import why_not_addable
from quorate.client.connection.ask import NoAnswerError, cluster_of, parse_status, read_status
from quorate.node.cluster.orders import TEMPORARY_CODES, order_conditions
from quorate.protocol.addresses import check_advertised_address, clean_address
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import MemberStatus, NodeStatus
from quorate.raft.configuration import MAX_NODE_ID
from quorate.server.web.messages import HttpError, HttpResponse, text_response
from quorate.server.web.node_client import Words, checked
from quorate.server.web.visit import Visit

ORDER_TIMEOUT_S = 30.0
NEW_NODE_TIMEOUT_S = 5.0
"""How long a node that is to be added has to tell its status."""
SNAPSHOT_TIMEOUT_S = 600.0
_POLL_S = 0.1
_REPEAT_AFTER_S = 2.0


class _Chosen(msgspec.Struct, forbid_unknown_fields=True):
    node: Annotated[int, msgspec.Meta(ge=1, le=MAX_NODE_ID)]


class _Removed(_Chosen):
    data_id: Annotated[str, msgspec.Meta(max_length=256)] = ""
    """Of the member that the page has shown."""


class _New(msgspec.Struct, forbid_unknown_fields=True):
    address: Annotated[str, msgspec.Meta(max_length=256)]
    learner: bool = False


async def transfer(visit: Visit) -> HttpResponse:
    """Makes a voter the leader."""
    node = visit.arguments(_Chosen).node
    await _check_may_order(visit, "TRANSFER")
    await _order(visit, ("TRANSFER", node), lambda status: status.leader == node)
    return text_response(f"node {node} leads")


async def remove(visit: Visit) -> HttpResponse:
    """Removes another member."""
    chosen = visit.arguments(_Removed)
    node = chosen.node
    await _check_may_order(visit, "REMOVE")
    meant = next((member for member in visit.node.status().members if member.id == node), None)
    if meant is None:
        raise HttpError(HTTPStatus.CONFLICT, f"there is no member {node}")
    if chosen.data_id not in {"", meant.data_id}:
        text = f"member {node} was replaced meanwhile, and is not removed: look at the members"
        raise HttpError(HTTPStatus.CONFLICT, text)
    if node == visit.store.identity.node:
        text = f"node {node} could not confirm its own removal: use the page of another node"
        raise HttpError(HTTPStatus.CONFLICT, text)

    def is_gone(status: NodeStatus) -> bool:
        return not any(m.id == node and meant.data_id in {"", m.data_id} for m in status.members)

    await _order(visit, ("REMOVE", node), is_gone, meant)
    return text_response(f"node {node} is no longer a member: stop it if it is running")


async def add(visit: Visit) -> HttpResponse:
    """Adds the node at a client address, and does not wait until it has caught up."""
    wanted = visit.arguments(_New)
    await _check_may_order(visit, "ADD")
    new = await _new_node(visit, wanted.address)
    arguments = ("ADD", new.id, new.peer_address, new.client_address, new.data_id)
    await _order(
        visit,
        (*arguments, "LEARNER") if wanted.learner else arguments,
        lambda status: any(member.data_id == new.data_id for member in status.members),
    )
    vote = "" if wanted.learner else ", and votes as soon as it has caught up"
    return text_response(f"node {new.id} is a member{vote}")


async def snapshot(visit: Visit) -> HttpResponse:
    """Has this node take a snapshot of everything that it has applied, and waits for that."""
    goal = visit.node.status().last_applied
    await visit.client.call("QUORATE.SNAPSHOT")
    for _ in range(round(SNAPSHOT_TIMEOUT_S / _POLL_S)):
        await asyncio.sleep(_POLL_S)
        status = visit.node.status()
        if status.snapshot_index >= goal:
            index = status.snapshot_index
            return text_response(f"node {status.id} has a snapshot up to index {index}")
        if status.snapshot_has_failed and status.snapshot_taking is None:
            text = "the node has no room on its disk for a snapshot: free some space"
            raise HttpError(HTTPStatus.INSUFFICIENT_STORAGE, text)
    text = f"the snapshot is not complete after {SNAPSHOT_TIMEOUT_S:g} s; it continues"
    raise HttpError(HTTPStatus.GATEWAY_TIMEOUT, text)


async def _check_may_order(visit: Visit, subcommand: str) -> None:
    """Checks the permission before anything is told to the user, or done in its name.

    The node checks permissions first, and executes no order for node 0.
    """
    await visit.check_admitted()  # a full node answers ERR too
    (reply,) = await visit.client.pipeline(("QUORATE.MEMBER", subcommand, 0))
    if not (isinstance(reply, ErrorReply) and reply.code in {"ERR", "NOTLEADER"}):
        checked(reply)


async def _order(
    visit: Visit,
    arguments: Words,
    is_done: Callable[[NodeStatus], bool],
    member: MemberStatus | None = None,
) -> None:
    """Repeats a `QUORATE.MEMBER`, which may be about a member, until it has taken effect."""
    now = asyncio.get_running_loop().time
    deadline = now() + ORDER_TIMEOUT_S
    accepted_at = None
    complaint = "there is no leader"
    while now() < deadline:
        status = visit.node.status()
        if is_done(status) and status.configuration_is_committed:
            return
        is_due = accepted_at is None or now() >= accepted_at + _REPEAT_AFTER_S
        if status.leader is not None and is_due:
            reply = await _send(visit, status, arguments, member)
            if not isinstance(reply, ErrorReply):
                accepted_at, complaint = now(), "the leader has accepted it"
            elif reply.code in TEMPORARY_CODES or accepted_at is not None:
                complaint = reply.text  # the cause may be an effect that this node has yet to see
            else:
                checked(reply)
        await asyncio.sleep(_POLL_S)
    raise HttpError(
        HTTPStatus.GATEWAY_TIMEOUT,
        f"the change was not confirmed within {ORDER_TIMEOUT_S:g} s ({complaint}). It may still "
        "take effect: look at the members",
    )


async def _send(
    visit: Visit, own: NodeStatus, arguments: Words, member: MemberStatus | None
) -> object:
    """Sends an order to the leader that this node knows, and returns the reply."""
    assert own.leader is not None
    leader = own
    route: Words = ()
    if own.leader != own.id:
        route = ("QUORATE.ASK", own.leader)
        (reply,) = await visit.client.pipeline((*route, "QUORATE.STATUS"))
        if isinstance(reply, ErrorReply):
            return reply
        answer = parse_status(reply) if isinstance(reply, bytes) else None
        is_ours = answer is not None and cluster_of(answer).matches(cluster_of(own))
        if answer is None or not is_ours or answer.role != "leader":
            return ErrorReply("NOTLEADER", f"node {own.leader} does not lead any more")
        leader = answer
    order = (*route, "QUORATE.MEMBER", *arguments, *order_conditions(leader, member))
    (reply,) = await visit.client.pipeline(order)
    return reply


async def _new_node(visit: Visit, text: str) -> NodeStatus:
    """Returns the status of a node that may become a member."""
    try:
        address = clean_address(text)
        check_advertised_address(address)
    except ValueError as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, str(error)) from error
    try:
        new = await read_status(address, timeout_s=NEW_NODE_TIMEOUT_S, access=visit.access)
    except NoAnswerError as error:
        advice = "start the node there with `quorate serve --join`, and log in here as `default`"
        raise HttpError(HTTPStatus.BAD_GATEWAY, f"{error}: {advice}") from error
    if problem := why_not_addable(new, address, visit.node.status()):
        raise HttpError(HTTPStatus.CONFLICT, problem)
    return new
