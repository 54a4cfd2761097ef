"""The cluster that an import writes: each command once and in order, whichever node fails."""

import random
import sys
import time
from collections.abc import Callable, Generator, Sequence
from typing import Any

from quorate.client.connection.access import Access
from quorate.client.core.cluster_pin import ClusterPin
from quorate.client.core.errors import OutcomeUnknownError, ReplyLostError
from quorate.client.core.pipelines.failover import Failover, NoRouteError
from quorate.client.core.pipelines.known_cluster import KnownCluster
from quorate.client.core.pipelines.runs import next_run
from quorate.client.core.pipelines.sender import Sender
from quorate.client.core.pipelines.steps import Exchange, OpenLink, Pause, StepResult, Steps, Words
from quorate.kv.data.keyspace import DATABASES
from quorate.runtime.clock import monotonic_us
from quorate.tools.importing.connection import ImportConnection, is_refusal, reason_of
from quorate.tools.importing.reports import ImportFailedError

FIRST_CONTACT_US = 5_000_000
MAX_OUTAGE_US = 60_000_000
"""The longest outage of the whole cluster that the import survives after its first contact."""
REPLY_TIMEOUT_S = 15.0

_PendingCall = Generator[None, None, list[Any]]
"""Yields whenever it has sent something, and returns the replies."""


class ClusterLostError(ImportFailedError):
    """The cluster does not serve the import."""


class Target:
    """A client with one call at a time. Its methods raise `ClusterLostError`."""

    def __init__(self, servers: Sequence[str], access: Access) -> None:
        self.has_written = False
        """Whether the cluster may have changed."""
        self.has_streams = False
        """Whether its feature level has streams; known after `connect`."""
        self._access = access
        self._cluster = KnownCluster(tuple(servers))
        self._pin = ClusterPin(follows=False)
        self._connection: ImportConnection | None = None
        self._under_way: _PendingCall | None = None
        self._reset_failover(FIRST_CONTACT_US)

    def _reset_failover(self, timeout_us: int) -> None:
        rng = random.Random()
        self._failover = Failover(self._cluster, timeout_us, rng, self._pin)
        self._sender = Sender(self._cluster, self._failover, rng)
        self._database = 0

    def connect(self) -> None:
        """Finds a node, with a short timeout because the addresses may be wrong."""
        self.read(0, [[b"PING"]])
        self._reset_failover(MAX_OUTAGE_US)
        (reply,) = self.read(0, [[b"XLEN", b""]])
        self.has_streams = "unknown command" not in str(reply)

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def finish(self) -> None:
        """Ends the session, if there is a connection, and closes that."""
        if self._connection is not None and self._under_way is None:
            self._connection.close_after(self._cluster.close_sessions(monotonic_us()))
        self.close()

    def abandon(self) -> None:
        """Cancels a call that was interrupted. The next write fences it in the session."""
        if self._under_way is not None:
            self._under_way.close()
            self._under_way = None
        self.close()

    def ask(self, database: int, *arguments: bytes) -> Any:  # noqa: ANN401 - a reply
        """Returns the reply to a read that has no reason to fail."""
        (reply,) = self.read(database, [list(arguments)])
        if isinstance(reply, Exception):
            raise ClusterLostError(f"the cluster refuses {arguments[0].decode()}: {reply}")
        return reply

    def feed_streams(self) -> set[bytes]:
        """Returns the keys of the feeds, which are in database 0 and which no flush removes."""
        (feeds,) = self.read(0, [[b"QUORATE.FEED", b"LIST"]])
        if isinstance(feeds, Exception):  # levels before 7 refuse it
            return set()
        return {feed[0] for feed in feeds}

    def count_keys(self) -> int:
        """Returns the number of keys without the streams of feeds."""
        keys: int = sum(self.ask(database, b"DBSIZE") for database in range(DATABASES))
        return keys - len(self.feed_streams())

    def time_ms(self) -> int:
        """Returns the time by the clocks of the nodes."""
        return _as_ms(self.ask(self._database, b"TIME"))

    def date_ms(self) -> int | None:
        """Returns the date by which keys expire; None if the user may not run scripts.

        The status of a node has it too, but needs an operator's permissions.
        """
        (reply,) = self.read(self._database, [[b"EVAL_RO", b"return redis.call('TIME')", b"0"]])
        return None if isinstance(reply, Exception) else _as_ms(reply)

    def read(self, database: int, commands: list[Words]) -> list[Any]:
        self._begin(self._steps(database, commands, is_write=False))
        return self.await_replies()

    def write(self, database: int, commands: list[Words]) -> list[Any]:
        """Returns the replies. An error among them means that its command has changed nothing."""
        self.begin_write(database, commands)
        return self.await_replies()

    def begin_write(self, database: int, commands: list[Words]) -> None:
        """Sends commands, so that the caller can prepare the next ones until `await_replies`."""
        self.has_written = True
        self._begin(self._steps(database, commands, is_write=True))

    def _begin(self, steps: Steps[list[Any]]) -> None:
        assert self._under_way is None
        self._failover.begin(monotonic_us(), is_linked=self._connection is not None)
        self._sender.begin()
        call = self._drive(steps)
        next(call)
        self._under_way = call

    def await_replies(self) -> list[Any]:
        call, self._under_way = self._under_way, None
        assert call is not None
        self._failover.begin(monotonic_us(), is_linked=True)  # the caller's work is not an outage
        try:
            while True:
                next(call)
        except StopIteration as end:
            replies: list[Any] = end.value
            return replies

    def _steps(self, database: int, commands: list[Words], *, is_write: bool) -> Steps[list[Any]]:
        assert commands
        if database != self._database:
            select = [b"SELECT", b"%d" % database]
            (reply,) = yield from self._sender.read([select])
            if isinstance(reply, Exception):
                raise ClusterLostError(f"the cluster refuses SELECT: {reply}")
            self._failover.settings["select"], self._database = select, database
        send = self._sender.write if is_write else self._sender.read
        replies: list[Any] = []
        while len(replies) < len(commands):
            replies += yield from send(next_run(commands, len(replies)))
        return replies

    def _drive(self, steps: Steps[list[Any]]) -> _PendingCall:
        try:
            step = next(steps)
            while True:
                result = StepResult()
                try:
                    match step:
                        case OpenLink(address):
                            self.close()
                            self._connection = ImportConnection(
                                address, self._access, REPLY_TIMEOUT_S
                            )
                        case Exchange(commands):
                            assert self._connection is not None
                            result.is_sent = True
                            self._connection.send(commands)
                            yield
                            result.replies = self._connection.replies(len(commands))
                        case Pause(duration_us):
                            time.sleep(duration_us / 1e6)
                except OSError as error:
                    result.failure = ConnectionError(reason_of(error))
                    result.is_refusal = is_refusal(error)
                result.now = monotonic_us()
                step = steps.send(result)
        except StopIteration as end:
            replies: list[Any] = end.value
            return replies
        except (NoRouteError, OutcomeUnknownError, ReplyLostError) as error:
            self.close()
            servers = ",".join(self._cluster.given)
            raise ClusterLostError(f"cannot use the cluster at {servers}: {error}") from None
        finally:
            steps.close()  # returns the session


def check_fatal(reply: object) -> None:
    """Ends the import at an error that does not concern one key alone."""
    if not isinstance(reply, Exception):
        return
    if str(reply).startswith("OOM"):
        raise ImportFailedError(
            "the cluster has reached its maxmemory: raise it with `CONFIG SET maxmemory SIZE`"
        )
    if str(reply).startswith(("NOPERM", "NOAUTH")):
        raise ClusterLostError(f"the cluster refuses: {reply}")


def _as_ms(time_reply: list[bytes]) -> int:
    seconds, microseconds = time_reply
    return int(seconds) * 1000 + int(microseconds) // 1000


class Sizes:
    """Finds out whether the nodes accept a key or a member of a given length.

    A node checks the sizes in a read as in a write, and has no command that reports its limits. It
    is asked only about lengths that earlier answers do not decide.
    """

    def __init__(self, target: Target) -> None:
        self._names = _Limit(target, lambda name: [b"EXISTS", name])
        self._members = _Limit(target, lambda member: [b"SISMEMBER", b"", member])

    def refusal(self, name: bytes, member: bytes) -> str | None:
        """Returns the error that a write of this member to this key would get."""
        return self._names.refusal(name) or self._members.refusal(member)


class _Limit:
    def __init__(self, target: Target, probe: Callable[[bytes], Words]) -> None:
        self._target = target
        self._probe = probe
        self._longest_accepted, self._shortest_refused = 0, sys.maxsize
        self._refusal = ""

    def refusal(self, word: bytes) -> str | None:
        if self._longest_accepted < len(word) < self._shortest_refused:
            (reply,) = self._target.read(0, [self._probe(word)])
            if "exceeds maximum" in str(reply):
                self._shortest_refused, self._refusal = len(word), str(reply)
            else:
                self._longest_accepted = len(word)
        return self._refusal if len(word) >= self._shortest_refused else None
