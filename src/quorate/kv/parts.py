"""Iterates over, frees and sorts long lists in parts, with pause points (`quorate.slices`)."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final, cast

from quorate.slices import PART_ITEMS, in_parts, pause_point

_SORTED_AT_ONCE: Final = 8_192
_LEAST_SORTED_AT_ONCE: Final = 64
_SORTED_BYTES: Final = 4 * 1024 * 1024
_LEAST_SAMPLES: Final = 16
_MAX_SAMPLE_DISTANCE: Final = 64
_PART_STRINGS: Final = 512
PART_STRING_BYTES: Final = 1024 * 1024
"""Hashing or copying this many bytes takes about a millisecond."""


def length_of_few(strings: Iterable[bytes]) -> int:
    """Returns the total length of a few strings, without pausing."""
    length = 0
    # Compiled, these loops are faster than `sum` with `map`, and the first two need no iterator.
    if isinstance(strings, list):
        for string in cast("list[bytes]", strings):
            length += len(string)
        return length
    if isinstance(strings, tuple):
        for string in cast("tuple[bytes, ...]", strings):
            length += len(string)
        return length
    for string in strings:
        length += len(string)
    return length


def string_parts(strings: Sequence[bytes]) -> Iterable[Sequence[bytes]]:
    """Like `in_parts`, for strings to be hashed or copied. Long strings give shorter parts.

    Each part starts at an even position, so pairs stay together.
    """
    count = len(strings)
    if count <= 2 or (count <= _PART_STRINGS and length_of_few(strings) <= PART_STRING_BYTES):
        return (strings,)  # faster than a generator
    return _string_parts(strings)


def _string_parts(strings: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
    for part in in_parts(strings, _PART_STRINGS):
        if length_of_few(part) <= PART_STRING_BYTES:
            yield part
        else:
            yield from in_parts(part, 2)


def release(items: list[Any], size: int = PART_ITEMS) -> None:
    """Frees the items of a list in parts of this size. The last part stays."""
    while len(items) > size:
        del items[-size:]
        pause_point()


def sorted_in_parts[ItemT](
    items: Sequence[ItemT], key: Callable[[ItemT], Any] | None = None, *, item_bytes: int = 0
) -> list[ItemT]:
    """Returns what `sorted` returns. `key` is called several times for an item: keep it cheap.

    Runs are sorted one by one. A sample of them gives bounds that cut all runs into pieces, and
    the pieces between two bounds are merged (Shi and Schaeffer, sorting by regular sampling).
    Runs are shorter for long strings; `item_bytes` is their mean length.
    """
    order: Any = key
    size = min(_SORTED_AT_ONCE, max(_LEAST_SORTED_AT_ONCE, _SORTED_BYTES // (item_bytes + 1)))
    if len(items) <= size:
        return sorted(items, key=order)
    runs = [sorted(part, key=order) for part in in_parts(items, size)]
    distance = min(_MAX_SAMPLE_DISTANCE, size // _LEAST_SAMPLES)
    sample: list[Any] = []
    for run in runs:
        pause_point()
        sample += run[::distance]
    bounds = sorted_in_parts(sample, key, item_bytes=item_bytes)[:: size // distance]
    if key is not None:
        bounds = [key(bound) for bound in bounds]
    result: list[ItemT] = []
    starts = [0] * len(runs)
    for number in range(1, len(bounds) + 1):
        # A bound that repeats stands for any number of equal items, which need no merging.
        is_last = number == len(bounds)
        repeats = not is_last and not bounds[number - 1] < bounds[number]
        pieces: list[ItemT] = []
        for index, run in enumerate(runs):
            start = starts[index]
            if repeats:
                end = bisect_right(run, bounds[number], start, key=order)
                result += run[start:end]
                pause_point()
            else:
                end = len(run) if is_last else bisect_left(run, bounds[number], start, key=order)
                pieces += run[start:end]
            starts[index] = end
        pause_point()
        pieces.sort(key=order)
        result += pieces
    while runs:
        pause_point()
        runs.pop()
    return result
