"""`--log-format`: writes the log of a node or proxy to standard error, as text or as JSON lines.

Not all output passes through `logging`: errors of the command line and reports of Python itself are
printed. With JSON, `sys.stderr` is replaced by a stream that converts those lines too.
"""

import io
import logging
import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from itertools import pairwise
from typing import Any, TextIO

import click

from quorate.runtime.clock import wall_clock_ms
from quorate.server.process.output import (
    LineFormat,
    json_line,
    text_line,
    write_output_in_background,
)

_LOG_FORMATS: dict[str, LineFormat] = {"text": text_line, "json": json_line}
IS_RUNNING = "quorate.is_running"
"""A `Context.meta` key, set when a running node rereads its options and must not reset logging."""
_LOG_FORMAT_VARIABLE = "QUORATE_LOG_FORMAT"
_LEVELS = {"quorate: error: ": "ERROR", "quorate: warning: ": "WARNING"}
"""Maps the prefixes of the CLI's messages to log levels."""


def anticipate_log_format(arguments: Sequence[str], environment: Mapping[str, str]) -> None:
    """Applies the format of a node or proxy to what is printed before its options are parsed."""
    if not arguments or arguments[0] not in {"serve", "proxy"}:
        return
    words = [part for argument in arguments for part in argument.split("=", 1)]
    given = [value for option, value in pairwise(words) if option == "--log-format"]
    if (given[-1] if given else environment.get(_LOG_FORMAT_VARIABLE)) == "json":
        _print_as_json()


def _use_log_format(ctx: click.Context, _parameter: click.Parameter, name: str) -> str:
    """Applies the format to errors in the other options; a callback for an eager option."""
    if name == "json" and not ctx.meta.get(IS_RUNNING):
        _print_as_json()
    return name


log_format_option: Callable[[Callable[..., Any]], Callable[..., Any]] = click.option(
    "--log-format",
    type=click.Choice(list(_LOG_FORMATS)),
    default="text",
    envvar=_LOG_FORMAT_VARIABLE,
    is_eager=True,
    callback=_use_log_format,
    help="The format of the log on standard error: plain text, or one JSON object per line.",
)


def start_log(name: str) -> None:
    """Starts logging to standard error in this format. From now on, output never blocks."""
    if isinstance(sys.stderr, _JsonLines):
        sys.stderr = sys.stderr.target
    write_output_in_background(line_format=_LOG_FORMATS[name])
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(_Formatter(_LOG_FORMATS[name]))
    logging.basicConfig(level=logging.INFO, handlers=[handler])
    if name == "json":
        _print_as_json()


def _print_as_json() -> None:
    if not isinstance(sys.stderr, _JsonLines):
        lines = _JsonLines(sys.stderr)
        sys.stderr = lines
        sys.excepthook = lambda _kind, error, _traceback: lines.write_crash(error)


class _Formatter(logging.Formatter):
    def __init__(self, line_format: LineFormat) -> None:
        super().__init__()
        self._line_format = line_format

    def format(self, record: logging.LogRecord) -> str:
        return self._line_format(record.created, record.levelname, super().format(record))


class _JsonLines(io.TextIOBase):
    """Writes each line that is printed to it as a JSON line to `target`."""

    def __init__(self, target: TextIO) -> None:
        self.target = target
        self._unfinished = ""

    def write(self, text: str) -> int:
        *lines, self._unfinished = (self._unfinished + text).split("\n")
        for line in filter(None, lines):
            prefix = next(filter(line.startswith, _LEVELS), "")
            self._write_line(_LEVELS.get(prefix, "ERROR"), line.removeprefix(prefix))
        return len(text)

    def write_crash(self, error: BaseException) -> None:
        """Writes an uncaught error with its traceback as one line."""
        self._write_line("CRITICAL", "".join(traceback.format_exception(error)).rstrip())

    def _write_line(self, level: str, message: str) -> None:
        self.target.write(f"{json_line(wall_clock_ms() / 1000, level, message)}\n")
        self.target.flush()
