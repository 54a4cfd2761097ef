"""The state of a program's connection, kept in the client so that it survives a change of node.

`WATCH` learns an index for each key, which holds on every node. The commands after `MULTI` wait
here, and `EXEC` sends everything as one `QUORATE.EXEC` in a session.
"""

import random
from typing import Any

from quorate.client.core.cluster_pin import ClusterPin
from quorate.client.core.errors import CommandError
from quorate.client.core.pipelines.blocking_commands import blocking_command
from quorate.client.core.pipelines.failover import Failover, NoRouteError
from quorate.client.core.pipelines.known_cluster import KnownCluster
from quorate.client.core.pipelines.runs import Handling, handling_of, next_run
from quorate.client.core.pipelines.sender import Sender, flatten_commands
from quorate.client.core.pipelines.steps import Steps, Words
from quorate.client.core.pipelines.subscriber import SUBSCRIPTION_COMMANDS, SubscriberState
from quorate.client.core.pipelines.waiting import BlockingCalls

_WITH_SUBCOMMANDS = frozenset({b"ACL", b"CLIENT", b"CONFIG"})
"""Their subcommands are sent in different ways."""
_SETTINGS = frozenset({"client|setname", "select"})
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
    b"CLIENT COMMAND CONFIG INFO LASTSAVE LATENCY ROLE SLOWLOG TIME WAIT WAITAOF".split()
)
"""As a node does, the client executes these after the transaction."""


class ClientState:
    """One connection as the program sees it. It takes the arguments of `Failover`.

    `reply_timeout_us` is how long the driver waits for a reply; a node is asked to wait less.
    """

    def __init__(
        self,
        cluster: KnownCluster,
        timeout_us: int | None,
        rng: random.Random,
        pin: ClusterPin | None = None,
        *,
        reply_timeout_us: int = 5_000_000,
    ) -> None:
        self._failover = Failover(cluster, timeout_us, rng, pin)
        self.outages = cluster.outages
        self._sender = Sender(cluster, self._failover, rng)
        self._blocking = BlockingCalls(self._failover, self._sender, reply_timeout_us)
        self._queue: list[Words] | None = None
        self._watched: dict[bytes, Words] = {}
        self._watched_in = 0  # `Failover.generation` at the first watched key

    def call(self, commands: list[Words], now: int, *, is_linked: bool) -> Steps[list[Any]]:
        """Executes commands in order, each once; returns their replies, errors included.

        Args:
            commands: one command, or the commands of a pipeline.
            now: the present time, in microseconds.
            is_linked: whether the driver still has the link of the last call. It has to drop the
                link and call `drop_queue` when a call ends with any exception.

        Raises:
            NotExecutedError: no command has changed anything, or ever will.
            OutcomeUnknownError: the first commands are executed once, and it is not known how many.
            Exception: a refusal that the driver has reported; nothing was executed.
        """
        self._begin(now, is_linked=is_linked)
        return self._call(commands)

    @property
    def user(self) -> bytes:
        """The name by which the last node knew this connection."""
        return self._failover.user

    def set_timeout(self, timeout_us: int | None) -> None:
        self._failover.timeout_us = timeout_us

    def _begin(self, now: int, *, is_linked: bool) -> None:
        self._failover.begin(now, is_linked=is_linked)
        self._sender.begin()
        self._blocking.is_popping = False

    def _call(self, commands: list[Words]) -> Steps[list[Any]]:
        replies: list[Any] = []
        try:
            while len(replies) < len(commands):
                arguments = commands[len(replies)]
                if self._queue is not None:
                    replies.append((yield from self._in_transaction(arguments, self._queue)))
                elif (handling := handling_of(arguments)) is Handling.ALONE:
                    replies.append((yield from self._alone(arguments)))
                elif handling is Handling.BLOCKING and (command := blocking_command(arguments)):
                    replies.append((yield from self._blocking.execute(command)))
                else:
                    send = self._sender.write if handling is Handling.WRITE else self._sender.read
                    replies += yield from send(next_run(commands, len(replies)))
        except NoRouteError as failure:
            raise self._sender.error_for(failure) from None
        return replies

    @property
    def is_popping(self) -> bool:
        """Whether closing the call's generator now could lose the element of a blocking pop.

        The driver then calls `cancel` instead, and goes on with `StepResult.interrupted`.
        """
        return self._blocking.is_popping

    def cancel(self, now: int) -> None:
        """Ends the wait of a blocking command, and makes a pop put back what it has just taken.

        The call then raises `NotExecutedError`, if that is true. Another thread may call this.
        """
        self._failover.cancel(now)

    def put_back(self, now: int, *, is_linked: bool) -> Steps[list[Any]]:
        """Undoes the last call, a blocking command; ends like a call that was cancelled."""
        self._begin(now, is_linked=is_linked)
        self.cancel(now)
        try:
            return [(yield from self._blocking.put_back())]
        except NoRouteError as failure:
            raise self._sender.error_for(failure) from None

    def new_subscriber(self) -> SubscriberState:
        """Returns the state for subscriptions with this connection's login, on a second link."""
        return SubscriberState(self._failover.for_second_link())

    def drop_queue(self) -> None:
        """Leaves `MULTI`. Watched keys stay, because a pipeline may still rely on them."""
        self._queue = None

    def _alone(self, arguments: Words) -> Steps[Any]:
        length = 2 if arguments[0].upper() in _WITH_SUBCOMMANDS else 1
        name = b"|".join(arguments[:length]).lower().decode("latin-1")
        match name:
            case "multi" if len(arguments) == 1:
                self._queue = []
                return b"OK"
            case "watch" if len(arguments) > 1:
                return (yield from self._watch(arguments[1:]))
            case "unwatch" if len(arguments) == 1:
                self._watched = {}
                return b"OK"
            case "reset" if len(arguments) == 1:
                self._queue, self._watched, self._failover.settings = None, {}, {}
                self._failover.unlink()
                return b"RESET"
            case "select" if self._watched:
                return CommandError("SELECT after WATCH is not supported: use another client")
            case _:
                return (yield from self._on_node(name, arguments))

    def _on_node(self, name: str, arguments: Words) -> Steps[Any]:
        match name:
            case "auth":
                return (yield from self._log_in(arguments))
            case "hello" if len(arguments) > 1:
                return CommandError("HELLO takes no arguments here: use the options of the client")
            case "client|reply":
                return CommandError("CLIENT REPLY is not supported: each call needs its reply")
            case "client|tracking":
                return CommandError("CLIENT TRACKING is not supported here: use redis.Redis")
            case "monitor":
                return CommandError("MONITOR is not supported here: use redis.Redis for one node")
            case _ if arguments[0].upper() in SUBSCRIPTION_COMMANDS:
                return CommandError(f"{name.upper()} is not supported in a pipeline: use pubsub()")
            case _ if name in _NOT_REPEATED:
                return (yield from self._sender.send_once(arguments))
        (reply,) = yield from self._sender.read([arguments])
        if name in _SETTINGS and not isinstance(reply, Exception):
            self._failover.settings[name] = arguments
        return reply

    def _log_in(self, arguments: Words) -> Steps[Any]:
        failover, before = self._failover, self._failover.settings
        try:
            yield from failover.link()
        except NoRouteError as failure:
            if failure.refusal is None:
                raise
            # The earlier password may have been changed.
            failover.settings = before | {"auth": arguments}
        try:
            (reply,) = yield from self._sender.read([arguments])
        finally:
            failover.settings = before
        if not isinstance(reply, Exception):
            failover.settings["auth"] = arguments
            failover.user = arguments[1] if len(arguments) > 2 else b"default"
        return reply

    def _watch(self, keys: Words) -> Steps[Any]:
        (found,) = yield from self._sender.read([[b"QUORATE.WATCH", *keys]])
        if isinstance(found, Exception):
            return found
        if not self._watched:
            self._watched_in = self._failover.generation
        for key, (index, exists) in zip(keys, found, strict=True):
            self._watched.setdefault(key, [b"%d" % index, b"%d" % exists, key])
        return b"OK"

    def _in_transaction(self, arguments: Words, queue: list[Words]) -> Steps[Any]:
        match arguments[0].upper():
            case b"EXEC":
                return (yield from self._execute(queue))
            case b"DISCARD":
                self._queue, self._watched = None, {}
                return b"OK"
            case b"RESET":
                return (yield from self._alone(arguments))
            case b"MULTI":
                return CommandError("MULTI calls can not be nested")
            case b"WATCH":
                return CommandError("WATCH inside MULTI is not allowed")
            case _:
                queue.append(arguments)
                return b"QUEUED"

    def _execute(self, queue: list[Words]) -> Steps[Any]:
        request = [b"QUORATE.EXEC", b"%d" % len(self._watched)]
        request += [word for watched in self._watched.values() for word in watched]
        watched_in = self._watched_in if self._watched else None
        self._queue, self._watched = None, {}
        local = {
            n: each for n, each in enumerate(queue) if each[0].upper() in _LOCAL_IN_TRANSACTIONS
        }
        request += flatten_commands(
            [[b"PING"] if n in local else each for n, each in enumerate(queue)]
        )
        (reply,) = yield from self._sender.write([request], watched_in)
        if isinstance(reply, list):
            for position, arguments in local.items():
                reply[position] = yield from self._alone(arguments)
        return reply
