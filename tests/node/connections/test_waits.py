"""A connection waits in one way: how a wait ends, and what the connection does then."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster

from quorate.node.connection_table import WaitList
from quorate.node.connections.connection import Answers, Connection
from quorate.node.connections.input import Wait, WaitReason
from quorate.node.connections.memory import ClientMemory
from quorate.node.features.logins.authorizer import FREE_REFUSALS, REFUSALS_PER_S
from quorate.node.limits import NodeLimits
from quorate.node.turn import Turn
from quorate.node.upkeep.serving import ServingWatch


class Waiting:
    """A `WaitList` with connections, and a record of the waits that have ended."""

    def __init__(self):
        parts = Cluster(1).run_until_led().node.parts
        self.waits, self.timers = parts.get(WaitList), parts.timers
        parts.get(ServingWatch).set_timer(None)
        self.active = {}
        self.ended = []

    def connect(self, connection_id):
        limits = NodeLimits()
        return Connection(connection_id, limits, ClientMemory(limits), Answers(), self.active)

    def begin(self, connection, reason, deadline):
        wait = Wait(reason, deadline, lambda now: self.ended.append((connection.id, now)))
        self.waits.begin(connection, wait)
        return connection


@pytest.fixture
def node():
    return Waiting()


def test_each_wait_has_its_own_deadline(node):
    for connection_id, deadline in [(1, 30), (2, 10), (3, None), (4, 20)]:
        node.begin(node.connect(connection_id), WaitReason.LOGIN, deadline)
    while (due := node.timers.deadline(0)) is not None:
        node.timers.advance(Turn(due))
    assert node.ended == [(2, 10), (4, 20), (1, 30)]
    assert list(node.active) == [2, 4, 1]


def test_woken_connections_resume_once_and_in_the_order_in_which_they_began_to_wait(node):
    first, second = (node.begin(node.connect(n), WaitReason.USERS, 50) for n in (2, 1))
    for connection in (second, first, second):
        node.waits.end_soon(connection, WaitReason.USERS)
    node.timers.advance(Turn(1))
    assert node.ended == [(2, 1), (1, 1)]
    assert (first.wait, node.timers.deadline(0)) == (None, None)


def test_neither_another_reason_nor_an_earlier_deadline_ends_a_wait(node):
    node.begin(node.connect(1), WaitReason.LOGIN, None)  # keeps the heap from being cleared
    connection = node.begin(node.connect(2), WaitReason.BACKUP_PIECE, 10)
    node.waits.end(connection, 5)
    node.begin(connection, WaitReason.PENALTY, 30)
    node.waits.end_soon(connection, WaitReason.BACKUP_PIECE)
    node.timers.advance(Turn(29))
    assert node.ended == [(2, 5)]


def test_end_of_input_neither_shortens_a_penalty_nor_loses_a_request():
    cluster = Cluster(1, admin_password=b"secret")
    client = cluster.run_until_led().connect()
    cluster.run(SECOND)
    count = FREE_REFUSALS + REFUSALS_PER_S + 2
    client.send_raw(b"PING\r\n" * count)
    cluster.settle()
    assert len(client.take_replies()) == count - 1
    client.finish()
    cluster.settle()
    assert not client.take_replies()
    cluster.run(SECOND)
    assert len(client.take_replies()) == 1
    assert client.is_closed


def test_reply_for_which_a_connection_waits_may_be_a_timeout(cluster):
    client = cluster.followers[0].connect()
    cluster.loses = lambda _: True
    client.send_raw(b"WATCH k\r\nPING\r\n")
    cluster.run(NodeLimits().command_timeout_us + SECOND)
    refusal, pong = client.take_replies()
    assert (str(refusal).split()[0], pong) == ("UNAVAILABLE", b"PONG")
