"""Connects a process to its supervisor: handles signals, and tells systemd about its progress.

SIGPIPE and SIGXFSZ need no handler. Python ignores them, so the offending call fails instead.
"""

import asyncio
import logging
import os
import signal
import socket
from collections.abc import Callable
from functools import partial

_STOPPING = ("SIGTERM", "SIGINT", "SIGQUIT", "SIGXCPU", "SIGPWR")
"""SIGXCPU reports that the CPU time limit (`ulimit -t`) was reached, SIGPWR a power failure."""
_IGNORED = ("SIGHUP", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGVTALRM", "SIGPROF", "SIGIO")
"""Sent by log rotation, `systemctl reload`, closed terminals and timers. By default they kill."""
_NOTIFY_TIMEOUT_S = 5.0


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


def notify_systemd(status: str) -> None:
    """Reports that the process is ready, if systemd waits for that. See sd_notify(3).

    A process is ready as soon as it listens. Waiting for a majority would keep a machine from
    booting until the other machines have. `systemctl status` shows `status`.
    """
    address = os.environ.get("NOTIFY_SOCKET")
    if not address:
        return
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.settimeout(_NOTIFY_TIMEOUT_S)
            is_abstract = address.startswith("@")
            message = f"READY=1\nSTATUS={status}".encode()
            sender.sendto(message, f"\0{address[1:]}" if is_abstract else address)
    except OSError as error:
        logging.getLogger("quorate").warning("cannot notify systemd at %s: %s", address, error)
