"""Many invalidations leave over several turns, and too many become one for all keys."""

import pytest
from tests.node.memory_cluster import Cluster

from quorate.kv.data.events.records import AllKeysChanged, KeyChanged, KeysTracked
from quorate.node.connection_table import ConnectionTable
from quorate.node.connections.connection import Answers, Connection
from quorate.node.connections.memory import ClientMemory
from quorate.node.connections.state import TrackingOptions
from quorate.node.features.tracking.outbox import MAX_WAITING_KEYS, PUSHES_AT_A_TIME
from quorate.node.features.tracking.trackers import KEYS_PER_MESSAGE, Trackers
from quorate.node.limits import NodeLimits
from quorate.node.turn import Turn
from quorate.wire.resp_reply import encode_push

LIMITS = NodeLimits()


class Node:
    def __init__(self, clients, prefixes=()):
        self.memory = ClientMemory(LIMITS)
        parts = Cluster(1).run_until_led().node.parts
        self.connections = parts.get(ConnectionTable).by_id
        self.trackers = parts.get(Trackers)
        for number in range(1, clients + 1):
            connection = Connection(number, LIMITS, self.memory, Answers(), {})
            connection.state.protocol = 3
            self.connections[number] = connection
            self.trackers.start(connection, TrackingOptions(is_broadcast=bool(prefixes)), prefixes)

    def turns(self, events):
        """Yields the output of all connections for each turn."""
        for event in events:
            self.trackers.take_event(event, 0)
        while True:
            self.trackers.advance(Turn(0))
            self.memory.begin_turn()
            yield [connection.take_output() for connection in self.connections.values()]
            if not self.trackers.needs_turn:
                return


def message(keys):
    return encode_push([b"invalidate", keys], 3)


def names(count):
    return [b"%06d" % number for number in range(count)]


def assert_spread(turns, expected):
    turns = [*turns]
    assert max(b"".join(turn).count(b"invalidate") for turn in turns) <= 2 * PUSHES_AT_A_TIME
    assert {b"".join(outputs) for outputs in zip(*turns, strict=True)} == {expected}


def test_keys_that_many_have_read():
    node, keys = Node(100), names(PUSHES_AT_A_TIME // 30)
    reads = [KeysTracked(keys, reader) for reader in node.connections]
    turns = node.turns([*reads, *[KeyChanged(key, 0) for key in keys]])
    assert_spread(turns, b"".join(message([key]) for key in keys))


def test_prefixes_that_many_track():
    keys = names(PUSHES_AT_A_TIME // 30)
    turns = Node(100, keys).turns([KeyChanged(key, 0) for key in keys])
    assert_spread(turns, b"".join(message([key]) for key in keys))


@pytest.mark.long
def test_changes_during_a_broadcast_share_the_next_one():
    node, keys = Node(3 * PUSHES_AT_A_TIME, [b""]), names(3)
    for key in keys:
        node.trackers.take_event(KeyChanged(key, 0), 0)
        if key != keys[-1]:
            node.trackers.advance(Turn(0))
    outputs = {b"".join(each) for each in zip(*node.turns([]), strict=True)}
    assert outputs == {message(keys[:1]) + message(keys[1:])}


@pytest.mark.long
def test_flush_for_many_trackers():
    assert_spread(Node(2 * PUSHES_AT_A_TIME + 1).turns([AllKeysChanged()]), message(None))


def test_broadcast_of_many_keys_has_several_messages():
    keys = names(KEYS_PER_MESSAGE + 1)
    turns = Node(1, [b""]).turns([KeyChanged(key, 0) for key in keys])
    assert_spread(turns, message(keys[:-1]) + message(keys[-1:]))


@pytest.mark.long
@pytest.mark.parametrize("prefixes", [[], [b""]])
def test_too_many_waiting_keys_invalidate_everything(prefixes):
    keys = names(MAX_WAITING_KEYS + 20 * PUSHES_AT_A_TIME)
    reads = [] if prefixes else [KeysTracked(keys, 1)]
    turns = Node(1, prefixes).turns([*reads, *[KeyChanged(key, 0) for key in keys]])
    assert b"".join(output for (output,) in turns).endswith(message(None))
