"""Spreads invalidations over turns: an entry may change many keys, each with many trackers.

An invalidation leaves at once while the turn has room, and otherwise waits in a queue. The queue
may never be empty, so it is sent in *rounds*: each has what was queued when it began. During a
round, changes collect for the next broadcast. A read that is confirmed meanwhile waits for the end
of the next round, so that its reply follows the invalidations of all earlier writes.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterator
from typing import Final

from quorate.node.connections.tracker import Tracker
from quorate.node.tracking.invalidations import Invalidation, InvalidationSender

PUSHES_AT_A_TIME: Final = 1_000
MAX_WAITING_KEYS: Final = 100_000
"""Beyond this, the node invalidates all keys of all trackers instead."""
_KEYS_PER_PUSH: Final = 8
"""Encoding this many keys takes about as long as one push."""
_RECEIVERS_PER_KEY: Final = 8
"""This many waiting receivers count as one key."""


class FanOut:
    """The invalidations that have not reached all of their trackers, oldest first.

    Args:
        trackers: the trackers by id. One that has ended gets nothing more.
        sender: sends to one tracker.
    """

    def __init__(self, trackers: dict[int, Tracker], sender: InvalidationSender) -> None:
        self._trackers = trackers
        self._sender = sender
        self._queue: deque[tuple[Invalidation, Iterator[int], int]] = deque()
        self._waiting_keys = 0
        self._room = PUSHES_AT_A_TIME
        self._left_in_round = 0
        self._after_round: list[Callable[[], None]] = []
        self._after_next_round: list[Callable[[], None]] = []

    @property
    def has_work(self) -> bool:
        return bool(self._queue or self._after_next_round)

    @property
    def is_in_round(self) -> bool:
        return self._left_in_round > 0

    @property
    def is_over_limit(self) -> bool:
        return self._waiting_keys > MAX_WAITING_KEYS

    def add(self, invalidation: Invalidation, receivers: Collection[int]) -> None:
        """Sends to the trackers with these ids, now or later. The collection must not change."""
        size = invalidation.length + len(receivers) // _RECEIVERS_PER_KEY
        self._queue.append((invalidation, iter(receivers), size))
        self._waiting_keys += size
        self._send()

    def defer(self, action: Callable[[], None]) -> None:
        """Runs an action at the end of the next round."""
        self._after_next_round.append(action)

    def begin_round(self) -> None:
        """Makes a round of all that is queued. The previous one must have ended."""
        self._left_in_round = len(self._queue)
        self._after_round, self._after_next_round = self._after_next_round, []
        if not self._left_in_round:
            self._end_round()

    def advance(self) -> None:
        """Sends the next part."""
        self._room = PUSHES_AT_A_TIME
        self._send()

    def clear(self) -> None:
        """Drops the queue. The next round has to invalidate everything."""
        self._queue.clear()
        self._waiting_keys = self._left_in_round = 0
        self._after_next_round[:0] = self._after_round
        self._after_round = []

    def _end_round(self) -> None:
        actions, self._after_round = self._after_round, []
        for action in actions:
            action()

    def _send(self) -> None:
        while self._queue and self._room > 0:
            invalidation, receivers, size = self._queue[0]
            receiver = next(receivers, None)
            if receiver is None:
                self._queue.popleft()
                self._waiting_keys -= size
                self._room -= invalidation.length // _KEYS_PER_PUSH
                if self._left_in_round:
                    self._left_in_round -= 1
                    if not self._left_in_round:
                        self._end_round()
            else:
                self._room -= 1
                if receiver in self._trackers:
                    self._sender.send(self._trackers[receiver], invalidation)
