"""Loads the input sets and sorted sets for a union, intersection or difference."""

from typing import Any, Final

from quorate.kv.commands.members import check_replacement
from quorate.kv.data.types.keyed import Keyed
from quorate.kv.data.types.set_value import Set
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.data.values import wrong_type
from quorate.kv.definitions.context import Context
from quorate.kv.parts import sorted_in_parts, string_parts
from quorate.protocol.levels import Since
from quorate.slices import pause_point

KEY_STEPS: Final = 30
"""The cost of looking up a set and unpacking it."""
_MAX_UNPACKED: Final = 1_024
"""Beyond this many inputs, small sets are unpacked on each use instead of being cached.

Unpacking multiplies a set's memory usage.
"""
_STRING_BYTES: Final = 48
"""The memory of a member that is copied out of a packed set, without its content."""
_UNCHECKED_BYTES: Final = 1024 * 1024


class Inputs:
    """A command's input sets, indexed by key position. A missing key counts as an empty set.

    Args:
        context: the command's context. The caller has already charged `KEY_STEPS` per key.
        keys: the keys that hold the sets.
        may_be_sorted: whether sorted sets are accepted too.
        destination: the key for the result; None if the result is the reply.

    Attributes:
        keys: the keys that hold the sets.
    """

    def __init__(
        self,
        context: Context,
        keys: tuple[bytes, ...],
        destination: bytes | None,
        *,
        may_be_sorted: bool,
    ) -> None:
        self.keys = keys
        self._context = context
        self._destination = destination
        self._may_be_sorted = may_be_sorted
        self._values: list[Keyed[Any] | None] = []
        self._lengths: list[int] = []
        self._unpacked_bytes = 0
        for part in string_parts(keys):
            for key in part:
                value = self._find(key)
                is_kept = len(self._values) < _MAX_UNPACKED or not value.is_small
                self._values.append(value if is_kept else None)
                self._lengths.append(len(value))

    def _find(self, key: bytes) -> Keyed[Any]:
        value = self._context.database.get(key)
        if value is None:
            return Set()
        if isinstance(value, Set) or (self._may_be_sorted and isinstance(value, SortedSet)):
            return value
        raise wrong_type()

    def at(self, number: int) -> Keyed[Any]:
        """Returns the set at an index."""
        if number >= _MAX_UNPACKED:
            pause_point()
        value = self._values[number]
        if value is not None and value.packed is not None:
            return type(value)(value.packed)  # so that the kept sets are not all unpacked
        if value is not None:
            return value
        self._context.spend(KEY_STEPS)
        return self._find(self.keys[number])

    def smallest_first(self) -> list[int]:
        """Returns the indices of the sets, ordered by set size."""
        return sorted_in_parts(range(len(self.keys)), self._lengths.__getitem__)

    def count_taken(self, value: Keyed[Any], count: int) -> None:
        """Rejects a union if the members that it takes from packed sets need too much memory."""
        context = self._context
        if not value.is_small or context.level < Since.REPLY_LIMIT:
            return
        each = value.member_bytes
        if value.is_temporary:
            each = _STRING_BYTES + value.content_bytes // len(value)
        self._unpacked_bytes += count * each
        if self._unpacked_bytes < _UNCHECKED_BYTES:
            return
        if self._destination is None:
            context.check_reply(self._unpacked_bytes)
        else:
            check_replacement(context, self._destination, self._unpacked_bytes)
