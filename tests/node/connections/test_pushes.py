"""Pushes: their place among the replies, and their memory."""

from quorate.node.calls.requests import EMPTY_QUERY, Read, Write
from quorate.node.connections.connection import MAX_OVERTAKEN_READS, Answers, Connection
from quorate.node.connections.memory import ClientMemory
from quorate.node.limits import NodeLimits

MIB = 1024 * 1024
LIMITS = NodeLimits(connection_push_bytes=4 * MIB, node_push_bytes=6 * MIB)
MESSAGE = bytes(MIB)


def connect(memory, number=1):
    return Connection(number, LIMITS, memory, Answers(), {})


def begin(connection, request):
    slot = connection.new_slot(request, size=0, now=0)
    connection.begin(slot)
    return slot


def settle(slot, reply):
    slot.finish(reply)
    slot.connection.settle(slot)


def test_push_waits_for_earlier_writes_and_not_for_later_ones():
    connection = connect(ClientMemory(LIMITS))
    earlier = begin(connection, Write(b""))
    connection.push(b"+first\r\n")
    connection.push(b"+second\r\n")
    begin(connection, Write(b""))
    assert connection.take_output() == b""
    settle(earlier, b"+OK\r\n")
    assert connection.take_output() == b"+OK\r\n+first\r\n+second\r\n"


def test_push_overtakes_only_reads_that_are_not_confirmed():
    connection = connect(ClientMemory(LIMITS))
    confirmed, unconfirmed = (begin(connection, Read(EMPTY_QUERY)) for _ in range(2))
    confirmed.confirm(Read(EMPTY_QUERY))
    connection.push(b"+push\r\n")
    settle(confirmed, b"+old\r\n")
    settle(unconfirmed, b"+new\r\n")
    assert connection.take_output() == b"+old\r\n+push\r\n+new\r\n"


def test_push_overtakes_only_the_end_of_a_long_pipeline():
    """Each push searched its place through all of them."""
    connection = connect(ClientMemory(LIMITS))
    reads = [begin(connection, Read(EMPTY_QUERY)) for _ in range(MAX_OVERTAKEN_READS + 1)]
    assert connection.last_awaited_slot is reads[0]
    connection.push(b"+push\r\n")
    for slot in reads:
        settle(slot, b"+new\r\n")
    assert connection.take_output() == b"+new\r\n+push\r\n" + b"+new\r\n" * MAX_OVERTAKEN_READS


def test_push_does_not_wait_for_unread_requests():
    connection = connect(ClientMemory(LIMITS))
    connection.unread.append([b"PING"])
    connection.push(b"+message\r\n")
    assert connection.take_output() == b"+message\r\n"


def test_no_reply_overtakes_a_push():
    connection = connect(ClientMemory(LIMITS))
    connection.push(MESSAGE)
    connection.push(b"+message\r\n")
    connection.answer(b"+PONG\r\n")
    assert connection.take_output() == MESSAGE
    assert connection.take_output() == b"+message\r\n+PONG\r\n"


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
    assert memory.pushes.size == 0


def test_shared_push_counts_once_for_the_node():
    memory = ClientMemory(LIMITS)
    for number in range(100):
        connect(memory, number).push(MESSAGE)
    assert MIB < memory.pushes.size < MIB + 2_000


def test_one_push_may_exceed_the_limit_of_a_connection_and_many_may_not():
    memory = ClientMemory(LIMITS)
    connect(memory, 1).push(bytes(LIMITS.connection_push_bytes + 1))
    assert not memory.pushes.has_overflowed
    memory.pushes.drop(1)
    behind = connect(memory, 2)
    for _ in range(5):
        behind.push(MESSAGE)
    assert memory.pushes.take_overflowed() == [2]


def test_longest_queues_overflow_at_the_limit_of_the_node():
    memory = ClientMemory(LIMITS)
    for number, size in enumerate([1, 3, 2, 1]):
        connect(memory, number).push(bytes(size * MIB))
    assert memory.pushes.has_overflowed
    assert memory.pushes.take_overflowed() == [1]
