"""Messages between servers as calls: each request gets at most one reply."""

import pytest
from tests.lab.worlds import in_world

from quorate.lab.environment.network import LabServer
from quorate.lab.environment.peer_calls import MAX_REPORTED_FAILURES, PeerCalls, node_id
from quorate.raft.messages import RequestVote, RequestVoteAnswer
from quorate.raft.ready import Envelope

ZERO, ONE = node_id(0), node_id(1)


def request(number):
    return RequestVote(id=number, term=1, last_log_index=0, last_log_term=0)


def answer(number):
    return RequestVoteAnswer(id=number, term=1, vote_granted=True)


class Pair:
    """Two servers that record what they receive."""

    def __init__(self, world):
        self.world = world
        self.received = [[], []]
        self.lost = [[], []]
        self.calls = [self._new_calls(0), self._new_calls(1)]

    def _new_calls(self, me):
        network = self.world.network
        ends = []
        for other in (0, 1):
            ends.append(network.make_end((me, other)))
            network.connect((me, other), other)
            network.enable((me, other), enabled=True)
        calls = PeerCalls(
            self.world.tasks,
            ends,
            me,
            lambda sender, message: self.received[me].append((sender, message)),
            self.lost[me].append,
        )
        network.add_server(me, LabServer({"Raft": calls}))
        return calls

    async def request(self, *numbers):
        """Sends requests from server 0 to server 1."""
        for number in numbers:
            self.calls[0].send(Envelope(ONE, request(number)))
        await self.world.sleep(1)

    async def answer(self, *numbers):
        """Sends answers from server 1 to server 0."""
        for number in numbers:
            self.calls[1].send(Envelope(ZERO, answer(number)))
        await self.world.sleep(1)


@pytest.fixture
def pair(world):
    return Pair(world)


@in_world
async def test_request_and_answer_are_one_call(pair):
    await pair.request(7)
    assert pair.received == [[], [(ZERO, request(7))]]
    await pair.answer(7)
    assert pair.received[0] == [(ONE, answer(7))]
    assert pair.world.network.total_count == 1


@in_world
async def test_answers_come_in_any_order(pair):
    await pair.request(1, 2, 3)
    for number in (3, 1, 2):
        await pair.answer(number)
    assert pair.received[0] == [(ONE, answer(number)) for number in (3, 1, 2)]


@in_world
async def test_unexpected_answers_are_dropped(pair):
    await pair.request(1)
    await pair.answer(1, 1, 2)
    assert pair.received[0] == [(ONE, answer(1))]


@in_world
async def test_unanswered_call_ends_after_a_while(pair):
    await pair.request(1)
    await pair.world.sleep(5_000)
    assert len(pair.received[1]) == 1
    await pair.request(2)
    await pair.answer(1)  # too late: the call has ended with an empty reply
    assert pair.received[0] == []


@in_world
async def test_few_failures_in_a_row_are_reported(pair):
    async def call(numbers):
        for number in numbers:
            await pair.request(number)
            await pair.answer(number)
            await pair.world.sleep(100)

    pair.world.network.enable((0, 1), enabled=False)
    await call(range(1, 10))
    assert pair.lost == [MAX_REPORTED_FAILURES * [ONE], []]
    pair.world.network.enable((0, 1), enabled=True)
    await call(range(10, 11))
    pair.world.network.enable((0, 1), enabled=False)
    await call(range(11, 12))
    assert pair.lost == [(MAX_REPORTED_FAILURES + 1) * [ONE], []]


@in_world
async def test_closed_server_ignores_requests(pair):
    await pair.request(1)
    pair.calls[1].close()
    await pair.request(2)
    assert pair.received == [[], [(ZERO, request(1))]]


@in_world
async def test_closed_server_ignores_answers(pair):
    await pair.request(1)
    pair.calls[0].close()
    await pair.answer(1)
    assert pair.received[0] == []


@in_world
async def test_requests_are_counted_by_message(pair):
    await pair.request(1, 2)
    assert pair.calls[1].received == {"RequestVote": 2}
    assert pair.calls[0].received == {}
