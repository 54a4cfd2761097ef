"""The main loop that all random runs share: of a cluster, a bootstrap, or a user's class.

A run has two phases:

1. Safety: servers and clients start, and faults are injected for a fixed time.
2. Liveness: the faults are repaired, and the run waits for a series of health conditions, each
   with a timeout.

In both phases, each event is recorded and then checked. A subclass builds its cluster from a seed,
and defines what to start, what to check, and which conditions to wait for.
"""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable
from typing import ClassVar

from quorate.simulator.cluster import SECOND_US, SimulatedCluster
from quorate.simulator.recording import RunRecorder

_HEALING_US = 30 * SECOND_US
"""The default timeout for each condition after the faults have ended."""


class RunLoop(ABC):
    """Runs a cluster with faults for `faults_us`, and then waits for it to recover."""

    _poll_us: ClassVar[int] = SECOND_US // 10
    """The interval at which `_wait_for` checks its condition."""

    def __init__(
        self, cluster: SimulatedCluster, faults_us: int, recorder: RunRecorder | None = None
    ) -> None:
        self._cluster = cluster
        self._scheduler = cluster.scheduler
        self._faults_us = faults_us
        self._recorder = recorder

    @property
    def now(self) -> int:
        """The present time, in virtual microseconds."""
        return self._scheduler.now

    @property
    def happened(self) -> Counter[str]:
        """How often each event has happened on the servers, by name."""
        return sum((server.happened for server in self._cluster.servers.values()), Counter[str]())

    @property
    def _has_faults(self) -> bool:
        return self.now < self._faults_us

    def _run_phases(self) -> None:
        self._begin()
        self._run_for(self._faults_us)
        self._recover()

    def _run_for(self, duration_us: int) -> None:
        self._scheduler.run_until(self.now + duration_us, self._after_event)

    def _after_event(self) -> None:
        if self._recorder is not None:
            self._recorder.after_event()
        self._check_event()

    def _wait_for(
        self,
        describe_problem: Callable[[], str],
        within_us: int = _HEALING_US,
        *,
        extension_us: Callable[[int], int] = lambda _waited_us: 0,
    ) -> None:
        """Runs until `describe_problem` returns "", or raises `_timeout_error`.

        `extension_us` receives the time waited so far, and returns how far to extend the timeout.
        """
        begun = self.now
        while problem := describe_problem():
            waited_us = self.now - begun
            if waited_us >= within_us + extension_us(waited_us):
                raise self._timeout_error(problem, waited_us)
            self._run_for(self._poll_us)
            self._after_poll()

    # ------------------------------------------------------------------ for subclasses

    @abstractmethod
    def _begin(self) -> None:
        """Starts servers and clients, and schedules the first faults."""

    @abstractmethod
    def _check_event(self) -> None:
        """Checks the servers that have acted, and lets faults react to them."""

    @abstractmethod
    def _recover(self) -> None:
        """Repairs the faults, waits until the cluster is healthy, and makes the final checks."""

    @abstractmethod
    def _timeout_error(self, problem: str, waited_us: int, /) -> AssertionError:
        """Returns the error to raise when `_wait_for` times out."""

    def _after_poll(self) -> None:  # noqa: B027 - optional
        """A hook to restart servers, which an earlier disk fault can still stop during a wait."""
