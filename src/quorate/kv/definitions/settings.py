"""The cluster-wide settings that `CONFIG SET` can change.

Each setting has an attribute in `ClusterSettings` and a row in `CLUSTER_SETTINGS`. The log stores
its name and value as text. Like command arguments, a value is therefore parsed twice: on the node
that receives it, and again when the entry is applied.
"""

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from quorate.kv.data.events.notifier import parse_classes, show_classes
from quorate.kv.data.settings import ClusterSettings, EvictionPolicy
from quorate.kv.errors import RefusedError
from quorate.kv.work import (
    GREATEST_MAX_WORK_MS,
    LEAST_MAX_WORK_MS,
    LEVEL_7_GREATEST_MAX_WORK_MS,
    SHORT_WORK_MS,
)
from quorate.protocol.integers import MAX_INTEGER, is_integer
from quorate.protocol.levels import Since
from quorate.protocol.sizes import parse_size

_GREATEST_COMPARE_PERIOD_S: Final = 366 * 86_400
_GREATEST_INT: Final = 2**31 - 1
_UNITS: Final = {
    b"": 1,
    b"b": 1,
    b"k": 10**3,
    b"m": 10**6,
    b"g": 10**9,
    b"kb": 2**10,
    b"mb": 2**20,
    b"gb": 2**30,
}
_match_size: Final = re.compile(rb"([0-9]{1,19})([kmg]?b?)").fullmatch


class ClusterSetting(NamedTuple):
    """The definition of a setting."""

    attribute: str
    """The attribute of `ClusterSettings` that holds its value."""
    level: int
    """The first feature level at which the setting can be changed."""
    parse: Callable[[bytes], Any]
    """Parses a value, or raises a `RefusedError` whose message is only the reason."""
    show: Callable[[Any], str] = str
    """Formats a value as text that `parse` accepts."""
    is_shown_earlier: bool = False
    """Whether `CONFIG GET` shows its default at earlier levels."""


def parse_between(least: int, most: int, text: bytes) -> int:
    """Parses the value of a numeric setting."""
    if not is_integer(text):
        raise RefusedError("argument couldn't be parsed into an integer")
    if not least <= int(text) <= most:
        raise RefusedError(f"argument must be between {least} and {most} inclusive")
    return int(text)


def _parse_redis_size(text: bytes) -> int:
    found = _match_size(text.lower())
    if found is None or (size := int(found[1]) * _UNITS[found[2]]) > MAX_INTEGER:
        raise RefusedError("argument must be a memory value")
    return size


def _parse_any_size(text: bytes) -> int:
    size = parse_size(text.decode("ascii", "replace"))
    # Redis's syntax allows more digits than options do.
    return _parse_redis_size(text) if size is None or size > MAX_INTEGER else size


def _parse_policy(text: bytes) -> EvictionPolicy:
    for policy in EvictionPolicy:
        if text.lower() == policy.value.encode():
            return policy
    names = ", ".join(policy.value for policy in EvictionPolicy)
    raise RefusedError(f"argument(s) must be one of the following: {names}")


def _parse_switch(text: bytes) -> bool:
    if text.lower() not in {b"yes", b"no"}:
        raise RefusedError("argument must be 'yes' or 'no'")
    return text.lower() == b"yes"


def _unused_number(attribute: str, least: int, most: int) -> ClusterSetting:
    return ClusterSetting(attribute, Since.EVICTION, partial(parse_between, least, most))


def _unused_switch(attribute: str) -> ClusterSetting:
    return ClusterSetting(
        attribute, Since.EVICTION, _parse_switch, lambda on: "yes" if on else "no"
    )


CLUSTER_SETTINGS: Final[dict[str, ClusterSetting]] = {
    "compare-period-s": ClusterSetting(
        "compare_period_s", Since.COMPARISON, partial(parse_between, 0, _GREATEST_COMPARE_PERIOD_S)
    ),
    "max-work-ms": ClusterSetting(
        "max_work_ms",
        Since.WORK_CEILING,
        partial(parse_between, LEAST_MAX_WORK_MS, LEVEL_7_GREATEST_MAX_WORK_MS),
    ),
    "maxmemory": ClusterSetting(
        "max_memory", Since.MAX_MEMORY, _parse_redis_size, is_shown_earlier=True
    ),
    "maxmemory-policy": ClusterSetting(
        "eviction_policy", Since.EVICTION, _parse_policy, is_shown_earlier=True
    ),
    "maxmemory-samples": _unused_number("maxmemory_samples", 1, _GREATEST_INT),
    "maxmemory-eviction-tenacity": _unused_number("maxmemory_eviction_tenacity", 0, 100),
    "lfu-log-factor": _unused_number("lfu_log_factor", 0, _GREATEST_INT),
    "lfu-decay-time": _unused_number("lfu_decay_time", 0, _GREATEST_INT),
    "lazyfree-lazy-eviction": _unused_switch("lazyfree_lazy_eviction"),
    "lazyfree-lazy-expire": _unused_switch("lazyfree_lazy_expire"),
    "lazyfree-lazy-server-del": _unused_switch("lazyfree_lazy_server_del"),
    "lazyfree-lazy-user-del": _unused_switch("lazyfree_lazy_user_del"),
    "lazyfree-lazy-user-flush": _unused_switch("lazyfree_lazy_user_flush"),
    "notify-keyspace-events": ClusterSetting(
        "key_events", Since.KEY_EVENTS, parse_classes, show_classes, is_shown_earlier=True
    ),
}
_WITH_HIGH_CEILING: Final = CLUSTER_SETTINGS | {
    "max-work-ms": ClusterSetting(
        "ceiling_ms",
        Since.HIGH_CEILING,
        partial(parse_between, LEAST_MAX_WORK_MS, GREATEST_MAX_WORK_MS),
    )
}
_WITH_SIZE_UNITS: Final = _WITH_HIGH_CEILING | {
    "maxmemory": CLUSTER_SETTINGS["maxmemory"]._replace(parse=_parse_any_size)
}


def settings_at(level: int) -> Mapping[str, ClusterSetting]:
    """Returns the setting definitions that apply at a feature level."""
    if level >= Since.SIZE_UNITS:
        return _WITH_SIZE_UNITS
    return _WITH_HIGH_CEILING if level >= Since.HIGH_CEILING else CLUSTER_SETTINGS


def shown_settings(settings: ClusterSettings, level: int) -> dict[str, str]:
    """Returns the texts that `CONFIG GET` shows at a level, by name."""
    return {
        name: setting.show(getattr(settings, setting.attribute))
        for name, setting in settings_at(level).items()
        if level >= setting.level or setting.is_shown_earlier
    }


def with_changes(
    settings: ClusterSettings, texts: Mapping[str, str], level: int
) -> ClusterSettings | None:
    """Returns the settings after `CONFIG SET`; None if a name or value is invalid at `level`."""
    values: dict[str, Any] = {}
    for name, text in texts.items():
        setting = settings_at(level).get(name)
        if setting is None or level < setting.level:
            return None
        try:
            values[setting.attribute] = setting.parse(text.encode())
        except RefusedError:
            return None
    if ceiling_ms := values.pop("ceiling_ms", 0):
        values |= {"chosen_ceiling_ms": ceiling_ms, "max_work_ms": min(ceiling_ms, SHORT_WORK_MS)}
    changed = replace(settings, **values)
    if "max_memory" in values:
        return with_chosen_limit(changed, changed.max_memory, level)
    return changed


def with_chosen_limit(settings: ClusterSettings, size: int, level: int) -> ClusterSettings:
    """Returns the settings with an explicit `maxmemory`, which no default will override."""
    is_chosen = level >= Since.FITTED_MEMORY
    return replace(
        settings, max_memory=size, is_max_memory_chosen=is_chosen, is_max_memory_proposed=False
    )


def with_default_limit(
    settings: ClusterSettings, size: int, *, is_fitted: bool
) -> ClusterSettings | None:
    """Returns the settings with a leader's default for `maxmemory`; None if a limit was chosen."""
    is_of_earlier_level = settings.max_memory > 0 and not settings.is_max_memory_proposed
    if settings.is_max_memory_chosen or is_of_earlier_level:
        return None
    return replace(
        settings, max_memory=size, is_max_memory_proposed=True, is_max_memory_fitted=is_fitted
    )
