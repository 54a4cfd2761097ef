"""`quorate feed`: creates, lists and deletes the feeds that `quorate watch` reads."""

import os
import sys

import click

from quorate.admin.errors import CommandFailure
from quorate.cli.common.clerks import open_clerk
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.parameters import (
    WholeNumber,
    retry_timeout_option,
    show_help_without_command,
)
from quorate.cli.common.terminal import print_plain_table
from quorate.cli.shell.text import as_word
from quorate.client.connection.access import Access
from quorate.client.core.feeds.commands import DEFAULT_MAX_LENGTH, encode_prefix


def _to_prefix(_ctx: click.Context, _parameter: click.Parameter, text: str) -> bytes:
    try:
        return encode_prefix(os.fsencode(text))
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


prefix_argument = click.argument("prefix", callback=_to_prefix)


@click.group(invoke_without_command=True)
@click.pass_context
def feed(ctx: click.Context) -> None:
    """Creates, lists and deletes change feeds.

    A feed records every change to the keys with a given prefix, for `quorate watch` and other
    readers.
    """
    show_help_without_command(ctx)


@feed.command()
@cluster_options
@retry_timeout_option
@click.option(
    "--max-length",
    type=WholeNumber(min=1),
    default=DEFAULT_MAX_LENGTH,
    show_default=True,
    help="How many changes the feed keeps. A reader that lags further behind gets an error.",
)
@prefix_argument
def create(
    servers: tuple[str, ...], access: Access, timeout: float, max_length: int, prefix: bytes
) -> None:
    """Starts recording changes to keys that begin with PREFIX."""
    with open_clerk(servers, access) as clerk:
        clerk.create_feed(prefix, max_length=max_length, timeout=timeout)
    click.echo("OK")


@feed.command("list")
@cluster_options
@retry_timeout_option
def list_(servers: tuple[str, ...], access: Access, timeout: float) -> None:
    """Lists each feed's prefix, stream, maximum length, and oldest and last positions.

    `quorate watch --after` accepts any position from the oldest to the last.
    """
    with open_clerk(servers, access) as clerk:
        feeds = clerk.feeds(timeout=timeout)
    rows = [
        (
            as_word(each.prefix, is_quoted=False),
            as_word(each.stream, is_quoted=False),
            *map(str, (each.max_length, each.oldest, each.last)),
        )
        for each in feeds
    ]
    print_plain_table(("prefix", "stream", "max length", "oldest", "last"), rows, sys.stdout)


@feed.command()
@cluster_options
@retry_timeout_option
@prefix_argument
def delete(servers: tuple[str, ...], access: Access, timeout: float, prefix: bytes) -> None:
    """Deletes the feed for PREFIX and its recorded changes, but not the keys.

    The exit status is 1 if there is no such feed.
    """
    with open_clerk(servers, access) as clerk:
        existed = clerk.delete_feed(prefix, timeout=timeout)
    if not existed:
        raise CommandFailure(
            f"there is no feed of {os.fsdecode(prefix)!r}: `quorate feed list` shows the feeds"
        )
    click.echo("OK")
