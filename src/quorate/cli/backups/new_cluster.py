"""What `quorate recover` and `quorate restore` share: both make a cluster of one node."""

import shlex
from pathlib import Path

import click

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.common.node_options import (
    ConfigError,
    check_cluster_id,
    check_own_address,
    read_address,
)
from quorate.protocol.addresses import is_loopback
from quorate.raft.configuration import Member


def read_new_cluster(
    cluster_id: str | None, client: str | None, peer: str | None
) -> tuple[str | None, str | None]:
    """Checks the given options, and returns the normalized client and peer address."""
    try:
        client = None if client is None else read_address(client, "--client")
        peer = None if peer is None else read_address(peer, "--peer")
        _check(cluster_id, client, peer)
    except ConfigError as error:
        raise CommandFailure(str(error), ExitStatus.USAGE) from error
    return client, peer


def _check(cluster_id: str | None, client: str | None, peer: str | None) -> None:
    if cluster_id is not None:
        check_cluster_id(cluster_id, "--cluster-id")
    for name, address in (("--client", client), ("--peer", peer)):
        if address is not None:
            check_own_address(address, name)
    if client is not None and client == peer:
        raise ConfigError(f"--client and --peer are both {client}: give them different ports")


def print_next_steps(cluster_id: str, member: Member, data_dir: Path) -> None:
    """Prints how to start the node, and how other nodes join it."""
    addresses = (member.client_address, member.peer_address)
    insecure = "" if all(map(is_loopback, addresses)) else " --insecure"
    click.echo(
        f"start it:     quorate serve --id {member.id} "
        f"--data-dir {shlex.quote(str(data_dir))} "
        f"--client {member.client_address} --peer {member.peer_address}{insecure}"
    )
    click.echo(
        f"others join:  quorate serve --join {member.client_address} ..., each with an empty data "
        "directory; then quorate member add"
    )
    if insecure:
        click.echo(
            "with TLS:     give --tls-dir and --admin-password-file in place of --insecure; nodes "
            f"need certificates for the new id: quorate cert node --cluster {cluster_id} ..."
        )
