"""The guard: a process between `quorate lock` and its command, which ends the command in time.

    quorate lock ── orders ──▶ guard ──▶ command ──▶ its children
                 ◀─ reports ──

`quorate lock` cannot end the command itself when it is killed, stopped or stuck. So it keeps
sending the guard a *deadline*, just before the end of its lease. The guard knows nothing of the
cluster. It sends SIGTERM to all its descendants when

- the deadline is less than the grace period away,
- the pipe of orders closes, because `quorate lock` has died, or
- the command has exited and left processes behind,

and SIGKILL after the grace period or at the deadline, whichever comes first. It exits when it has
no descendant left.

The command stays in the process group of `quorate lock`, so the terminal treats the two as one
job. The guard leaves that group and blocks all signals, so Ctrl-Z and `kill -9 %1` miss it.
"""

import contextlib
import enum
import os
import select
import signal
import struct
import subprocess
import sys

from quorate.cli.coordination.linux import (
    SignalQueue,
    adopt_orphans,
    die_with_parent,
    initial_environment,
    signal_descendants,
    uptime_s,
)

MESSAGE = struct.Struct("=Bd")
"""An `Order` or a `Report`, and its number. A pipe never splits a write of this size."""
KILL_INTERVAL_S = 0.02
"""SIGKILL is repeated, because a process may have forked after the descendants were listed."""
_MAX_SLEEP_S = 0.5
"""A timeout does not count the time for which the machine is suspended."""
_MAX_ORDERS_PER_READ = 4096


class Order(enum.IntEnum):
    DEADLINE = enum.auto()
    """The time, by `uptime_s`, at which no descendant may run any more."""
    SIGNAL = enum.auto()
    """A signal for the command."""


class Report(enum.IntEnum):
    STARTED = enum.auto()
    """With the command's pid."""
    NOT_STARTED = enum.auto()
    """With the `errno`."""
    EXITED = enum.auto()
    """With the command's exit status, or its signal as a negative number."""
    TOO_LATE = enum.auto()
    """The command did not finish in time."""


class _Guard:
    def __init__(self, command_pid: int, orders: int, *, grace_s: float, deadline: float) -> None:
        self._command_pid = command_pid
        self._orders: int | None = orders
        self._grace_s = grace_s
        self._deadline = deadline
        self._status: int | None = None
        self._exits = SignalQueue([signal.SIGCHLD])

    def run(self) -> tuple[Report, int]:
        """Returns how the command has ended, once no descendant is left."""
        while self._reap() and self._status is None and self._orders is not None:
            if uptime_s() >= self._deadline - self._grace_s:
                break
            self._wait(until=self._deadline - self._grace_s)
        status = self._status if uptime_s() < self._deadline else None
        self._end_descendants()
        return (Report.TOO_LATE, 0) if status is None else (Report.EXITED, status)

    def _end_descendants(self) -> None:
        grace_ends_at = uptime_s() + self._grace_s
        if self._reap() and uptime_s() < self._deadline:
            signal_descendants(signal.SIGTERM, signal.SIGCONT)  # a stopped process cleans up too
        while self._reap() and uptime_s() < (kill_at := min(grace_ends_at, self._deadline)):
            self._wait(until=kill_at)
        while self._reap():
            signal_descendants(signal.SIGKILL)
            self._wait(until=uptime_s() + KILL_INTERVAL_S)

    def _reap(self) -> bool:
        """Collects the children that have exited; returns whether any is left."""
        try:
            while (exited := os.waitpid(-1, os.WNOHANG))[0]:
                if exited[0] == self._command_pid and self._status is None:
                    self._status = os.waitstatus_to_exitcode(exited[1])
        except ChildProcessError:
            return False
        return True

    def _wait(self, *, until: float) -> None:
        """Waits for a time, the exit of a child or orders, and carries the orders out."""
        sources = select.poll()
        sources.register(self._exits, select.POLLIN)
        if self._orders is not None:
            sources.register(self._orders, select.POLLIN)
        ready = dict(sources.poll(1000 * min(max(until - uptime_s(), 0), _MAX_SLEEP_S)))
        self._exits.take()
        if self._orders is None or self._orders not in ready:
            return
        data = os.read(self._orders, _MAX_ORDERS_PER_READ * MESSAGE.size)
        if not data:
            self._orders = None
        for order, number in MESSAGE.iter_unpack(data):
            if order == Order.DEADLINE:
                if uptime_s() < self._deadline:  # the sender's clock misses a suspension
                    self._deadline = number
            elif self._status is None:  # else its pid may belong to another process by now
                with contextlib.suppress(PermissionError):
                    os.kill(self._command_pid, int(number))


def _prepare_command() -> None:
    die_with_parent()  # in case the guard and `quorate lock` are killed together
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


def _main(orders: int, reports: int, grace_s: float, deadline: float, words: list[str]) -> None:
    def report(kind: Report, number: int = 0) -> None:
        with contextlib.suppress(BrokenPipeError):
            os.write(reports, MESSAGE.pack(kind, number))

    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if it is ignored, exit statuses are lost
    os.set_inheritable(orders, False)
    os.set_inheritable(reports, False)
    adopt_orphans()
    if uptime_s() >= deadline - grace_s:
        report(Report.TOO_LATE)
        return
    try:
        command = subprocess.Popen(  # noqa: S603 - the user's own command
            words,
            env=initial_environment(),
            close_fds=False,
            preexec_fn=_prepare_command,  # noqa: PLW1509 - this process has no threads
        )
    except OSError as error:
        report(Report.NOT_STARTED, error.errno or 0)
        return
    command.returncode = 0  # `_Guard` collects the process, so `Popen` must not
    os.setpgid(0, 0)
    report(Report.STARTED, command.pid)
    report(*_Guard(command.pid, orders, grace_s=grace_s, deadline=deadline).run())


if __name__ == "__main__":
    _main(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3]), float(sys.argv[4]), sys.argv[5:])
