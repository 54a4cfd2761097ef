"""The types, options and arguments that several commands share."""

import math
import os
import sys
from collections.abc import Callable, Container
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from quorate.admin.errors import ExitStatus
from quorate.protocol.sizes import parse_size
from quorate.raft.configuration import MAX_NODE_ID
from quorate.runtime.files.system_errors import directory_name_problem

CLUSTER_VARIABLES = {
    name: f"QUORATE_{name.upper()}"
    for name in (
        "servers",
        "tls",
        "tls_dir",
        "ca",
        "cert",
        "key",
        "user",
        "password",
        "password_file",
    )
}
"""The variables of `cluster_options`. They are here so that `quorate --help` imports no client."""


def show_help_without_command(ctx: click.Context) -> None:
    """Prints the help of a command group and exits with a usage error if no command was given."""
    if ctx.invoked_subcommand is None:
        click.echo(ctx.get_help(), err=True)
        ctx.exit(ExitStatus.USAGE)


def variables_of(parameter: click.Parameter) -> list[str]:
    """Lists the environment variables that set a parameter; the first one that is set wins."""
    names = parameter.envvar or ()
    return [names] if isinstance(names, str) else list(names)


def variable_in_use(parameter: click.Parameter) -> str:
    """Returns the environment variable that gives a parameter a value; empty if none does."""
    return next(filter(os.environ.get, variables_of(parameter)), "")


def is_typed(name: str) -> bool:
    """Whether the running command got a parameter on its command line, not from a variable."""
    return click.get_current_context().get_parameter_source(name) is ParameterSource.COMMANDLINE


def typed_option(*, other_than: Container[str]) -> str:
    """Returns the flag of an option that the user typed, ignoring `other_than`; empty if none."""
    for option in click.get_current_context().command.params:
        assert option.name is not None
        if option.name not in other_than and is_typed(option.name):
            return option.opts[0]
    return ""


class NodeNumber(click.IntRange):
    name = "id"

    def __init__(self) -> None:
        super().__init__(1, MAX_NODE_ID)

    def convert(
        self,
        value: Any,  # noqa: ANN401 - click's signature
        param: click.Parameter | None,
        ctx: click.Context | None,
    ) -> int:
        try:
            number: int = super().convert(value, param, ctx)
        except click.BadParameter:
            self.fail(
                f"{value!r} is not a node number: give one number from 1 to {MAX_NODE_ID}, as "
                "`quorate member list` shows it",
                param,
                ctx,
            )
        return number


class WholeNumber(click.IntRange):
    name = "whole number"


class Seconds(click.FloatRange):
    """A duration within bounds; `nan` is refused."""

    name = "seconds"

    def convert(
        self,
        value: Any,  # noqa: ANN401 - click's signature
        param: click.Parameter | None,
        ctx: click.Context | None,
    ) -> float:
        try:
            is_number = not math.isnan(float(value))
        except ValueError:
            is_number = False
        if not is_number:
            self.fail(f"{value!r} is not a number of seconds, such as 2.5", param, ctx)
        seconds: float = super().convert(value, param, ctx)
        return seconds


class Size(click.ParamType):  # type: ignore[type-arg]  # generic only for type checkers
    """A size in bytes, with an optional unit.

    Args:
        most: the largest valid size, which must be a whole number of MiB.
        unbounded: the value that `never` stands for, if that word is allowed.
    """

    name = "size"

    def __init__(
        self, least: int = 0, most: int | None = None, *, unbounded: int | None = None
    ) -> None:
        self.min, self.max = least, most  # named as in click's ranges
        self._unbounded = unbounded

    def convert(
        self,
        value: Any,  # noqa: ANN401 - click's signature
        param: click.Parameter | None,
        ctx: click.Context | None,
    ) -> int:
        text = str(value).strip()
        if self._unbounded is not None and text in {"never", str(self._unbounded)}:
            return self._unbounded
        if (size := parse_size(text)) is None:
            never = "" if self._unbounded is None else ", or never"
            self.fail(
                f"{value!r} is not a size: write a number of bytes, or a number with a unit, such "
                f"as 512KiB, 200mb or 1.5GiB{never}",
                param,
                ctx,
            )
        if self.max is not None and not self.min <= size <= self.max:
            self.fail(f"{text} is not in the range {self.min} to {self.max >> 20}MiB", param, ctx)
        return min(size, sys.maxsize)  # logs and messages hold 64-bit integers


class Directory(click.Path):
    """A directory that need not exist."""

    def __init__(self) -> None:
        super().__init__(path_type=Path, file_okay=False)

    def convert(
        self,
        value: Any,  # noqa: ANN401 - click's signature
        param: click.Parameter | None,
        ctx: click.Context | None,
    ) -> Any:  # noqa: ANN401 - click's signature
        if problem := directory_name_problem(str(value)):
            self.fail(problem, param, ctx)
        return super().convert(value, param, ctx)


def redis_client_options(
    help_text: str = "",
) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Adds the Redis client compatibility options. `help_text` overrides their help."""
    sentinel = click.option(
        "--sentinel-name",
        metavar="NAME",
        type=service_name,
        envvar="QUORATE_SENTINEL_NAME",
        help=help_text
        or "A service name that Sentinel clients can use in addition to `mymaster`. Set it on "
        "every node.",
    )
    compatibility = click.option(
        "--extended-redis-compatibility",
        is_flag=True,
        envvar="QUORATE_EXTENDED_REDIS_COMPATIBILITY",
        help=help_text
        or "Report the server name as `redis` in HELLO, which client-side caching in redis-py and "
        "Jedis requires. Set it on every node.",
    )
    cluster = click.option(
        "--cluster-enabled",
        is_flag=True,
        envvar="QUORATE_CLUSTER_ENABLED",
        help=help_text
        or "Also serve Redis Cluster clients, which see one shard that owns all slots. Set it on "
        "every node.",
    )
    return lambda command: sentinel(compatibility(cluster(command)))


def service_name(name: str) -> str:
    """Rejects a name that would break Sentinel's space-separated messages."""
    if name.split() != [name] or not name.isprintable():
        raise click.BadParameter(f"{name!r} is not one word of printable characters")
    return name


answer_timeout_option: Callable[[Callable[..., Any]], Callable[..., Any]] = click.option(
    "--timeout",
    type=Seconds(0.01, 3600),
    default=2.0,
    show_default=True,
    help="Seconds to wait for each node.",
)
retry_timeout_option: Callable[[Callable[..., Any]], Callable[..., Any]] = click.option(
    "--timeout",
    type=Seconds(min=0),
    default=10.0,
    show_default=True,
    help="Seconds to keep retrying.",
)
