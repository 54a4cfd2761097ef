"""A queue with a steady stream of jobs, whose workers and proxy can be made to fail."""

import contextlib
import itertools
import os
import signal
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from benchmarks.harness.jobs.ledger import Ledger, now_s
from benchmarks.harness.jobs.programs import Program
from benchmarks.harness.jobs.servers import wait_for
from benchmarks.harness.systems.system import reply_contains

from quorate.cli.up.cluster import QUORATE
from quorate.runtime.net.local_ports import LOOPBACK, free_ports

JOBS_PER_S = 10
JOB_S = 0.2
_MAX_S = 24 * 3600
_DRAIN_S = 60


class SteadyQueue:
    """A producer and its workers, which share a proxy. Their logs go to the directory."""

    def __init__(self, directory: Path, nodes: Sequence[str], program: Program) -> None:
        directory.mkdir()
        self._directory = directory
        self._program = program
        self._ledger = Ledger(directory / "ledger")
        self._jobs = range(JOBS_PER_S * _MAX_S)
        address = f"{LOOPBACK}:{free_ports(1)[0]}"
        self._proxy_command = (
            *QUORATE,
            "proxy",
            f"--servers={','.join(nodes)}",
            f"--listen={address}",
        )
        self._environment = program.environment(address, self._ledger, job_s=JOB_S)
        self._environment["RUNTIME_DIRECTORY"] = str(directory)  # for the proxies' journals
        self._worker_numbers = itertools.count()
        self._processes = contextlib.ExitStack()
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(self.close)
            self._proxy = self._start("proxy", *self._proxy_command)
            # Sidekiq exits if it cannot connect while it starts.
            wait_for(lambda: reply_contains(address, b"PING\r\n", b"+PONG"), "the proxy")
            self._workers = [self._start_worker() for _ in range(program.workers)]
            self._producer = self._start(
                "producer", *program.application, "produce", 0, len(self._jobs), _MAX_S
            )
            wait_for(self._have_all_workers_run, "a job in each worker")
            on_failure.pop_all()

    def kill_worker(self) -> None:
        worker = self._workers.pop(0)
        worker.kill()
        self._ledger.record_kill(worker.pid)
        self._workers.append(self._start_worker())

    def restart_proxy(self) -> None:
        """Starts a new proxy right after SIGTERM, while the old proxy drains."""
        self._proxy.terminate()
        self._proxy = self._start("proxy", *self._proxy_command)

    def kill_proxy(self) -> None:
        self._proxy.kill()
        self._proxy.wait()
        self._proxy = self._start("proxy", *self._proxy_command)

    def finish(self) -> list[str]:
        """Stops the producer, lets the workers empty the queue, and returns the failures."""
        ledger = self._ledger
        exited = [each for each in (self._producer, *self._workers) if each.poll() is not None]
        self._producer.kill()
        self._producer.wait()
        ledger.read()
        accepted, deadline_s = ledger.jobs_with("accepted"), now_s() + _DRAIN_S
        while (missing := accepted - ledger.jobs_with("ran")) and now_s() < deadline_s:
            time.sleep(1)
            ledger.read()
        jobs = range(max(accepted, default=0) + 1)
        print(
            f"{self._program.name}: {len(accepted)} jobs, {ledger.rerun(jobs)} rerun after a kill; "
            f"duplicates: {dict(ledger.repeated(jobs))}"
        )
        failures = [f"{' '.join(process.args)} has exited" for process in exited]
        if missing or not accepted:
            failures.append(f"{len(missing)} of {len(accepted)} accepted jobs have not run")
        if len(journals := list(self._directory.glob("*/*.journal"))) > 1:
            failures.append(f"{len(journals) - 1} journals of killed proxies are left")
        return failures

    def close(self) -> None:
        self._processes.close()

    def _have_all_workers_run(self) -> bool:
        self._ledger.read()
        return len(self._ledger.workers_since(0)) == len(self._workers)

    def _start_worker(self) -> subprocess.Popen[bytes]:
        number = next(self._worker_numbers)
        return self._start("worker", *(word.format(number=number) for word in self._program.worker))

    def _start(self, name: str, *command: object) -> subprocess.Popen[bytes]:
        with (self._directory / f"{name}.log").open("ab") as log:
            words = [*map(str, command)]
            process = subprocess.Popen(
                words, env=self._environment, stdout=log, stderr=log, process_group=0
            )
        self._processes.enter_context(process)
        self._processes.callback(_kill_group, process)
        return process


def _kill_group(process: subprocess.Popen[bytes]) -> None:
    """A worker may have children. The id of a process that was waited for may be in use again."""
    if process.returncode is None:
        os.killpg(process.pid, signal.SIGKILL)
