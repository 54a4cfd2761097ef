"""The options of `SORT`, and the permissions that they need."""

from collections.abc import Sequence

from quorate.kv.definitions.access import READ, READ_ALL, WRITE, UsedKeys
from quorate.kv.definitions.parsing import syntax_error
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.slices import pause_point


class SortOptions:
    """Parses the arguments after the key. If an option other than `GET` repeats, the last counts.

    Attributes:
        by: the pattern of the weights, with a `*`; None if members are their own weights.
        is_unsorted: whether a `BY` had no `*`.
        gets: the patterns of `GET`.
        offset: the first argument of `LIMIT`.
        count: the second argument of `LIMIT`; negative for all.
        destination: the key after `STORE`.
    """

    def __init__(self, arguments: Sequence[bytes], *, may_store: bool) -> None:
        self.by: bytes | None = None
        self.is_unsorted = False
        self.is_descending = False
        self.is_alpha = False
        self.gets: list[bytes] = []
        self.offset = 0
        self.count = -1
        self.destination: bytes | None = None
        rest = [*reversed(arguments)]
        while rest:
            pause_point()
            name = rest.pop().upper()
            if name in {b"ASC", b"DESC"}:
                self.is_descending = name == b"DESC"
            elif name == b"ALPHA":
                self.is_alpha = True
            elif name == b"LIMIT" and len(rest) > 1:
                self.offset = parse_integer(rest.pop())
                self.count = parse_integer(rest.pop())
            elif name == b"STORE" and rest and may_store:
                self.destination = rest.pop()
            elif name == b"GET" and rest:
                self.gets.append(rest.pop())
            elif name == b"BY" and rest:
                pattern = rest.pop()
                if b"*" in pattern:
                    self.by = pattern
                else:
                    self.is_unsorted = True
            else:
                raise syntax_error()

    def limits(self, length: int) -> tuple[int, int]:
        """Returns the slice bounds that `LIMIT` selects from `length` members."""
        start = min(max(self.offset, 0), length)
        return start, length if self.count < 0 else min(start + self.count, length)


def keys_to_sort(arguments: list[bytes]) -> UsedKeys:
    """Returns a call's keys and key patterns, using the same parser as the command itself."""
    keys = [(arguments[1], READ)]
    try:
        options = SortOptions(arguments[2:], may_store=arguments[0].upper() == b"SORT")
    except RefusedError:
        return keys
    if options.destination is not None:
        keys.append((options.destination, WRITE))
    for pattern in (options.by or b"", *options.gets):
        pause_point()
        if b"*" in pattern:
            return [*keys, (pattern, READ_ALL)]
    return keys
