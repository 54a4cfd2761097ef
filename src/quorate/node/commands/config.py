"""`CONFIG`: the settings that programs ask a Redis for."""

from quorate.kv.data.keyspace import databases_at
from quorate.kv.errors import CommandError
from quorate.kv.query import Figures
from quorate.kv.table.glob import glob_matches
from quorate.kv.table.help import help_on
from quorate.node.connections.requests import printable
from quorate.node.limits import NodeLimits
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.slow_log import MAX_SLOW_LOG_LENGTH
from quorate.node.parsing.cluster_settings import parse_between, set_failed
from quorate.node.parsing.parser import Arguments
from quorate.protocol.integers import MAX_INTEGER
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK, Reply

_HELP = {
    "GET <pattern> [<pattern> ...]": "Return settings and their values.",
    "SET <setting> <value> [...]": (
        "Set maxmemory, max-work-ms, compare-period-s, slowlog-* or latency-monitor-threshold; "
        "accept the present value of others."
    ),
    "RESETSTAT": "Count from 0 again what INFO shows, and the durations and errors of commands.",
}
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


def _settings(limits: NodeLimits, level: int, max_memory: int, meter: Meter) -> dict[str, str]:
    """Returns what a Redis would show that behaves like this node."""
    limits = limits.at_level(level)
    longest = limits.max_value_bytes if level < Since.LARGE_VALUES else limits.max_large_value_bytes
    return {
        "appendfsync": "always",
        "appendonly": "yes",
        "cluster-enabled": "no",
        "databases": str(databases_at(level)),
        "latency-monitor-threshold": str(meter.events.threshold_ms),
        "maxclients": str(limits.max_connections),
        "maxmemory": str(max_memory),
        "maxmemory-policy": "noeviction",
        "notify-keyspace-events": "",
        "proto-max-bulk-len": str(longest),
        "requirepass": "",
        "save": "",
        "slowlog-log-slower-than": str(meter.slow_log.threshold_us),
        "slowlog-max-len": str(meter.slow_log.max_length),
        "timeout": "0",
    }


def config(
    arguments: Arguments, limits: NodeLimits, level: int, figures: Figures, meter: Meter
) -> Reply:
    """Executes `CONFIG GET`, and `CONFIG SET` of the meter's settings and of what is so already."""
    settings = _settings(limits, level, figures.max_memory, meter)
    if level >= Since.WORK_CEILING:
        settings["max-work-ms"] = str(figures.max_work_ms)
        settings["compare-period-s"] = str(figures.compare_period_s)
    match [arguments[1].upper(), *arguments[2:]]:
        case [b"GET", _, *more] if len(more) >= _MAX_PATTERNS:
            raise CommandError(f"CONFIG GET takes up to {_MAX_PATTERNS} patterns")
        case [b"GET", first, *more]:
            patterns = [pattern.lower() for pattern in (first, *more)]
            return {
                name: value
                for name, value in settings.items()
                if any(glob_matches(pattern, name.encode()) for pattern in patterns)
            }
        case [b"SET", _, _, *_] if len(arguments) % 2 == 0:
            _set(settings, arguments, meter)
            return OK
        case [b"HELP"]:
            return help_on("CONFIG", _HELP)
        case [b"REWRITE"]:
            raise CommandError("The server is running without a config file")
        case [b"GET" | b"SET" | b"REWRITE" as known, *_]:
            subcommand = known.decode().lower()
            raise CommandError(f"wrong number of arguments for 'config|{subcommand}' command")
        case _:
            raise CommandError(f"unknown subcommand '{printable(arguments[1])}'. Try CONFIG HELP.")


def check_requirepass(arguments: Arguments, *, is_open: bool) -> None:
    """Refuses a `CONFIG SET` by which Redis would set or remove the password of `default`."""
    if arguments[1].upper() == b"SET":
        for name, value in zip(arguments[2::2], arguments[3::2], strict=False):
            if name.lower() == b"requirepass" and (value or not is_open):
                rules = "resetpass >PASSWORD" if value else "nopass"
                raise CommandError(f"change the password with ACL SETUSER default {rules}")


def _set(settings: dict[str, str], arguments: Arguments, meter: Meter) -> None:
    """Changes all settings of a call, or none."""
    numbers: dict[str, int] = {}
    for name, value in zip(arguments[2::2], arguments[3::2], strict=True):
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
