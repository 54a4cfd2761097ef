"""The options of all commands that talk to a cluster: its servers, TLS and the login."""

import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from quorate.admin.access_advice import ACCESS_ADVICE
from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.common.default_servers import warn_if_no_default_node_runs
from quorate.cli.common.parameters import Directory
from quorate.cli.common.password_variable import with_password_from
from quorate.client.connection.access import ANONYMOUS, access_to, client_context, read_password
from quorate.client.connection.environment import PASSWORD_VARIABLE, tls_files
from quorate.client.core.urls import Urls, parse_urls
from quorate.protocol.addresses import DEFAULT_PORT, DEFAULT_SERVERS

_FILE = click.Path(path_type=Path, dir_okay=False)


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
        "help": "Client addresses of the cluster's nodes, separated by commas. A host alone "
        f"means its port {DEFAULT_PORT}, and a port alone the previous host or this machine.",
    },
    "tls": {"is_flag": True, "help": "Use TLS. The next four options and rediss:// imply it."},
    "tls_dir": {
        "type": Directory(),
        "help": "A folder with ca.crt; client.crt, client.key and ca.crl are used if present.",
    },
    "ca": {"type": _FILE, "help": "The trusted certificate authorities; by default the system's."},
    "cert": {"type": _FILE, "help": "This client's certificate, if the nodes ask for one."},
    "key": {"type": _FILE, "help": "The private key of --cert."},
    "user": {"metavar": "NAME", "help": "The user to log in as; by default `default`."},
    "password_file": {
        "type": _FILE,
        "help": f"A file with the password. Or set {PASSWORD_VARIABLE} to the password itself.",
    },
}
_VARIABLES = {name: f"QUORATE_{name.upper()}" for name in _OPTIONS}
CLUSTER_VARIABLES = (*_VARIABLES.values(), PASSWORD_VARIABLE)


def cluster_options(command: Callable[..., Any], *, unless: str = "") -> Callable[..., Any]:
    """Adds the options to a command, which takes them as `servers` and `access`.

    A command that changes the cluster as a whole passes them through `servers_to_change`.

    Args:
        command: the command's function.
        unless: a parameter with which the command uses no cluster, and gets no servers.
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
        access = access_to(servers, user, password, context)
        if password is None:
            access = with_password_from(PASSWORD_VARIABLE, access, servers.servers)
        warn_if_no_default_node_runs()
        return command(servers=servers.servers, access=access, **others)

    for name, settings in reversed(_OPTIONS.items()):
        parameter = "key_file" if name == "key" else name  # some commands have an argument KEY
        flag = f"--{name.replace('_', '-')}"
        option = click.option(
            flag, parameter, envvar=_VARIABLES[name], show_envvar=True, **settings
        )
        option(with_access)
    return with_access
