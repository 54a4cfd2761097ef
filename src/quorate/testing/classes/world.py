"""One simulated run of an application's class and its clients, determined by one seed.

In the first phase, faults are injected while the clients work and the servers are upgraded. In the
second phase, everything is repaired. The cluster must then recover fully, every call must finish,
and the user's final check must pass.
"""

import contextlib
import logging
import random
from collections.abc import Iterator
from functools import partial
from typing import cast

import msgspec

from quorate.classes.machine import ClassMachine
from quorate.node.limits import NodeLimits
from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry
from quorate.replica.settings import SessionLimits
from quorate.simulator.checks.healing import describe_down, describe_lag
from quorate.simulator.checks.history import RecordedOperation
from quorate.simulator.cluster import SECOND_US
from quorate.simulator.faults.operator import Operator
from quorate.simulator.faults.schedule import Faults
from quorate.simulator.machines.server import Hardware, SimulatedServer
from quorate.simulator.recording import RunRecorder
from quorate.simulator.run_loop import RunLoop
from quorate.simulator.settings import (
    RATES_FOR_EXPIRY,
    RunOptions,
    ServerSettings,
    draw_network_faults,
    draw_server_settings,
    fork,
)
from quorate.testing.classes.calls import CallLog, client_of
from quorate.testing.classes.clients import (
    Installation,
    ProgramClient,
    ProgramCluster,
    ProgramServer,
)
from quorate.testing.classes.inspector import Inspector
from quorate.testing.classes.steps import MistakeError
from quorate.testing.classes.subject import (
    ProgramRelease,
    SimulationSubject,
    describe_error,
    describe_failed_check,
)

_TEMPO = 6
_OUTAGES_S = (40, 0, 3, 0, 12)
"""The duration of a run's one leaderless outage, which makes calls time out and leases expire.

Consecutive seeds cycle through these values, so a few runs cover them all.
"""
_MAX_RAFT_STATES = (500, 2_000, 8_000)
"""The sizes of the log at which nodes take snapshots: after a few commands, or after dozens."""
_CALM_US = SECOND_US
"""How long clients keep being restarted after the cluster has recovered."""
_OPERATOR_PAUSE_US = 300_000
_UPGRADE_POLL_US = 100_000
_STEPS_BETWEEN_UPGRADES = (2, 30)
"""The range of steps to wait before each server's upgrade, so that both versions execute steps."""


class _Options(RunOptions, frozen=True):
    """Run options that allow an outage even though the feature level does not change."""

    @property
    def outage_us(self) -> int:
        return _OUTAGES_S[self.seed % len(_OUTAGES_S)] * SECOND_US


class ClassWorld(RunLoop):
    """A cluster that replicates a class, its clients and its faults."""

    def __init__(self, subject: SimulationSubject, seed: int) -> None:
        self.seed = seed
        self.entries: list[Entry] = []
        """All committed entries, starting with the first."""
        self.failure: Exception | None = None
        """The error that has ended the run."""
        self._subject = subject
        self._options = options = _Options(
            seed=seed,
            seconds=subject.seconds,
            churn=True,
            tempo=_TEMPO,
            without=("disconnect clients",),  # these clients have no connections
        )
        self._rng = random.Random(f"class of {seed}")
        self.recorder = RunRecorder(describe=self._describe_call)
        cluster = self._build_cluster()
        super().__init__(cluster, subject.seconds * SECOND_US + options.outage_us, self.recorder)
        self._servers = cluster.programs
        self.calls = CallLog(self._scheduler)
        self.inspector = Inspector(subject, self.calls, self._scheduler)
        self._clients: dict[NodeId, list[ProgramClient]] = {}
        self._operator = Operator(
            cluster,
            dial=cluster.dial,
            rng=fork(self._rng),
            extra_pause_us=_OPERATOR_PAUSE_US,
            notify=self.recorder.mark,
            only_repairs=True,
        )
        self._faults = Faults(
            cluster,
            (),
            can_spare=self._operator.can_spare,
            loses_disks=True,
            options=options,
            rng=fork(self._rng),
            notify=self.recorder.mark,
        )
        self.recorder.begin(self._scheduler, cluster.in_use, self.calls.history)

    def run(self) -> None:
        """Simulates the run until it ends, or sets `failure`."""
        with self._own_random_and_log():
            try:
                self._run_phases()
            except Exception as error:  # noqa: BLE001 - whatever ends the run is its failure
                self.fail(self.inspector.mistake or error)
            finally:
                for server in self._servers:
                    server.end_clients()
                    for loop in server.loops:
                        loop.close()

    def fail(self, error: Exception) -> None:
        """Sets the failure of the run."""
        self.failure = error
        self.recorder.failed(error)

    # ------------------------------------------------------------------ building

    def _build_cluster(self) -> ProgramCluster:
        def draw_hardware(_node: NodeId) -> Hardware:
            return Hardware(
                clock_start_us=self._rng.randrange(1_000 * SECOND_US),
                clock_rate_permille=self._rng.choice(RATES_FOR_EXPIRY),
                rng=fork(self._rng),
            )

        return ProgramCluster(
            self._subject.nodes,
            rng=fork(self._rng),
            settings=self._draw_settings(),
            network=draw_network_faults(self._rng),
            handshakes=True,
            draw_hardware=draw_hardware,
            watcher=self.recorder,
        )

    def _draw_settings(self) -> ServerSettings:
        """Draws settings with production limits, so that clients see only realistic errors."""
        replace = msgspec.structs.replace
        drawn = draw_server_settings(self._rng, self._options)
        snapshots = replace(drawn.node.snapshots, max_raft_state=self._rng.choice(_MAX_RAFT_STATES))
        node = replace(
            drawn.node, limits=NodeLimits(), sessions=SessionLimits(), snapshots=snapshots
        )
        return replace(drawn, node=node)

    # ------------------------------------------------------------------ while faults happen

    def _begin(self) -> None:
        servers = self._servers
        for server in servers:
            self._install(server, self._subject.releases[0])
            server.start()
        if len(self._subject.releases) > 1:
            self._plan_upgrades(self._rng.sample(servers, len(servers)))
        self._operator.start()
        self._faults.start(until=self._faults_us)

    def _install(self, server: ProgramServer, release: ProgramRelease) -> None:
        self._clients[server.id] = clients = [
            ProgramClient(function, number, rng=fork(self._rng), report=self.inspector.report)
            for number, function in enumerate(release.clients, 1)
            if (number - 1) % self._subject.nodes + 1 == server.id
        ]
        server.install(
            Installation(
                self.inspector.service_of(release.cls, server.id),
                self.inspector.hosts[release.clients_cls],
                clients,
                self.calls,
                self.inspector,
                fork(self._rng),
            )
        )

    def _plan_upgrades(self, servers: list[ProgramServer]) -> None:
        steps = len(self.inspector.steps) + self._rng.randint(*_STEPS_BETWEEN_UPGRADES)
        self._scheduler.after(_UPGRADE_POLL_US, partial(self._upgrade_when_due, servers, steps))

    def _upgrade_when_due(self, servers: list[ProgramServer], steps: int) -> None:
        """Upgrades `servers[0]` once `steps` steps have run or the faults have ended.

        The upgrade always waits for the first step, which declares the old version.
        """
        if len(self.inspector.steps) < (steps if self._has_faults else 1):
            self._scheduler.after(_UPGRADE_POLL_US, partial(self._upgrade_when_due, servers, steps))
            return
        (server, *others), release = servers, self._subject.releases[-1]
        self.recorder.mark(f"operator: installs version {release.cls.version}", [server.id], None)
        self._install(server, release)
        if others:
            self._plan_upgrades(others)

    @contextlib.contextmanager
    def _own_random_and_log(self) -> Iterator[None]:
        """Seeds the `random` module for the clients, and intercepts the nodes' logging."""

        def take_line(record: logging.LogRecord) -> bool:
            if record.exc_info and (error := record.exc_info[1]):
                self.inspector.report(
                    MistakeError(f"A callback has raised {describe_error(error)}")
                )
            return False

        log, state = logging.getLogger("quorate"), random.getstate()
        log.addFilter(take_line)
        random.seed(self.seed)
        try:
            yield
        finally:
            random.setstate(state)
            log.removeFilter(take_line)

    # ------------------------------------------------------------------ after each event

    def _check_event(self) -> None:
        for server in self._cluster.in_use:
            if server.has_acted:
                self._collect_entries(server)
        if self.inspector.mistake is not None:
            raise self.inspector.mistake
        if self._cluster.invariants.check():
            self._faults.after_event()

    def _describe_call(self, operation: RecordedOperation) -> tuple[str, str]:
        return self.calls.describe(operation)

    def _collect_entries(self, server: SimulatedServer) -> None:
        if server.node is not None:
            raft = server.node.raft
            new = range(len(self.entries) + 1, raft.commit_index + 1)
            self.entries += map(raft.committed_entry, new)

    # ------------------------------------------------------------------ after the faults

    def _recover(self) -> None:
        self._faults.heal()
        self._wait_for(self._describe_damage)
        self._operator.stop()
        self._run_for(_CALM_US)
        for client in self._all_clients():
            client.repeats = False
        self._wait_for(partial(self._describe_open_call, self.now))
        self._wait_for(self._describe_unfinished_work, self._subject.settle_seconds * SECOND_US)
        for server in self._servers:
            for loop in server.loops:
                loop.report_unnoticed_errors()
            server.end_clients()
        self._after_event()
        self._wait_for(self._describe_lag)
        self._cluster.compare_states(self._cluster.in_use)
        self.calls.check()

    def _timeout_error(self, problem: str, _waited_us: int) -> MistakeError:
        calm_s = (self.now - self._faults_us) // SECOND_US
        return MistakeError(f"{calm_s} s after the faults have ended, {problem}")

    def _after_poll(self) -> None:
        self._faults.restart_all()

    def _describe_damage(self) -> str:
        """Describes a server that is down, has not rejoined or lacks the latest version."""
        servers, version = self._cluster.in_use, self._subject.releases[-1].cls.version
        if down := describe_down(servers):
            return down
        members = self._cluster.invariants.configurations.latest
        for server in servers:
            member = members.member(server.id)
            has_its_data = member is not None and server.has_data_of(member.data_id)
            if not (has_its_data and members.is_voter(server.id)):
                return f"node {server.id} has not rejoined"
            assert server.node is not None
            if cast("ClassMachine", server.node.state.machine).version != version:
                return f"version {version} is not in force on node {server.id}"
        return ""

    def _all_clients(self) -> list[ProgramClient]:
        return [client for of_node in self._clients.values() for client in of_node]

    def _describe_open_call(self, begun_before: int) -> str:
        call = self.calls.oldest_open()
        if call is None or call.begun >= begun_before:
            return ""
        return f"{self.calls.describe(call)[0]} by {client_of(call)} has no answer"

    def _describe_unfinished_work(self) -> str:
        """Describes a stuck client or a failing final check; returns "" if there is neither.

        A client that has returned before must return again. Other clients may run forever.
        """
        clients = self._all_clients()
        returning = [client.function for client in clients if client.has_returned]
        for client in clients:
            if client.is_running and client.function in returning:
                return f"{client.describe_wait()}.\nIt has returned before, so it seems stuck."
        if (final := self._subject.final) is None:
            return ""
        failure = describe_failed_check(final, self.inspector.copy_latest())
        return "" if failure is None else f"the final check does not hold:\n{failure}"

    def _describe_lag(self) -> str:
        servers, snapshots = self._cluster.in_use, self._cluster.settings.node.snapshots
        return describe_down(servers) or describe_lag(servers, snapshots.max_raft_state)
