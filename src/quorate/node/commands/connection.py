"""The commands about a connection or about this node; they need neither the log nor a leader."""

import re
from functools import partial

import msgspec

from quorate.kv.data.keyspace import databases_at
from quorate.kv.errors import CommandError
from quorate.kv.table.definition import Command
from quorate.kv.table.syntax import parse_integer
from quorate.node.auth.known_users import KnownUsers
from quorate.node.auth.logins import Logins
from quorate.node.cluster.levels import ClusterLevel
from quorate.node.cluster.members import Members
from quorate.node.commands.acl import acl
from quorate.node.commands.client import ClientCommand, Clients
from quorate.node.commands.command import describe_commands
from quorate.node.commands.config import check_requirepass
from quorate.node.commands.server import ServerCommands
from quorate.node.connections.connection import Connection
from quorate.node.connections.requests import Immediate
from quorate.node.connections.state import ConnectionState
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.overview import NodeView, Overview
from quorate.node.parsing.parser import Arguments, Parser
from quorate.protocol.replies import OK, Reply, SimpleString
from quorate.protocol.status import Statistics
from quorate.wire.resp_reply import (
    encode_reply,
)

# What Redis takes for an integer: no blanks, no plus, no leading zeros.
_integer = re.compile(rb"0|-?[1-9][0-9]{0,18}").fullmatch


class LocalCommands:
    """Executes these commands.

    Args:
        overview: describes the node.
        members: changes the members of the cluster.
        level: raises the level of the cluster.
        server: executes the commands about the server.
        users: that the node knows.

    Attributes:
        logins: logs clients in.
        meter: of the node.
    """

    def __init__(
        self,
        overview: Overview,
        members: Members,
        level: ClusterLevel,
        server: ServerCommands,
        users: KnownUsers,
    ) -> None:
        self.logins = Logins(users, server.statistics.denials)
        self.meter: Meter = server.meter
        self._level = level
        self._overview = overview
        self._members = members
        self._server = server
        self._view: NodeView | None = None

    @property
    def statistics(self) -> Statistics:
        """What the node counts."""
        return self._server.statistics

    def begin_turn(self) -> None:
        """Lets the next command that describes the node look at it again."""
        self._view = None

    def execute(
        self,
        command: Command,
        arguments: Arguments,
        connection: Connection,
        now: int,
        *,
        parser: Parser,
        clients: Clients,
    ) -> Immediate:
        """Executes a command.

        Args:
            command: the command.
            arguments: its name and arguments.
            connection: where it came from.
            now: the present time.
            parser: of the gateway; knows the level.
            clients: all connections of the node.

        Raises:
            CommandError: with the words that Redis uses.
        """
        level = parser.level
        if command.name == "command":
            return Immediate(describe_commands(arguments, level, connection.state.protocol))
        killed: tuple[int, ...] = ()
        if command.name == "client":
            call = ClientCommand(connection, clients, self.logins.known.users, now)
            reply = call.execute(arguments)
            killed = tuple(call.killed)
        elif command.name == "hello":
            reply = self.logins.hello(arguments, connection, now, level, self._overview)
        elif command.name == "auth":
            reply = self.logins.auth(arguments, connection, now, level)
        elif command.name == "acl":
            date_ms = self._level.date_ms(now)
            reply = acl(arguments, connection.state, self.logins, parser, now=now, date_ms=date_ms)
        elif command.name == "monitor":
            self.meter.monitors.add(connection)
            reply = OK
        elif command.group == "server" and command.name != "swapdb":
            if command.name == "config":
                check_requirepass(arguments, is_open=self.logins.known.users.is_open)
            look = partial(self._look, len(clients))
            reply = self._server.execute(command.name, arguments, look, now, level=level)
        elif command.group == "quorate":
            reply = self._about_the_cluster(command.name, arguments, connection, len(clients), now)
        else:
            if command.name == "reset":
                self.meter.monitors.remove(connection)
            reply = _about_the_connection(command, arguments, connection, level)
        # HELLO and RESET change the protocol of their own reply.
        encoded = encode_reply(reply, connection.state.protocol)
        closes = command.name == "quit" or connection.id in killed
        return Immediate(encoded, closes, tuple(each for each in killed if each != connection.id))

    def client_address(self, member: int) -> str | None:
        """Returns where another member answers commands; None if that is not known."""
        return self._overview.client_address(member)

    def _about_the_cluster(
        self, name: str, arguments: Arguments, connection: Connection, connections: int, now: int
    ) -> Reply:
        match name:
            case "quorate.leader":
                return self._overview.leader_address
            case "quorate.servers":
                return self._overview.servers
            case "quorate.cluster":
                user = connection.state.user_name
                return (self._overview.info.cluster_id, user, *self._overview.servers)
            case "quorate.identity":
                return self._overview.identity
            case "quorate.status":
                return msgspec.json.encode(self._look(connections).status)
            case "quorate.metrics":
                return self._server.metrics(self._look(connections))
            case "quorate.snapshot":
                return self._server.snapshot(self._look(connections).status)
            case _:
                return self._order(name, arguments, now)

    def _order(self, name: str, arguments: Arguments, now: int) -> Reply:
        leader_address = self._overview.leader_address
        match name:
            case "quorate.date":
                order = self._overview.stamps.checked(arguments)
                if len(order) != 3 or order[1].upper() not in {b"CORRECT", b"ADVANCE"}:
                    raise CommandError("syntax error")
                is_corrected = self._level.dates.correct(
                    parse_integer(order[2]),
                    now,
                    shifts_deadlines=order[1].upper() == b"CORRECT",
                    leader_address=leader_address,
                )
                return OK if is_corrected else SimpleString("The date agrees with the clocks")
            case "quorate.acknowledge":
                return int(self._overview.acknowledge(arguments[1].decode(errors="replace")))
            case "quorate.compare":
                return self._overview.comparer.begin_round(now, leader_address=leader_address)
            case "quorate.level":
                if len(self._overview.stamps.checked(arguments)) != 2:
                    raise CommandError("wrong number of arguments for 'quorate.level' command")
                is_raised = self._level.raise_to_latest(now, leader_address=leader_address)
                return OK if is_raised else SimpleString("The cluster has the latest level")
            case "quorate.member":
                self._change_members(arguments, now)
                return OK
            case _:
                raise AssertionError(f"{name} has no implementation")

    def _change_members(self, arguments: Arguments, now: int) -> None:
        if arguments[1].upper() == b"HEAL":  # for this node; all others are for the leader
            self._overview.serving.order_healing(arguments[2:])
        else:
            order = self._overview.stamps.checked(arguments)
            self._members.execute(order, now, leader_address=self._overview.leader_address)

    def _look(self, connections: int) -> NodeView:
        """Describes the node, once per turn, since that takes as long as five other commands."""
        if self._view is None:
            self._view = self._overview.view(connections)
        return self._view


def _about_the_connection(
    command: Command, arguments: Arguments, connection: Connection, level: int
) -> Reply:
    match command.name:
        case "ping":
            return _ping(arguments)
        case "echo":
            return arguments[1]
        case "quit":
            return OK
        case "reset":
            connection.state = ConnectionState()
            return SimpleString("RESET")
        case "select":
            return _select(arguments, connection.state, level)
        case "swapdb":
            return _swapdb(arguments, connection.state)
        case "multi" | "exec" | "discard" | "watch" | "unwatch":
            return connection.state.transactions.answer(command.name, level)
        case _:
            raise AssertionError(f"{command.name} has no implementation")


def _ping(arguments: Arguments) -> Reply:
    match arguments:
        case [_]:
            return SimpleString("PONG")
        case [_, message]:
            return message
        case _:
            raise CommandError("wrong number of arguments for 'ping' command")


def _select(arguments: Arguments, state: ConnectionState, level: int) -> Reply:
    """What follows a refused `SELECT` was not meant for the database that was chosen before."""
    if not _integer(arguments[1]):
        raise CommandError("value is not an integer or out of range")
    number = int(arguments[1])
    state.database = number if 0 <= number < databases_at(level) else None
    if state.database is None:
        raise CommandError("DB index is out of range")
    return OK


def _swapdb(arguments: Arguments, state: ConnectionState) -> Reply:
    """What follows a refused `SWAPDB` was meant for the contents of another database."""
    for index, which in ((arguments[1], "first"), (arguments[2], "second")):
        if not _integer(index):
            raise CommandError(f"invalid {which} DB index")
    if arguments[1:] != [b"0", b"0"]:
        state.database = None
        raise CommandError("DB index is out of range")
    return OK
