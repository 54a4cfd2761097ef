"""`CONFIG`: the settings that applications expect a Redis server to have."""

from collections.abc import Callable
from functools import partial

from quorate.kv.data.keyspace import databases_at
from quorate.kv.definitions.settings import (
    CLUSTER_SETTINGS,
    parse_between,
    settings_at,
    shown_settings,
)
from quorate.kv.definitions.subcommands import WRONG_NUMBER, Subcommands
from quorate.kv.errors import RefusedError, printable
from quorate.kv.formats.entries import ChangeSettings, SetMaxMemory, encode_request
from quorate.kv.glob import glob_matches
from quorate.node.calls.requests import Write
from quorate.node.calls.traits import Trait
from quorate.node.connections.connection import ReplySlot
from quorate.node.definitions.node_command import (
    AccessRule,
    Barrier,
    CommandResult,
    NodeContext,
    NodeFamily,
)
from quorate.node.features.logins.logins import Logins
from quorate.node.features.tracking.trackers import Trackers
from quorate.node.monitoring.meter import Meter
from quorate.node.monitoring.overview import Overview
from quorate.node.monitoring.slow_log import MAX_SLOW_LOG_LENGTH
from quorate.protocol.integers import MAX_INTEGER
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK, Reply
from quorate.protocol.sizes import parse_size
from quorate.protocol.status import Statistics

SETTINGS = NodeFamily("server")
_CONFIG = Subcommands[Barrier]("CONFIG", "admin")


_ADVICE = {
    "maxmemory": "set it alone, outside of MULTI, in a cluster of level 5 or later",
    "maxmemory-policy": "no key is ever evicted: give keys a time to live instead",
}
"""The advice in the error for a rejected change before level 7. These texts are released."""
_OPTIONS = {
    "cluster-enabled": "--cluster-enabled",
    "extended-redis-compatibility": "--extended-redis-compatibility",
    "maxclients": "--max-connections",
    "port": "--client",
    "proto-max-bulk-len": "--max-value-bytes",
    "unixsocket": "--unix-socket",
}
"""The settings that are fixed at startup, with their command-line options."""
_MAX_NAMES = 1_000
_RANGES = {
    "latency-monitor-threshold": (0, MAX_INTEGER),
    "slowlog-log-slower-than": (-1, MAX_INTEGER),
    "slowlog-max-len": (0, MAX_SLOW_LOG_LENGTH),
    "tracking-table-max-keys": (0, MAX_INTEGER),
}
"""The per-node settings, with their minimum and maximum. A change lasts until the node stops."""


def _is_logged(name: str, level: int) -> bool:
    """Whether this is a cluster-wide setting that can be changed at this feature level."""
    return name in CLUSTER_SETTINGS and level >= CLUSTER_SETTINGS[name].level


def _sets_cluster_setting(arguments: list[bytes], level: int) -> bool:
    is_set = len(arguments) > 1 and arguments[1].upper() == b"SET"
    names = arguments[2 : 2 * _MAX_NAMES : 2]
    return is_set and any(_is_logged(printable(name).lower(), level) for name in names)


@SETTINGS.command(
    "CONFIG subcommand [argument ...]",
    "admin noscript",
    "Reads and changes settings.",
    Trait.READS_SETTINGS,
    subcommands=_CONFIG,
    access_rule=AccessRule(is_write=_sets_cluster_setting),
)
def config(context: NodeContext, *arguments: bytes) -> CommandResult:
    return _CONFIG.execute(context, arguments)


@_CONFIG.define("GET <pattern> [<pattern> ...]", "Return settings and their values.")
def get(context: NodeContext, *patterns: bytes) -> Reply:
    if len(patterns) > _MAX_NAMES:
        raise RefusedError(f"CONFIG GET takes up to {_MAX_NAMES} patterns")
    lower = [pattern.lower() for pattern in patterns]
    return {
        name: value
        for name, value in _settings(context).items()
        if any(glob_matches(pattern, name.encode()) for pattern in lower)
    }


@_CONFIG.define(
    "SET <setting> <value> [...]",
    "Change cluster or node settings. A fixed setting accepts only its current value.",
    Trait.AUDITED,
)
def set_(context: NodeContext, *arguments: bytes) -> Reply | Barrier:
    """Changes all the given settings or none. Cluster-wide settings change in a single write."""
    pairs = list(zip(arguments[::2], arguments[1::2], strict=False))
    _check_requirepass(pairs, is_open=context.part(Logins).known.users.is_open)
    if len(arguments) % 2:
        raise _CONFIG.refusal(WRONG_NUMBER, b"SET")
    of_cluster, of_node = _parse_changes(context, pairs)
    if not of_cluster:
        _set_on_node(context, of_node)
        return OK

    def finish(slot: ReplySlot, _now: int) -> None:
        if slot.reply is not None and not slot.reply.startswith(b"-"):
            _set_on_node(context, of_node)

    user = context.state.user
    change = (
        ChangeSettings(user, of_cluster)
        if context.level >= Since.CLUSTER_SETTINGS
        else SetMaxMemory(user, int(of_cluster["maxmemory"]))
    )
    context.connection.auth.forget_read_index()  # the client has to see its own change
    return Barrier(Write(encode_request(change)), finish)


@_CONFIG.define(
    "RESETSTAT",
    "Reset the INFO counters, and the latency and error statistics of commands.",
    Trait.AUDITED,
    was_unknown=True,
)
def resetstat(context: NodeContext) -> Reply:
    context.part(Statistics).reset()
    context.part(Meter).reset_commands()
    return OK


@_CONFIG.define("REWRITE", "Return an error: there is no config file.", is_listed=False)
def rewrite(_: NodeContext) -> Reply:
    raise RefusedError("The server is running without a config file")


_CONFIG.define_help(flags="", was_unknown=True)


def _settings(context: NodeContext) -> dict[str, str]:
    """Returns the settings with which a Redis server would behave like this node."""
    level, meter, figures = context.level, context.part(Meter), context.part(Overview).figures
    limits, info = context.node.limits.at_level(level), context.part(Overview).info
    longest = limits.max_value_bytes if level < Since.LARGE_VALUES else limits.max_large_value_bytes
    settings = {
        "appendfsync": "always",
        "appendonly": "yes",
        "cluster-enabled": "yes" if context.node.settings.is_cluster_enabled else "no",
        "databases": str(databases_at(level)),
        "extended-redis-compatibility": "yes" if context.node.settings.is_named_redis else "no",
        "latency-monitor-threshold": str(meter.events.threshold_ms),
        "latency-tracking": "yes",
        "latency-tracking-info-percentiles": "50 99 99.9",
        "maxclients": str(limits.max_connections),
        "port": str(info.client_port),
        "proto-max-bulk-len": str(longest),
        "requirepass": "",
        "save": "",
        "slowlog-log-slower-than": str(meter.slow_log.threshold_us),
        "slowlog-max-len": str(meter.slow_log.max_length),
        "stop-writes-on-bgsave-error": "no",
        "timeout": "0",
        "tracking-table-max-keys": str(context.part(Trackers).keys.max_keys),
        "unixsocket": info.unix_socket,
    }
    return dict(sorted((settings | shown_settings(figures.settings, level)).items()))


def _check_requirepass(pairs: list[tuple[bytes, bytes]], *, is_open: bool) -> None:
    """Rejects a call that in Redis would set or remove the `default` user's password."""
    for name, value in pairs:
        if name.lower() == b"requirepass" and (value or not is_open):
            rules = "resetpass >PASSWORD" if value else "nopass"
            raise RefusedError(f"change the password with ACL SETUSER default {rules}")


def _parse_changes(
    context: NodeContext, pairs: list[tuple[bytes, bytes]]
) -> tuple[dict[str, str], dict[str, int]]:
    """Returns the new cluster-wide settings as strings, and the per-node settings as numbers."""
    present = _settings(context)
    of_cluster: dict[str, str] = {}
    of_node: dict[str, int] = {}
    for given, text in pairs:
        name = printable(given).lower()
        if name in of_cluster or name in of_node:
            raise _set_failed(name, "duplicate parameter")
        if name in _RANGES:
            of_node[name] = _parse(name, partial(parse_between, *_RANGES[name]), text)
        elif _is_logged(name, context.level) and not context.is_queued:
            setting = settings_at(context.level)[name]
            of_cluster[name] = setting.show(_parse(name, setting.parse, text))
        else:
            _check_unchanged(printable(given), text, present.get(name), context.level)
    return of_cluster, of_node


def _parse[ValueT](name: str, parse: Callable[[bytes], ValueT], text: bytes) -> ValueT:
    try:
        return parse(text)
    except RefusedError as error:
        raise _set_failed(name, error.text) from None


def _set_on_node(context: NodeContext, numbers: dict[str, int]) -> None:
    slow_log, events = context.part(Meter).slow_log, context.part(Meter).events
    tracked = context.part(Trackers).keys
    tracked.max_keys = numbers.get("tracking-table-max-keys", tracked.max_keys)
    events.threshold_ms = numbers.get("latency-monitor-threshold", events.threshold_ms)
    slow_log.threshold_us = numbers.get("slowlog-log-slower-than", slow_log.threshold_us)
    slow_log.resize(numbers.get("slowlog-max-len", slow_log.max_length))


def _check_unchanged(name: str, text: bytes, present: str | None, level: int) -> None:
    """Rejects an unknown setting, and any value other than the current one."""
    setting = settings_at(level).get(name.lower())
    value = printable(text).lower()
    is_size = level >= Since.SIZE_UNITS and name.lower() in {"maxmemory", "proto-max-bulk-len"}
    if value == present or (is_size and str(parse_size(value)) == present):
        return
    if setting is None and present is None:
        raise RefusedError(f"Unknown option or number of arguments for CONFIG SET - '{name}'")
    if name.lower() in _ADVICE and level < Since.CLUSTER_SETTINGS:
        advice = _ADVICE[name.lower()]
    elif name.lower() in _OPTIONS:
        advice = f"set it with {_OPTIONS[name.lower()]}, an option of `quorate serve`"
    elif setting is None:
        advice = "it cannot be changed in Quorate"
    elif level < setting.level:
        advice = f"it needs level {setting.level}, and this cluster has an earlier one"
    else:
        advice = "set it outside of MULTI"
    raise _set_failed(name, advice if present is None else f"it is '{present}'; {advice}")


def _set_failed(setting: str, reason: str) -> RefusedError:
    return RefusedError(f"CONFIG SET failed (possibly related to argument '{setting}') - {reason}")
