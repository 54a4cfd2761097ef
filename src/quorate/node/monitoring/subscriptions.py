"""The numbers by which a node describes its own subscribers."""

from quorate.kv.data.events.subscriber_counts import CHANNEL, PATTERN, SHARD_CHANNEL


class SubscriptionFigures:
    """Kept up to date by `node.messages`.

    Attributes:
        clients: the connections that have a subscription.
        topics: how many topics have a subscriber on this node, by kind.
        messages: how many messages were queued for subscribers.
        closed: how many subscribers were closed because they might have missed messages.
    """

    def __init__(self) -> None:
        self.clients = 0
        self.topics = {CHANNEL: 0, PATTERN: 0, SHARD_CHANNEL: 0}
        self.messages = 0
        self.closed = 0

    def clear(self) -> None:
        """Notes that there are no subscribers any more."""
        self.clients = 0
        self.topics = dict.fromkeys(self.topics, 0)
