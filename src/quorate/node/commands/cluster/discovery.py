"""What clients and monitoring ask a node about itself and its cluster."""

import msgspec

from quorate.node.commands.context import NodeContext
from quorate.node.commands.server.info import NodeDescription
from quorate.node.connection_table import ConnectionTable
from quorate.node.monitoring.overview import Overview
from quorate.node.parsing.definition import NodeFamily
from quorate.node.traits import Trait
from quorate.protocol.replies import Reply

DISCOVERY = NodeFamily("quorate", "The node and its cluster", Trait.NOT_IN_TRANSACTION)


@DISCOVERY.command(
    "QUORATE.LEADER", "loading stale", "The leader's client address, if known.", Trait.NO_RULE
)
def leader(context: NodeContext) -> Reply:
    return context.part(Overview).leader_address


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
    "QUORATE.IDENTITY", "loading stale", "What tells this cluster from any other.", Trait.NO_RULE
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
    # A long read may leave its node far behind, but would do that to the next node too.
    is_reading = replica.jobs.is_busy and not replica.state.is_entry_open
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
