"""The import's client for the destination Quorate cluster.

Writes go through a session, so each command is executed once and in order, even if a node fails.
`Sizes` probes the cluster's limits on key and value sizes.
"""

import random
import sys
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from quorate.client.connection.access import Access
from quorate.client.connection.ask import parse_status
from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.interface import DriverCall
from quorate.client.core.engine.route import KnownCluster, Profile, Route
from quorate.client.core.errors import OutcomeUnknownError
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.replies import FastParser
from quorate.client.core.pipelines.requests import Repeat, RequestPlan, Words
from quorate.client.core.pipelines.runs import next_run
from quorate.client.core.pipelines.sender import Sender
from quorate.client.core.settings import ClerkSettings
from quorate.client.drivers.blocking import BlockingDriver
from quorate.client.drivers.dialer import Dialer
from quorate.kv.data.feed_definition import INTERNAL_PREFIX, is_lasting
from quorate.kv.data.keyspace import DATABASES
from quorate.migration.connection import ReplyError
from quorate.migration.reports import ImportFailedError
from quorate.protocol.replies import ErrorReply
from quorate.runtime.clock import monotonic_us
from quorate.transfer.records import CLOCK_SCRIPT
from quorate.wire.announcement import LEVELS

FIRST_CONTACT_US = 5_000_000
MAX_OUTAGE_US = 60_000_000
"""The longest outage of the whole cluster that the import survives after its first contact."""
_SETTINGS = ClerkSettings(connect_timeout_us=5_000_000, reply_timeout_us=15_000_000)


class ClusterLostError(ImportFailedError):
    """The cluster is unavailable, or rejects the import's requests."""


class Target:
    """A cluster client that runs one call at a time. The methods may raise `ClusterLostError`."""

    def __init__(self, servers: Sequence[str], access: Access) -> None:
        self.servers, self.access = servers, access
        self.username = access.username
        self.has_written = False
        """Whether the cluster may have changed."""
        self.has_streams = False
        """Whether the cluster's feature level supports streams. Set by `connect`."""
        self._cluster = cluster = KnownCluster(tuple(servers))
        cluster.outages.notices = deque(maxlen=0)  # the import has its own reports
        route = Route(cluster, ClusterPin(follows=False), _SETTINGS, Profile(access.login))
        dialer = Dialer(access.tls, _SETTINGS.connect_timeout_us, partial(FastParser, ReplyError))
        self._link = BlockingDriver(partial(CommandLink, route, random.Random()), dialer, cluster)
        self._sender = Sender(route.profile, FIRST_CONTACT_US)
        self._under_way: tuple[RequestPlan[list[Any]], DriverCall] | None = None

    def connect(self) -> None:
        """Finds a node, with a short timeout because the addresses may be wrong."""
        self.read(0, [[b"PING"]])
        self._sender.timeout_us = MAX_OUTAGE_US
        (reply,) = self.read(0, [[b"XLEN", b""]])
        self.has_streams = "unknown command" not in str(reply)

    def close(self) -> None:
        self.abandon()
        self._link.post(CommandLink.release)

    def finish(self) -> None:
        """If there is a connection, ends the session and closes the connection."""
        self.abandon()
        self._link.post(CommandLink.close)

    def abandon(self) -> None:
        """Cancels an interrupted call. The next write fences it, so it cannot execute later."""
        under_way, self._under_way = self._under_way, None
        if under_way is not None:
            self._link.abandon(under_way[1])

    def ask(self, database: int, *arguments: bytes) -> Any:  # noqa: ANN401 - a reply
        """Runs a read that is expected to succeed, and returns the reply."""
        (reply,) = self.read(database, [list(arguments)])
        if isinstance(reply, Exception):
            raise ClusterLostError(f"the cluster refuses {arguments[0].decode()}: {reply}")
        return reply

    def level(self) -> int:
        """Returns the cluster's feature level, or this release's if the cluster does not tell."""
        (reply,) = self.read(0, [[b"QUORATE.STATUS"]])
        status = parse_status(reply) if isinstance(reply, bytes) else None
        return min(status.level, LEVELS.highest) if status else LEVELS.highest

    def feed_streams(self) -> set[bytes]:
        """Returns the change feeds' stream keys. They are in database 0 and survive a flush."""
        (feeds,) = self.read(0, [[b"QUORATE.FEED", b"LIST"]])
        if isinstance(feeds, Exception):  # feature levels below 7 reject the command
            return set()
        return {feed[0] for feed in feeds}

    def count_keys(self) -> int:
        """Returns the number of keys, excluding those that survive a flush."""
        sizes: list[int] = [self.ask(database, b"DBSIZE") for database in range(DATABASES)]
        lasting = sum(self._count_lasting(database) for database, size in enumerate(sizes) if size)
        return sum(sizes) - lasting - len(self.feed_streams())

    def _count_lasting(self, database: int) -> int:
        cursor, count = b"0", 0
        while True:
            options = (b"MATCH", INTERNAL_PREFIX + b"*", b"COUNT", b"10000")
            cursor, names = self.ask(database, b"SCAN", cursor, *options)
            count += sum(map(is_lasting, names))
            if cursor == b"0":
                return count

    def time_ms(self) -> int:
        """Returns the Unix time according to the nodes' clocks."""
        return _as_ms(self.ask(self._sender.profile.database, b"TIME"))

    def date_ms(self) -> int | None:
        """Returns the cluster's Unix time, or None if the user may not run scripts.

        Keys expire by this time. A node's status also reports it, but reading the status requires
        operator permissions.
        """
        (reply,) = self.read(self._sender.profile.database, [[b"EVAL_RO", CLOCK_SCRIPT, b"0"]])
        return None if isinstance(reply, Exception) else _as_ms(reply)

    def read(self, database: int, commands: list[Words]) -> list[Any]:
        self._begin(self._plan(database, commands, is_write=False))
        return self.await_replies()

    def write(self, database: int, commands: list[Words]) -> list[Any]:
        """Runs writes and returns the replies. A command with an error reply changed nothing."""
        self.begin_write(database, commands)
        return self.await_replies()

    def begin_write(self, database: int, commands: list[Words]) -> None:
        """Sends writes without waiting, so the caller can prepare more before `await_replies`."""
        self.has_written = True
        self._begin(self._plan(database, commands, is_write=True))

    def _begin(self, plan: RequestPlan[list[Any]]) -> None:
        assert self._under_way is None
        self._sender.begin(monotonic_us())
        call = DriverCall(next(plan))
        self._under_way = plan, call
        self._link.submit(call)
        self._link.wait_until_sent()

    def await_replies(self) -> list[Any]:
        assert self._under_way is not None
        plan, first = self._under_way
        first.request.progress_at = monotonic_us()  # the caller's work is not an outage
        try:
            self._link.wait_until(lambda: first.outcome)
            assert first.outcome is not None
            result = first.outcome.result
            while True:
                self._under_way = _, call = plan, DriverCall(plan.send(result))
                result = self._link.complete(call)
        except StopIteration as end:
            self._under_way = None
            return [
                ReplyError(str(each)) if type(each) is ErrorReply else each for each in end.value
            ]
        except (NoRouteError, OutcomeUnknownError) as error:
            servers = ",".join(self._cluster.given)
            raise ClusterLostError(f"cannot use the cluster at {servers}: {error}") from None
        finally:
            self.abandon()

    def _plan(
        self, database: int, commands: list[Words], *, is_write: bool
    ) -> RequestPlan[list[Any]]:
        assert commands
        sender = self._sender
        if database != sender.profile.database:
            select = sender.request([[b"SELECT", b"%d" % database]], Repeat.FREELY)
            select.next_profile = sender.profile._replace(database=database)
            (reply,) = yield from sender.send(select)
            if isinstance(reply, ErrorReply):
                raise ClusterLostError(f"the cluster refuses SELECT: {reply}")
            sender.profile = select.next_profile
        repeat = Repeat.IN_SESSION if is_write else Repeat.FREELY
        replies: list[Any] = []
        while len(replies) < len(commands):
            run = next_run(commands, len(replies))
            replies += yield from sender.send(sender.request(run, repeat))
        return replies


def check_fatal(reply: object) -> None:
    """Fails the import if the reply is an error that affects more than one key."""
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

    No command reports these limits, but a node enforces them on reads as well as writes, so this
    class probes with reads. It only probes lengths that earlier results have not already settled.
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
