"""Connections to names with several addresses, some of which do not answer."""

import asyncio
import contextlib
import itertools
import socket
import time

import pytest
import uvloop

from quorate.protocol.addresses import Address
from quorate.runtime.net.connecting import (
    ATTEMPT_DELAY_S,
    alternate_families,
    connect,
    connect_blocking,
    is_port_closed,
)
from quorate.runtime.net.resolver import HostAddress

_numbers = itertools.count()
HERE, SILENT, REFUSING, ALSO_SILENT = "127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4"


def connect_on_asyncio(address, timeout_s=20):
    return asyncio.run(connect(address, timeout_s=timeout_s))


def connect_on_uvloop(address, timeout_s=20):
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(connect(address, timeout_s=timeout_s))


def connect_in_thread(address, timeout_s=20):
    return connect_blocking(address, timeout_s=timeout_s)


@pytest.fixture(params=[connect_on_asyncio, connect_on_uvloop, connect_in_thread])
def connected(request):
    return request.param


@pytest.fixture
def port():
    """A port with a server at HERE. At the silent addresses the kernel drops all connections.

    It does so because the queue of connections to be accepted is full. Elsewhere it refuses them.
    """
    with contextlib.ExitStack() as stack:
        listening = stack.enter_context(socket.create_server((HERE, 0)))
        port = listening.getsockname()[1]
        for host in (SILENT, ALSO_SILENT):
            stack.enter_context(socket.create_server((host, port), backlog=0))
            stack.enter_context(socket.create_connection((host, port)))
        yield port


@pytest.fixture
def host_at(monkeypatch):
    """Makes a name with several addresses, in this order."""

    def make(*addresses):
        name = f"host-{next(_numbers)}.test"
        look_up = socket.getaddrinfo

        def look_up_here(host, *arguments, **options):
            if host != name:
                return look_up(host, *arguments, **options)
            return [look_up(address, *arguments, **options)[0] for address in addresses]

        monkeypatch.setattr(socket, "getaddrinfo", look_up_here)
        return name

    return make


def test_a_silent_address_is_passed_by(connected, host_at, port):
    began = time.perf_counter()
    with connected(Address(host_at(SILENT, HERE), port)) as connection:
        assert connection.getpeername() == (HERE, port)
        assert not connection.getblocking()
    assert ATTEMPT_DELAY_S <= time.perf_counter() - began < 10


def test_refusing_addresses_cost_no_wait(connected, host_at, port):
    refusing = [f"127.0.1.{number}" for number in range(1, 101)]
    began = time.perf_counter()
    with connected(Address(host_at(*refusing, HERE), port)) as connection:
        assert connection.getpeername() == (HERE, port)
    assert time.perf_counter() - began < 10


def test_a_short_timeout_is_shared(connected, host_at, port):
    host = host_at(SILENT, ALSO_SILENT, HERE)
    with connected(Address(host, port), timeout_s=1.5 * ATTEMPT_DELAY_S) as connection:
        assert connection.getpeername() == (HERE, port)


def test_each_address_has_its_error(connected, host_at, port):
    with pytest.raises(ConnectionRefusedError, match="Connection refused"):
        connected(Address(host_at(REFUSING), port))
    with pytest.raises(TimeoutError, match="no answer in time"):
        connected(Address(host_at(SILENT, ALSO_SILENT), port), timeout_s=0.1)
    both = f"{REFUSING}: Connection refused, {SILENT}: no answer in"
    with pytest.raises(OSError, match=both) as raised:
        connected(Address(host_at(REFUSING, SILENT), port), timeout_s=0.1)
    assert is_port_closed(raised.value)


def test_address_families_alternate():
    one, two, three = (HostAddress(socket.AF_INET6, f"::{number}") for number in (1, 2, 3))
    four = HostAddress(socket.AF_INET, "192.0.2.4")
    assert alternate_families([one, two, three, four]) == [one, four, two, three]
    assert alternate_families([four, one, two]) == [four, one, two]
    assert alternate_families([one]) == [one]
