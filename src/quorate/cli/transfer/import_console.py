"""The terminal of `quorate import`: progress, Enter, and signals."""

import os
import select
import signal
import sys
from types import FrameType

import click

from quorate.cli.common.progress_line import ProgressLine
from quorate.cli.common.terminal import is_in_background
from quorate.runtime.clock import monotonic_us
from quorate.runtime.files.system_errors import cause_of
from quorate.tools.importing.reports import ImportFailedError

LOG_INTERVAL_US = 5_000_000
"""The interval between progress lines when the output is not a terminal."""
MAX_INTERRUPTION_DELAY_S = 2
_STDIN = 0


class ImportConsole:
    """Handles SIGINT, SIGTERM and SIGHUP once it is created.

    Args:
        is_live: whether there is a switch, which SIGUSR1 or a line on standard input asks for. If
            so, the first interrupt is deferred until the next progress report, between two batches.
    """

    def __init__(self, *, is_live: bool) -> None:
        self._progress = ProgressLine()
        self._logged_at = monotonic_us()
        self._defers_interrupt = is_live
        self._is_interrupted = False
        self._is_switch_asked = False
        self._has_input = sys.stdin is not None
        self._has_waited = False
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:  # nohup
                signal.signal(number, self._interrupt)
        if is_live:
            signal.signal(signal.SIGALRM, self._interrupt)
            signal.signal(signal.SIGUSR1, self._ask_for_switch)

    def _interrupt(self, _number: int, _frame: FrameType | None) -> None:
        if not self._defers_interrupt:
            self._is_interrupted = False
            signal.alarm(0)
            raise KeyboardInterrupt
        self._defers_interrupt, self._is_interrupted = False, True
        signal.alarm(MAX_INTERRUPTION_DELAY_S)

    def _ask_for_switch(self, _number: int, _frame: FrameType | None) -> None:
        self._is_switch_asked = True

    def _check_interruption(self) -> None:
        if self._is_interrupted:
            self._is_interrupted = False
            signal.alarm(0)
            raise KeyboardInterrupt

    @property
    def how_to_ask(self) -> str:
        by_signal = f"run `kill -USR1 {os.getpid()}`"
        return f"press Enter or {by_signal}" if os.isatty(_STDIN) else by_signal

    def say(self, line: str) -> None:
        self._print(line, is_warning=False)

    def warn(self, line: str) -> None:
        self._print(f"quorate: warning: {line}", is_warning=True)

    def _print(self, line: str, *, is_warning: bool) -> None:
        try:
            self.erase_progress()
            click.echo(line, err=is_warning)
        except OSError as error:
            raise ImportFailedError(f"cannot write the output: {cause_of(error)}") from None

    def show_progress(self, line: str) -> None:
        self._check_interruption()
        if sys.stderr.isatty():
            self._progress.update(line)
        elif (now := monotonic_us()) - self._logged_at >= LOG_INTERVAL_US:
            self._logged_at = now
            self.say(line)

    def erase_progress(self) -> None:
        self._progress.close()

    def await_switch(self, timeout_s: float) -> bool:
        if not self._has_waited and os.isatty(_STDIN):
            while self._has_line(0):  # typed before the import had caught up, and not for a switch
                pass
        self._has_waited = True
        has_line = self._has_line(timeout_s)
        self._check_interruption()
        is_asked, self._is_switch_asked = self._is_switch_asked, False
        return is_asked or has_line

    def _has_line(self, timeout_s: float) -> bool:
        descriptors = [_STDIN] if self._has_input and not is_in_background() else []
        if not select.select(descriptors, [], [], timeout_s)[0]:
            return False
        try:
            data = os.read(_STDIN, 4096)
        except OSError:  # nohup makes standard input unreadable
            data = b""
        self._has_input = bool(data)
        return b"\n" in data
