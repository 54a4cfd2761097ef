"""The options of `quorate proxy`, which gives an application failover and exactly-once writes."""

import asyncio
import logging

import click

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.common.cluster_options import cluster_options, given_tls_files
from quorate.cli.common.log_format import (
    log_format_option,
    start_log,
)
from quorate.cli.common.node_options import (
    ConfigError,
    read_address,
    read_addresses,
    unix_socket_settings,
)
from quorate.cli.common.overrides import log_overridden_settings
from quorate.cli.common.parameters import Seconds, Size, WholeNumber, service_name
from quorate.client.connection.access import Access
from quorate.protocol.addresses import is_loopback, parse_address
from quorate.protocol.client_libraries import DEFAULT_TIMEOUT_US
from quorate.proxy.core.settings import ProxySettings
from quorate.proxy.held_sockets import HeldSockets
from quorate.proxy.server import DRAIN_TIMEOUT_S, ProxyConfig, run_proxy
from quorate.server.ports.listening import CannotListenError
from quorate.server.ports.reachability import addresses_to_bind, reaches, why_not_served
from quorate.server.start_checks import check_ports
from quorate.wire.resp_limits import MIB

DEFAULT_ADDRESS = "127.0.0.1:6379"
_DEFAULTS = ProxySettings()
_LEAST_BUFFER_BYTES = 8 * MIB


@click.command(context_settings={"show_default": True})
@click.option(
    "--listen",
    metavar="HOST:PORT",
    multiple=True,
    envvar="QUORATE_PROXY_LISTEN",
    help=f"The address to listen on for clients. May be repeated. Defaults to {DEFAULT_ADDRESS}, "
    "unless you use --unix-socket or systemd passes a socket.",
)
@click.option(
    "--unix-socket",
    metavar="PATH",
    envvar="QUORATE_PROXY_UNIX_SOCKET",
    help="Serve clients on a Unix socket.",
)
@click.option(
    "--unix-socket-permissions",
    metavar="OCTAL",
    envvar="QUORATE_PROXY_UNIX_SOCKET_PERMISSIONS",
    help="The file mode of the Unix socket. The default, 600, lets only its owner connect; 660 "
    "also allows the group.",
)
@click.option(
    "--listen-http",
    metavar="HOST:PORT",
    multiple=True,
    envvar="QUORATE_PROXY_LISTEN_HTTP",
    help="The address for /livez, /readyz and /metrics; may be repeated.",
)
@click.option(
    "--timeout",
    type=Seconds(0, 86_400),
    envvar="QUORATE_PROXY_TIMEOUT",
    help="How many seconds a command waits for the cluster before it fails, or 0 for no limit. "
    f"Keep this below your clients' own timeout. Defaults to {DEFAULT_TIMEOUT_US / 1e6:g}, or to a "
    "value suited to the client library or job queue if the proxy recognizes it. For go-redis, the "
    "timeout covers a whole pipeline.",
)
@click.option(
    "--drain-timeout",
    type=Seconds(0, 86_400),
    default=DRAIN_TIMEOUT_S,
    envvar="QUORATE_PROXY_DRAIN_TIMEOUT",
    help="How long the proxy keeps serving connected clients after SIGTERM. Keep it above the time "
    "that your workers need to stop.",
)
@click.option(
    "--max-connections",
    type=WholeNumber(min=1),
    default=_DEFAULTS.max_connections,
    envvar="QUORATE_PROXY_MAX_CONNECTIONS",
    help="The maximum number of client connections.",
)
@click.option(
    "--max-buffer-bytes",
    metavar="SIZE",
    type=Size(),
    default=f"{_DEFAULTS.max_buffer_bytes // MIB}MiB",
    envvar="QUORATE_PROXY_MAX_BUFFER_BYTES",
    help="The total memory for buffering clients' commands and replies. Above this limit, the "
    "proxy rejects the rest of the largest pipeline, or else disconnects its client.",
)
@click.option(
    "--sentinel-name",
    "sentinel_names",
    metavar="NAME",
    type=service_name,
    multiple=True,
    envvar="QUORATE_PROXY_SENTINEL_NAME",
    help="A service name to list for Sentinel clients such as redis-py, in addition to `mymaster`. "
    "May be repeated. Defaults to the nodes' names.",
)
@click.option(
    "--sentinel-address",
    metavar="HOST:PORT",
    envvar="QUORATE_PROXY_SENTINEL_ADDRESS",
    help="The address that Sentinel clients are sent to, if they reach the proxy through port "
    "mapping or NAT. Defaults to the address that each client has reached.",
)
@click.option(
    "--insecure",
    is_flag=True,
    envvar="QUORATE_PROXY_INSECURE",
    help="Allow serving clients on addresses that other machines can reach, even though "
    "connections to the proxy do not use TLS.",
)
@click.option(
    "--check",
    is_flag=True,
    help="Do not start, but check the options, certificates and addresses. Works beside a running "
    "proxy of the same user.",
)
# The installer's trial inherits no sockets, so it tells --check which ports systemd holds.
@click.option(
    "--held-port",
    "held_ports",
    type=WholeNumber(min=1),
    multiple=True,
    envvar="QUORATE_PROXY_HELD_PORTS",
    hidden=True,
)
@log_format_option
@cluster_options
def proxy(  # noqa: PLR0913 - its options
    *,
    servers: tuple[str, ...],
    access: Access,
    listen: tuple[str, ...],
    unix_socket: str | None,
    unix_socket_permissions: str | None,
    listen_http: tuple[str, ...],
    timeout: float | None,
    drain_timeout: float,
    max_connections: int,
    max_buffer_bytes: int,
    sentinel_names: tuple[str, ...],
    sentinel_address: str | None,
    insecure: bool,
    check: bool,
    held_ports: tuple[int, ...],
    log_format: str,
) -> None:
    """Presents a cluster as a single Redis server that survives node failures.

    Run the proxy next to your application, which can be written in any language. Each write and pop
    takes effect once, whichever nodes fail. SIGTERM drains the proxy, and SIGHUP reloads its
    certificates. The proxy also serves the sockets that systemd passes to it (LISTEN_FDS).

    Each client logs in with its own credentials: --user and --password-file are used only for
    /readyz. The options from --listen to --insecure can also be set by environment variables, such
    as QUORATE_PROXY_LISTEN_HTTP.
    """
    start_log(log_format)
    log_overridden_settings(click.get_current_context())
    try:
        held = HeldSockets()
        if not listen and unix_socket is None and not held.sockets:
            listen = (DEFAULT_ADDRESS,)
        _guarded("systemd's socket", held.addresses, is_allowed=insecure)
        config = ProxyConfig(
            servers=servers,
            access=access,
            tls_files=given_tls_files(),
            drain_timeout_s=drain_timeout,
            listen=_guarded("--listen", listen, is_allowed=insecure),
            listen_http=tuple(read_addresses(listen_http, "--listen-http")),
            unix_socket=unix_socket_settings(unix_socket, unix_socket_permissions),
            held=held,
            settings=ProxySettings(
                timeout_us=None if timeout is None else round(timeout * 1e6),
                max_connections=max_connections,
                max_buffer_bytes=max_buffer_bytes,
                sentinel_names=sentinel_names,
                sentinel_address=_sentinel_address(sentinel_address, servers),
            ),
        )
        _check(config)
        if check:
            _check_addresses(config, held_ports)
            click.echo(f"the proxy for {','.join(servers)} can start")
            for address in asyncio.run(addresses_to_bind(config.client_addresses)):
                click.echo(f"it would serve clients on {address}")  # the installer reads this
            return
        has_finished = run_proxy(config)
    except ConfigError as error:
        raise CommandFailure(str(error), ExitStatus.USAGE) from error
    except CannotListenError as error:
        raise CommandFailure(str(error)) from error
    if not has_finished:
        raise CommandFailure(
            "stopped before all commands had ended: their outcome is unknown, and a message or a "
            "popped element may be lost"
        )


def _guarded(option: str, given: tuple[str, ...], *, is_allowed: bool) -> tuple[str, ...]:
    addresses = tuple(read_addresses(given, option))
    for address in addresses:
        if not is_loopback(address):
            exposure = f"{option} {address} is reachable from other machines, and has no TLS"
            if not is_allowed:
                raise ConfigError(
                    f"{exposure}: use a loopback address, or allow it with --insecure"
                )
            logging.getLogger("quorate").warning(exposure)
    return addresses


def _sentinel_address(given: str | None, servers: tuple[str, ...]) -> str | None:
    if given is None:
        return None
    address = read_address(given, "--sentinel-address")
    if address in servers or parse_address(address).is_wildcard:
        raise ConfigError(
            "--sentinel-address: give the address at which clients reach this proxy, not a "
            "wildcard or a node's address"
        )
    return address


def _check(config: ProxyConfig) -> None:
    if config.settings.max_buffer_bytes < _LEAST_BUFFER_BYTES:
        raise ConfigError(f"--max-buffer-bytes: give at least {_LEAST_BUFFER_BYTES // MIB}MiB")
    for server in config.servers:
        if asyncio.run(reaches(server, config.client_addresses)):
            raise ConfigError(
                f"--servers has the proxy's own address {server}: give the nodes' addresses"
            )


def _check_addresses(config: ProxyConfig, held_ports: tuple[int, ...]) -> None:
    """Tries the addresses that the proxy would bind itself."""
    held_ports += tuple(parse_address(each).port for each in config.held.addresses)
    own = [
        each
        for each in config.listen
        if parse_address(each).port not in held_ports
        or not asyncio.run(addresses_to_bind([each]))  # then `check_ports` explains what is wrong
    ]
    unix = config.unix_socket
    is_unix_held = unix is not None and config.held.has_path(unix.path)
    check_ports({"proxy's": own, "http": config.listen_http}, None if is_unix_held else unix)
    ports = {"client": config.client_addresses, "http": config.listen_http}
    advertised = config.settings.sentinel_address
    if warning := advertised and asyncio.run(why_not_served("client", advertised, ports)):
        logging.getLogger("quorate").warning(warning)
