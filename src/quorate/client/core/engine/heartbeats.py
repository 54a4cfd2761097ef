"""Lets the subscribers of a process share what they learn about nodes, so that idle ones can rest.

A frozen node is silent, just like a node without messages, so a subscriber has to send heartbeats.
Thousands of subscribers would all learn the same from theirs. So on each node only one subscriber,
the *watcher*, sends a heartbeat every second. The others *rest*, and together send about `FEW`
heartbeats a second, which find the connections that have failed singly.

One failed connection says little about its node. So it only appoints a new watcher, which sends a
heartbeat at once. If that fails too, the node has failed, and all its subscribers are woken to
leave it.

Once a process has more than `FEW` subscribers, a new or moving one goes to the node that has the
fewest. So subscribers do not use up the leader's connections, and one failure moves only a part.

Threads share this state without a lock. A race can only cause a needless heartbeat or move, or
leave a node without a watcher until the next heartbeat there.
"""

from collections.abc import Callable, Sequence
from typing import Final
from weakref import WeakKeyDictionary

HEARTBEAT_US: Final = 1_000_000
FEW: Final = 8
"""Up to this many subscribers on a node do not rest. Each further `FEW` add a second of rest."""
MAX_REST_S: Final = 120
SHUNNED_US: Final = 10_000_000
"""After a failure, a node gets no more subscribers for this long, unless it answers a heartbeat."""


class _WatchedNode:
    def __init__(self, server: str) -> None:
        self.server = server
        self.subscribers: WeakKeyDictionary[Heartbeat, None] = WeakKeyDictionary()
        """Those that use the node or are on their way. An application may drop them unclosed."""
        self.joins = 0
        self.watcher = 0
        """The `id` of the watcher; 0 if there is none."""
        self.watched_until = 0
        """When another subscriber takes over, because the watcher's event loop may have stopped."""
        self.doubted_at: int | None = None
        """When a connection first failed since the last answer."""
        self.shunned_until = 0

    def appoint_watcher(self) -> None:
        self.watcher = 0
        if resting := [each for each in self.subscribers.copy() if each.is_resting]:
            chosen = resting[len(resting) // 2]  # subscribers often leave in order
            self.watcher = id(chosen)
            chosen.rouse()


class SharedHeartbeats:
    """The subscribers of one process, by node."""

    def __init__(self, few: int = FEW) -> None:
        self.few = few
        self._nodes: dict[str, _WatchedNode] = {}

    def clear(self) -> None:
        self._nodes = {}

    def node(self, server: str) -> _WatchedNode:
        return self._nodes.get(server) or self._nodes.setdefault(server, _WatchedNode(server))

    def choose(self, servers: Sequence[str], now: int) -> _WatchedNode:
        """Returns the node for one more subscriber. Its address is empty if any node will do."""
        is_crowded = sum(len(each.subscribers) for each in [*self._nodes.values()]) >= self.few
        usable = [each for each in map(self.node, servers) if each.shunned_until <= now]
        if not (is_crowded and usable):
            return self.node("")
        return min(usable, key=lambda each: len(each.subscribers))


class Heartbeat:
    """Says when one subscriber sends its next heartbeat, and whether its node has failed."""

    def __init__(self, shared: SharedHeartbeats) -> None:
        self.wake: Callable[[], object] | None = None
        """Makes the subscriber's driver take a turn soon. Any thread may call it. A subscriber
        shares nothing unless its owner sets this."""
        self.due_at = 0
        """When to send a heartbeat, if no reply is due; read-only."""
        self.is_resting = False
        """Whether the subscriber relies on others to watch its node; read-only."""
        self.has_node_failed = False
        """Whether others have found that, so that the subscriber should leave; read-only."""
        self._shared = shared
        self._node: _WatchedNode | None = None
        self._number = 0  # among those that have joined the node
        self._sent_at: int | None = None

    def choose_node(self, servers: Sequence[str], now: int) -> str:
        """Returns the node that the subscriber should try first; empty for no preference."""
        if self.wake is None:
            return ""
        return self._join(self._shared.choose(servers, now)).server

    def note_sent(self, now: int) -> None:
        self._sent_at = now

    def note_answer(self, server: str, now: int, *, may_rest: bool) -> None:
        """Records that a node has given a position, which proves that it has a majority."""
        node, period_s = self._node, 1
        if self.wake is not None:
            if node is not None and node.server != server and not self.due_at:
                node.shunned_until = now + SHUNNED_US  # the subscriber has not reached it
            if node is None or node.server != server:
                node = self._join(self._shared.node(server))
            node.doubted_at, node.shunned_until = None, 0
            if node.watcher in {0, id(self)} or now >= node.watched_until:
                node.watcher, node.watched_until = id(self), now + 2 * HEARTBEAT_US
            elif may_rest:
                period_s = min(-(-len(node.subscribers) // self._shared.few), MAX_REST_S)
        self.is_resting, self.has_node_failed, self._sent_at = period_s > 1, False, None
        self.due_at = now + HEARTBEAT_US
        if self.is_resting:  # each has its own second of the period, which it shares with a few
            second = self.due_at // HEARTBEAT_US
            self.due_at = (second + (self._number - second) % period_s) * HEARTBEAT_US

    def note_failure(self, now: int) -> None:
        """Records that the subscriber has lost its connection, and stops its heartbeats."""
        node, sent_at = self._node, self._sent_at
        if node is None:
            return
        node.shunned_until = now + SHUNNED_US
        if node.doubted_at is None:
            node.doubted_at, node.watcher = now, id(self)  # so that `stop` appoints another
        elif sent_at is not None and sent_at >= node.doubted_at:
            node.doubted_at, self.is_resting = now, False
            for each in node.subscribers.copy():
                each.rouse(has_node_failed=True)
        self.stop()

    def stop(self) -> None:
        """Ends the heartbeats until the next `note_answer`."""
        node, self._node, self._sent_at = self._node, None, None
        self.due_at, self.is_resting, self.has_node_failed = 0, False, False
        if node is not None:
            node.subscribers.pop(self, None)
            if node.watcher == id(self):
                node.appoint_watcher()

    def rouse(self, *, has_node_failed: bool = False) -> None:
        """Ends the rest of a subscriber. This may run in the thread of another one."""
        if self.is_resting and self.wake is not None:
            self.due_at, self.is_resting, self.has_node_failed = 1, False, has_node_failed
            self.wake()

    def _join(self, node: _WatchedNode) -> _WatchedNode:
        self.stop()
        node.joins += 1
        self._node, self._number, node.subscribers[self] = node, node.joins, None
        return node
