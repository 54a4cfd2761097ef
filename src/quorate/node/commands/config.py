"""`CONFIG`: the settings that programs expect of a Redis server."""

import re

from quorate.kv.data.keyspace import databases_at
from quorate.kv.errors import CommandError, printable
from quorate.kv.formats.entries import (
    GREATEST_COMPARE_PERIOD_S,
    ChosenSetting,
    SetComparePeriod,
    SetMaxMemory,
    SetMaxWork,
    encode_request,
)
from quorate.kv.table.glob import glob_matches
from quorate.kv.table.subcommands import UNKNOWN, WRONG_NUMBER, Subcommands
from quorate.kv.work import GREATEST_MAX_WORK_MS, LEAST_MAX_WORK_MS
from quorate.node.commands.context import NodeContext
from quorate.node.connections.requests import Write
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.slow_log import MAX_SLOW_LOG_LENGTH
from quorate.node.parsing.definition import Admission, Barrier, CommandResult, NodeFamily
from quorate.node.traits import Trait
from quorate.protocol.integers import MAX_INTEGER, is_integer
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
"""The settings of one node, with their minimum and maximum. A change lasts until it stops."""
_LEVELS = {
    b"maxmemory": Since.MAX_MEMORY,
    b"max-work-ms": Since.WORK_CEILING,
    b"compare-period-s": Since.COMPARISON,
}
"""The settings that belong to the cluster, with the feature level that adds each."""
_UNITS = {
    b"": 1,
    b"b": 1,
    b"k": 10**3,
    b"m": 10**6,
    b"g": 10**9,
    b"kb": 2**10,
    b"mb": 2**20,
    b"gb": 2**30,
}
_size = re.compile(rb"([0-9]{1,19})([kmg]?b?)").fullmatch
_POLICY = (b"maxmemory-policy", b"noeviction")


def _sets_cluster_setting(arguments: list[bytes], level: int) -> bool:
    """Whether a call sets one of `_LEVELS`, alone or together with `_POLICY`."""
    return _name_and_value(arguments, level) is not None


@SETTINGS.command(
    "CONFIG subcommand [argument ...]",
    "admin noscript",
    "Settings that clients ask for.",
    Trait.READS_SETTINGS,
    subcommands=_CONFIG,
    admission=Admission(is_write=_sets_cluster_setting),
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
    """Changes a setting of the cluster by a write, and a setting of the node in memory."""
    if not context.is_queued:
        setting = _parse_setting(context.arguments, context.level, context.state.user)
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
    """Returns the settings with which a Redis server would behave like this node."""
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
            _check_unchanged(settings, name, value)
            continue
        if setting in numbers:
            raise _set_failed(setting, "duplicate parameter")
        numbers[setting] = _parse_between(setting, value, *_RANGES[setting])
    slow_log, events = meter.slow_log, meter.events
    events.threshold_ms = numbers.get("latency-monitor-threshold", events.threshold_ms)
    slow_log.threshold_us = numbers.get("slowlog-log-slower-than", slow_log.threshold_us)
    slow_log.resize(numbers.get("slowlog-max-len", slow_log.max_length))


def _check_unchanged(settings: dict[str, str], name: bytes, value: bytes) -> None:
    """Refuses an unknown setting, and any value other than the current one."""
    shown = printable(name)
    present = settings.get(shown.lower())
    if present is None and shown.lower() in {"max-work-ms", "compare-period-s"}:
        raise _set_failed(
            shown, f"it needs level {Since.WORK_CEILING}, and this cluster has an earlier one"
        )
    if present is None:
        raise CommandError(f"Unknown option or number of arguments for CONFIG SET - '{shown}'")
    if printable(value).lower() != present:
        advice = _ADVICE.get(shown.lower(), "what can be chosen is an option of `quorate serve`")
        raise _set_failed(shown, f"it is '{present}'; {advice}")


# ---------------------------------------------------------------------- settings of the cluster


def _name_and_value(arguments: list[bytes], level: int) -> tuple[bytes, bytes] | None:
    if len(arguments) not in {4, 6} or arguments[1].upper() != b"SET":
        return None
    pairs = [(arguments[n].lower(), arguments[n + 1].lower()) for n in range(2, len(arguments), 2)]
    match [pair for pair in pairs if pair != _POLICY]:
        case [(name, value)] if name in _LEVELS and level >= _LEVELS[name]:
            return name, value
        case _:
            return None


def _parse_setting(arguments: list[bytes], level: int, user: str) -> ChosenSetting | None:
    """Returns the write that sets one of `_LEVELS`; None for any other call."""
    match _name_and_value(arguments, level):
        case (b"maxmemory", value):
            found = _size(value)
            if found is None or (size := int(found[1]) * _UNITS[found[2]]) > MAX_INTEGER:
                raise _set_failed("maxmemory", "argument must be a memory value")
            return SetMaxMemory(user, size)
        case (b"compare-period-s", value):
            period_s = _parse_between("compare-period-s", value, 0, GREATEST_COMPARE_PERIOD_S)
            return SetComparePeriod(user, period_s)
        case (_, value):
            time_ms = _parse_between("max-work-ms", value, LEAST_MAX_WORK_MS, GREATEST_MAX_WORK_MS)
            return SetMaxWork(user, time_ms)
        case _:
            return None


def _parse_between(setting: str, value: bytes, least: int, most: int) -> int:
    """Returns the new value of a numeric setting, or raises `CommandError`."""
    if not is_integer(value):
        raise _set_failed(setting, "argument couldn't be parsed into an integer")
    if not least <= int(value) <= most:
        raise _set_failed(setting, f"argument must be between {least} and {most} inclusive")
    return int(value)


def _set_failed(setting: str, reason: str) -> CommandError:
    return CommandError(f"CONFIG SET failed (possibly related to argument '{setting}') - {reason}")
