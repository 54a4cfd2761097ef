"""Subscribes to the key-space events of a state machine."""

from quorate.kv.data.events.records import Published
from quorate.kv.data.events.subscribers import PATTERN
from quorate.kv.formats.subscriptions import CountSubscribers


def subscribe(server, classes, *patterns):
    """Sets `notify-keyspace-events`, and gives node 1 a subscriber of each pattern."""
    server.machine.listen()
    server.configure("notify-keyspace-events", classes)
    counts = {PATTERN + pattern: 1 for pattern in patterns or [b"__key*"]}
    server.apply(CountSubscribers(node=1, token=b"", replaces=True, counts=counts))


def take_messages(server):
    """Returns channel and payload of each message for a subscriber since the last call."""
    events = [each for each in server.machine.take_events() if isinstance(each, Published)]
    return [(each.channel, each.message) for each in events if each.topics]
