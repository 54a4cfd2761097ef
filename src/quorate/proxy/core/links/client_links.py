"""Manages the links that one proxy client uses, and picks a link for each request.

A *link* delivers requests to the cluster, and retries them safely. Most requests use a link that
is shared with other clients. Some, such as blocking commands and subscriptions, need their own.
"""

from quorate.client.core.engine.route import Profile
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.requests import FREELY, IN_SESSION, LinkRequest
from quorate.client.core.pipelines.sender import Sender
from quorate.client.core.pipelines.waiting import BlockingCalls
from quorate.proxy.core.links.pinned import Pin, PinOwner
from quorate.proxy.core.links.shared import (
    DrivenLink,
    ProxyHost,
    ProxyLinks,
    ReplyMeter,
    reply_bytes,
    user_of,
)
from quorate.proxy.core.links.waiters import SHORT_SLICE_US


class ClientLinks:
    """A client sends most requests on the shared link for its profile.

    It may have two more links:

    * its *own* link, for blocking commands and for changes that no session can retry;
    * a *pin*, for subscriptions, `MONITOR`, and the reads that a node has to track.

    Args:
        own_meter: counts the replies that arrive on the own link.
    """

    def __init__(self, host: ProxyHost, shared: ProxyLinks, own_meter: ReplyMeter) -> None:
        self.sender = Sender(Profile(), None)
        """Builds the requests. Its profile is the client's login, database and protocol."""
        self.blocking = BlockingCalls(self.sender, SHORT_SLICE_US)
        self.pin: Pin | None = None
        self._host = host
        self._shared = shared
        self._own: tuple[Profile, DrivenLink] | None = None
        self._own_meter = own_meter

    @property
    def profile(self) -> Profile:
        return self.sender.profile

    def use_profile(self, profile: Profile) -> None:
        self.sender.profile = profile

    @property
    def has_written(self) -> bool:
        """Whether the current execution may have changed something, or may still do so."""
        return self.sender.has_written

    def limit_outages(self, timeout_us: int, current: LinkRequest | None) -> None:
        """Makes this and all later requests fail after an outage of this length."""
        self.sender.timeout_us = timeout_us
        if current is not None:
            current.timeout_us = timeout_us

    @property
    def is_subscribed(self) -> bool:
        return self.pin is not None and self.pin.core.is_subscribed

    @property
    def user(self) -> bytes:
        return user_of(self.sender.profile)

    @property
    def tracking_pin(self) -> Pin | None:
        return self.pin if self.pin is not None and self.pin.is_tracking else None

    def count_replies(self, request: LinkRequest | None) -> int:
        """Returns the size of replies not yet added to the output, given the current request."""
        size = 0 if self.pin is None else self.pin.buffered_bytes
        if request is not None and request.replies:
            size += reply_bytes(request)
        if request is not None and request.is_private:
            size += self._own_meter.partial_bytes
        return size

    def link_for(self, request: LinkRequest) -> DrivenLink | Pin:
        if request.is_private:
            return self.own_link()
        if self.pin is not None and self.pin.is_tracking and request.repeat is not IN_SESSION:
            return self.pin
        if request.repeat is FREELY:
            return self._shared.for_data.get_for_read(request.profile)
        return self._shared.for_data.get(request.profile)

    def own_link(self) -> DrivenLink:
        profile = self.sender.profile
        if self._own is None or self._own[0] != profile:
            self.release_own_link()
            self._own = profile, self._shared.new_link(profile, self._own_meter)
        return self._own[1]

    @property
    def is_own_link_connected(self) -> bool:
        if self._own is None or self._own[0] != self.sender.profile:
            return False
        return self._own[1].core.current_server is not None

    def release_own_link(self) -> None:
        """Releases the client's own link, which still resolves its outstanding takes."""
        if self._own is not None:
            self._own[1].post(CommandLink.release)
            self._own = None

    def pinned(self, owner: PinOwner, server: str | None = None) -> Pin:
        """Returns or creates the pin. A new pin tries `server` first, or the last known leader."""
        if self.pin is None:
            route = self._shared.route
            route = route._replace(
                profile=self.sender.profile, first=server or route.cluster.leader
            )
            self.pin = Pin(self._host, route, self._shared, owner)
        return self.pin

    def unpin(self) -> None:
        if self.pin is not None:
            self.pin.release()
            self.pin = None

    def close(self) -> None:
        self.release_own_link()
        self.unpin()
        self.sender = Sender(self.sender.profile, None)  # the old one keeps its request's replies
        self.blocking = BlockingCalls(self.sender, SHORT_SLICE_US)
