"""`quorate adopt`: chooses the node whose state all nodes of a class use (`storage.adoption`)."""

from pathlib import Path

import click

from quorate.admin.errors import CommandFailure
from quorate.cli.common.parameters import Directory
from quorate.runtime.clock import wall_clock_ms
from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.adoption import choose_state
from quorate.storage.disaster import examine_survivor
from quorate.storage.errors import StorageError
from quorate.storage.identity import UNNAMED_MACHINE, load_identity


@click.command()
@click.option("--data-dir", type=Directory(), required=True, help="The chosen node's directory.")
def adopt(*, data_dir: Path) -> None:
    """Makes all nodes of a replicated class use one stopped node's state.

    Use this if the nodes disagree. Stop the node whose state you want to keep, run this command on
    its directory, and start it again. The other nodes then keep a copy of their files in a
    subdirectory old-N, and replace their state. If the command is interrupted, run it again.
    """
    try:
        with DirectoryDisk(data_dir) as disk:
            identity = load_identity(disk)
            node, name = identity.node, identity.machine_name
            if name in {"", UNNAMED_MACHINE}:
                raise CommandFailure(f"{data_dir} holds no class: see `quorate member heal --help`")
            if not examine_survivor(disk, node).configuration.is_voter(node):
                raise CommandFailure(f"node {node} cannot lead: choose a voter")
            choose_state(disk, wall_clock_ms())
    except StorageError as error:
        raise CommandFailure(str(error)) from error
    click.echo(f"start node {node}: the other nodes will then replace their {name} with its state")
