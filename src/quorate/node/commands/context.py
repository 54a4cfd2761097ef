"""What a node command gets besides its arguments: its connection, the node, and the time."""

from collections.abc import Sequence

from quorate.kv.errors import printable
from quorate.kv.table.definition import Command, Definition
from quorate.node.calls.requests import Immediate, Read, Write
from quorate.node.connections.connection import Connection
from quorate.node.connections.state import ConnectionState
from quorate.node.monitoring.log_lines import MAX_AUDITED_WORDS, audit_line
from quorate.node.parsing.definition import CommandResult, NodeCommand
from quorate.node.parsing.parser import Arguments, Parser
from quorate.node.traits import Trait
from quorate.node.turn import NodeParts, PartT
from quorate.protocol.replies import Reply
from quorate.wire.resp_reply import encode_reply


class NodeContext:
    """One call of a node command."""

    __slots__ = ("arguments", "connection", "is_queued", "node", "now", "parser", "size")

    def __init__(
        self,
        node: NodeParts,
        parser: Parser,
        connection: Connection,
        arguments: Arguments,
        size: int,
        now: int,
    ) -> None:
        self.node = node
        self.parser = parser
        self.connection = connection
        self.arguments = arguments
        """Its name, in capitals, and its arguments."""
        self.size = size
        """Its memory in bytes. A command adds any other memory that its request keeps."""
        self.now = now
        self.is_queued = False
        """Whether it came between `MULTI` and `EXEC`. If so, it has to return a reply."""

    @property
    def state(self) -> ConnectionState:
        return self.connection.state

    @property
    def level(self) -> int:
        """The feature level of the cluster."""
        return self.parser.level

    def part(self, kind: type[PartT]) -> PartT:
        """Returns the node's part of a class, or a shared object such as its `Overview`."""
        return self.node.get(kind)

    def audit(self, shown: int = MAX_AUDITED_WORDS, rest: Sequence[str] = ()) -> None:
        """Writes the call to the node's log: `shown` arguments, then `rest` for the secrets."""
        texts = [printable(argument) for argument in self.arguments[:shown]]
        self.node.turn.ready.log(audit_line(self.connection, [*texts, *rest]))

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
        return NodeContext(self.node, self.parser, self.connection, arguments, size, self.now)

    def parse_inner(self, command: Definition, arguments: Arguments, size: int) -> Read | Write:
        """Returns the request for a command on the data, or one with `Trait.WRITE`."""
        if isinstance(command, Command):
            return self.parser.parse(command, arguments, self.connection.state, size)
        assert isinstance(command, NodeCommand)
        command.syntax.check_length(arguments)
        write = self.inner(arguments, size).run(command)
        assert isinstance(write, Write)
        return write
