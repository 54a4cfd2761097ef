"""The calls by which the web console reads the state of the cluster and of this node."""

from itertools import islice

from quorate.admin.explanation import explanation
from quorate.client.connection.ask import cluster_of, leader_among, parse_status
from quorate.node.requests.relayed import MAX_RELAYED_COMMANDS
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import NodeStatus
from quorate.server.web.api_call import ApiCall
from quorate.server.web.messages import HttpResponse, json_response

MAX_SHOWN_CLIENTS = 500
MAX_SLOW_COMMANDS = 128
_ASKED_TOGETHER = MAX_RELAYED_COMMANDS // 2  # leaves room for another console, and for an operator


async def login(call: ApiCall) -> HttpResponse:
    """Returns the user, this node and its cluster, and whether there are other users."""
    await call.check_admitted()
    identity = call.store.identity
    return json_response(
        {
            "user": call.user.decode(errors="replace"),
            "node": identity.node,
            "cluster": identity.cluster_id,
            "has_other_users": call.node.gateway.clients.has_other_users(),
        }
    )


async def metrics(call: ApiCall) -> HttpResponse:
    """Returns the metrics in the text format of Prometheus."""
    text = await call.client.call("QUORATE.METRICS")
    return HttpResponse(text, "text/plain; version=0.0.4; charset=utf-8")


async def cluster(call: ApiCall) -> HttpResponse:
    """Returns the statuses of all members, and what `quorate explain` finds in them."""
    own = parse_status(await call.client.call("QUORATE.STATUS"))
    assert own is not None
    statuses, errors = await _ask_members(call, own)
    findings, serves = explanation(statuses, errors)
    return json_response(
        {
            "serves": serves,
            "findings": findings,
            "members": (leader_among(statuses) or own).members,
            "statuses": statuses,
        }
    )


async def _ask_members(call: ApiCall, own: NodeStatus) -> tuple[list[NodeStatus], dict[str, str]]:
    """Returns the statuses in order of id, and the errors of silent members by client address."""
    statuses, errors = [own], {}
    others = [member for member in own.members if member.id != own.id]
    for start in range(0, len(others), _ASKED_TOGETHER):
        members = others[start : start + _ASKED_TOGETHER]
        commands = [("QUORATE.ASK", member.id, "QUORATE.STATUS") for member in members]
        for member, reply in zip(members, await call.client.pipeline(*commands), strict=True):
            status = parse_status(reply) if isinstance(reply, bytes) else None
            if status is not None and cluster_of(status).matches(cluster_of(own)):
                statuses.append(status)
            elif isinstance(reply, ErrorReply):
                errors[member.client_address] = reply.text
            else:
                errors[member.client_address] = "no node of this cluster answers there"
    return sorted(statuses, key=lambda status: status.id), errors


async def clients(call: ApiCall) -> HttpResponse:
    """Returns the fields of `CLIENT LIST`, without the connection that asks."""
    lines = (await call.client.call("CLIENT", "LIST")).splitlines()
    others = (line for line in lines if not line.startswith(b"id=%d " % call.client.id))
    shown = [
        dict(field.partition("=")[::2] for field in line.decode(errors="replace").split(" "))
        for line in islice(others, MAX_SHOWN_CLIENTS)
    ]
    return json_response({"count": len(lines) - 1, "clients": shown})


async def slow_commands(call: ApiCall) -> HttpResponse:
    """Returns the entries of `SLOWLOG GET`, the newest first."""
    names = ("id", "date_s", "duration_us", "words", "address", "name")
    entries = await call.client.call("SLOWLOG", "GET", MAX_SLOW_COMMANDS)
    return json_response([dict(zip(names, entry, strict=True)) for entry in entries])
