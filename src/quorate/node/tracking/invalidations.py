"""Sends invalidations: to a tracker's own connection, or to the one that it redirects to.

An invalidation that overtook the reply with the old value would leave that value in the cache. On
the tracker's own connection `Connection.push` prevents this. A redirected invalidation is held
until the tracker's earlier requests have their replies.
"""

from typing import Final

from quorate.node.connections.connection import Connection, ReplySlot
from quorate.node.connections.tracker import Tracker
from quorate.wire.resp_reply import RespVersion, encode_push

MAX_HELD_KEYS: Final = 100_000
"""Beyond this, redirected invalidations do not wait for replies, as in Redis."""
_CHANNEL: Final = b"__redis__:invalidate"


class Invalidation:
    """A message, which is encoded once for all trackers that get it.

    Args:
        keys: the keys to drop from the cache; None for all.
    """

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


class InvalidationSender:
    """Sends the invalidations of one node.

    Args:
        connections: all connections of the node, by id.
    """

    def __init__(self, connections: dict[int, Connection]) -> None:
        self._connections = connections
        self._held: dict[ReplySlot, list[tuple[Tracker, Invalidation]]] = {}
        self._held_keys = 0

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
