"""Installs the signal handlers that stop a process, reload its files or ignore the signal.

SIGPIPE and SIGXFSZ need no handler. Python ignores them, so the offending call fails instead.
"""

import asyncio
import signal
from collections.abc import Callable
from functools import partial

_STOPPING = ("SIGTERM", "SIGINT", "SIGQUIT", "SIGXCPU", "SIGPWR")
"""SIGXCPU reports that the CPU time limit (`ulimit -t`) was reached, SIGPWR a power failure."""
_IGNORED = ("SIGHUP", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGVTALRM", "SIGPROF", "SIGIO")
"""Sent by log rotation, `systemctl reload`, closed terminals and timers. By default they kill."""


def handle_signals(
    stop: Callable[[], None],
    report: Callable[[str], None],
    reload: Callable[[], None] | None = None,
) -> None:
    """Handles signals on the running event loop.

    Args:
        stop: called at a signal that asks the process to end.
        report: called with a line about a signal that is ignored.
        reload: called at SIGHUP, if there are files to read again.
    """
    loop = asyncio.get_running_loop()
    for number in signal.Signals:  # only this system's signals: macOS lacks SIGPWR
        if number.name in _STOPPING:
            loop.add_signal_handler(number, stop)
        elif number is signal.SIGHUP and reload is not None:
            loop.add_signal_handler(number, reload)
        elif number.name in _IGNORED:
            loop.add_signal_handler(number, partial(_ignore, number, report))
    # With `stty tostop`, any output would otherwise suspend a background process.
    signal.signal(signal.SIGTTOU, signal.SIG_IGN)


def _ignore(number: signal.Signals, report: Callable[[str], None]) -> None:
    report(f"{number.name}: ignored. Options are read only at startup; SIGTERM stops the process")
