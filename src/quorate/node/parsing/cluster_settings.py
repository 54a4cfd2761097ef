"""`CONFIG SET` of the settings that belong to the cluster, which is a write."""

import re

from quorate.kv.errors import CommandError
from quorate.kv.formats.entries import (
    GREATEST_COMPARE_PERIOD_S,
    ChosenSetting,
    SetComparePeriod,
    SetMaxMemory,
    SetMaxWork,
)
from quorate.kv.work import GREATEST_MAX_WORK_MS, LEAST_MAX_WORK_MS
from quorate.protocol.integers import MAX_INTEGER, is_integer
from quorate.protocol.levels import Since

_LEVELS = {
    b"maxmemory": Since.MAX_MEMORY,
    b"max-work-ms": Since.WORK_CEILING,
    b"compare-period-s": Since.COMPARISON,
}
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


def sets_cluster_setting(arguments: list[bytes], level: int) -> bool:
    """Whether a call of `CONFIG` sets one of them, alone or with the only policy that there is."""
    return _name_and_value(arguments, level) is not None


def _name_and_value(arguments: list[bytes], level: int) -> tuple[bytes, bytes] | None:
    if len(arguments) not in {4, 6} or arguments[1].upper() != b"SET":
        return None
    pairs = [(arguments[n].lower(), arguments[n + 1].lower()) for n in range(2, len(arguments), 2)]
    match [pair for pair in pairs if pair != _POLICY]:
        case [(name, value)] if name in _LEVELS and level >= _LEVELS[name]:
            return name, value
        case _:
            return None


def parse_setting(arguments: list[bytes], level: int, user: str) -> ChosenSetting | None:
    """Returns the write of such a call by this user; None for any other call of `CONFIG`."""
    match _name_and_value(arguments, level):
        case (b"maxmemory", value):
            found = _size(value)
            if found is None or (size := int(found[1]) * _UNITS[found[2]]) > MAX_INTEGER:
                raise set_failed("maxmemory", "argument must be a memory value")
            return SetMaxMemory(user, size)
        case (b"compare-period-s", value):
            period_s = parse_between("compare-period-s", value, 0, GREATEST_COMPARE_PERIOD_S)
            return SetComparePeriod(user, period_s)
        case (_, value):
            time_ms = parse_between("max-work-ms", value, LEAST_MAX_WORK_MS, GREATEST_MAX_WORK_MS)
            return SetMaxWork(user, time_ms)
        case _:
            return None


def parse_between(setting: str, value: bytes, least: int, most: int) -> int:
    """Returns the number that a setting is to get, or raises `CommandError`."""
    if not is_integer(value):
        raise set_failed(setting, "argument couldn't be parsed into an integer")
    if not least <= int(value) <= most:
        raise set_failed(setting, f"argument must be between {least} and {most} inclusive")
    return int(value)


def set_failed(setting: str, reason: str) -> CommandError:
    return CommandError(f"CONFIG SET failed (possibly related to argument '{setting}') - {reason}")
