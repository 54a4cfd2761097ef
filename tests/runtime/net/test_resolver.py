"""Look-ups of names, from event loops and from threads without one."""

import asyncio
import itertools
import os
import socket
import threading
import time

import pytest
import uvloop

from quorate.runtime.net import resolver as names
from quorate.runtime.net.resolver import MAX_KEPT_NAMES, MAX_LOOK_UPS, PATIENCE_S, HostNotFoundError

LOOK_UP = socket.getaddrinfo
_numbers = itertools.count()


def find_on_asyncio(host, timeout_s=20, **options):
    return asyncio.run(names.find(host, timeout_s=timeout_s, **options))


def find_on_uvloop(host, timeout_s=20, **options):
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(names.find(host, timeout_s=timeout_s, **options))


def find_in_thread(host, timeout_s=20):
    return names.find_blocking(host, timeout_s=timeout_s)


@pytest.fixture(params=[find_on_asyncio, find_on_uvloop, find_in_thread])
def find(request):
    return request.param


class Resolver:
    """Replaces the system's look-up.

    Attributes:
        answers: for each name its address, or the error.
        asked: the names that were looked up, in this order.
        silent: look-ups of these names last until `speak`.
    """

    def __init__(self):
        self.answers = {}
        self.asked = []
        self.silent = set()
        self._may_speak = threading.Event()

    def look_up(self, host, *arguments, **options):
        if host not in self.answers and host not in self.silent:
            return LOOK_UP(host, *arguments, **options)
        self.asked.append(host)
        if host in self.silent:
            self._may_speak.wait()
        answer = self.answers.get(host, socket.gaierror(socket.EAI_AGAIN, "try again"))
        if isinstance(answer, Exception):
            raise answer
        return LOOK_UP(answer, *arguments, **options)

    def speak(self):
        self._may_speak.set()


@pytest.fixture
def resolver(monkeypatch):
    made = Resolver()
    monkeypatch.setattr(socket, "getaddrinfo", made.look_up)
    yield made
    made.speak()


@pytest.fixture
def name():
    """A name that no other test uses, because answers are kept."""
    return f"name-{next(_numbers)}.test"


def texts(found):
    return [address.text for address in found.addresses]


def test_a_name_is_looked_up(find, resolver, name):
    resolver.answers[name] = "192.0.2.1"
    assert texts(find(name)) == ["192.0.2.1"]
    resolver.answers[name] = "2001:db8::1"
    assert texts(find(name)) == ["2001:db8::1"], "the new answer replaces the old one"
    assert resolver.asked == [name] * 2


@pytest.mark.parametrize("address", ["127.0.0.1", "::1", "2001:db8::1"])
def test_an_address_needs_no_look_up(find, monkeypatch, address):
    def look_up(host, *arguments, flags=0, **options):
        assert flags & socket.AI_NUMERICHOST
        return LOOK_UP(host, *arguments, flags=flags, **options)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    found = find(address)
    assert texts(found) == [address]
    assert not found.problem


def test_a_look_up_times_out(find, resolver, name):
    resolver.silent.add(name)
    began = time.perf_counter()
    with pytest.raises(HostNotFoundError, match=f"{name} cannot be looked up: no answer in time"):
        find(name, timeout_s=0.1)
    assert time.perf_counter() - began < 5


def test_an_impossible_name_is_refused(find):
    with pytest.raises(HostNotFoundError, match="no host has such a name"):
        find("a..b")


def test_the_last_good_answer_is_kept(find, resolver, name):
    resolver.answers[name] = "192.0.2.1"
    find(name)
    resolver.answers[name] = socket.gaierror(socket.EAI_AGAIN, "try again")
    found = find(name)
    assert texts(found) == ["192.0.2.1"]
    assert found.problem == f"the name {name} cannot be looked up: try again"
    resolver.silent.add(name)
    began = time.perf_counter()
    found = find(name)
    assert PATIENCE_S <= time.perf_counter() - began < 10
    assert texts(found) == ["192.0.2.1"]
    assert "no answer in time" in found.problem


def test_a_late_answer_serves_the_next_call(find, resolver, name):
    resolver.silent.add(name)
    resolver.answers[name] = "192.0.2.1"
    with pytest.raises(HostNotFoundError):
        find(name, timeout_s=0.01)
    resolver.speak()
    assert texts(find(name)) == ["192.0.2.1"]


def test_callers_share_a_look_up(resolver, name):
    resolver.silent.add(name)
    for _ in range(3):
        with pytest.raises(HostNotFoundError):
            find_in_thread(name, timeout_s=0.01)
        with pytest.raises(HostNotFoundError):
            find_on_uvloop(name, timeout_s=0.01)
    assert resolver.asked == [name]


def test_seen_at_is_a_last_resort(resolver, name):
    resolver.answers[name] = socket.gaierror(socket.EAI_AGAIN, "try again")
    assert texts(find_on_asyncio(name, seen_at="192.0.2.9")) == ["192.0.2.9"]
    resolver.answers[name] = "192.0.2.1"
    assert texts(find_on_asyncio(name, seen_at="192.0.2.9")) == ["192.0.2.1"]
    resolver.answers[name] = socket.gaierror(socket.EAI_AGAIN, "try again")
    assert texts(find_on_asyncio(name, seen_at="192.0.2.9")) == ["192.0.2.1"]


@pytest.mark.long
def test_look_ups_under_way_are_limited(resolver, name):
    hanging = [f"{number}.{name}" for number in range(MAX_LOOK_UPS)]
    resolver.silent.update(hanging)
    resolver.answers[name] = "192.0.2.1"
    for host in hanging[:-1]:
        with pytest.raises(HostNotFoundError, match="no answer in time"):
            find_in_thread(host, timeout_s=0)
    assert texts(find_in_thread(name)) == ["192.0.2.1"]
    with pytest.raises(HostNotFoundError, match="no answer in time"):
        find_in_thread(hanging[-1], timeout_s=0)
    with pytest.raises(HostNotFoundError, match=f"{MAX_LOOK_UPS} other names"):
        find_in_thread(f"another.{name}")
    assert texts(find_in_thread(name)) == ["192.0.2.1"], "it was found before"
    resolver.speak()
    for host in hanging:  # so that the next test finds none of them under way
        with pytest.raises(HostNotFoundError, match="try again"):
            find_in_thread(host)


@pytest.mark.long
def test_the_oldest_name_is_evicted(resolver, name):
    failure = socket.gaierror(socket.EAI_AGAIN, "try again")
    found = [f"{number}.{name}" for number in range(MAX_KEPT_NAMES + 1)]
    for host in found:
        resolver.answers[host] = "192.0.2.1"
        find_in_thread(host)
        resolver.answers[host] = failure
    with pytest.raises(HostNotFoundError):
        find_in_thread(found[0])
    assert texts(find_in_thread(found[1])) == ["192.0.2.1"]


def test_a_fork_starts_its_own_look_ups(resolver, name):
    resolver.silent.add(name)
    with pytest.raises(HostNotFoundError):
        find_in_thread(name, timeout_s=0.01)
    child = os.fork()
    if child == 0:
        resolver.silent.clear()
        resolver.answers[name] = "192.0.2.1"
        is_found = texts(find_in_thread(name)) == ["192.0.2.1"]
        os._exit(0 if is_found else 1)
    assert os.waitpid(child, 0)[1] == 0
