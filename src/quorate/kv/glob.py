r"""Matches Redis's glob patterns (`stringmatchlen`): `*`, `?`, `[a-c]`, `[^a]` and `\*`.

Use `glob_matches` for a few short names. Its cost depends on the name's length and hardly on the
pattern's, and it caches nothing. `fnmatch` would compile each pattern, which takes a hundred times
as long as one such match, and seconds for a one-megabyte pattern.

Use `compile_pattern` for many or long names, because `glob_matches` is much slower for each
byte. For example, a user's ACL rules are matched against every key of every command, and `KEYS`
matches every key in a database.
"""

import re
from collections.abc import Callable
from typing import Final

from quorate.slices import pause_point

_ROUNDS_PER_PAUSE: Final = 1_024
_CLASS_ROUNDS_PER_PAUSE: Final = 16
"""Character classes pause more often, because a class is read again for each byte tried."""

_STAR: Final = ord("*")
_QUESTION: Final = ord("?")
_OPEN: Final = ord("[")
_BACKSLASH: Final = ord("\\")
_CLOSE: Final = ord("]")
_CARET: Final = ord("^")
_DASH: Final = ord("-")

Matcher = Callable[[bytes], object]
"""Returns None unless the pattern matches the whole key."""
_elements = re.compile(rb"\[\^?(?:\\.|[^\]]-.|[^\]])*\]?|\\.|.", re.DOTALL).findall
_BYTES = [bytes([byte]) for byte in range(256)]


def glob_matches(pattern: bytes, name: bytes) -> bool:
    """Whether a pattern matches a whole name. Case matters."""
    position = at = 0
    after_star: int | None = None  # where the pattern continues after its last star so far,
    tried = 0  # and up to where in the name that star has been stretched
    rounds = 0
    while True:
        rounds += 1
        if rounds % _ROUNDS_PER_PAUSE == 0:
            pause_point()
        if position < len(pattern) and pattern[position] == _STAR:
            position += 1
            if position == len(pattern):
                return True
            after_star, tried = position, at
            continue
        if at == len(name):
            return position == len(pattern)
        end = _match_one(pattern, position, name[at])
        if end is not None:
            position, at = end, at + 1
        elif after_star is not None:
            # Only the last star needs to be stretched: what is before it has matched already.
            tried += 1
            position, at = after_star, tried
        else:
            return False


def glob_steps(pattern: bytes, names: list[bytes]) -> int:
    """Returns about how many steps (`Context.spend`) it can take to match these names."""
    return steps_to_match(pattern, len(names), sum(map(len, names)))


def steps_to_match(pattern: bytes, count: int, size: int) -> int:
    """Returns `glob_steps` for this number of names with this total length."""
    return 2 * len(pattern) * count + len(retried_part(pattern)) * size


def retried_part(pattern: bytes) -> bytes:
    """Returns the part after the first star, which may be tried at every byte of a name."""
    return pattern.removesuffix(b"*").partition(b"*")[2]


def _match_one(pattern: bytes, position: int, byte: int) -> int | None:
    """Returns where the pattern continues if its next element matches the byte."""
    if position == len(pattern):
        return None
    element = pattern[position]
    if element == _QUESTION:
        return position + 1
    if element == _OPEN:
        return _match_class(pattern, position + 1, byte)
    if element == _BACKSLASH and position + 1 < len(pattern):
        position += 1
        element = pattern[position]
    return position + 1 if element == byte else None


def _match_class(pattern: bytes, position: int, byte: int) -> int | None:
    """Returns the position after a class if it matches the byte. `position` is after its `[`."""
    end = len(pattern)
    excluded = position < end and pattern[position] == _CARET
    position += excluded
    found, rounds = False, 0
    while position < end and pattern[position] != _CLOSE:
        rounds += 1
        if rounds % _CLASS_ROUNDS_PER_PAUSE == 0:
            pause_point()
        if pattern[position] == _BACKSLASH and position + 1 < end:
            position += 1
            found |= pattern[position] == byte
        elif position + 2 < end and pattern[position + 1] == _DASH:
            low, high = sorted((pattern[position], pattern[position + 2]))
            found |= low <= byte <= high
            position += 2
        else:
            found |= pattern[position] == byte
        position += 1
    # Like Redis: a class that is not closed ends with the pattern.
    return min(position + 1, end) if found != excluded else None


# ---------------------------------------------------------------------- as regular expressions


def compile_pattern(pattern: bytes) -> Matcher:
    """Returns a matcher that takes time in proportion to the length of a key."""
    parts = [b""]  # between the stars
    for element in _elements(pattern):
        if element == b"*":
            parts.append(b"")
        else:
            parts[-1] += _one_byte(element)
    first, *others = parts
    # Greedy stars are faster. Only one may backtrack, or the time would multiply.
    greedy = 2 if others[-1:] == [b""] else 1
    # The first match of an inner part is as good as any, so an atomic group tries no other.
    inner = b"".join([b"(?>.*?%b)" % part for part in others[:-greedy]])
    last = b"".join([b".*" + part for part in others[-greedy:]])
    return re.compile(first + inner + last, re.DOTALL).fullmatch


def ends_with_star(pattern: bytes) -> bool:
    """Whether a pattern that matches a name also matches every name that starts with it."""
    return _elements(pattern)[-1:] == [b"*"]


def _one_byte(element: bytes) -> bytes:
    if not element.startswith(b"["):
        return b"." if element == b"?" else re.escape(element[-1:])
    pause_point()
    members = b"".join([byte for byte in _BYTES if glob_matches(element, byte)])
    return b"[%b]" % re.escape(members) if members else b"(?!)"
