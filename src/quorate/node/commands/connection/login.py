"""`AUTH` and `HELLO`: logging in, and choosing the version of the protocol."""

from quorate.kv.acl.users import DEFAULT_NAME
from quorate.kv.errors import RefusedError, printable
from quorate.kv.table.syntax import parse_integer
from quorate.node.auth.logins import MAX_LOGIN_BYTES, Logins
from quorate.node.commands.context import NodeContext
from quorate.node.connections.description import connection_name
from quorate.node.monitoring.overview import Overview
from quorate.node.parsing.definition import Admission, Credentials, NodeFamily
from quorate.node.parsing.parser import Arguments
from quorate.node.traits import Trait
from quorate.protocol.replies import OK, Reply
from quorate.wire.resp_reply import RespVersion

LOGIN = NodeFamily("connection", "Logging in", Trait.ABOUT_USERS)


def _credentials_of_auth(arguments: Arguments) -> Credentials:
    if len(arguments) > 3:
        raise RefusedError("syntax error")
    return _limited(arguments[1] if len(arguments) == 3 else DEFAULT_NAME, arguments[-1])


@LOGIN.command(
    "AUTH [username] password",
    "noscript fast no_auth",
    "Logs in.",
    admission=Admission(credentials=_credentials_of_auth),
)
def auth(context: NodeContext, *arguments: bytes) -> Reply:
    if len(arguments) == 1 and context.part(Logins).known.users.default.passwords is None:
        raise RefusedError(
            "AUTH <password> called without any password configured for the default user. "
            "Are you sure your configuration is correct?"
        )
    _log_in(context, _credentials_of_auth(context.arguments))
    return OK


def _credentials_of_hello(arguments: Arguments) -> Credentials | None:
    return _parse_hello(arguments)[2]


@LOGIN.command(
    "HELLO [protover ...]",
    "noscript fast no_auth",
    "Chooses the version of the protocol.",
    Trait.NOT_IN_TRANSACTION,
    is_raw=True,
    admission=Admission(credentials=_credentials_of_hello),
)
def hello(context: NodeContext) -> Reply:
    state, overview = context.state, context.part(Overview)
    protocol, name, credentials = _parse_hello(context.arguments)
    if credentials is not None:
        _log_in(context, credentials)
    if context.part(Logins).is_unauthenticated(state):
        raise RefusedError(
            "HELLO must be called with the client already authenticated, otherwise the HELLO "
            "<proto> AUTH <user> <pass> option can be used to authenticate the client and "
            "select the RESP protocol version at the same time",
            code="NOAUTH",
        )
    state.protocol = protocol or state.protocol
    if name is not None:
        state.name = name
    return {
        "server": "quorate",
        "version": overview.info.version,
        "proto": state.protocol,
        "id": context.connection.id,
        "mode": "standalone",
        "role": "replica" if overview.serving.reason_not_to_serve else "master",
        "modules": [],
    }


def _log_in(context: NodeContext, credentials: Credentials) -> None:
    context.part(Logins).log_in(
        context.connection,
        credentials,
        context.now,
        command=context.arguments[0],
        level=context.level,
    )


def _limited(name: bytes, password: bytes) -> Credentials:
    if len(name) + len(password) > MAX_LOGIN_BYTES:
        raise RefusedError(
            f"name and password exceed maximum allowed size ({MAX_LOGIN_BYTES} bytes)"
        )
    return name, password


def _parse_hello(
    arguments: Arguments,
) -> tuple[RespVersion | None, bytes | None, Credentials | None]:
    """Returns the protocol, the connection's name and the credentials, each if it is given."""
    protocol = _protocol_version(arguments[1]) if len(arguments) > 1 else None
    name: bytes | None = None
    credentials: Credentials | None = None
    position = 2
    while position < len(arguments):
        option = arguments[position]
        given = len(arguments) - position - 1
        match option.upper():
            case b"SETNAME" if given >= 1:
                name = connection_name(arguments[position + 1])
                position += 2
            case b"AUTH" if given >= 2:
                credentials = arguments[position + 1], arguments[position + 2]
                position += 3
            case _:
                raise RefusedError(f"Syntax error in HELLO option '{printable(option)}'")
    return protocol, name, None if credentials is None else _limited(*credentials)


def _protocol_version(version: bytes) -> RespVersion:
    try:
        number = parse_integer(version)
    except RefusedError:
        raise RefusedError("Protocol version is not an integer or out of range") from None
    if number not in {2, 3}:
        raise RefusedError("unsupported protocol version", code="NOPROTO")
    return 2 if number == 2 else 3
