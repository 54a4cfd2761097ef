"""Drives the core of a Clerk by hand: the test plays its driver and its nodes.

Each method reports one event and returns the core's output as lines: `connect` and `disconnect` are
orders to the driver, `> ...` is a request, and `1 = ...` is the outcome of call 1. Unless a test
names a connection, the event concerns the one that the core made or sent a request on last. Each
node tells its cluster by itself, and that query is not shown.
"""

import random

from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.operations import append, get, put
from quorate.client.core.clerk.requests import Ticket
from quorate.client.core.errors import ClerkError
from quorate.client.core.outages import OutageWatch
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.replies import ErrorReply
from quorate.wire.cluster_identity import IDENTITY_COMMAND

SERVERS = ("a:1", "b:1", "c:1")
FIXED = ClerkSettings(learns_servers=False)
"""The Clerk uses only the servers that it was given."""
OK = b"OK"
IDENTITY = [b"own", b"1", 1, 0, []]


class NoSkips(random.Random):
    """Makes a Clerk number its writes 1, 2, 3, and so on."""

    def randbytes(self, n):
        return bytes(n)


class ScriptedClerk:
    """One core and its clock, which stands still except in `wait`."""

    def __init__(self, servers=SERVERS, settings=FIXED, login=(), rng=None):
        self.outages = OutageWatch()
        self.core = ClerkCore(servers, rng or NoSkips(1), settings, login, self.outages)
        self.now = 0
        self.connection = 0
        self.servers = {}
        self.errors = {}
        self.logging_in = set()
        self.clusters = {}
        """Replies to `QUORATE.IDENTITY` by server, where they are not `IDENTITY`."""

    def call(self, operation, timeout=None):
        deadline = None if timeout is None else self.now + round(timeout * 1_000_000)
        self.core.call(operation, self.now, deadline)
        return self.drain()

    def abandon(self, ticket):
        self.core.abandon(Ticket(ticket), self.now)
        return self.drain()

    def close(self):
        self.core.close(self.now)
        return self.drain()

    def number_of(self, connection):
        """Returns the number of the last connection, or of the last one to a server."""
        if isinstance(connection, str):
            return max(number for number, server in self.servers.items() if server == connection)
        return connection or self.connection

    def connected(self, connection=None):
        self.core.connected(self.number_of(connection), self.now)
        return self.drain()

    def lost(self, connection=None):
        self.core.connection_lost(self.number_of(connection), self.now)
        return self.drain()

    def reply(self, *replies, connection=None):
        for reply in replies:
            number = self.number_of(connection)
            self.core.received(number, reply, self.now)
            if number in self.logging_in:
                self.logging_in.remove(number)
                self.tell_cluster(number)
        return self.drain()

    def tell_cluster(self, number):
        self.core.received(number, self.clusters.get(self.servers[number], IDENTITY), self.now)

    def refuse(self, text):
        code, _, rest = text.partition(" ")
        return self.reply(ErrorReply(code, rest))

    def progress(self, connection=None):
        """Reports that bytes have moved."""
        self.core.progressed(self.number_of(connection), self.now)

    def wait(self, seconds=None):
        """Lets this much time pass, or as much as it takes until the core has output."""
        if seconds is not None:
            self.now += round(seconds * 1_000_000)
            self.core.wake(self.now)
            return self.drain()
        lines = []
        while not lines:
            deadline = self.core.deadline()
            assert deadline is not None, "the core has no deadline"
            assert deadline > self.now, "the core would spin"
            self.now = deadline
            self.core.wake(self.now)
            lines = self.drain()
        return lines

    def drain(self):
        ready = self.core.take_ready()
        lines = ["disconnect" for number in ready.disconnect if self.servers.pop(number)]
        for connect in ready.connect:
            self.connection = connect.number
            self.servers[connect.number] = connect.server
            lines.append(f"connect {connect.server}")
        for number, requests in ready.requests.items():
            assert number in self.servers
            self.connection = number
            lines += [
                f"> {b' '.join(request).decode()}"
                for request in requests
                if request != (IDENTITY_COMMAND,)
            ]
        for outcome in ready.outcomes:
            if isinstance(outcome.result, ClerkError):
                self.errors[outcome.ticket] = outcome.result
                lines.append(f"{outcome.ticket} = {type(outcome.result).__name__}")
            else:
                lines.append(f"{outcome.ticket} = {outcome.result!r}")
        for number, requests in ready.requests.items():
            if requests[0] == (IDENTITY_COMMAND,):
                self.tell_cluster(number)
                lines += self.drain()
            elif requests[0][0] == b"AUTH" and (IDENTITY_COMMAND,) in requests:
                self.logging_in.add(number)
        return lines

    def reconnect(self, to="b:1"):
        """Waits for the next connection; its server answers that it is the leader."""
        assert self.wait() == [f"connect {to}"]
        assert self.connected() == ["> QUORATE.LEADER"]
        return self.reply(to.encode())


def connected_clerk(settings=FIXED, rng=None):
    """Returns a Clerk that is connected to the leader, a:1, and has made one read (call 1)."""
    clerk = ScriptedClerk(settings=settings, rng=rng)
    assert clerk.call(get("k")) == ["connect a:1"]
    assert clerk.connected() == ["> QUORATE.LEADER"]
    assert clerk.reply(b"a:1") == ["> GET k"]
    assert clerk.reply(None) == ["1 = b''"]
    return clerk


def clerk_with_session(settings=FIXED):
    """Returns a Clerk with session 7, in which it has made one write (call 2, number 1)."""
    clerk = connected_clerk(settings)
    assert clerk.call(put("k", "v")) == ["> QUORATE.SESSION"]
    assert clerk.reply(7) == ["> ONCE 7 1 0 SET k v"]
    assert clerk.reply(OK) == ["2 = None"]
    return clerk


def clerk_with_resent_write():
    """Returns a Clerk that has sent a write (call 3, number 2) twice, once without a reply."""
    clerk = clerk_with_session()
    assert clerk.call(append("k", "x")) == ["> ONCE 7 2 1 APPEND k x"]
    assert clerk.lost() == ["disconnect"]
    assert clerk.reconnect() == ["> ONCE 7 2 1 APPEND k x"]
    return clerk
