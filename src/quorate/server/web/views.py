"""The web console's read-only API calls for the cluster, this node, locks and feeds."""

from importlib.resources import files
from itertools import islice
from typing import Any

import msgspec

from quorate.admin.explanation import explanation
from quorate.admin.survey import NoStatus
from quorate.client.connection.ask import cluster_of, leader_among, parse_status
from quorate.kv.acl.users import DEFAULT_NAME
from quorate.node.findings.catalogue import findings_of, summarize
from quorate.node.in_flight.relayed import MAX_RELAYED_COMMANDS
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import NodeStatus
from quorate.server.web.api_call import ApiCall
from quorate.server.web.http_connection import HttpResponse, json_response
from quorate.server.web.keys import SCAN_COUNT, Excerpt, literal

MAX_SHOWN_CLIENTS = 500
MAX_SLOW_COMMANDS = 128
_ASKED_TOGETHER = MAX_RELAYED_COMMANDS // 2  # leaves room for another console, and for an operator

SHOWN_LOCKS = 50
SHOWN_CONTENDERS = 20
"""The maximum number of holders shown per lock. The same limit applies to waiters."""
SHOWN_TEXT_BYTES = 256
"""How many bytes are shown of a lock's name, and of a holder's or waiter's id and value."""
SHOWN_FEEDS = 500
MAX_LOCK_SCANS = 80
"""With `SCAN_COUNT`, one call examines about 20,000 names."""

_NAMES_KEY = b"quorate:locks"
_NEEDED_CALLS = {
    "cluster": ["QUORATE.STATUS"],
    "metrics": ["QUORATE.METRICS"],
    "transfer": ["QUORATE.MEMBER TRANSFER 1"],
    "remove": ["QUORATE.MEMBER REMOVE 1"],
    "add": ["QUORATE.MEMBER ADD 1"],
    "snapshot": ["QUORATE.SNAPSHOT"],
    "backup": ["QUORATE.BACKUP BEGIN"],
    "clients": ["CLIENT LIST"],
    "slow": ["SLOWLOG GET"],
    "keys": ["SCAN 0"],
    "locks": ["ZCARD KEY", "EVAL_RO - 1 KEY"],
    "feeds": ["QUORATE.FEED LIST"],
}
"""What a user must be permitted, so that the console offers each of its API calls."""
_ASK = "QUORATE.ASK 1 QUORATE.STATUS"
_LOCKS_SCRIPT = files(__package__).joinpath("locks.lua").read_bytes()
_LIMITS = (SHOWN_LOCKS, MAX_LOCK_SCANS, SCAN_COUNT, SHOWN_CONTENDERS, SHOWN_TEXT_BYTES)


# --------------------------------------------------------------------- the cluster and this node


async def login(call: ApiCall) -> HttpResponse:
    """Returns the user and what it may do, this node, and the other nodes' client addresses."""
    await call.check_admitted()
    identity = call.store.identity
    may = {name: call.may(*calls, key=_NAMES_KEY) for name, calls in _NEEDED_CALLS.items()}
    may["add"] &= call.user == DEFAULT_NAME  # a new node knows no other user
    members = call.node.replica.raft.configuration.members
    return json_response(
        {
            "user": call.user.decode(errors="replace"),
            "node": identity.node,
            "cluster": identity.cluster_id,
            "may": may,
            "others": [each.client_address for each in members if each.id != identity.node],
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
    if sees_all := call.may(_ASK) or len(own.members) < 2:
        statuses, errors = await _ask_members(call, own)
        findings, serves = explanation(statuses, errors)
    else:
        statuses, (findings, serves) = [own], _own_explanation(own)
    return json_response(
        {
            "serves": serves,
            "sees_all": sees_all,
            "findings": findings,
            "members": (leader_among(statuses) or own).members,
            "statuses": statuses,
        }
    )


def _own_explanation(own: NodeStatus) -> tuple[list[str], bool]:
    """Like `explanation`, but draws no conclusion from the lack of the other nodes' statuses."""
    leads = "no node leads" if own.leader is None else f"node {own.leader} leads"
    first = (
        f"{leads}, according to node {own.id}. This user may not see the other nodes, which needs "
        "`+quorate.ask`"
    )
    found = summarize({own.id: findings_of(own)})
    return [first, *(each.line for each in found)], own.leader is not None


async def _ask_members(
    call: ApiCall, own: NodeStatus
) -> tuple[list[NodeStatus], dict[str, NoStatus]]:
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
                errors[member.client_address] = NoStatus.from_relay(reply.text)
            else:
                errors[member.client_address] = NoStatus("no node of this cluster answers there")
    return sorted(statuses, key=lambda status: status.id), errors


async def clients(call: ApiCall) -> HttpResponse:
    """Returns the fields of `CLIENT LIST`, except for this call's own connection."""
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


# --------------------------------------------------------------------- locks and feeds


class _NameFilter(msgspec.Struct, forbid_unknown_fields=True):
    contains: bytes = b""


async def locks(call: ApiCall) -> HttpResponse:
    """Describes some of the locks that the user may read, in the order of their names."""
    pattern = b"*" + literal(call.arguments(_NameFilter).contains) + b"*"
    found, unreadable, is_cut = [], 0, 0
    count = await call.client.call("ZCARD", _NAMES_KEY)
    if count:  # without locks, the feature level may be too low for the script
        script = ("EVAL_RO", _LOCKS_SCRIPT, 1, _NAMES_KEY)
        found, unreadable, is_cut = await call.client.call(*script, pattern, *_LIMITS)
    shown = [_lock(lock) for lock in sorted(found, key=lambda lock: lock[0])]
    return json_response(
        {"count": count, "locks": shown, "unreadable": unreadable, "is_cut": bool(is_cut)}
    )


def _lock(lock: list[Any]) -> dict[str, object]:
    name, limit, holder_count, holders, waiter_count, waiters = lock
    return {
        "name": Excerpt(*name),
        "limit": limit,
        "holder_count": holder_count,
        "holders": [_contender(each) for each in sorted(holders, key=lambda each: each[2])],
        "waiter_count": waiter_count,
        "waiters": [_contender(each) for each in waiters],
    }


def _contender(contender: list[Any]) -> dict[str, object]:
    name, value, token, lease_ms = contender
    return {
        "id": Excerpt(*name),
        "value": value and Excerpt(*value),
        "token": token and token.decode(errors="replace"),  # too large for JavaScript
        "lease_ms": lease_ms,
    }


async def feeds(call: ApiCall) -> HttpResponse:
    """Returns the first rows of `QUORATE.FEED LIST` whose stream name matches the filter."""
    contains = call.arguments(_NameFilter).contains
    rows = await call.client.call("QUORATE.FEED", "LIST")
    matching = [row for row in rows if contains in row[0]]
    shown = [
        {
            "stream": stream,
            "prefix": prefix,
            "max_length": max_length,
            "length": length,
            "last": last.decode(),
            "oldest": oldest.decode(),
        }
        for stream, prefix, max_length, length, last, oldest in matching[:SHOWN_FEEDS]
    ]
    return json_response({"count": len(rows), "feeds": shown, "is_cut": len(shown) < len(matching)})
