"""`quorate backup`: saves one consistent state of a running cluster in a file."""

import re
from pathlib import Path

import click

from quorate.cli.backups.download import download_backup
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.formatting import format_bytes
from quorate.cli.common.interruption import interrupted_by_signals
from quorate.cli.common.parameters import Seconds
from quorate.client.connection.access import Access

_COMPRESSED = (".gz", ".tgz", ".bz2", ".xz", ".zst", ".zip")


def _parse_file(_ctx: click.Context, _parameter: click.Parameter, text: str) -> Path:
    if problem := _problem_with(text):
        raise click.BadParameter(problem)
    return Path(text)


def _problem_with(text: str) -> str:
    """Returns why the text is not a valid name for a backup; empty if it is valid."""
    if not text:
        return "the name is empty"
    if text == "-":
        return "a backup is checked on the disk, so it cannot go to standard output: give a file"
    if re.match(r"[a-z][a-z0-9+]*://", text, re.IGNORECASE):
        return (
            f"{text} is no local file: save the backup here and upload it, or let the nodes write "
            "to a bucket with `quorate serve --archive`"
        )
    if Path(text).is_dir():
        return ""
    if text.startswith("~") and "/" in text and not Path(text).parent.exists():
        return f"the ~ in {text} was not expanded: write the full path"
    if text.endswith("/"):
        return f"there is no folder {text}: make it, or correct the path"
    if text.lower().endswith(_COMPRESSED):
        return "a backup is a plain tar file: let its name end with .tar, and compress it later"
    return ""


@click.command()
@click.argument("file", callback=_parse_file)
@cluster_options
@click.option("--force", is_flag=True, help="Replace FILE if it exists.")
@click.option(
    "--timeout",
    type=Seconds(0.01, 86_400),
    default=60.0,
    show_default=True,
    help="Seconds to wait without progress, such as for a majority or for another backup to end.",
)
def backup(
    file: Path, servers: tuple[str, ...], access: Access, timeout: float, *, force: bool
) -> None:
    """Saves one consistent state of the cluster in FILE.

    The backup has all keys and users, with every write that was acknowledged before the command
    began. The cluster keeps serving. If FILE is a folder, the backup is saved in it under a
    generated name. `quorate restore` makes a new cluster from a backup.

    To restore any point in time, archive continuously with `quorate serve --archive`.
    """
    with interrupted_by_signals():
        saved = download_backup(servers, access, file, timeout_s=timeout, may_replace=force)
    click.echo(
        f"{click.format_filename(saved.path)}: cluster {saved.cluster_id} up to index "
        f"{saved.last_index}, {format_bytes(saved.size)}, from {saved.server}, checked"
    )
