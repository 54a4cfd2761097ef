"""redis-py appends with its own retries while leaders are killed.

A proxy before each node counts the commands that clients send. A plain command is executed at most
as often as it was sent; a command with `ONCE` is executed once, even if it is sent again.
"""

import asyncio
import threading
from collections import Counter

import pytest
import redis
import redis.exceptions
from tests.integration.load import Ledger
from tests.support.eventually import eventually

from quorate.wire.resp_limits import RequestLimits
from quorate.wire.resp_parser import RequestParser

pytestmark = pytest.mark.processes

CLIENTS = 6
KEYS = 4


class RecordingProxies:
    """A proxy for each node; all run on one event loop in a thread.

    Attributes:
        ports: the ports of the proxies, in the order of the nodes.
        sent: how often clients have sent each APPEND, by its element. No node can have received it
            more often.
    """

    def __init__(self, nodes):
        self.ports = []
        self.sent = Counter()
        self._nodes = list(nodes)
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run)
        self._ready = threading.Event()
        self._stop = asyncio.Event()

    def __enter__(self):
        self._thread.start()
        self._ready.wait()
        return self

    def __exit__(self, *_):
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()

    def _run(self):
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(self._serve())

    async def _serve(self):
        servers = [
            await asyncio.start_server(self._proxy_to(*node), "127.0.0.1", 0)
            for node in self._nodes
        ]
        self.ports = [server.sockets[0].getsockname()[1] for server in servers]
        self._ready.set()
        await self._stop.wait()
        for server in servers:
            server.close()

    def _proxy_to(self, host, port):
        async def proxy(reader, writer):
            try:
                node_reader, node_writer = await asyncio.open_connection(host, port)
            except OSError:
                writer.close()
                return
            async with asyncio.TaskGroup() as directions:
                directions.create_task(self._pass_on(reader, node_writer, self._recorder()))
                directions.create_task(self._pass_on(node_reader, writer, lambda _data: None))

        return proxy

    async def _pass_on(
        self,
        reader,
        writer,
        record,
    ):
        try:
            while data := await reader.read(64 * 1024):
                record(data)
                writer.write(data)
                await writer.drain()
        except OSError:
            pass  # one side is closed; then the other one is closed too
        finally:
            writer.close()

    def _recorder(self):
        parser = RequestParser(RequestLimits())

        def record(data):
            for request in parser.receive(data):
                if b"APPEND" in request:
                    self.sent[request[-1]] += 1

        return record


class Storm:
    """Clients in threads, each connected to the proxy of one node."""

    def __init__(
        self,
        name,
        append,
        ledger,
    ):
        self.keys = [f"{name}-{number}" for number in range(KEYS)]
        self.done = 0
        self._new_append = append
        self._ledger = ledger
        self._stopping = threading.Event()

    def run_client(self, number, port):
        with redis.Redis(port=port) as client:
            append = self._new_append(client)
            element = 0
            while not self._stopping.is_set():
                if append(self.keys[element % KEYS], self._ledger.element(number, element)):
                    self._ledger.acknowledge(number, element)
                else:
                    self._ledger.leave_open(number, element)
                element += 1
                self.done += 1

    def run(self, cluster, ports, *, leader_deaths):
        """Lets the clients append until this many leaders were killed and started again."""
        threads = [
            threading.Thread(target=self.run_client, args=(n, ports[n % len(ports)]))
            for n in range(CLIENTS)
        ]
        for thread in threads:
            thread.start()
        try:
            for _ in range(leader_deaths):
                self._wait_for_appends(200)
                leader = cluster.leader()
                cluster.kill(leader)
                self._wait_for_appends(200)
                cluster.restart(leader)
            self._wait_for_appends(200)
        finally:
            self._stopping.set()
            for thread in threads:
                thread.join()

    def _wait_for_appends(self, more):
        goal = self.done + more
        eventually(lambda: self.done >= goal, f"{more} more appends")


# --------------------------------------------------------------------- plain APPEND


def plain_append(client):
    """Makes a function that appends, and returns whether that was acknowledged."""

    def append(key, element):
        try:
            client.append(key, element)
        except redis.exceptions.RedisError:
            return False
        return True

    return append


def check_plain_storm(cluster, *, leader_deaths):
    ledger = Ledger()
    storm = Storm("plain", plain_append, ledger)
    with RecordingProxies(map(cluster.address, cluster.nodes)) as proxies:
        storm.run(cluster, proxies.ports, leader_deaths=leader_deaths)
    counts = elements_in(cluster, storm.keys)
    assert ledger.acknowledged - counts.keys() == set(), "acknowledged, but lost"
    too_often = {e: (n, proxies.sent[e]) for e, n in counts.items() if n > proxies.sent[e]}
    assert too_often == {}, "executed more often than sent: (executed, sent)"
    again = sum(count > 1 for count in proxies.sent.values())
    doubled = sum(count > 1 for count in counts.values())
    print(
        f"{len(ledger.acknowledged)} acknowledged, {len(ledger.unknown)} not; redis-py sent "
        f"{again} of them more than once, and {doubled} were executed more than once"
    )


@pytest.mark.soak
@pytest.mark.serial
def test_plain_appends(healed_cluster):
    check_plain_storm(healed_cluster, leader_deaths=2)


@pytest.mark.soak
@pytest.mark.serial
@pytest.mark.timeout(900)
def test_plain_appends_for_long(start_cluster):
    check_plain_storm(start_cluster(), leader_deaths=25)


# --------------------------------------------------------------------- ONCE


def append_once(client):
    """Makes a function that appends in a session, and repeats a command under its number."""
    execute = client.execute_command
    session = 0
    seq = 0

    def append(key, element):
        nonlocal session, seq
        seq += 1
        while True:
            try:
                session = session or execute("QUORATE.SESSION")
                execute("ONCE", session, seq, seq - 1, "APPEND", key, element)
            except redis.exceptions.ResponseError as error:
                if str(error).split(" ")[0] not in {"UNKNOWN", "NOTEXECUTED"}:
                    raise
            except redis.exceptions.ConnectionError, redis.exceptions.TimeoutError:
                pass
            else:
                return True

    return append


def check_once_storm(cluster, *, leader_deaths):
    ledger = Ledger()
    storm = Storm("once", append_once, ledger)
    with RecordingProxies(map(cluster.address, cluster.nodes)) as proxies:
        storm.run(cluster, proxies.ports, leader_deaths=leader_deaths)
    counts = elements_in(cluster, storm.keys)
    assert counts == dict.fromkeys(ledger.acknowledged, 1)
    assert ledger.unknown == set()
    again = sum(count > 1 for count in proxies.sent.values())
    print(f"{len(ledger.acknowledged)} acknowledged, {again} of them sent more than once")


@pytest.mark.long
def test_once(healed_cluster):
    check_once_storm(healed_cluster, leader_deaths=2)


@pytest.mark.soak
@pytest.mark.serial
@pytest.mark.timeout(900)
def test_once_for_long(start_cluster):
    check_once_storm(start_cluster(), leader_deaths=25)


def elements_in(cluster, keys):
    """Counts how often each element was appended; all nodes have to agree."""
    cluster.wait_until_caught_up()
    tables = []
    for node in cluster.nodes:
        with cluster.connect(node) as client:
            tables.append(client.call("MGET", *keys))
    assert tables[1:] == tables[:-1]
    assert isinstance(tables[0], list)
    values = [value for value in tables[0] if isinstance(value, bytes)]
    return Counter(element + b";" for value in values for element in value.split(b";")[:-1])
