"""Filters names by a glob pattern for `KEYS` and the scan commands, and charges for the work."""

from collections.abc import Iterable
from functools import partial

from quorate.kv.definitions.context import Context
from quorate.kv.glob import Matcher, compile_pattern, glob_matches, retried_part, steps_to_match
from quorate.protocol.levels import Since
from quorate.slices import pause_point

_LONGEST_COMPILED = 1024
"""The longest pattern to compile, because the regular expression compiler cannot pause."""
_COMPILE_STEPS = 1_000
_COMPILE_STEPS_PER_BYTE = 40
_CLASS_STEPS = 5_000
_NAME_STEPS = 2
_GLOB_FACTOR = 3
"""Corrects for `glob_steps`, which undercounts but cannot change because level 6 depends on it."""

# The *load* of a name is its length times the weight of the pattern.
_LOAD_PER_STEP = 128
_LOAD_PER_PAUSE = 4 * 1024 * 1024
_SEARCH_WEIGHT = 3
_LAZY_SEARCH_WEIGHT = 30
_SHORT_TEXT_BYTES = 32


class NameFilter:
    """Matches names against a pattern, starting with a cheap check of its literal prefix.

    Names are passed in groups of a few hundred. The cost does not depend on how they are grouped.
    """

    def __init__(self, pattern: bytes) -> None:
        places = [pattern.find(special) for special in b"*?[\\"]
        end = min([place for place in places if place >= 0], default=len(pattern))
        self._start, self.rest = pattern[:end], pattern[end:]
        self._weight = _weight_of(self.rest)
        # The candidates' count and total length, and the total length of those that are too long to
        # match without a pause.
        self._count = self._size = self._long_size = 0

    def candidates(self, names: Iterable[bytes]) -> list[bytes]:
        """Returns the names that start with the prefix. The caller charges for this work."""
        start, weight = self._start, self._weight
        found = [name for name in names if name.startswith(start)] if start else [*names]
        size = sum(map(len, found))  # now, while the names are in the CPU cache
        self._count, self._size = self._count + len(found), self._size + size
        if weight * size > _LOAD_PER_PAUSE:
            self._long_size += sum(n for n in map(len, found) if weight * n > _LOAD_PER_PAUSE)
        return found

    def narrow(self, context: Context, groups: list[list[bytes]]) -> None:
        """Removes the candidates that do not match the pattern."""
        if self.rest == b"*":
            return
        compiled = self._pay(context) if context.level >= Since.WORK_CEILING else None
        by_bytes = partial(glob_matches, self.rest)
        skipped, weight = len(self._start), self._weight
        for group in groups:
            pause_point()
            if compiled is not None and weight * sum(map(len, group)) <= _LOAD_PER_PAUSE:
                group[:] = (
                    [name for name in group if compiled(name[skipped:])]
                    if skipped
                    else filter(compiled, group)
                )
                continue
            names, group[:] = group[:], []
            for name in names:
                pause_point()
                is_short = weight * len(name) <= _LOAD_PER_PAUSE
                if (compiled if compiled and is_short else by_bytes)(name[skipped:]):
                    group.append(name)

    def _pay(self, context: Context) -> Matcher | None:
        """Charges for the cheaper matching method. Returns a regular expression if that wins."""
        rest = self.rest
        plain_steps = _GLOB_FACTOR * steps_to_match(rest, self._count, self._size)
        if len(rest) <= _LONGEST_COMPILED:
            steps = (
                _steps_to_compile(rest)
                + _NAME_STEPS * self._count
                + self._weight * self._size // _LOAD_PER_STEP
                + _GLOB_FACTOR * steps_to_match(rest, 0, self._long_size)
            )
            if steps < plain_steps:
                context.spend(steps)
                return compile_pattern(rest)
        context.spend(plain_steps)
        return None


def _steps_to_compile(pattern: bytes) -> int:
    steps = _COMPILE_STEPS + _COMPILE_STEPS_PER_BYTE * len(pattern)
    if classes := pattern.count(b"["):  # each class is read once for every possible byte
        steps += _CLASS_STEPS * classes + 256 * len(pattern)
    return steps


def _weight_of(pattern: bytes) -> int:
    """Returns the work of the regular expression for each byte of a name."""
    retried = retried_part(pattern)
    if not retried:
        return 1
    # A comparison with a short literal usually fails within the first few bytes.
    text = max(len(retried) // 8, len(retried) - _SHORT_TEXT_BYTES)
    wildcards = retried.count(b"?") + retried.count(b"[")
    return (_LAZY_SEARCH_WEIGHT if b"*" in retried else _SEARCH_WEIGHT) + text + 2 * wildcards
