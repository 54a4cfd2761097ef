"""`quorate check`: checks a history file for linearizability and explains any violation."""

import contextlib
import sys
from collections.abc import Sequence
from pathlib import Path

import click

from quorate import checker
from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.checker.explanation import describe, explain, quote
from quorate.checker.history import Operation
from quorate.checker.lines import HistoryFormatError, read_history
from quorate.checker.page import render
from quorate.checker.search import Outcome
from quorate.checker.verdict import KeyVerdict, Verdict
from quorate.cli.common.parameters import Seconds
from quorate.runtime.clock import monotonic_us
from quorate.runtime.files.kinds import FileKind
from quorate.runtime.files.text_files import NOT_TEXT, open_text
from quorate.runtime.files.unpacking import Unpacked, UnpackError, unpacked

_STATUS = {Outcome.OK: 0, Outcome.ILLEGAL: ExitStatus.FAILED, Outcome.UNKNOWN: ExitStatus.USAGE}

_MAX_LISTED = 8
"""The maximum number of operations in each printed list. The web page shows more."""


@click.command()
@click.argument("history", metavar="HISTORY.jsonl")
@click.option(
    "--html",
    metavar="FILE",
    help="Write a web page that shows the operations around the violation. By default, only an "
    "illegal history gets a page, HISTORY.jsonl.html.",
)
@click.option(
    "--timeout",
    type=Seconds(min=0),
    default=60.0,
    show_default=True,
    help="Time limit for the search, in seconds.",
)
@click.pass_context
def check(ctx: click.Context, history: str, html: str | None, timeout: float) -> None:
    """Decides whether a recorded history is linearizable.

    docs/internals/testing.md#history-checker describes the file format. The file may be compressed.
    Use `-` to read standard input.

    The exit status is 0 if the history is linearizable and 1 if it is not. The status is 2 if the
    history is empty or unreadable, or if the search timed out.
    """
    operations = _read(history)
    deadline = monotonic_us() + int(timeout * 1_000_000)
    verdict = checker.check(
        operations, max_steps=None, is_expired=lambda: monotonic_us() >= deadline
    )
    click.echo(_headline(verdict))
    if verdict.worst is not None:
        _print_break(verdict.worst)
    page = html or (_default_page(history) if verdict.outcome is Outcome.ILLEGAL else None)
    if page is not None and verdict.keys:
        _write_page(page, verdict)
    ctx.exit(_STATUS[verdict.outcome])


def _read(history: str) -> list[Operation]:
    """Returns the operations. An empty history is an error, since it is probably a mistake."""
    if history == "-" and sys.stdin is None:
        raise click.BadParameter("- is standard input, which is closed")
    try:
        with contextlib.ExitStack() as stack:
            file = (
                sys.stdin.buffer
                if history == "-"
                else stack.enter_context(Path(history).open("rb"))
            )
            operations = _parse(stack.enter_context(unpacked(file)), history)
    except UnpackError as error:
        raise CommandFailure(f"cannot read {history}: {error}", ExitStatus.USAGE) from error
    except OSError as error:
        raise CommandFailure(
            f"cannot read {history}: {error.strerror}; name a file of JSON lines, or - for "
            "standard input",
            ExitStatus.USAGE,
        ) from error
    if not operations:
        raise CommandFailure(
            f"{history} holds no operation, so there is nothing to check: name the file that the "
            "history was recorded to",
            ExitStatus.USAGE,
        )
    return operations


def _parse(content: Unpacked, history: str) -> list[Operation]:
    if content.kind not in {FileKind.TEXT, FileKind.EMPTY}:
        raise CommandFailure(
            f"{history} is not a history in JSON Lines; it is {content.describe()}",
            ExitStatus.USAGE,
        )
    try:
        with open_text(content.stream) as lines:
            return list(read_history(lines))
    except UnicodeError as error:
        raise CommandFailure(f"cannot read {history}: {NOT_TEXT}", ExitStatus.USAGE) from error
    except HistoryFormatError as error:
        raise CommandFailure(
            f"{history}, {error}; docs/internals/testing.md#history-checker describes the format",
            ExitStatus.USAGE,
        ) from error


def _headline(verdict: Verdict) -> str:
    operations = [operation for key in verdict.keys for operation in key.operations]
    pending = sum(operation.returned is None for operation in operations)
    clients = len({operation.client for operation in operations})
    size = (
        f"{_count(len(operations), 'operation')} ({pending:,} pending) of "
        f"{_count(clients, 'client')} on {_count(len(verdict.keys), 'key')}"
    )
    concerned = sum(key.outcome is verdict.outcome for key in verdict.keys)
    match verdict.outcome:
        case Outcome.OK:
            return f"ok: linearizable; {size}"
        case Outcome.ILLEGAL:
            return f"illegal: not linearizable, at {_count(concerned, 'key')}; {size}"
        case Outcome.UNKNOWN:
            return f"unknown: not decided in time, at {_count(concerned, 'key')}; {size}"


def _count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def _print_break(verdict: KeyVerdict) -> None:
    explanation = explain(verdict)
    click.echo(f"\nkey {quote(verdict.key)}: {explanation.headline}")
    for sentence in explanation.details:
        click.echo(f"  {sentence}")
    _print_list(
        "its last operations:", verdict.linearization[-_MAX_LISTED:], len(verdict.linearization)
    )
    _print_list(
        "operations that are not part of it:",
        explanation.unplaced[:_MAX_LISTED],
        len(explanation.unplaced),
    )


def _print_list(title: str, operations: Sequence[Operation], total: int) -> None:
    if operations:
        more = f" ({len(operations)} of {total:,})" if len(operations) < total else ""
        click.echo(f"  {title}{more}")
        for operation in operations:
            click.echo(f"    {describe(operation)}")


def _default_page(history: str) -> str:
    return "history.html" if history == "-" else f"{history}.html"


def _write_page(path: str, verdict: Verdict) -> None:
    """Writes a web page for `verdict.worst`, or for the busiest key if all keys are OK."""
    shown = verdict.worst or max(verdict.keys, key=lambda key: len(key.operations))
    try:
        Path(path).write_text(render(shown), "utf-8")
    except OSError as error:
        raise CommandFailure(
            f"cannot write {path}: {error.strerror}; choose another file with --html",
            ExitStatus.FAILED if verdict.outcome is Outcome.ILLEGAL else ExitStatus.USAGE,
        ) from error
    click.echo(f"\npage: {path}")
