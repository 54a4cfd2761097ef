"""Keeps the latest published messages, so that a subscriber can resume on this node.

A message's *position* is its entry's index and its number within that entry, so it is equal on all
nodes. The kept messages are not replicated state: they change no result, count towards no
replicated limit, and need no feature level. A restarted node refills its history from the log, and
a node that installs a snapshot starts again from there.

Messages without subscribers are kept too, because the leader drops a dead node's subscriber counts
before those subscribers have moved. A subscriber that may have missed a message is disconnected,
since that is the only sign of a gap that all clients understand.
"""

from bisect import bisect_left
from collections import deque
from itertools import islice
from typing import Final

from quorate.kv.data.events.records import MessagesMarked, Published
from quorate.kv.data.events.subscribers import position_before

_MESSAGE_BYTES: Final = 200

KeptMessage = tuple[int, bytes, bytes, bytes]
"""A message's position, kind, channel and payload."""


class History:
    """Holds every message after some position, and evicts the oldest to stay within a size."""

    def __init__(self, max_bytes: int) -> None:
        self.position = 0
        """The position up to which the node has taken the machine's events; read-only."""
        self.added_bytes = 0
        """The size of all messages that were ever added; read-only."""
        self._complete_after = 0
        self._messages: deque[KeptMessage] = deque()
        self._room = max_bytes

    def add(self, event: Published) -> None:
        channel, message, self.position = event.channel, event.message, event.position
        self._messages.append((self.position, event.kind, channel, message))
        size = _MESSAGE_BYTES + len(channel) + len(message)
        self._room -= size
        self.added_bytes += size
        while self._room < 0:
            position, _, channel, message = self._messages.popleft()
            self._room += _MESSAGE_BYTES + len(channel) + len(message)
            self._complete_after = max(self._complete_after, position)

    def mark(self, event: MessagesMarked) -> None:
        self.position = event.position
        self._complete_after = max(self._complete_after, event.last_omitted)

    def pass_entry(self, index: int) -> None:
        """Notes that all events up to the end of this entry have been taken."""
        self.position = max(self.position, position_before(index + 1))

    def skip_entries(self, last_index: int) -> None:
        """Notes that the messages up to the end of this entry may be missing."""
        self.position = self._complete_after = position_before(last_index + 1)

    def covers(self, position: int) -> bool:
        """Whether `after` would return every message since a position."""
        return self._complete_after <= position <= self.position

    def after(self, position: int) -> list[KeptMessage]:
        return [*islice(self._messages, bisect_left(self._messages, (position + 1,)), None)]
