"""Parses the point in time given to `--at`, in the formats that people type or paste.

A timestamp consists of a day, a time and a time zone, in one of the orders listed in `_FORMS`.
Ambiguous input is rejected. `datetime.fromisoformat` and `dateutil` are not used because they
guess: `fromisoformat` reads `14.03` as a fraction of a second, and `14-03` as a zone offset.
"""

import re
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from typing import Any
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import click

from quorate.archive.names import format_date, milliseconds_of
from quorate.restore.points_in_time import PointInTime

_EXAMPLES = (
    "write a time such as '2026-12-25 14:03:07' (local) or 2026-12-25T13:03:07Z, or the index of "
    "an entry, starting at 1"
)
_WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_MONTHS = (
    *("january", "february", "march", "april", "may", "june"),
    *("july", "august", "september", "october", "november", "december"),
)


def _one_of(names: tuple[str, ...]) -> str:
    return "|".join(f"{name[:3]}(?:{name[3:]})?" for name in names)


_WEEKDAY = rf"(?:(?P<weekday>{_one_of(_WEEKDAYS)}),? )?"
_YEAR = r"(?P<year>\d{4})"
_DAY = r"(?P<day>\d\d?)"
_MONTH_NAME = rf"(?P<month>{_one_of(_MONTHS)})"
_DAY_MONTH, _MONTH_DAY = rf"{_DAY}\.?[ /-]{_MONTH_NAME}", f"{_MONTH_NAME} {_DAY}"
_TIME = (
    r"(?P<hour>\d\d|\d(?!\d))"
    r"(?:(?P<separator>[:.-]?)(?P<minute>\d\d)"
    r"(?:(?P=separator)(?P<second>\d\d)(?:[.,](?P<fraction>\d+))?)?)?"
    r"(?: ?(?P<half>[ap]m))?"
)
_ZONE = (
    r"(?: ?(?:(?:utc|gmt)(?=[+-]\d\d:?\d\d))?(?P<offset>[+-]\d\d(?::?\d\d){0,2})"
    r"(?: (?!.*\b[ap]m\b)\(?[a-z][a-z ]*\)?)?| ?(?P<zone>[a-z]{1,6}|[a-z]+/[a-z_/-]+))?"
)
_CLOCK = rf"(?:(?P<before>[t_:-]|,? | at ){_TIME}{_ZONE})?"
_FORMS = tuple(
    re.compile(_WEEKDAY + form, re.ASCII | re.IGNORECASE)
    for form in (
        rf"{_YEAR}(?P<dash>[/.-])(?P<month>\d\d?)(?P=dash){_DAY}{_CLOCK}",  # ISO 8601, systemd
        rf"{_YEAR}(?P<month>\d\d)(?P<day>\d\d){_CLOCK}",
        rf"(?P<week>\d{{4}}-?W\d\d(?:-?\d)?){_CLOCK}",
        rf"{_DAY}\.(?P<month>\d\d?)\.{_YEAR}{_CLOCK}",
        rf"{_DAY_MONTH}[ /-]{_YEAR}{_CLOCK}",  # date -R, the logs of Redis and of web servers
        rf"{_MONTH_DAY},? {_YEAR}{_CLOCK}",
        rf"{_MONTH_DAY}(?P<before> ){_TIME}{_ZONE} {_YEAR}",  # date
        rf"{_DAY_MONTH}(?P<before> ){_TIME}{_ZONE} {_YEAR}",
        rf"{_MONTH_DAY}(?P<before> ){_TIME} {_YEAR}{_ZONE}",  # git
    )
)
_index = re.compile(
    r"(?:index )?([1-9]\d{0,15})(?: \([\d:.TZ-]+\))?|.*-index-([1-9]\d{0,15})(?:\.tar)?", re.ASCII
).fullmatch
_seconds = re.compile(r"@(\d{1,11})(?:\.(\d+))?", re.ASCII).fullmatch
_STAMP = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z"
_log_line = re.compile(
    rf'(?:^| )({_STAMP}) (?:DEBUG|INFO|WARNING|ERROR|CRITICAL)\b|\{{"time": ?"({_STAMP})"'
).search
_ADVICE = (
    (r"\d{9,11}[.,]\d+", "seconds since 1970 need an @ before them"),
    (r"@\d{12,}", "after @ come seconds since 1970, not milliseconds, as in @1798200000.123"),
    (r"\d\d?[/-]\d\d?[/-]\d\d.*", "it is not clear which number is the month"),
    (r"\d\d?[:.h-]\d\d\D?.{0,12}", "it lacks the day"),
    (rf"{_WEEKDAY}{_MONTH_DAY} \d\d:\d\d:\d\d(?: \D.*)?", "it lacks the year"),
)


class PointInTimeType(click.ParamType):  # type: ignore[type-arg]  # generic only for type checkers
    """The index of an entry, or a time."""

    name = "time|index"

    def convert(
        self,
        value: Any,  # noqa: ANN401 - click's signature
        param: click.Parameter | None,
        ctx: click.Context | None,
    ) -> PointInTime:
        try:
            return parse_point_in_time(str(value))
        except ValueError as error:
            self.fail(f"{value!r} is not a valid point in time: {error}", param, ctx)


def parse_point_in_time(text: str) -> PointInTime:
    """Returns the point in time that a text names. A time without a zone is local.

    Raises:
        ValueError: the text is invalid or ambiguous; the message has advice.
    """
    text = " ".join(text.split())
    if line := _log_line(text):
        text = line[1] or line[2]
    text = text.strip("[]'\"")
    if index := _index(text):
        return PointInTime(index=int(index[1] or index[2]))
    if seconds := _seconds(text):
        return PointInTime(date_ms=int(seconds[1]) * 1000 + _milliseconds(seconds[2]))
    for form in _FORMS:
        if found := form.fullmatch(text):
            return PointInTime(date_ms=_date_ms(found.groupdict(default="")))
    reasons = (reason for form, reason in _ADVICE if re.fullmatch(form, text, re.IGNORECASE))
    raise ValueError("; ".join([*reasons, _EXAMPLES]))


def describe_date(date_ms: int) -> str:
    """Formats a Unix time in this machine's time zone and in UTC."""
    local = datetime.fromtimestamp(date_ms // 1000, UTC).astimezone()
    fraction = f".{date_ms % 1000:03d}" if date_ms % 1000 else ""
    return f"{local:%a %Y-%m-%d %H:%M:%S}{fraction} {local:%z %Z}, which is {format_date(date_ms)}"


def _milliseconds(fraction: str | None) -> int:
    return int((fraction or "").ljust(3, "0")[:3])


def _date_ms(parts: dict[str, str]) -> int:
    hour = _hour(parts)
    try:
        day = _day(parts)
        minute, second = int(parts["minute"] or 0), int(parts["second"] or 0)
        shown = datetime(day.year, day.month, day.day, hour, minute, second)  # noqa: DTZ001 - next
    except ValueError as error:
        raise ValueError(f"{error}; {_EXAMPLES}") from error
    if not 1 < day.year < 9999:
        raise ValueError(f"the year is out of range; {_EXAMPLES}")
    weekday = _WEEKDAYS[day.weekday()]
    if not weekday.startswith(parts["weekday"].lower()):
        raise ValueError(f"{day} is a {weekday.title()}: check the day")
    return milliseconds_of(_in_zone(shown, parts)) + _milliseconds(parts["fraction"])


def _day(parts: dict[str, str]) -> date:
    if "week" in parts:
        return date.fromisoformat(parts["week"].upper())
    month = parts["month"].lower()
    number = int(month) if month.isdigit() else [name[:3] for name in _MONTHS].index(month[:3]) + 1
    return date(int(parts["year"]), number, int(parts["day"]))


def _hour(parts: dict[str, str]) -> int:
    """Returns the hour from 0 to 23, and refuses an ambiguous time."""
    hour, half, minute = int(parts["hour"] or 0), parts["half"].lower(), parts["minute"]
    has_zone = parts["offset"] or parts["zone"]
    is_like_file_name = parts["before"] in {"_", "-"}
    if parts["separator"] == "-" and not (parts["second"] or has_zone or is_like_file_name):
        raise ValueError(
            f"-{minute} may be minutes or a zone: write {hour:02d}:{minute}, or "
            f"{hour:02d}:00-{minute}:00"
        )
    # 2026-12-25-05:00 may be a day with its zone.
    if (
        parts["before"] in {"-", ":"}
        and not parts["second"]
        and parts["separator"] not in {"-", "."}
    ):
        raise ValueError(f"it is not clear where the time begins; {_EXAMPLES}")
    if not minute and parts["offset"].startswith("-") and is_like_file_name:
        raise ValueError(f"it is not clear where the zone begins; {_EXAMPLES}")
    if not half:
        return hour
    if not 1 <= hour <= 12:
        raise ValueError(f"there is no hour {hour} {half.upper()}: leave out {half.upper()}")
    return hour % 12 + (12 if half == "pm" else 0)


def _in_zone(shown: datetime, parts: dict[str, str]) -> datetime:
    """Returns the one instant at which the clocks of the named zone show this time."""
    name = parts["zone"]
    if parts["offset"]:
        return shown.replace(tzinfo=_fixed_zone(parts["offset"]))
    if name.upper() in {"Z", "UT", "UTC", "GMT"}:
        return shown.replace(tzinfo=UTC)
    zone = _named_zone(name) if "/" in name else None
    readings = {shown.replace(tzinfo=zone, fold=fold).timestamp() for fold in (0, 1)}
    candidates = [datetime.fromtimestamp(each, UTC).astimezone(zone) for each in sorted(readings)]
    candidates = [each for each in candidates if each.replace(tzinfo=None) == shown]
    if not candidates:
        raise ValueError(
            f"the clocks skip {shown} when they are put forward: check the time, or add its zone, "
            "such as +01:00"
        )
    if name and zone is None:  # an abbreviation such as CST stands for several zones
        local = candidates[0].tzname()
        candidates = [each for each in candidates if each.tzname() == name.upper()]
        if not candidates:
            raise ValueError(
                f"this machine's zone is {local} at that time, not {name}: write the zone as a "
                "number, such as +01:00"
            )
    if len(candidates) > 1:
        first, second = (each.isoformat() for each in candidates)
        raise ValueError(
            f"{shown} comes twice, because the clocks are put back: write {first} for the first "
            f"time, or {second} for the second"
        )
    return candidates[0]


def _fixed_zone(offset: str) -> tzinfo:
    digits = offset[1:].replace(":", "").ljust(6, "0")
    hours, minutes, seconds = int(digits[:2]), int(digits[2:4]), int(digits[4:])
    if hours > 14 or minutes > 59 or seconds > 59:
        raise ValueError(f"{offset} is not a valid time zone; {_EXAMPLES}")
    ahead = timedelta(hours=hours, minutes=minutes, seconds=seconds)
    return timezone(-ahead if offset[0] == "-" else ahead)


def _named_zone(name: str) -> tzinfo:
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError) as error:
        raise ValueError(
            f"this machine knows no zone {name}: write it as a number, such as +01:00"
        ) from error
