"""The entry point of `quorate`: runs a subcommand, and reports a failure as one line and a status.

It first configures standard output and error to accept any text, whatever their encoding. This
module's imports add to the startup time of every command, so it imports no subcommand or client.
"""

import codecs
import gc
import importlib
import io
import keyword
import os
import signal
import sys
from collections.abc import Sequence
from typing import NoReturn

import click
from click.core import ParameterSource

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.command_table import COMMANDS, GROUPS
from quorate.cli.common.log_format import anticipate_log_format
from quorate.cli.common.parameters import show_help_without_command, variable_in_use
from quorate.cli.environment import unknown_variables
from quorate.compilation import BUILD
from quorate.runtime.files.system_errors import explained

_SPELLINGS = {"→": "->", "…": "..."}
_ERROR_HANDLER = "quorate"


def main(context_object: object = None) -> NoReturn:
    """Sets up the process, runs its command line, and exits.

    Args:
        context_object: the object of click's context; `serve` expects a `ServerEnvironment`.
    """
    if os.getpid() == 1:  # in a container; the kernel drops signals that process 1 does not handle
        signal.signal(signal.SIGTERM, lambda number, _: os._exit(128 + number))
    arguments = sys.argv[1:]
    prepare_streams()
    anticipate_log_format(arguments, os.environ)
    if arguments and arguments[0] in COMMANDS:
        _import_without_collection(COMMANDS[arguments[0]].module)
    sys.exit(_flush_output(run(arguments, context_object)))


def _flush_output(status: int) -> int:
    """Writes the buffered output, or drops it if that fails. Returns the exit status.

    Otherwise Python would try again at its exit, print its own error, and exit with 120.
    """
    try:
        sys.stdout.flush()
    except OSError as error:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return status or _fail(explained(error), ExitStatus.FAILED)
    return status


def _import_without_collection(module: str) -> None:
    """Imports a module, and excludes its objects, which are permanent, from garbage collection."""
    gc.disable()
    importlib.import_module(module)
    gc.freeze()
    gc.enable()


def run(arguments: Sequence[str], context_object: object = None) -> int:
    """Runs a command line, and returns its exit status."""
    if not __debug__:
        return _fail(
            "Python runs with assertions off, but they protect the data: remove the option -O and "
            "the environment variable PYTHONOPTIMIZE",
            ExitStatus.FAILED,
        )
    for warning in unknown_variables(os.environ):
        print(f"quorate: warning: {warning}", file=sys.stderr)
    try:
        return cli.main(arguments, "quorate", standalone_mode=False, obj=context_object) or 0
    except click.Abort:
        return _fail("interrupted", ExitStatus.INTERRUPTED)
    except click.UsageError as error:
        return _fail(f"{error.format_message()}{_origin(error)}{_hint(error)}", error.exit_code)
    except CommandFailure as error:
        return _fail(str(error), error.status)
    except OSError as error:  # output cannot be written; click itself handles a closed pipe
        place = "" if error.filename is None else f"{error.filename}: "
        return _fail(f"{place}{explained(error)}", ExitStatus.FAILED)


def _fail(message: str, status: int) -> int:
    one_line = " ".join(message.splitlines())
    print(f"quorate: error: {one_line}", file=sys.stderr)
    return status


def _origin(error: click.UsageError) -> str:
    """Names the environment variable or the file that a bad value comes from."""
    if not isinstance(error, click.BadParameter) or error.ctx is None or error.param is None:
        return ""
    assert error.param.name is not None
    match error.ctx.get_parameter_source(error.param.name):
        case ParameterSource.ENVIRONMENT:
            return f" (from the environment variable {variable_in_use(error.param)})"
        case ParameterSource.DEFAULT_MAP:
            return f" (from the configuration file {error.ctx.params['config']})"
        case _:
            return ""


def _hint(error: click.UsageError) -> str:
    return "" if error.ctx is None else f" (see `{error.ctx.command_path} --help`)"


# ---------------------------------------------------------------------- the table of commands


class _LazyGroup(click.Group):
    """Imports a command's module only when that command is used, so that `quorate get` is quick."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            raise click.UsageError(
                f"No such option {error.option_name} before the command: put options after the "
                "command, as in `quorate get --servers 127.0.0.1:7001 KEY`",
                ctx,
            ) from error

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] not in COMMANDS:
            raise click.UsageError(
                f"No such command {args[0]!r}: the commands are {', '.join(COMMANDS)}", ctx
            )
        return super().resolve_command(ctx, args)

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 - click's signature
        return list(COMMANDS)

    def get_command(
        self,
        ctx: click.Context,  # noqa: ARG002 - click's signature
        cmd_name: str,
    ) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return None
        name = f"{cmd_name}_" if keyword.iskeyword(cmd_name) else cmd_name
        command = getattr(importlib.import_module(COMMANDS[cmd_name].module), name)
        assert isinstance(command, click.Command)
        if isinstance(command, click.Group):
            for each in command.commands.values():  # click would cut long summaries off
                each.short_help = (each.help or "").partition("\n")[0]
        return command

    def format_commands(
        self,
        ctx: click.Context,  # noqa: ARG002 - click's signature
        formatter: click.HelpFormatter,
    ) -> None:
        width = max(map(len, COMMANDS))
        for heading, group in GROUPS.items():
            with formatter.section(heading):
                formatter.write_dl([(n.ljust(width), each.summary) for n, each in group.items()])


@click.group(
    cls=_LazyGroup,
    invoke_without_command=True,
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(package_name="quorate", message=f"%(prog)s %(version)s ({BUILD})")
@click.pass_context
def cli(ctx: click.Context) -> None:
    """A Redis-compatible key/value store on Raft that loses no write in a failover.

    To try it, run `quorate up`, then `quorate proxy --listen 127.0.0.1:7379` in a second terminal,
    and connect any Redis client to port 7379. `quorate COMMAND --help` describes a command.
    """
    show_help_without_command(ctx)


# ---------------------------------------------------------------------- standard streams


def prepare_streams() -> None:
    """Reopens closed standard streams, and makes them escape characters they cannot encode."""
    _open_closed_streams()
    codecs.register_error(_ERROR_HANDLER, _respell)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors=_ERROR_HANDLER)


def _open_closed_streams() -> None:
    """Connects closed standard streams to /dev/null.

    Otherwise the next files that are opened, such as the write-ahead log, would get descriptors 0
    to 2, and whatever is printed would be written into them. With `closefd=False` the descriptors
    stay open when `sys.stdout` is replaced: libuv aborts the process if an event loop gets one of
    them and closes it.

    `sys.stdin` stays None: a value of `-` must not be read as empty by mistake.
    """
    while (number := os.open(os.devnull, os.O_RDWR)) <= 2:
        pass
    os.close(number)
    if sys.stdout is None:
        sys.stdout = os.fdopen(1, "w", closefd=False)
    if sys.stderr is None:
        sys.stderr = os.fdopen(2, "w", closefd=False)


def _respell(error: UnicodeError) -> tuple[str | bytes, int]:
    """Replaces the first character that the encoding lacks; an error handler for `codecs`."""
    assert isinstance(error, UnicodeEncodeError), "streams are written to"
    character = error.object[error.start]
    if "\udc80" <= character <= "\udcff":  # an undecodable byte of an argument or a file name
        return bytes([ord(character) & 0xFF]), error.start + 1
    escaped = character.encode("ascii", "backslashreplace").decode()
    return _SPELLINGS.get(character, escaped), error.start + 1
