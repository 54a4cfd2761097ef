"""Runs one library on one system through one fault, in a private network."""

import contextlib
import shutil
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from enum import Enum
from pathlib import Path

from benchmarks.harness.jobs.defaults import verdict
from benchmarks.harness.jobs.defaults.libraries import Library
from benchmarks.harness.jobs.defaults.systems import Options, System, wait_for_exit
from benchmarks.harness.jobs.defaults.verdict import Harm, Outcome, Places
from benchmarks.harness.jobs.defaults.workload import Gate, Workload
from benchmarks.harness.jobs.ledger import Ledger, now_s
from benchmarks.harness.jobs.programs import Supervisor, finish
from benchmarks.harness.jobs.servers import wait_for
from benchmarks.harness.networks.hosts import Host, Network

_BACKLOG_JOBS = 120
_BURST_JOBS = 40
_UNDER_WAY_JOBS = 10
"""The backlog or the burst is under way when this many of its jobs have run or were accepted."""
_POLL_S = 0.1
_BURST_POLL_S = 0.002
"""Redis accepts the whole burst within a few hundredths of a second."""
_IDLE_S = 3.0
_GATE_S = 2.0
"""Long jobs end this long after the start of the fault, or this long after its end."""
_LAST_JOB_AT_STOP_S = 10.0
"""A stopping worker that waits for its jobs sees the last job end this long after SIGTERM."""
_RECOVERY_S = 15.0
"""If a system needs longer to serve again, the trial has measured a different outage."""
_AFTERMATH_S = 5.0
_RESTART_DELAY_S = 5.0
_INSPECTION_INTERVAL_S = 3.0


class Fault(Enum):
    """The faults, with their titles in the table."""

    LEADER_KILL = "leader kill"
    OUTAGE_6 = "6 s outage"
    OUTAGE_30 = "30 s outage"
    PROXY_RESTART = "proxy restart"
    SIGTERM = "simultaneous SIGTERM"


def run_trial(
    library: Library, kind: type[System], fault: Fault, options: Options, directory: Path
) -> Outcome:
    """Runs a trial, and leaves the logs of all its processes in the directory."""
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)

    def log(text: str) -> None:
        with (directory / "trial.log").open("a") as file:
            file.write(f"{time.strftime('%T')} {now_s():.3f} {text}\n")

    with contextlib.closing(Network(kind.host_count, directory)) as network:
        system = kind(options, log)
        system.start(network)
        ledger = Ledger(directory / "ledger")
        supervisor = Supervisor(
            library.program(system.client),
            system.servers,
            ledger,
            traces_losses=False,
            restart_delay_s=_RESTART_DELAY_S,
        )
        with supervisor:
            return _Trial(library, system, supervisor, ledger, options, log).run(fault)


class _Trial:
    """The phases of a trial whose servers and workers have been started."""

    def __init__(
        self,
        library: Library,
        system: System,
        supervisor: Supervisor,
        ledger: Ledger,
        options: Options,
        log: Callable[[str], None],
    ) -> None:
        self._library = library
        self._system = system
        self._supervisor = supervisor
        self._ledger = ledger
        self._options = options
        self._log = log
        self._producer = supervisor.produce_from_stdin()
        self._workload = Workload(library, self._producer, ledger.path.parent)

    def run(self, fault: Fault) -> Outcome:
        self._warm_up()
        leader = self._system.servers.leader()
        if self._options.is_idle:
            time.sleep(_IDLE_S)
            fault_s = self._inject(fault, leader)
        else:
            self._make_workers_busy()
            with self._workload.sending_steadily(is_mixed=True):
                fault_s = self._inject(fault, leader)
        with self._workload.sending_steadily(is_mixed=False):
            time.sleep(_AFTERMATH_S)
        self._stop_producer()
        return self._judge(self._wait_for_remaining_jobs(), fault_s)

    # ------------------------------------------------------------------ before the fault

    def _warm_up(self) -> None:
        """Waits until every worker takes jobs, and until scheduled jobs run."""
        library, scheduled = self._library, self._workload.send_scheduled_job()

        def do_all_workers_take_jobs() -> bool:
            # One worker that polls first could take every job of a smaller batch.
            jobs = self._workload.send(library.workers * library.concurrency, is_mixed=False)
            self._wait_for("ran", jobs, len(jobs), "the first jobs")
            starts = self._ledger.lines("started").values()
            return len({line.detail for lines in starts for line in lines}) == library.workers

        wait_for(do_all_workers_take_jobs, "every worker to take a job")
        self._wait_for("ran", scheduled, 1, "a scheduled job")

    def _make_workers_busy(self) -> None:
        """Returns while long jobs run, a backlog is being worked off, and calls are in flight."""
        long_jobs = self._workload.send_long_jobs()
        self._wait_for("started", long_jobs, len(long_jobs), "the long jobs")
        # Without the gate, no backlog would form on a machine that slows the producer down.
        backlog = self._workload.send(_BACKLOG_JOBS, is_mixed=True, gate=Gate.BACKLOG)
        self._wait_for("called", backlog, len(backlog), "the backlog")
        self._workload.open_gate(Gate.BACKLOG)
        self._wait_for("ran", backlog, _UNDER_WAY_JOBS, "work on the backlog")
        burst = self._workload.send(_BURST_JOBS, is_mixed=True)
        self._wait_for("accepted", burst, _UNDER_WAY_JOBS, "the burst", _BURST_POLL_S)

    def _wait_for(
        self, event: str, jobs: set[int], count: int, what: str, poll_s: float = _POLL_S
    ) -> None:
        wait_for(lambda: self._count(event, jobs) >= count, what, poll_s)

    def _count(self, event: str, jobs: set[int]) -> int:
        self._ledger.read()
        return len(jobs & self._ledger.jobs_with(event))

    # ------------------------------------------------------------------ the fault

    def _inject(self, fault: Fault, leader: Host) -> float:
        """Injects the fault, and waits until the system serves again. Returns the start time."""
        system, start_s = self._system, now_s()
        self._log(f"{fault.value} starts, with {self._describe_load()}")
        self._workload.open_gate(Gate.DURING, after_s=_GATE_S)
        match fault:
            case Fault.LEADER_KILL:
                system.kill_leader(leader)
            case Fault.OUTAGE_6:
                self._cause_outage(leader, 6)
            case Fault.OUTAGE_30:
                self._cause_outage(leader, 30)
            case Fault.PROXY_RESTART:
                system.restart_proxy()
            case Fault.SIGTERM:
                self._restart_workers_and_proxy()
        system.servers.wait_until_serving(system.address)
        self._log(f"{system.name} serves again")
        self._workload.open_gate(Gate.AFTER, after_s=_GATE_S)
        return start_s

    def _describe_load(self) -> str:
        jobs_with = self._ledger.jobs_with
        running = jobs_with("started") - jobs_with("ran") - jobs_with("failed")
        waiting = verdict.unfinished_jobs(self._ledger) - running
        return f"{len(running)} running and {len(waiting)} waiting jobs"

    def _cause_outage(self, leader: Host, seconds: float) -> None:
        system, start_s = self._system, now_s()
        system.cause_outage(leader, seconds)
        system.servers.wait_until_serving(system.address)
        if (actual_s := now_s() - start_s) > seconds + _RECOVERY_S:
            raise TimeoutError(
                f"the outage lasted {actual_s:.0f} s; if the machine is busy, lower --parallel"
            )

    def _restart_workers_and_proxy(self) -> None:
        if not self._library.interrupts_jobs:
            self._workload.open_gate(Gate.AFTER, after_s=_LAST_JOB_AT_STOP_S)
        with (
            self._supervisor.workers_terminated() as workers,
            self._system.proxy_terminated() as proxy,
        ):
            named = {f"worker {number}": worker for number, worker in enumerate(workers)}
            wait_for_exit(named | proxy, self._log)

    # ------------------------------------------------------------------ after the fault

    def _stop_producer(self) -> None:
        """Checks that the producer has recovered. Otherwise a trial could pass without jobs."""

        def is_job_accepted() -> bool:
            job = self._workload.send(1, is_mixed=False)
            wait_for(lambda: self._count("accepted", job) or self._count("rejected", job), "a call")
            return self._count("accepted", job) > 0

        wait_for(is_job_accepted, "the producer to recover")
        self._workload.close()
        with contextlib.suppress(subprocess.TimeoutExpired):  # this shows as the longest call
            self._producer.wait(self._options.late_s)

    def _wait_for_remaining_jobs(self) -> Places:
        """Waits until all jobs are done or no job has run for `late_s`. Returns the stored jobs."""
        ledger, start_s = self._ledger, now_s()
        while True:
            time.sleep(_INSPECTION_INTERVAL_S)
            activity_s = self._last_activity_s()
            has_given_up = now_s() - max(start_s, activity_s) > self._options.late_s
            if verdict.unfinished_jobs(ledger) and not has_given_up:
                continue
            inspection_s = now_s()
            finish(self._supervisor.inspect())
            if self._last_activity_s() > activity_s:
                continue  # jobs have moved during the inspection
            places = verdict.places_since(ledger, inspection_s)
            if has_given_up or not any(map(verdict.pending_copies, places.values())):
                return places

    def _last_activity_s(self) -> float:
        self._ledger.read()
        events = (self._ledger.lines(event) for event in ("started", "failed", "ran"))
        return max(lines[-1].time_s for jobs in events for lines in jobs.values())

    def _judge(self, places: Places, fault_s: float) -> Outcome:
        ledger, exits = self._ledger, self._supervisor.exits
        harmed = verdict.harmed_jobs(ledger, places)
        for harm, jobs in harmed.items():
            if jobs:
                self._log(f"{harm}: jobs {jobs}")
        for place in sorted({place for found in places.values() for place in found}):
            jobs = sorted(job for job, found in places.items() if place in found)
            self._log(f"still stored as {place}: jobs {jobs}")
        for worker, status, time_s in exits:
            self._log(f"worker {worker} exited at {time_s - fault_s:+.1f} s with status {status}")
        counts = Counter({harm: len(jobs) for harm, jobs in harmed.items()})
        counts[Harm.EXITS] = len({each.worker for each in exits})
        return Outcome(
            counts,
            accepted=len(ledger.lines("accepted")),
            rejected=len(ledger.lines("rejected")),
            longest_call_s=verdict.longest_call_s(ledger, since_s=fault_s, end_s=now_s()),
        )
