"""What `Clerk` and `AsyncClerk` have in common, over real sockets."""

import asyncio
import socket
import time
import uuid

import pytest
from tests.client.core.fake_cluster import FakeCluster, execute_all, unused_address
from tests.server.conftest import HANG_S

from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.clerk.blocking import Clerk
from quorate.client.core.errors import (
    NotExecutedError,
    OutcomeUnknownError,
    UnavailableError,
)
from quorate.client.core.settings import ClerkSettings

pytestmark = pytest.mark.lowest_versions

LOOK_UP = socket.getaddrinfo


@pytest.fixture
def cluster():
    cluster = FakeCluster()
    yield cluster
    cluster.stop()


class BlockingCalls:
    """Makes calls through a `Clerk`."""

    def __init__(self, servers, settings=None):
        self.clerk = Clerk(servers, settings=settings)

    def call(self, name, *arguments, timeout=20):
        return getattr(self.clerk, name)(*arguments, timeout=timeout)

    def close(self):
        self.clerk.close()


class AsyncCalls:
    """Makes calls through an `AsyncClerk` on the standard event loop, one at a time."""

    def __init__(self, servers, settings=None):
        self.clerk = AsyncClerk(servers, settings=settings)
        self.runner = asyncio.Runner()

    def call(self, name, *arguments, timeout=20):
        return self.runner.run(getattr(self.clerk, name)(*arguments, timeout=timeout))

    def close(self):
        self.runner.run(self.clerk.close())


@pytest.fixture(params=[BlockingCalls, AsyncCalls])
def make_clerk(request):
    made = []

    def make(servers, settings=None):
        made.append(request.param(servers, settings))
        return made[-1]

    yield make
    for clerk in made:
        clerk.close()
        if isinstance(clerk, AsyncCalls):
            clerk.runner.close()


def test_servers_in_one_string(cluster, make_clerk):
    clerk = make_clerk(",".join(cluster.addresses))
    assert clerk.call("append", "k", "a") == 1


def test_clerk_moves_to_leader(cluster, make_clerk):
    cluster.leader = f"+{cluster.addresses[1]}\r\n".encode()
    clerk = make_clerk(cluster.addresses[0])
    clerk.call("put", "k", "v")
    while not cluster.servers[1].has_seen(b"GET"):
        assert clerk.call("get", "k") == b"v"
    before = len(cluster.servers[0].seen)
    clerk.call("append", "k", "w")
    assert len(cluster.servers[0].seen) == before


NEVER_GIVES_UP = ClerkSettings(connect_timeout_us=3600_000_000, reply_timeout_us=3600_000_000)
"""With these settings, a Clerk that waits for a silent server waits for an hour."""


def test_silent_leader_delays_nothing(cluster, make_clerk):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        cluster.leader = b"+127.0.0.1:%d\r\n" % silent.getsockname()[1]
        clerk = make_clerk(cluster.addresses[0], NEVER_GIVES_UP)
        clerk.call("put", "k", "v", timeout=HANG_S)
        clerk.close()
        assert cluster.servers[0].has_seen(b"ONCE")


def test_silent_server_delays_little(cluster, make_clerk):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        clerk = make_clerk(
            [f"127.0.0.1:{silent.getsockname()[1]}", cluster.addresses[0]], NEVER_GIVES_UP
        )
        clerk.call("put", "k", "v", timeout=HANG_S)
        assert cluster.servers[0].has_seen(b"ONCE")


def test_lost_replies(cluster, make_clerk):
    cluster.lost_replies = 3
    clerk = make_clerk(cluster.addresses)
    assert clerk.call("append", "k", "x") == 1
    assert cluster.count_requests(b"ONCE") == 4
    assert cluster.values == {b"k": b"x"}


def test_stopped_server_is_replaced(cluster, make_clerk):
    clerk = make_clerk([unused_address(), *cluster.addresses])
    clerk.call("put", "k", "v")
    cluster.servers[0].stop()
    cluster.servers[0].drop_connections()
    assert clerk.call("append", "k", "w") == 2


def test_unresolvable_names_are_skipped(cluster, make_clerk):
    impossible = f"{'a' * 70}.invalid:1"
    settings = ClerkSettings(connect_timeout_us=200_000)
    clerk = make_clerk(["nowhere.invalid:1", impossible, *cluster.addresses], settings)
    assert clerk.call("append", "k", "w") == 1


def test_name_is_looked_up_again(cluster, monkeypatch, make_clerk):
    """The name may be registered late, or lead to another machine later."""
    name = f"{uuid.uuid4()}.example"  # unique, because the process caches names
    looked_up = []
    port = int(cluster.addresses[0].partition(":")[2])

    def look_up(host, *arguments, **options):
        if host != name:  # any thread of the process parses literal addresses this way
            return LOOK_UP(host, *arguments, **options)
        looked_up.append(host)
        if len(looked_up) <= 3:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return LOOK_UP("127.0.0.1", *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    clerk = make_clerk(f"{name}:{port}")
    assert clerk.call("append", "k", "v") == 1
    assert looked_up == [name] * 4
    cluster.servers[0].drop_connections()
    assert clerk.call("append", "k", "w") == 2
    assert looked_up == [name] * 5, "names are looked up for each connection"


def test_clerk_learns_servers(cluster, make_clerk):
    clerk = make_clerk(cluster.addresses[0])
    cluster.set_members(*cluster.addresses)
    clerk.call("put", "k", "v")
    cluster.servers[0].stop()
    assert clerk.call("append", "k", "w") == 2
    assert cluster.servers[1].seen


def test_given_addresses_are_last_resort(cluster, make_clerk):
    settings = ClerkSettings(connect_timeout_us=200_000)
    clerk = make_clerk(cluster.addresses, settings)
    cluster.set_members("inside.invalid:1", unused_address())
    clerk.call("put", "k", "v")
    cluster.servers[0].stop()
    assert clerk.call("append", "k", "w") == 2


def test_write_after_idle_loss_is_sent_once(cluster, make_clerk):
    clerk = make_clerk(cluster.addresses)
    clerk.call("append", "k", "v")
    cluster.drop_connections()
    clerk.call("append", "k", "w")
    assert cluster.count_requests(b"w") == 1


def test_other_program_is_skipped(cluster, make_clerk):
    first = cluster.servers[0]
    cluster.on_request = lambda server, _: b"HTTP/1.1 400 \r\n\r\n" if server is first else None
    clerk = make_clerk(cluster.addresses)
    assert clerk.call("append", "k", "v") == 1


def test_large_value(cluster, make_clerk):
    value = bytes(range(256)) * 8 * 1024  # the largest that a server reads
    clerk = make_clerk(cluster.addresses)
    clerk.call("put", "k", value)
    assert clerk.call("get", "k") == value


def test_no_server_answers(make_clerk):
    clerk = make_clerk(unused_address())
    with pytest.raises(NotExecutedError, match="Connection refused"):
        clerk.call("append", "k", "x", timeout=0.05)
    with pytest.raises(UnavailableError):
        clerk.call("get", "k", timeout=0.05)


def test_unknown_write_is_fenced(cluster, make_clerk):
    clerk = make_clerk(cluster.addresses)
    clerk.call("append", "k", "a")
    held = []
    cluster.on_request = lambda _, request: held.append(request) or b"" if b"b" in request else None
    began = time.perf_counter()
    with pytest.raises(OutcomeUnknownError):
        clerk.call("append", "k", "b", timeout=0.1)
    assert 0.09 < time.perf_counter() - began < HANG_S / 10
    cluster.on_request = execute_all
    cluster.drop_connections()
    assert clerk.call("get", "k") == b"a"
    assert cluster.execute(held[0]) == b"-STALE\r\n"
    assert clerk.call("append", "k", "c") == 2


def test_calls_after_close_are_refused(cluster, make_clerk):
    clerk = make_clerk(cluster.addresses)
    clerk.call("append", "k", "x")
    clerk.close()
    with pytest.raises(NotExecutedError, match="closed"):
        clerk.call("append", "k", "x")
    clerk.close()


@pytest.mark.parametrize("kind", [Clerk, AsyncClerk])
@pytest.mark.parametrize("servers", ["", "localhost:x", "::1:7001", ["127.0.0.1:0"]])
def test_bad_address_is_refused(kind, servers):
    with pytest.raises(ValueError, match=r"HOST:PORT|write \[::1\]:7001"):
        kind(servers)


def test_bad_arguments_are_not_sent(cluster, make_clerk):
    clerk = make_clerk(cluster.addresses)
    with pytest.raises(TypeError, match="value must be bytes"):
        clerk.call("put", "k", 5)
    with pytest.raises(ValueError, match="timeout"):
        clerk.call("put", "k", "v", timeout=-1)
    assert all(not server.seen for server in cluster.servers)
