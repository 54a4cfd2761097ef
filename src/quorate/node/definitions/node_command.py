"""Defines *node commands*, which the receiving node executes itself, and their call context.

Each command module has a `NodeFamily`, which is listed in `node.parts`. A command is defined like
this:

    @CONNECTION.command("QUIT", "fast noscript no_auth", "Ends the connection.", Trait.NOT_QUEUED)
    def quit_(context):
        context.close()
        return OK

The decorator takes the syntax, flags and summary, followed by any traits (`node.calls.traits`). The
function receives a `NodeContext` and the arguments as bytes. If the syntax has optional arguments,
the function must accept any number. It accesses its feature through `context.part`. It returns a
reply, a request or a wait (`CommandResult`), or raises a `RefusedError`.

A command that takes a password also needs a rule in `calls.shown_arguments`, which hides passwords
from `SLOWLOG` and `MONITOR`. Those rules match on the command's name, because they must also work
inside a batch that cannot be parsed.
"""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from mypy_extensions import mypyc_attr

from quorate.kv.acl.users import User
from quorate.kv.definitions.definition import Command, Definition
from quorate.kv.definitions.subcommands import Subcommands
from quorate.kv.definitions.syntax import Syntax
from quorate.kv.errors import printable
from quorate.node.calls.requests import Immediate, Read, Request, Write
from quorate.node.calls.traits import Trait
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.input import Wait
from quorate.node.connections.state import ConnectionState
from quorate.node.connections.waiter import Waiter
from quorate.node.definitions.parser import Arguments, Parser
from quorate.node.monitoring.log_lines import MAX_AUDITED_WORDS, audit_line
from quorate.node.turn import NodeParts
from quorate.protocol.replies import Reply
from quorate.wire.resp_reply import encode_reply

Credentials = tuple[bytes, bytes]
"""Name and password."""


class Barrier:
    """A request that must be answered before its connection handles any later request."""

    def __init__(
        self, request: Request, finish: Callable[[ReplySlot, int], None] | None = None
    ) -> None:
        self.request = request
        self.finish = finish
        """Gets the slot and the time before the reply is sent, and may replace the reply."""


type CommandResult = Reply | Immediate | Request | Barrier | Wait | Waiter
"""What a command's function returns: a reply, as a value or encoded; a request, which needs other
nodes; a wait, after which the function is called again; or a call that waits for an element."""
type NodeRun = Callable[..., CommandResult]
"""Takes a `NodeContext` and the arguments."""


class AccessRule(NamedTuple):
    """Tells the `Authorizer` how to check a command whose permissions depend on its arguments."""

    check: Callable[[User, Arguments, Parser], None] | None = None
    """Raises `DeniedError` unless a user may make the call. It replaces the check of the command's
    own name."""
    parts: Callable[[Arguments, Parser], list[tuple[Definition, Arguments]]] | None = None
    """Returns the inner calls that the command's function checks and rejects individually."""
    credentials: Callable[[Arguments], Credentials | None] | None = None
    """Returns the name and password with which the call logs in, if any."""
    is_write: Callable[[Arguments, int], bool] | None = None
    """Whether the call is a write at a feature level, although no flag says so."""
    rule_error: str = ""
    """If not empty, the error for any ACL rule that names the command."""


BY_RULES = AccessRule()


class NodeCommand(Definition):
    """A command that the receiving node executes itself."""

    def __init__(  # noqa: PLR0913 - one for each trait
        self,
        syntax: str,
        flags: str,
        summary: str,
        run: NodeRun,
        *,
        group: str,
        level: int,
        keys: str,
        subcommands: Subcommands[Any] | None,
        traits: tuple[Trait, ...],
        is_raw: bool,
        access_rule: AccessRule,
    ) -> None:
        super().__init__(
            Syntax(syntax),
            flags,
            summary,
            group=group,
            level=level,
            keys=keys,
            subcommands=subcommands,
        )
        self.run = run
        self.traits = traits
        self.needs_current_state = Trait.ABOUT_USERS in traits or Trait.READS_SETTINGS in traits
        self._may_be_audited = Trait.AUDITED in traits or subcommands is not None
        self.is_raw = is_raw
        """Whether `run` gets only the context, which avoids copying very many arguments."""
        self.access_rule = access_rule

    def is_audited(self, arguments: Arguments) -> bool:
        return self._may_be_audited and Trait.AUDITED in self.traits_of(arguments)


class NodeFamily:
    """A set of node commands that share a Redis command group and a set of traits."""

    def __init__(self, group: str, *traits: Trait) -> None:
        self.group = group
        self.commands: dict[bytes, NodeCommand] = {}
        """The definitions, by name in capitals."""
        self._traits = traits

    def command(
        self,
        syntax: str,
        flags: str,
        summary: str,
        *traits: Trait,
        level: int = 1,
        keys: str = "r",
        subcommands: Subcommands[Any] | None = None,
        is_raw: bool = False,
        access_rule: AccessRule = BY_RULES,
    ) -> Callable[[NodeRun], NodeRun]:
        """Returns a decorator that registers a function as a command.

        `Definition` and `NodeCommand` explain the arguments. The usual flags are `fast`, `admin`,
        and `loading stale` for a command that needs no data. A command needs a `level` only if it
        introduces a new kind of log entry.
        """

        def define(run: NodeRun) -> NodeRun:
            command = NodeCommand(
                syntax,
                flags,
                summary,
                run,
                group=self.group,
                level=level,
                keys=keys,
                subcommands=subcommands,
                traits=self._traits + traits,
                is_raw=is_raw,
                access_rule=access_rule,
            )
            self.commands[command.name.upper().encode()] = command
            return run

        return define


def access_rule_of(command: Definition) -> AccessRule:
    return command.access_rule if isinstance(command, NodeCommand) else BY_RULES


def needs_cluster(command: Definition) -> bool:
    """Whether a command reads or writes the data."""
    return isinstance(command, Command) or Trait.ON_DATA in command.traits


@mypyc_attr(free_list_len=1)
class NodeContext:
    """The context of one call of a node command: its node, connection and arguments."""

    __slots__ = ("arguments", "connection", "is_queued", "node", "now", "parser", "pushed", "size")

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
        """The command name in uppercase, followed by the arguments."""
        self.size = size
        """The call's memory in bytes. A command adds any other memory that its request keeps."""
        self.now = now
        self.is_queued = False
        """Whether the call was queued in a transaction. If so, it must return a plain reply."""
        self.pushed: bytes | None = None
        """The key of the last list push inside this call."""

    @property
    def state(self) -> ConnectionState:
        return self.connection.state

    @property
    def level(self) -> int:
        """The feature level of the cluster."""
        return self.parser.level

    def part[PartT](self, kind: type[PartT]) -> PartT:
        """Returns the node's part of this type, or a shared object such as its `Overview`."""
        return self.node.get(kind)

    def audit(self, shown: int = MAX_AUDITED_WORDS, rest: Sequence[str] = ()) -> None:
        """Logs the call: its first `shown` arguments, then `rest` in place of any secrets."""
        texts = [printable(argument) for argument in self.arguments[:shown]]
        self.node.turn.ready.log(audit_line(self.connection, [*texts, *rest]))

    def close(self) -> None:
        """Closes the connection after the reply."""
        self.connection.close_when_answered()

    # ------------------------------------------------------------------ running commands

    def run(self, command: NodeCommand) -> CommandResult:
        """Executes the call. The caller has checked the number of arguments.

        Raises:
            RefusedError: the call is invalid or rejected.
        """
        arguments = self.arguments
        is_bare = command.is_raw or len(arguments) == 1
        result = command.run(self) if is_bare else command.run(self, *arguments[1:])
        if command.is_audited(arguments):
            self.audit()
        return result

    def encode(self, reply: Reply | Immediate) -> bytes:
        """Encodes a reply in the protocol that the connection has after the call."""
        if isinstance(reply, Immediate):
            return reply.reply
        return encode_reply(reply, self.connection.state.protocol)

    def inner(self, arguments: Arguments, size: int) -> NodeContext:
        """Returns the context of a call inside this one."""
        return NodeContext(self.node, self.parser, self.connection, arguments, size, self.now)

    def parse_inner(self, command: Definition, arguments: Arguments, size: int) -> Read | Write:
        """Returns the request for a command on the data, or one with `Trait.WRITE`."""
        if isinstance(command, Command):
            request = self.parser.parse(command, arguments, self.connection.state, size)
            if command.is_push:
                self.note_inner(arguments)
            return request
        assert isinstance(command, NodeCommand)
        command.syntax.check_length(arguments)
        inner = self.inner(arguments, size)
        write = inner.run(command)
        assert isinstance(write, Write)
        self.pushed = inner.pushed or self.pushed
        return write

    def note_inner(self, call: Arguments) -> None:
        """Sets `pushed` if a valid call inside this one pushes to a list."""
        if call[0] in (b"LPUSH", b"RPUSH"):
            self.pushed = call[1]
