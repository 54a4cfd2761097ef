"""Pushes: their place among the replies, and their memory."""

from quorate.node.connections.connection import MAX_PUSH_BYTES, Answers, Connection
from quorate.node.connections.memory import ClientMemory
from quorate.node.connections.requests import Write
from quorate.node.limits import NodeLimits

MIB = 1024 * 1024
LIMITS = NodeLimits()
MESSAGE = bytes(MIB)


def connect(memory):
    return Connection(1, LIMITS, memory, Answers(), {})


def test_push_overtakes_no_reply():
    connection = connect(ClientMemory(LIMITS))
    slot = connection.new_slot(Write(b""), size=0, now=0)
    connection.begin(slot)
    connection.push(b"+first\r\n")
    connection.push(b"+second\r\n")
    assert connection.take_output() == b""
    slot.reply = b"+OK\r\n"
    assert connection.take_only_reply(slot) is None
    connection.settle(slot)
    assert connection.take_output() == b"+OK\r\n+first\r\n+second\r\n"


def test_push_does_not_split_the_replies_to_a_pipeline():
    connection = connect(ClientMemory(LIMITS))
    connection.unread.append([b"PING"])
    connection.push(b"+message\r\n")
    assert connection.take_output() == b""
    connection.unread.clear()
    connection.answer(b"+PONG\r\n")
    assert connection.take_output() == b"+PONG\r\n+message\r\n"


def test_pushes_take_the_memory_of_replies_only_when_they_are_sent():
    memory = ClientMemory(LIMITS)
    connection = connect(memory)
    for _ in range(3):
        connection.push(MESSAGE)
    assert memory.room_for_replies == LIMITS.node_output_bytes
    assert connection.take_output() == MESSAGE
    assert memory.room_for_replies == LIMITS.node_output_bytes - MIB
    connection.drop()
    memory.begin_turn()
    assert memory.room_for_replies == LIMITS.node_output_bytes


def test_nothing_follows_a_push_that_found_no_room():
    memory = ClientMemory(LIMITS)
    connection = connect(memory)
    for _ in range(MAX_PUSH_BYTES // MIB + 2):
        connection.push(MESSAGE)
    assert connection.has_lost_push
    assert connection.take_output() == b""
