"""The `QUORATE.*` commands for discovery, status and cluster administration.

Most admin requests must go to the leader. `cluster.admin_requests` explains their `STAMP` option.
"""

from collections.abc import Sequence

import msgspec

from quorate.cluster.admin_requests import not_leader_error
from quorate.cluster.levels import ClusterLevel
from quorate.cluster.members import Members
from quorate.kv.acl.users import User
from quorate.kv.definitions.subcommands import Subcommands
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError, printable
from quorate.node.calls.requests import RelayedCommand
from quorate.node.calls.traits import Trait
from quorate.node.commands.info import NodeDescription
from quorate.node.commands.server import request_snapshot
from quorate.node.connection_table import ConnectionTable
from quorate.node.definitions.node_command import AccessRule, NodeContext, NodeFamily
from quorate.node.definitions.parser import Arguments, Parser, parse_number
from quorate.node.monitoring.overview import Overview
from quorate.node.upkeep.preferred_leader import PreferredLeader
from quorate.protocol.addresses import check_advertised_address
from quorate.protocol.replies import OK, Reply, SimpleString
from quorate.raft.configuration import MAX_NODE_ID, ConfigurationError, Member, NodeId

DISCOVERY = NodeFamily("quorate", Trait.NOT_IN_TRANSACTION)


@DISCOVERY.command(
    "QUORATE.LEADER", "loading stale", "The leader's client address, if known.", Trait.NO_RULE
)
def leader(context: NodeContext) -> Reply:
    return context.part(Overview).leader_address


@DISCOVERY.command(
    "QUORATE.DIRECT",
    "loading stale",
    "Whether this node answers as quickly as the leader.",
    Trait.NO_RULE,
)
def direct(context: NodeContext) -> Reply:
    replica = context.node.replica
    if context.node.turn.outage_error or context.part(Overview).serving.reason_not_to_serve:
        return 0
    return int(replica.raft.is_leader or replica.saves_round_trip(context.now))


@DISCOVERY.command(
    "QUORATE.SERVERS", "loading stale", "The members' client addresses.", Trait.NO_RULE
)
def servers(context: NodeContext) -> Reply:
    return context.part(Overview).servers


@DISCOVERY.command(
    "QUORATE.CLUSTER", "loading stale", "The cluster's id and its servers.", Trait.NO_RULE, level=6
)
def cluster(context: NodeContext) -> Reply:
    overview = context.part(Overview)
    return (overview.info.cluster_id, context.state.user_name, *overview.servers)


@DISCOVERY.command(
    "QUORATE.IDENTITY", "loading stale", "The cluster's unique identity.", Trait.NO_RULE
)
def identity(context: NodeContext) -> Reply:
    return context.part(Overview).identity


@DISCOVERY.command(
    "QUORATE.BUSY",
    "loading stale",
    "Whether long commands keep this node busy.",
    Trait.NO_RULE,
    level=7,
)
def busy(context: NodeContext) -> Reply:
    replica = context.node.replica
    is_working = replica.is_working(context.now) or replica.raft.handles_large_entry
    # A long read may make this node fall far behind, but would do the same to any other node.
    is_reading = replica.tasks.is_running and not replica.state.is_entry_open
    is_working |= is_reading and replica.pace.is_far_behind
    return int(is_working or bool(context.part(ConnectionTable).long_requests))


@DISCOVERY.command(
    "QUORATE.STATUS",
    "loading stale @admin @dangerous @quorate",
    "The state of this node as JSON.",
    Trait.RELAYED,
    Trait.POLLED,
    Trait.OBSERVES_NODE,
)
def status(context: NodeContext) -> Reply:
    return msgspec.json.encode(context.part(NodeDescription).view().status)


@DISCOVERY.command(
    "QUORATE.METRICS",
    "loading stale @admin @dangerous @quorate",
    "The metrics of this node, for Prometheus.",
    Trait.POLLED,
    Trait.OBSERVES_NODE,
)
def metrics(context: NodeContext) -> Reply:
    return context.part(NodeDescription).metrics(context.now)


# ---------------------------------------------------------------------- for operators

ADMINISTRATION = NodeFamily("quorate", Trait.NOT_IN_TRANSACTION)
_FLAGS = "admin noscript @quorate"

_MAX_TEXT_BYTES = 256  # for an address or a data id, as in the peer handshake


@ADMINISTRATION.command(
    "QUORATE.ACKNOWLEDGE finding", _FLAGS, "Acknowledges and clears a finding on this node."
)
def acknowledge(context: NodeContext, finding: bytes) -> Reply:
    return int(context.part(Overview).acknowledge(finding.decode(errors="replace")))


@ADMINISTRATION.command("QUORATE.SNAPSHOT", _FLAGS, "Takes a snapshot on this node.")
def snapshot(context: NodeContext) -> Reply:
    return request_snapshot(context)


@ADMINISTRATION.command("QUORATE.COMPARE", _FLAGS, "Compares the data on all nodes.", Trait.RELAYED)
def compare(context: NodeContext) -> Reply:
    overview = context.part(Overview)
    return overview.comparer.begin_round(context.now, leader_address=overview.leader_address)


@ADMINISTRATION.command(
    "QUORATE.DATE <CORRECT | ADVANCE> milliseconds [STAMP stamp]",
    _FLAGS,
    "Sets the cluster's Unix time to match the clocks of a majority.",
    Trait.RELAYED,
    Trait.AUDITED,
    is_raw=True,
)
def date(context: NodeContext) -> Reply:
    overview = context.part(Overview)
    request = overview.stamps.checked(context.arguments)
    if len(request) != 3 or request[1].upper() not in {b"CORRECT", b"ADVANCE"}:
        raise RefusedError("syntax error")
    is_corrected = context.part(ClusterLevel).dates.correct(
        parse_integer(request[2]),
        context.now,
        shifts_deadlines=request[1].upper() == b"CORRECT",
        leader_address=overview.leader_address,
    )
    return OK if is_corrected else SimpleString("The date agrees with the clocks")


@ADMINISTRATION.command(
    "QUORATE.LEVEL RAISE [STAMP stamp]",
    _FLAGS,
    "Raises the cluster's feature level.",
    Trait.RELAYED,
    Trait.AUDITED,
    is_raw=True,
)
def level(context: NodeContext) -> Reply:
    overview = context.part(Overview)
    if len(overview.stamps.checked(context.arguments)) != 2:
        raise RefusedError("wrong number of arguments for 'quorate.level' command")
    is_raised = context.part(ClusterLevel).raise_to_latest(
        context.now, leader_address=overview.leader_address
    )
    return OK if is_raised else SimpleString("The cluster has the latest level")


def _check_ask(user: User, arguments: Arguments, parser: Parser) -> None:
    """Checks the relayed command too, because the other member may lag behind."""
    for call in (arguments, arguments[2:]):
        user.check(parser.find(call), call, parser.feeds)


@ADMINISTRATION.command(
    "QUORATE.ASK member command [argument ...]",
    _FLAGS,
    "Relays a command to another member.",
    Trait.POLLED,
    Trait.OBSERVES_NODE,
    access_rule=AccessRule(check=_check_ask),
)
def ask(context: NodeContext, member: bytes, *call: bytes) -> RelayedCommand:
    number = parse_number(member, "member", least=1)
    command = context.parser.find_checked([*call])
    if Trait.RELAYED not in command.traits:
        raise RefusedError(f"QUORATE.ASK does not relay '{printable(call[0])}'")
    if Trait.AUDITED in command.traits:
        context.audit()
    login = context.state.login
    return RelayedCommand(number, call, None if login is None else (login.name, login.password))


# ---------------------------------------------------------------------- members

_MEMBER_SYNTAX = (
    "syntax: QUORATE.MEMBER ADD id peer client data-id [LEARNER] | REMOVE id [FORCE] | PROMOTE id "
    "| ADDRESS id peer client | TRANSFER [id]"
)
_MEMBER = Subcommands[Reply]("QUORATE.MEMBER", None, error=_MEMBER_SYNTAX)


@ADMINISTRATION.command(
    "QUORATE.MEMBER subcommand [argument ...]",
    _FLAGS,
    "Changes the members.",
    Trait.RELAYED,
    Trait.AUDITED,
    subcommands=_MEMBER,
)
def member_(context: NodeContext, *arguments: bytes) -> Reply:
    if arguments[0].upper() == b"HEAL":  # for this node; all others are for the leader
        return _MEMBER.execute(context, arguments)
    overview = context.part(Overview)
    request = overview.stamps.checked(context.arguments)[1:]
    if not context.node.replica.raft.is_leader:
        raise not_leader_error(overview.leader_address)
    match request:
        case [name, node, *rest, option, data_id] if option.upper() == b"DATA":
            context.part(Members).check_data_id(_node_id(node), data_id)
            request = [name, node, *rest]
    try:
        return _MEMBER.execute(context, request)
    except ConfigurationError as error:
        raise RefusedError(str(error)) from error


@_MEMBER.define(
    "ADD id peer client data-id [LEARNER]",
    "Add a member. It votes when it has caught up, unless LEARNER is given.",
)
def add(
    context: NodeContext, node: bytes, peer: bytes, client: bytes, data_id: bytes, *options: bytes
) -> Reply:
    is_learner = _has_option(options, b"LEARNER")
    if not data_id or len(data_id) > _MAX_TEXT_BYTES or not data_id.isascii():
        raise RefusedError(f"bad data id '{printable(data_id)}': see `quorate status` of the node")
    member = Member(_node_id(node), _address(peer), _address(client), data_id.decode())
    context.part(Members).add(member, context.now, promote=not is_learner)
    return OK


@_MEMBER.define(
    "REMOVE id [FORCE]", "Remove a member; with FORCE even if no majority is reachable afterwards."
)
def remove(context: NodeContext, node: bytes, *options: bytes) -> Reply:
    force = _has_option(options, b"FORCE")
    context.part(Members).remove(_node_id(node), context.now, force=force)
    return OK


@_MEMBER.define("PROMOTE id", "Let a learner vote when it has caught up.")
def promote(context: NodeContext, node: bytes) -> Reply:
    context.part(Members).promote(_node_id(node), context.now)
    return OK


@_MEMBER.define("ADDRESS id peer client", "Change the addresses of a member.")
def address(context: NodeContext, node: bytes, peer: bytes, client: bytes) -> Reply:
    present = context.part(Members).find(_node_id(node))
    member = Member(present.id, _address(peer), _address(client), present.data_id)
    context.part(Members).move(member, context.now)
    return OK


@_MEMBER.define("TRANSFER [id]", "Hand the leadership to a member; by default to the best one.")
def transfer(context: NodeContext, *nodes: bytes) -> Reply:
    if len(nodes) > 1:
        raise RefusedError(_MEMBER_SYNTAX)
    members = context.part(Members)
    successor = members.choose_successor(_node_id(nodes[0]) if nodes else None, context.now)
    context.part(PreferredLeader).suspend_for(successor, context.now)
    if successor is not None:
        members.transfer(successor, context.now)
    return OK


@_MEMBER.define(
    "PREFER [id ...]", "Set the preferred leaders; without an id, clear the preference."
)
def prefer(context: NodeContext, *nodes: bytes) -> Reply:
    context.part(PreferredLeader).prefer([_node_id(node) for node in nodes], context.now)
    return OK


@_MEMBER.define(
    "HEAL data-id",
    "Make this removed node set its data aside and rejoin the cluster.",
    wrong_length="syntax: QUORATE.MEMBER HEAL data-id",
)
def heal(context: NodeContext, data_id: bytes) -> Reply:
    context.part(Overview).serving.request_healing(data_id)
    return OK


def _has_option(options: Sequence[bytes], name: bytes) -> bool:
    """Whether a subcommand's only option is given."""
    if [option.upper() for option in options] not in ([], [name]):
        raise RefusedError(_MEMBER_SYNTAX)
    return bool(options)


def _node_id(argument: bytes) -> NodeId:
    if not argument.isdigit() or len(argument) > 10 or not 1 <= int(argument) <= MAX_NODE_ID:
        raise RefusedError(f"'{printable(argument)}' is not the id of a node")
    return NodeId(int(argument))


def _address(argument: bytes) -> str:
    text = printable(argument, _MAX_TEXT_BYTES)
    try:
        check_advertised_address(text)
    except ValueError as error:
        raise RefusedError(str(error)) from error
    return text
