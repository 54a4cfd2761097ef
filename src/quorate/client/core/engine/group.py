"""Combines several cores into one, so that a single driver and thread can run them all.

Each member core numbers its connections independently. The group gives the driver unique numbers,
by combining the member's serial number with the member's connection number.
"""

from typing import Any

from quorate.client.core.engine.interface import Arguments, CallOutcome, ClerkReady, Connect, Core

_NUMBERS_PER_MEMBER = 1 << 48


class CoreGroup:
    """The base class of a core that consists of other cores. See `interface.Core` for events.

    Before `take_ready`, a subclass calls `collect` for each member.
    """

    is_putting_back = False

    def __init__(self, first: Core) -> None:
        self._members = {0: first}
        self._serials = {first: 0}
        self._last_serial = 0
        self._ready = ClerkReady([], [], {}, [], {})

    def add(self, member: Core) -> None:
        self._last_serial += 1
        self._members[self._last_serial], self._serials[member] = member, self._last_serial
        self.collect(member)

    def remove(self, member: Core, now: int) -> None:
        member.close(now)
        self.collect(member)
        del self._members[self._serials.pop(member)]

    def collect(self, member: Core) -> list[CallOutcome]:
        """Buffers a member's I/O requests until `take_ready`, and returns its call outcomes."""
        new, ready = member.take_ready(), self._ready
        base = self._serials[member] * _NUMBERS_PER_MEMBER
        # A driver disconnects first, so drop the buffered orders for these connections.
        for number in new.disconnect:
            ready.disconnect.append(base + number)
            ready.connect = [to for to in ready.connect if to.number != base + number]
            ready.requests.pop(base + number, None)
            if number in new.final_requests:
                ready.final_requests[base + number] = new.final_requests[number]
        for to in new.connect:
            ready.connect.append(Connect(base + to.number, to.server))
        for number, requests in new.requests.items():
            ready.requests.setdefault(base + number, []).extend(requests)
        return new.outcomes

    def take_ready(self) -> ClerkReady:
        ready, self._ready = self._ready, ClerkReady([], [], {}, [], {})
        return ready

    @property
    def is_connecting(self) -> bool:
        return any(member.is_connecting for member in self._members.values())

    def connected(
        self, connection: int, now: int, login: Arguments = (), distance_us: int = 0
    ) -> None:
        for member, number in self._owners(connection):
            member.connected(number, now, login, distance_us)

    def connection_lost(
        self, connection: int, now: int, reason: str = "", *, is_tls_problem: bool = False
    ) -> None:
        for member, number in self._owners(connection):
            member.connection_lost(number, now, reason, is_tls_problem=is_tls_problem)

    def progressed(self, connection: int, now: int) -> None:
        for member, number in self._owners(connection):
            member.progressed(number, now)

    def delayed(self, duration_us: int) -> None:
        for member in self._members.values():
            member.delayed(duration_us)

    def received(self, connection: int, reply: Any, now: int) -> None:
        for member, number in self._owners(connection):
            member.received(number, reply, now)

    def disconnected(self, now: int) -> None:
        for member in self._members.values():
            member.disconnected(now)

    def deadline(self) -> int | None:
        times = [member.deadline() for member in self._members.values()]
        return min([time for time in times if time is not None], default=None)

    def wake(self, now: int) -> None:
        for member in self._members.values():
            member.wake(now)

    def _owners(self, connection: int) -> list[tuple[Core, int]]:
        """Returns the owning member and its connection number; empty if the member was removed."""
        serial, number = divmod(connection, _NUMBERS_PER_MEMBER)
        return [(self._members[serial], number)] if serial in self._members else []
