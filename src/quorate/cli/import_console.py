"""The terminal of `quorate import`: progress, Enter, and signals."""

import os
import select
import shutil
import signal
import sys
from types import FrameType

import click

from quorate.runtime.clock import monotonic_us

TERMINAL_INTERVAL_US = 200_000
LOG_INTERVAL_US = 5_000_000
"""Between two lines of progress, where they are not written over each other."""
MAX_INTERRUPTION_DELAY_S = 2
_ERASE_LINE = "\r\x1b[K"
_STDIN = 0


class ImportConsole:
    """Handles SIGINT, SIGTERM and SIGHUP from its creation on.

    Args:
        is_live: whether there is a switch, which SIGUSR1 or a line on standard input asks for. Then
            the first interruption waits a moment for a report of progress, between two batches.
    """

    def __init__(self, *, is_live: bool) -> None:
        self._is_terminal = sys.stderr.isatty() and os.environ.get("TERM") != "dumb"
        self._interval_us = TERMINAL_INTERVAL_US if self._is_terminal else LOG_INTERVAL_US
        self._shown_at = monotonic_us()
        self._has_progress = False
        self._is_patient = is_live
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
        if not self._is_patient:
            self._is_interrupted = False
            signal.alarm(0)
            raise KeyboardInterrupt
        self._is_patient, self._is_interrupted = False, True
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
        self.erase_progress()
        click.echo(line)

    def warn(self, line: str) -> None:
        self.erase_progress()
        click.echo(f"quorate: warning: {line}", err=True)

    def show_progress(self, line: str) -> None:
        self._check_interruption()
        now = monotonic_us()
        if now - self._shown_at < self._interval_us:
            return
        self._shown_at = now
        if self._is_terminal:
            self._has_progress = True
            self._write(_ERASE_LINE + line[: shutil.get_terminal_size().columns - 1])
        else:
            click.echo(line)

    def erase_progress(self) -> None:
        if self._has_progress:
            self._has_progress = False
            self._write(_ERASE_LINE)

    def _write(self, text: str) -> None:
        sys.stderr.write(text)
        sys.stderr.flush()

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
        descriptors = [_STDIN] if self._has_input and not _is_in_background() else []
        if not select.select(descriptors, [], [], timeout_s)[0]:
            return False
        try:
            data = os.read(_STDIN, 4096)
        except OSError:  # nohup leaves one that cannot be read
            data = b""
        self._has_input = bool(data)
        return b"\n" in data


def _is_in_background() -> bool:
    """Whether a read of standard input would make the terminal stop this process."""
    try:
        return os.tcgetpgrp(_STDIN) != os.getpgrp()
    except OSError:
        return False
