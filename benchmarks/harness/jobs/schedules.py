"""The faults that `benchmarks.speed.jobs` injects, and their times."""

import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from benchmarks.harness.jobs.ledger import now_s
from benchmarks.harness.jobs.programs import Supervisor
from benchmarks.harness.jobs.servers import Servers

_LEAD_S = 3.0
_CALM_S = 6.0
_KILL_INTERVAL_S = 4.0
_KILL_RESERVE_S = 8.0
"""Slow restarts delay the kills, and the last kill still needs a busy worker."""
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

    def repeated(self, rounds: int) -> "Schedule":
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
