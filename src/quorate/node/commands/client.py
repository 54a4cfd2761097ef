"""`CLIENT`: the settings of a connection, and listing or closing other connections."""

from collections.abc import Callable, Iterable
from functools import partial

from quorate.kv.definitions.subcommands import SURPLUS, Subcommands
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError, printable
from quorate.node.calls.traits import Trait
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection
from quorate.node.connections.description import connection_name, describe_client, printable_name
from quorate.node.connections.state import ALL_REQUESTS
from quorate.node.definitions.node_command import NodeContext, NodeFamily
from quorate.node.features.blocking.clients import BlockedClients
from quorate.node.features.logins.logins import Logins
from quorate.node.features.tracking.commands import TRACKING_SUBCOMMANDS
from quorate.protocol.integers import is_integer
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK, Reply

CLIENTS = NodeFamily("connection")
_CLIENT = Subcommands[Reply]("CLIENT", "connection")
_ADMIN = "admin connection"

_TYPES = (b"normal", b"master", b"replica", b"slave", b"pubsub")


@CLIENTS.command(
    "CLIENT subcommand [argument ...]",
    "admin noscript",
    "Settings of the connection.",
    subcommands=_CLIENT,
)
def client(context: NodeContext, *arguments: bytes) -> Reply:
    if context.state.tracker is not None and not context.is_queued:
        context.state.tracker.keep_caching()
    return _CLIENT.execute(context, arguments)


@_CLIENT.define("GETNAME", "Return the name of the current connection.")
def getname(context: NodeContext) -> Reply:
    return context.state.name or None


@_CLIENT.define("ID", "Return the ID of the current connection.")
def id_(context: NodeContext) -> Reply:
    return context.connection.id


@_CLIENT.define("INFO", "Return information about the current client connection.")
def info(context: NodeContext) -> Reply:
    return describe_client(context.connection, context.now) + "\n"


@_CLIENT.define("KILL <ip:port>", "Kill the connection made from <ip:port>.", flags=_ADMIN)
def kill_one(context: NodeContext, address: bytes) -> Reply:
    if not _kill(context, partial(_has_address, 0, address)):
        raise RefusedError("No such client")
    return OK


@_CLIENT.define(
    "KILL <option> <value> [<option> <value> [...]]",
    "Kill connections. Options are ADDR, LADDR, ID, TYPE, USER, MAXAGE and SKIPME (yes|no).",
    flags=_ADMIN,
    was_unknown=True,
)
def kill(context: NodeContext, *options: bytes) -> Reply:
    tests: list[Callable[[Connection], bool]] = []
    skips_itself = True
    if len(options) % 2:
        raise RefusedError("syntax error")
    for name, value in zip(options[::2], options[1::2], strict=True):
        match name.upper():
            case b"ID":
                tests.append(partial(_has_id, _id(value)))
            case b"ADDR" | b"LADDR" as side:
                tests.append(partial(_has_address, int(side == b"LADDR"), value))
            case b"TYPE":
                tests.append(partial(_has_type, _type(value)))
            case b"USER":
                tests.append(partial(_has_user, _user(context, value)))
            case b"MAXAGE":
                tests.append(partial(_was_open_at, context.now - _max_age_us(value)))
            case b"SKIPME" if value.upper() in {b"YES", b"NO"}:
                skips_itself = value.upper() == b"YES"
            case _:
                raise RefusedError("syntax error")
    if skips_itself:
        tests.append(lambda other: other is not context.connection)
    return _kill(context, lambda other: all(test(other) for test in tests))


@_CLIENT.define(
    "LIST [TYPE <type> | ID <id> [<id> ...]]",
    "Return information about client connections.",
    flags=_ADMIN,
)
def list_(context: NodeContext, *options: bytes) -> Reply:
    connections = _living(context)
    listed: Iterable[Connection]
    match options:
        case []:
            listed = connections.values()
        case [option, type_] if option.upper() == b"TYPE":
            listed = filter(partial(_has_type, _type(type_)), connections.values())
        case [option, *ids] if ids and option.upper() == b"ID":
            numbers = dict.fromkeys(map(_id, ids))
            listed = [connections[number] for number in numbers if number in connections]
        case _:
            raise RefusedError("syntax error")
    return "".join(describe_client(each, context.now) + "\n" for each in listed)


@_CLIENT.define(
    "REPLY (ON|OFF|SKIP)",
    "Control the replies sent to the current connection.",
    Trait.NOT_IN_TRANSACTION,
)
def reply(context: NodeContext, mode: bytes) -> Reply:
    state = context.state
    match mode.upper():
        case b"ON":
            state.muted_requests = 0
        case b"OFF":
            state.muted_requests = ALL_REQUESTS
        case b"SKIP" if state.muted_requests != ALL_REQUESTS:
            state.muted_requests = 2  # this one and the next
        case b"SKIP":
            pass
        case _:
            raise RefusedError("syntax error")
    return OK


@_CLIENT.define("SETINFO <option> <value>", "Set lib-name or lib-ver of the current connection.")
def setinfo(context: NodeContext, option: bytes, value: bytes) -> Reply:
    match option.upper():
        case b"LIB-NAME":
            context.state.library = printable_name(value, printable(option))
        case b"LIB-VER":
            context.state.library_version = printable_name(value, printable(option))
        case _:
            raise RefusedError(f"Unrecognized option '{printable(option)}'")
    return OK


@_CLIENT.define("SETNAME <name>", "Assign the name <name> to the current connection.")
def setname(context: NodeContext, name: bytes) -> Reply:
    context.state.name = connection_name(name)
    return OK


for _syntax, _summary, _run in TRACKING_SUBCOMMANDS:
    _CLIENT.define(_syntax, _summary, level=Since.TRACKING)(_run)


@_CLIENT.define(
    "NO-TOUCH (ON|OFF)", "If ON, reads on this connection do not protect keys from eviction."
)
def no_touch(context: NodeContext, mode: bytes) -> Reply:
    context.state.touches = not _parse_switch(mode)
    return OK


@_CLIENT.define("NO-EVICT (ON|OFF)", "Do nothing.", flags=_ADMIN, is_listed=False)
def no_evict(_: NodeContext, mode: bytes) -> Reply:
    _parse_switch(mode)
    return OK


def _parse_switch(mode: bytes) -> bool:
    if mode.upper() not in {b"ON", b"OFF"}:
        raise RefusedError("syntax error")
    return mode.upper() == b"ON"


@_CLIENT.define("UNPAUSE", "Do nothing: clients are never paused.", flags=_ADMIN, is_listed=False)
def unpause(_: NodeContext) -> Reply:
    return OK


@_CLIENT.define(
    "UNBLOCK <clientid> [TIMEOUT|ERROR]", "Unblock the specified blocked client.", flags=_ADMIN
)
def unblock(context: NodeContext, client_id: bytes, *options: bytes) -> Reply:
    if len(options) > 1:
        raise _CLIENT.refusal(SURPLUS, context.arguments[1])
    reason = options[0].upper() if options else b"TIMEOUT"
    if reason not in {b"TIMEOUT", b"ERROR"}:
        raise RefusedError("CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
    with_error = reason == b"ERROR"
    return int(
        context.part(BlockedClients).unblock(parse_integer(client_id), with_error=with_error)
    )


_CLIENT.define_help(wrong_length="")


def _living(context: NodeContext) -> dict[int, Connection]:
    """Returns the connections by id, without the killed ones that the node has yet to close."""
    table = context.part(ConnectionTable)
    if not table.killed:
        return table.by_id
    killed = set(table.killed)
    return {number: each for number, each in table.by_id.items() if number not in killed}


def _kill(context: NodeContext, matches: Callable[[Connection], bool]) -> int:
    """Closes the matching connections, the caller's own after its reply; returns how many."""
    killed = [each for each in _living(context).values() if matches(each)]
    for connection in killed:
        if connection is context.connection:
            context.close()
        else:
            context.part(ConnectionTable).killed.append(connection.id)
    return len(killed)


def _has_user(name: bytes, connection: Connection) -> bool:
    return connection.state.user_name == name


def _has_type(name: bytes, connection: Connection) -> bool:
    return name == (b"pubsub" if connection.state.is_subscribed else b"normal")


def _has_id(number: int, connection: Connection) -> bool:
    return connection.id == number


def _has_address(side: int, address: bytes, connection: Connection) -> bool:
    return connection.addresses[side].encode() == address


def _was_open_at(time: int, connection: Connection) -> bool:
    return connection.opened_at <= time


def _user(context: NodeContext, name: bytes) -> bytes:
    if name not in context.part(Logins).known.users.by_name:
        raise RefusedError(f"No such user '{printable(name)}'")
    return name


def _max_age_us(seconds: bytes) -> int:
    if not is_integer(seconds):
        raise RefusedError("maxage is not an integer or out of range")
    if int(seconds) <= 0:
        raise RefusedError("maxage should be greater than 0")
    return 1_000_000 * int(seconds)


def _type(argument: bytes) -> bytes:
    if argument.lower() not in _TYPES:
        raise RefusedError(f"Unknown client type '{printable(argument)}'")
    return argument.lower()


def _id(argument: bytes) -> int:
    if not argument.isdigit() or len(argument) > 19 or not int(argument):
        raise RefusedError("client-id should be greater than 0")
    return int(argument)
