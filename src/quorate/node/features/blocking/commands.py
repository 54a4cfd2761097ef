"""`QUORATE.AWAIT` and `QUORATE.ATTEMPT`: blocking commands for clients that use a session.

A session's write must be identical on every node that it is sent to, and has a single reply, so it
can never block. The client therefore splits a blocking command in two. It first waits for a
*ticket* with a read, which it can retry on any node. It then uses the ticket to attempt the command
as a write that does not wait. The protocol calls the ticket `turn`.
"""

from typing import Final

from quorate.kv.acl.users import User
from quorate.kv.definitions.definition import Command
from quorate.kv.errors import RefusedError, printable
from quorate.kv.formats.entries import Attempt, encode_request
from quorate.node.calls.requests import Write
from quorate.node.calls.traits import Trait
from quorate.node.connections.waiter import Waiter, deadline_after
from quorate.node.definitions.node_command import AccessRule, NodeContext, NodeFamily
from quorate.node.definitions.parser import Arguments, Parser, parse_number
from quorate.node.features.blocking.clients import BlockedClients
from quorate.protocol.levels import Since

BLOCKING = NodeFamily(
    "quorate",
    Trait.ON_DATA,
    Trait.NOT_IN_TRANSACTION,
    Trait.NO_RULE,
    Trait.SHOWN_IF_VALID,
)

_AWAITED_CALL: Final = 3
_ATTEMPTED_CALL: Final = 2
"""The argument positions of the inner call in `QUORATE.AWAIT` and `QUORATE.ATTEMPT`."""


def _access_rule(position: int) -> AccessRule:
    def check(user: User, arguments: Arguments, parser: Parser) -> None:
        call = arguments[position:]
        user.check(_find_blocking(call, parser), call, parser.feeds)

    return AccessRule(check=check)


def _find_blocking(call: Arguments, parser: Parser) -> Command:
    command = parser.find_checked(call)
    if not isinstance(command, Command) or command.waits_for is None:
        raise RefusedError(f"'{printable(call[0])}' is not a blocking command")
    return command


@BLOCKING.command(
    "QUORATE.AWAIT waited-ms timeout-ms command [argument ...]",
    "readonly blocking",
    "Waits until a blocking command can be attempted. Returns a ticket, or nil.",
    level=Since.BLOCKING,
    is_raw=True,
    access_rule=_access_rule(_AWAITED_CALL),
)
def await_ticket(context: NodeContext) -> Waiter | int:
    arguments, now = context.arguments, context.now
    waited_ms = parse_number(arguments[1], "waited-ms", least=0)
    timeout_ms = parse_number(arguments[2], "timeout-ms", least=0)
    call = arguments[_AWAITED_CALL:]
    command = _find_blocking(call, context.parser)
    context.parse_inner(command, call, context.size)
    demand = context.parser.demand(command, call)
    if demand is None:
        return context.part(BlockedClients).claims.new_ticket()
    return Waiter(
        context.connection,
        command,
        call,
        demand,
        size=context.size,
        since=now - 1000 * waited_ms,
        deadline=deadline_after(timeout_ms, now),
        wants_ticket=True,
    )


@BLOCKING.command(
    "QUORATE.ATTEMPT turn command [argument ...]",
    "write",
    "Executes a blocking command without waiting, using the ticket (`turn`) from `QUORATE.AWAIT`.",
    Trait.WRITE,
    level=Since.BLOCKING,
    is_raw=True,
    access_rule=_access_rule(_ATTEMPTED_CALL),
)
def attempt(context: NodeContext) -> Write:
    ticket = parse_number(context.arguments[1], "turn", least=1)
    call = context.arguments[_ATTEMPTED_CALL:]
    command = _find_blocking(call, context.parser)
    write = context.parse_inner(command, call, context.size)
    if not isinstance(write, Write):
        raise RefusedError(f"QUORATE.ATTEMPT takes a write command; '{command.name}' is none")
    context.parser.demand(command, call)
    database = context.parser.database(context.state)
    encoded = encode_request(Attempt(ticket, database, context.state.user, call))
    attempted = Write(encoded, write.returned, write.cost_keys)
    attempted.inner_name = command.name
    return attempted
