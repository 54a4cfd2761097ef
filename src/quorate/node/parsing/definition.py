"""What defines a command about a connection or a node. `node.commands` has the definitions."""

from collections.abc import Callable
from typing import Any, NamedTuple, TypeAlias

from quorate.kv.acl.users import User
from quorate.kv.table.definition import Command, Definition
from quorate.kv.table.subcommands import Subcommands
from quorate.kv.table.syntax import Syntax
from quorate.node.calls.requests import Immediate, Request
from quorate.node.connections.connection import ReplySlot
from quorate.node.connections.wait import Wait
from quorate.node.connections.waiter import Waiter
from quorate.node.parsing.parser import Arguments, Parser
from quorate.node.traits import Trait
from quorate.protocol.replies import Reply

Credentials = tuple[bytes, bytes]
"""Name and password."""


class Barrier:
    """A request whose reply the later requests of its connection wait for.

    Attributes:
        request: is begun like any other request.
        finish: gets the slot and the time before the reply is sent, and may replace the reply.
    """

    def __init__(
        self, request: Request, finish: Callable[[ReplySlot, int], None] | None = None
    ) -> None:
        self.request = request
        self.finish = finish


CommandResult: TypeAlias = "Reply | Immediate | Request | Barrier | Wait | Waiter"
"""What a command's function returns: a reply, as a value or encoded; a request, which needs other
nodes; a wait, after which the function is called again; or a call that waits for an element."""
NodeRun: TypeAlias = "Callable[..., CommandResult]"
"""Takes a `NodeContext` and the arguments."""


class Admission(NamedTuple):
    """What the `Authorizer` has to learn from the arguments of a call.

    Attributes:
        check: raises `DeniedError` unless a user may make the call. It replaces the check of the
            command's own name.
        parts: returns the calls inside it that its function checks and refuses one by one.
        credentials: returns the name and password with which the call logs in, if any.
        is_write: whether the call is a write at a feature level, although no flag says so.
        rule_error: if not empty, the error for any ACL rule that names the command.
    """

    check: Callable[[User, Arguments, Parser], None] | None = None
    parts: Callable[[Arguments, Parser], list[tuple[Definition, Arguments]]] | None = None
    credentials: Callable[[Arguments], Credentials | None] | None = None
    is_write: Callable[[Arguments, int], bool] | None = None
    rule_error: str = ""


BY_RULES = Admission()


class NodeCommand(Definition):
    """A command that the receiving node executes itself.

    Attributes:
        run: executes it.
        is_raw: whether `run` gets only the context, which avoids copying very many arguments.
        admission: how its calls are checked.
    """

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
        admission: Admission,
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
        self.is_raw = is_raw
        self.admission = admission


class NodeFamily:
    """The node commands of one module.

    Args:
        group: the name of their group in Redis.
        title: the heading of their section in the manual.
        traits: the traits that all of them have.

    Attributes:
        commands: the definitions, by name in capitals.
    """

    def __init__(self, group: str, title: str, *traits: Trait) -> None:
        self.group = group
        self.title = title
        self.commands: dict[bytes, NodeCommand] = {}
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
        admission: Admission = BY_RULES,
    ) -> Callable[[NodeRun], NodeRun]:
        """Returns a decorator that makes a function the definition of a command.

        `Definition` and `NodeCommand` explain the arguments.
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
                admission=admission,
            )
            self.commands[command.name.upper().encode()] = command
            return run

        return define


def admission_of(command: Definition) -> Admission:
    return command.admission if isinstance(command, NodeCommand) else BY_RULES


def needs_cluster(command: Definition) -> bool:
    """Whether a command reads or writes the data."""
    return isinstance(command, Command) or Trait.ON_DATA in command.traits
