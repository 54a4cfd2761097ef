"""The two forms of a line in a node's log: text for people, and JSON for collectors of logs."""

import json
from collections.abc import Callable
from datetime import UTC, datetime

LineFormat = Callable[[float, str, str], str]
"""Makes a line, without its end, from seconds since 1970, a level such as `INFO`, and a message."""


def text_line(time_s: float, level: str, message: str) -> str:
    """Returns `TIME LEVEL MESSAGE`."""
    return f"{format_time(time_s)} {level} {message}"


def json_line(time_s: float, level: str, message: str) -> str:
    """Returns one JSON object in printable ASCII, whatever the message contains."""
    # Bytes that are no UTF-8 arrive as lone surrogates, which strict parsers of JSON refuse.
    message = message.encode(errors="backslashreplace").decode()
    return json.dumps({"time": format_time(time_s), "level": level, "message": message})


def format_time(time_s: float) -> str:
    """Returns the time in UTC with milliseconds, as in RFC 3339."""
    return datetime.fromtimestamp(time_s, UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"
