"""Parses the sizes in options and settings. As in Redis, `1k` is 1,000 and `1kb` is 1,024.

The state machine parses `maxmemory` with this code, so accepting more needs a new feature level.
"""

import re

_SIZE = re.compile(
    r"\+?(?P<number>\d(_?\d){0,14}(\.\d{1,15})?) ?(b?|(?P<prefix>[kmgt])(?P<binary>i?b?))", re.ASCII
)


def parse_size(text: str) -> int | None:
    """Returns the number of bytes that a text such as `1.5GiB` means; None if it is not a size."""
    if (found := _SIZE.fullmatch(text.lower())) is None:
        return None
    whole, _, decimals = found["number"].partition(".")
    if found["prefix"] is None:
        return None if decimals else int(whole)
    unit: int = (1024 if found["binary"] else 1000) ** ("kmgt".index(found["prefix"]) + 1)
    # Rounds up, because 0 often means that there is no limit.
    return int(-(-int(whole + decimals) * unit // 10 ** len(decimals)))
