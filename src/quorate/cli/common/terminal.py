"""Terminal support for commands: formatting sizes, tables, progress, warnings, and reading Enter.

Progress goes to standard error, and only if that is a terminal. `rich` takes 0.1 s to import, so it
is imported only for terminal output. A long-running command shares standard input with the user's
shell, and must not read it while in the background.
"""

import contextlib
import os
import select
import sys
from collections.abc import Iterator, Mapping, Sequence
from typing import IO, Protocol

import click

from quorate.runtime.clock import monotonic_us

Row = Sequence[str]

_UNITS = (("GiB", 2**30), ("MiB", 2**20), ("KiB", 2**10))
_COLUMN_GAP = 1

_UPDATE_PERIOD_US = 100_000
_CLEAR_LINE = "\r\x1b[K"
_DEFAULT_COLUMNS = 80

_STDIN = 0
_STDOUT = 1


# ---------------------------------------------------------------------- sizes and tables


def format_bytes(size: int) -> str:
    """Formats a number of bytes, such as `12.3 MiB`."""
    for unit, unit_bytes in _UNITS:
        if size >= unit_bytes:
            return f"{size / unit_bytes:.1f} {unit}"
    return f"{size} B"


def format_share(done: int, size: int) -> str:
    """Formats a part of a number of bytes, such as `1.5 of 12.3 MiB`."""
    whole, part = format_bytes(size), format_bytes(done)
    unit = whole.partition(" ")[2]
    if not done:
        return f"0 of {whole}"
    return f"{part.removesuffix(f' {unit}')} of {whole}"


def print_plain_table(headings: Row, rows: Sequence[Row], file: IO[str]) -> None:
    """Prints a table that other programs can parse: one line for each row, no line breaks."""
    lines = [headings, *rows]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    for line in lines:
        cells = (cell.ljust(width) for cell, width in zip(line, widths, strict=True))
        click.echo("  ".join(cells).rstrip(), file=file)


def print_rich_table(
    headings: Row,
    rows: Sequence[Row],
    styles: Mapping[int, str],
    file: IO[str],
    width: int | None,
) -> None:
    """Prints a table for a terminal.

    Headings are wrapped where that saves space; cells are neither wrapped nor cut off. If the
    terminal is too narrow for them, this prints the plain table.

    Args:
        styles: the styles of some rows, by their positions.
        width: the width of the terminal in columns; None to ask the terminal.
    """
    from rich import box  # noqa: PLC0415
    from rich.console import Console  # noqa: PLC0415
    from rich.table import Column, Table  # noqa: PLC0415

    widths = [
        max(len(word) for word in (*heading.split(), *cells))
        for heading, *cells in zip(headings, *rows, strict=True)
    ]
    console = Console(file=file, width=width)
    if sum(widths) + _COLUMN_GAP * (len(widths) - 1) > console.width:
        print_plain_table(headings, rows, file)
        return
    columns = [Column(name, width=n) for name, n in zip(headings, widths, strict=True)]
    table = Table(*columns, box=box.SIMPLE_HEAD, show_edge=False, padding=0)
    for position, row in enumerate(rows):
        table.add_row(*row, style=styles.get(position))
    console.print(table)


# ---------------------------------------------------------------------- progress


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


class Advance(Protocol):
    """Counts one more run as done."""

    def __call__(self, name: str, *, failed: bool) -> None: ...


@contextlib.contextmanager
def progress(total: int) -> Iterator[Advance]:
    """Shows on a terminal how many runs are done and how many have failed."""
    if not sys.stderr.isatty():
        yield lambda name, *, failed: None  # noqa: ARG005 - there is no bar to update
        return
    from rich.console import Console  # noqa: PLC0415
    from rich.progress import (  # noqa: PLC0415
        BarColumn,
        MofNCompleteColumn,
        Progress,
        TextColumn,
        TimeElapsedColumn,
        TimeRemainingColumn,
    )

    bar = Progress(
        BarColumn(),
        MofNCompleteColumn(),
        TimeElapsedColumn(),
        TextColumn("left:"),
        TimeRemainingColumn(),
        TextColumn("{task.fields[failed]} failed; {task.fields[last]}"),
        console=Console(stderr=True),
    )
    task = bar.add_task("", total=total, failed=0, last="")
    failures = 0

    def advance(name: str, *, failed: bool) -> None:
        nonlocal failures
        failures += failed
        bar.update(task, advance=1, failed=failures, last=name)

    with bar:
        yield advance


# ---------------------------------------------------------------------- input


def is_in_background() -> bool:
    """Whether reading the terminal would stop this process, as after `&`."""
    try:
        return os.tcgetpgrp(_STDIN) != os.getpgrp()
    except OSError:  # not this process's terminal
        return False


def is_interactive() -> bool:
    """Whether a user sees the output, and can answer it."""
    return os.isatty(_STDIN) and os.isatty(_STDOUT)


def take_enter() -> bool:
    """Reads what was typed, without waiting; returns whether Enter was pressed."""
    if not is_interactive() or is_in_background() or not select.select([_STDIN], [], [], 0)[0]:
        return False
    try:
        return b"\n" in os.read(_STDIN, 4096)
    except OSError:  # the terminal was closed
        return False
