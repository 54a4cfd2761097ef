"""Options, checks and advice shared by `recover` and `restore`, which create a one-node cluster."""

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
from quorate.cli.common.terminal import print_warning
from quorate.codec.errors import DecodeError
from quorate.kv.data.tokens import MAX_LEAST_TOKEN
from quorate.protocol.addresses import is_loopback
from quorate.protocol.levels import Since
from quorate.raft.configuration import Member
from quorate.replica.state_machine import NewHistory
from quorate.storage.disk import Disk
from quorate.storage.identity import load_identity
from quorate.storage.users_file import load_users

_TOLERATED_LEAD_MS = 5_000
"""Clock differences up to this size are tolerated."""

least_token_option = click.option(
    "--least-token",
    type=click.IntRange(1, MAX_LEAST_TOKEN),
    metavar="TOKEN",
    help="Make all fencing tokens of the new cluster greater than TOKEN. You need this only if the "
    "old cluster's Unix time was ever ahead of real time.",
)


def check_tokens(history: NewHistory, *, level: int, last_token: int) -> None:
    """Warns if fencing tokens may repeat; rejects `--least-token` if the level cannot store it."""
    if level >= Since.TOKENS:
        if not history.least_token and last_token // 1000 > history.date_ms + _TOLERATED_LEAD_MS:
            print_warning(
                f"fencing tokens in this data may have reached {last_token}, which is ahead of "
                "this machine's clock, so tokens may repeat. If applications use locks or feeds, "
                "run this command again with --least-token and the greatest token that they have "
                "seen"
            )
    elif history.least_token:
        raise CommandFailure(
            f"this data has level {level}, and tokens begin with level {Since.TOKENS}: leave out "
            "--least-token. If the old cluster issued tokens later, raise the new cluster's level, "
            "take a backup, and restore that with --least-token",
            ExitStatus.USAGE,
        )


def read_new_cluster(
    cluster_id: str | None, client: str | None, peer: str | None
) -> tuple[str | None, str | None]:
    """Checks the given options, and returns the normalized client and peer address."""
    try:
        client = None if client is None else read_address(client, "--client")
        peer = None if peer is None else read_address(peer, "--peer")
        if cluster_id is not None:
            check_cluster_id(cluster_id, "--cluster-id")
        for name, address in (("--client", client), ("--peer", peer)):
            if address is not None:
                check_own_address(address, name)
    except ConfigError as error:
        raise CommandFailure(str(error), ExitStatus.USAGE) from error
    if client is not None and client == peer:
        raise CommandFailure(
            f"--client and --peer are both {client}: give them different ports", ExitStatus.USAGE
        )
    return client, peer


def next_steps(disk: Disk, cluster_id: str, member: Member, data_dir: Path) -> list[str]:
    """Returns lines that say how to start the node on this disk, and how other nodes join it."""
    if load_identity(disk).machine_name:
        return _next_steps_for_application(cluster_id, member, data_dir)
    client, peer, directory = member.client_address, member.peer_address, shlex.quote(str(data_dir))
    start = (
        f"start it:     quorate serve --id {member.id} --data-dir {directory} "
        f"--client {client} --peer {peer}"
    )
    join = (
        f"others join:  quorate serve --join {client} ..., each with an empty data directory; then "
        "quorate member add"
    )
    if is_loopback(client) and is_loopback(peer):
        return [start, f"or try it:    quorate up --dir {directory}", join]
    by_hand = (
        "under systemd, Compose or Kubernetes, continue with the manual's steps for a restore. "
        "To run the node by hand:"
    )
    if not _needs_login(disk):
        tls = (
            "with TLS:     give --tls-dir and --admin-password-file in place of --insecure; nodes "
            f"need certificates for the new id: quorate cert node --cluster {cluster_id} ..."
        )
        return [by_hand, f"{start} --insecure", join, tls]
    # The data does not record whether the old cluster used TLS, but a password suggests it did.
    own = shlex.quote(f"{member.id}={peer},{client}")
    return [
        by_hand,
        f"certificates: quorate cert cluster --tls-dir tls --cluster {cluster_id} --member {own}",
        "password:     it has not changed: put the old one into tls/admin-password",
        f"{start} --tls-dir tls --admin-password-file tls/admin-password",
        join,
        "without TLS:  give --insecure in place of --tls-dir, and make no certificates",
    ]


def _next_steps_for_application(cluster_id: str, member: Member, data_dir: Path) -> list[str]:
    own = f"node={member.id}, directory={str(data_dir)!r}, admin={member.client_address!r}"
    return [
        f"start it:     run the application with cluster={cluster_id!r}, {own}",
        f"members=      has {member.id}: {member.peer_address!r}, and the other nodes",
        "others join:  with that cluster and those members, each on an empty directory, with admin",
        f"with TLS:     make certificates for the new id: quorate cert node --cluster {cluster_id}",
    ]


def _needs_login(disk: Disk) -> bool:
    try:
        users = load_users(disk)
    except DecodeError:  # only a cluster that has changed its users has the file
        return True
    return users is not None and not users.is_open
