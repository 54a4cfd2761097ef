"""A command below a guard, as `quorate lock` sees it. `guard.py` explains the guard."""

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence

from quorate.cli.coordination import guard
from quorate.cli.coordination.guard import KILL_INTERVAL_S, MESSAGE, Order, Report
from quorate.cli.coordination.linux import adopt_orphans, initial_environment, signal_descendants


class GuardKilledError(Exception):
    """The guard has died. The command and its children were killed for that reason."""


class GuardedCommand:
    """Starts a command, which is ended before a deadline that can be moved.

    Args:
        words: the program and its arguments.
        variables: additions to the command's environment.
        grace_s: the time between SIGTERM and SIGKILL.
        deadline: by `uptime_s`.
    """

    def __init__(
        self,
        words: Sequence[str],
        variables: Mapping[bytes, bytes],
        *,
        grace_s: float,
        deadline: float,
    ) -> None:
        adopt_orphans()  # in case the guard is killed
        guard_orders, self._orders = os.pipe()
        self._reports, guard_reports = os.pipe()
        os.set_blocking(self._orders, False)
        os.set_inheritable(guard_orders, True)
        os.set_inheritable(guard_reports, True)
        numbers = map(str, (guard_orders, guard_reports, grace_s, deadline))
        try:
            self._guard = subprocess.Popen(  # noqa: S603 - our own program
                [sys.executable, "-P", "-m", guard.__name__, *numbers, *words],
                env={**initial_environment(), **variables},
                close_fds=False,  # the command gets what the shell has opened, as with `3<file`
            )
        finally:
            os.close(guard_orders)
            os.close(guard_reports)

    def move_deadline(self, deadline: float) -> None:
        self._order(Order.DEADLINE, deadline)

    def send_signal(self, number: int) -> None:
        self._order(Order.SIGNAL, number)

    async def next_report(self) -> tuple[Report, int]:
        """Waits for the guard's next report. After any but `STARTED`, no process is left.

        Raises:
            GuardKilledError: the guard has died without a report.
        """
        loop, readable = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self._reports, readable.set)
        try:
            await readable.wait()
        finally:
            loop.remove_reader(self._reports)
        if data := os.read(self._reports, MESSAGE.size):
            report, number = MESSAGE.unpack(data)
            return Report(report), int(number)
        self._guard.wait()
        await _kill_orphans()
        raise GuardKilledError

    def close(self) -> None:
        """Has the guard end the command if that still runs, and waits for the guard."""
        os.close(self._orders)
        os.close(self._reports)
        self._guard.wait()

    def _order(self, order: Order, number: float) -> None:
        # If the guard has exited, `next_report` says why. The pipe fills only while it is stopped.
        with contextlib.suppress(BrokenPipeError, BlockingIOError):
            os.write(self._orders, MESSAGE.pack(order, number))


async def _kill_orphans() -> None:
    with contextlib.suppress(ChildProcessError):  # no child is left
        while True:
            signal_descendants(signal.SIGKILL)
            while os.waitpid(-1, os.WNOHANG)[0]:  # noqa: ASYNC222 - it does not wait
                pass
            await asyncio.sleep(KILL_INTERVAL_S)
