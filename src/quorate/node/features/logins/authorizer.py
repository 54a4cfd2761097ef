"""Checks logins and permissions to decide whether a request proceeds, waits, or is rejected.

The authoritative check happens where a command takes effect (`kv.machine`). This earlier check
keeps forbidden commands out of the log. For commands about the node, it is the only check.

A node's copy of the users may be stale. So before the node rejects a request or checks a login, the
connection waits for a read index, which confirms that the users are current. Requests that need the
cluster anyway wait until the command timeout or the end of a long command, and fail without a
majority. Other requests wait briefly, and are then checked against the users that the node knows.
"""

from functools import partial

from quorate.kv.acl.selectors import DeniedError
from quorate.kv.acl.users import ANONYMOUS, FIRST_USERS, NoLoginError, User
from quorate.kv.definitions.definition import Definition
from quorate.kv.errors import RefusedError
from quorate.kv.machine import KeyValueMachine
from quorate.node.admission.condition import Condition
from quorate.node.calls.replies import NOT_EXECUTED, READ_UNAVAILABLE
from quorate.node.calls.traits import Trait
from quorate.node.connection_table import WaitList
from quorate.node.connections.connection import Connection
from quorate.node.connections.input import Wait, WaitReason
from quorate.node.connections.state import ConnectionState
from quorate.node.definitions.node_command import (
    Credentials,
    NodeCommand,
    access_rule_of,
    needs_cluster,
)
from quorate.node.definitions.parser import Arguments, Parser
from quorate.node.features.logins.logins import Logins
from quorate.node.features.logins.permissions import check_call
from quorate.node.in_flight.in_flight import InFlight
from quorate.node.turn import NodePart, NodeParts
from quorate.protocol.levels import Since

BRIEF_WAIT_US = 300_000
MAX_LOGIN_WAIT_US = 2_000_000
"""The longest that a login is delayed after failed logins from the same address."""

REFUSALS_PER_S = 1_000
"""The total error rate above which a node delays the offending clients.

It applies only in a cluster with users. Unauthenticated clients are counted separately, so that
they cannot slow down logged-in users.
"""
FREE_REFUSALS = 10
"""The number of errors that a connection may cause before it can be delayed."""
MAX_WAITING_UNAUTHENTICATED = 100
"""The most unauthenticated clients that can be delayed. Each adds to the time of every turn."""
_SECOND_US = 1_000_000


class Authorizer(NodePart):
    """Authorizes a node's requests, and throttles clients that cause too many errors."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._logins = parts.get(Logins)
        self._known = self._logins.known
        self._wait_list = parts.get(WaitList)
        self._condition = parts.get(Condition)
        self._in_flight = parts.get(InFlight)
        self._parser = parts.get(Parser)
        self._raft = parts.replica.raft
        self._limits = parts.limits
        self._delayed_unauthenticated = 0
        self._paid_at = {False: 0, True: 0}  # end of the penalties so far, by `is_unauthenticated`

    def admits(
        self, connection: Connection, command: Definition, arguments: Arguments, now: int
    ) -> bool:
        """Returns whether a request may proceed. If not, its connection waits.

        Raises:
            RefusedError: the request is rejected.
        """
        state = connection.state
        if self.admits_at_once(connection, command, arguments):
            return True
        command.syntax.check_length(arguments)
        if "no_auth" in command.flags:
            credentials = access_rule_of(command).credentials
            if credentials is None or state.transactions.queue is not None:
                return True  # not a login, or one that is only queued
            return self._admits_login(connection, credentials(arguments), now)
        try:
            return self._admits(connection, command, arguments, now)
        except RefusedError as error:
            raise state.transactions.refuse(command, error) from None

    def admits_at_once(
        self, connection: Connection, command: Definition, arguments: Arguments
    ) -> bool:
        """Whether a request of a trusted client needs no further check, and so no wait."""
        state = connection.state
        if not state.is_trusted or (command.traits and _needs_current_state(command, state)):
            return False
        return not command.channel_right or self._denial(connection, command, arguments) is None

    def _admits(
        self, connection: Connection, command: Definition, arguments: Arguments, now: int
    ) -> bool:
        state, auth, traits = connection.state, connection.auth, command.traits_of(arguments)
        has_users = self._parser.level >= Since.USERS
        is_current = has_users and connection.has_current_users
        if is_current:
            self._logins.review(state, is_confirmed=True)
            if state.is_revoked:
                connection.stop_reading()
        denial = self._denial(connection, command, arguments)
        # A request carries no password, so only this node can check a login that is not final.
        is_final = state.login is None or state.login.is_final or not has_users
        if has_users and not is_current:
            is_write = Trait.CHANGES_USERS in traits or self._is_write(command, arguments)
            is_doubtful = (
                denial is not None
                or not is_final
                or self._denies_part(connection, command, arguments)
            )
            needs_users = (
                Trait.CHANGES_USERS in traits
                or Trait.READS_USERS in traits
                or _executes_user_commands(command, state)
                or (is_doubtful and (is_write or needs_cluster(command)))
            )
            if needs_users and not self._logins.is_unauthenticated(state):
                if self._waits_for_cluster(connection, now):
                    return False
                raise self._timed_out(is_write=is_write)
            if (
                denial is not None or auth.has_changed_users or Trait.READS_SETTINGS in traits
            ) and self._waits_briefly(connection, now):
                return False
        if denial is not None:
            raise self._record_denial(denial, connection, now)
        state.is_trusted = is_final and self._user(connection).id in self._known.users.unrestricted
        auth.has_changed_users = Trait.CHANGES_USERS in traits
        if auth.has_changed_users:  # the client has to see its own change
            auth.forget_read_index()
            state.is_trusted = False
        return True

    def _is_write(self, command: Definition, arguments: Arguments) -> bool:
        if command.writes(arguments) or "write" in command.flags:
            return True
        is_write = access_rule_of(command).is_write
        return is_write is not None and is_write(arguments, self._parser.level)

    def _admits_login(
        self, connection: Connection, credentials: Credentials | None, now: int
    ) -> bool:
        auth = connection.auth
        needs_users = is_unauthenticated = self._logins.is_unauthenticated(connection.state)
        if credentials is not None:
            since = now if auth.login_since is None else auth.login_since
            earliest = self._logins.failed.earliest(connection.addresses[0], credentials, since)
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

    def wait_for_read_index(self, connection: Connection, now: int, deadline: int) -> Wait:
        """Returns a wait for a new read index. `has_current_users` shows when it is applied."""
        auth = connection.auth
        auth.forget_read_index()
        auth.asked_for, auth.asked_at = connection.received, now
        return self._read_users(connection, deadline)

    def _waits_for_cluster(self, connection: Connection, now: int) -> bool:
        if self._should_outwait(connection, now):
            connection.auth.asked_at = now
        if not self._waits(connection, self._limits.command_timeout_us, now):
            return False
        assert connection.wait is not None
        connection.wait.input_bytes = connection.input_room()
        return True

    def _waits_briefly(self, connection: Connection, now: int) -> bool:
        return self._raft.leader is not None and self._waits(connection, BRIEF_WAIT_US, now)

    def _waits(self, connection: Connection, longest_us: int, now: int) -> bool:
        """Begins a wait for the current users, unless that is useless or has timed out already."""
        if (
            connection.has_current_users
            or self.parts.turn.outage_error is not None
            or self._parser.level < Since.USERS
        ):
            return False
        auth = connection.auth
        if connection.request_number > auth.asked_for:
            auth.asked_for, auth.asked_at = connection.received, now
        if now >= auth.asked_at + longest_us:
            return False
        wait = self._read_users(connection, auth.asked_at + longest_us)
        self._wait_list.begin(connection, wait)
        return True

    def _should_outwait(self, connection: Connection, now: int) -> bool:
        """Whether a long command delays the read, and the client can safely wait for its end."""
        return (
            self._condition.waits_for_long_command(now)
            and not connection.activity.has_ended
            and not (
                connection.library.may_resend
                and (connection.activity.has_begun_write or connection.input_room() <= 0)
            )
        )

    def _read_users(self, connection: Connection, deadline: int) -> Wait:
        """Requests a read index; returns the wait for it, which the caller has to begin."""
        ticket = self._in_flight.reads.request_index(partial(self._users_read, connection))
        return Wait(WaitReason.USERS, deadline, partial(self._cancel_read, ticket))

    def _users_read(self, connection: Connection, _ticket: int) -> None:
        """Ends the wait for a read index.

        Only a cluster's second log entry shows whether the cluster supports users at all
        (`ClusterLevel.for_clients`). Until that entry exists, the connection must ask again.
        """
        self._known.mark_caught_up()
        if self._raft.last_index > 1:
            connection.auth.present_for = connection.auth.asked_for
        self._wait_list.end_soon(connection, WaitReason.USERS)

    def _cancel_read(self, ticket: int, _now: int) -> None:
        self._in_flight.reads.cancel(ticket)

    def _timed_out(self, *, is_write: bool) -> RefusedError:
        reply = self.parts.turn.outage_error or (NOT_EXECUTED if is_write else READ_UNAVAILABLE)
        code, _, text = reply[1:-2].decode().partition(" ")
        return RefusedError(text, code=code)

    # ------------------------------------------------------------------ permissions

    def check(
        self, connection: Connection, command: Definition, arguments: Arguments, now: int
    ) -> None:
        """Raises `RefusedError` if the known users forbid a call."""
        denial = self._denial(connection, command, arguments)
        if denial is not None:
            raise self._record_denial(denial, connection, now)

    def check_user(self, user: User, command: Definition, arguments: Arguments) -> None:
        """Raises `DeniedError` unless a user may make a call, given the feeds on this node."""
        machine = self.parts.replica.state.machine
        if isinstance(machine, KeyValueMachine):
            self._parser.feeds = machine.feeds
        check_call(user, command, arguments, self._parser)

    def permits(self, connection: Connection, arguments: Arguments) -> bool:
        """Whether the known users allow a client a call. This adds nothing to `ACL LOG`."""
        command = self._parser.table.commands[arguments[0]]
        return self._denial(connection, command, arguments) is None

    def key_patterns(self, connection: Connection) -> list[bytes]:
        selectors = self._user(connection).selectors
        return [pattern for each in selectors for pattern, _ in each.keys or ()]

    def may_read_all_keys(self, connection: Connection) -> bool:
        return self._user(connection).permissions.reads_all_keys()

    def _user(self, connection: Connection) -> User:
        login = connection.state.login
        user = self._known.users.by_id.get(ANONYMOUS if login is None else login.user)
        if user is None or (login is not None and login.is_wrong):
            raise NoLoginError
        return user

    def _denial(
        self, connection: Connection, command: Definition, arguments: Arguments
    ) -> RefusedError | None:
        try:
            user = self._user(connection)
            users = self._known.users
            if user.id not in users.unrestricted or (
                command.channel_right and user.id in users.limited_in_channels
            ):
                # Behind a denied `MULTI`, commands would run one by one, so `EXEC` reports it.
                # Behind a denied `DISCARD`, they would be queued.
                is_in_transaction = connection.state.transactions.queue is not None
                if is_in_transaction and Trait.COMMITS in command.traits:
                    self.check_user(user, self._parser.table.commands[b"MULTI"], [b"MULTI"])
                if command.name != "multi" and not (
                    is_in_transaction and command.name == "discard"
                ):
                    self.check_user(user, command, arguments)
        except (NoLoginError, DeniedError) as denial:
            return denial
        return None

    def _denies_part(
        self, connection: Connection, command: Definition, arguments: Arguments
    ) -> bool:
        """Whether the known users may forbid one of the `AccessRule.parts` of a call."""
        parts = access_rule_of(command).parts
        if parts is None:
            return False
        try:
            return any(
                self._denial(connection, part, call) is not None
                for part, call in parts(arguments, self._parser)
            )
        except RefusedError:
            return True

    def _record_denial(
        self, denial: RefusedError, connection: Connection, now: int
    ) -> RefusedError:
        """Adds a denial to `ACL LOG`, and returns it."""
        if isinstance(denial, DeniedError):
            subject = denial.command.encode() if denial.key is None else denial.key
            user = connection.state.user_name
            self._logins.denials.add(
                connection, now, reason=denial.reason, subject=subject, user=user
            )
        return denial

    def count_refusal(self, connection: Connection, now: int) -> None:
        """Counts an error. Delays or closes the connection if clients cause too many."""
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
            connection.close_when_answered()


def _needs_current_state(command: Definition, state: ConnectionState) -> bool:
    """Whether a command has to be checked even if its client is trusted."""
    return isinstance(command, NodeCommand) and (
        command.needs_current_state or _executes_user_commands(command, state)
    )


def _executes_user_commands(command: Definition, state: ConnectionState) -> bool:
    """Whether this is the `EXEC` of a transaction that logs in or shows users."""
    queue = state.transactions.queue
    return queue is not None and queue.uses_users and Trait.COMMITS in command.traits
