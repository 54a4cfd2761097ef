"""A steady load of appends by all kinds of clients, with the latency and outcome of each call.

Clerks and AsyncClerks repeat calls by themselves. A plain redis-py client is used with care: it
repeats only commands that a node has refused, or has not answered before it closed the connection.
(A node that is stopped answers what it has read first.) Then it goes to the next node.
"""

import asyncio
import contextlib
import itertools
import os
import time
from collections import Counter
from typing import NamedTuple

import redis
import redis.exceptions
from redis.backoff import NoBackoff
from redis.retry import Retry
from tests.integration.load import Workers
from tests.support.eventually import eventually

from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.clerk.blocking import Clerk
from quorate.client.core.errors import ClerkError, OutcomeUnknownError

KEYS = 4
CLIENTS_OF_EACH_KIND = 3
PAUSE_S = 0.004
"""Between the calls of a client, so that the load is steady and not the largest possible."""
CALL_TIMEOUT_S = 20.0

SYNC_PAUSE_S = 0.005
STALL_S = 0.02
"""A longer wait for the processor and the disk is a stall; a tenth of it is usual."""


class Call(NamedTuple):
    """An acknowledged append.

    Attributes:
        kind: the kind of client.
        began: when it began, by `time.perf_counter`.
        seconds: how long it took.
    """

    kind: str
    began: float
    seconds: float


class SteadyLoad(Workers):
    """Clients that append to a few common keys until the context is left.

    Args:
        servers: the addresses of all nodes that the test will have.
        ledger: records the outcome of each append.
        prefix: the beginning of the keys.

    Attributes:
        calls: the acknowledged appends.
        failures: the errors that were raised to callers.
        repeated: how often plain clients have repeated a command, by reason.
    """

    def __init__(self, servers, ledger, prefix):
        self.keys = [f"{prefix}-{number}" for number in range(KEYS)]
        self.calls = []
        self.failures = []
        self.repeated = Counter()
        self._pause_s = PAUSE_S
        self._servers = servers
        self._ledger = ledger
        kinds = [self._run_clerk, self._run_async_clerk, self._run_redis_py]
        super().__init__(kinds * CLIENTS_OF_EACH_KIND)

    @contextlib.contextmanager
    def slowed_down(self):
        """Leaves most of the CPU time to something else, such as a node that is starting."""
        self._pause_s = 10 * PAUSE_S
        try:
            yield
        finally:
            self._pause_s = PAUSE_S

    # ------------------------------------------------------------------ results

    def wait_for_appends(self, more):
        """Waits until this many more appends were acknowledged."""
        goal = len(self.calls) + more
        eventually(lambda: len(self.calls) >= goal, f"{more} more appends")

    def percentile(self, kind, share):
        """Returns the latency in seconds that this share of a kind's calls did not exceed."""
        seconds = sorted(call.seconds for call in self.calls if call.kind == kind)
        return seconds[min(len(seconds) - 1, int(share * len(seconds)))]

    def longest_gap_s(self, stalls=None):
        """Returns the longest time without an acknowledgement, minus the machine's stalls."""
        ends = sorted(call.began + call.seconds for call in self.calls)
        longest_s = 0.0
        for earlier, later in itertools.pairwise(ends):
            if later - earlier > longest_s:  # a long run has too many stalls to search for each gap
                stalled_s = 0 if stalls is None else stalls.within(earlier, later)
                longest_s = max(longest_s, later - earlier - stalled_s)
        return longest_s

    def report(self):
        kinds = sorted({call.kind for call in self.calls})
        latencies = "; ".join(
            f"{kind}: p50 {self.percentile(kind, 0.5) * 1000:.1f}, "
            f"p99 {self.percentile(kind, 0.99) * 1000:.1f}, "
            f"max {self.percentile(kind, 1) * 1000:.1f} ms"
            for kind in kinds
        )
        return (
            f"{len(self.calls)} appends; {latencies}; "
            f"longest gap {self.longest_gap_s() * 1000:.0f} ms; "
            f"failed: {dict(Counter(self.failures))}; plain clients repeated {dict(self.repeated)}"
        )

    # ------------------------------------------------------------------ clients

    def _acknowledged(self, kind, client, number, began):
        self._ledger.acknowledge(client, number)
        self.calls.append(Call(kind, began, time.perf_counter() - began))

    def _failed(self, client, number, error):
        self.failures.append(f"{type(error).__name__}: {error}")
        if isinstance(error, OutcomeUnknownError | redis.exceptions.RedisError):
            self._ledger.leave_open(client, number)

    def _run_clerk(self, client):
        number = 0
        with Clerk(self._servers) as clerk:
            while not self.stopping.wait(self._pause_s):
                began = time.perf_counter()
                element = self._ledger.element(client, number)
                try:
                    clerk.append(self.keys[number % KEYS], element, timeout=CALL_TIMEOUT_S)
                except ClerkError as error:
                    self._failed(client, number, error)
                else:
                    self._acknowledged("Clerk", client, number, began)
                number += 1

    def _run_async_clerk(self, client):
        async def run():
            number = 0
            async with AsyncClerk(self._servers) as clerk:
                while not self.stopping.is_set():
                    began = time.perf_counter()
                    element = self._ledger.element(client, number)
                    key = self.keys[number % KEYS]
                    try:
                        await clerk.append(key, element, timeout=CALL_TIMEOUT_S)
                    except ClerkError as error:
                        self._failed(client, number, error)
                    else:
                        self._acknowledged("AsyncClerk", client, number, began)
                    number += 1
                    await asyncio.sleep(self._pause_s)

        asyncio.run(run())

    def _run_redis_py(self, client):
        number = 0
        plain = PlainClient(
            self._servers,
            first=client // CLIENTS_OF_EACH_KIND,
            repeated=self.repeated,
            pause=lambda: self.stopping.wait(self._pause_s),
        )
        while not self.stopping.wait(self._pause_s):
            began = time.perf_counter()
            element = self._ledger.element(client, number)
            try:
                plain.append(self.keys[number % KEYS], element, deadline=began + CALL_TIMEOUT_S)
            except redis.exceptions.RedisError as error:
                self._failed(client, number, error)
            else:
                self._acknowledged("redis-py", client, number, began)
            number += 1
        plain.close()


class PlainClient:
    """redis-py with one connection; it goes to the next node when the connection is closed."""

    def __init__(self, servers, *, first, repeated, pause):
        self._servers = servers
        self._next = first % len(servers)
        self._repeated = repeated
        self._pause = pause
        self._redis = self._connect()

    def append(self, key, element, *, deadline):
        while True:
            try:
                self._redis.append(key, element)
            except redis.exceptions.ConnectionError as error:
                # Refused, or closed by a node that stops and has answered all that it has read.
                reason, failure = "refused" if "refused" in str(error) else "closed", error
            except redis.exceptions.ResponseError as error:
                reason, failure = str(error).split(" ")[0], error
                if reason not in {"NOTEXECUTED", "NOTLEADER"}:
                    raise
            else:
                return
            if time.perf_counter() >= deadline:
                raise failure
            self._repeated[reason] += 1
            self._pause()
            self._redis.close()
            self._next = (self._next + 1) % len(self._servers)
            self._redis = self._connect()

    def close(self):
        self._redis.close()

    def _connect(self):
        host, _, port = self._servers[self._next].rpartition(":")
        return redis.Redis(host, int(port), retry=Retry(NoBackoff(), 0))


class MachineStalls(Workers):
    """Measures when the machine stands still, by syncing a file of its own again and again.

    Nodes sync before they answer, so no client is served while the disk is busy for other programs.

    Args:
        path: the file, on the disk of the nodes; it must not exist yet.
    """

    def __init__(self, path):
        self._path = path
        self._stalls = []
        super().__init__([self._sync_repeatedly])

    def count_longer_than(self, seconds):
        return sum(ended - began > seconds for began, ended in self._stalls)

    def within(self, began, ended):
        """Returns how long the machine was stalled between two times of `time.perf_counter`."""
        return sum(
            max(0.0, min(ended, stall_ended) - max(began, stall_began))
            for stall_began, stall_ended in self._stalls
        )

    def _sync_repeatedly(self, _number):
        with self._path.open("xb", buffering=0) as file:
            ended = time.perf_counter()
            while not self.stopping.wait(SYNC_PAUSE_S):
                due = ended + SYNC_PAUSE_S
                file.write(bytes(64))
                os.fdatasync(file.fileno())
                ended = time.perf_counter()
                if ended - due > STALL_S:
                    self._stalls.append((due, ended))
