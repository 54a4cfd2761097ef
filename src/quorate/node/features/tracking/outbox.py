"""Sends cache invalidations to `CLIENT TRACKING` clients, in the right order relative to replies.

An invalidation goes to the tracking client's (the *tracker's*) own connection, or to the connection
that it redirects to. If it overtook the reply with the old value, that value would stay in the
cache. On the tracker's own connection, `Connection.push` prevents this. A redirected invalidation
is held until the tracker's earlier requests have their replies.

One log entry may change many keys, each with many trackers. So an invalidation is sent immediately
only while the turn's work budget lasts, and otherwise waits in a queue. The queue might never
become empty, so it is sent in *rounds*, each covering what was queued when the round started.
During a round, changes accumulate for the next broadcast. A read that is confirmed meanwhile, or a
write that is applied, waits until the end of the next round, so that its reply follows the
invalidations for all earlier writes.

A write's reply must not be sent before its invalidations. So a turn's output starts with the
connections that receive invalidations. If an invalidation is still waiting behind another reply, it
keeps its position, because that reply may contain the old value, and a copy is sent immediately.

Two rules limit how long a cache stays stale. Both are applied every `MAX_WAIT_US`:

* If an invalidation is still waiting behind a reply, a copy is sent. A full socket gets a single
  invalidation of all keys instead, so that its buffer does not grow.
* A tracker is *in doubt* if an invalidation could not be sent to it, or may have overtaken one of
  its replies. Its whole cache is invalidated. That invalidation may leave it in doubt again.

A full socket does not cause a disconnect. The client would notice that no sooner than the
invalidation, and might retry its writes.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterator
from typing import Final

from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.memory import Pushes
from quorate.node.connections.state import Tracker
from quorate.wire.resp_reply import RespVersion, encode_push

MAX_WAIT_US: Final = 1_000_000
"""The longest time for which an invalidation waits before the client is told in another way."""
MAX_HELD_KEYS: Final = 100_000
"""With this many keys held, redirected invalidations stop waiting for replies, as in Redis."""
_CHANNEL: Final = b"__redis__:invalidate"

PUSHES_AT_A_TIME: Final = 1_000
MAX_WAITING_KEYS: Final = 100_000
"""If more keys than this are queued, the node invalidates every tracker's whole cache instead."""
MAX_COPIED_BYTES: Final = 128 * 1024
"""If a connection's queued pushes exceed this, it gets one full invalidation instead of copies."""
_PUSHES_PER_SEND: Final = 3
"""The system call for a connection takes about as long as this many pushes."""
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


EVERYTHING: Final = Invalidation(None)
_HEADS: Final = (
    b">2\r\n$10\r\ninvalidate\r\n",
    b"*3\r\n$7\r\nmessage\r\n$%d\r\n%b\r\n" % (len(_CHANNEL), _CHANNEL),
)


class InvalidationOutbox:
    """Queues invalidations until they reach all their trackers. Ended trackers are skipped."""

    def __init__(
        self, trackers: dict[int, Tracker], connections: dict[int, Connection], pushes: Pushes
    ) -> None:
        self.due_at: int | None = None
        """When `MAX_WAIT_US` has passed; None if nothing waits. Read-only."""
        self._pushes = pushes
        self._receivers: dict[Connection, int] = {}
        """The connections with unsent invalidations, and the bytes of those from this turn."""
        self._ending: dict[Connection, None] = {}
        """The connections that will close. Each reply to a write empties their caches."""
        self._emptied: set[Connection] = set()
        """The connections whose socket is full, and whose unsent output ends with `EVERYTHING`."""
        self._in_doubt: dict[Tracker, None] = {}
        self._redirected: dict[Tracker, None] = {}
        """The trackers whose invalidations were redirected since the last `begin_turn`."""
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
        """Starts a round with everything that is queued. The previous round must have ended."""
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
                self._push(connection, invalidation)
            else:
                self._in_doubt[tracker] = None
            return
        slot = connection.last_awaited_slot
        if slot is None or not _is_awaited(slot):
            self._redirect(tracker, invalidation)
        elif self._held_keys >= MAX_HELD_KEYS:
            self._in_doubt[tracker] = None
            self._redirect(tracker, invalidation)
        else:
            self._held.setdefault(slot, []).append((tracker, invalidation))
            self._held_keys += invalidation.length

    def release_held(self) -> None:
        """Sends the invalidations that no longer wait for a reply."""
        for slot in [slot for slot in self._held if not _is_awaited(slot)]:
            held, earlier = self._held.pop(slot), slot.connection.awaited_slot_before(slot)
            if earlier is not None and _is_awaited(earlier):
                self._held.setdefault(earlier, []).extend(held)
                continue
            for tracker, invalidation in held:
                self._held_keys -= invalidation.length
                self._redirect(tracker, invalidation)

    def _redirect(self, tracker: Tracker, invalidation: Invalidation) -> None:
        target = self._target_of(tracker)
        if target is not None:
            if _takes_pushes(target):
                self._push(target, invalidation)
                self._redirected[tracker] = None
            if not _takes_pushes(target) or self._has_full_socket(tracker):
                self._in_doubt[tracker] = None
            return
        tracker.is_redirect_broken = True
        own = self._connections.get(tracker.connection_id)
        if own is not None and own.state.protocol == 3:
            own.push(encode_push([b"tracking-redir-broken", tracker.options.redirect], 3))

    def _has_full_socket(self, tracker: Tracker) -> bool:
        connection = self._connections.get(tracker.connection_id)
        return connection is not None and not connection.is_writable

    def _target_of(self, tracker: Tracker) -> Connection | None:
        return self._connections.get(tracker.options.redirect or tracker.connection_id)

    def _push(self, connection: Connection, invalidation: Invalidation) -> None:
        if connection.is_closing:  # it takes no more pushes, but may stay open for its last replies
            self._ending[connection] = None
            return
        message = invalidation.encode(connection.state.protocol)
        earlier_bytes = self._receivers.get(connection, 0)
        if not earlier_bytes:
            self._room -= _PUSHES_PER_SEND
        self._receivers[connection] = earlier_bytes + len(message)
        connection.push(message)
        connection.activate()

    def send_last(self, tracker: Tracker) -> None:
        """Empties the cache of a tracker that ends: now, and with each later reply to a write."""
        self.send(tracker, EVERYTHING)
        if (target := self._target_of(tracker)) is not None:
            self._ending[target] = None

    def forget(self, connection: Connection) -> None:
        self._receivers.pop(connection, None)
        self._ending.pop(connection, None)
        self._emptied.discard(connection)
        if connection.state.tracker is not None:
            self._in_doubt.pop(connection.state.tracker, None)

    # ------------------------------------------------------------------ the output of a turn

    def begin_turn(self, now: int) -> None:
        """Empties the caches of the trackers in doubt, if that is due."""
        for tracker in self._redirected:
            if self._has_full_socket(tracker):  # it has not taken the last turn's replies
                self._in_doubt[tracker] = None
        self._redirected.clear()
        if self._in_doubt and self._is_due(now):
            in_doubt, self._in_doubt = self._in_doubt, {}
            self.add(EVERYTHING, [tracker.id for tracker in in_doubt])

    def end_turn(self, replies: list[tuple[int, bytes]], now: int, *, answers_writes: bool) -> None:
        """Adds the necessary copies to a turn's output, and puts the invalidations first."""
        if self._emptied:
            served = {connection_id for connection_id, _ in replies}
            self._emptied = {
                each for each in self._emptied if not each.is_writable and each.id not in served
            }
        is_due = self._is_due(now)
        copies = self._copies() if answers_writes or is_due else {}
        for connection in copies:
            if not connection.is_writable:
                self._emptied.add(connection)
        self._put_first(replies, copies)
        if not (self._receivers or self._held or self._ending or self._in_doubt):
            self.due_at = None
        elif is_due or self.due_at is None:
            self.due_at = now + MAX_WAIT_US

    def _is_due(self, now: int) -> bool:
        return self.due_at is not None and now >= self.due_at

    def _put_first(self, replies: list[tuple[int, bytes]], copies: dict[Connection, bytes]) -> None:
        """Orders the output by connection: only invalidations, then mixed, then the rest."""
        receivers = dict.fromkeys(copies, 0) | self._receivers
        if not receivers:
            return
        self._receivers = {each: 0 for each in self._receivers if each.push_bytes}
        outputs: dict[int, list[bytes]] = {each.id: [] for each in receivers}
        alone: list[tuple[int, bytes]] = []
        mixed: list[tuple[int, bytes]] = []
        rest = [reply for reply in replies if reply[0] not in outputs]
        for connection_id, data in replies:
            if connection_id in outputs:
                outputs[connection_id].append(data)
        for connection, pushed_bytes in receivers.items():
            output = outputs[connection.id]
            has_replies = bool(output) and (
                not output[0].startswith(_HEADS) or sum(map(len, output)) > pushed_bytes
            )
            has_ended = connection.is_closing and connection.is_idle and not output
            if copies.get(connection) and not has_ended:
                output.append(copies[connection])
            if output:
                (mixed if has_replies else alone).append((connection.id, b"".join(output)))
        replies[:] = alone + mixed + rest

    def _copies(self) -> dict[Connection, bytes]:
        """Returns the invalidations that could not leave in this turn."""
        copies: dict[Connection, bytearray] = {}
        emptied = self._ending.copy()
        for connection in self._receivers:
            if connection.push_bytes > _room_for_copies(connection):
                emptied[connection] = None
            elif waiting := self._pushes.waiting_for(connection.id):
                copies[connection] = bytearray().join(m for m in waiting if m.startswith(_HEADS))
        for held in self._held.values():
            for tracker, invalidation in held:
                target = self._target_of(tracker)
                if target is None or target in emptied:
                    break
                copy = copies.setdefault(target, bytearray())
                copy += invalidation.encode(target.state.protocol)
                if len(copy) > _room_for_copies(target):
                    emptied[target] = None
        return {
            each: EVERYTHING.encode(each.state.protocol) if each in emptied else bytes(copies[each])
            for each in (*copies, *emptied)
            if each not in self._emptied and _takes_pushes(each)
        }


def _room_for_copies(connection: Connection) -> int:
    return MAX_COPIED_BYTES if connection.is_writable else 0


def _takes_pushes(connection: Connection) -> bool:
    return connection.state.protocol == 3 or connection.state.is_subscribed


def _is_awaited(slot: ReplySlot) -> bool:
    """Whether a reply is still to come, and its client is reading."""
    return slot.reply is None and slot.connection.is_writable and not slot.connection.is_gone
