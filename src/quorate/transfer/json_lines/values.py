"""Decodes a line, and checks its values. `where` names a place in the line, in jq's syntax."""

import base64
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import msgspec

from quorate.protocol.doubles import parse_double

MAX_NUMBER = 2**63 - 1
_MAX_SHOWN = 40
_MIN_DEADLINE_MS = 10**10
"""A time in April 1970.

A smaller number is probably in seconds, a duration, or 0 for never, and the key would expire at
once.
"""


class LineError(Exception):
    """A line is wrong; the message names the field, and says what to do."""


@dataclass(frozen=True, slots=True)
class _Fraction:
    """A number with a point or an exponent, as it was written: the value `1.10` is not `1.1`."""

    text: str


_decode = msgspec.json.Decoder(float_hook=_Fraction).decode


def decode_line(text: str) -> dict[str, Any]:
    """Returns the object on a line."""
    try:
        line = _decode(text)
    except UnicodeError as error:
        raise LineError(
            'it is not UTF-8: save the file as UTF-8, and write other bytes as {"base64": "..."}'
        ) from error
    except (msgspec.DecodeError, RecursionError) as error:
        raise LineError(f"{error}: {_advice(text)}") from error
    if not isinstance(line, dict):
        raise LineError(f"it is no JSON object: {_advice(text)}")
    return line


def _advice(text: str) -> str:
    if text.startswith("["):
        return "write one object on each line; `jq -c '.[]'` does that for an array"
    if text.startswith("{") and not text.endswith("}"):
        return "the file was cut off, or the object has several lines, which `jq -c .` would join"
    if "Infinity" in text:  # as Python's `json` writes it
        return 'write an infinite score as "inf" or "-inf", with the quotes'
    return 'write one object on each line, such as {"key": "greeting", "value": "hello"}'


def shown(value: object) -> str:
    """Returns a value for an error message."""
    if isinstance(value, list | dict):
        return "an array" if isinstance(value, list) else "an object"
    text = value.text if isinstance(value, _Fraction) else msgspec.json.encode(value).decode()
    return text if len(text) <= _MAX_SHOWN else f"{text[:_MAX_SHOWN]}..."


def wrong(where: str, value: object, expected: str) -> LineError:
    """Returns the error for a value that is missing, or is not what it should be."""
    found = "missing or null" if value is None else shown(value)
    return LineError(f"{where} is {found}: write {expected}")


def string(value: object, where: str) -> bytes:
    """Returns the bytes of text, of base64, or of a number."""
    if isinstance(value, str):
        return value.encode()
    if type(value) is int:
        return b"%d" % value
    if isinstance(value, _Fraction):
        return value.text.encode()
    if not isinstance(value, dict) or value.keys() != {"base64"}:
        raise wrong(where, value, 'text in quotes, or {"base64": "..."}')
    try:
        # The program `base64` breaks its output into lines.
        return base64.b64decode("".join(str.split(value["base64"])), validate=True)
    except (ValueError, TypeError) as error:
        raise wrong(f"{where}.base64", value["base64"], "base64 with its padding") from error


def strings(value: object, where: str) -> list[bytes]:
    if not isinstance(value, list):
        raise wrong(where, value, 'an array, such as ["a", "b"]')
    return [
        each.encode() if type(each) is str else string(each, f"{where}[{position}]")
        for position, each in enumerate(value)
    ]


def pairs(value: object, where: str) -> Iterator[tuple[bytes, object, str]]:
    """Yields name, value and place for each item of an object, or of an array of pairs."""
    if isinstance(value, dict):
        for name, each in value.items():
            yield name.encode(), each, f"{where}[{shown(name)}]"
    elif isinstance(value, list):
        for position, pair in enumerate(value):
            place = f"{where}[{position}]"
            if not isinstance(pair, list) or len(pair) != 2:
                raise wrong(place, pair, 'a pair, such as ["a", 1]')
            yield string(pair[0], f"{place}[0]"), pair[1], f"{place}[1]"
    else:
        raise wrong(where, value, 'an object, such as {"a": 1}')


def score(value: object, where: str) -> float:
    """Returns a number, with or without quotes, if `ZADD` would take it."""
    is_scalar = type(value) in (str, int, _Fraction)
    number = parse_double(string(value, where)) if is_scalar else None
    if number is None:
        raise wrong(where, value, 'a number that fits a double, "inf" or "-inf"')
    return number


def whole_number(value: object, where: str, expected: str) -> int:
    """Returns a non-negative integer. Some programs write 7 as `7.0`."""
    if isinstance(value, _Fraction) and float(value.text).is_integer():
        value = int(float(value.text))
    if type(value) is not int or not 0 <= value <= MAX_NUMBER:
        raise wrong(where, value, expected)
    return value


def deadline_ms(value: object, where: str) -> int | None:
    if value is None:
        return None
    number = whole_number(value, where, "a number of milliseconds since 1970, without quotes")
    if number < _MIN_DEADLINE_MS:
        raise wrong(
            where, value, "milliseconds since 1970, not seconds or a duration; null for never"
        )
    return number
