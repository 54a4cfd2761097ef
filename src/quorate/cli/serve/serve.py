"""`quorate serve`: runs one node.

To add an option, declare it here and add a field to `ServeOptions` in `options.py`. Also add a key
in `config_file.py`, unless the option applies to only one start.
"""

import logging
import os
import select
import signal
import sys
import threading
import time
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import click
import msgspec
from click.core import ParameterSource

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.failed_command import advice_of_node
from quorate.cli.common.log_format import (
    IS_RUNNING,
    log_format_option,
    start_log,
)
from quorate.cli.common.node_options import ConfigError
from quorate.cli.common.overrides import log_overridden_settings, log_override
from quorate.cli.common.parameters import (
    NodeNumber,
    Seconds,
    Size,
    WholeNumber,
    redis_client_options,
)
from quorate.cli.serve.config_file import use_config_file
from quorate.cli.serve.next_start import NextStartReader
from quorate.cli.serve.options import (
    ADMIN_PASSWORD_VARIABLE,
    DEFAULT_ARCHIVE_HOLD_BYTES,
    ServeOptions,
    fitted_server_config,
    has_variables,
    prepare_single_node,
    with_single_defaults,
)
from quorate.kv.data.keyspace import LARGEST_VALUE_BYTES
from quorate.kv.lua.self_check import LuaDiffersError, check_lua
from quorate.node.limits import NodeLimits
from quorate.raft.settings import Settings
from quorate.replica.replicated_state import UnknownLevelError
from quorate.replica.settings import NEVER, SnapshotSettings
from quorate.replica.state_machine import ApplyError, IncompatibleClassError
from quorate.runtime.tls_settings import TLS_MODES, CertificateError
from quorate.server.config import (
    DEFAULT_ARCHIVE_PERIOD_S,
    ServerConfig,
    ServerEnvironment,
    StartError,
)
from quorate.server.ports.listening import CannotListenError
from quorate.server.process.memory_tuning import make_threads_small
from quorate.server.serve import run_server
from quorate.server.start_checks import check_node
from quorate.storage.errors import StorageError

_RAFT = Settings()
_LIMITS = NodeLimits()
_SNAPSHOTS = SnapshotSettings()
_ONE_HOUR_MS = 3_600_000
_STOP_MARGIN_S = 6.0
"""When standard input has closed, the process may take this much longer than an orderly stop."""
_ARGUMENTS = "quorate.arguments"


class _ServeCommand(click.Command):
    """Defaults to `--single` if no option is set, and saves the arguments for `NextStartReader`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if set(args) <= {"--check"} and not has_variables(self):
            args = [*args, "--single"]
        ctx.meta[_ARGUMENTS] = tuple(args)
        return super().parse_args(ctx, args)


@click.command(cls=_ServeCommand, context_settings={"show_default": True})
@click.option(
    "--config",
    type=click.Path(path_type=Path, dir_okay=False),
    envvar="QUORATE_CONFIG",
    is_eager=True,
    callback=use_config_file,
    help="Read options from this TOML configuration file.",
)
@click.option(
    "--id",
    type=NodeNumber(),
    envvar="QUORATE_ID",
    help="This node's numeric id, unique in the cluster. Required without --single.",
)
@click.option(
    "--data-dir",
    envvar="QUORATE_DATA_DIR",
    help="This node's data directory. No other node may use it. Required without --single.",
)
@click.option(
    "--default-data-dir",
    metavar="DIRECTORY",
    envvar="QUORATE_DEFAULT_DATA_DIR",
    help="The data directory if no other one is set, so that a service's command line does not "
    "override the configuration file. While it holds data, the node rejects any other directory.",
)
@click.option(
    "--single",
    is_flag=True,
    envvar="QUORATE_SINGLE",
    help="Run a single-node cluster, creating it if needed. By default the node has id 1, stores "
    "its data in ./quorate-node, and listens on ports 7001, 8001 and 9001 of 127.0.0.1.",
)
@click.option(
    "--client",
    metavar="HOST:PORT",
    envvar="QUORATE_CLIENT",
    help="The address that this node advertises to clients. Defaults to the client address in its "
    "--member entry.",
)
@click.option(
    "--peer",
    metavar="HOST:PORT",
    envvar="QUORATE_PEER",
    help="The address that this node advertises to other nodes. Defaults to the peer address in "
    "its --member entry.",
)
@click.option(
    "--listen-client",
    metavar="HOST:PORT",
    multiple=True,
    envvar="QUORATE_LISTEN_CLIENT",
    help="The address to listen on for clients, if it differs from --client, for example in a "
    "container or behind NAT. May be repeated; 0.0.0.0 and [::] mean all addresses of this "
    "machine.",
)
@click.option(
    "--listen-peer",
    metavar="HOST:PORT",
    multiple=True,
    envvar="QUORATE_LISTEN_PEER",
    help="The address to listen on for other nodes, if it differs from --peer. May be repeated.",
)
@click.option(
    "--listen-http",
    metavar="HOST:PORT",
    multiple=True,
    envvar="QUORATE_LISTEN_HTTP",
    help="The address to listen on for the web console, health checks and Prometheus. May be "
    "repeated. Without it, the node serves no HTTP.",
)
@click.option(
    "--unix-socket",
    metavar="PATH",
    envvar="QUORATE_UNIX_SOCKET",
    help="Also serve clients on a Unix socket. It uses no TLS; passwords apply as usual.",
)
@click.option(
    "--unix-socket-permissions",
    metavar="OCTAL",
    envvar="QUORATE_UNIX_SOCKET_PERMISSIONS",
    help="The file mode of the Unix socket. The default, 600, lets only its owner connect; 660 "
    "also allows the group.",
)
@click.option(
    "--member",
    "members",
    metavar="ID=PEERHOST:PORT,CLIENTHOST:PORT",
    multiple=True,
    envvar=["QUORATE_MEMBERS", "QUORATE_MEMBER"],
    help="An initial member of the cluster: its id, its address for other nodes, and its address "
    "for clients. Repeat the option for each member, including this node, or list all members "
    "separated by spaces. The list matters only at the first start. After that, --client and "
    "--peer are enough.",
)
@click.option(
    "--initialize",
    metavar="CLUSTER_ID",
    envvar="QUORATE_INITIALIZE",
    help="Bootstrap a new cluster with this id. Use the same id on all nodes. Has no effect unless "
    "the data directory is empty.",
)
@click.option(
    "--join",
    metavar="HOST:PORT",
    multiple=True,
    envvar="QUORATE_JOIN",
    help="Join an existing cluster through the client address of one of its nodes. May be "
    "repeated. Then run `quorate member add` to make this node a member. Has no effect unless the "
    "data directory is empty.",
)
@click.option(
    "--rejoin",
    is_flag=True,
    envvar="QUORATE_REJOIN",
    help="Use with --initialize. If the data directory is empty but the cluster already exists, "
    "rejoin it automatically, as `quorate member rejoin` does.",
)
@click.option(
    "--tls-dir",
    metavar="DIRECTORY",
    envvar="QUORATE_TLS_DIR",
    help="Enable TLS with the files in this directory. It contains either the files from `quorate "
    "cert` (ca.crt, node-ID.crt, node-ID.key and optionally ca.crl) or a Kubernetes secret "
    "(ca.crt, tls.crt and tls.key). All TLS files are reloaded when they change.",
)
@click.option(
    "--tls-ca",
    metavar="FILE",
    envvar="QUORATE_TLS_CA",
    help="The CA certificates that this node trusts. The system's trust store is not used. This "
    "option, --tls-cert, --tls-key and --tls-crl override the files in --tls-dir.",
)
@click.option(
    "--tls-cert",
    metavar="FILE",
    envvar="QUORATE_TLS_CERT",
    help="This node's certificate, with any intermediate CA certificates.",
)
@click.option(
    "--tls-key",
    metavar="FILE",
    envvar="QUORATE_TLS_KEY",
    help="The private key for --tls-cert, without a passphrase. Not needed if the certificate file "
    "contains the key.",
)
@click.option(
    "--tls-crl",
    metavar="FILE",
    envvar="QUORATE_TLS_CRL",
    help="A file with a certificate revocation list (CRL) from each CA.",
)
@click.option(
    "--tls-public-cert",
    metavar="FILE",
    envvar="QUORATE_TLS_PUBLIC_CERT",
    help="A separate certificate to present to clients and browsers, such as Let's Encrypt's "
    "fullchain.pem.",
)
@click.option(
    "--tls-public-key",
    metavar="FILE",
    envvar="QUORATE_TLS_PUBLIC_KEY",
    help="The private key for --tls-public-cert. Not needed if the certificate file contains the "
    "key.",
)
@click.option(
    "--tls-mode",
    type=click.Choice(TLS_MODES),
    envvar="QUORATE_TLS_MODE",
    help="Lets you migrate a running cluster to TLS in stages: `allow` accepts TLS connections, "
    "`prefer` also uses TLS to connect to other nodes, and `require` (the default) rejects "
    "plaintext.",
)
@click.option(
    "--tls-auth-clients",
    is_flag=True,
    envvar="QUORATE_TLS_AUTH_CLIENTS",
    help="Require a certificate from every client that connects with TLS (mutual TLS).",
)
@click.option(
    "--admin-password-file",
    metavar="FILE",
    envvar="QUORATE_ADMIN_PASSWORD_FILE",
    help="A file that contains the password for the administrator, the user `default`. "
    "Alternatively, set QUORATE_ADMIN_PASSWORD. If the cluster already has a password, this does "
    "not change it.",
)
@click.option(
    "--reset-admin",
    is_flag=True,
    envvar="QUORATE_RESET_ADMIN",
    help="Reset the user `default` to the given admin password and full permissions. Use this for "
    "a single start if you have lost the password.",
)
@click.option(
    "--keep-level",
    is_flag=True,
    envvar="QUORATE_KEEP_LEVEL",
    help="Do not raise the cluster's feature level automatically seven days after an upgrade. One "
    "node with this option holds the whole cluster, until you run `quorate member raise-level`.",
)
@click.option(
    "--insecure",
    is_flag=True,
    envvar="QUORATE_INSECURE",
    help="Allow listening on addresses that other machines can reach, even without TLS or without "
    "a password.",
)
@click.option(
    "--election-timeout-ms",
    type=WholeNumber(10, _ONE_HOUR_MS),
    default=_RAFT.election_timeout_us // 1000,
    envvar="QUORATE_ELECTION_TIMEOUT_MS",
    help="The minimum time that a node waits without hearing from a leader before it starts an "
    "election. Use the same value on all nodes.",
)
@click.option(
    "--heartbeat-ms",
    type=WholeNumber(1, _ONE_HOUR_MS),
    default=_RAFT.heartbeat_interval_us // 1000,
    envvar="QUORATE_HEARTBEAT_MS",
    help="The maximum interval between messages from the leader. Use the same value on all nodes.",
)
@click.option(
    "--command-timeout-s",
    type=Seconds(0.1, 3600),
    default=_LIMITS.command_timeout_us / 1_000_000,
    envvar="QUORATE_COMMAND_TIMEOUT_S",
    help="The maximum time that a client's command waits for its result.",
)
@redis_client_options()
@click.option(
    "--shed-with-loading",
    is_flag=True,
    envvar="QUORATE_SHED_WITH_LOADING",
    help="While this node cannot serve, reply LOADING to the first data command on a new "
    "connection, then close the connection. Use this for applications that reconnect indefinitely "
    "but exit on other errors.",
)
@click.option(
    "--max-connections",
    type=WholeNumber(min=1),
    default=_LIMITS.max_connections,
    envvar="QUORATE_MAX_CONNECTIONS",
    help="The maximum number of client connections.",
)
@click.option(
    "--max-key-bytes",
    metavar="SIZE",
    type=Size(1, _LIMITS.request.max_bulk_bytes),
    default=_LIMITS.max_key_bytes,
    envvar="QUORATE_MAX_KEY_BYTES",
    help="The longest key that this node accepts.",
)
@click.option(
    "--max-value-bytes",
    metavar="SIZE",
    type=Size(1, LARGEST_VALUE_BYTES),
    default=_LIMITS.max_large_value_bytes,
    envvar="QUORATE_MAX_VALUE_BYTES",
    help="The longest value that this node accepts in one command.",
)
@click.option(
    "--max-spool-bytes",
    metavar="SIZE",
    type=Size(),
    default=f"{_LIMITS.node_spool_bytes // 2**30}GiB",
    envvar="QUORATE_MAX_SPOOL_BYTES",
    help="The disk space for buffering commands from clients that send a pipeline without reading "
    "the replies. 0 disables this buffering.",
)
@click.option(
    "--memory",
    metavar="SIZE",
    type=Size(),
    envvar="QUORATE_MEMORY",
    help="The total memory that this node may use. Defaults to what its cgroup, `ulimit` and the "
    "machine allow. A node with little memory uses lower defaults for --max-raft-state, "
    "--archive-hold, --max-connections and --max-value-bytes.",
)
@click.option(
    "--maxmemory",
    metavar="SIZE",
    type=Size(),
    envvar="QUORATE_MAXMEMORY",
    help="The maximum size of the cluster's data, or 0 for no limit. A value set with CONFIG SET "
    "takes precedence. By default, a new cluster gets a limit that is safe for the voter with the "
    "least memory. Use the same value on all nodes.",
)
@click.option(
    "--max-raft-state",
    metavar="SIZE",
    type=Size(unbounded=NEVER),
    default=f"{_SNAPSHOTS.max_raft_state // 2**20}MiB",
    envvar="QUORATE_MAX_RAFT_STATE",
    help="The log size at which the node compacts its log into a snapshot. With `never`, the node "
    "takes snapshots only on request. At 4MiB or more, the log files use less than twice this "
    "size, plus any entries still waiting to be archived. Unless you set this option, the size "
    "grows with the last snapshot, as far as memory and a quick restart allow.",
)
@click.option(
    "--archive",
    metavar="FOLDER|s3://BUCKET/PREFIX",
    envvar="QUORATE_ARCHIVE",
    help="Continuously copy the log and snapshots to this location, so that `quorate restore` can "
    "restore any point in time. Set it on every node. The nodes may share one location.",
)
@click.option(
    "--archive-hold",
    metavar="SIZE",
    type=Size(unbounded=sys.maxsize),
    default=f"{DEFAULT_ARCHIVE_HOLD_BYTES // 2**20}MiB",
    envvar="QUORATE_ARCHIVE_HOLD",
    help="How much old log this node keeps, in memory and on disk, while waiting for it to be "
    "archived. Exceeding the limit leaves a gap in the archive. With `never`, there is no limit.",
)
@click.option(
    "--archive-keep-days",
    type=WholeNumber(1, 36_500),
    envvar="QUORATE_ARCHIVE_KEEP_DAYS",
    help="Delete archived files that are needed only to restore points in time older than this "
    "many days. By default nothing is deleted.",
)
@click.option(
    "--archive-period-s",
    type=Seconds(0.1, 3600),
    default=DEFAULT_ARCHIVE_PERIOD_S,
    envvar="QUORATE_ARCHIVE_PERIOD_S",
    help="The interval between writes to the archive. A longer interval needs fewer requests, but "
    "if all nodes are lost, the writes of the last interval are missing from the archive. Use the "
    "same value on all nodes.",
)
@log_format_option
@click.option(
    "--enable-debug-command",
    is_flag=True,
    envvar="QUORATE_ENABLE_DEBUG_COMMAND",
    help="Let any client block this node with DEBUG SLEEP or DEBUG STATE. For tests only.",
)
@click.option(
    "--stop-with-stdin",
    is_flag=True,
    envvar="QUORATE_STOP_WITH_STDIN",
    help="Stop when standard input is closed, so that the node exits with the process that started "
    "it.",
)
@click.option(
    "--check",
    is_flag=True,
    help="Do not start, but check the options, the data directory, the certificates and the "
    "addresses. Changes nothing, and works beside a running node of the same user.",
)
@click.pass_context
def serve(ctx: click.Context, /, *, log_format: str, check: bool, **_: object) -> None:
    """Runs one node until SIGTERM or Ctrl-C.

    With no options or environment variables, this runs a single-node cluster on this machine, like
    --single.

    Every option except --check can also be set by an environment variable, named QUORATE_ plus the
    option's name, such as QUORATE_DATA_DIR for --data-dir. The configuration file accepts all these
    options except --config, --initialize, --reset-admin and --stop-with-stdin. The command line
    overrides environment variables, which override the file. The node logs each overridden setting.
    """
    make_threads_small()
    start_log(log_format)
    log_overridden_settings(ctx)
    if ctx.params["admin_password_file"] and ADMIN_PASSWORD_VARIABLE in os.environ:
        log_override(f"the environment variable {ADMIN_PASSWORD_VARIABLE}", "--admin-password-file")
    config = _config_of(ctx)
    try:
        if check:
            _check(config)
        else:
            _run(ctx, config)
    except (
        CannotListenError,
        CertificateError,
        LuaDiffersError,
        StartError,
        StorageError,
        UnknownLevelError,
        IncompatibleClassError,
    ) as error:
        raise CommandFailure(str(error)) from error
    except ApplyError as error:
        raise CommandFailure(advice_of_node(error, config.data_dir, config.node)) from None


def _check(config: ServerConfig) -> None:
    check_lua()
    for warning in check_node(config):
        logging.getLogger("quorate").warning(warning)
    click.echo(f"node {config.node} can start, with its data in {Path(config.data_dir).absolute()}")


def _run(ctx: click.Context, config: ServerConfig) -> None:
    if ctx.params["single"]:
        prepare_single_node(config)
    reader = NextStartReader(config, _files_of(ctx), partial(_read_again, ctx.meta[_ARGUMENTS]))
    config_file = str(ctx.params["config"].absolute()) if ctx.params["config"] else ""
    config = msgspec.structs.replace(config, config_file=config_file, next_start=reader)
    if ctx.params["stop_with_stdin"]:
        timeout_s = config.settings.stop_timeout_s + _STOP_MARGIN_S
        stopper = threading.Thread(
            target=_stop_when_stdin_closes, args=(timeout_s,), name="stdin", daemon=True
        )
        stopper.start()
    run_server(config, ctx.ensure_object(ServerEnvironment))


def _config_of(ctx: click.Context) -> ServerConfig:
    given = {
        name for name in ctx.params if ctx.get_parameter_source(name) is not ParameterSource.DEFAULT
    }
    try:
        return fitted_server_config(msgspec.convert(_completed(ctx), ServeOptions), given=given)
    except ConfigError as error:
        raise CommandFailure(str(error), ExitStatus.USAGE) from error


def _completed(ctx: click.Context) -> Mapping[str, object]:
    given = dict(ctx.params)
    if given["data_dir"] is None:
        given["data_dir"] = given["default_data_dir"]
    if given["single"]:
        return with_single_defaults(given)
    for option in ctx.command.params:
        if option.name in {"id", "data_dir"} and given[option.name] is None:
            raise click.MissingParameter("For a trial with one node, add --single", ctx, option)
    return given


def _files_of(ctx: click.Context) -> list[Path]:
    return [
        Path(ctx.params[name]) for name in ("config", "admin_password_file") if ctx.params[name]
    ]


def _read_again(arguments: tuple[str, ...]) -> tuple[ServerConfig, list[Path]]:
    with click.Context(serve) as ctx:
        ctx.meta[IS_RUNNING] = True
        serve.parse_args(ctx, list(arguments))
        return _config_of(ctx), _files_of(ctx)


def _stop_when_stdin_closes(timeout_s: float) -> None:
    _wait_for_end_of_stdin()
    os.kill(os.getpid(), signal.SIGTERM)
    # The event loop handles SIGTERM. If it hangs, the process must still end.
    time.sleep(timeout_s)
    os.kill(os.getpid(), signal.SIGKILL)


def _wait_for_end_of_stdin() -> None:
    poll = select.poll()
    poll.register(0, select.POLLIN)
    while True:
        poll.poll()
        try:
            if not os.read(0, 4096):
                return
        except BlockingIOError:  # another process has made the shared file non-blocking
            continue
        except OSError:  # its terminal was closed
            return
