"""What `quorate lock` needs of Linux: the descendants of a process, and signals with a sender."""

import contextlib
import ctypes
import os
import signal
import struct
import time
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

_libc = ctypes.CDLL(None, use_errno=True)

_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36
_SI_KERNEL = 0x80
_SIGSET_BYTES = 128
_SIGNALFD_SIGINFO = struct.Struct("=I4xi116x")


def uptime_s() -> float:
    """Reads a clock that all processes share, and that runs on while the machine is suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def adopt_orphans() -> None:
    """Makes this process the parent of descendants that lose theirs, so none can leave its tree."""
    _checked(_libc.prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1)))


def die_with_parent() -> None:
    _checked(_libc.prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL)))


def initial_environment() -> dict[bytes, bytes]:
    """Returns the variables that this process was given; under cron, Python adds `LC_CTYPE`."""
    entries = Path("/proc/self/environ").read_bytes().split(b"\0")
    return {name: value for name, _, value in (e.partition(b"=") for e in entries) if name}


def signal_descendants(*numbers: int) -> None:
    """Sends signals to all descendants, except those that run as another user."""
    for pid in _descendants():
        with contextlib.suppress(ProcessLookupError, PermissionError):
            for number in numbers:
                os.kill(pid, number)


def _descendants() -> list[int]:
    """Lists parents before their children, so a shell does not go on to its next line."""
    children = defaultdict(list)
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended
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
    """True for a key of the terminal, such as Ctrl-C; false if a process has sent the signal."""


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
