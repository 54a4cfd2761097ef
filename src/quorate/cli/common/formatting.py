"""Sizes and tables as commands print them."""

from collections.abc import Mapping, Sequence
from typing import IO

import click

Row = Sequence[str]

_UNITS = (("GiB", 2**30), ("MiB", 2**20), ("KiB", 2**10))
_COLUMN_GAP = 1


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
        headings: the titles of the columns.
        rows: the cells of each row.
        styles: the styles of some rows, by their positions.
        file: where to print the table.
        width: the width of the terminal in columns; None to ask the terminal.
    """
    # This import takes a tenth of a second, so commands in a pipe skip it.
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
