"""The faults that `benchmarks.speed.jobs` injects, and their times."""

import contextlib
import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from benchmarks.harness.jobs.ledger import Ledger, now_s
from benchmarks.harness.jobs.programs import Supervisor, finish
from benchmarks.harness.jobs.servers import Servers, wait_for

_LEAD_S = 3.0
_CALM_S = 6.0
_KILL_INTERVAL_S = 4.0
_KILL_RESERVE_S = 8.0
"""Slow restarts delay the kills, and the last kill still needs a busy worker."""
_BUSY_S = 0.2
"""The workers are under load if one of them has started a job this recently."""
_PROXY_KILL_JITTER_S = 0.5
_TRIAL_LOOPS = 10_000_000
_SCRIPT_MARGIN = 1.3
"""The trial also measures the start of a client, and the script must not be too short."""
_LONG_SCRIPT = "redis.call('INCR', 'scripts') for _ = 1, tonumber(ARGV[1]) do end return 'done'"

Fault = Callable[[Servers, float], None]
"""Disturbs the servers for some seconds."""


class Schedule(NamedTuple):
    """Faults of one length, each followed by a calm time."""

    faults: Sequence[Fault]
    fault_s: float

    def repeated(self, rounds: int) -> Schedule:
        return self._replace(faults=[*self.faults] * rounds)

    @property
    def seconds(self) -> float:
        return _LEAD_S + len(self.faults) * (self.fault_s + _CALM_S)

    def inject(self, servers: Servers) -> list[float]:
        """Returns when each fault began."""
        first_s = now_s() + _LEAD_S
        starts_s = []
        for number, fault in enumerate(self.faults):
            time.sleep(max(0.0, first_s + number * (self.fault_s + _CALM_S) - now_s()))
            starts_s.append(now_s())
            fault(servers, self.fault_s)
        return starts_s

    @contextlib.contextmanager
    def repeating(self, servers: Servers) -> Iterator[None]:
        """Injects one fault after another from a thread, until the context ends."""
        ended = threading.Event()

        def repeat() -> None:
            for fault in itertools.cycle(self.faults):
                if ended.wait(_CALM_S):
                    return
                fault(servers, self.fault_s)
                for host in servers.hosts:  # a slow restart must not overlap with the next fault
                    servers.wait_until_serving(host.client)

        with ThreadPoolExecutor(1) as thread:
            repeating = thread.submit(repeat)
            try:
                yield
            finally:
                ended.set()
        repeating.result()


class Kills(NamedTuple):
    """SIGKILLs of busy workers. The second half of them also hit the worker's proxy."""

    total: int

    @property
    def seconds(self) -> float:
        return _LEAD_S + (self.total - 1) * _KILL_INTERVAL_S + _KILL_RESERVE_S

    def inject(self, supervisor: Supervisor) -> None:
        first_s = now_s() + _LEAD_S
        for number in range(self.total):
            time.sleep(max(0.0, first_s + number * _KILL_INTERVAL_S - now_s()))
            supervisor.kill_busy_worker(with_proxy=number >= self.total // 2)


class Flood:
    """Sends batch after batch of jobs at full speed, so that the workers always have work.

    Attributes:
        batch: the latest batch. The next one has the same size, and follows its numbers.
    """

    def __init__(self, supervisor: Supervisor, ledger: Ledger, first_batch: range) -> None:
        self.batch = first_batch
        self._supervisor = supervisor
        self._ledger = ledger
        self._producer = supervisor.produce(first_batch, 0)

    def keep_up(self) -> None:
        """Starts the next batch if the latest is sent, and half of it has run."""
        if self._producer.poll() is None:
            return
        self.finish()
        if self._ledger.count("ran", self.batch) >= len(self.batch) / 2:
            self.batch = range(self.batch.stop, self.batch.stop + len(self.batch))
            self._producer = self._supervisor.produce(self.batch, 0)

    def finish(self) -> None:
        finish(self._producer)


def kill_proxies(supervisor: Supervisor, flood: Flood, kills: int, seed: int) -> Counter[str]:
    """Kills the proxies of busy workers at random moments. Returns the killed proxies' counters."""
    rng, counters = random.Random(seed), Counter[str]()
    restarts_s = dict.fromkeys(range(supervisor.workers), 0.0)

    def busy_workers() -> list[int]:
        flood.keep_up()
        if not supervisor.busy_workers(now_s() - _BUSY_S):
            return []
        # Choosing among those that have just started a job would favour the steps after a job.
        return [
            each for each, since_s in restarts_s.items() if each in supervisor.busy_workers(since_s)
        ]

    for _ in range(kills):
        workers = wait_for(busy_workers, "a busy worker")
        worker = workers[int(rng.random() * len(workers))]  # `choice` may draw several numbers
        time.sleep(rng.uniform(0, _PROXY_KILL_JITTER_S))
        counters += supervisor.proxy_counters(worker)
        supervisor.kill_proxy(worker)
        restarts_s[worker] = now_s()
    return counters


def _failure(kind: str, *, of_leader: bool) -> Fault:
    """On Redis, the server in use and the leader are both the master."""

    def fail(servers: Servers, seconds: float) -> None:
        faults = {"kill": servers.killed, "freeze": servers.frozen, "cut": servers.cut_off}
        with faults[kind](servers.leader() if of_leader else servers.in_use()):
            time.sleep(seconds)

    return fail


def _kill_majority(servers: Servers, seconds: float) -> None:
    """The server in use stays, so it takes writes that it cannot commit."""
    survivor = servers.in_use()
    first, second = (host for host in servers.hosts if host is not survivor)
    with servers.killed(first), servers.killed(second):
        time.sleep(seconds)


def _kill_all(servers: Servers, seconds: float) -> None:
    first, second, third = servers.hosts
    with servers.killed(first), servers.killed(second), servers.killed(third):
        time.sleep(seconds)


def _run_long_script(servers: Servers, seconds: float) -> None:
    """A script's clock stands still, so a short trial finds the number of loops."""
    leader = servers.leader()
    start_s = now_s()
    servers.ask(leader, "EVAL", _LONG_SCRIPT, 0, _TRIAL_LOOPS)
    loops = round(_TRIAL_LOOPS * _SCRIPT_MARGIN * seconds / (now_s() - start_s))
    reply = servers.ask(leader, "EVAL", _LONG_SCRIPT, 0, loops)
    assert reply.startswith(("done", "UNKNOWN")), reply  # the script goes on after UNKNOWN


FAILOVERS = Schedule(
    [
        _failure(kind, of_leader=of_leader)
        for of_leader in (False, True)
        for kind in ("kill", "freeze", "cut")
    ],
    fault_s=6.0,
)
OUTAGES = Schedule([_kill_majority, _kill_all, _run_long_script], fault_s=10.0)
"""Only for Quorate."""
