"""The guard: a watchdog process that stops the command of `quorate lock` before its lease ends.

    quorate lock ─ requests ─▶ guard ──▶ command ──▶ its children
                 ◀─ reports ──

If `quorate lock` is killed, suspended or stuck, it cannot stop the command itself. So it keeps
sending the guard a *deadline*, a time just before the lease expires. The guard knows nothing about
the cluster. It sends SIGTERM to all its descendants when

- the deadline is less than the grace period away,
- the request pipe closes, because `quorate lock` has died, or
- the command has exited and left processes behind.

SIGKILL follows after the grace period or at the deadline, whichever comes first. The guard exits
when no descendants are left.

The command stays in the process group of `quorate lock`, so the terminal treats the two as one
shell job. The guard leaves that group and blocks all signals, so Ctrl-Z and `kill -9 %1` do not
affect it.
"""

import contextlib
import ctypes
import enum
import os
import select
import signal
import struct
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

MESSAGE = struct.Struct("=Bd")
"""A `GuardRequest` or `Report` with its numeric argument. Pipe writes of this size are atomic."""
KILL_INTERVAL_S = 0.02
"""SIGKILL is repeated, because a process may have forked after the descendants were listed."""
_MAX_SLEEP_S = 0.5
"""Sleeps are kept short, because their timeouts do not advance while the machine is suspended."""
_MAX_REQUESTS_PER_READ = 4096

_libc = ctypes.CDLL(None, use_errno=True)

_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36
_SI_KERNEL = 0x80
_SIGSET_BYTES = 128
_SIGNALFD_SIGINFO = struct.Struct("=I4xi116x")


class GuardRequest(enum.IntEnum):
    DEADLINE = enum.auto()
    """Sets the time, on the `uptime_s` clock, by which all descendants must have exited."""
    SIGNAL = enum.auto()
    """Forwards a signal to the command."""


class Report(enum.IntEnum):
    STARTED = enum.auto()
    """The command started. The argument is its PID."""
    NOT_STARTED = enum.auto()
    """The command could not be started. The argument is the `errno`."""
    EXITED = enum.auto()
    """The command exited. The argument is its exit status, or the negated signal number."""
    TOO_LATE = enum.auto()
    """The command did not finish in time."""


class _Guard:
    def __init__(self, command_pid: int, requests: int, *, grace_s: float, deadline: float) -> None:
        self._command_pid = command_pid
        self._requests: int | None = requests
        self._grace_s = grace_s
        self._deadline = deadline
        self._status: int | None = None
        self._exits = SignalQueue([signal.SIGCHLD])

    def run(self) -> tuple[Report, int]:
        """Returns how the command has ended, once no descendant is left."""
        while self._reap() and self._status is None and self._requests is not None:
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
        """Waits until `until`, a child's exit or a request, and handles any requests."""
        sources = select.poll()
        sources.register(self._exits, select.POLLIN)
        if self._requests is not None:
            sources.register(self._requests, select.POLLIN)
        ready = dict(sources.poll(1000 * min(max(until - uptime_s(), 0), _MAX_SLEEP_S)))
        self._exits.take()
        if self._requests is None or self._requests not in ready:
            return
        data = os.read(self._requests, _MAX_REQUESTS_PER_READ * MESSAGE.size)
        if not data:
            self._requests = None
        for request, number in MESSAGE.iter_unpack(data):
            if request == GuardRequest.DEADLINE:
                if uptime_s() < self._deadline:  # the sender's clock ignores suspended time
                    self._deadline = number
            elif self._status is None:  # else its pid may belong to another process by now
                with contextlib.suppress(PermissionError):
                    os.kill(self._command_pid, int(number))


def _prepare_command() -> None:
    _die_with_parent()  # in case the guard and `quorate lock` are killed together
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


def _main(requests: int, reports: int, grace_s: float, deadline: float, words: list[str]) -> None:
    def report(kind: Report, number: int = 0) -> None:
        with contextlib.suppress(BrokenPipeError):
            os.write(reports, MESSAGE.pack(kind, number))

    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if it is ignored, exit statuses are lost
    os.set_inheritable(requests, False)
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
    report(*_Guard(command.pid, requests, grace_s=grace_s, deadline=deadline).run())


# ---------------------------------------------------------------------- Linux interfaces


def uptime_s() -> float:
    """Reads a clock that all processes share, and that runs on while the machine is suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def adopt_orphans() -> None:
    """Makes this process a subreaper, so that orphaned descendants stay in its process tree."""
    _checked(_libc.prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1)))


def _die_with_parent() -> None:
    _checked(_libc.prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL)))


def initial_environment() -> dict[bytes, bytes]:
    """Returns the original environment, without the `LC_CTYPE` that Python adds under cron."""
    entries = Path("/proc/self/environ").read_bytes().split(b"\0")
    return {name: value for name, _, value in (e.partition(b"=") for e in entries) if name}


def signal_descendants(*numbers: int) -> None:
    """Sends signals to all descendants, except those that run as another user."""
    for pid in _descendants():
        with contextlib.suppress(ProcessLookupError, PermissionError):
            for number in numbers:
                os.kill(pid, number)


def _descendants() -> list[int]:
    """Lists descendants, parents first, so a shell is signalled before it runs its next line."""
    children = defaultdict(list)
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # the process has exited
            # The program's name stands in parentheses, and may contain any character.
            parent = (process / "stat").read_bytes().rpartition(b")")[2].split()[1]
            children[int(parent)].append(int(process.name))
    found = children.pop(os.getpid(), [])
    for pid in found:  # the list grows
        found += children.pop(pid, [])
    return found


class ReceivedSignal(NamedTuple):
    number: int
    is_from_kernel: bool
    """True if a key such as Ctrl-C caused the signal; false if a process sent it."""


class SignalQueue:
    """Receives signals through a file descriptor; see signalfd(2).

    Create it before any thread: it blocks the signals, and only later threads inherit that.
    """

    def __init__(self, numbers: Iterable[int]) -> None:
        numbers = list(numbers)
        mask = ctypes.create_string_buffer(_SIGSET_BYTES)
        for number in numbers:
            _checked(_libc.sigaddset(mask, number))
        self._descriptor = _checked(_libc.signalfd(-1, mask, os.O_NONBLOCK | os.O_CLOEXEC))
        self._blocked_before = signal.pthread_sigmask(signal.SIG_BLOCK, numbers)

    def fileno(self) -> int:
        return self._descriptor

    def take(self) -> list[ReceivedSignal]:
        """Returns the signals that have arrived, without waiting."""
        try:
            data = os.read(self._descriptor, signal.NSIG * _SIGNALFD_SIGINFO.size)
        except BlockingIOError:
            return []
        records = _SIGNALFD_SIGINFO.iter_unpack(data)
        return [ReceivedSignal(number, code == _SI_KERNEL) for number, code in records]

    def close(self) -> None:
        """Drops the signals that were not taken, and lets later ones act as before."""
        self.take()
        os.close(self._descriptor)
        signal.pthread_sigmask(signal.SIG_SETMASK, self._blocked_before)


def _checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


if __name__ == "__main__":
    _main(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3]), float(sys.argv[4]), sys.argv[5:])
