"""What the blocking and the asynchronous handle share: everything that does not wait."""

import math
from collections.abc import Callable
from typing import Generic, ParamSpec, TypeVar

from quorate.classes.replicated import Replicated
from quorate.embedded.class_calls import ClassCalls
from quorate.embedded.events import EventListener
from quorate.embedded.link import MAX_LEADER_EVENTS, NodeLink

ClassT_co = TypeVar("ClassT_co", bound=Replicated, covariant=True)
ResultT = TypeVar("ResultT")
Parameters = ParamSpec("Parameters")


def check_timeout(seconds: float | None) -> float | None:
    """Returns a timeout, or None for none.

    Raises:
        ValueError: it is not positive.
    """
    if seconds is not None and not seconds > 0:  # also NaN
        raise ValueError(f"a timeout is a positive number of seconds, or None; got {seconds!r}")
    return None if seconds == math.inf else seconds


class BaseNodeHandle(Generic[ClassT_co]):
    """The base of `NodeHandle` and `AsyncNodeHandle`."""

    def __init__(self, link: NodeLink, calls: ClassCalls, timeout_s: float | None = None) -> None:
        self._link = link
        self._calls = calls
        self._timeout_s = timeout_s

    @property
    def leader(self) -> int | None:
        """The id of the node that leads, as far as this node knows."""
        return self._link.leader

    @property
    def is_leader(self) -> bool:
        """Whether this node leads, as far as it knows. For a short time two nodes may think so."""
        return self._link.leader == self._link.node_id

    def on_leader(self, callback: Callable[[int | None], object]) -> Callable[[], None]:
        """Calls back with the leader's id, or None, at each change, and now if there is a leader.

        The callback may call the node, and its exceptions are logged. An `EmbeddedNode` runs it in
        a thread of its own, where it may block. On an event loop it may be a coroutine function.

        Returns:
            A function that removes the callback.
        """
        return self._listen(self._link.listen_to_leader, callback, backlog=MAX_LEADER_EVENTS).remove

    def on_change(self, callback: Callable[[], object]) -> Callable[[], None]:
        """Calls back after the state has changed; once for all changes during the last callback.

        The callback may call the node, and its exceptions are logged. An `EmbeddedNode` runs it in
        a thread of its own, where it may block. On an event loop it may be a coroutine function.

        Returns:
            A function that removes the callback.
        """
        return self._listen(self._link.listen_to_changes, callback, backlog=1).remove

    def _listen(
        self, add: Callable[[EventListener], None], callback: Callable[..., object], *, backlog: int
    ) -> EventListener:
        """Makes a listener for a callback, and passes it to `add` on the node's event loop."""
        raise NotImplementedError
