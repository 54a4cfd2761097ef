"""`quorate cert`: makes a certificate authority, and certificates for nodes and clients."""

import functools
import ipaddress
import re
import shlex
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.common.node_options import (
    ConfigError,
    check_cluster_id,
    check_new_cluster,
    parse_members,
)
from quorate.cli.common.parameters import (
    Directory,
    NodeNumber,
    WholeNumber,
    show_help_without_command,
)
from quorate.cli.serve.config_file import use_config_file
from quorate.protocol.addresses import Address, clean_address, is_loopback, parse_address
from quorate.raft.configuration import Member
from quorate.runtime.tls.certificate_authority import (
    AUTHORITY_DAYS,
    CERTIFICATE_DAYS,
    CertificateAuthority,
    CertificateAuthorityError,
    Issued,
)

_Command = Callable[..., Any]

_NAME = re.compile(r"\w[\w.-]{0,49}", re.ASCII)
_HOST_NAME = re.compile(rb"(\*\.)?[\w-]+(\.[\w-]+)*\.?")


def _in_directory(work: Callable[..., None]) -> _Command:
    """Adds `--tls-dir` to a command, and converts its errors to `CommandFailure`."""

    @click.option(
        "--tls-dir",
        type=Directory(),
        default="tls",
        show_default=True,
        envvar="QUORATE_TLS_DIR",
        help="The certificate authority's directory. Its subdirectory `issued` keeps a copy of "
        "each certificate, which `quorate cert revoke` needs.",
    )
    @functools.wraps(work)
    def command(**arguments: object) -> None:
        try:
            work(**arguments)
        except ConfigError as error:
            raise CommandFailure(str(error), ExitStatus.USAGE) from error
        except CertificateAuthorityError as error:
            raise CommandFailure(str(error)) from error

    return command


def _days_option(default: int) -> Callable[[_Command], _Command]:
    return click.option(
        "--days",
        type=WholeNumber(1, 36_500),
        default=default,
        show_default=True,
        help="How many days a certificate is valid.",
    )


_cluster_option: Callable[[_Command], _Command] = click.option(
    "--cluster",
    "--initialize",
    "cluster_id",
    metavar="CLUSTER_ID",
    envvar="QUORATE_INITIALIZE",
    required=True,
    help="The id of the cluster, as in `quorate serve --initialize`.",
)


@click.group(invoke_without_command=True)
@click.pass_context
def cert(ctx: click.Context) -> None:
    """Creates, renews and revokes TLS certificates.

    For a new cluster, you need only `quorate cert cluster`.
    """
    show_help_without_command(ctx)


@cert.command()
@click.option(
    "--config",
    type=click.Path(path_type=Path, dir_okay=False),
    envvar="QUORATE_CONFIG",
    is_eager=True,
    callback=use_config_file,
    help="Read the members from this `quorate serve` configuration file.",
)
@_cluster_option
@click.option(
    "--member",
    "members",
    metavar="ID=PEERHOST:PORT,CLIENTHOST:PORT",
    multiple=True,
    required=True,
    envvar=["QUORATE_MEMBERS", "QUORATE_MEMBER"],
    help="A member, as for `quorate serve`. Repeat it for each member.",
)
@click.option(
    "--host",
    "hosts",
    metavar="HOST",
    multiple=True,
    help="An extra hostname or IP address for every node's certificate, such as a load balancer's. "
    "May be repeated.",
)
@click.option(
    "--steps",
    type=click.Choice(["serve", "systemd", "none"]),
    default="serve",
    show_default=True,
    help="Which next steps to print: those that start the nodes by hand, those that install them "
    "from deploy/systemd, or none.",
)
@_days_option(CERTIFICATE_DAYS)
@_in_directory
def cluster(
    *,
    tls_dir: Path,
    config: Path | None,
    cluster_id: str,
    members: tuple[str, ...],
    hosts: tuple[str, ...],
    steps: str,
    days: int,
) -> None:
    """Creates the certificates and the password for a secure cluster.

    The command creates a certificate authority (CA), a certificate for each node, a client
    certificate, and the file admin-password. It keeps an existing CA, keys and password. The keys
    and the password are readable only by their owner. Finally, it prints what to copy and run on
    each machine.
    """
    parsed = parse_members(members)
    check_new_cluster(cluster_id, parsed)
    if steps == "systemd" and not _are_members_configured():
        raise ConfigError("--steps systemd needs the members from --config, which the nodes read")
    names = {m.id: _hosts([m.peer_address, m.client_address, *hosts]) for m in parsed}
    if not (tls_dir / "ca.crt").exists():
        CertificateAuthority.create(tls_dir, days=max(days, AUTHORITY_DAYS))
    signer = _open(tls_dir)
    for member in parsed:
        _report(signer.issue_node(cluster_id, member.id, names[member.id], days=days))
    _report(signer.issue("client", days=days))
    password = signer.ensure_admin_password()
    click.echo(f"\nKeep {tls_dir / 'ca.key'} secret, and off the nodes: it signs certificates.")
    if steps != "none":
        print_steps = _print_systemd_steps if steps == "systemd" else _print_serve_steps
        print_steps(tls_dir, password, cluster_id, parsed, config)


def _are_members_configured() -> bool:
    source = click.get_current_context().get_parameter_source("members")
    return source is ParameterSource.DEFAULT_MAP


def _print_systemd_steps(
    directory: Path, password: Path, cluster_id: str, members: Sequence[Member], config: Path | None
) -> None:
    servers = shlex.quote(",".join(member.client_address for member in members))
    base = "" if directory.is_absolute() else '"$PWD"/'
    tls, password_file = (base + shlex.quote(str(path)) for path in (directory, password))
    chosen = "" if str(config) == "quorate.toml" else f"QUORATE_CONFIG={shlex.quote(str(config))} "
    click.echo("\nInstall and check the nodes from deploy/systemd:")
    click.echo(f"  export QUORATE_SERVERS={servers}")
    click.echo(f"  export QUORATE_TLS_DIR={tls} QUORATE_PASSWORD_FILE={password_file}")
    for member in members:
        host = parse_address(member.peer_address).host
        click.echo(f"  {chosen}./install node {shlex.join([host, str(member.id), cluster_id])}")
    click.echo("  quorate status")


def _print_serve_steps(
    directory: Path, password: Path, cluster_id: str, members: Sequence[Member], config: Path | None
) -> None:
    tls = f"--tls-dir {shlex.quote(str(directory))}"
    password_file = shlex.quote(str(password))
    given = [("--member", f"{m.id}={m.peer_address},{m.client_address}") for m in members]
    configured = click.get_current_context().default_map or {}
    if _are_members_configured():
        given = []
    if config is not None:
        given.insert(0, ("--config", str(config)))
    for member in members:
        files = f"ca.crt, node-{member.id}.crt, node-{member.id}.key and {password.name}"
        host = parse_address(member.peer_address).host
        own = [] if "data_dir" in configured else [("--data-dir", f"data-{member.id}")]
        lines = [
            f"  quorate serve --id {member.id} --initialize {shlex.quote(cluster_id)}",
            *map(shlex.join, own + given),
            f"{tls} --admin-password-file {password_file}",
        ]
        click.echo(f"\nCopy {files} into {directory} on {host}, and run there:")
        click.echo(" \\\n    ".join(lines))
    servers = shlex.quote(",".join(member.client_address for member in members))
    click.echo("\nA client needs ca.crt and a password:")
    click.echo(
        f"  quorate status --servers {servers} \\\n    {tls} --password-file {password_file}"
    )


@cert.command()
@_days_option(AUTHORITY_DAYS)
@_in_directory
def authority(*, tls_dir: Path, days: int) -> None:
    """Creates a certificate authority (CA), which signs the other certificates.

    All nodes and clients need ca.crt, and none of them needs ca.key. Neither file is ever
    overwritten.
    """
    made = CertificateAuthority.create(tls_dir, days=days)
    click.echo(f"made {made.ca} for all nodes and clients; keep {tls_dir / 'ca.key'} secret")


@cert.command()
@click.argument("number", type=NodeNumber(), metavar="ID")
@click.argument("hosts", metavar="HOST...", nargs=-1, required=True)
@_cluster_option
@_days_option(CERTIFICATE_DAYS)
@_in_directory
def node(*, tls_dir: Path, number: int, hosts: tuple[str, ...], cluster_id: str, days: int) -> None:
    """Creates the certificate for one node.

    List every hostname and IP address that clients and other nodes use to reach the node.
    """
    check_cluster_id(cluster_id, "--cluster")
    _report(_open(tls_dir).issue_node(cluster_id, number, _hosts(hosts), days=days))


@cert.command()
@click.argument("name", default="client")
@_days_option(CERTIFICATE_DAYS)
@_in_directory
def client(*, tls_dir: Path, name: str, days: int) -> None:
    """Creates a client certificate, NAME.crt (by default client.crt).

    Nodes started with --tls-auth-clients require a client certificate. The certificate does not
    identify a node or a user.
    """
    if _name(name).lower().startswith("node-"):
        raise ConfigError(f"names such as {name} are for nodes: choose another one")
    _report(_open(tls_dir).issue(_name(name), days=days))


@cert.command()
@click.argument("names", metavar="[NAME]...", nargs=-1)
@_days_option(CERTIFICATE_DAYS)
@_in_directory
def renew(*, tls_dir: Path, names: tuple[str, ...], days: int) -> None:
    """Renews the named certificates, such as node-1, or by default all except the CA's.

    The keys stay the same, so you need to copy only the certificates.
    """
    signer = _open(tls_dir)
    chosen = [*map(_name, names)] or signer.names()
    if not chosen:
        raise CommandFailure(f"{tls_dir} has no certificate to renew")
    for name in chosen:
        _report(signer.renew(name, days=days))
    click.echo("Copy each certificate to its machine. Running nodes reload it automatically.")


@cert.command()
@click.argument("name")
@_in_directory
def revoke(*, tls_dir: Path, name: str) -> None:
    """Revokes a certificate, such as node-1, and deletes it and its key.

    Earlier certificates with the same name are revoked too.
    """
    path = _open(tls_dir).revoke(_name(name))
    click.echo(f"revoked {_name(name)}: copy {path} to all nodes and clients, beside ca.crt")


def _open(directory: Path) -> CertificateAuthority:
    key = directory / "ca.key"
    if key.exists():
        return CertificateAuthority(directory)
    source = click.get_current_context().get_parameter_source("tls_dir")
    origin = " (QUORATE_TLS_DIR chose that directory)" * (source is ParameterSource.ENVIRONMENT)
    raise CommandFailure(
        f"there is no {key}{origin}: run this command on the machine that has ca.key, and give "
        "that file's directory as --tls-dir. Nodes and clients have only ca.crt. For a new "
        "cluster, give `quorate cert cluster` a new directory"
    )


def _report(issued: Issued) -> None:
    click.echo(f"made {issued.cert} for {issued.key}, valid until {issued.expires:%Y-%m-%d}")


def _name(text: str) -> str:
    name = text.removesuffix(".crt")
    if not _NAME.fullmatch(name):
        raise ConfigError(
            f"bad name {text!r}: use up to 50 letters, digits, dots and dashes, without a directory"
        )
    return name


def _hosts(texts: Iterable[str]) -> list[str]:
    """Returns the names for a certificate, with all usual aliases of a loopback address."""
    hosts = [_host(part.strip()) for text in texts for part in text.split(",")]
    is_local = any(is_loopback(f"[{host}]:1") for host in hosts)
    return [*hosts, "localhost", "127.0.0.1", "::1"] if is_local else hosts


def _host(text: str) -> str:
    """Parses a name or an IP address, with or without a port."""
    try:
        host = parse_address(clean_address(text)).host
    except ValueError:
        host = text.strip("[]")
    try:
        if not _HOST_NAME.fullmatch(host.encode("idna")):
            ipaddress.ip_address(host)
    except ValueError:
        raise ConfigError(f"bad host {text!r}: give a name or an IP address") from None
    if Address(host, 0).is_wildcard:
        raise ConfigError(f"{host} stands for all addresses: give one that clients connect to")
    return host
