"""`quorate put`, `append`, `incr`, `get`, `delete`, `ttl` and `scan`: operations of a Clerk.

The exit status reports the outcome of the operation.
"""

import os
import sys

import click

from quorate.admin.errors import CommandFailure
from quorate.cli.common.clerks import open_clerk
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.parameters import Seconds, WholeNumber, retry_timeout_option
from quorate.client.connection.access import Access
from quorate.client.core.clerk.arguments import MAX_TTL_S
from quorate.client.core.errors import CommandError


def _to_bytes(_ctx: click.Context, _parameter: click.Parameter, text: str) -> bytes:
    """Returns the argument's bytes as the shell has passed them, in any encoding."""
    return os.fsencode(text)


def _to_bytes_or_stdin(_ctx: click.Context, _parameter: click.Parameter, text: str) -> bytes:
    """Like `_to_bytes`, but reads standard input if the argument is `-`."""
    if text != "-":
        return os.fsencode(text)
    if sys.stdin is None:
        raise click.BadParameter("- stands for standard input, which is closed")
    return sys.stdin.buffer.read()


_key_argument = click.argument("key", callback=_to_bytes)
_value_argument = click.argument("value", callback=_to_bytes_or_stdin)


@click.command()
@cluster_options
@retry_timeout_option
@click.option(
    "--ttl",
    type=Seconds(min=0, min_open=True, max=MAX_TTL_S),
    help="Expire KEY after this many seconds. By default it never expires.",
)
@_key_argument
@_value_argument
def put(
    servers: tuple[str, ...],
    access: Access,
    timeout: float,
    ttl: float | None,
    key: bytes,
    value: bytes,
) -> None:
    """Sets KEY to VALUE.

    If VALUE is -, it is read from standard input.
    """
    with open_clerk(servers, access) as clerk:
        clerk.put(key, value, ttl=ttl, timeout=timeout)
    click.echo("OK")


@click.command()
@cluster_options
@retry_timeout_option
@_key_argument
@_value_argument
def append(
    servers: tuple[str, ...], access: Access, timeout: float, key: bytes, value: bytes
) -> None:
    """Appends VALUE to the value of KEY.

    The new length is printed, in bytes. A missing KEY counts as empty. If VALUE is -, it is read
    from standard input.
    """
    with open_clerk(servers, access) as clerk:
        length = clerk.append(key, value, timeout=timeout)
    click.echo(length)


@click.command()
@cluster_options
@retry_timeout_option
@_key_argument
@click.argument("by", type=WholeNumber(), default=1)
def incr(servers: tuple[str, ...], access: Access, timeout: float, key: bytes, by: int) -> None:
    """Adds BY to the integer in KEY, and prints the sum.

    BY is 1 by default. To pass a negative number, put -- before the arguments, as in `quorate incr
    -- KEY -5`. A missing KEY counts as 0.
    """
    with open_clerk(servers, access) as clerk:
        total = clerk.increment(key, by, timeout=timeout)
    click.echo(total)


@click.command()
@cluster_options
@retry_timeout_option
@_key_argument
def get(servers: tuple[str, ...], access: Access, timeout: float, key: bytes) -> None:
    """Prints the value of KEY.

    The bytes are printed unchanged. A newline is added only on a terminal. The exit status is 1 if
    KEY does not exist.
    """
    with open_clerk(servers, access) as clerk:
        try:
            value = clerk.get_or_none(key, timeout=timeout)
        except CommandError as error:
            if str(error).startswith("WRONGTYPE"):
                raise _not_a_string(key) from error
            raise
    if value is None:
        raise _missing(key)
    click.echo(value, nl=sys.stdout.isatty())


@click.command()
@cluster_options
@retry_timeout_option
@_key_argument
def delete(servers: tuple[str, ...], access: Access, timeout: float, key: bytes) -> None:
    """Deletes KEY, and prints 1 if it existed, 0 if not."""
    with open_clerk(servers, access) as clerk:
        existed = clerk.delete(key, timeout=timeout)
    click.echo(int(existed))


@click.command()
@cluster_options
@retry_timeout_option
@_key_argument
def ttl(servers: tuple[str, ...], access: Access, timeout: float, key: bytes) -> None:
    """Prints the number of seconds until KEY expires, or `never`.

    The exit status is 1 if KEY does not exist.
    """
    with open_clerk(servers, access) as clerk:
        seconds = clerk.time_to_live(key, timeout=timeout)
    if seconds == 0:
        raise _missing(key)
    click.echo("never" if seconds is None else f"{seconds:.3f}")


@click.command()
@cluster_options
@retry_timeout_option
@click.option(
    "--null",
    is_flag=True,
    help="End each key with a null byte instead of a newline, for `xargs -0`.",
)
@click.argument("prefix", default="", callback=_to_bytes)
def scan(
    servers: tuple[str, ...], access: Access, timeout: float, *, null: bool, prefix: bytes
) -> None:
    """Prints all keys that begin with PREFIX, one per line.

    The bytes are printed unchanged. A key that contains the separator would be read as two keys, so
    it is omitted, and the exit status is 1. --timeout applies to each batch of 1,000 keys.
    """
    end = b"\0" if null else b"\n"
    omitted = None
    with open_clerk(servers, access) as clerk:
        for key in clerk.scan(prefix, timeout=timeout):
            if end in key:
                omitted = key
            else:
                click.echo(key + end, nl=False)
    if omitted is not None:
        raise CommandFailure(
            f"omitted the keys that contain the separator, such as {os.fsdecode(omitted)!r}: use "
            + ("SCAN in `quorate shell`" if null else "--null")
        )


def _not_a_string(key: bytes) -> CommandError:
    return CommandError(
        f"WRONGTYPE {os.fsdecode(key)!r} holds a collection. In `quorate shell`, `TYPE key` tells "
        "its kind; read a list with `LRANGE key 0 -1`, a hash with `HGETALL key`, a set with "
        "`SMEMBERS key`, a zset with `ZRANGE key 0 -1 WITHSCORES`"
    )


def _missing(key: bytes) -> CommandFailure:
    return CommandFailure(f"there is no key {os.fsdecode(key)!r}")
