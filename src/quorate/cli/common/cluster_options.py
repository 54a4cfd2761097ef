"""The options shared by all commands that connect to a cluster: servers, TLS and credentials.

Without `--servers`, a command uses the default addresses of `quorate up`. Those ports could belong
to a production node, or to a tunnel to one, so forgetting `--servers` must be harmless. Commands
that change a cluster as a whole therefore call `servers_to_change` first, which rejects the default
addresses unless they belong to a local cluster.
"""

import asyncio
import codecs
import contextlib
import functools
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from quorate.admin.access_advice import ACCESS_ADVICE
from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.survey import (
    ask_each,
    best_informed,
    check_admitted,
    common_cluster,
    statuses_in,
)
from quorate.cli.common.parameters import CLUSTER_VARIABLES, Directory
from quorate.client.connection.access import (
    ANONYMOUS,
    Access,
    access_to,
    client_context,
    password_in_variable,
    read_password,
)
from quorate.client.connection.environment import PASSWORD_VARIABLE, SERVERS_VARIABLE, tls_files
from quorate.client.core.urls import Urls, parse_urls
from quorate.protocol.addresses import DEFAULT_PORT, DEFAULT_SERVERS, is_loopback, parse_address
from quorate.protocol.status import MemberStatus
from quorate.runtime.net.local_ports import is_free

_FILE = click.Path(path_type=Path, dir_okay=False)

_ANSWER_TIMEOUT_S = 2.0
_NAME_THE_CLUSTER = f"give --servers, or set {SERVERS_VARIABLE}"


def _parse_servers(ctx: click.Context, _parameter: click.Parameter, text: str) -> Urls:
    try:
        urls = parse_urls(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error
    if urls.password and ctx.get_parameter_source("servers") is ParameterSource.COMMANDLINE:
        raise click.BadParameter(
            "all users of this machine can read a password on the command line: "
            f"{ACCESS_ADVICE['NOAUTH']} or QUORATE_SERVERS"
        )
    return urls


_OPTIONS: dict[str, dict[str, Any]] = {
    "servers": {
        "metavar": "HOST:PORT,...",
        "default": ",".join(DEFAULT_SERVERS),
        "show_default": True,
        "callback": _parse_servers,
        "help": "The client addresses of the cluster's nodes, separated by commas. The port "
        f"defaults to {DEFAULT_PORT}. A port without a host uses the previous host in the list, or "
        "else this machine.",
    },
    "tls": {
        "is_flag": True,
        "help": "Use TLS. Implied by --tls-dir, --ca, --cert, --key and rediss:// addresses.",
    },
    "tls_dir": {
        "type": Directory(),
        "help": "A directory that contains ca.crt. The files client.crt, client.key and ca.crl are "
        "also used if present.",
    },
    "ca": {
        "type": _FILE,
        "help": "A file with the CA certificates to trust. Defaults to the system's trust store.",
    },
    "cert": {"type": _FILE, "help": "This client's certificate, if the nodes ask for one."},
    "key": {"type": _FILE, "help": "The private key of --cert."},
    "user": {"metavar": "NAME", "help": "The user to log in as; by default `default`."},
    "password_file": {
        "type": _FILE,
        "help": f"A file that contains the password. Alternatively, set {PASSWORD_VARIABLE} to the "
        "password itself.",
    },
}


def cluster_options(command: Callable[..., Any], *, unless: str = "") -> Callable[..., Any]:
    """Adds the options to a command, which takes them as `servers` and `access`.

    If the parameter that `unless` names is given, the command uses no cluster and gets no servers.
    """

    @functools.wraps(command)
    def with_access(
        *,
        servers: Urls,
        tls: bool,
        tls_dir: Path | None,
        ca: Path | None,
        cert: Path | None,
        key_file: Path | None,
        user: str | None,
        password_file: Path | None,
        **others: object,
    ) -> object:
        if others.get(unless) is not None:
            return command(servers=(), access=ANONYMOUS, **others)
        files = tls_files(tls_dir, ca, cert, key_file)
        try:
            context = client_context(*files) if tls or any(files) else None
            password = None if password_file is None else read_password(password_file)
        except ValueError as error:
            raise CommandFailure(str(error), ExitStatus.USAGE) from error
        password = password or password_in_variable(PASSWORD_VARIABLE)
        access = access_to(servers, user, password, context)
        _warn_if_no_default_node_runs()
        with _noting_invisible_characters(access.password):
            return command(servers=servers.servers, access=access, **others)

    for name, settings in reversed(_OPTIONS.items()):
        parameter = "key_file" if name == "key" else name  # some commands have an argument KEY
        flag = f"--{name.replace('_', '-')}"
        option = click.option(
            flag, parameter, envvar=CLUSTER_VARIABLES[name], show_envvar=True, **settings
        )
        option(with_access)
    return with_access


def given_tls_files() -> Callable[[], Sequence[Path | None]]:
    """Returns a function that looks up the current command's TLS files again on each call."""
    given = click.get_current_context().params
    return functools.partial(tls_files, *(given[n] for n in ("tls_dir", "ca", "cert", "key_file")))


# ---------------------------------------------------------------------- default servers


def uses_default_servers() -> bool:
    """Whether the running command has neither `--servers` nor its variable."""
    return click.get_current_context().get_parameter_source("servers") is ParameterSource.DEFAULT


def no_default_node_runs() -> bool:
    """Whether the default servers are being used and all their ports are free."""
    return uses_default_servers() and all(is_free(parse_address(s).port) for s in DEFAULT_SERVERS)


def _warn_if_no_default_node_runs() -> None:
    if no_default_node_runs():
        click.echo(
            f"quorate: warning: no node runs at {','.join(DEFAULT_SERVERS)}: start a cluster with "
            f"`quorate up`. For another cluster, {_NAME_THE_CLUSTER}",
            err=True,
        )


def is_local(member: MemberStatus) -> bool:
    """Whether only the member's own machine can reach it."""
    addresses = (member.client_address, member.peer_address)
    return all(address and is_loopback(address) for address in addresses)


def servers_to_change(servers: tuple[str, ...], access: Access) -> tuple[str, ...]:
    """Returns the given servers or, if the defaults are used, all members of their cluster.

    Raises:
        CommandFailure: the defaults are used, and are not known to belong to a local cluster.
    """
    if not uses_default_servers():
        return servers
    answers = asyncio.run(ask_each(servers, timeout_s=_ANSWER_TIMEOUT_S, access=access))
    check_admitted(answers)
    statuses = [status for status in statuses_in(answers) if status is not None and status.members]
    if not statuses:
        raise CommandFailure("no cluster answers at the default addresses, so nothing was changed")
    common_cluster(statuses)
    newest = best_informed(statuses)
    if not all(map(is_local, newest.members)):
        raise CommandFailure(
            f"the default addresses lead to cluster {newest.cluster_id}, which other machines can "
            f"reach: to change it, {_NAME_THE_CLUSTER}",
            ExitStatus.USAGE,
        )
    return tuple(member.client_address for member in newest.members)


# ---------------------------------------------------------------------- passwords


@contextlib.contextmanager
def _noting_invisible_characters(password: bytes | None) -> Iterator[None]:
    """Adds a likely cause to the error about a wrong password, which an editor would not show."""
    try:
        yield
    except CommandFailure as failure:
        is_plain = password is None or password == password.removeprefix(codecs.BOM_UTF8).strip()
        if is_plain or "WRONGPASS" not in str(failure):
            raise
        cause = "The password starts or ends with a space or byte-order mark, which is a part of it"
        raise CommandFailure(f"{failure}. {cause}", failure.status) from failure
