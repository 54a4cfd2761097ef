"""Carries Quorate's peer messages over the course's RPC network.

Each peer message is either a request with an id or the answer to a request. A request becomes the
RPC `Raft.<Message>`, and the answer with the same id becomes its reply. The call stays open until
the server answers, for example once a write is durable. Some requests, such as those from an old
term, are never answered. Their calls time out with an empty reply, which the caller ignores.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from quorate.codec.peer import decode_message, encode_message
from quorate.lab.environment.network import ClientEnd
from quorate.raft.configuration import NodeId
from quorate.raft.messages import (
    AppendEntriesAnswer,
    CommitOffer,
    ForwardAnswer,
    ForwardPlaced,
    InstallSnapshotAnswer,
    PeerMessage,
    PreVoteAnswer,
    ReadIndexAnswer,
    RequestVoteAnswer,
    SnapshotNeeded,
)
from quorate.raft.ready import Envelope
from quorate.simulator.machines.tasks import Future, Tasks

_ANSWERS: Final = frozenset(
    (
        PreVoteAnswer,
        RequestVoteAnswer,
        AppendEntriesAnswer,
        SnapshotNeeded,
        InstallSnapshotAnswer,
        ReadIndexAnswer,
        ForwardAnswer,
    )
)
_NOTICES: Final = frozenset((CommitOffer, ForwardPlaced))
"""These have no answer, so their calls end at once."""
MAX_REPORTED_FAILURES: Final = 2
"""How many consecutive failures are reported. After that, the server is probably unreachable."""
_NO_ANSWER: Final = b""
_UNANSWERED_US: Final = 2_000_000
"""The timeout for answering a request."""


def node_id(server: int) -> NodeId:
    """Returns the id of the server with this number. The course counts from 0, node ids from 1."""
    return NodeId(server + 1)


class PeerCalls:
    """Sends RPCs to other servers, and handles their RPCs as the `Raft` service.

    Args:
        ends: an end to each server, including this one, indexed by server number from 0.
        lost: called when an RPC to a server fails, so that the Raft core need not wait for its own
            timeout. Called at most `MAX_REPORTED_FAILURES` times in a row for each server.
    """

    def __init__(
        self,
        tasks: Tasks,
        ends: Sequence[ClientEnd],
        me: int,
        receive: Callable[[NodeId, PeerMessage], None],
        lost: Callable[[NodeId], None] = lambda _: None,
    ) -> None:
        self.received: defaultdict[str, int] = defaultdict(int)
        """The number of requests received, by message name."""
        self._tasks = tasks
        self._ends = ends
        self._sender = bytes((me,))
        self._receive = receive
        self._lost = lost
        self._failed_in_a_row: defaultdict[NodeId, int] = defaultdict(int)
        self._open: dict[tuple[NodeId, int], Future[bytes]] = {}
        self._expiries: deque[tuple[int, NodeId, int]] = deque()
        self._is_closed = False

    def send(self, envelope: Envelope) -> None:
        """Sends a request as a new call, or an answer as the reply to an open call."""
        message = envelope.message
        data = encode_message(message)
        if type(message) in _ANSWERS:
            call = self._open.pop((envelope.to, message.id), None)
            if call is not None:
                call.set(data)
            return
        end = self._ends[envelope.to - 1]
        method = f"Raft.{type(message).__name__}"
        reply = end.start_call(method, self._sender + data)
        reply.when_done(partial(self._replied, envelope.to, reply))

    def close(self) -> None:
        """Ignores all further messages, and ends all open calls with an empty reply."""
        self._is_closed = True
        calls, self._open = self._open, {}
        for call in calls.values():
            call.set(_NO_ANSWER)

    def handle(self, method: str, arguments: bytes) -> Future[bytes]:
        """Receives a request; returns its future answer."""
        call: Future[bytes] = Future()
        if self._is_closed:
            call.set(_NO_ANSWER)
            return call
        self.received[method] += 1
        self._end_expired_calls()
        sender, message = node_id(arguments[0]), decode_message(arguments[1:])
        if type(message) in _NOTICES:
            call.set(_NO_ANSWER)
        else:
            self._open[sender, message.id] = call
            self._expiries.append((self._tasks.now + _UNANSWERED_US, sender, message.id))
        self._receive(sender, message)
        return call

    def _replied(self, sender: NodeId, reply: Future[bytes | None]) -> None:
        if self._is_closed:
            return
        if reply.value is None:
            self._failed_in_a_row[sender] += 1
            if self._failed_in_a_row[sender] <= MAX_REPORTED_FAILURES:
                self._lost(sender)
            return
        self._failed_in_a_row[sender] = 0
        if reply.value != _NO_ANSWER:
            self._receive(sender, decode_message(reply.value))

    def _end_expired_calls(self) -> None:
        while self._expiries and self._expiries[0][0] <= self._tasks.now:
            _, sender, request_id = self._expiries.popleft()
            call = self._open.pop((sender, request_id), None)
            if call is not None:
                call.set(_NO_ANSWER)
