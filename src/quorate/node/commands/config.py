"""`CONFIG`: the settings that programs ask a Redis for."""

from quorate.kv.data.keyspace import databases_at
from quorate.kv.errors import CommandError
from quorate.kv.formats.entries import encode_request
from quorate.kv.table.glob import glob_matches
from quorate.kv.table.subcommands import UNKNOWN, WRONG_NUMBER, Subcommands
from quorate.node.commands.context import NodeContext
from quorate.node.connections.requests import Write, printable
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.slow_log import MAX_SLOW_LOG_LENGTH
from quorate.node.parsing.cluster_settings import (
    parse_between,
    parse_setting,
    set_failed,
    sets_cluster_setting,
)
from quorate.node.parsing.definition import (
    Admission,
    Barrier,
    CommandResult,
    NodeFamily,
)
from quorate.node.traits import Trait
from quorate.protocol.integers import MAX_INTEGER
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK, Reply

SETTINGS = NodeFamily("server", "Settings")
_CONFIG = Subcommands[Barrier]("CONFIG", "admin")

_ADVICE = {
    "compare-period-s": "set it alone, outside of MULTI",
    "max-work-ms": "set it alone, outside of MULTI",
    "maxmemory": "set it alone, outside of MULTI, in a cluster of level 5 or later",
    "maxmemory-policy": "no key is ever evicted: give keys a time to live instead",
}
_MAX_PATTERNS = 1_000
_RANGES = {
    "latency-monitor-threshold": (0, MAX_INTEGER),
    "slowlog-log-slower-than": (-1, MAX_INTEGER),
    "slowlog-max-len": (0, MAX_SLOW_LOG_LENGTH),
}
"""The settings that a node lets change until it stops, with their least and greatest values."""


@SETTINGS.command(
    "CONFIG subcommand [argument ...]",
    "admin noscript",
    "Settings that clients ask for.",
    Trait.READS_SETTINGS,
    subcommands=_CONFIG,
    admission=Admission(is_write=sets_cluster_setting),
)
def config(context: NodeContext, *arguments: bytes) -> CommandResult:
    return _CONFIG.execute(context, arguments)


@_CONFIG.define("GET <pattern> [<pattern> ...]", "Return settings and their values.")
def get(context: NodeContext, *patterns: bytes) -> Reply:
    if len(patterns) > _MAX_PATTERNS:
        raise CommandError(f"CONFIG GET takes up to {_MAX_PATTERNS} patterns")
    lower = [pattern.lower() for pattern in patterns]
    return {
        name: value
        for name, value in _settings(context).items()
        if any(glob_matches(pattern, name.encode()) for pattern in lower)
    }


@_CONFIG.define(
    "SET <setting> <value> [...]",
    "Set maxmemory, max-work-ms, compare-period-s, slowlog-* or latency-monitor-threshold; "
    "accept the present value of others.",
    Trait.AUDITED,
)
def set_(context: NodeContext, *arguments: bytes) -> "Reply | Barrier":
    """A setting of the cluster is a write. Those of the meter hold until the node stops."""
    if not context.is_queued:
        setting = parse_setting(context.arguments, context.level, context.state.user)
        if setting is not None:
            context.connection.auth.forget_read_index()  # the client has to see its own change
            return Barrier(Write(encode_request(setting)))
    pairs = list(zip(arguments[::2], arguments[1::2], strict=False))
    _check_requirepass(pairs, is_open=context.node.logins.known.users.is_open)
    if len(arguments) % 2:
        raise _CONFIG.refusal(WRONG_NUMBER, b"SET")
    _set(_settings(context), pairs, context.node.meter)
    return OK


@_CONFIG.define(
    "RESETSTAT",
    "Count from 0 again what INFO shows, and the durations and errors of commands.",
    Trait.AUDITED,
    wrong_length=UNKNOWN,
)
def resetstat(context: NodeContext) -> Reply:
    context.node.statistics.reset()
    context.node.meter.reset_commands()
    return OK


@_CONFIG.define("REWRITE", "Return an error: there is no file of settings.", is_listed=False)
def rewrite(_: NodeContext) -> Reply:
    raise CommandError("The server is running without a config file")


_CONFIG.define_help(flags="", wrong_length=UNKNOWN)


def _settings(context: NodeContext) -> dict[str, str]:
    """Returns what a Redis would show that behaves like this node."""
    level, meter, figures = context.level, context.node.meter, context.node.overview.figures
    limits = context.node.limits.at_level(level)
    longest = limits.max_value_bytes if level < Since.LARGE_VALUES else limits.max_large_value_bytes
    settings = {
        "appendfsync": "always",
        "appendonly": "yes",
        "cluster-enabled": "no",
        "databases": str(databases_at(level)),
        "latency-monitor-threshold": str(meter.events.threshold_ms),
        "maxclients": str(limits.max_connections),
        "maxmemory": str(figures.max_memory),
        "maxmemory-policy": "noeviction",
        "notify-keyspace-events": "",
        "proto-max-bulk-len": str(longest),
        "requirepass": "",
        "save": "",
        "slowlog-log-slower-than": str(meter.slow_log.threshold_us),
        "slowlog-max-len": str(meter.slow_log.max_length),
        "timeout": "0",
    }
    if level >= Since.WORK_CEILING:
        settings["max-work-ms"] = str(figures.max_work_ms)
        settings["compare-period-s"] = str(figures.compare_period_s)
    return settings


def _check_requirepass(pairs: list[tuple[bytes, bytes]], *, is_open: bool) -> None:
    """Refuses a call by which Redis would set or remove the password of `default`."""
    for name, value in pairs:
        if name.lower() == b"requirepass" and (value or not is_open):
            rules = "resetpass >PASSWORD" if value else "nopass"
            raise CommandError(f"change the password with ACL SETUSER default {rules}")


def _set(settings: dict[str, str], pairs: list[tuple[bytes, bytes]], meter: Meter) -> None:
    """Changes all settings of a call, or none."""
    numbers: dict[str, int] = {}
    for name, value in pairs:
        setting = printable(name).lower()
        if setting not in _RANGES:
            _check(settings, name, value)
            continue
        if setting in numbers:
            raise set_failed(setting, "duplicate parameter")
        numbers[setting] = parse_between(setting, value, *_RANGES[setting])
    slow_log, events = meter.slow_log, meter.events
    events.threshold_ms = numbers.get("latency-monitor-threshold", events.threshold_ms)
    slow_log.threshold_us = numbers.get("slowlog-log-slower-than", slow_log.threshold_us)
    slow_log.resize(numbers.get("slowlog-max-len", slow_log.max_length))


def _check(settings: dict[str, str], name: bytes, value: bytes) -> None:
    """Refuses a change."""
    shown = printable(name)
    present = settings.get(shown.lower())
    if present is None and shown.lower() in {"max-work-ms", "compare-period-s"}:
        raise set_failed(
            shown, f"it needs level {Since.WORK_CEILING}, and this cluster has an earlier one"
        )
    if present is None:
        raise CommandError(f"Unknown option or number of arguments for CONFIG SET - '{shown}'")
    if printable(value).lower() != present:
        advice = _ADVICE.get(shown.lower(), "what can be chosen is an option of `quorate serve`")
        raise set_failed(shown, f"it is '{present}'; {advice}")
