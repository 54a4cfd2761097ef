"""The clients that wait for what others write: blocked clients, subscribers and trackers.

All three are local to a node, and are driven by the events of its machine. A node without such
clients pays a few tests for each turn.
"""

from typing import Final

from quorate.kv.data.events.records import (
    AllKeysChanged,
    Attempted,
    Event,
    KeyChanged,
    KeysTracked,
    MessagesDropped,
    Published,
    SubscribersCounted,
)
from quorate.kv.data.events.stream import KeyInterest
from quorate.node.blocking.clients import BlockedClients
from quorate.node.connections.connection import Connection
from quorate.node.messages.broker import Broker
from quorate.node.tracking.trackers import Trackers

LINGER_US: Final = 1_000_000
"""A follower asks for commits this long after its last such client.

It asks in its answer to an entry. A worker that returned between the arrival of a push and its
commit would otherwise get the job only with the next heartbeat.
"""


class EventListeners:
    """Gives events to the three kinds of clients.

    Attributes:
        interest: the keys on which blocked clients and trackers depend.
        blocked: the clients that wait for an element.
        broker: has the subscribers.
        trackers: the connections with `CLIENT TRACKING`.
    """

    def __init__(
        self, interest: KeyInterest, blocked: BlockedClients, broker: Broker, trackers: Trackers
    ) -> None:
        self.interest = interest
        self.blocked = blocked
        self.broker = broker
        self.trackers = trackers
        self._wants_commits_until = 0

    def wants_commits(self, now: int) -> bool:
        """Returns whether clients wait for events, or did so recently. Call it after each turn."""
        if (
            self.interest.is_active
            or self.blocked.is_active
            or (self.broker.is_used and self.broker.is_listening)
        ):
            self._wants_commits_until = now + LINGER_US
        return now < self._wants_commits_until

    def take_event(self, event: Event, now: int) -> None:
        if type(event) is Attempted:
            self.blocked.claims.note(event)
        elif type(event) is KeyChanged or type(event) is AllKeysChanged:
            self.trackers.take_event(event)
            self.blocked.queues.take_event(event)
        elif type(event) is KeysTracked:
            self.trackers.take_event(event)
        else:
            assert isinstance(event, (Published, SubscribersCounted, MessagesDropped))
            self.broker.take_event(event, now)

    def machine_replaced(self, now: int) -> None:
        """Handles the first machine, or one from a snapshot: events before it may be missing."""
        self.trackers.finish_all()
        self.blocked.machine_replaced()
        self.broker.machine_replaced(now)

    def forget(self, connection: Connection) -> None:
        """Removes a client that has disconnected, before its wait is ended."""
        self.blocked.forget(connection)
        self.broker.forget(connection)
        self.trackers.stop(connection)

    def deadline(self, now: int) -> int | None:
        """Returns when one of the three has something to do."""
        if (self.trackers.is_used and self.trackers.needs_turn) or (
            self.broker.is_used and self.broker.has_work
        ):
            return now
        return self.blocked.deadline(now) if self.blocked.is_active else None
