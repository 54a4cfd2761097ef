"""When each message is sent."""

from tests.raft.cluster import durable_state

from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.messages import RequestVoteAnswer
from quorate.raft.outbox import Outbox
from quorate.raft.persistence import Persistence
from quorate.raft.records import Promise
from quorate.raft.settings import Settings

PEER = NodeId(2)


def message(number):
    return RequestVoteAnswer(number, 1, vote_granted=True)


def sent(outbox):
    return [envelope.message.id for envelope in outbox.take()]


def complete(persistence):
    write = persistence.take_write()
    assert write is not None
    persistence.complete(write.number)


def test_ids_start_where_told():
    outbox = Outbox(Persistence(durable_state(), Settings()), Settings(), first_request_id=1000)
    assert outbox.next_id == 1000
    assert [outbox.take_id() for _ in range(3)] == [1000, 1001, 1002]
    assert outbox.next_id == 1003


def test_messages_leave_in_order():
    outbox = Outbox(Persistence(durable_state(), Settings()), Settings(), 1)
    outbox.send(PEER, message(1))
    outbox.send_after(Promise(write=0, last_index=0), PEER, message(2))
    outbox.send(PEER, message(3))
    assert sent(outbox) == [1, 2, 3]
    assert sent(outbox) == []


def test_promise_waits_for_its_write():
    persistence = Persistence(durable_state(term=1), Settings())
    outbox = Outbox(persistence, Settings(), 1)
    persistence.vote(PEER)
    outbox.send_after(persistence.promise_of_vote(), PEER, message(1))
    write = persistence.take_write()
    assert write is not None
    persistence.append([Entry(1, 1, 0, EntryKind.DATA, b"")])
    outbox.send_after(persistence.promise_of_entries(1), PEER, message(2))
    outbox.release()
    assert sent(outbox) == []
    persistence.complete(write.number)
    outbox.release()
    assert sent(outbox) == [1]
    complete(persistence)
    outbox.release()
    assert sent(outbox) == [2]


def test_promise_of_old_term_is_dropped():
    persistence = Persistence(durable_state(term=1), Settings())
    outbox = Outbox(persistence, Settings(), 1)
    persistence.vote(PEER)
    outbox.send_after(persistence.promise_of_vote(), PEER, message(1))
    persistence.adopt_term(2)
    outbox.send_after(persistence.promise_of_vote(), PEER, message(2))
    complete(persistence)
    outbox.release()
    assert sent(outbox) == [2]


def test_oldest_promises_are_dropped():
    """`max_held_messages` limits the answers that wait for a stalled disk."""
    settings = Settings(max_held_messages=3)
    persistence = Persistence(durable_state(term=1), settings)
    outbox = Outbox(persistence, settings, 1)
    persistence.vote(PEER)
    for number in range(1, 6):
        outbox.send_after(persistence.promise_of_vote(), PEER, message(number))
    complete(persistence)
    outbox.release()
    assert sent(outbox) == [3, 4, 5]
