"""Sends invalidations: to a tracker's own connection, or to the one that it redirects to.

An invalidation that overtook the reply with the old value would leave that value in the cache. On
the tracker's own connection `Connection.push` prevents this. A redirected invalidation is held
until the tracker's earlier requests have their replies.

An entry may change many keys, each with many trackers. So an invalidation leaves at once only while
the turn has room, and otherwise waits in a queue. The queue may never be empty, so it is sent in
*rounds*: each has what was queued when it began. During a round, changes collect for the next
broadcast. A read that is confirmed meanwhile waits for the end of the next round, so that its reply
follows the invalidations of all earlier writes.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterator
from typing import Final

from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.state import Tracker
from quorate.wire.resp_reply import RespVersion, encode_push

MAX_HELD_KEYS: Final = 100_000
"""Beyond this, redirected invalidations do not wait for replies, as in Redis."""
_CHANNEL: Final = b"__redis__:invalidate"

PUSHES_AT_A_TIME: Final = 1_000
MAX_WAITING_KEYS: Final = 100_000
"""Beyond this, the node invalidates all keys of all trackers instead."""
_KEYS_PER_PUSH: Final = 8
"""Encoding this many keys takes about as long as one push."""
_RECEIVERS_PER_KEY: Final = 8
"""This many waiting receivers count as one key."""


class Invalidation:
    """The keys to drop from a cache; None for all. It is encoded once for all its trackers."""

    def __init__(self, keys: list[bytes] | None) -> None:
        self.length = 1 if keys is None else len(keys)
        self._keys = keys
        self._encoded: dict[int, bytes] = {}

    def encode(self, protocol: RespVersion) -> bytes:
        encoded = self._encoded.get(protocol)
        if encoded is None:
            head = [b"invalidate"] if protocol == 3 else [b"message", _CHANNEL]
            encoded = self._encoded[protocol] = encode_push([*head, self._keys], protocol)
        return encoded


class InvalidationOutbox:
    """The invalidations that have not reached all of their trackers. An ended tracker gets none."""

    def __init__(self, trackers: dict[int, Tracker], connections: dict[int, Connection]) -> None:
        self._trackers = trackers
        self._connections = connections
        self._held: dict[ReplySlot, list[tuple[Tracker, Invalidation]]] = {}
        self._held_keys = 0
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
        self._send_queued()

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
        self._send_queued()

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

    def _send_queued(self) -> None:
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
                    self.send(self._trackers[receiver], invalidation)

    # ------------------------------------------------------------------ one tracker

    @property
    def is_holding(self) -> bool:
        return bool(self._held)

    @property
    def can_release(self) -> bool:
        return not all(map(_is_awaited, self._held))

    def send(self, tracker: Tracker, invalidation: Invalidation) -> None:
        connection = self._connections[tracker.connection_id]
        if not tracker.options.redirect:
            if connection.state.protocol == 3:  # RESP2 cannot tell a push from a reply
                connection.push(invalidation.encode(3))
            return
        slot = connection.last_awaited_slot
        if slot is None or not _is_awaited(slot) or self._held_keys >= MAX_HELD_KEYS:
            self._redirect(tracker, invalidation)
        else:
            self._held.setdefault(slot, []).append((tracker, invalidation))
            self._held_keys += invalidation.length

    def release_held(self) -> None:
        """Sends the invalidations that no longer wait for a reply."""
        for slot in [slot for slot in self._held if not _is_awaited(slot)]:
            for tracker, invalidation in self._held.pop(slot):
                self._held_keys -= invalidation.length
                self._redirect(tracker, invalidation)

    def _redirect(self, tracker: Tracker, invalidation: Invalidation) -> None:
        target = self._connections.get(tracker.options.redirect or tracker.connection_id)
        if target is not None:
            if target.state.protocol == 3 or target.state.is_subscribed:
                target.push(invalidation.encode(target.state.protocol))
            return
        tracker.is_redirect_broken = True
        own = self._connections.get(tracker.connection_id)
        if own is not None and own.state.protocol == 3:
            own.push(encode_push([b"tracking-redir-broken", tracker.options.redirect], 3))


def _is_awaited(slot: ReplySlot) -> bool:
    """Whether a reply is still to come, and its client is reading."""
    return slot.reply is None and slot.connection.is_writable and not slot.connection.is_gone
