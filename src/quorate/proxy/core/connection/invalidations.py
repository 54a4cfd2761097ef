"""Delivers invalidations to a client, so that each of them follows the value that it replaces.

Invalidations arrive on a pinned link. A value may arrive on another link, or wait in the proxy. If
its invalidation reached the client only before it, the value would stay in the cache for good.
Three rules prevent that:

1. **An invalidation never waits**, because the reply before it may take any time.
2. **An invalidation that may have overtaken a value is repeated after that value.** With
   `REDIRECT`, the two use different sockets, so the value must have left the proxy first.
3. **A value that no node tracks is invalidated right after its reply.** A script's reply is
   usually tracked, but it may depend on undeclared keys, so the cache is emptied a while later.
"""

from typing import Final

from quorate.proxy.core.links.client_links import ClientLinks
from quorate.proxy.core.links.execution import ClientExecution, LinkCall
from quorate.proxy.core.links.pinned import INVALIDATION_HEADS, PinState, PushedInvalidation
from quorate.proxy.core.links.shared import ProxyHost
from quorate.proxy.core.stream.output import ClientOutput
from quorate.wire.resp_reply import encode_push

MAX_REPEATED_BYTES: Final = 64 * 1024
"""If the keys to repeat take more memory than this, the whole cache is invalidated instead."""
REPEAT_US: Final = 1_000_000
"""How often redirected invalidations are repeated while the tracking client's socket is full."""
MAX_DOUBT_US: Final = 10_000_000
"""How long a cache may keep a value that is perhaps not tracked."""
_KEY_OVERHEAD_BYTES: Final = 100


class ClientInvalidations:
    """The invalidations for one client's reads, and those that other clients redirect to it."""

    def __init__(
        self, host: ProxyHost, links: ClientLinks, execution: ClientExecution, output: ClientOutput
    ) -> None:
        self._host = host
        self._links = links
        self._execution = execution
        self._output = output
        self._target: ClientInvalidations | None = None
        self.sources: dict[ClientInvalidations, None] = {}  # those whose target this client is
        self._expects_values = False
        self._owed: dict[bytes, None] | None = {}
        """The keys to invalidate after the replies that are under way; None for all keys."""
        self._owed_bytes = 0
        self._has_timer = False
        self._doubts_replies = False
        self._will_empty = False

    def redirect_to(self, target: ClientInvalidations | None) -> None:
        if self._target is not None:
            del self._target.sources[self]
        self._target = target
        if target is not None:
            target.sources[self] = None

    # ------------------------------------------------------------------ the current command

    def expect_values(self) -> None:
        """Notes that the next replies may contain values that an invalidation can overtake."""
        self._expects_values = True

    def doubt_replies(self) -> None:
        """Empties the cache within `MAX_DOUBT_US` after the replies that are under way."""
        self._doubts_replies = True

    def send_after_replies(self, keys: list[bytes] | None) -> None:
        """Invalidates these keys, or all for None, after the replies that are under way."""
        owed = self._owed
        if keys is None or owed is None:
            self._owed = None
            return
        for key in keys:
            if key not in owed:
                owed[key] = None
                self._owed_bytes += _KEY_OVERHEAD_BYTES + len(key)
        if self._owed_bytes > MAX_REPEATED_BYTES:
            self._owed = None

    def note_replies(self) -> None:
        """Sends what has to follow the replies that were just added to the output."""
        if self._doubts_replies and not self._will_empty:
            self._will_empty = True
            self._host.call_later(MAX_DOUBT_US, self._empty)
        self._expects_values = self._doubts_replies = False
        if self.is_interrupted or (self._target is not None and self._target.is_interrupted):
            self._owed = None
        self._send_owed()

    # ------------------------------------------------------------------ the pinned link

    @property
    def is_interrupted(self) -> bool:
        """Whether the client relies on a pinned link that has no node."""
        pin = self._links.pin
        if pin is None or not (pin.core.is_tracking or self.sources):
            return False
        return pin.state is PinState.LOST or pin.core.current_server is None

    def receive(self, invalidation: PushedInvalidation) -> None:
        self._output.add_invalidation(invalidation.data)
        if self._target is None and self._expects_values:
            self.send_after_replies(invalidation.keys)
        for source in self.sources:
            source.note_redirected(invalidation.keys)

    def note_redirected(self, keys: list[bytes] | None) -> None:
        """Notes that the target has received an invalidation, perhaps for this client."""
        wait = self._execution.waits_for
        is_reading = isinstance(wait, LinkCall) and wait.link is self._links.pin
        if self._expects_values or is_reading or self._output.unsent_bytes:
            self.send_after_replies(keys)
            self._repeat_later()

    def note_lost_pin(self) -> None:
        """Empties the cache, because closing its connection may have to wait for a reply."""
        if self.is_interrupted:
            self.push(None)
            if self._target is not None:
                self._target.push(None)

    # ------------------------------------------------------------------ sending

    def push(self, keys: list[bytes] | None) -> None:
        """Sends an invalidation at once, if the client can tell it from a reply."""
        self._add(keys)
        self._output.flush()

    def _empty(self) -> None:
        self._will_empty = False
        if self._target is not None:
            self._target.push(None)
            self.note_redirected(None)
        elif self._links.tracking_pin is not None:
            self.push(None)

    def _add(self, keys: list[bytes] | None) -> None:
        pin, protocol = self._links.pin, self._links.profile.protocol
        if pin is not None and pin.state is PinState.LIVE:
            protocol = pin.core.protocol  # this changes only with the reply to `HELLO`
        if protocol == 3:
            self._output.add_invalidation(encode_push([*INVALIDATION_HEADS[0], keys], 3))
        elif self._links.is_subscribed:
            self._output.add_invalidation(encode_push([*INVALIDATION_HEADS[1], keys], 2))

    def _send_owed(self) -> None:
        owed, target = self._owed, self._target
        if owed is not None and not owed:
            return
        keys = None if owed is None else list(owed)
        if target is None:
            self._add(keys)
        else:
            self._output.flush()
            target.push(keys)
            if self._output.unsent_bytes or not self._execution.is_idle:
                self._repeat_later()
                return
        self._owed, self._owed_bytes = {}, 0

    def _repeat_later(self) -> None:
        if not self._has_timer and self._output.unsent_bytes:
            self._has_timer = True
            self._host.call_later(REPEAT_US, self._repeat)

    def _repeat(self) -> None:
        self._has_timer = False
        if self._target is not None:
            self._send_owed()
