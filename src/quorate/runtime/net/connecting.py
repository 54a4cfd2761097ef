"""Opens a TCP connection to whichever of a host's addresses answers first.

A name may have several IPv4 and IPv6 addresses, and some may not answer. They are tried as in RFC
8305 ("Happy Eyeballs"), alternating between the two families. Each attempt starts shortly after the
previous one, or as soon as that one fails. All attempts continue until one connects.
"""

import asyncio
import contextlib
import errno
import math
import os
import selectors
import socket
import time
from collections import deque
from collections.abc import Sequence
from itertools import chain, zip_longest
from typing import cast

from quorate.protocol.addresses import Address
from quorate.runtime.net.resolver import HostAddress, HostAddresses, find, find_blocking

ATTEMPT_DELAY_S = 0.25
"""The longest wait before the next address is tried too (RFC 8305 §8).

If the timeout is too short for that, each address gets an equal share of it.
"""


async def connect(address: Address, *, timeout_s: float) -> socket.socket:
    """Returns a connected, non-blocking socket.

    Raises:
        TimeoutError: the host has not answered.
        OSError: it cannot be reached for another reason, which the text says.
    """
    deadline_s = asyncio.get_running_loop().time() + timeout_s
    found = await find(address.host, timeout_s=timeout_s)
    return await connect_to(found, address.port, deadline_s=deadline_s)


async def connect_to(found: HostAddresses, port: int, *, deadline_s: float) -> socket.socket:
    """Connects to one of the known addresses, with a deadline in the event loop's time."""
    loop = asyncio.get_running_loop()
    with contextlib.closing(_Race(found, port, loop.time(), deadline_s)) as race:
        attempt_ended = asyncio.Event()
        loop.add_reader(race.fileno(), attempt_ended.set)
        try:
            while (connected := race.advance(loop.time())) is None:
                attempt_ended.clear()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout_at(race.next_advance_s):
                        await attempt_ended.wait()
        finally:
            loop.remove_reader(race.fileno())
    return connected


def connect_blocking(address: Address, *, timeout_s: float) -> socket.socket:
    """Like `connect`, for a thread without an event loop."""
    deadline_s = time.monotonic() + timeout_s
    found = find_blocking(address.host, timeout_s=timeout_s)
    with contextlib.closing(_Race(found, address.port, time.monotonic(), deadline_s)) as race:
        while (connected := race.advance(time.monotonic())) is None:
            race.wait(race.next_advance_s - time.monotonic())
    return connected


def is_port_closed(error: BaseException | None) -> bool:
    """Whether the connection was refused at any of the host's addresses."""
    return isinstance(error, ConnectionRefusedError | _PartlyRefusedError)


class _PartlyRefusedError(OSError):
    """One address has refused the connection, but the host may listen at another."""


class _Race:
    """Concurrent connection attempts to one host. Only `wait` blocks. Times are in seconds."""

    def __init__(self, found: HostAddresses, port: int, now_s: float, deadline_s: float) -> None:
        self._found = found
        self._port = port
        self._deadline_s = deadline_s
        self._untried = deque(alternate_families(found.addresses))
        self._delay_s = min(ATTEMPT_DELAY_S, max(0.0, deadline_s - now_s) / len(self._untried))
        self._next_attempt_s = now_s
        self._errors: dict[HostAddress, OSError] = {}
        self._selector = selectors.DefaultSelector()

    def fileno(self) -> int:
        """Returns a descriptor that is readable when an attempt has ended."""
        return self._selector.fileno()

    @property
    def next_advance_s(self) -> float:
        """The latest time for the next `advance`, even if no attempt has ended."""
        return min(self._next_attempt_s, self._deadline_s) if self._untried else self._deadline_s

    def wait(self, timeout_s: float) -> None:
        """Waits until an attempt has ended."""
        self._selector.select(max(0.0, timeout_s))

    def advance(self, now_s: float) -> socket.socket | None:
        """Starts the attempts that are due, and returns the first connection.

        Raises:
            OSError: all attempts have failed, or the deadline has passed.
        """
        for key, _events in self._selector.select(0):
            connected = self._end(cast(socket.socket, key.fileobj), key.data)
            if connected is not None:
                return connected
        while self._untried and now_s >= self._next_attempt_s:
            self._next_attempt_s = now_s + self._delay_s
            connected = self._begin(self._untried.popleft())
            if connected is not None:
                return connected
        if now_s >= self._deadline_s or len(self._errors) == len(self._found.addresses):
            raise self._failure()
        return None

    def close(self) -> None:
        """Ends the attempts that are still running."""
        for key in list(self._selector.get_map().values()):
            cast(socket.socket, key.fileobj).close()
        self._selector.close()

    def _begin(self, address: HostAddress) -> socket.socket | None:
        try:
            attempt = socket.socket(address.family, socket.SOCK_STREAM)
        except OSError as error:  # the machine may not support this address family
            self._fail(address, error)
            return None
        attempt.setblocking(False)
        return self._settle(attempt, address, attempt.connect_ex(address.with_port(self._port)))

    def _end(self, attempt: socket.socket, address: HostAddress) -> socket.socket | None:
        self._selector.unregister(attempt)
        return self._settle(
            attempt, address, attempt.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        )

    def _settle(
        self, attempt: socket.socket, address: HostAddress, number: int
    ) -> socket.socket | None:
        """Handles the error number of an attempt; returns the socket if it has connected."""
        if number == 0:
            return attempt
        if number == errno.EINPROGRESS:
            self._selector.register(attempt, selectors.EVENT_WRITE, address)
        else:
            attempt.close()
            self._fail(address, OSError(number, os.strerror(number)))
        return None

    def _fail(self, address: HostAddress, error: OSError) -> None:
        self._errors[address] = error
        self._next_attempt_s = -math.inf  # start the next attempt immediately

    def _failure(self) -> OSError:
        """Combines the errors of all attempts into one exception."""
        unanswered = TimeoutError("no answer in time")
        errors = {
            address: self._errors.get(address, unanswered) for address in self._found.addresses
        }
        reasons = {address.text: error.strerror or str(error) for address, error in errors.items()}
        details = ", ".join(f"{address}: {reason}" for address, reason in reasons.items())
        combined = _PartlyRefusedError if any(map(is_port_closed, errors.values())) else OSError
        if self._found.problem:
            return combined(f"{self._found.problem}; at its last known addresses, {details}")
        if len(set(reasons.values())) == 1:
            return errors[self._found.addresses[0]]
        return combined(details)


def alternate_families(addresses: Sequence[HostAddress]) -> list[HostAddress]:
    """Returns the addresses with alternating families, starting with the first (RFC 8305 §4)."""
    family = addresses[0].family
    first = [address for address in addresses if address.family == family]
    second = [address for address in addresses if address.family != family]
    pairs = chain.from_iterable(zip_longest(first, second))
    return [address for address in pairs if address is not None]
