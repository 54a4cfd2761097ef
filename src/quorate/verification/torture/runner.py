"""Coordinates one run of `quorate torture`.

The runner starts the cluster and the clients, and injects faults for the configured time. It then
repairs everything, waits for recovery, reads the final values and checks the recorded histories.
"""

import asyncio
import math
import random
from collections.abc import Awaitable, Callable
from typing import Self

from quorate.checker.transactions import NotSerializableError
from quorate.cli.up.cluster import poll
from quorate.client.connection.ask import NoAnswerError, ask
from quorate.protocol.status import NodeStatus
from quorate.runtime.clock import monotonic_us
from quorate.verification.torture.clients import ClientPool
from quorate.verification.torture.cluster import ClusterUnderTest, NotRecoveredError
from quorate.verification.torture.faults import (
    FaultInjector,
    InjectedFault,
    MachineFaults,
    ProxyFaults,
)
from quorate.verification.torture.history import FinalRead, HistoryRecorder, check_histories
from quorate.verification.torture.report import TortureResult, TortureSettings, compute_statistics

SERVICE_TIMEOUT_S = 15.0
"""After recovery, every client must get a write acknowledged within this time."""
QUIET_S = 4.0
"""How long the clients then keep running: longer than a node retries an abandoned request."""
CONVERGENCE_TIMEOUT_S = 15.0
"""After the clients have stopped, all nodes must have the same state within this time."""
_READ_TIMEOUT_S = 10.0
_KEYS_PER_READ = 100
_POLL_S = 0.1
_STALL_CHECK_S = 0.02


class StallMonitor:
    """Measures for how long the event loop of this process was blocked.

    All messages between the servers pass through this process. So on an overloaded machine, gaps in
    the service may be caused by the test itself.
    """

    def __init__(self) -> None:
        self.longest_s = 0.0
        self._task: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        self._task = asyncio.create_task(self._measure())
        return self

    async def __aexit__(self, *_: object) -> None:
        assert self._task is not None
        self._task.cancel()

    async def _measure(self) -> None:
        while True:
            before = monotonic_us()
            await asyncio.sleep(_STALL_CHECK_S)
            stall_s = (monotonic_us() - before) / 1e6 - _STALL_CHECK_S
            self.longest_s = max(self.longest_s, stall_s)


class TortureRunner:
    """Runs one test.

    Args:
        log: prints a message, with the seconds since the start.
    """

    def __init__(self, settings: TortureSettings, log: Callable[[float, str], None]) -> None:
        self._settings = settings
        self._log_at = log
        self._created = monotonic_us()
        self._cluster = ClusterUnderTest(
            settings.directory, nodes=settings.nodes, program=settings.program
        )
        rng = random.Random(settings.seed)
        self._recorder = HistoryRecorder(random.Random(rng.random()))
        self._clients = ClientPool(
            self._cluster.servers, self._recorder, random.Random(rng.random())
        )
        self._faults: list[InjectedFault] = []
        self._errors: list[str] = []
        machine = MachineFaults(self._cluster, random.Random(rng.random()))
        network = ProxyFaults(self._cluster, random.Random(rng.random()))
        self._injectors = [
            FaultInjector(kinds, random.Random(rng.random()), self._faults, self._log)
            for kinds in (machine.kinds, network.kinds)
        ]

    async def run(self) -> TortureResult:
        """Runs the test, and stops all servers.

        Raises:
            LocalClusterError: the nodes could not be started.
        """
        with self._cluster:
            await self._cluster.found()
            self._log(f"{self._settings.nodes} servers are running in {self._settings.directory}")
            try:
                async with StallMonitor() as stalls:
                    return await self._inject_and_check(stalls)
            finally:
                self._clients.cancel()
                await self._cluster.proxies.close()

    async def _inject_and_check(self, stalls: StallMonitor) -> TortureResult:
        started = monotonic_us()
        self._clients.start()
        until = started + int(self._settings.seconds * 1e6)
        await asyncio.gather(*(injector.run(until) for injector in self._injectors))
        self._log("no more faults: everything is repaired")
        recovery_s = await self._record_failure(self._recover(), math.inf)
        ended, longest_stall_s = monotonic_us(), stalls.longest_s
        await self._clients.stop()
        reads = await self._record_failure(self._read_final_values(), [])
        await asyncio.gather(*map(self._cluster.stop_node, self._cluster.nodes))
        self._cluster.check_exits()
        transactions = await asyncio.to_thread(self._check_transactions)
        histories = self._recorder.histories
        self._log(f"checking the histories of {len(histories)} keys")
        return TortureResult(
            settings=self._settings,
            started=started,
            statistics=compute_statistics(
                self._recorder.finished_calls, self._faults, started, ended
            ),
            faults=tuple(self._faults),
            check=await asyncio.to_thread(check_histories, histories, reads),
            resent=self._recorder.resent,
            transactions=transactions,
            recovery_s=recovery_s,
            longest_stall_s=longest_stall_s,
            usage=tuple(usage for _, usage in sorted(self._cluster.usage.items())),
            errors=(*self._errors, *self._cluster.errors, *self._recorder.unexpected_errors),
        )

    def _check_transactions(self) -> int:
        try:
            return self._clients.check_transactions()
        except NotSerializableError as error:
            self._errors.append(f"the transactions are not strictly serializable: {error}")
            return 0

    async def _record_failure[T](self, work: Awaitable[T], default: T) -> T:
        """Awaits `work`. If the cluster fails, records the error and returns `default`."""
        try:
            return await work
        except (NotRecoveredError, NoAnswerError) as error:
            self._errors.append(str(error))
            self._log(str(error))
            return default

    async def _recover(self) -> float:
        """Repairs everything while the clients continue, and returns how many seconds it took."""
        started = monotonic_us()
        await self._cluster.repair_all()
        recovered = monotonic_us()
        recovery_s = (recovered - started) / 1e6
        self._log(f"all nodes have recovered after {recovery_s:.1f} s")
        await self._wait_until_all_served(recovered)
        await asyncio.sleep(QUIET_S)
        return recovery_s

    async def _wait_until_all_served(self, since: int) -> None:
        """Waits until each client has an acknowledged write that started after this time."""
        until = since + int(SERVICE_TIMEOUT_S * 1e6)
        while missing := self._clients.names - self._recorder.clients_served_since(since):
            if monotonic_us() > until:
                raise NotRecoveredError(
                    f"{', '.join(sorted(missing))}: no write was acknowledged within "
                    f"{SERVICE_TIMEOUT_S:g} s after the recovery"
                )
            await asyncio.sleep(_POLL_S)

    async def _statuses_if_converged(self) -> list[NodeStatus] | None:
        """Returns the statuses if all nodes are voters and have applied the same log."""
        size = self._settings.nodes
        known = [status for status in await self._cluster.statuses() if status is not None]
        states = {(status.last_applied, status.commit_index, status.leader) for status in known}
        all_vote = all(
            len(status.members) == size and all(member.votes for member in status.members)
            for status in known
        )
        return known if len(known) == size and len(states) == 1 and all_vote else None

    async def _read_final_values(self) -> list[FinalRead]:
        """Reads all keys from each node, which answers from its own copy."""
        try:
            statuses = await poll(self._statuses_if_converged, CONVERGENCE_TIMEOUT_S)
        except TimeoutError as error:
            raise NotRecoveredError(
                f"the nodes have different states after {CONVERGENCE_TIMEOUT_S:g} s"
            ) from error
        keys = [history.key for history in self._recorder.histories]
        reads = []
        for status in statuses:
            called = monotonic_us()
            values: list[object] = []
            for first in range(0, len(keys), _KEYS_PER_READ):
                some = keys[first : first + _KEYS_PER_READ]
                reply = await ask(status.client_address, b"MGET", *some, timeout_s=_READ_TIMEOUT_S)
                if not isinstance(reply, list):
                    raise NotRecoveredError(f"node {status.id} does not answer reads: {reply!r}")
                values += reply
            by_key = {
                key: value if isinstance(value, bytes) else None
                for key, value in zip(keys, values, strict=True)
            }
            reads.append(FinalRead(by_key, called, monotonic_us()))
        return reads

    def _log(self, message: str) -> None:
        self._log_at((monotonic_us() - self._created) / 1e6, message)
