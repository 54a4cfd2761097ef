"""Authenticates clients, and maintains this node's copy of the replicated users.

A login is checked against the local copy, so it works without a majority. Data commands need a
*confirmed* login, which is one that was checked after a read index (`authorizer`).

A node that was started with a password never leaves the cluster unprotected. While `default` needs
no password, the node behaves as if `default` had the node's password, and proposes a write to set
it. Before level 4 there is no such write, so each node enforces only its own password. The same is
true of an embedded node at any level, since an application's state machine stores no users.

Some clients cannot send a user name. A client that logs in as `default` with a password of the user
`password-only` becomes that user. On an embedded node, it becomes the *caller* instead: a second
user, who may only call the node's class. A node that requires no login yet accepts any password.
"""

from collections import OrderedDict

from msgspec.structs import replace

from quorate.kv.acl.user_changes import SetAdmin, apply_change
from quorate.kv.acl.users import (
    DEFAULT_NAME,
    FIRST_USERS,
    User,
    Users,
    UsersChanged,
    hash_password,
)
from quorate.kv.data.events.records import Event
from quorate.kv.errors import RefusedError
from quorate.kv.formats.entries import encode_request
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.state import ConnectionState, Login
from quorate.node.definitions.node_command import Credentials
from quorate.node.definitions.parser import Parser
from quorate.node.features.logins.failures import Denials, FailedLogins
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.protocol.levels import Since
from quorate.protocol.status import Statistics
from quorate.wire.resp_reply import OK

PASSWORD_ONLY_USER = b"password-only"
MAX_LOGIN_BYTES = 16 * 1024
"""The limit on name and password together, and on any request of an unauthenticated client."""


class Logins(NodePart):
    """Logs clients in. This part is awake while the users change or lack this node's password."""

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
        user = self.known.authenticate(name, password)
        if user is None:
            self.failed.add(address, credentials, now)
            self.denials.add(connection, now, reason="auth", subject=command, user=name)
            text = "invalid username-password pair or user is disabled"
            if connection.has_current_users or level < Since.USERS:
                raise RefusedError(f"{text}.", code="WRONGPASS")
            raise RefusedError(
                f"{text}, as far as this node knows without a leader", code="UNAVAILABLE"
            )
        self.failed.accept(address, credentials)
        connection.state.log_in(Login(user.id, user.name, password))
        self.review(
            connection.state, is_confirmed=connection.has_current_users and level >= Since.USERS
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
        if not connection.is_closing and self.is_unauthenticated(connection.state):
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
        """Rechecks all logins, and closes the connections whose login was revoked."""
        self._reviewed_users = self.known.users
        for connection in self._connections.values():
            connection.state.is_trusted = False
            self.review(connection.state, is_confirmed=False)
            self.add(connection)
            if connection.state.is_revoked:
                connection.end_input()

    def _propose_password(self, change: SetAdmin, turn: Turn) -> None:
        """Submits the change as the node's own write, and retries until it succeeds."""
        parts, slot, now = self.parts, self._proposal, turn.now
        if parts.get(Parser).level < Since.USERS:
            # Commands at this level carry no user, so the password must not be applied before them.
            self._propose_at = now + parts.limits.command_timeout_us
        elif slot is not None and slot.reply is not None:
            self._proposal = None
            if slot.reply == OK:
                self.known.mark_admin_set()
        elif slot is None and turn.can_submit and now >= self._propose_at:
            self._propose_at = now + parts.limits.command_timeout_us
            self._proposal = parts.get(InFlight).add_own(encode_request(change), now)
            what = (
                "with all permissions (--reset-admin)"
                if change.resets
                else "in case that user has none"
            )
            turn.ready.log(f"this node proposes its password for the user default, {what}")


class KnownUsers:
    """This node's copy of the replicated users.

    Args:
        saved: the users saved before this start. They apply until the log is replayed that far.
        resets_admin: whether `default` always gets `admin_password`, with all permissions.
        proposes: whether the state machine stores users.
        caller: the user who may only call an embedded node's class. It is never replicated.
    """

    def __init__(
        self,
        saved: Users | None = None,
        admin_password: bytes | None = None,
        *,
        resets_admin: bool = False,
        proposes: bool = True,
        caller: User | None = None,
    ) -> None:
        self._reported: Users | None = None
        self._replicated = saved or FIRST_USERS
        self._caller = caller
        if caller is not None:
            assert not proposes, "the replicated users would replace the caller"
            self._replicated = replace(self._replicated, others=(caller,))
        self._saved_index = self._replicated.index
        self._admin_hash = hash_password(admin_password or b"")
        self.has_admin_password = admin_password is not None
        self._resets_admin = resets_admin
        self._proposes = proposes
        self.admin_change: SetAdmin | None = None
        """What the node has to propose, if anything; read-only."""
        self.users = self._replicated
        """Logins and commands are checked against these; read-only."""
        self._add_admin()

    @property
    def is_settled(self) -> bool:
        """Whether there is nothing to refresh or to propose."""
        return self._reported is None and self.admin_change is None

    def authenticate(self, name: bytes, password: bytes) -> User | None:
        """Returns the user that these credentials log in as; None if they are wrong."""
        user = self.users.authenticate(name, password)
        if user is None and name == DEFAULT_NAME:
            other = PASSWORD_ONLY_USER if self._caller is None else self._caller.name
            user = self.users.authenticate(other, password)
            if user is not None and user.passwords is None:  # `nopass` would accept any typo
                return None
        return user

    def report(self, users: Users) -> None:
        """Notes the users of a `UsersChanged`. They take effect at the next `refresh`."""
        self._reported = users

    def refresh(self, last_applied: int) -> Users | None:
        """Adopts the last report; returns the users to save, if they changed."""
        users = self._reported
        if users is None or last_applied < self._saved_index:
            return None
        before, self._replicated, self._reported = self._replicated, users, None
        if users == before:
            return None
        self._add_admin()
        return users

    def mark_caught_up(self) -> None:
        """Stops preferring the saved users, which may be ahead after `quorate recover`."""
        self._saved_index = 0

    def mark_admin_set(self) -> None:
        """Notes that `admin_change` was executed."""
        self._resets_admin = False
        self._add_admin()

    def _add_admin(self) -> None:
        self.users, self.admin_change = self._replicated, None
        if self.has_admin_password and (self._resets_admin or self.users.is_open):
            change = SetAdmin(self._admin_hash, self._resets_admin)
            self.admin_change = change if self._proposes else None
            self.users, _ = apply_change(self.users, change)
