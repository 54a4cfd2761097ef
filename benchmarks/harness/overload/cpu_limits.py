"""Limits the CPU time of child processes, like a container's quota but without privileges.

A process gets SIGSTOP when it has used up its share, and SIGCONT when it has earned more. The
limiter is a separate process, so that a busy load generator cannot delay the signals.
"""

import contextlib
import multiprocessing
import os
import signal
import time
from multiprocessing.connection import Connection

from benchmarks.harness.systems.system import process_cpu_s

PERIOD_S = 0.004
SAVINGS_S = 0.1
"""An idle process saves up its share for this long, which is the default period of a cgroup."""


class CpuLimits:
    def __init__(self) -> None:
        context = multiprocessing.get_context("spawn")
        self._pipe, other_end = context.Pipe()
        self._limiter = context.Process(target=_enforce, args=(other_end,))
        self._limiter.start()
        other_end.close()

    def set(self, pid: int, cores: float) -> None:
        self._pipe.send((pid, cores))
        self._pipe.recv()

    def close(self) -> None:
        """Lets all processes run at full speed again."""
        self._pipe.close()
        self._limiter.join()


class _Quota:
    def __init__(self, pid: int) -> None:
        self.cores = 0.0
        self._pid = pid
        self._used_s = process_cpu_s(pid)
        self._checked_at = time.perf_counter()
        self._credit_s = 0.0

    def enforce(self) -> None:
        now, used_s, was_stopped = time.perf_counter(), process_cpu_s(self._pid), self._credit_s < 0
        change_s = self.cores * (now - self._checked_at) - (used_s - self._used_s)
        self._credit_s = min(self._credit_s + change_s, self.cores * SAVINGS_S)
        self._checked_at, self._used_s = now, used_s
        if was_stopped != (self._credit_s < 0):
            os.kill(self._pid, signal.SIGCONT if was_stopped else signal.SIGSTOP)


def _enforce(pipe: Connection) -> None:
    quotas: dict[int, _Quota] = {}
    for number in signal.SIGINT, signal.SIGTERM:  # the closed pipe stops this process
        signal.signal(number, signal.SIG_IGN)
    try:
        while True:
            if pipe.poll(PERIOD_S):
                pid, cores = pipe.recv()
                quotas.setdefault(pid, _Quota(pid)).cores = cores
                pipe.send(None)
            for pid, quota in list(quotas.items()):
                try:
                    quota.enforce()
                except OSError:  # it has exited
                    del quotas[pid]
    except EOFError:
        return
    finally:
        for pid in quotas:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)
