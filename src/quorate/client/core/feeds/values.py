"""Reads feed changes together with their values, for listings and mirrors.

A feed omits the value of a long string, so that value must be read from the key. By then the key
may have changed again. The read reports its log index, which identifies the change that the value
belongs to.

Changes wait in a backlog until they lead to a state in which every value is known. Each update
therefore takes the local copy to a state that really existed in the cluster.
"""

from collections.abc import Callable, Iterable, Sequence

import msgspec

from quorate.client.core.clerk.operations import Operation, Plan
from quorate.client.core.errors import CommandError, PositionTooOldError
from quorate.client.core.feeds import commands
from quorate.client.core.feeds.changes import Change, Position, position_before
from quorate.client.core.feeds.reader import PAGE_ENTRIES, FeedReader

MAX_BACKLOG = 100_000
"""How many changes may wait for the values of long strings."""


class Strings(dict[bytes, bytes]):
    """A copy of the string keys under a prefix.

    Attributes:
        other_keys: the keys under that prefix that hold another type.
    """

    def __init__(self) -> None:
        self.other_keys: set[bytes] = set()

    def add_page(self, keys: Iterable[bytes], found: dict[bytes, bytes]) -> None:
        """Adds scanned keys, and the values of the strings among them."""
        self.update(found)
        self.other_keys |= {key for key in keys if key not in self}
        self.other_keys.difference_update(found)

    def apply(self, changes: Iterable[Change]) -> None:
        """Applies what `ValueReader.read` has returned."""
        for change in changes:
            if change.key is None:
                self.clear()
                self.other_keys.clear()
                continue
            if change.value is None:
                self.pop(change.key, None)
            else:
                self[change.key] = change.value
            if change.type in {"string", "none"}:
                self.other_keys.discard(change.key)
            else:
                self.other_keys.add(change.key)


class ValueReader:
    """Reads changes for `Strings.apply`.

    Attributes:
        reader: the source of the changes.
    """

    def __init__(self, reader: FeedReader) -> None:
        self.reader = reader
        self._backlog: list[Change] = []

    @property
    def position(self) -> Position:
        """All changes up to here have been returned."""
        return position_before(self._backlog[0].position) if self._backlog else self.reader.position

    def read(self, wait_s: float) -> Plan[list[Change]]:
        """Like `FeedReader.read`, but the last change to each string key includes the value.

        Also raises `PositionTooOldError` after a `SWAPDB`, which may change any key.
        """
        if not self._backlog:
            yield from self._extend_backlog(wait_s)
        end = self._complete_length()
        if self._backlog and not end:
            yield from self._fill_in_values()
            end = self._complete_length()
        complete, self._backlog = self._backlog[:end], self._backlog[end:]
        return complete

    def _extend_backlog(self, wait_s: float) -> Plan[None]:
        if len(self._backlog) > MAX_BACKLOG:
            raise PositionTooOldError("long strings change faster than they can be read")
        changes = yield from self.reader.read(wait_s)
        if any(change.event == "swapdb" for change in changes):
            raise PositionTooOldError("the database was swapped with another")
        self._backlog += changes

    def _complete_length(self) -> int:
        """Returns how many changes at the start of the backlog are ready.

        This is the longest sequence of whole transactions after which every value is known.
        """
        backlog, length = self._backlog, 0
        lacking: set[bytes] = set()
        for end, change in enumerate(backlog, 1):
            _update_lacking(lacking, change)
            if not lacking and (end == len(backlog) or backlog[end].index != change.index):
                length = end
        return length

    def _fill_in_values(self) -> Plan[None]:
        lacking: set[bytes] = set()
        for change in self._backlog:
            _update_lacking(lacking, change)
        try:
            readings = yield from read_in_parts(sorted(lacking), commands.read_with_index)
        except CommandError as error:
            if not str(error).startswith("WRONGTYPE"):
                raise
            readings = {}  # the feed is about to show the new type
        present = yield from self.reader.present_position()
        while self.reader.position < present:
            yield from self._extend_backlog(0)
        for place, change in reversed(list(enumerate(self._backlog))):
            if change.key in readings and change.index <= readings[change.key].index:
                value = readings.pop(change.key).value
                if value is not None:
                    self._backlog[place] = msgspec.structs.replace(change, value=value)


def _update_lacking(lacking: set[bytes], change: Change) -> None:
    """Updates `lacking`, the set of string keys whose value is unknown, for one change."""
    if change.key is None:
        lacking.clear()
    elif change.type == "string" and change.value is None:
        lacking.add(change.key)
    else:
        lacking.discard(change.key)


def read_in_parts[Found](
    keys: Sequence[bytes], read: Callable[[Sequence[bytes]], Operation[dict[bytes, Found]]]
) -> Plan[dict[bytes, Found]]:
    """Reads keys, splitting them over several commands so that no reply exceeds the size limit."""
    found: dict[bytes, Found] = {}
    begin, count = 0, PAGE_ENTRIES
    while part := keys[begin : begin + count]:
        try:
            found |= yield read(part)
        except CommandError as error:
            if len(part) == 1 or not commands.is_reply_too_long(error):
                raise
            count = len(part) // 2
        else:
            begin += len(part)
    return found
