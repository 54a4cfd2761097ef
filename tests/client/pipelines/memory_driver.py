"""Runs a core against real nodes in virtual time."""

import random

from tests.node.memory_cluster import SECOND, Cluster

from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.route import KnownCluster, Route
from quorate.client.core.pipelines.caller import RedisCaller, SharedLinks
from quorate.client.core.pipelines.client_state import ClientState
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.replies import FastParser
from quorate.client.core.settings import ClerkSettings

SETTINGS = ClerkSettings(backoff_max_us=250_000)


class Driver:
    """One core and its first caller.

    `fault` runs after each sending, and says whether that connection is lost. `links` has the
    connections by number. The nodes in `frozen` accept connections, and read nothing. With
    `is_node_busy`, each node answers a probe so.
    """

    new_parser = FastParser
    follows_leader = False

    def __init__(self, cluster, timeout_s=60, known=None, seed=0, pin=None, **options):
        self.cluster, self.links, self.frozen = cluster, {}, set()
        self.fault = lambda _: False
        self.is_node_busy = False
        self.known = known or KnownCluster(("client:1",))
        self.route = Route(
            self.known, pin or ClusterPin(), SETTINGS, follows_leader=self.follows_leader
        )
        self.timeout_us = timeout_s * SECOND
        self.core = self.new_core(random.Random(seed), **options)
        self.caller = self.new_caller()
        self._parsers, self._calls = {}, {}

    def new_core(self, rng, **options):
        return CommandLink(self.route, rng, **options)

    def new_caller(self, **options):
        return RedisCaller(
            ClientState(self.route.profile, self.timeout_us, **options), SharedLinks(lambda _: self)
        )

    @property
    def link(self):
        """The oldest connection."""
        return self.links[min(self.links)]

    def start(self, *lines, caller=None, deadline=None):
        """Returns a list that gets the result."""
        ended, commands = [], [line.encode().split() for line in lines]
        (caller or self.new_caller()).start(commands, self.cluster.now, ended.append, deadline)
        return ended

    def call(self, *lines):
        ended = self.start(*lines, caller=self.caller)
        self.run_until(lambda: ended)
        if isinstance(ended[0], Exception):
            self.caller.leave()
            raise ended[0]
        return ended[0]

    def run_until(self, condition):
        self._read()
        while not condition():
            if not self._carry_out(self.core.take_ready()) and not condition():
                self.pass_time(0)
                if not self._read():
                    self.pass_time(SECOND // 100)
                    self._read()
                    self.core.wake(self.cluster.now)

    def idle(self, duration_us):
        end = self.cluster.now + duration_us
        self.run_until(lambda: self.cluster.now >= end)

    def disconnect(self):
        self.core.disconnected(self.cluster.now)

    def lose_reply(self, then, to=b"QUORATE.BATCH"):
        def fault(commands):
            if commands[0][0] != to:
                return False
            self.fault = lambda _: False
            self.cluster.settle()
            then()
            return True

        self.fault = fault

    def submit(self, call):
        call.ticket = self.core.call(call.request, self.cluster.now, call.deadline)
        self._calls[call.ticket] = call

    def abandon(self, call):
        assert self.core.abandon(call.ticket, self.cluster.now)

    def post(self, action):
        action(self.core, self.cluster.now)

    def pass_time(self, duration_us):
        self.cluster.settle()
        self.cluster.run(duration_us)

    def cluster_at(self, _address):
        return self.cluster

    def _carry_out(self, ready):
        for number in ready.disconnect:
            if number in self.links:
                self.links.pop(number).close()
        for to in ready.connect:
            cluster = self.cluster_at(to.server)
            if (server := cluster[int(to.server[-1])]) in cluster.up:
                self.links[to.number], self._parsers[to.number] = (
                    server.connect(),
                    self.new_parser(),
                )
                self.core.connected(to.number, self.cluster.now)
            else:
                self.core.connection_lost(to.number, self.cluster.now, "refused")
        for number, commands in ready.requests.items():
            self._send(number, commands)
        for outcome in ready.outcomes:
            self._calls.pop(outcome.ticket).on_result(outcome.result)
        return ready.connect or ready.requests or ready.outcomes

    def _send(self, number, commands):
        link = self.links[number]
        if self.is_node_busy and commands[0] == (b"QUORATE.BUSY",):
            self.core.received(number, 1, self.cluster.now)
        elif link.server.id not in self.frozen and not link.is_closed:
            for words in commands:
                link.send(*words)
            if self.fault(commands):
                del self.links[number]  # the node still reads it
                self.core.connection_lost(number, self.cluster.now)

    def _read(self):
        has_news = False
        for number, link in self.links.items():
            data = link.take()
            has_news |= bool(data) or link.is_closed
            for reply in self._parsers[number].receive(data):
                self.core.received(number, reply, self.cluster.now)
            if link.is_closed:
                self.core.connection_lost(number, self.cluster.now)
        return has_news


def started(**options):
    cluster = Cluster(**options)
    cluster.run_until_led()
    return cluster


def crash_all(cluster):
    for server in cluster.up:
        cluster.crash(server)


def repair(cluster):
    for node in sorted(cluster.down):
        cluster.restart(cluster[node])
    cluster.heal()
