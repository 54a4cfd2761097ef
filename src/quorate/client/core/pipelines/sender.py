"""Builds the link requests for one call, and tracks whether the call may have changed data.

A call, such as a pipeline, can take several requests. If one of them fails, this tracking decides
between `NotExecutedError` and `OutcomeUnknownError`.
"""

import copy
from typing import Any

from quorate.client.core.engine.route import Profile
from quorate.client.core.errors import NotExecutedError, OutcomeUnknownError, is_error
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.replies import value_of
from quorate.client.core.pipelines.requests import (
    CANCELLED_TIMEOUT_US,
    FREELY,
    IN_SESSION,
    UNKNOWN,
    LinkRequest,
    Repeat,
    RequestPlan,
    Words,
)
from quorate.client.core.pops import POPS


class Sender:
    """Builds the requests of one connection, for one call at a time.

    If a request fails, the generator that yielded it raises the error.
    """

    def __init__(self, profile: Profile, timeout_us: int | None) -> None:
        self.profile = profile
        self.timeout_us = timeout_us
        """How long to retry while nodes keep failing; None for no limit."""
        self.generation: int | None = None
        """The `ClusterPin.generation` of the cluster that answered last."""
        self._request: LinkRequest | None = None
        self._had_written = False  # `has_written` before the last `attempt`
        self.begin(0)

    def begin(self, now: int) -> None:
        """Resets the state for a new call."""
        self.now = now
        self.has_written = False
        """Whether a command in this call may have changed something, or may still do so."""
        self.cancelled_at: int | None = None
        self.pops: list[LinkRequest] = []
        """This call's answered requests that may have popped elements."""

    def cancel(self, now: int) -> LinkRequest | None:
        """Marks the call's current and later requests as cancelled; returns the current one.

        Any thread may call this method.
        """
        self.cancelled_at = now
        if (request := self._request) is not None:
            request.is_cancelled, request.gives_up_at = True, now + CANCELLED_TIMEOUT_US
        return request

    def error_for(self, failure: NoRouteError) -> Exception:
        """Returns the exception that describes the call's outcome after this failure."""
        if self.has_written:
            return OutcomeUnknownError(f"{UNKNOWN} ({failure})")
        if failure.refusal is not None:
            return copy.copy(failure.refusal)  # other callers raise it too
        return NotExecutedError(f"the call was not executed ({failure})")

    def request(self, commands: list[Words], repeat: Repeat) -> LinkRequest:
        """Returns a request for `send`. Once a call has written, it cannot switch clusters."""
        generation = self.generation if self.has_written else None
        return LinkRequest(commands, repeat, self.profile, self.timeout_us, generation)

    def send(self, request: LinkRequest) -> RequestPlan[list[Any]]:
        self._request = request
        if self.cancelled_at is not None:
            self.cancel(self.cancelled_at)
        result: list[Any] | Exception = yield request
        self._request, self.now = None, request.progress_at
        if isinstance(result, Exception):
            self.has_written |= request.may_be_executed
            raise result
        if request.has_pops:
            self.pops.append(request)
        self.generation = request.generation
        self.has_written |= request.repeat is not FREELY
        return result

    def read(self, commands: list[Words]) -> RequestPlan[list[Any]]:
        return self.send(self.request(commands, FREELY))

    def write(self, commands: list[Words]) -> RequestPlan[list[Any]]:
        request = self.request(commands, IN_SESSION)
        for command in commands:
            if command[0].upper() in POPS:
                request.has_pops = True
        return self.send(request)

    def attempt(self, command: Words, *, is_pop: bool) -> RequestPlan[Any]:
        """Tries a blocking command without waiting. A nil or error reply means no change."""
        self._had_written = self.has_written
        request = self.request([command], IN_SESSION)
        request.is_private, request.has_pops = True, is_pop
        (reply,) = yield from self.send(request)
        if (value := value_of(reply)) is None or is_error(value):
            self.has_written = self._had_written
            if request.has_pops:
                self.pops.pop()
        return reply

    def undo(self, command: Words) -> RequestPlan[None]:
        """Sends the write that puts back what the last attempt has popped."""
        request = self.request([command], IN_SESSION)
        request.is_private = request.is_put_back = True
        self.pops.pop()
        (reply,) = yield from self.send(request)
        if is_error(error := value_of(reply)):
            raise OutcomeUnknownError(f"what was popped from {command[1]!r} is lost: {error}")
        self.has_written = self._had_written
