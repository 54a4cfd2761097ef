"""One line on a terminal that shows a command's progress."""

import os
import sys

import click

from quorate.runtime.clock import monotonic_us

_UPDATE_PERIOD_US = 100_000
_CLEAR_LINE = "\r\x1b[K"
_DEFAULT_COLUMNS = 80


class ProgressLine:
    """A line on standard error that is overwritten. It is shown only on a terminal."""

    def __init__(self) -> None:
        self._next_update_at = 0

    def show(self, text: str) -> None:
        """Shows as much of a text as fits: a wrapped line could not be overwritten."""
        if sys.stderr.isatty():  # asked each time, since a terminal may be closed
            columns = os.get_terminal_size(sys.stderr.fileno()).columns or _DEFAULT_COLUMNS
            click.echo(f"{_CLEAR_LINE}{text[: columns - 1]}", nl=False, err=True)

    def update(self, text: str) -> None:
        """Shows a text, unless the last update was less than 0.1 s ago."""
        if (now := monotonic_us()) >= self._next_update_at:
            self._next_update_at = now + _UPDATE_PERIOD_US
            self.show(text)

    def close(self) -> None:
        """Removes the line."""
        self.show("")


def print_warning(text: str) -> None:
    """Prints a warning on standard error, in place of a progress line if there is one."""
    ProgressLine().close()
    click.echo(f"quorate: warning: {text}", err=True)
