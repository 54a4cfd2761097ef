"""`quorate watch`: reads a change feed, and prints the changes to keys with a given prefix."""

import contextlib
import math
import os
import select
import shlex
import sys
import threading
from collections.abc import Callable, Iterator
from typing import NamedTuple

import click
import msgspec

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.common.clerks import open_clerk
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.parameters import Seconds
from quorate.cli.coordination.feed import prefix_argument
from quorate.cli.shell.text import as_word
from quorate.client.clerk.blocking import Clerk
from quorate.client.connection.access import Access
from quorate.client.core.errors import NoSuchFeedError, PositionTooOldError
from quorate.client.core.feeds.changes import Position
from quorate.transfer.json_lines.writer import json_of_bytes


class _OutputLine(NamedTuple):
    position: Position | None
    event: str
    key: bytes | None = None
    type: str = "none"
    value: bytes | None = None

    def as_text(self) -> str:
        words = [
            as_word(each, is_quoted=False) for each in (self.key, self.value) if each is not None
        ]
        return " ".join(["-" if self.position is None else str(self.position), self.event, *words])

    def as_json(self) -> bytes:
        return msgspec.json.encode(
            {
                "position": None if self.position is None else str(self.position),
                "event": self.event,
                "key": None if self.key is None else json_of_bytes(self.key),
                "type": self.type,
                "value": None if self.value is None else json_of_bytes(self.value),
            }
        )


def _to_position(
    _ctx: click.Context, _parameter: click.Parameter, text: str | None
) -> Position | None:
    try:
        return None if text is None else Position.parse(text)
    except ValueError as error:
        raise click.BadParameter(
            f"{text!r} is not a position: give the first word of a line of `quorate watch`"
        ) from error


@click.command()
@cluster_options
@click.option(
    "--after",
    metavar="POSITION",
    callback=_to_position,
    help="Resume after the line with this position. By default only new changes are printed.",
)
@click.option(
    "--contents",
    is_flag=True,
    help="Start with the current contents: a `present` event for each string key, then a `listed` "
    "event with the position of that listing.",
)
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object on each line.")
@click.option(
    "--wait",
    type=Seconds(min=0),
    help="Exit after this many seconds without a change; 0 exits once all changes are printed.",
)
@click.option(
    "--timeout",
    type=Seconds(min=0),
    help="Seconds to keep retrying while no node is available. By default there is no limit.",
)
@prefix_argument
def watch(
    servers: tuple[str, ...],
    access: Access,
    after: Position | None,
    *,
    contents: bool,
    as_json: bool,
    wait: float | None,
    timeout: float | None,
    prefix: bytes,
) -> int:
    """Prints each change to a key that begins with PREFIX.

    Each line contains the position, the event, the key and, for a string of up to 16 KiB, the new
    value. Keys and values are quoted and escaped where needed. No change is missed or duplicated
    when a node fails.

    PREFIX needs a feed: see `quorate feed create`. The exit status is 1 if there is no feed, or if
    the feed no longer contains the changes after the position.
    """
    if contents and after is not None:
        raise click.UsageError("--contents starts from the present: leave it or --after out")
    try:
        with open_clerk(servers, access) as clerk:
            for line in _lines(clerk, prefix, after, contents=contents, wait=wait, timeout=timeout):
                click.echo(line.as_json() if as_json else line.as_text())
    except KeyboardInterrupt:
        return ExitStatus.INTERRUPTED
    except BrokenPipeError:  # Python would try to flush the rest at its exit, and complain
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return 0


def _lines(
    clerk: Clerk,
    prefix: bytes,
    after: Position | None,
    *,
    contents: bool,
    wait: float | None,
    timeout: float | None,
) -> Iterator[_OutputLine]:
    try:
        if contents:
            values, after = clerk.listing(prefix, timeout=timeout)
            # These lines have no position: a reader that resumed from one would miss the others.
            for key in sorted(values):
                yield _OutputLine(None, "present", key, "string", values[key])
            yield _OutputLine(after, "listed")
        wait = math.inf if wait is None else wait
        with clerk.changes(prefix, after=after, wait=wait, timeout=timeout) as changes:
            _when_output_closes(changes.close)
            for change in changes:
                yield _OutputLine(
                    change.position, change.event, change.key, change.type, change.value
                )
    except NoSuchFeedError as error:
        shown = shlex.quote(os.fsdecode(prefix))
        raise CommandFailure(
            f"no feed records the changes of {shown}: create one with `quorate feed create {shown}`"
        ) from error
    except PositionTooOldError as error:
        raise CommandFailure(
            "the feed no longer has all changes after this position, because it was trimmed, "
            "created again or restored: start again with --contents"
        ) from error


def _when_output_closes(stop: Callable[[], None]) -> None:
    """Calls `stop` when the pipe's reader exits, so `| grep -m1` ends without another change."""
    output = select.poll()
    with contextlib.suppress(OSError):  # standard output has no file descriptor
        output.register(sys.stdout, select.POLLERR)

        def wait() -> None:
            output.poll()
            stop()

        threading.Thread(target=wait, name="quorate-watch-output", daemon=True).start()
