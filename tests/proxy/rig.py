"""A proxy's core and real nodes, in virtual time."""

import random

from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.route import KnownCluster, Route
from quorate.proxy.core.proxy import RedisProxy
from quorate.proxy.core.settings import ProxySettings
from quorate.simulator.client_drivers import SimulatedClientLinks
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.settings import HEALTHY
from quorate.verification.swarm.workloads.proxy_host import ProxiedSocket, SimulatedProxyHost
from quorate.wire.resp_client import ReplyParser


class Rig:
    def __init__(self, size=1, *, cluster=None, **settings):
        rng = random.Random(1)
        self.cluster = cluster = cluster or SimulatedCluster(size, rng=rng, settings=HEALTHY)
        self.scheduler = cluster.scheduler
        self.dialed = 0
        """How many connections the proxy has opened to nodes."""
        self.sent = 0
        """How often the proxy has sent one or more requests to a node."""
        self.streams = []
        """All connections that the proxy has opened to nodes."""
        self.unreachable = set()
        """The addresses that the proxy cannot connect to."""
        self.held = None
        self.zone = None
        """The proxy's zone; None if it is near all nodes."""
        self.restart()
        known = KnownCluster(tuple(cluster.addresses))
        self.route = route = Route(known, ClusterPin(), follows_leader=True)
        self.links = SimulatedClientLinks(route, dial=self._dial, timers=self.scheduler, rng=rng)
        self.links.mishaps = 0
        self.host = SimulatedProxyHost(self.links, self.scheduler)
        self.proxy = RedisProxy(self.host, route, rng, ProxySettings(**settings))

    def _dial(self, address, client):
        self.dialed += 1
        dial = self.cluster.dial if self.zone is None else self.cluster.dial_from(self.zone)
        stream = dial(address, client)
        if address in self.unreachable:
            stream.close()
        self.streams.append(_CountedStream(self, stream))
        return self.streams[-1]

    @property
    def leader(self):
        return next((each for each in self.cluster.up if each.node.raft.is_leader), None)

    @property
    def followers(self):
        return [each for each in self.cluster.up if each is not self.leader]

    def run(self, seconds):
        end = self.scheduler.now + round(seconds * 1e6)
        self.scheduler.at(end, lambda: None)
        self.scheduler.run_until(end, lambda: None)

    def until(self, condition, step_s=0.001):
        """Returns how many seconds it took."""
        began = self.scheduler.now
        while not condition():
            assert self.scheduler.now - began < 30e6
            self.run(step_s)
        return (self.scheduler.now - began) / 1e6

    def crash(self):
        for server in self.cluster.up:
            server.kill(power=False)

    def restart(self):
        for server in self.cluster.servers.values():
            if not server.is_up:
                server.start()
        self.until(lambda: self.leader, 0.05)
        self.run(0.2)

    def hold_next_request(self):
        """Delays the proxy's next request in the network, and makes the nodes unreachable."""
        self.held = _HeldRequest(self)
        return self.held

    def connect(self, library=None):
        """`library` is the name and version that the client announces."""
        client = Proxied(self)
        if library is not None:
            name, version = library.split()
            client.call(f"CLIENT SETINFO LIB-NAME {name}; CLIENT SETINFO LIB-VER {version}")
        return client

    def metric(self, name):
        lines = dict(line.rsplit(" ", 1) for line in self.proxy.describe_metrics().splitlines())
        return float(lines[f"quorate_proxy_{name}"])


class _CountedStream:
    def __init__(self, rig, stream):
        self._rig, self._stream = rig, stream
        self.sent = 0
        self.is_dead = False
        """Whether the network drops the requests on this connection."""

    def __getattr__(self, name):
        return getattr(self._stream, name)

    def send_to_server(self, data):
        self._rig.sent += 1
        self.sent += 1
        if (held := self._rig.held) is not None and not held.data:
            held.data, self._rig.unreachable = data, {*self._rig.cluster.addresses}
            self._stream.close()
        elif not self.is_dead:
            self._stream.send_to_server(data)


class _HeldRequest:
    def __init__(self, rig):
        self.data, self._rig = b"", rig

    def deliver(self):
        direct = Direct(self._rig, self.data)
        self._rig.until(lambda: direct.received)


def crash_before_reply(rig, client, script):
    """Crashes the only node when it has executed a write, and loses the reply."""
    state = rig.leader.node.state
    applied = state.last_applied
    client.begin(script)
    rig.until(lambda: state.last_applied > applied, 0.000_01)
    rig.links.mishaps = 1
    rig.crash()
    rig.run(0.01)
    rig.links.mishaps = 0


def inline(script):
    """Encodes commands that are separated by semicolons."""
    return script.replace("; ", "\r\n").encode() + b"\r\n"


class Proxied(ProxiedSocket):
    def __init__(self, rig):
        super().__init__(rig.proxy, rig.scheduler)
        self.rig = rig

    def begin(self, script):
        self.write(inline(script))

    def replies(self, count):
        """An error is its code. There are fewer if the connection ends."""
        parser, replies = ReplyParser(error=lambda line: line.split()[0].decode()), []

        def has_all():
            replies.extend(parser.receive(self.take()))
            return len(replies) >= count or self.is_closed

        self.waited_s = self.rig.until(has_all)
        return replies

    def call(self, script):
        self.begin(script)
        return self.replies(script.count("; ") + 1)


class Direct:
    """Sends bytes to a node, by default the first."""

    def __init__(self, rig, data, position=0):
        self.received, self.is_closed, self._data = b"", False, data
        self._stream = rig.cluster.dial(rig.cluster.addresses[position], self)

    def connected(self):
        self._stream.send_to_server(self._data)

    def data_received(self, data):
        self.received += data

    def connection_lost(self):
        self.is_closed = True
