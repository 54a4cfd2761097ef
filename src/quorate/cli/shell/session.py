"""The connection of `quorate shell` to the cluster, which is reopened when it is lost.

A new connection restores the selected user and database. An open transaction cannot continue on it.
The commands up to `EXEC` are still queued, so that they are not executed individually, and the
transaction is then discarded.
"""

import contextlib
import select
from collections import deque
from collections.abc import Iterator, Sequence
from typing import Self, cast

from quorate.admin.access_advice import with_advice
from quorate.cli.shell.text import ShellReply, escape, reply_parser
from quorate.client.connection.access import ANONYMOUS, Access
from quorate.client.connection.blocking import BlockingConnection
from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.search import LOGIN_DELAY_US
from quorate.client.core.errors import AuthenticationError, TlsError, access_error_of
from quorate.client.core.outages import advice_on
from quorate.protocol.addresses import parse_address
from quorate.protocol.integers import matches_integer
from quorate.protocol.replies import ErrorReply, SimpleString
from quorate.runtime.net.connecting import connect_blocking
from quorate.runtime.tls.failures import tls_problem
from quorate.wire.cluster_identity import IDENTITY_COMMAND, parse_identity_reply
from quorate.wire.errors import ProtocolError

_MAX_ATTEMPTS = 3  # if the connection is lost each time
_ABOUT_THE_CONNECTION = frozenset({b"AUTH", b"HELLO", b"MULTI", b"SELECT", b"WATCH"})
"""These commands change no data, but later commands depend on them, so they are retried."""
_ABORTED = ErrorReply("EXECABORT", "Transaction discarded because of previous errors.")
_LOGIN_IN_TRANSACTION = ErrorReply("ERR", "the shell sends no login inside a transaction")

_CONNECT_TIMEOUT_S = 2.0


class NoServerError(Exception):
    """No node can execute the command, and nothing was changed. The text has the reasons."""


class UnansweredError(Exception):
    """A command got no reply; the text says whether it may have been executed."""

    def __init__(self, message: str, *, may_be_executed: bool) -> None:
        super().__init__(message)
        self.may_be_executed = may_be_executed


class ShellConnection:
    """A connection that executes one command at a time, in RESP3. A failed call closes it.

    Args:
        timeout_s: how long the node may be silent in a call; by default without a limit.

    Raises:
        OSError: the node cannot be reached, or refuses this client.
        ProtocolError: another program answers there.
    """

    def __init__(self, server: str, access: Access, *, timeout_s: float | None = None) -> None:
        connected = connect_blocking(parse_address(server), timeout_s=_CONNECT_TIMEOUT_S)
        self._connection = BlockingConnection(connected, server, access.tls, reply_parser())
        self._connection.timeout_s = _CONNECT_TIMEOUT_S
        with self._closed_on_failure():
            self._connection.shake_hands()
        try:
            if access.login:
                self._connection.timeout_s += LOGIN_DELAY_US / 1_000_000
                self.require(*access.login)
            hello_reply = self.call(b"HELLO", b"3")
        except ConnectionResetError as error:
            raise ConnectionResetError(
                "it ended the connection. If it is a node's address for the other nodes (--peer), "
                "give the one for clients (--client)"
            ) from error
        if access_error_of(hello_reply) is TlsError:
            self.close()
            raise PermissionError(str(hello_reply))
        self.needs_login = access_error_of(hello_reply) is AuthenticationError
        """Whether the node rejected the handshake because it requires `AUTH`."""
        self._connection.timeout_s = timeout_s

    def call(self, *words: bytes) -> ShellReply:
        """Sends a command and returns its reply.

        Raises:
            OSError: the connection is lost; the command may have been executed.
            ProtocolError: the reply is malformed.
        """
        with self._closed_on_failure():
            self._connection.send([words])
        return self.receive()

    def require(self, *words: bytes) -> None:
        """Like `call`, but an error reply closes the connection and raises `PermissionError`."""
        if isinstance(reply := self.call(*words), ErrorReply):
            self.close()
            raise PermissionError(str(reply))

    def receive(self) -> ShellReply:
        """Returns the next reply or message; raises the errors of `call`."""
        with self._closed_on_failure():
            try:
                return cast("ShellReply", self._connection.replies(1)[0])
            except ConnectionResetError as error:
                if error.errno is not None:  # a reset, which the system has described
                    raise
                raise ConnectionResetError("it ended the connection") from error

    @property
    def is_open(self) -> bool:
        """Whether this idle connection is still usable, meaning the node has not closed it."""
        return (
            self._connection.fileno() >= 0 and not select.select([self._connection], [], [], 0)[0]
        )

    def close(self) -> None:
        self._connection.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @contextlib.contextmanager
    def _closed_on_failure(self) -> Iterator[None]:
        """Closes the connection on an error or Ctrl-C: the next call must not get this reply."""
        try:
            yield
        except BaseException:
            self.close()
            raise


class ShellSession:
    """Executes commands on one of the nodes."""

    def __init__(self, servers: Sequence[str], access: Access = ANONYMOUS) -> None:
        self.access = access
        """The TLS settings and the credentials of the last successful login."""
        self.servers = tuple(servers)
        self._round = deque(servers)
        self._pin = ClusterPin()
        self._connection: ShellConnection | None = None
        self._repeatable = _ABOUT_THE_CONNECTION
        self._has_watched = False
        self._must_discard = False
        self._has_database = True
        self._queued_database: int | None = None
        self.server = ""
        """The address of the node in use; empty if none can be reached."""
        self.database = 0
        self.is_in_transaction = False

    def execute(self, words: Sequence[bytes]) -> ShellReply:
        """Sends a command and returns its reply. Retries only commands that change no data.

        Raises:
            NoServerError: no node can be reached, or none answers.
            UnansweredError: the connection was lost.
        """
        name = words[0].upper()
        login = self._login_in(words)
        if login is not None and self.is_in_transaction:
            self.note_unsent()
            return _LOGIN_IN_TRANSACTION
        for _ in range(_MAX_ATTEMPTS):
            connection = self.connect(login)  # the last password may no longer be valid
            if name == b"EXEC" and self.is_in_transaction and self._must_discard:
                self.execute([b"DISCARD"])
                return _ABORTED
            try:
                reply = connection.call(*words)
            except (OSError, ProtocolError) as error:
                self._round.rotate(-1)
                if name not in self._repeatable or self.is_in_transaction:
                    raise self.note_unanswered(name) from error
            else:
                self._track_state(name, words, reply)
                if login is not None and not isinstance(reply, ErrorReply):
                    self.access = login
                    if connection.needs_login:
                        connection.close()  # the next connection is set up as this user
                return reply
        raise NoServerError(f"no server answers {escape(name)}: each ends the connection")

    def _login_in(self, words: Sequence[bytes]) -> Access | None:
        """Returns the credentials in a login command, or None for any other command."""
        match [word.upper() for word in words]:
            case [b"AUTH", _]:
                return Access(None, words[1], self.access.tls)
            case [b"AUTH", _, _] | [b"HELLO", _, b"SETNAME", _, b"AUTH", _, _]:
                return Access(words[-2], words[-1], self.access.tls)
            case [b"HELLO", _, b"AUTH", _, _, *_]:
                return Access(words[3], words[4], self.access.tls)
        return None

    def receive(self) -> ShellReply:
        """Waits for a message on the connection that has just executed a command.

        Raises:
            OSError: the connection is lost.
            ProtocolError: the message is malformed.
        """
        assert self._connection is not None
        return self._connection.receive()

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()

    def note_unsent(self) -> None:
        """Notes that a command was not sent, so an open transaction would be incomplete."""
        self._must_discard |= self.is_in_transaction

    def note_unanswered(self, name: bytes) -> UnansweredError:
        """Notes that a command got no reply; returns the error that describes its outcome."""
        no_reply = f"no reply to {escape(name)} from {self.server}"
        if self.is_in_transaction and name != b"EXEC":
            outcome, may_be_executed = "the transaction will not be executed", False
        elif name in self._repeatable:
            outcome, may_be_executed = "try again", False
        else:
            outcome = "the outcome is unknown, it was executed once or not at all"
            may_be_executed = True
        if name in {b"EXEC", b"DISCARD"}:
            self._end_transaction()
        return UnansweredError(f"{no_reply}: {outcome}", may_be_executed=may_be_executed)

    def connect(self, login: Access | None = None) -> ShellConnection:
        """Returns the connection, or a new one if the node has ended it.

        Args:
            login: replaces `access` if a new connection is made.

        Raises:
            NoServerError: all nodes have been tried.
        """
        if self._connection is not None:
            if self._connection.is_open:
                return self._connection
            self._connection.close()
            self._connection = None
            self._must_discard |= self.is_in_transaction or self._has_watched
        failures: dict[str, str] = {}
        for _ in range(len(self._round)):
            server = self._round[0]
            try:
                self._connection = self._prepared_connection(server, login or self.access)
            except (OSError, ProtocolError) as error:
                reason = tls_problem(error) or getattr(error, "strerror", None) or str(error)
                failures[server] = reason
                self._round.rotate(-1)
            else:
                self.server = server
                self.access = login or self.access
                return self._connection
        self.server = ""
        raise NoServerError(_unreachable(failures))

    def _prepared_connection(self, server: str, access: Access) -> ShellConnection:
        """Connects, and restores the database and the transaction of the last connection."""
        connection = ShellConnection(server, access)
        self._check_cluster(connection)
        descriptions = connection.call(b"COMMAND")
        if isinstance(descriptions, list):
            self._repeatable = _ABOUT_THE_CONNECTION.union(_names_of_reads(descriptions))
        if self.database:
            connection.require(b"SELECT", b"%d" % self.database)
        if not self._has_database:
            connection.call(b"SELECT", b"-1")  # fails, and so leaves none selected here too
        if self.is_in_transaction:
            connection.require(b"MULTI")
        return connection

    def _check_cluster(self, connection: ShellConnection) -> None:
        """Closes the connection and raises `PermissionError` if it leads to another cluster."""
        if connection.needs_login:
            return
        answer = parse_identity_reply(connection.call(IDENTITY_COMMAND))
        if answer is not None and not self._pin.admits(answer.cluster):
            connection.close()
            raise PermissionError(
                f"it belongs to cluster {answer.cluster}, and this shell has used cluster "
                f"{self._pin.cluster}: start another shell if you mean that cluster"
            )

    def _track_state(self, name: bytes, words: Sequence[bytes], reply: ShellReply) -> None:
        """Records how a command has changed the connection's state."""
        if isinstance(reply, ErrorReply) and reply.code != "EXECABORT":
            if len(words) > 1 and not self.is_in_transaction:
                self._has_watched |= name == b"WATCH" and reply.code != "NOAUTH"
                if name == b"SELECT" and matches_integer(words[1]):
                    self._has_database = int(words[1]) == self.database
            return
        if name == b"EXEC" and isinstance(reply, list) and self._queued_database is not None:
            self.database, self._has_database = self._queued_database, True
        match name:
            case b"SELECT" if self.is_in_transaction:
                self._queued_database = int(words[1])
            case b"SELECT":
                self.database, self._has_database = int(words[1]), True
            case b"MULTI":
                self.is_in_transaction = True
            case b"WATCH":
                self._has_watched = True
            case b"UNWATCH" if not self.is_in_transaction:
                self._has_watched = self._must_discard = False
            case b"EXEC" | b"DISCARD":
                self._end_transaction()
            case b"RESET":
                self._end_transaction()
                self.database, self._has_database = 0, True
                self.access = Access(tls=self.access.tls)

    def _end_transaction(self) -> None:
        self.is_in_transaction = self._has_watched = self._must_discard = False
        self._queued_database = None


def _unreachable(failures: dict[str, str]) -> str:
    reasons = "; ".join(f"{server}: {reason}" for server, reason in failures.items())
    if (advised := with_advice(reasons)) != reasons:
        do_all_reject = all(with_advice(each) != each for each in failures.values())
        return f"no server {'accepts this client' if do_all_reject else 'can be used'}: {advised}"
    text = f"no server can be reached: {reasons}"
    advice = advice_on(failures)
    return text if not advice or "(--client)" in text else f"{text}. {advice}"


def _names_of_reads(descriptions: list[ShellReply]) -> Iterator[bytes]:
    """Yields the names of the read-only commands in a `COMMAND` reply."""
    for description in descriptions:
        match description:
            case [bytes(name), _, list(flags), *_] if SimpleString("readonly") in flags:
                yield name.upper()
