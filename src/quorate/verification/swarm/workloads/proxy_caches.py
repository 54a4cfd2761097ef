"""A `--proxy` workload whose clients cache what they read, and change each other's keys.

The keys are counters, so a smaller value is an older one. The reply to a `PING` follows the
invalidations for all writes that were answered before it was sent. After that reply, no cached
value may be older than those writes.
"""

import random
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

from quorate.client.core.pipelines.requests import Words
from quorate.node.node import Node
from quorate.protocol.replies import ErrorReply
from quorate.simulator.client_drivers import LinkedClient
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.network import Dial
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.base import value_at
from quorate.verification.swarm.workloads.proxy_host import ProxiedSocket, ProxiedWorkload
from quorate.wire.resp_client import ReplyParser, encode_commands

_TIMEOUTS_US = (0, 300_000, 2_800_000)
_PAUSE_US = 100_000
_KEYS = (b"caches:1", b"caches:2", b"caches:3")
_BROADCAST = [b"BCAST", b"PREFIX", b"caches:"]
_MODES: tuple[Words, ...] = ([b"BCAST"], [], [], [b"OPTIN"], [b"OPTOUT"])
_SCRIPT = b"return redis.call('GET', KEYS[1])"


class CachesWorkload(ProxiedWorkload):
    name = "caches"

    def __init__(self, cluster: SimulatedCluster, dial: Dial, options: RunOptions) -> None:
        super().__init__(cluster, dial, options, _TIMEOUTS_US)
        self.known = dict.fromkeys(_KEYS, 0)
        """The highest value that a reply to `INCR` has shown, by key."""
        modes = (_BROADCAST, self.rng.choice(_MODES))
        self.caches = [_CachingClient(self, n, mode) for n, mode in enumerate(modes)]
        self.clients = {f"proxied-cache-{n}": each for n, each in enumerate(self.caches)}

    def check(self, node: Node) -> None:
        for key, known in self.known.items():
            if int(value_at(node, key) or 0) < known:
                raise HistoryError(f"{key!r} has lost its increment to {known}")

    @property
    def memory_in_keys(self) -> int:
        return len(_KEYS) + 2


class _CachingClient(LinkedClient):
    """A RESP3 connection that reads a key while another client changes it, and then pings."""

    def __init__(self, workload: CachesWorkload, number: int, mode: Words) -> None:
        super().__init__(workload.links)
        self._run = workload
        self._rng = random.Random(f"proxied cache {number} of {workload.options.seed}")
        self._mode = mode
        self._cache: dict[bytes, int] = {}
        self._socket: ProxiedSocket | None = None
        self._handlers: deque[Callable[[Any], None] | None] = deque()  # one for each reply due
        self._is_tracking = False

    @property
    def is_idle(self) -> bool:
        return not self._handlers and not self._links.late

    def start(self) -> None:
        if self._stopped:
            return
        if self._socket is None:
            self._socket = self._run.connect(self._receive)
            self._send([b"HELLO", b"3"], self._start_tracking)
        elif not self._handlers and not self._is_tracking:
            self._socket.abort()  # its handshake has failed
        elif not self._handlers:
            self._send([b"PING"], partial(self._check_and_read, dict(self._run.known)))
        pause_us = self._rng.randrange(1, _PAUSE_US + self._run.options.extra_pause_us)
        self._run.scheduler.after(pause_us, self.start)

    def increment(self, key: bytes) -> None:
        if self._is_tracking:
            self._send([b"INCR", key], partial(self._note_increment, key))

    def _note_increment(self, key: bytes, value: int) -> None:
        self._run.known[key] = max(self._run.known[key], value)
        if b"BCAST" in self._mode:  # in the other modes, a write tracks nothing
            self._cache[key] = value

    def _start_tracking(self, _reply: object) -> None:
        self._send([b"CLIENT", b"TRACKING", b"ON", *self._mode], self._note_tracking)

    def _note_tracking(self, _reply: object) -> None:
        self._is_tracking = True

    def _check_and_read(self, known: dict[bytes, int], _reply: object) -> None:
        for key, value in self._cache.items():
            self._run.counts["cached values checked"] += 1
            if value < known[key]:
                raise HistoryError(
                    f"a cache behind the proxy is stale: with the options {self._mode}, it has "
                    f"{value} for {key!r}, not {known[key]}"
                )
        read = partial(self._read, self._rng.choice(_KEYS))
        if b"OPTIN" in self._mode:
            self._send([b"CLIENT", b"CACHING", b"YES"], read)
        else:
            read(None)

    def _read(self, key: bytes, _reply: object) -> None:
        if self._handlers:
            return  # an `INCR` has come first, and has used up any `CLIENT CACHING`
        reads = (
            [[b"GET", key]],
            [[b"EVAL", _SCRIPT, b"1", key]],
            [[b"MULTI"], [b"GET", key], [b"EXEC"]],
            [[b"MULTI"], [b"INCR", b"visits of caches"], [b"GET", key], [b"EXEC"]],
        )
        *first, last = self._rng.choice(reads)
        for command in first:
            self._send(command, None)
        self._send(last, partial(self._store, key))
        if self._rng.random() < 0.6:
            self._rng.choice(self._run.caches).increment(key)

    def _store(self, key: bytes, reply: object) -> None:
        value = reply[-1] if isinstance(reply, list) else reply
        if isinstance(value, bytes | None):
            self._cache[key] = int(value or 0)

    def _send(self, command: Words, on_success: Callable[[Any], None] | None) -> None:
        assert self._socket is not None
        self._handlers.append(on_success)
        self._socket.write(encode_commands([command]))

    def _receive(self) -> None:
        if self._socket is None:
            return
        replies: list[Any] = ReplyParser().receive(self._socket.take())
        for reply in replies:
            if isinstance(reply, list) and reply[0] == b"invalidate":
                self._run.counts["invalidations" if reply[1] else "caches emptied"] += 1
                for key in reply[1] or _KEYS:
                    self._cache.pop(key, None)
            elif (handle := self._handlers.popleft()) and not isinstance(reply, ErrorReply):
                handle(reply)
        if self._socket.is_closed:
            self._socket, self._is_tracking = None, False
            self._cache.clear()
            self._handlers.clear()
