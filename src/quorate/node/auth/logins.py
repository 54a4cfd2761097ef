"""Logins: which user a client is.

A login is checked against the users that this node knows, so it works without a majority. Commands
on the data need a *confirmed* login: one that was checked after a read index (`authorizer`).
"""

from collections import OrderedDict

from quorate.kv.acl.user_changes import SetAdmin
from quorate.kv.acl.users import DEFAULT_NAME, UsersChanged
from quorate.kv.data.events.records import Event
from quorate.kv.errors import RefusedError
from quorate.kv.formats.entries import encode_request
from quorate.node.auth.denials import Denials
from quorate.node.auth.failed_logins import FailedLogins
from quorate.node.auth.known_users import KnownUsers
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.state import ConnectionState, Login
from quorate.node.parsing.definition import Credentials
from quorate.node.parsing.parser import Parser
from quorate.node.requests.pending import PendingRequests
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.levels import Since
from quorate.protocol.status import Statistics
from quorate.wire.resp_reply import OK

MAX_LOGIN_BYTES = 16 * 1024
"""The limit on name and password together, and on any request of an unauthenticated client."""


class Logins(NodePart):
    """Logs clients in. It is awake while the users change, or lack this node's password."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self.known = parts.get(KnownUsers)
        self.failed = FailedLogins()
        self.denials = Denials(parts.get(Statistics).denials)
        self._connections = parts.get(ConnectionTable).by_id
        self._reviewed_users = self.known.users
        # Some of these may have logged in since they were added.
        self._unauthenticated: OrderedDict[int, Connection] = OrderedDict()
        self._proposal: ReplySlot | None = None
        self._propose_at = 0
        parts.listen(self, UsersChanged)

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

    # ------------------------------------------------------------------ clients without a login

    def add(self, connection: Connection) -> None:
        """Notes a connection if it has yet to log in."""
        if not connection.closing and self.is_unauthenticated(connection.state):
            self._unauthenticated[connection.id] = connection

    def take_oldest_unauthenticated(self) -> int | None:
        """Returns the id of the oldest connection that has yet to log in, if there is one."""
        while self._unauthenticated:
            _, connection = self._unauthenticated.popitem(last=False)
            if self.is_unauthenticated(connection.state):
                return connection.id
        return None

    def forget(self, connection: Connection, _now: int) -> None:
        self._unauthenticated.pop(connection.id, None)

    # ------------------------------------------------------------------ changes of the users

    def take_event(self, event: Event, _now: int) -> None:
        assert isinstance(event, UsersChanged)
        self.known.report(event.users)
        self.wake()

    def advance(self, turn: Turn) -> None:
        known = self.known
        changed = known.refresh(self.parts.replica.state.last_applied)
        if changed is not None:
            turn.ready.users = changed
        change = known.admin_change
        if change is not None:
            self._propose_password(change, turn)
        if known.users is not self._reviewed_users:
            self._review_all()
        if known.is_settled:
            self.sleep()

    def _review_all(self) -> None:
        """Checks all logins again, and ends the connections that have lost theirs."""
        self._reviewed_users = self.known.users
        for connection in self._connections.values():
            connection.state.is_trusted = False
            self.review(connection.state, is_confirmed=False)
            self.add(connection)
            if connection.state.is_revoked:
                connection.end_input()

    def _propose_password(self, change: SetAdmin, turn: Turn) -> None:
        """Repeats the change, as a write that belongs to no client, until the cluster has it."""
        parts, slot, now = self.parts, self._proposal, turn.now
        if parts.get(Parser).level < Since.USERS:
            # Commands of this level name no user. The password must not overtake them.
            self._propose_at = now + parts.limits.command_timeout_us
        elif slot is not None and slot.reply is not None:
            self._proposal = None
            if slot.reply == OK:
                self.known.mark_admin_set()
        elif slot is None and turn.can_submit and now >= self._propose_at:
            self._propose_at = now + parts.limits.command_timeout_us
            self._proposal = parts.get(PendingRequests).add_own(encode_request(change), now)
            what = (
                "with all permissions (--reset-admin)" if change.resets else "in case it has none"
            )
            turn.ready.log(f"this node proposes its password for the user default, {what}")
