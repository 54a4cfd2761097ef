"""A progress bar for long runs of many tests."""

import contextlib
import sys
from collections.abc import Iterator
from typing import Protocol


class Advance(Protocol):
    """Counts one more run as done."""

    def __call__(self, name: str, *, failed: bool) -> None: ...


@contextlib.contextmanager
def progress(total: int) -> Iterator[Advance]:
    """Shows on a terminal how many runs are done and how many have failed."""
    if not sys.stderr.isatty():
        yield lambda name, *, failed: None  # noqa: ARG005 - there is no bar to update
        return
    # This import takes a tenth of a second, so runs without a terminal skip it.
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
