"""Logins: which user a client is.

A login is checked against the users that this node knows, so it works without a majority. Commands
on the data need a *confirmed* login: one that was checked after a read index (`authorizer`).
"""

from collections import Counter

from quorate.kv.acl.users import DEFAULT_NAME
from quorate.kv.errors import RefusedError
from quorate.node.auth.denials import Denials
from quorate.node.auth.failed_logins import FailedLogins
from quorate.node.auth.known_users import KnownUsers
from quorate.node.connections.connection import Connection
from quorate.node.connections.state import ConnectionState, Login
from quorate.node.parsing.definition import Credentials
from quorate.protocol.levels import Since

MAX_LOGIN_BYTES = 16 * 1024
"""The limit on name and password together, and on any request of an unauthenticated client."""


class Logins:
    """Logs clients in.

    Args:
        counts: counts the denials, by reason.

    Attributes:
        known: the users that this node knows.
        failed: throttles password guessing.
        denials: the entries of `ACL LOG`.
    """

    def __init__(self, known: KnownUsers, counts: Counter[str]) -> None:
        self.known = known
        self.failed = FailedLogins()
        self.denials = Denials(counts)

    def is_unauthenticated(self, state: ConnectionState) -> bool:
        """Whether a client has yet to log in."""
        return state.login is None and not self.known.users.is_open

    def log_in(
        self,
        connection: Connection,
        credentials: Credentials,
        now: int,
        *,
        command: bytes,
        level: int,
    ) -> None:
        """Logs a client in, or raises `RefusedError`. `ACL LOG` shows the name of the command."""
        address = connection.addresses[0]
        is_due = connection.auth.due_login == connection.request_number
        if not is_due and now < self.failed.earliest(address, credentials, now):
            text = "too many failed logins from this address: this one was not checked"
            raise RefusedError(text, code="TRYAGAIN")
        name, password = credentials
        user = self.known.users.authenticate(name, password)
        if user is None:
            self.failed.add(address, credentials, now)
            self.denials.add(connection, now, reason="auth", subject=command, user=name)
            text = "invalid username-password pair or user is disabled"
            if connection.has_present_users or level < Since.USERS:
                raise RefusedError(f"{text}.", code="WRONGPASS")
            raise RefusedError(
                f"{text}, as far as this node knows without a leader", code="UNAVAILABLE"
            )
        self.failed.accept(address, credentials)
        connection.state.log_in(Login(user.id, name, password))
        self.review(
            connection.state, is_confirmed=connection.has_present_users and level >= Since.USERS
        )

    def review(self, state: ConnectionState, *, is_confirmed: bool) -> None:
        """Checks a login again. A final login ends only when its user is deleted.

        `is_confirmed` says whether a read index has confirmed that the known users are current.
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
