"""Resolves host names in background threads, and falls back on the last good answer.

`getaddrinfo` cannot be interrupted, and blocks for many seconds if a DNS server does not respond.
Each lookup therefore runs in its own thread. Callers that ask for the same name share one lookup,
and each waits only until its own timeout.

The last good answer for each name is cached for the whole process. It is used while new lookups
fail or are slow.
"""

import _thread
import asyncio
import contextlib
import ipaddress
import os
import socket
import threading
import time
from concurrent.futures import Future
from functools import lru_cache
from typing import NamedTuple

MAX_LOOK_UPS = 256
"""The maximum number of concurrent lookups, one thread each. Further lookups fail immediately."""
MAX_KEPT_NAMES = 1024
"""The maximum number of cached names. The least recently resolved name is evicted."""
PATIENCE_S = 0.25
"""How long to wait for a new lookup before using the cached answer."""


class HostNotFoundError(OSError):
    """No address of a host is known; the text says why."""


class HostAddress(NamedTuple):
    """One IP address of a host. `scope_id` is 0 except for link-local IPv6 addresses."""

    family: socket.AddressFamily
    text: str
    scope_id: int = 0

    def with_port(self, port: int) -> tuple[str, int] | tuple[str, int, int, int]:
        """Returns the address as `socket.connect` and `socket.bind` take it."""
        if self.family == socket.AF_INET6:
            return (self.text, port, 0, self.scope_id)
        return (self.text, port)


class HostAddresses(NamedTuple):
    """The addresses of a host."""

    addresses: tuple[HostAddress, ...]
    """One or more addresses, in the system's order of preference."""
    problem: str = ""
    """Why an earlier answer was used; empty if the addresses are fresh."""


async def find(host: str, *, timeout_s: float, seen_at: str = "") -> HostAddresses:
    """Returns the addresses of a host.

    Args:
        host: a name, or a literal address, which needs no look-up.
        timeout_s: how long to wait at most. The look-up goes on, for later callers.
        seen_at: a literal address to use if no look-up has ever found the host.

    Raises:
        HostNotFoundError: the host has no address, or none was found in time.
    """
    if is_literal(host):
        return HostAddresses(_literal_addresses(host))
    look_up = _names.look_up(host)
    if seen_at and not look_up.known:
        look_up.known = _literal_addresses(seen_at)
    if not look_up.answer.done():
        loop = asyncio.get_running_loop()
        is_over = asyncio.Event()

        def notify(_answer: object) -> None:
            with contextlib.suppress(RuntimeError):  # the loop was closed meanwhile
                loop.call_soon_threadsafe(is_over.set)

        look_up.answer.add_done_callback(notify)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(look_up.longest_wait_s(timeout_s)):
                await is_over.wait()
    return look_up.found()


def find_blocking(host: str, *, timeout_s: float) -> HostAddresses:
    """Like `find`, for a thread without an event loop."""
    if is_literal(host):
        return HostAddresses(_literal_addresses(host))
    look_up = _names.look_up(host)
    with contextlib.suppress(TimeoutError, OSError):  # `found` says what is wrong
        look_up.answer.result(look_up.longest_wait_s(timeout_s))
    return look_up.found()


class _LookUp:
    """One look-up of a name, running or finished."""

    def __init__(self, name: str, known: tuple[HostAddress, ...]) -> None:
        self.name = name
        self.known = known  # the addresses to use as long as there is no answer
        self.answer: Future[tuple[HostAddress, ...]] = Future()
        self._patience_ends_s = time.monotonic() + PATIENCE_S

    def longest_wait_s(self, timeout_s: float) -> float:
        """Returns how long a caller with this timeout waits for the answer."""
        if not self.known:
            return timeout_s
        return min(timeout_s, max(0.0, self._patience_ends_s - time.monotonic()))

    def found(self) -> HostAddresses:
        """Returns the answer, or the earlier one if there is none yet or the look-up has failed.

        Raises:
            HostNotFoundError: there is no earlier answer either.
        """
        error = self.answer.exception() if self.answer.done() else None
        if self.answer.done() and error is None:
            return HostAddresses(self.answer.result())
        reason = "no answer in time" if error is None else str(error)
        problem = f"the name {self.name} cannot be looked up: {reason}"
        if not self.known:
            raise HostNotFoundError(problem)
        return HostAddresses(self.known, problem)


class _Names:
    """The running look-ups, and the last good answer of each name."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._under_way: dict[str, _LookUp] = {}
        self._known: dict[str, tuple[HostAddress, ...]] = {}  # the oldest first

    def look_up(self, name: str) -> _LookUp:
        """Returns the running look-up of a name, which is started if there is none."""
        with self._lock:
            look_up = self._under_way.get(name)
            if look_up is not None:
                return look_up
            look_up = _LookUp(name, self._known.get(name, ()))
            if len(self._under_way) >= MAX_LOOK_UPS:
                reason = f"{MAX_LOOK_UPS} other names are being looked up"
                look_up.answer.set_exception(HostNotFoundError(reason))
                return look_up
            self._under_way[name] = look_up
        try:
            # Avoid `threading.Thread`: its `start` blocks until the thread runs, and the process
            # and event loops would wait for the thread at shutdown.
            _thread.start_new_thread(self._ask_system, (look_up,))
        except RuntimeError as error:  # the system allows no further thread
            self._end(look_up, HostNotFoundError(str(error)))
        return look_up

    def reset_after_fork(self) -> None:
        """Forgets the running look-ups: their threads exist only in the parent process."""
        self._lock = threading.Lock()
        self._under_way = {}

    def _ask_system(self, look_up: _LookUp) -> None:
        answer: tuple[HostAddress, ...] | HostNotFoundError
        answer = HostNotFoundError("the look-up has failed")
        try:
            answer = _ask_system(look_up.name)
        except HostNotFoundError as error:
            answer = error
        finally:
            self._end(look_up, answer)

    def _end(self, look_up: _LookUp, answer: tuple[HostAddress, ...] | HostNotFoundError) -> None:
        with self._lock:
            del self._under_way[look_up.name]
            if not isinstance(answer, HostNotFoundError):
                self._known.pop(look_up.name, None)
                self._known[look_up.name] = answer
                if len(self._known) > MAX_KEPT_NAMES:
                    del self._known[next(iter(self._known))]
        if isinstance(answer, HostNotFoundError):
            look_up.answer.set_exception(answer)
        else:
            look_up.answer.set_result(answer)


def _ask_system(host: str, flags: int = 0) -> tuple[HostAddress, ...]:
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM, flags=flags)
    except OSError as error:
        raise HostNotFoundError(error.strerror or str(error)) from error
    except ValueError as error:  # such as "a..b"
        raise HostNotFoundError("no host has such a name") from error
    addresses = [
        HostAddress(family, str(sockaddr[0]), int(sockaddr[3]) if len(sockaddr) == 4 else 0)
        for family, _type, _protocol, _name, sockaddr in found
    ]
    return tuple(dict.fromkeys(addresses))


@lru_cache
def is_literal(host: str) -> bool:
    """Whether a host is an address, which needs no look-up."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def _literal_addresses(host: str) -> tuple[HostAddress, ...]:
    return _ask_system(host, socket.AI_NUMERICHOST)  # no DNS query, only local interfaces


_names = _Names()
os.register_at_fork(after_in_child=_names.reset_after_fork)
