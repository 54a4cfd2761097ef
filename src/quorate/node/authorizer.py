"""Decides whether the next request of a client goes on, waits, or is refused.

The check that counts is made where a command takes effect (`kv.machine`). This one comes first, so
that forbidden commands reach no log. For commands about the node it is the only one.

A node may be behind. So before it refuses a request or checks a login, it holds the connection
until it has the present users, as for a read. Requests that need the cluster anyway wait as long as
any command, and fail without a majority. All others wait briefly, and then the known users decide.
"""

from quorate.kv.acl.users import ANONYMOUS, FIRST_USERS, DeniedError, NoLoginError, User
from quorate.kv.errors import CommandError
from quorate.kv.table.definition import Command
from quorate.node.auth.logins import Logins, credentials_of
from quorate.node.auth.permissions import check_call
from quorate.node.commands.acl import CHANGES, LOOKS
from quorate.node.connections.connection import Connection
from quorate.node.connections.state import ConnectionState
from quorate.node.connections.wait import Wait, WaitReason
from quorate.node.connections.wait_list import WaitList
from quorate.node.limits import NodeLimits
from quorate.node.parsing.batches import calls_of, find_batched
from quorate.node.parsing.cluster_settings import sets_cluster_setting
from quorate.node.parsing.parser import COMMANDS, Arguments, Parser
from quorate.node.requests.results import NOT_EXECUTED, READ_UNAVAILABLE
from quorate.node.requests.user_reads import UserReads
from quorate.protocol.levels import Since
from quorate.raft.server_state import ServerState

BRIEF_WAIT_US = 300_000
MAX_LOGIN_WAIT_US = 2_000_000
"""How long a login waits for its turn after failed ones from its address."""

REFUSALS_PER_S = 1_000
"""In a cluster with users, the clients of a node get no more errors; they wait instead. Those with
a login and those without are counted apart, so that strangers delay no user."""
FREE_REFUSALS = 10
"""The first errors of a connection never make it wait."""
MAX_WAITING_UNAUTHENTICATED = 100
"""Of clients without a login that are delayed. Each one adds to the time of every turn."""
_SECOND_US = 1_000_000

_ABOUT_USERS = frozenset({"acl", "auth", "hello"})
_OF_REPLICATED_STATE = _ABOUT_USERS | {"config"}
_OF_THE_CLUSTER = frozenset(
    {
        "exec",
        "once",
        "quorate.backup",
        "quorate.exec",
        "quorate.read",
        "quorate.session",
        "quorate.type",
        "quorate.watch",
        "watch",
    }
)


class Authorizer:
    """Guards the connections of one node.

    Args:
        logins: has the users.
        parser: of the gateway; knows the level.
        raft: knows whether there is a leader.
        limits: of this node.
        waits: lets connections wait.
        user_reads: brings the users up to date.

    Attributes:
        refusal: the answer to all requests for the cluster, if this node cannot serve any.
    """

    def __init__(
        self,
        logins: Logins,
        parser: Parser,
        raft: ServerState,
        limits: NodeLimits,
        *,
        waits: WaitList,
        user_reads: UserReads,
    ) -> None:
        self.refusal: bytes | None = None
        self._logins = logins
        self._known = logins.known
        self._wait_list = waits
        self._user_reads = user_reads
        self._delayed_unauthenticated = 0
        self._parser = parser
        self._raft = raft
        self._limits = limits
        self._paid_at = {False: 0, True: 0}  # for the refusals so far, by `is_unauthenticated`

    def admits(
        self, connection: Connection, command: Command, arguments: Arguments, now: int
    ) -> bool:
        """Returns whether a request may go on. If not, its connection is held.

        Raises:
            CommandError: it is refused.
        """
        state = connection.state
        if state.is_trusted and (
            command.run is not None
            or not (command.name in _OF_REPLICATED_STATE or _executes_user_commands(command, state))
        ):
            return True
        command.syntax.check_length(arguments)
        if "no_auth" in command.flags:
            return command.name not in _ABOUT_USERS or self._admits_login(
                connection, arguments, now
            )
        try:
            return self._admits(connection, command, arguments, now)
        except CommandError as error:
            raise state.transactions.refuse(command.name, error) from None

    def _admits(
        self, connection: Connection, command: Command, arguments: Arguments, now: int
    ) -> bool:
        state, name = connection.state, command.permission(arguments)[0]
        auth = connection.auth
        has_users = self._parser.level >= Since.USERS
        is_present = has_users and connection.has_present_users
        if is_present:
            self._logins.review(state, is_confirmed=True)
            if state.is_revoked and connection.final_reply is None:
                connection.final_reply = b""
        denial = self._denial(connection, command, arguments)
        # A request carries no password, so only this node can check a login that is not final.
        is_final = state.login is None or state.login.is_final or not has_users
        if has_users and not is_present:
            is_write = (
                "write" in command.flags
                or command.is_write
                or name in CHANGES
                or (name == "config|set" and sets_cluster_setting(arguments, self._parser.level))
            )
            is_of_cluster = is_write or needs_cluster(command)
            is_doubtful = (
                denial is not None
                or not is_final
                or (name == "quorate.batch" and self._denies_part(connection, arguments))
            )
            needs_users = (
                name in CHANGES
                or name in LOOKS
                or _executes_user_commands(command, state)
                or (is_of_cluster and is_doubtful)
            )
            if needs_users and not self._logins.is_unauthenticated(state):
                if self._waits(connection, self._limits.command_timeout_us, now):
                    return False
                raise self._timed_out(is_write=is_write)
            # `CONFIG` shows and compares the settings of the cluster, which are replicated too.
            if (
                denial is not None or auth.has_changed_users or command.name == "config"
            ) and self._waits_briefly(connection, now):
                return False
        if denial is not None:
            raise self._noted(denial, connection, now)
        state.is_trusted = is_final and self._user(connection).id in self._known.users.unrestricted
        auth.has_changed_users = name in CHANGES
        if auth.has_changed_users:  # the client has to see its own change
            auth.asked_for = auth.present_for = 0
            state.is_trusted = False
        return True

    def _admits_login(self, connection: Connection, arguments: Arguments, now: int) -> bool:
        if connection.state.transactions.queue is not None:
            return True  # it is only queued
        guess, auth = credentials_of(arguments), connection.auth
        needs_users = is_unauthenticated = self._logins.is_unauthenticated(connection.state)
        if guess is not None:
            since = now if auth.login_since is None else auth.login_since
            earliest = self._logins.failed.earliest(connection.addresses[0], guess, since)
            auth.login_since = since
            may_wait = now < earliest <= since + MAX_LOGIN_WAIT_US
            if may_wait and self._delay(
                connection, Wait(WaitReason.LOGIN, earliest), is_unauthenticated=is_unauthenticated
            ):
                return False
            needs_users = earliest <= now
            auth.due_login = connection.request_number if needs_users else 0
        if needs_users and self._waits_briefly(connection, now):
            return False
        auth.login_since = None
        return True

    def _delay(self, connection: Connection, wait: Wait, *, is_unauthenticated: bool) -> bool:
        """Begins a wait; returns False if too many unauthenticated clients are delayed already."""
        if is_unauthenticated:
            if self._delayed_unauthenticated >= MAX_WAITING_UNAUTHENTICATED:
                return False
            self._delayed_unauthenticated += 1
            wait.on_end = self._end_unauthenticated_delay
        self._wait_list.begin(connection, wait)
        return True

    def _end_unauthenticated_delay(self, _now: int) -> None:
        self._delayed_unauthenticated -= 1

    # ------------------------------------------------------------------ waiting for the users

    def _waits_briefly(self, connection: Connection, now: int) -> bool:
        return self._raft.leader is not None and self._waits(connection, BRIEF_WAIT_US, now)

    def _waits(self, connection: Connection, longest_us: int, now: int) -> bool:
        """Holds a connection, unless that is of no use or its requests have waited this long."""
        if (
            connection.has_present_users
            or self.refusal is not None
            or self._parser.level < Since.USERS
        ):
            return False
        auth = connection.auth
        if connection.request_number > auth.asked_for:
            auth.asked_for, auth.asked_at = connection.received, now
        if now >= auth.asked_at + longest_us:
            return False
        wait = self._user_reads.wait(connection, auth.asked_at + longest_us)
        self._wait_list.begin(connection, wait)
        return True

    def _timed_out(self, *, is_write: bool) -> CommandError:
        reply = self.refusal or (NOT_EXECUTED if is_write else READ_UNAVAILABLE)
        code, _, text = reply[1:-2].decode().partition(" ")
        return CommandError(text, code=code)

    # ------------------------------------------------------------------ permissions

    def check(
        self, connection: Connection, command: Command, arguments: Arguments, now: int
    ) -> None:
        """Raises `CommandError` if the known users forbid a call."""
        denial = self._denial(connection, command, arguments)
        if denial is not None:
            raise self._noted(denial, connection, now)

    def may_monitor(self, connection: Connection) -> bool:
        """Whether the known users allow `MONITOR` to a client."""
        return self._denial(connection, COMMANDS[b"MONITOR"], [b"MONITOR"]) is None

    def _user(self, connection: Connection) -> User:
        login = connection.state.login
        if login is not None and login.is_wrong:
            raise NoLoginError
        return self._known.users.find(ANONYMOUS if login is None else login.user)

    def _denial(
        self, connection: Connection, command: Command, arguments: Arguments
    ) -> CommandError | None:
        try:
            user = self._user(connection)
            if user.id not in self._known.users.unrestricted:
                check_call(user, command, arguments, self._parser)
        except (NoLoginError, DeniedError) as denial:
            return denial
        return None

    def _denies_part(self, connection: Connection, batch: Arguments) -> bool:
        """Whether the known users may forbid a command of a batch; `parse_batch` refuses it."""
        try:
            return any(
                self._denial(connection, find_batched(call, self._parser.level), call) is not None
                for call in calls_of(batch)
            )
        except CommandError:
            return True

    def _noted(self, denial: CommandError, connection: Connection, now: int) -> CommandError:
        if isinstance(denial, DeniedError):
            reason, subject = (
                ("command", denial.command.encode()) if denial.key is None else ("key", denial.key)
            )
            user = connection.state.user_name
            self._logins.denials.add(connection, now, reason=reason, subject=subject, user=user)
        return denial

    def count_refusal(self, connection: Connection, now: int) -> None:
        """Holds or ends a connection if it and others have caused too many errors."""
        connection.auth.refusals += 1
        if connection.auth.refusals <= FREE_REFUSALS or self._known.users is FIRST_USERS:
            return
        cost_us = _SECOND_US // REFUSALS_PER_S
        is_unauthenticated = self._logins.is_unauthenticated(connection.state)
        paid_at = max(self._paid_at[is_unauthenticated], now - _SECOND_US) + cost_us
        if paid_at <= now or self._delay(
            connection, Wait(WaitReason.PENALTY, paid_at), is_unauthenticated=is_unauthenticated
        ):
            self._paid_at[is_unauthenticated] = paid_at
        else:
            connection.unread.clear()
            connection.closing = True


def needs_cluster(command: Command) -> bool:
    """Whether a command reads or writes the data."""
    return command.run is not None or command.name in _OF_THE_CLUSTER


def _executes_user_commands(command: Command, state: ConnectionState) -> bool:
    """Whether this is the `EXEC` of a transaction that logs in or shows users."""
    queue = state.transactions.queue
    if queue is None or command.name != "exec":
        return False
    return any(arguments[0] in (b"ACL", b"AUTH") for _, _, arguments in queue.local_calls)
