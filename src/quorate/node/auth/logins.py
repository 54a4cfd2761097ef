"""Logins: which user a client is.

A login is checked by the users that this node knows, so it works without a majority. Commands on
the data need a *confirmed* login: one that was checked after a read index (`authorizer`).
"""

from collections import Counter

from quorate.kv.acl.users import DEFAULT_NAME
from quorate.kv.errors import CommandError
from quorate.node.auth.denials import Denials
from quorate.node.auth.failed_logins import FailedLogins
from quorate.node.auth.known_users import KnownUsers
from quorate.node.connections.connection import Connection
from quorate.node.connections.state import ConnectionState, Login
from quorate.node.parsing.definition import Credentials
from quorate.protocol.levels import Since

MAX_LOGIN_BYTES = 16 * 1024
"""Of name and password, and of any request of a client that has yet to log in."""


class Logins:
    """Logs clients in.

    Args:
        known: the users.
        counts: gets the number of refusals, by reason.

    Attributes:
        known: the users that this node knows.
        failed: slows guessing down.
        denials: for `ACL LOG`.
    """

    def __init__(self, known: KnownUsers, counts: Counter[str]) -> None:
        self.known = known
        self.failed = FailedLogins()
        self.denials = Denials(counts)

    def is_unauthenticated(self, state: ConnectionState) -> bool:
        """Whether a client has yet to log in."""
        return state.login is None and not self.known.users.is_open

    def log_in(
        self, connection: Connection, guess: Credentials, now: int, *, command: bytes, level: int
    ) -> None:
        """Logs a client in, or raises `CommandError`. `ACL LOG` shows the name of the command."""
        address = connection.addresses[0]
        is_due = connection.auth.due_login == connection.request_number
        if not is_due and now < self.failed.earliest(address, guess, now):
            text = "too many failed logins from this address: this one was not checked"
            raise CommandError(text, code="TRYAGAIN")
        name, password = guess
        user = self.known.users.authenticate(name, password)
        if user is None:
            self.failed.add(address, guess, now)
            self.denials.add(connection, now, reason="auth", subject=command, user=name)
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
