"""The two formats of a node's log: text for people, and JSON for log collectors."""

import json
from collections.abc import Callable
from datetime import UTC, datetime

LineFormat = Callable[[float, str, str], str]
"""Formats a Unix time in seconds, a level such as `INFO`, and a message; adds no line break."""


def text_line(time_s: float, level: str, message: str) -> str:
    """Returns `TIME LEVEL MESSAGE`."""
    return f"{format_time(time_s)} {level} {message}"


def json_line(time_s: float, level: str, message: str) -> str:
    """Returns one JSON object in printable ASCII, whatever the message contains."""
    # Invalid UTF-8 arrives as lone surrogates, which strict JSON parsers refuse.
    message = message.encode(errors="backslashreplace").decode()
    return json.dumps({"time": format_time(time_s), "level": level, "message": message})


def format_time(time_s: float) -> str:
    """Returns the time in UTC with milliseconds, as in RFC 3339."""
    return datetime.fromtimestamp(time_s, UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"
