"""The web console's API calls for leader transfer, membership changes, snapshots and backups."""

import asyncio
from collections.abc import AsyncIterator
from http import HTTPStatus
from typing import Annotated

import msgspec

from quorate.admin.backup_client import (
    BackupRefusedError,
    BackupStalledError,
    backup_pieces,
    prepare_backup,
)
from quorate.admin.errors import CommandFailure
from quorate.admin.members import why_not_addable
from quorate.admin.requests import (
    AdminRequest,
    Receipt,
    addition,
    carry_out,
    member_of,
    removal,
    transfer_to,
)
from quorate.client.connection.ask import NoAnswerError, cluster_of, parse_status, read_status
from quorate.cluster.admin_requests import TEMPORARY_CODES, request_conditions
from quorate.protocol.addresses import check_advertised_address, clean_address
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import NodeStatus
from quorate.raft.configuration import MAX_NODE_ID
from quorate.server.web.api_call import ApiCall, Arguments, NodeClient, checked, http_error
from quorate.server.web.http_connection import Download, HttpError, HttpResponse, text_response
from quorate.storage.backup import cluster_in_file_name

REQUEST_TIMEOUT_S = 30.0
NEW_NODE_TIMEOUT_S = 5.0
"""How long to wait for the status of a node that is to be added."""
SNAPSHOT_TIMEOUT_S = 600.0
_POLL_S = 0.1
_REPEAT_AFTER_S = 2.0

_BACKUP_STATUSES = {
    "TRYAGAIN": HTTPStatus.CONFLICT,
    "NOSPACE": HTTPStatus.INSUFFICIENT_STORAGE,
    "IOERR": HTTPStatus.INTERNAL_SERVER_ERROR,
}


# --------------------------------------------------------------------- leader and members


class _Chosen(msgspec.Struct, forbid_unknown_fields=True):
    node: Annotated[int, msgspec.Meta(ge=1, le=MAX_NODE_ID)]


class _Removed(_Chosen):
    data_id: Annotated[str, msgspec.Meta(max_length=256)] = ""
    """The member's data id at the time the console displayed it."""


class _New(msgspec.Struct, forbid_unknown_fields=True):
    address: Annotated[str, msgspec.Meta(max_length=256)]
    learner: bool = False


async def transfer(call: ApiCall) -> HttpResponse:
    """Makes a voter the leader."""
    node = call.arguments(_Chosen).node
    await _check_may_request(call, "TRANSFER")
    await _carry_out(call, transfer_to(node))
    return text_response(f"node {node} leads")


async def remove(call: ApiCall) -> HttpResponse:
    """Removes another member."""
    chosen = call.arguments(_Removed)
    node = chosen.node
    await _check_may_request(call, "REMOVE")
    meant = member_of(call.node.status(), node)
    if meant is None:
        raise HttpError(HTTPStatus.CONFLICT, f"there is no member {node}")
    if chosen.data_id not in {"", meant.data_id}:
        text = f"member {node} was replaced meanwhile, and is not removed: look at the members"
        raise HttpError(HTTPStatus.CONFLICT, text)
    if node == call.store.identity.node:
        text = f"node {node} could not confirm its own removal: use the page of another node"
        raise HttpError(HTTPStatus.CONFLICT, text)
    await _carry_out(call, removal(meant))
    return text_response(f"node {node} is no longer a member: stop it if it is running")


async def add(call: ApiCall) -> HttpResponse:
    """Adds the node at a client address, and does not wait until it has caught up."""
    wanted = call.arguments(_New)
    await _check_may_request(call, "ADD")
    new = await _new_node(call, wanted.address)
    known = member_of(call.node.status(), new.id)
    if known is not None and known.data_id == new.data_id and (known.votes or wanted.learner):
        role = "voter" if known.votes else "learner"
        raise HttpError(HTTPStatus.CONFLICT, f"that is node {new.id}, which is a {role} already")
    await _carry_out(call, addition(new, learner=wanted.learner, waits_for_vote=False))
    vote = "" if wanted.learner else ", and votes as soon as it has caught up"
    return text_response(f"node {new.id} is a member{vote}")


async def _check_may_request(call: ApiCall, subcommand: str) -> None:
    """Checks the user's permission before the call reveals or changes anything.

    It sends the command for node 0, which is checked for permission but never executed.
    """
    await call.check_admitted()  # a full node answers ERR too
    (reply,) = await call.client.pipeline(("QUORATE.MEMBER", subcommand, 0))
    if not (isinstance(reply, ErrorReply) and reply.code in {"ERR", "NOTLEADER"}):
        checked(reply)


async def _carry_out(call: ApiCall, request: AdminRequest) -> None:
    try:
        await carry_out(request, _OwnNodeChannel(call))
    except CommandFailure as error:
        raise HttpError(HTTPStatus.CONFLICT, str(error)) from error


class _OwnNodeChannel:
    """Sends requests to the leader through this node, with the login of the console's user.

    The effect is awaited in this node's status, because the console shows that status next.
    """

    def __init__(self, call: ApiCall) -> None:
        self._call = call
        self._now = asyncio.get_running_loop().time
        self._deadline = self._now() + REQUEST_TIMEOUT_S
        self._repeat_at = self._now()
        self._outcome = "there is no leader"

    async def observe(self, _request: AdminRequest, _earlier: set[Receipt]) -> NodeStatus:
        return self._call.node.status()

    async def send(self, request: AdminRequest, earlier: set[Receipt], seen: NodeStatus) -> Receipt:
        if seen.leader is None or self._now() < self._repeat_at:
            return Receipt.DECLINED
        reply = await self._ask_leader(request, seen)
        if not isinstance(reply, ErrorReply):
            self._repeat_at = self._now() + _REPEAT_AFTER_S  # this node sees the effect late
            self._outcome = "the leader has accepted it"
            return Receipt.ACCEPTED
        # If an earlier attempt was accepted, this error may only mean that the change has taken
        # effect and this node has not seen it yet.
        if reply.code not in TEMPORARY_CODES and Receipt.ACCEPTED not in earlier:
            raise http_error(reply)
        self._outcome = reply.text
        return Receipt.DECLINED

    async def pause_request(self, _request: AdminRequest) -> None:
        await asyncio.sleep(_POLL_S)
        if self._now() >= self._deadline:
            raise HttpError(
                HTTPStatus.GATEWAY_TIMEOUT,
                f"the change was not confirmed within {REQUEST_TIMEOUT_S:g} s ({self._outcome}). "
                "It may still take effect: look at the members",
            )

    async def _ask_leader(self, request: AdminRequest, own: NodeStatus) -> object:
        """Sends a request with the stamp of the leader that this node knows; returns the reply."""
        assert own.leader is not None
        client, leader = self._call.client, own
        route: Arguments = ()
        if own.leader != own.id:
            route = ("QUORATE.ASK", own.leader)
            (reply,) = await client.pipeline((*route, "QUORATE.STATUS"))
            if isinstance(reply, ErrorReply):
                return reply
            answer = parse_status(reply) if isinstance(reply, bytes) else None
            is_ours = answer is not None and cluster_of(answer).matches(cluster_of(own))
            if answer is None or not is_ours or answer.role != "leader":
                return ErrorReply("NOTLEADER", f"node {own.leader} does not lead any more")
            leader = answer
        conditions = request_conditions(leader, request.member)
        (reply,) = await client.pipeline((*route, request.command, *request.arguments, *conditions))
        return reply


async def _new_node(call: ApiCall, text: str) -> NodeStatus:
    """Returns the status of a node that may become a member."""
    try:
        address = clean_address(text)
        check_advertised_address(address)
    except ValueError as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, str(error)) from error
    try:
        new = await read_status(address, timeout_s=NEW_NODE_TIMEOUT_S, access=call.access)
    except NoAnswerError as error:
        advice = "start the node there with `quorate serve --join`, and log in here as `default`"
        raise HttpError(HTTPStatus.BAD_GATEWAY, f"{error}: {advice}") from error
    if problem := why_not_addable(new, address, call.node.status()):
        raise HttpError(HTTPStatus.CONFLICT, problem)
    return new


# --------------------------------------------------------------------- snapshots and backups


async def snapshot(call: ApiCall) -> HttpResponse:
    """Takes a snapshot of everything that this node has applied, and waits until it is stored."""
    goal = call.node.status().last_applied
    await call.client.call("QUORATE.SNAPSHOT")
    for _ in range(round(SNAPSHOT_TIMEOUT_S / _POLL_S)):
        await asyncio.sleep(_POLL_S)
        status = call.node.status()
        if status.snapshot_index >= goal:
            index = status.snapshot_index
            return text_response(f"node {status.id} has a snapshot up to index {index}")
        if status.snapshot_has_failed and status.snapshot_taking is None:
            text = "the node has no room on its disk for a snapshot: free some space"
            raise HttpError(HTTPStatus.INSUFFICIENT_STORAGE, text)
    text = f"the snapshot is not complete after {SNAPSHOT_TIMEOUT_S:g} s; it continues"
    raise HttpError(HTTPStatus.GATEWAY_TIMEOUT, text)


async def backup(call: ApiCall) -> HttpResponse:
    """Responds with a tar file that contains every write acknowledged before the request.

    The file is streamed through `QUORATE.BACKUP`, as fast as the client reads it.
    """
    try:
        prepared = await prepare_backup(call.client, timeout_s=SNAPSHOT_TIMEOUT_S)
    except BackupRefusedError as error:
        raise _backup_error(error) from error
    except BackupStalledError as error:
        raise HttpError(HTTPStatus.GATEWAY_TIMEOUT, f"{error}: use another node") from error
    identity = call.store.identity
    cluster = cluster_in_file_name(identity.cluster_id)
    name = f"{cluster}-node-{identity.node}-index-{prepared.last_index}.tar"
    return HttpResponse(
        Download(prepared.size, _backup_body(call.client, prepared.size)),
        "application/x-tar",
        headers=(("Content-Disposition", f'attachment; filename="{name}"'),),
    )


async def _backup_body(client: NodeClient, size: int) -> AsyncIterator[bytes]:
    try:
        async for piece in backup_pieces(client, size, window=1):
            yield piece
    except BackupRefusedError as error:
        raise _backup_error(error) from error


def _backup_error(error: BackupRefusedError) -> HttpError:
    status = _BACKUP_STATUSES.get(error.reply.code)
    return http_error(error.reply) if status is None else HttpError(status, error.reply.text)
