"""The Clerk finds the only node that serves, however slowly each one answers.

It prefers the node that answers first. That may be a node that is cut off from the others: it
answers each greeting at once, and no call.
"""

import heapq
import random
from enum import Enum
from itertools import combinations_with_replacement, count, permutations, product

import pytest
from tests.client.core.scripted_clerk import IDENTITY

from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.operations import get
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.replies import ErrorReply

pytestmark = pytest.mark.long

COMMAND_TIMEOUT_US = 3_000_000
LONGEST_US = 6 * COMMAND_TIMEOUT_US
"""Each of the other servers may have a turn or two first."""


class Kind(Enum):
    """What a server is like."""

    LEADS = "leads"
    CUT_OFF = "knows no leader"
    MUTE = "connects and answers nothing"
    SILENT = "does not connect"
    DOWN = "refuses connections"


class World:
    """One Clerk and its servers, each with the time that a step takes there, in virtual time."""

    def __init__(self, servers):
        self.servers = servers
        self.core = ClerkCore(list(servers), random.Random(1), ClerkSettings(learns_servers=False))
        self.now = 0
        self.connections = {}
        self.events = []
        self.numbers = count()

    def after(self, delay, connection, event):
        heapq.heappush(self.events, (self.now + delay, next(self.numbers), connection, event))

    def connect(self, number, server):
        self.connections[number] = server
        kind, delay = self.servers[server]
        if kind is Kind.DOWN:
            self.after(delay, number, lambda: self.core.connection_lost(number, self.now))
        elif kind is not Kind.SILENT:
            self.after(delay, number, lambda: self.core.connected(number, self.now))

    def take(self, number, request):
        server = self.connections[number]
        kind, delay = self.servers[server]
        reply = server.encode() if kind is Kind.LEADS else None
        if request == (b"QUORATE.IDENTITY",):
            reply = IDENTITY
        elif request != (b"QUORATE.LEADER",) and kind is Kind.CUT_OFF:
            delay, reply = COMMAND_TIMEOUT_US, ErrorReply("UNAVAILABLE")
        if kind is not Kind.MUTE:
            self.after(delay, number, lambda: self.core.received(number, reply, self.now))

    def time_of_a_call(self):
        """Microseconds until the first call has ended."""
        self.core.call(get("k"), self.now)
        while self.now < LONGEST_US:
            ready = self.core.take_ready()
            if ready.outcomes:
                break
            for number in ready.disconnect:
                del self.connections[number]
            for connect in ready.connect:
                self.connect(connect.number, connect.server)
            for number, requests in ready.requests.items():
                for request in requests:
                    self.take(number, request)
            self.pass_time()
        return self.now

    def pass_time(self):
        deadline = self.core.deadline()
        assert deadline is not None
        if not self.events or deadline < self.events[0][0]:
            self.now = deadline
            self.core.wake(self.now)
            return
        self.now, _, connection, event = heapq.heappop(self.events)
        if connection in self.connections:
            event()


@pytest.mark.parametrize("others", list(combinations_with_replacement(list(Kind)[1:], 2)))
def test_serving_server_is_found(others):
    for kinds in dict.fromkeys(permutations((Kind.LEADS, *others))):
        for delays in product((1_000, 150_000, 400_000), repeat=3):
            servers = dict(zip(("a:1", "b:1", "c:1"), zip(kinds, delays, strict=True), strict=True))
            assert World(servers).time_of_a_call() < LONGEST_US, servers
