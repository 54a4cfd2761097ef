"""Tracks a follower's requests to the leader: read indices and forwarded proposals.

Reads wait here, even across elections, until a leader answers. All waiting reads share one request.
If that request times out, it is retried with the same id, so that a late answer counts too. Reads
that have started since then wait for the next request, because that answer may be older than them.

A proposal that times out is retried, and a leader that is merely slow appends both copies. With a
fixed timeout, its log could keep growing faster than it commits. So each late answer doubles the
timeout, and a timely answer sets the timeout to twice the response time. Lost messages leave the
timeout unchanged, so that a command gets three attempts within its default timeout.

While the leader is busy with large messages or long commands, the deadline is postponed. The
postponement is limited, because the leader may stay busy with other work while the proposal really
was lost. The limit grows, without bound, with the last response time. Otherwise no answer would
arrive in time on a very slow network link, and the retries would keep the link that slow.
"""

from collections import deque
from typing import Final

from quorate.raft.configuration import NodeId
from quorate.raft.deadlines import earliest
from quorate.raft.messages import Forward, ForwardAnswer, ForwardPlaced, ReadIndex, ReadIndexAnswer
from quorate.raft.outbox import Outbox
from quorate.raft.ready import (
    ForwardAnswered,
    ForwardLost,
    ForwardOutcome,
    ForwardRefused,
    ReadyRead,
)
from quorate.raft.records import SentForward, SentReadIndex
from quorate.raft.settings import SLOWEST_DISK_BYTES_PER_US, Settings

MAX_TIMED_OUT: Final = 1024
"""How many proposals that have timed out are remembered, to recognise late answers."""
MAX_FORWARD_BACKOFF: Final = 16
"""The timeout of forwarded proposals grows to at most this multiple of `forward_timeout_us`."""
POSTPONEMENT_US_PER_BYTE: Final = 64
"""The extra postponement allowed per byte of a proposal: enough for eight transfers at 1 Mbit/s."""


class RemoteCalls:
    """Requests of this server to its leader.

    Args:
        outbox: sends the requests.
        settings: the timeouts.
    """

    def __init__(self, outbox: Outbox, settings: Settings) -> None:
        self._outbox = outbox
        self._read_timeout_us = settings.append_timeout_us
        self._shortest_timeout_us = settings.forward_timeout_us
        self._large_entry_bytes = settings.large_entry_bytes
        self._reads: list[int] = []
        self._asked: SentReadIndex | None = None
        self._forwards: dict[int, SentForward] = {}
        self._forwards_kept_until = 0
        self._forward_timeout_us = settings.forward_timeout_us  # for the latest proposal
        self._backoff_us = 0  # added to the timeout of all proposals in flight
        self._backoff_term = 0
        self._last_answer_us = 0  # a lower bound on the last response time
        self._timed_out: deque[int] = deque(maxlen=MAX_TIMED_OUT)  # ids without an answer
        # When the newest of those ids expired. A late answer is for that request or an older one.
        self._last_expiry = 0

    # ------------------------------------------------------------------ reads

    def add_read(self, ticket: int) -> None:
        """Adds a read that needs a read index."""
        self._reads.append(ticket)

    @property
    def has_reads(self) -> bool:
        """Whether any read waits."""
        return bool(self._reads)

    def send_reads(self, leader: NodeId, term: int, now: int) -> None:
        """Requests a read index for all waiting reads, unless a request is in flight."""
        if not self._reads:
            return
        asked = self._asked
        if asked is None or asked.leader != leader:
            request_id, reads = self._outbox.take_id(), len(self._reads)
        elif now >= asked.expires_at:
            request_id, reads = asked.request_id, asked.reads
        else:
            return
        self._asked = SentReadIndex(request_id, reads, leader, now + self._read_timeout_us)
        self._outbox.send(leader, ReadIndex(request_id, term))

    def read_answered(self, answer: ReadIndexAnswer) -> list[ReadyRead]:
        """Returns the reads that an answer settles.

        A leader that cannot answer is asked again after the timeout; another leader at once.
        """
        asked = self._asked
        if asked is None or asked.request_id != answer.id or answer.read_index is None:
            return []
        settled = self._reads[: asked.reads]
        del self._reads[: asked.reads]
        self._asked = None
        return [ReadyRead(ticket, answer.read_index) for ticket in settled]

    def forget_read_request(self) -> None:
        """Forgets the request in flight, so that its reads are asked for again."""
        self._asked = None

    def take_reads(self) -> list[int]:
        """Returns all waiting reads, because this server leads now."""
        reads, self._reads = self._reads, []
        self._asked = None
        return reads

    # ------------------------------------------------------------------ forwarded proposals

    @property
    def has_forwards(self) -> bool:
        """Whether any proposal waits for its answer."""
        return bool(self._forwards)

    def forward(self, ticket: int, leader: NodeId, term: int, data: bytes, now: int) -> None:
        """Sends proposals to the leader."""
        if term != self._backoff_term:
            self._backoff_term, self._backoff_us, self._last_answer_us = term, 0, 0
            self._timed_out.clear()
        request_id = self._outbox.take_id()
        is_large = len(data) > self._large_entry_bytes
        extra_us = len(data) // SLOWEST_DISK_BYTES_PER_US if is_large else 0
        self._forward_timeout_us = self._shortest_timeout_us + extra_us
        expires_at = now + self._forward_timeout_us
        longest_us = MAX_FORWARD_BACKOFF * self._shortest_timeout_us
        latest_at = now + longest_us + len(data) * POSTPONEMENT_US_PER_BYTE
        self._forwards[request_id] = SentForward(ticket, leader, term, expires_at, latest_at)
        self._outbox.send(leader, Forward(request_id, term, data))

    def forward_answered(self, answer: ForwardAnswer, now: int) -> list[ForwardOutcome]:
        """Returns the outcome of a forwarded proposal, unless it was reported as lost before."""
        forwarded = self._forwards.pop(answer.id, None)
        if forwarded is None:
            if answer.id in self._timed_out:
                self._timed_out.remove(answer.id)
                self._last_answer_us = self._took_us(self._last_expiry, now)
                self._set_timeout(2 * (self._shortest_timeout_us + self._backoff_us))
            return []
        if answer.data is None:
            return [ForwardRefused(forwarded.ticket)]
        self._note_timely_answer(forwarded, now)
        return [ForwardAnswered(forwarded.ticket, answer.data)]

    def forward_placed(self, message: ForwardPlaced) -> None:
        """Notes which entry holds a forwarded proposal."""
        forwarded = self._forwards.get(message.forward_id)
        if forwarded is not None and forwarded.term == message.term:
            forwarded.index = message.index

    def take_forward_in(self, *, index: int, term: int, now: int) -> int | None:
        """Ends the oldest forwarded proposal if this entry holds it, and returns its ticket.

        Later proposals wait for the oldest, so that outcomes keep their order. Call it only while
        `has_forwards`.
        """
        request_id = next(iter(self._forwards))
        oldest = self._forwards[request_id]
        if oldest.index != index or oldest.term != term:
            return None
        del self._forwards[request_id]
        self._note_timely_answer(oldest, now)
        return oldest.ticket

    def _note_timely_answer(self, forwarded: SentForward, now: int) -> None:
        self._last_answer_us = self._took_us(forwarded.expires_at, now)
        self._set_timeout(2 * self._last_answer_us)

    def expire_forwards(self, leader: NodeId | None, term: int, now: int) -> list[ForwardOutcome]:
        """Returns as lost the proposals that have timed out or went to another leader or term.

        A leader that was deposed and elected again does not answer earlier requests. Call it only
        while `has_forwards`.
        """
        oldest = next(iter(self._forwards.values()))
        if (oldest.leader, oldest.term) != (leader, term):
            return self.lose_forwards()
        lost: dict[int, ForwardOutcome] = {}
        for request_id, forwarded in self._forwards.items():
            if self._lost_at(forwarded) > now:
                break
            lost[request_id] = ForwardLost(forwarded.ticket)
        for request_id in lost:
            self._last_expiry = self._forwards.pop(request_id).expires_at
        self._timed_out += lost
        return list(lost.values())

    def _took_us(self, expires_at: int, now: int) -> int:
        """Returns the response time, excluding the extra disk time allowed for a large proposal."""
        return max(0, now - expires_at + self._shortest_timeout_us)

    def _lost_at(self, forwarded: SentForward) -> int:
        latest_at = forwarded.latest_at + 2 * self._last_answer_us
        postponed_to = min(self._forwards_kept_until, latest_at)
        return max(forwarded.expires_at + self._backoff_us, postponed_to)

    def _set_timeout(self, timeout_us: int) -> None:
        shortest_us = self._shortest_timeout_us
        self._backoff_us = max(0, min(timeout_us, MAX_FORWARD_BACKOFF * shortest_us) - shortest_us)

    def postpone_forwards(self, now: int) -> None:
        """Gives forwarded proposals more time, because the leader is busy.

        Retrying them would give a slow link or a slow leader even more to do.
        """
        self._forwards_kept_until = now + self._forward_timeout_us

    def lose_forwards(self) -> list[ForwardOutcome]:
        """Returns all forwarded proposals as lost."""
        lost, self._forwards = self._forwards, {}
        return [ForwardLost(forwarded.ticket) for forwarded in lost.values()]

    # ------------------------------------------------------------------ time

    def deadline(self) -> int | None:
        """Returns when a request in flight counts as lost."""
        due = None if self._asked is None else self._asked.expires_at
        if not self._forwards:
            return due
        oldest = next(iter(self._forwards.values()))
        return earliest(due, self._lost_at(oldest))
