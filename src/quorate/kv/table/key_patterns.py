"""Patterns of `glob` as regular expressions, for many or long names.

A user's rules are matched against every key of every command, and the pattern of `KEYS` against
every key of a database. `glob_matches` takes a third of a second for each megabyte of keys.
"""

import re
from collections.abc import Callable

from quorate.kv.glob import glob_matches
from quorate.slices import pause_point

Matcher = Callable[[bytes], object]
"""Returns None unless the pattern matches the whole key."""

_elements = re.compile(rb"\[\^?(?:\\.|[^\]]-.|[^\]])*\]?|\\.|.", re.DOTALL).findall
_BYTES = [bytes([byte]) for byte in range(256)]


def compile_pattern(pattern: bytes) -> Matcher:
    """Returns a matcher that takes time in proportion to the length of a key."""
    parts = [b""]  # between the stars
    for element in _elements(pattern):
        if element == b"*":
            parts.append(b"")
        else:
            parts[-1] += _one_byte(element)
    first, *others = parts
    # Greedy stars are faster. Only one may be tried at several places, or the time would multiply.
    greedy = 2 if others[-1:] == [b""] else 1
    # The first place of an inner part is as good as any, so an atomic group tries no other.
    inner = b"".join(b"(?>.*?%b)" % part for part in others[:-greedy])
    last = b"".join(b".*" + part for part in others[-greedy:])
    return re.compile(first + inner + last, re.DOTALL).fullmatch


def _one_byte(element: bytes) -> bytes:
    if not element.startswith(b"["):
        return b"." if element == b"?" else re.escape(element[-1:])
    pause_point()
    members = b"".join(byte for byte in _BYTES if glob_matches(element, byte))
    return b"[%b]" % re.escape(members) if members else b"(?!)"
