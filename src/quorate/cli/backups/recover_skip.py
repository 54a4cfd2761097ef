"""`quorate recover --skip`: checks which commands fail, and makes a new cluster without them."""

import re
import shutil
from collections.abc import Collection
from contextlib import closing
from itertools import count
from pathlib import Path
from typing import Any

import click

from quorate.admin.errors import CommandFailure
from quorate.admin.failed_command import GUIDE, describe_failure, recover_command
from quorate.cli.backups.failure_search import find_failures
from quorate.cli.backups.sources import check_has_keys
from quorate.raft.configuration import Member
from quorate.replica.state_machine import ApplyError, NewHistory, Place
from quorate.restore.new_cluster import copy_file, is_made, make_cluster_without
from quorate.restore.node_data import NodeData
from quorate.restore.points_in_time import LATEST
from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.errors import DiskFullError

_UNFINISHED_COPY = "old.partial"
_INCOMPLETE = "The new cluster is not complete: start no node, and repeat this with more memory"


class PlaceType(click.ParamType):  # type: ignore[type-arg]  # generic only for type checkers
    """The place of a command in the log."""

    name = "index:position"

    def convert(
        self,
        value: Any,  # noqa: ANN401 - click's signature
        param: click.Parameter | None,
        ctx: click.Context | None,
    ) -> Place:
        found = re.fullmatch(r"([1-9][0-9]{0,18}):([1-9][0-9]{0,9})", str(value))
        if found is None:
            text = f"{value!r} is not INDEX:POSITION, such as 1207:1: take it from the node's log"
            self.fail(text, param, ctx)
        return Place(int(found[1]), int(found[2]))


def check_skips(data: NodeData, places: Collection[Place], *, timeout_s: float) -> None:
    """Raises `CommandFailure` unless exactly these commands of the log fail."""
    check_has_keys(data)
    for place in places:
        if place.entry > data.last_index:
            raise CommandFailure(
                f"the log in {data.location} ends with index {data.last_index}, before command "
                f"{place}, so it may lack acknowledged writes: choose the node as {GUIDE} says"
            )
        if data.command_at(place) is None:
            raise CommandFailure(
                f"there is no command {place} to apply in {data.location}, which has a snapshot up "
                f"to index {data.snapshot_index} and a log up to {data.last_index}: `quorate "
                "verify` on the directory names the commands that fail"
            )
    failing, _ = find_failures(data, LATEST, lambda _: None, timeout_s=timeout_s, expected=places)
    advice = (
        f"run `{recover_command(data.location, data.identity.node, failing)}`"
        if failing
        else f"no command fails, so start the node on this machine, or see {GUIDE}"
    )
    if sound := sorted(set(places).difference(failing)):
        raise CommandFailure(
            f"command {sound[0]} applies here without an error, and is not skipped: {advice}"
        )
    if failing[0] < min(places):
        raise CommandFailure(
            f"command {failing[0]} fails here too, before those that --skip names. If the nodes "
            "have got past it, it may have been acknowledged: repeat this with more memory or a "
            f"longer --timeout. Otherwise {advice}"
        )
    if set(failing).difference(places):
        raise CommandFailure(f"more commands fail than --skip names: {advice}")


def recover_without(
    disk: DirectoryDisk,
    places: Collection[Place],
    *,
    cluster_id: str,
    member: Member,
    history: NewHistory,
    timeout_s: float,
) -> None:
    """Makes the new cluster, unless an earlier run has made it."""
    data = NodeData(disk)
    if is_made(data, cluster_id):
        return
    check_skips(data, places, timeout_s=timeout_s)
    del data  # the log is read again
    click.echo(f"the old files are kept in {_keep_files(disk)}")
    try:
        make_cluster_without(
            disk, places, cluster_id=cluster_id, member=member, data=history.encode()
        )
    except ApplyError as error:
        cause = describe_failure(error.place, error.command, error.cause)
        raise CommandFailure(f"{cause}. {_INCOMPLETE}") from error
    except MemoryError as error:
        raise CommandFailure(f"there is not enough memory. {_INCOMPLETE}") from error


def _keep_files(disk: DirectoryDisk) -> Path:
    """Copies the files durably into a subfolder, because the parent may be on another disk."""
    directory = Path(disk.location(""))
    unfinished = directory / _UNFINISHED_COPY
    shutil.rmtree(unfinished, ignore_errors=True)
    try:
        with DirectoryDisk(unfinished, create=True) as copy:
            for name in disk.names():
                if (directory / name).is_file():
                    with closing(disk.open(name)) as file:
                        copy_file(file, copy, name)
            copy.sync_directory()
    except DiskFullError as error:
        shutil.rmtree(unfinished, ignore_errors=True)
        raise CommandFailure(
            f"there is no room in {directory} for a copy of its files, and nothing was changed: "
            "free some space, or move the directory to a larger disk"
        ) from error
    kept = next(name for number in count(1) if (name := f"old-{number}") not in disk.names())
    disk.rename(_UNFINISHED_COPY, kept)
    disk.sync_directory()
    return directory / kept
