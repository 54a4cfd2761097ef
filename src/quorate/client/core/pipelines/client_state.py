"""Turns an application's Redis commands into link requests, and keeps the connection's state.

Redis keeps the login, the selected database, watched keys and queued commands on the server. Here
the client keeps them, so that they survive a failover to another node.

`WATCH` fetches a log index for each key, which is valid on every node. The commands after `MULTI`
are queued here, and `EXEC` sends everything as one `QUORATE.EXEC` in a session.

As on a node, a failed `SELECT` or `WATCH` fails the commands that rely on it. But a pool gives the
connection to others, who know nothing of the error, so the failure is forgotten at that point.
"""

from typing import Any

from quorate.client.core.engine.route import Profile
from quorate.client.core.errors import is_error
from quorate.client.core.pipelines.errors import ClusterMovedError, NoRouteError
from quorate.client.core.pipelines.replies import elements_of, value_of
from quorate.client.core.pipelines.requests import Repeat, RequestPlan, Words
from quorate.client.core.pipelines.runs import (
    Handling,
    flatten_commands,
    handling_of,
    is_batch,
    next_run,
)
from quorate.client.core.pipelines.sender import Sender
from quorate.client.core.pipelines.subscriptions import SUBSCRIPTION_COMMANDS
from quorate.client.core.pipelines.waiting import (
    MAX_SLICE_US,
    BlockingCalls,
    BlockingCommand,
    blocking_command,
)
from quorate.client.core.pops import is_pop
from quorate.protocol.replies import ErrorReply

_WITH_SUBCOMMANDS = frozenset({b"ACL", b"CLIENT", b"CONFIG"})
"""The commands whose handling depends on the subcommand."""
_MAX_DIGITS = 20
_ALONE, _BLOCKING, _WRITE = Handling.ALONE, Handling.BLOCKING, Handling.WRITE
_NOT_REPEATED = frozenset(
    {
        "acl|deluser",
        "acl|setuser",
        "client|kill",
        "client|unblock",
        "config|set",
        "debug",
        "quorate.ask",
        "quorate.member",
    }
)
_LOCAL_IN_TRANSACTIONS = frozenset(
    b"CLIENT CLUSTER COMMAND CONFIG INFO LASTSAVE LATENCY ROLE SLOWLOG TIME WAIT WAITAOF".split()
)
"""Inside `MULTI`, these commands are executed after the transaction, as a node would do."""
_NO_DATABASE = ErrorReply("ERR", "no database is selected, since a SELECT has failed")
_LOST_WATCH = ErrorReply("EXECABORT", "Transaction discarded because WATCH has failed")


class ClientState:
    """One connection as the application sees it.

    Args:
        profile: the connection's initial state, which `RESET` restores.
        timeout_us: how long to retry while nodes keep failing; None for no limit.
        slice_us: how long one request of a blocking command may wait on a node. A frozen node is
            noticed only after this time.
    """

    def __init__(
        self, profile: Profile, timeout_us: int | None, *, slice_us: int = MAX_SLICE_US
    ) -> None:
        self.sender = Sender(profile, timeout_us)
        self._first_profile = profile
        self._blocking = BlockingCalls(self.sender, slice_us)
        self._queue: list[Words] | None = None
        self._watched: dict[bytes, Words] = {}
        self._watched_in: int | None = None  # the cluster's generation at the first watched key
        self._unwatched: set[bytes] = set()
        """The keys whose `WATCH` has failed. `EXEC` executes nothing while there are any."""
        self._has_database = True

    def call(self, commands: list[Words], now: int) -> RequestPlan[list[Any]]:
        """Executes commands in order, each once; returns their replies, including errors.

        Raises:
            NotExecutedError: no command has changed anything, or ever will.
            OutcomeUnknownError: the first N commands are each executed once, and N is unknown.
        """
        self.sender.begin(now)
        return self._call(commands)

    def _call(self, commands: list[Words]) -> RequestPlan[list[Any]]:
        replies: list[Any] = []
        try:
            while len(replies) < len(commands):
                arguments = commands[len(replies)]
                if self._queue is not None:
                    replies.append((yield from self._in_transaction(arguments, self._queue)))
                elif (handling := handling_of(arguments)) is _ALONE:
                    replies.append((yield from self._alone(arguments)))
                elif not self._has_database:
                    replies.append(_NO_DATABASE)
                elif handling is _BLOCKING and (command := blocking_command(arguments)):
                    replies.append((yield from self._blocking.execute(command)))
                else:
                    run = commands if len(commands) == 1 else next_run(commands, len(replies))
                    is_write = handling is _WRITE or (len(run) > 1 and is_batch(run))
                    plan = self.sender.write(run) if is_write else self.sender.read(run)
                    replies += yield from plan
        except NoRouteError as failure:
            raise self.sender.error_for(failure) from None
        return replies

    def await_ticket(self, command: BlockingCommand, now: int) -> RequestPlan[list[Any]]:
        """Like `call` for one blocking command, but only waits for a ticket and pops nothing."""
        self.sender.begin(now)
        return self._await_ticket(command)

    def _await_ticket(self, command: BlockingCommand) -> RequestPlan[list[Any]]:
        try:
            return [(yield from self._blocking.await_ticket(command))]
        except NoRouteError as failure:
            raise self.sender.error_for(failure) from None

    def forget_failures(self) -> None:
        """Frees the connection's next user from the effects of a failed `SELECT` or `WATCH`."""
        self._unwatched.clear()
        self._has_database = True

    def drop_queue(self) -> None:
        """Leaves `MULTI`. Watched keys stay, because a pipeline may still rely on them."""
        self._queue = None

    def _alone(self, arguments: Words) -> RequestPlan[Any]:
        length = 2 if arguments[0].upper() in _WITH_SUBCOMMANDS else 1
        name = b"|".join(arguments[:length]).lower().decode("latin-1")
        match name:
            case "multi" if len(arguments) == 1:
                self._queue = []
                return b"OK"
            case "watch" if len(arguments) > 1:
                return (yield from self._watch(arguments[1:]))
            case "unwatch" if len(arguments) == 1:
                self._watched, self._unwatched = {}, set()
                return b"OK"
            case "reset" if len(arguments) == 1:
                self._end_transaction()
                self.sender.profile, self._has_database = self._first_profile, True
                return b"RESET"
            case "select":
                current = [arguments[0], b"%d" % self.sender.profile.database]
                self._has_database = arguments == current  # remains if the request times out
                reply = yield from self._on_node(name, arguments)
                if not is_error(value_of(reply)):
                    self._has_database = True
                elif not self._has_database:  # the node has deselected the private link's database
                    yield from self._on_node(name, current)
                return reply
            case _:
                return (yield from self._on_node(name, arguments))

    def _end_transaction(self) -> None:
        self._queue, self._watched = None, {}
        self._unwatched.clear()

    def _on_node(self, name: str, arguments: Words) -> RequestPlan[Any]:
        match name:
            case "select" if self._watched:
                return _refusal("SELECT after WATCH is not supported: use another client")
            case "hello" if len(arguments) > 1:
                return _refusal("HELLO takes no arguments here: use the options of the client")
            case "client|reply":
                return _refusal("CLIENT REPLY is not supported: each call needs its reply")
            case "client|tracking":
                return _refusal("CLIENT TRACKING is not supported here: use redis.Redis")
            case "monitor":
                return _refusal("MONITOR is not supported here: use redis.Redis for one node")
            case _ if arguments[0].upper() in SUBSCRIPTION_COMMANDS:
                return _refusal(f"{name.upper()} is not supported in a pipeline: use pubsub()")
        repeat = Repeat.NEVER if name in _NOT_REPEATED else Repeat.FREELY
        request = self.sender.request([arguments], repeat)
        request.is_private, request.next_profile = True, self._profile_after(name, arguments)
        replies: list[Any] = []
        try:
            replies = yield from self.sender.send(request)
        except NoRouteError as failure:
            if name != "auth" or failure.refusal is None or request.next_profile is None:
                raise
            request.profile = request.next_profile  # the earlier password may have been changed
        (reply,) = replies or (yield from self.sender.send(request))
        if request.next_profile is not None and not is_error(value_of(reply)):
            earlier, self.sender.profile = self.sender.profile, request.next_profile
            if name == "auth" and earlier.database:
                yield from self._keep_database(earlier)
        return reply

    def _keep_database(self, earlier: Profile) -> RequestPlan[None]:
        """Lets later connections select the database even if the new user may not run `SELECT`."""
        request = self.sender.request([[b"SELECT", b"%d" % earlier.database]], Repeat.FREELY)
        request.is_private = True
        (reply,) = yield from self.sender.send(request)
        if is_error(value_of(reply)):
            self.sender.profile = earlier.with_login(self.sender.profile.login, may_select=False)

    def _profile_after(self, name: str, arguments: Words) -> Profile | None:
        profile = self.sender.profile
        match name, arguments:
            case "auth", _:
                return profile.with_login(tuple(arguments))
            case "select", [_, number] if number.isdigit() and len(number) < _MAX_DIGITS:
                return profile.with_database(int(number))
            case "client|setname", [_, _, client_name]:
                return profile._replace(name=client_name)
        return None

    def _watch(self, keys: Words) -> RequestPlan[Any]:
        self._unwatched.update(keys)
        if not self._has_database:
            return _NO_DATABASE
        (reply,) = yield from self.sender.read([[b"QUORATE.WATCH", *keys]])
        if is_error(found := value_of(reply)):
            return reply
        self._unwatched.difference_update(keys)
        if not self._watched:
            self._watched_in = self.sender.generation
        for key, (index, exists) in zip(keys, found, strict=True):
            self._watched.setdefault(key, [b"%d" % index, b"%d" % exists, key])
        return b"OK"

    def _in_transaction(self, arguments: Words, queue: list[Words]) -> RequestPlan[Any]:
        match arguments[0].upper():
            case b"EXEC":
                return (yield from self._execute(queue))
            case b"DISCARD":
                self._end_transaction()
                return b"OK"
            case b"RESET":
                return (yield from self._alone(arguments))
            case b"MULTI":
                return _refusal("MULTI calls can not be nested")
            case b"WATCH":
                return _refusal("WATCH inside MULTI is not allowed")
            case _:
                queue.append(arguments)
                return b"QUEUED"

    def _execute(self, queue: list[Words]) -> RequestPlan[Any]:
        if self._unwatched or not self._has_database:
            self._end_transaction()
            return _LOST_WATCH if self._has_database else _NO_DATABASE
        request = [b"QUORATE.EXEC", b"%d" % len(self._watched)]
        request += [word for watched in self._watched.values() for word in watched]
        watched_in = self._watched_in if self._watched else None
        self._end_transaction()
        local = {
            n: each for n, each in enumerate(queue) if each[0].upper() in _LOCAL_IN_TRANSACTIONS
        }
        request += flatten_commands(
            [[b"PING"] if n in local else each for n, each in enumerate(queue)]
        )
        write = self.sender.request([request], Repeat.IN_SESSION)
        write.has_pops = is_pop(request)
        if watched_in is not None:
            write.generation = watched_in
        try:
            (reply,) = yield from self.sender.send(write)
        except ClusterMovedError:
            if self.sender.has_written:
                raise
            return None  # as if a watched key had changed
        if local and isinstance(value_of(reply), list):
            reply = elements_of(reply)
            for position, arguments in local.items():
                reply[position] = yield from self._alone(arguments)
        return reply


def _refusal(text: str) -> ErrorReply:
    return ErrorReply("ERR", text)
