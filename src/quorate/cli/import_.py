"""The options, terminal interaction and error messages of `quorate import`.

`migration` does the actual copying from Redis, Valkey or a file into the cluster.
"""

import contextlib
import functools
import os
import re
import select
import signal
import stat
import sys
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any, NamedTuple
from urllib.parse import unquote_to_bytes

import click

from quorate.admin.access_advice import with_advice
from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.survey import check_one_cluster
from quorate.cli.common.cluster_options import (
    cluster_options,
    servers_to_change,
    uses_default_servers,
)
from quorate.cli.common.parameters import Directory, Seconds, Size, is_typed
from quorate.cli.common.terminal import ProgressLine, is_in_background
from quorate.cli.environment import SOURCE_PASSWORD_VARIABLE
from quorate.cli.shell.text import as_word
from quorate.client.connection.access import (
    Access,
    client_context,
    password_in_variable,
    read_password,
)
from quorate.migration.check.migration import MigrationCheck
from quorate.migration.check.report import CheckReport
from quorate.migration.deadlines import check_date, warn_if_own_clock_differs
from quorate.migration.files.file_import import FileImport
from quorate.migration.live.live_import import LiveImport, SwitchPlan
from quorate.migration.loader import ImportContext
from quorate.migration.reports import (
    ImportFailedError,
    Omissions,
    OutdatedFilesError,
    counted,
)
from quorate.migration.settings.carrier import SettingsCarrier, eviction_warning
from quorate.migration.settings.configuration import of_cluster
from quorate.migration.source import Shards, Source
from quorate.migration.target import ClusterLostError, Target
from quorate.protocol.addresses import parse_address
from quorate.runtime.clock import monotonic_us
from quorate.runtime.files.directories import TemporaryDirectoryError
from quorate.runtime.files.system_errors import cause_of
from quorate.transfer.records import SourceError
from quorate.transfer.translation import Words

_THREAD_SWITCH_INTERVAL_S = 0.0005
"""Python's thread switch interval. The thread that reads the source waits this long for each
TLS record of 16 KiB."""

_FILE = click.Path(path_type=Path, dir_okay=False)

_REDIS_PORT = 6379

_HAS_TLS = {"redis": False, "rediss": True, "valkey": False, "valkeys": True}
_URL = re.compile(
    r"(?P<scheme>\w+)://(?:(?P<login>.*)@)?(?P<address>[^/?]*)(?P<rest>.*)", re.DOTALL
)
_HOST_AND_PORT = re.compile(r"[^/]+:\d+")
_FORMS = "give redis://HOST:PORT, rediss://HOST:PORT for TLS, or a file"

LOG_INTERVAL_US = 5_000_000
"""The interval between progress lines when the output is not a terminal."""
MAX_INTERRUPTION_DELAY_S = 2
_STDIN = 0


def _optional_cluster(command: Callable[..., None]) -> Callable[..., Any]:
    """Adds the cluster options. `--check` does not fall back to the default servers."""

    @functools.wraps(command)
    def inner(**options: object) -> None:
        del options["no_cluster"]
        command(**options)

    with_cluster = cluster_options(inner, unless="no_cluster")

    @functools.wraps(with_cluster)
    def outer(**options: object) -> None:
        with_cluster(no_cluster=(options["check"] and uses_default_servers()) or None, **options)

    return outer


@click.command("import")
@click.argument("source")
@_optional_cluster
@click.option(
    "--check",
    is_flag=True,
    help="Change nothing, and report whether a running source can be migrated and how much memory "
    "the nodes need for its peak. Works without a cluster. The exit status is 1 if there are "
    "problems, and 4 if something could not be checked.",
)
@click.option(
    "--copy-settings",
    is_flag=True,
    help="When switching over, copy the eviction policy, the keyspace event setting and the users "
    "that the cluster lacks. Without this option, the differences are only listed.",
)
@click.option(
    "--replace",
    is_flag=True,
    help="Allow importing into a cluster that already has keys, and overwrite keys with the "
    "same name.",
)
@click.option(
    "--skip-unsupported",
    is_flag=True,
    help="Report and skip unsupported data, such as module types, instead of failing.",
)
@click.option(
    "--single-file",
    is_flag=True,
    help="Import only this file, even if it is one of a set, or a dump that is older than the "
    "append-only files beside it.",
)
@click.option("--source-user", metavar="NAME", help="The user to log in to the source as.")
@click.option(
    "--source-password-file",
    type=_FILE,
    help="A file that contains the source's password. Alternatively, set "
    f"{SOURCE_PASSWORD_VARIABLE}.",
)
@click.option("--source-ca", type=_FILE, help="The source's certificate authority; implies TLS.")
@click.option(
    "--source-cert",
    type=_FILE,
    help="A client certificate, if the source requires one; implies TLS.",
)
@click.option("--source-key", type=_FILE, help="The private key of --source-cert.")
@click.option(
    "--switch",
    is_flag=True,
    help="Switch over as soon as the import has caught up, without waiting for Enter or SIGUSR1.",
)
@click.option(
    "--pause-source",
    type=Seconds(1, 86_400),
    help="When switching over, pause writes on the source for this many seconds (CLIENT PAUSE).",
)
@click.option(
    "--compare",
    is_flag=True,
    help="When switching over, compare all keys in the source and the cluster while writers wait. "
    "Up to 100 differences are listed, and any difference makes the exit status 1.",
)
@click.option(
    "--spool-dir",
    type=Directory(),
    help="The directory for buffering the source's snapshot, pending changes and unpacked files. "
    "Defaults to the temporary directory.",
)
@click.option(
    "--spool-limit",
    type=Size(unbounded=sys.maxsize),
    default="16GiB",
    show_default=True,
    help="The maximum size of the snapshot, of the pending changes, and of the unpacked files. The "
    "limit applies to each separately.",
)
def import_(
    source: str,
    servers: tuple[str, ...],
    access: Access,
    *,
    replace: bool,
    skip_unsupported: bool,
    single_file: bool,
    spool_dir: Path | None,
    spool_limit: int,
    **of_server: Any,  # noqa: ANN401 - the options for a running source
) -> None:
    """Copies data from Redis, Valkey or a file into a cluster.

    SOURCE is redis://HOST:PORT, rediss://HOST:PORT, a Redis data directory, Redis append-only
    files, an .rdb file, a file written by `quorate export`, or - for standard input. Files may be
    compressed, or packed with tar or zip.

    A running source keeps serving, and the import replicates its changes until you switch over. To
    import all shards of a Redis Cluster, give the address of any one node.
    """
    try:
        server = parse_source(source)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="SOURCE") from None
    if single_file and (server is not None or os.path.isdir(source)):  # noqa: PTH112 - never raises
        raise click.UsageError("--single-file needs a file as SOURCE")
    if server is None:
        _refuse_options(list(of_server))
    elif of_server["check"]:
        target = Target(check_one_cluster(servers, access), access) if servers else None
        _check(_source_of(server, of_server), target, replaces=replace, skips=skip_unsupported)
        return
    name = "standard input" if source == "-" else source if server is None else server.address
    console = _ImportConsole(is_live=server is not None)
    omissions = Omissions(console, are_allowed=skip_unsupported)
    servers = servers_to_change(servers, access)
    check_one_cluster(servers, access)
    target = Target(servers, access)
    context = ImportContext(
        target=target,
        console=console,
        omissions=omissions,
        replaces=replace,
        spool_dir=spool_dir,
        spool_limit=spool_limit,
    )
    live = settings = None
    with contextlib.ExitStack() as stack:
        stack.callback(target.finish)
        stack.callback(console.erase_progress)
        try:
            if server is None:
                _import_files(context, source, is_single=single_file)
            else:
                shards = Shards(_source_of(server, of_server))
                stack.callback(shards.close)
                shards.connect()
                _check_cluster(context)
                sys.setswitchinterval(_THREAD_SWITCH_INTERVAL_S)
                settings = SettingsCarrier(
                    shards, target, console, copies=of_server["copy_settings"]
                )
                plan = SwitchPlan(
                    is_automatic=of_server["switch"],
                    pause_s=of_server["pause_source"],
                    compares=of_server["compare"],
                    settings=settings,
                    how_to_ask=console.how_to_ask,
                )
                live = LiveImport(context, shards, plan)
                live.run()
                console.say("the scripts of EVALSHA were not copied")
        except (ImportFailedError, SourceError, OSError, KeyboardInterrupt) as error:
            state = _state(error, context, live)
            status = (
                ExitStatus.INTERRUPTED
                if isinstance(error, KeyboardInterrupt)
                else ExitStatus.FAILED
            )
            raise CommandFailure(f"{_reason(error, name)}. {state}", status) from None
    if omissions.count:
        console.say(f"skipped: {omissions.count:,}, each named in a warning")
    if settings is not None and settings.has_failed:
        raise CommandFailure(
            "the data is complete, but some settings or users were not copied: set them yourself. "
            "To list them again, run this command with --check --replace"
        )


def _import_files(context: ImportContext, source: str, *, is_single: bool) -> None:
    _check_readable(source)
    _check_cluster(context)
    warn_if_own_clock_differs(context.target, context.console)
    if warning := eviction_warning(of_cluster(context.target)):
        context.console.warn(warning)
    files = FileImport(context, is_single=is_single)
    try:
        if source == "-":
            files.of_stream(sys.stdin.buffer)
        else:
            files.of_path(Path(source))
    except MemoryError:
        raise SourceError(
            "one of its lines or commands does not fit into this process's memory: allow more "
            "memory, or split the data. No string or member may exceed 64 MiB"
        ) from None
    context.console.say(
        "files contain no users or settings, such as maxmemory-policy and notify-keyspace-events. "
        "To list those of a running Redis, use `quorate import redis://HOST:PORT --check`"
    )


def _check(source: Source, target: Target | None, *, replaces: bool, skips: bool) -> None:
    """Runs `--check`, and turns its report into a verdict and an exit status."""
    console, shards = _ImportConsole(is_live=False), Shards(source)
    report = CheckReport(console, skips_unsupported=skips)
    try:
        shards.connect()
        MigrationCheck(shards, target, console, report).run(replaces=replaces)
    except ImportFailedError as error:
        raise CommandFailure(
            f"{_reason(error, source.address)}. The check did not finish"
        ) from None
    finally:
        console.erase_progress()
        shards.close()
        if target is not None:
            target.finish()
    if report.problems:
        raise CommandFailure(f"the check found {counted(report.problems, 'problem')}")
    if report.gaps:
        raise CommandFailure(
            "the check found no problems, but is incomplete: see the lines marked `not checked`",
            ExitStatus.OUTCOME_UNKNOWN,
        )
    console.say("the check found no problems")


def _check_cluster(context: ImportContext) -> None:
    context.target.connect()
    check_date(context.target, context.console)


def _reason(error: BaseException, name: str) -> str:
    match error:
        case KeyboardInterrupt():
            return "interrupted"
        case ClusterLostError():
            return with_advice(error).rstrip(".")
        case TemporaryDirectoryError():
            return f"{error}, or give --spool-dir"
        case SourceError():
            return f"cannot import {name}: {error}"
        case OSError():
            return f"cannot import {name}: {cause_of(error)}"
        case _:
            return str(error)


def _state(error: BaseException, context: ImportContext, live: LiveImport | None) -> str:
    """Describes what a failed import leaves behind, and how to start again."""
    if not context.target.has_written:
        return "Nothing was written"
    if live is None and not isinstance(error, OutdatedFilesError):
        return (
            "The cluster has a part of the data, and its last key may be incomplete: run the "
            "import again with --replace"
        )
    held = ", and keys that should expire soon do not" if live and live.holds_deadlines else ""
    again = (
        "run the import again; keys that the source has deleted meanwhile then stay"
        if context.replaces
        else "run FLUSHALL and FUNCTION FLUSH on the cluster, then run the import again"
    )
    return f"The cluster has incomplete or outdated data{held}. Go on using the source; {again}"


# ---------------------------------------------------------------------- SOURCE


class Server(NamedTuple):
    address: str
    has_tls: bool = False
    user: bytes | None = None


def parse_source(text: str) -> Server | None:
    """Returns the server; None for a file or standard input.

    Raises:
        ValueError: the text is wrong. The error never repeats a password.
    """
    url = _URL.fullmatch(text.strip())
    if url is None:
        if "@" in text and _HOST_AND_PORT.fullmatch(text) and not Path(text).exists():
            raise ValueError(
                f"{_FORMS}, and the login with --source-user and {SOURCE_PASSWORD_VARIABLE}"
            )
        if _HOST_AND_PORT.fullmatch(text) and not Path(text).exists():
            parse_address(text)
            return Server(text)
        return None
    scheme, address = url["scheme"].lower(), url["address"]
    if scheme not in _HAS_TLS:
        raise ValueError(f"{scheme}:// is not supported: {_FORMS}")
    user, _, password = (url["login"] or "").partition(":")
    if password:
        raise ValueError(
            "all users of this machine can read a password on the command line: give "
            f"--source-password-file, or set {SOURCE_PASSWORD_VARIABLE}"
        )
    if url["rest"] not in {"", "/", "/0"}:
        raise ValueError(
            "leave out what follows the port: all databases are imported, each with its number"
        )
    if ":" not in address.rpartition("]")[2]:
        address = f"{address}:{_REDIS_PORT}"
    parse_address(address)
    return Server(address, _HAS_TLS[scheme], unquote_to_bytes(user) or None)


def _source_of(server: Server, options: dict[str, Any]) -> Source:
    files = [options[f"source_{name}"] for name in ("ca", "cert", "key")]
    password_file = options["source_password_file"]
    try:
        context = client_context(*files) if server.has_tls or any(files) else None
        password = None if password_file is None else read_password(password_file)
    except ValueError as error:
        raise CommandFailure(str(error), ExitStatus.USAGE) from None
    password = password or password_in_variable(SOURCE_PASSWORD_VARIABLE)
    return Source(server.address, Access(options["source_user"] or server.user, password, context))


def _refuse_options(names: list[str]) -> None:
    for name in names:
        if is_typed(name):
            option = f"--{name.replace('_', '-')}"
            raise click.UsageError(f"{option} is for a running source, and SOURCE is a file")


def _check_readable(path: str) -> None:
    if path == "-":
        if sys.stdin is None or sys.stdin.isatty():
            raise click.UsageError("SOURCE is -, but nothing is piped into standard input")
        return
    try:
        if stat.S_ISREG(Path(path).stat().st_mode):  # a named pipe can be opened only once
            Path(path).open("rb").close()
    except OSError as error:
        raise CommandFailure(
            f"cannot read {path}: {cause_of(error)}. Give a file, or redis://HOST:PORT",
            ExitStatus.USAGE,
        ) from None


# ---------------------------------------------------------------------- the terminal


class _ImportConsole:
    """The import's terminal input and output. Installs handlers for SIGINT, SIGTERM and SIGHUP.

    Args:
        is_live: whether the source is a running server. If so, SIGUSR1 or a line on standard input
            requests the switch, and the first interrupt is deferred until the next progress report,
            between two batches.
    """

    def __init__(self, *, is_live: bool) -> None:
        self._progress = ProgressLine()
        self._logged_at = monotonic_us()
        self._defers_interrupt = is_live
        self._is_interrupted = False
        self._is_switch_asked = False
        self._has_input = sys.stdin is not None
        self._has_waited = False
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:  # nohup
                signal.signal(number, self._interrupt)
        if is_live:
            signal.signal(signal.SIGALRM, self._interrupt)
            signal.signal(signal.SIGUSR1, self._ask_for_switch)

    def _interrupt(self, _number: int, _frame: FrameType | None) -> None:
        if not self._defers_interrupt:
            self._is_interrupted = False
            signal.alarm(0)
            raise KeyboardInterrupt
        self._defers_interrupt, self._is_interrupted = False, True
        signal.alarm(MAX_INTERRUPTION_DELAY_S)

    def _ask_for_switch(self, _number: int, _frame: FrameType | None) -> None:
        self._is_switch_asked = True

    def _check_interruption(self) -> None:
        if self._is_interrupted:
            self._is_interrupted = False
            signal.alarm(0)
            raise KeyboardInterrupt

    @property
    def how_to_ask(self) -> str:
        by_signal = f"run `kill -USR1 {os.getpid()}`"
        return f"press Enter or {by_signal}" if os.isatty(_STDIN) else by_signal

    def say(self, line: str) -> None:
        self._print(line, is_warning=False)

    def warn(self, line: str) -> None:
        self._print(f"quorate: warning: {line}", is_warning=True)

    def show_command(self, command: Words) -> None:
        self.say("    " + " ".join(as_word(word, is_quoted=False) for word in command))

    def _print(self, line: str, *, is_warning: bool) -> None:
        try:
            self.erase_progress()
            click.echo(line, err=is_warning)
        except OSError as error:
            raise ImportFailedError(f"cannot write the output: {cause_of(error)}") from None

    def show_progress(self, line: str) -> None:
        self._check_interruption()
        if sys.stderr.isatty():
            self._progress.update(line)
        elif (now := monotonic_us()) - self._logged_at >= LOG_INTERVAL_US:
            self._logged_at = now
            self.say(line)

    def erase_progress(self) -> None:
        self._progress.close()

    def await_switch(self, timeout_s: float) -> bool:
        if not self._has_waited and os.isatty(_STDIN):
            while self._has_line(0):  # discard what was typed before the import caught up
                pass
        self._has_waited = True
        has_line = self._has_line(timeout_s)
        self._check_interruption()
        is_asked, self._is_switch_asked = self._is_switch_asked, False
        return is_asked or has_line

    def _has_line(self, timeout_s: float) -> bool:
        descriptors = [_STDIN] if self._has_input and not is_in_background() else []
        if not select.select(descriptors, [], [], timeout_s)[0]:
            return False
        try:
            data = os.read(_STDIN, 4096)
        except OSError:  # nohup makes standard input unreadable
            data = b""
        self._has_input = bool(data)
        return b"\n" in data
