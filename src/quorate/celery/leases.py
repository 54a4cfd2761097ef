"""Keeps a live consumer's messages with that consumer, and redelivers those of dead consumers.

Each unacknowledged message has a lease. The message's score in `unacked_index` (see `unacked`) is
the time at which its consumer will next renew the lease. A lease has expired when that renewal is
overdue by the visibility timeout. So consumers with different timeouts never mistake each other for
dead.

Without a configured timeout, a prefork worker's leases are *short*, because its renewing process
runs no task. Only their tags say so, and their scores are ordinary. So all other leases keep the
long timeout, and consumers that do not know short leases cannot mistake them for expired.

Each consumer works in periodic *rounds*: it renews its own leases, then looks for expired leases.
The rounds run in a separate thread, because a task can block a worker's main loop.

After an outage, all leases look expired, because nobody could renew them. So a consumer redelivers
a message only after `GRACE_ROUNDS` further rounds, in each of which it has committed a write. An
outage of any length counts as one round, and live consumers renew their leases during the other
rounds.

A consumer may exit sooner than that. So it saves its rounds in the cluster while a lease is
expired, and a new consumer with the same timeout continues them. The time between the two consumers
counts too, if cluster time shows that the cluster was available. Without the permission for
`QUORATE.CLOCK` only the rounds count, and without access to their key each consumer starts anew.
"""

import math
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

import redis

from quorate.celery.shared import log
from quorate.celery.threads import NativeThread
from quorate.celery.unacked import UnackedMessages
from quorate.runtime.clock import wall_clock_ms

SHORT_TIMEOUT_S = 30.0
SHORT_MARK = "short-"
"""The tag of a short lease starts with this."""
MAX_TRUSTED_DELAY_S = 10.0
"""A lease that is overdue by this much may have expired for a consumer with a shorter timeout."""
GRACE_ROUNDS = 10
MAX_HIDDEN_OUTAGE_S = 10.0
"""Cluster time stops during an outage, unless the outage is shorter than this."""
MAX_ROUND_S = 1.0
"""The pause between two rounds is a tenth of the visibility timeout, within these bounds."""
MIN_ROUND_S = 0.05
MAX_RENEWAL_INTERVAL_S = 60.0
"""The interval is a quarter of the visibility timeout, up to this limit."""
MAX_ETA_INTERVAL_S = 600.0
"""The interval for a task whose `eta` is far off. A worker may hold very many such tasks."""
MAX_RENEWED = 1000
"""The most leases that one write renews."""


@dataclass(slots=True)
class _Lease:
    due_s: float
    """When the next renewal is due. Never later than the stored score, once there is one."""
    eta_s: float
    is_shared: bool
    """Whether the record may vanish without a redelivery, as it does after a broadcast."""
    is_gone: bool = False


class LeaseKeeper:
    """Runs the thread of one consumer until `stop`.

    Other threads only add and remove leases, and only this thread changes them, so there is no
    lock. Under gevent, a greenlet could hold one for as long as another greenlet computes.

    Args:
        unacked: for the first round, which ends before the consumer's first take. A worker that
            exits after one task would otherwise never run a redelivered one.
        connect: called in the thread, which shares no connection with the consumer.
        timeout_s: the visibility timeout.
        is_default: whether nobody has configured it. Otherwise it applies to short leases too.
        is_prefork: whether child processes run this consumer's tasks.
    """

    def __init__(
        self,
        unacked: UnackedMessages,
        connect: Callable[[], UnackedMessages],
        *,
        timeout_s: float,
        is_default: bool,
        is_prefork: bool,
    ) -> None:
        self.tag_mark = SHORT_MARK if is_default and is_prefork else ""
        self._timeout_s = timeout_s
        self._own_timeout_s = SHORT_TIMEOUT_S if self.tag_mark else timeout_s
        self._lead_s = timeout_s - SHORT_TIMEOUT_S if is_default else 0.0  # of short leases
        self._searched_s = -math.inf  # no short lease has a lower score
        self._round_s = max(MIN_ROUND_S, min(MAX_ROUND_S, timeout_s / GRACE_ROUNDS))
        self._interval_s = min(MAX_RENEWAL_INTERVAL_S, self._own_timeout_s / 4)
        self._read_clock(unacked)
        self._leases: dict[str, _Lease] = {}
        # For each of the latest rounds with an expired lease: the highest expired score.
        self._cutoffs_s: deque[float] = deque(maxlen=GRACE_ROUNDS)
        self._last_failure = ""
        self._continue_saved_rounds(unacked)
        self._run_round(unacked)
        self._thread = NativeThread()
        self._thread.start(lambda: self._run(connect()))

    @property
    def first_due_s(self) -> float:
        """The score for a message that is taken now."""
        return self._now_s + self._interval_s

    def hold(
        self, tag: str, *, due_s: float = 0.0, eta_s: float = 0.0, is_shared: bool = False
    ) -> None:
        """Renews a lease from `due_s` until `release`."""
        self._leases[tag] = _Lease(due_s, eta_s, is_shared)

    def is_redelivered(self, tag: str, unacked: UnackedMessages) -> bool:
        """Whether a lease is lost. A doubtful one is renewed on the caller's connections."""
        if (lease := self._leases.get(tag)) is None or lease.is_shared:
            return False
        now_s = wall_clock_ms() / 1000 + self._skew_s  # a monotonic clock stops during a suspend
        if now_s < lease.due_s + min(self._own_timeout_s, MAX_TRUSTED_DELAY_S):
            return lease.is_gone
        return tag in unacked.renew([(now_s + self._interval_s, tag)])

    def is_held(self, tag: str) -> bool:
        return tag in self._leases

    def release(self, tag: str) -> None:
        self._leases.pop(tag, None)

    def stop(self) -> None:
        """Lets the thread exit after its current round. The remaining leases will expire."""
        self._thread.stop()

    # ------------------------------------------------------------------ the rounds

    def _continue_saved_rounds(self, unacked: UnackedMessages) -> None:
        cutoffs_s, age_s = unacked.load_rounds(self._timeout_s)
        # Even after a hidden outage, live consumers have then had half the grace period to renew.
        if age_s < MAX_HIDDEN_OUTAGE_S + GRACE_ROUNDS * self._round_s / 2:
            self._cutoffs_s.extend(cutoffs_s)
            return
        # There may have been several such outages, so the last round of grace is a real one.
        self._cutoffs_s.extend(cutoffs_s[-1:] * (GRACE_ROUNDS - 1))
        self._run_round(unacked)
        if self._cutoffs_s:
            time.sleep(self._round_s)

    def _run(self, unacked: UnackedMessages) -> None:
        self._thread.sleep(self._round_s)
        while not self._thread.is_stopping:
            if not self._run_round(unacked):
                self._thread.sleep(self._round_s)
        unacked.close()

    def _run_round(self, unacked: UnackedMessages) -> bool:
        """Returns whether the next round should follow without a pause."""
        try:
            self._renew(unacked)
            has_backlog = self._redeliver(unacked)
        except Exception as error:  # noqa: BLE001 - the leases depend on the next rounds
            self._cutoffs_s.clear()
            if self._last_failure != repr(error):
                is_bug = not isinstance(error, redis.RedisError)
                log.warning("cannot renew or redeliver tasks: %s", error, exc_info=is_bug)
            self._last_failure = repr(error)
            return False
        self._last_failure = ""
        return has_backlog

    def _read_clock(self, unacked: UnackedMessages) -> None:
        asked_at_s = wall_clock_ms() / 1000
        self._now_s = unacked.now_s()  # as of the start of the last round
        self._skew_s = self._now_s - asked_at_s

    def _renew(self, unacked: UnackedMessages) -> None:
        self._read_clock(unacked)
        next_round_s = self._now_s + self._round_s
        due = [each for each in self._leases.copy().items() if each[1].due_s <= next_round_s]
        for start in range(0, len(due), MAX_RENEWED):
            batch = due[start : start + MAX_RENEWED]
            gone = unacked.renew((self._next_due_s(lease), tag) for tag, lease in batch)
            for tag, lease in batch:
                lease.is_gone = tag in gone  # first, because the next line makes it look valid
                lease.due_s = self._next_due_s(lease)

    def _next_due_s(self, lease: _Lease) -> float:
        """A task with an `eta` needs no renewal while a redelivery would still be in time."""
        in_time_s = lease.eta_s - self._own_timeout_s - 2 * GRACE_ROUNDS * self._round_s
        return max(self.first_due_s, min(in_time_s, self._now_s + MAX_ETA_INTERVAL_S))

    def _redeliver(self, unacked: UnackedMessages) -> bool:
        """Returns whether it has used up a whole round, and there may be more to redeliver."""
        cutoff_s, cutoffs_s = self._now_s - self._timeout_s, self._cutoffs_s
        short = self._find_short(unacked, cutoff_s + self._lead_s) if self._lead_s else []
        if not (short or unacked.has_overdue(cutoff_s)):
            self._end_grace(unacked)
            return False
        # During the grace period, the claim finds nothing. It shows that the cluster commits.
        due_by_s = min(*cutoffs_s, cutoff_s) if len(cutoffs_s) == GRACE_ROUNDS else -math.inf
        if short and due_by_s > -math.inf:
            unacked.backdate(short, due_by_s=due_by_s + self._lead_s, new_due_s=due_by_s)
        ends_at, count = time.monotonic() + self._round_s, 0
        while tags := unacked.claim_overdue(due_by_s=due_by_s, new_due_s=cutoff_s):
            count += unacked.requeue(tags, to_back=False, due_by_s=cutoff_s)
            if time.monotonic() >= ends_at:  # this consumer's own leases must not wait
                break
        # Consumers that start together continue each other's rounds, but must not hasten them.
        if not cutoffs_s or abs(cutoff_s - cutoffs_s[-1]) >= self._round_s:
            cutoffs_s.append(cutoff_s)
        if count:
            log.warning("redelivered %d tasks whose visibility timeout had expired", count)
        if count >= max(1, len(short)) and not unacked.has_overdue(cutoff_s):
            self._end_grace(unacked)
        else:
            unacked.save_rounds(self._timeout_s, cutoffs_s)
        return bool(tags)

    def _find_short(self, unacked: UnackedMessages, due_by_s: float) -> list[str]:
        """Returns expired short leases. It reads the others only once, as there may be many."""
        overdue = unacked.list_overdue(self._searched_s, due_by_s)
        short = [(tag, due_s) for tag, due_s in overdue if tag.startswith(SHORT_MARK)]
        if overdue:
            self._searched_s = short[0][1] if short else math.nextafter(overdue[-1][1], math.inf)
        return [tag for tag, _ in short[:MAX_RENEWED]]

    def _end_grace(self, unacked: UnackedMessages) -> None:
        if self._cutoffs_s:
            self._cutoffs_s.clear()
            unacked.save_rounds(self._timeout_s, [])
