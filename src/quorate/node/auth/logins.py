"""`AUTH` and `HELLO`: a client says which user it is.

A login is checked by the users that this node knows, so it works without a majority. Commands on
the data need a *confirmed* login: one that was checked after a read index (`authorizer`).
"""

from collections import Counter

from quorate.kv.acl.users import DEFAULT_NAME
from quorate.kv.errors import CommandError
from quorate.kv.table.syntax import parse_integer
from quorate.node.auth.denials import Denials
from quorate.node.auth.failed_logins import FailedLogins
from quorate.node.auth.known_users import KnownUsers
from quorate.node.connections.connection import Connection
from quorate.node.connections.description import connection_name
from quorate.node.connections.requests import printable
from quorate.node.connections.state import ConnectionState, Login
from quorate.node.monitoring.overview import Overview
from quorate.node.parsing.parser import Arguments
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK, Reply
from quorate.wire.resp_reply import RespVersion

MAX_LOGIN_BYTES = 16 * 1024
"""Of name and password, and of any request of a client that has yet to log in."""

Credentials = tuple[bytes, bytes]
"""Name and password."""


class Logins:
    """Logs clients in.

    Args:
        known: the users.
        counts: gets the number of refusals, by reason.

    Attributes:
        known: see above.
        failed: slows guessing down.
        denials: for `ACL LOG`.
    """

    def __init__(self, known: KnownUsers, counts: Counter[str]) -> None:
        self.known = known
        self.failed = FailedLogins()
        self.denials = Denials(counts)

    def auth(self, arguments: Arguments, connection: Connection, now: int, level: int) -> Reply:
        """Executes `AUTH`."""
        if len(arguments) == 2 and self.known.users.default.passwords is None:
            raise CommandError(
                "AUTH <password> called without any password configured for the default user. "
                "Are you sure your configuration is correct?"
            )
        self._log_in(arguments, connection, now, level)
        return OK

    def hello(
        self, arguments: Arguments, connection: Connection, now: int, level: int, overview: Overview
    ) -> Reply:
        """Executes `HELLO`, and describes the node."""
        state = connection.state
        protocol = _protocol_version(arguments[1]) if len(arguments) > 1 else state.protocol
        name, _ = _hello_options(arguments[2:])
        self._log_in(arguments, connection, now, level)
        if self.is_unauthenticated(state):
            raise CommandError(
                "HELLO must be called with the client already authenticated, otherwise the HELLO "
                "<proto> AUTH <user> <pass> option can be used to authenticate the client and "
                "select the RESP protocol version at the same time",
                code="NOAUTH",
            )
        state.protocol = protocol
        if name is not None:
            state.name = name
        return {
            "server": "quorate",
            "version": overview.info.version,
            "proto": protocol,
            "id": connection.id,
            "mode": "standalone",
            "role": "replica" if overview.serving.obstacle else "master",
            "modules": [],
        }

    def is_unauthenticated(self, state: ConnectionState) -> bool:
        """Whether a client has yet to log in."""
        return state.login is None and not self.known.users.is_open

    def _log_in(self, arguments: Arguments, connection: Connection, now: int, level: int) -> None:
        guess, address = credentials_of(arguments), connection.addresses[0]
        if guess is None:
            return
        is_due = connection.auth.due_login == connection.request_number
        if not is_due and now < self.failed.earliest(address, guess, now):
            text = "too many failed logins from this address: this one was not checked"
            raise CommandError(text, code="TRYAGAIN")
        name, password = guess
        user = self.known.users.authenticate(name, password)
        if user is None:
            self.failed.add(address, guess, now)
            self.denials.add(connection, now, reason="auth", subject=arguments[0], user=name)
            text = "invalid username-password pair or user is disabled"
            if connection.has_present_users or level < Since.USERS:
                raise CommandError(f"{text}.", code="WRONGPASS")
            raise CommandError(
                f"{text}, as far as this node knows without a leader", code="UNAVAILABLE"
            )
        self.failed.accept(address, guess)
        connection.state.log_in(Login(user.id, name, password))
        self.review(
            connection.state, is_confirmed=connection.has_present_users and level >= Since.USERS
        )

    def review(self, state: ConnectionState, *, is_confirmed: bool) -> None:
        """Checks a login again by the known users. A final one ends only with its user.

        Args:
            state: has the login.
            is_confirmed: whether the known users are the present ones.
        """
        login = state.login
        if login is None or state.is_revoked:
            return
        if login.is_final:
            login.is_wrong = login.user not in self.known.users.by_id
            return
        user = self.known.users.authenticate(login.name, login.password)
        login.is_wrong = user is None
        login.is_confirmed = login.is_confirmed or is_confirmed
        if user is None:
            return
        login.user = user.id
        if login.is_confirmed:
            state.user = user.id
            login.is_final = user.passwords is not None or user.name != DEFAULT_NAME


def credentials_of(arguments: Arguments) -> Credentials | None:
    """Returns those of `AUTH` or `HELLO`; None if there are none.

    Raises:
        CommandError: the call is wrong.
    """
    if arguments[0] == b"HELLO":
        if len(arguments) > 1:
            _protocol_version(arguments[1])
        found = _hello_options(arguments[2:])[1]
    elif len(arguments) > 3:
        raise CommandError("syntax error")
    else:
        found = arguments[1] if len(arguments) == 3 else DEFAULT_NAME, arguments[-1]
    if found is not None and sum(map(len, found)) > MAX_LOGIN_BYTES:
        raise CommandError(
            f"name and password exceed maximum allowed size ({MAX_LOGIN_BYTES} bytes)"
        )
    return found


def _protocol_version(version: bytes) -> RespVersion:
    try:
        number = parse_integer(version)
    except CommandError:
        raise CommandError("Protocol version is not an integer or out of range") from None
    if number not in {2, 3}:
        raise CommandError("unsupported protocol version", code="NOPROTO")
    return 2 if number == 2 else 3


def _hello_options(options: Arguments) -> tuple[bytes | None, Credentials | None]:
    """Returns the connection's name and the credentials, as far as they are given."""
    name: bytes | None = None
    credentials: Credentials | None = None
    position = 0
    while position < len(options):
        option = options[position]
        given = len(options) - position - 1
        match option.upper():
            case b"SETNAME" if given >= 1:
                name = connection_name(options[position + 1])
                position += 2
            case b"AUTH" if given >= 2:
                credentials = options[position + 1], options[position + 2]
                position += 3
            case _:
                raise CommandError(f"Syntax error in HELLO option '{printable(option)}'")
    return name, credentials
