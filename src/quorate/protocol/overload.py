"""Bounds a sender's writes in flight by time, and decides which queued writes it rejects.

Links, Clerks and nodes all follow these rules.

**Keep about half a second of work in flight.** A write that was sent cannot be withdrawn, and its
caller learns nothing from a timeout. The other writes therefore wait in the sender's queue. The
sender measures *rounds*: it notes how much is in flight, and how long it takes until that much is
answered. The limit is the resulting throughput times the allowed time, plus a minimum, as in FAST
TCP. The latency of an idle cluster is allowed in addition, since a slow disk or a long network link
is not a queue. There is no limit while rounds take hardly longer than that latency.

**Reject a queued write that would not be answered in time.** Under overload, the oldest write is
always close to its deadline. Sending it wastes the cluster's time. A write that is rejected instead
is certainly not executed, and leaves room for a newer one. The estimate ignores the longest round,
so a failover or a long command causes no early rejection. If a third of the writes keep being
rejected anyway, a long queue saves none of them. Writes then wait for only a quarter of their time,
so that little is left to do when the overload ends.

Nothing is rejected early if even the newest write is too late. That is a burst, in which nobody
gains from a rejection, except a client that would resend a script (`node.admission.verdicts`).

**A slow write must not delay the quick writes behind it.** A connection's replies come in order, so
a session's slow write does not wait at a node that is holding slow writes back. The node answers
`SLOW_WRITE`, and the sender tries again after `SLOW_RETRY_US`. That attempt has executed nothing,
and the connection serves other requests meanwhile.
"""

import enum
from collections import deque
from typing import Final

OVERLOADED: Final = "the cluster is overloaded: retry after a delay, and send fewer writes"
SLOW_WRITE: Final = "a slow write has to wait"
"""The start of an error's text. For a `QUICK` batch, a word with each command's `Cost` ends it."""
SLOW_RETRY_US: Final = 50_000

IN_FLIGHT_US: Final = 500_000
"""How long writes in flight may wait for each other."""
_MIN_IN_FLIGHT_US: Final = 50_000
UNLIMITED: Final = 1 << 40
_CALM_US: Final = 5_000_000
"""The limit is lifted once writes have not waited for this long."""
_MAX_PAUSE_US: Final = 2_500_000
"""A longer time without an answer is an outage. Flow control pauses quick writes for less, and
answers slow ones."""
_OVERDUE_US: Final = 2 * IN_FLIGHT_US
_LASTING_US: Final = 1_000_000
"""Rejections that end sooner concern only the writes that queued up during one stall or burst."""
_MAX_GUESSED_LATENCY_US: Final = 1_000_000
"""Under load, the queues of other senders can look like latency."""
_MIN_ROUNDS: Final = 2
_MAX_ROUNDS: Final = 16


class Cost(enum.StrEnum):
    """What a node expects of a command, from earlier runs."""

    QUICK = "q"
    SLOW = "s"
    NEW = "n"
    """The command may be slow, and has never run."""


class WriteWindow:
    """The measurements of one sender, in any unit of work. The attributes are read-only.

    Args:
        minimum: how much may always be in flight.
    """

    def __init__(self, minimum: int) -> None:
        self.limit = UNLIMITED
        """New writes wait while at least this much is in flight. Retries never wait."""
        self.round_us = 0
        """The time that a write takes once it is sent; 0 unless the queue has persisted."""
        self.needed_us = 0
        """`round_us` with a safety margin."""
        self._minimum = minimum
        self._allowed_us = IN_FLIGHT_US
        self._latency_us = IN_FLIGHT_US  # without a queue
        self._round_size = 0  # 0 between rounds
        self._round_started_at = 0
        self._sent_later = 0  # since the round started
        self._rejected = 0  # since the previous round ended
        self._rejecting_since = 0  # 0 until a round has rejected many
        self._rejects_many = False  # until the queue is empty
        self._slow_round: tuple[int, int] | None = None  # its size and duration
        self._rounds_us: deque[int] = deque(maxlen=_MAX_ROUNDS)  # since the queue was last empty
        self._limited_until = 0
        self._overloaded_until = 0

    def note_timeout(self, timeout_us: int) -> None:
        """Keeps less in flight during this round, if a caller's timeout is short."""
        self._allowed_us = max(_MIN_IN_FLIGHT_US, min(self._allowed_us, timeout_us // 5))

    def note_sent(self, size: int, now: int, *, in_flight: int) -> None:
        """Records new writes. `in_flight` includes them."""
        if self._round_size == 0 or now == self._round_started_at:
            self._round_size, self._round_started_at, self._sent_later = in_flight, now, 0
        else:
            self._sent_later += size

    def note_answer(self, now: int, *, in_flight: int, has_queue: bool) -> None:
        """Records that the cluster has executed writes. `in_flight` no longer includes them."""
        if has_queue:
            self._overloaded_until = now + _MAX_PAUSE_US
        elif self._rounds_us:
            self._forget_rounds()
        if self._round_size and in_flight <= self._sent_later:
            self._end_round(now, has_queue=has_queue)
        elif self._round_size and now - self._round_started_at > self._latency_us + _OVERDUE_US:
            self.limit = self._minimum  # far too much is in flight: do not wait for the round's end

    def note_returned(self, now: int, *, in_flight: int) -> None:
        """Records a `SLOW_WRITE`. The cluster is working, but the answer measures no round."""
        self._overloaded_until = now + _MAX_PAUSE_US
        self._round_size = min(self._round_size, in_flight)
        self._sent_later = min(self._sent_later, in_flight - self._round_size)

    def note_rejected(self, size: int) -> None:
        self._rejected += size

    def note_failure(self) -> None:
        """Stops rejecting writes, because the next node may be faster."""
        self._overloaded_until = 0
        self._forget_rounds()

    def is_overloaded(self, now: int) -> bool:
        """Whether queued writes wait for other writes, and not for the end of an outage."""
        return now < self._overloaded_until

    def should_reject(self, now: int, *, queued_at: int, deadline: int, newest_at: int) -> bool:
        """Whether to reject a write. `newest_at` is when the last write entered the queue."""
        if not self.needed_us:
            return False
        timeout_us = deadline - queued_at
        if self._rejects_many and newest_at - queued_at > timeout_us // 4:
            return True
        longest_wait_us = max(timeout_us - self.needed_us, timeout_us // 2)
        return now - newest_at <= longest_wait_us < now - queued_at

    def _end_round(self, now: int, *, has_queue: bool) -> None:
        size, duration_us = self._round_size, max(1, now - self._round_started_at)
        is_idle = size <= self._minimum // 8 and not has_queue
        if is_idle or duration_us < self._latency_us:
            self._latency_us = duration_us
        if duration_us > (self._latency_us + self._allowed_us) * 8 // 7:
            self._note_slow_round(size, duration_us)
        else:
            self._slow_round = None
        if duration_us > self._latency_us + self._allowed_us // 8:
            self._limited_until = now + _CALM_US
        if now < self._limited_until:
            self.limit = self._minimum + size * (self._latency_us + self._allowed_us) // duration_us
        else:
            self.limit = UNLIMITED
        if has_queue and 2 * self._rejected > size:
            self._rejecting_since = self._rejecting_since or now
            self._rejects_many = now >= self._rejecting_since + _LASTING_US
        self._round_size, self._rejected, self._allowed_us = 0, 0, IN_FLIGHT_US
        if has_queue:
            self._rounds_us.append(duration_us)
            if len(self._rounds_us) >= _MIN_ROUNDS:
                self.round_us = sorted(self._rounds_us)[-2]
                self.needed_us = self.round_us * 3 // 2

    def _note_slow_round(self, size: int, duration_us: int) -> None:
        """Raises the latency if half as many writes took just as long, as on a slower disk."""
        earlier = self._slow_round
        if earlier is None or abs(duration_us - earlier[1]) > duration_us // 4:
            self._slow_round = size, duration_us
        elif 2 * size <= earlier[0]:
            self._latency_us = max(self._latency_us, min(duration_us, _MAX_GUESSED_LATENCY_US))

    def _forget_rounds(self) -> None:
        self._rounds_us.clear()
        self._rejecting_since, self._rejects_many = 0, False
        self.round_us = self.needed_us = 0
