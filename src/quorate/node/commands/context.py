"""What a node command gets besides its arguments: its connection, the node, and the time."""

from collections.abc import Sequence

from quorate.kv.errors import printable
from quorate.kv.reads import Query
from quorate.kv.table.definition import Command, Definition
from quorate.node.auth.known_users import KnownUsers
from quorate.node.auth.logins import Logins
from quorate.node.authorizer import Authorizer
from quorate.node.backups import Backups
from quorate.node.calls.requests import Immediate, Read, Write
from quorate.node.cluster.levels import ClusterLevel
from quorate.node.cluster.members import Members
from quorate.node.connections.connection import Connection
from quorate.node.connections.long_requests import RequestJob
from quorate.node.connections.memory import ClientMemory
from quorate.node.connections.state import ConnectionState
from quorate.node.limits import NodeLimits
from quorate.node.listeners import EventListeners
from quorate.node.monitoring.log_lines import MAX_AUDITED_WORDS, audit_line
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.overview import NodeView, Overview
from quorate.node.monitoring.sources import Sources
from quorate.node.parsing.definition import CommandResult, NodeCommand
from quorate.node.parsing.parser import Arguments, Parser
from quorate.node.requests.slow_writes import SlowWrites
from quorate.node.traits import Trait
from quorate.protocol.replies import Reply
from quorate.protocol.status import Statistics
from quorate.replica.replica import Replica
from quorate.wire.resp_reply import encode_reply


class NodeParts:
    """The parts of a node that commands use.

    Attributes:
        statistics: counters since the start of the node.
        logins: logs clients in, and has the users.
        view: the node's state in this turn, once a command has asked for it.
        info_texts: the sections of `INFO` that were made in this turn, by title.
        metrics_reply: the reply to `QUORATE.METRICS` in this turn.
    """

    def __init__(
        self,
        replica: Replica[Query, Reply],
        overview: Overview,
        members: Members,
        level: ClusterLevel,
        meter: Meter,
        users: KnownUsers,
        limits: NodeLimits,
    ) -> None:
        self.replica = replica
        self.overview = overview
        self.members = members
        self.level = level
        self.meter: Meter = meter
        self.limits = limits
        self.statistics = Statistics()
        self.logins = Logins(users, self.statistics.denials)
        self.view: NodeView | None = None
        self.info_texts: dict[str, str] = {}
        self.metrics_reply: str | None = None

    def begin_turn(self) -> None:
        """Drops the cached descriptions of the node, which are expensive to make."""
        if self.view is not None:
            self.view = self.metrics_reply = None
            self.info_texts.clear()


class GatewayParts:
    """The parts of the gateway that commands use, and the work that they leave for it.

    Attributes:
        connections: all connections, by id.
        long_requests: the long requests that are being parsed, by connection id.
        killed: the ids of connections to close immediately.
        audit: lines for the node's log.
        sleep_us: how long the driver has to sleep.
    """

    def __init__(
        self,
        parser: Parser,
        authorizer: Authorizer,
        backups: Backups,
        slow_writes: SlowWrites,
        memory: ClientMemory,
        connections: dict[int, Connection],
        listeners: EventListeners,
    ) -> None:
        self.parser = parser
        self.authorizer = authorizer
        self.backups = backups
        self.blocked = listeners.blocked
        self.slow_writes = slow_writes
        self.memory = memory
        self.broker = listeners.broker
        self.connections = connections
        self.trackers = listeners.trackers
        self.long_requests: dict[int, RequestJob] = {}
        self.killed: list[int] = []
        self.audit: list[str] = []
        self.sleep_us = 0


class NodeContext:
    """One call of a node command.

    Attributes:
        node: the node's parts: its replica, members, level, meter and users.
        gateway: the parts that concern all connections.
        connection: where it came from.
        arguments: its name, in capitals, and its arguments.
        size: its memory in bytes. A command adds any other memory that its request keeps.
        now: the current time, in microseconds.
        is_queued: whether it came between `MULTI` and `EXEC`. If so, it has to return a reply.
    """

    __slots__ = ("arguments", "connection", "gateway", "is_queued", "node", "now", "size")

    def __init__(
        self,
        node: NodeParts,
        gateway: GatewayParts,
        connection: Connection,
        arguments: Arguments,
        size: int,
        now: int,
    ) -> None:
        self.node = node
        self.gateway = gateway
        self.connection = connection
        self.arguments = arguments
        self.size = size
        self.now = now
        self.is_queued = False

    @property
    def state(self) -> ConnectionState:
        return self.connection.state

    @property
    def parser(self) -> Parser:
        return self.gateway.parser

    @property
    def level(self) -> int:
        """The feature level of the cluster."""
        return self.gateway.parser.level

    def view(self) -> NodeView:
        """Returns the node's state, which is collected at most once per turn."""
        view = self.node.view
        if view is None:
            view = self.node.view = self.node.overview.view(len(self.gateway.connections))
        return view

    def sources(self) -> Sources:
        """Returns what `INFO` and the metrics are read from."""
        node = self.node
        return Sources(
            view=self.view(),
            figures=node.overview.figures,
            info=node.overview.info,
            limits=node.limits.at_level(self.level),
            statistics=node.statistics,
            meter=node.meter,
            client_memory=self.gateway.memory,
            trackers=self.gateway.trackers,
            blocked=self.gateway.blocked.counts(),
            taker=node.replica.taker,
            sessions=node.replica.state.sessions,
            now=self.now,
            started_at=node.level.started_at,
            date_ms=node.level.date_ms(self.now),
            master_address=node.overview.master_address,
        )

    def audit(self, shown: int = MAX_AUDITED_WORDS, rest: Sequence[str] = ()) -> None:
        """Writes the call to the node's log: `shown` arguments, then `rest` for the secrets."""
        texts = [printable(argument) for argument in self.arguments[:shown]]
        self.gateway.audit.append(audit_line(self.connection, [*texts, *rest]))

    def close(self) -> None:
        """Closes the connection after the reply."""
        self.connection.unread.clear()
        self.connection.closing = True

    # ------------------------------------------------------------------ running commands

    def run(self, command: NodeCommand) -> CommandResult:
        """Executes the call. The caller has checked the number of arguments.

        Raises:
            RefusedError: the call is wrong or refused.
        """
        arguments = self.arguments
        is_bare = command.is_raw or len(arguments) == 1
        result = command.run(self) if is_bare else command.run(self, *arguments[1:])
        if Trait.AUDITED in command.traits_of(arguments):
            self.audit()
        return result

    def encode(self, reply: "Reply | Immediate") -> bytes:
        """Encodes a reply in the protocol that the connection has after the call."""
        if isinstance(reply, Immediate):
            return reply.reply
        return encode_reply(reply, self.connection.state.protocol)

    def inner(self, arguments: Arguments, size: int) -> "NodeContext":
        """Returns the context of a call inside this one."""
        return NodeContext(self.node, self.gateway, self.connection, arguments, size, self.now)

    def parse_inner(self, command: Definition, arguments: Arguments, size: int) -> Read | Write:
        """Returns the request for a command on the data, or one with `Trait.WRITE`."""
        if isinstance(command, Command):
            return self.gateway.parser.parse(command, arguments, self.connection.state, size)
        assert isinstance(command, NodeCommand)
        command.syntax.check_length(arguments)
        write = self.inner(arguments, size).run(command)
        assert isinstance(write, Write)
        return write
