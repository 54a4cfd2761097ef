"""Keeps the cost of thousands of blocked clients (*waiters*) low, even during a failover.

A node supports one wait per connection, so each waiter has its own link. A wait is sent as a series
of time-limited requests, called *slices*. Three rules keep these links from slowing down other
clients:

**Links connect a few at a time.** A waiter whose node fails does not search for another node. It
joins a queue, and a single probe searches on behalf of all waiters. When the cluster confirms the
probe's read, the waiters get new links in order, which start at the node that the probe found.

**Only a few waiters watch each node.** A waiter notices a frozen node only at the end of a slice,
and each slice costs the node a read. So only a few waiters per node use short slices. The others
leave the node when any link has found it unresponsive, or when many waits have failed there. They
leave a few at a time, because even noticing a closed connection takes too long for thousands of
links at once.

**Waiters that wake together share a link for their takes.** On its own link, each take needs a
session and a batch. Thousands of those delay the replies so much that the links suspect their node,
and open even more connections.
"""

from collections import Counter
from functools import partial
from itertools import islice
from typing import NamedTuple

from quorate.client.core.engine.interface import DriverCall
from quorate.client.core.engine.route import Profile
from quorate.client.core.pipelines.errors import NoRouteError, OverloadedError
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.requests import LinkRequest, Repeat
from quorate.client.core.pipelines.waiting import BlockingCalls
from quorate.proxy.core.links.execution import ClientExecution, Exchange, LinkCall, Pause, WaitQueue
from quorate.proxy.core.links.pinned import Pin
from quorate.proxy.core.links.shared import DrivenLink, LinkPool, ProxyHost, ProxyLinks

SHORT_SLICE_US = 500_000
LONG_SLICE_US = 5_000_000
MAX_LONG_SLICE_US = 15_000_000
"""This bounds how long a dead connection goes unnoticed, by its waiter and by the node."""
_EXTRA_US_PER_WAITER = 50_000
_SLICE_GRID_US = 250_000
MAX_SHORT_SLICES = 32
"""The maximum number of concurrent short slices on one node."""
MAX_CONNECTING = 8
"""The number of waiters whose links may be connecting at a time."""
MAX_LEAVING_AT_ONCE = 16
"""The number of waiters that leave a node in one turn of the event loop."""
FAILURES_OF_A_NODE = 32
"""If this many waits fail on a node between two checks, the others leave it too."""
MAX_SEPARATE_TAKES = 8
"""The number of takes in flight on their waiters' own links. Further takes share a link."""
PROBE_TIMEOUT_US = 3_000_000
_BUSY_CHECK_US = 4_000
_QUIET_CHECK_US = 100_000
_AT_FIRST_FAILURE = 0


class _LongSlice(NamedTuple):
    link: DrivenLink
    profile: Profile
    server: str
    began_at: int


class Waiters:
    """Sends the requests of blocking commands.

    Invariant: no waiter is admitted while a probe is searching, or while `MAX_CONNECTING` are
    connecting. A timer runs for as long as any waiter is queued, connecting, leaving or on a long
    slice.
    """

    def __init__(self, host: ProxyHost, links: ProxyLinks) -> None:
        self._host = host
        self._links = links
        self._queue = WaitQueue()
        self._probe: tuple[DrivenLink, DriverCall] | None = None
        self._probed_at = 0
        self._connecting: dict[LinkRequest, DrivenLink] = {}
        self._short_slices: Counter[str] = Counter()  # by node
        self._long_slices: dict[ClientExecution, _LongSlice] = {}
        self._failures: Counter[str] = Counter()  # failed slices since the last check, by node
        self._last_silent = links.route.cluster.last_silent  # as of the last check
        self._leaving: dict[ClientExecution, None] = {}  # their links are suspended
        self._separate_takes = 0
        self._for_takes = LinkPool(links)  # so that no other write waits behind them
        self._timer: object = None  # identifies the current timer; older timers are ignored

    # ------------------------------------------------------------------ connecting

    def wait_to_connect(self, until: int | None) -> Exchange[object]:
        """Returns a true value when the caller may open a link, or None if the wait ends first."""
        if not self._queue.waiting and self._has_room():
            return True
        if not self._queue.waiting:
            self._check_after(_BUSY_CHECK_US)
        return (yield Pause(until, self._queue, blocks=True))

    def send_first(
        self, link: DrivenLink, request: LinkRequest, deadline: int | None
    ) -> Exchange[object]:
        """Sends the first request of a new link, and returns its result."""
        self._connecting[request] = link
        if self._timer is None:
            self._check_after(_QUIET_CHECK_US)
        try:
            return (yield LinkCall(link, request, deadline))
        finally:
            self._connecting.pop(request, None)

    def note_failure(self, profile: Profile) -> None:
        """Keeps waiters from connecting until the cluster has confirmed a read."""
        if self._probe is None:
            link, request = (
                self._links.new_link(profile),
                LinkRequest([[b"DBSIZE"]], Repeat.FREELY, profile),
            )
            self._probed_at = self._host.now()
            deadline = self._probed_at + PROBE_TIMEOUT_US
            call = DriverCall(request, deadline, partial(self._probe_ended, link, profile))
            self._probe = link, call
            link.submit(call)

    @property
    def probe_wait_us(self) -> int:
        """How long the probe has waited for the cluster; 0 if there is none."""
        return 0 if self._probe is None else self._host.now() - self._probed_at

    def close(self) -> None:
        self._for_takes.close()
        if self._probe is not None:
            (link, call), self._probe = self._probe, None
            link.abandon(call)
            link.post(CommandLink.release)

    def _probe_ended(self, link: DrivenLink, profile: Profile, result: object) -> None:
        self._probe = None
        link.post(CommandLink.release)
        if isinstance(result, NoRouteError) and result.refusal is None and self._queue.waiting:
            self.note_failure(profile)
        else:
            self._admit()
            self._check_after(_BUSY_CHECK_US)

    def _has_room(self) -> bool:
        for request, link in list(self._connecting.items()):
            if link.core.current_server is not None:
                del self._connecting[request]
                if request.slice_at is not None:
                    request.gives_up_at = _AT_FIRST_FAILURE
        return self._probe is None and len(self._connecting) < MAX_CONNECTING

    def _admit(self) -> None:
        while self._has_room() and self._queue.waiting:
            self._queue.wake_first()

    # ------------------------------------------------------------------ slices

    def send_slice(
        self, execution: ClientExecution, calls: BlockingCalls, call: LinkCall
    ) -> Exchange[object]:
        """Sends a slice on a connected link and returns its result. It fails if the node fails.

        The result is None if the caller should leave the node and release the link.
        """
        link, request, server = call.link, call.request, call.link.core.current_server
        assert server is not None
        assert not isinstance(link, Pin)
        request.gives_up_at = _AT_FIRST_FAILURE
        if self._short_slices[server] < MAX_SHORT_SLICES:
            self._short_slices[server] += 1
            try:
                return (yield call)
            finally:
                self._short_slices[server] -= 1
        calls.next_slice_us, request.may_hedge = self._draw_long_slice_us(), False
        self._long_slices[execution] = _LongSlice(link, request.profile, server, self._host.now())
        if self._timer is None:
            self._check_after(_QUIET_CHECK_US)
        try:
            result = yield call
        finally:
            is_suspended = self._long_slices.pop(execution, None) is None
            self._leaving.pop(execution, None)
        if is_suspended and isinstance(result, list):
            return None  # a wait takes nothing, so it can be retried
        if isinstance(result, NoRouteError):
            self._failures[server] += 1
            if self._failures[server] == FAILURES_OF_A_NODE:
                self._leave(server, self._host.now())
        return result

    def _draw_long_slice_us(self) -> int:
        """Slices grow with their number. They end in small groups, which share a read index."""
        most_us = LONG_SLICE_US + _EXTRA_US_PER_WAITER * len(self._long_slices)
        most_us = min(most_us, MAX_LONG_SLICE_US)
        slice_us = self._links.rng.randint((LONG_SLICE_US + most_us) // 2, most_us)
        return slice_us - (self._host.now() + slice_us) % _SLICE_GRID_US

    def _leave(self, server: str, failed_at: int) -> None:
        for execution, wait in list(self._long_slices.items()):
            if wait.server == server and wait.began_at <= failed_at:
                del self._long_slices[execution]
                self._leaving[execution] = None
                wait.link.suspend()
                self.note_failure(wait.profile)

    def _move_waiters(self) -> None:
        self._failures.clear()
        if (last_silent := self._links.route.cluster.last_silent) != self._last_silent:
            self._last_silent = last_silent
            self._leave(*last_silent)
            self._for_takes.close()  # or the next takes would wait for the silent node too
        for execution in list(islice(self._leaving, MAX_LEAVING_AT_ONCE)):
            if execution in self._leaving:
                execution.interrupt(None)

    def _replace_watchers(self) -> None:
        """Ends a long slice on each node that has no short slice. Its waiter then watches."""
        for server in [each for each, count in self._short_slices.items() if not count]:
            for execution, wait in self._long_slices.items():
                if wait.server == server:
                    execution.interrupt(None)
                    break
            else:
                del self._short_slices[server]

    # ------------------------------------------------------------------ takes

    def send_take(self, call: LinkCall) -> Exchange[object]:
        """Sends a take on its waiter's own link or on a shared link, and returns its result.

        The result is None if the shared link has rejected the take without executing it. The own
        link may still succeed: it has no queue, and has logged in before any change of password.
        """
        request = call.request
        if self._separate_takes < MAX_SEPARATE_TAKES:
            self._separate_takes += 1
            try:
                return (yield call)
            finally:
                self._separate_takes -= 1
        result = yield LinkCall(self._for_takes.get(request.profile), request, call.deadline)
        is_denied = isinstance(result, NoRouteError) and result.refusal is not None
        is_rejected = is_denied or isinstance(result, OverloadedError)
        return None if is_rejected and not request.may_be_executed else result

    # ------------------------------------------------------------------ the timer

    def _check_after(self, delay_us: int) -> None:
        self._timer = timer = object()
        self._host.call_later(delay_us, partial(self._check, timer))

    def _check(self, timer: object) -> None:
        if timer is not self._timer:
            return
        self._move_waiters()
        self._replace_watchers()
        self._admit()
        if self._leaving or (self._queue.waiting and self._probe is None):
            self._check_after(_BUSY_CHECK_US)
        elif self._queue.waiting or self._connecting or self._long_slices:
            self._check_after(_QUIET_CHECK_US)
        else:
            self._timer = None
