"""Routes the requests of one application connection (a *caller*) to links, with any driver.

A *link* (`CommandLink`) delivers requests to the cluster. Callers with the same `Profile` (login,
database and so on) share a link and its batches. Because the profile includes the login, a caller
with a wrong password can never use a link that is already logged in. A caller also opens a private
link for its first blocking command or node-level command.

In Redis, a connection stays logged in when its password is removed. To match that, a caller with a
password opens its private link with its first request. It continues on that link if a shared link
cannot log in.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from mypy_extensions import mypyc_attr

from quorate.client.core.engine.interface import CoreDriver, DriverCall
from quorate.client.core.engine.route import Profile
from quorate.client.core.errors import AuthenticationError
from quorate.client.core.pipelines.client_state import ClientState
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.link import CommandLink, put_back_on
from quorate.client.core.pipelines.requests import LinkRequest, RequestPlan, Words

MAX_HELD_LINKS = 16
"""A caller that changes its profile keeps this many shared links: one for each database."""


@mypyc_attr(native_class=False)  # for weak references
class SharedLinks[LinkDriver: CoreDriver[CommandLink]]:
    """The links that callers share, by profile.

    No lock is needed. At worst, a link is closed just as a caller acquires it, and then reconnects.

    Args:
        new_link: returns the driver of a new `CommandLink`.
    """

    def __init__(self, new_link: Callable[[Profile], LinkDriver]) -> None:
        self.new_link = new_link
        self._links: dict[Profile, LinkDriver] = {}
        self._holders: dict[LinkDriver, set[object]] = {}

    def acquire(self, profile: Profile, holder: object) -> LinkDriver:
        link = self._links.get(profile) or self._links.setdefault(profile, self.new_link(profile))
        self._holders.setdefault(link, set()).add(holder)
        return link

    def release(self, profile: Profile, link: LinkDriver, holder: object) -> None:
        holders = self._holders.get(link, set())
        holders.discard(holder)
        if holders:
            return
        self._holders.pop(link, None)
        self._links.pop(profile, None)
        link.post(CommandLink.close)


class RedisCaller[LinkDriver: CoreDriver[CommandLink]]:
    """One application connection, which makes one call at a time.

    Args:
        shares: if False, all requests use the caller's private link.
        logs_in: if True, the first request uses the private link, so that this link logs in while
            the password is still valid.
    """

    def __init__(
        self,
        state: ClientState,
        links: SharedLinks[LinkDriver],
        *,
        shares: bool = True,
        logs_in: bool = False,
    ) -> None:
        self.state = state
        self._links = links
        self._may_share = shares
        self._logs_in = logs_in
        self._shares = shares  # also False while only the private link is logged in
        self._name = object()  # the links must not keep a dropped caller alive
        self._held: dict[Profile, LinkDriver] = {}
        self._own: LinkDriver | None = None
        self._own_pop: LinkRequest | None = None  # the private link's last request, if a pop
        self._pending: tuple[LinkDriver, DriverCall] | None = None

    @property
    def has_links(self) -> bool:
        return self._own is not None or bool(self._held)

    def start(
        self,
        commands: list[Words],
        now: int,
        on_end: Callable[[Any], object],
        deadline: int | None = None,
    ) -> None:
        """Starts a call without blocking.

        `on_end` receives the result or exception of `ClientState.call`, possibly before this method
        returns. After an exception, call `leave`.
        """
        self._advance(self.state.call(commands, now), on_end, deadline, None)

    def _advance(
        self,
        plan: RequestPlan[list[Any]],
        on_end: Callable[[Any], object],
        deadline: int | None,
        result: object,
    ) -> None:
        refused = self._take_refused(result) if type(result) is NoRouteError else None
        self._pending = None
        try:
            request = refused or plan.send(result)
        except StopIteration as end:
            result = end.value
        except Exception as error:  # noqa: BLE001 - it is this caller's, not the driver's
            result = error
        else:
            call = DriverCall(request, deadline, partial(self._advance, plan, on_end, deadline))
            link = self._link_for(request)
            self._pending = link, call
            link.submit(call)
            return
        on_end(result)

    def run(
        self, plan: RequestPlan[list[Any]], execute: Callable[[LinkDriver, DriverCall], object]
    ) -> list[Any]:
        """Runs a `ClientState.call` with a blocking driver. After an exception, call `leave`."""
        try:
            request = next(plan)
            while True:
                self._pending = link, call = self._link_for(request), DriverCall(request)
                result = execute(link, call)
                if type(result) is not NoRouteError or not self._take_refused(result):
                    request = plan.send(result)
        except StopIteration as end:
            self._pending = None
            replies: list[Any] = end.value
            return replies

    def _take_refused(self, failure: NoRouteError) -> LinkRequest | None:
        """Switches to the private link for all requests if a shared link could not log in.

        Returns the request to retry on the private link, or None if the failure stands.
        """
        if self._pending is None or not isinstance(failure.refusal, AuthenticationError):
            return None
        link, call = self._pending
        request: LinkRequest = call.request
        if self._own in (None, link) or request.may_be_executed:
            return None
        self._shares = False
        return request

    def cancel(self, now: int) -> None:
        """Interrupts a blocking command. Any element that it has just popped is put back.

        The call then raises `NotExecutedError`, provided that it has had no effect. Another thread
        may call this method.
        """
        request = self.state.sender.cancel(now)
        if request is not None and (pending := self._pending) is not None:
            pending[0].post(lambda link, now: link.interrupt(request, now))

    def leave(self) -> list[LinkDriver]:
        """Abandons the current or last call, whose replies will not reach the application.

        Popped elements are put back. Returns the links that may still be putting back the elements
        of blocking pops.
        """
        pending, self._pending = self._pending, None
        pops, self.state.sender.pops = self.state.sender.pops, []
        self.state.drop_queue()
        used = []
        if pending is not None and pending[1].request not in pops:
            link, call = pending
            link.abandon(call)
            used.append((link, call.request))
        logged_in = self._own if self._logs_in and pops == [self._own_pop] else None
        for request in reversed(pops):
            link = logged_in or self._shared_link(request.profile)
            link.post(partial(put_back_on, request))
            used.append((link, request))
        if (own := self._take_own()) is not None:
            own.post(CommandLink.release)
        return [link for link, request in used if request.is_private and request.is_write]

    def close(self) -> list[LinkDriver]:
        """Releases the caller's links and returns them. Current and later calls still work."""
        own = self._take_own()
        held, self._held = self._held, {}
        for profile, link in list(held.items()):
            self._links.release(profile, link, self._name)
        if own is None:
            return [*held.values()]
        own.post(CommandLink.close)
        return [own, *held.values()]

    def _take_own(self) -> LinkDriver | None:
        own, self._own, self._own_pop, self._shares = self._own, None, None, self._may_share
        return own

    def _link_for(self, request: LinkRequest) -> LinkDriver:
        if self._shares and not request.is_private and (not self._logs_in or self._own):
            return self._held.get(request.profile) or self._shared_link(request.profile)
        self._own_pop = request if request.has_pops else None
        own = self._own = self._own or self._links.new_link(request.profile)
        return own

    def _shared_link(self, profile: Profile) -> LinkDriver:
        held = self._held
        if profile not in held:
            if len(held) >= MAX_HELD_LINKS:
                self._links.release(*held.popitem(), self._name)
            held[profile] = self._links.acquire(profile, self._name)
        return held[profile]
