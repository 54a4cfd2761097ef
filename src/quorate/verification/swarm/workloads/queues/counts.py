"""Checks that `PUBSUB NUMSUB` counts each subscriber that moves between nodes exactly once.

All such subscribers keep a subscription to one channel, which no other client uses. A count must
not exceed the number of these subscriptions. It must include each one that a node has served
shortly before and after the count. During a longer silence, a subscriber may look dead.
"""

from collections.abc import Iterable
from itertools import pairwise

from quorate.node.features.pubsub.subscriber_counts import LINGER_US
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.base import Script
from quorate.verification.swarm.workloads.queues.base import PAUSE_US, RECONNECTS, QueueRun
from quorate.verification.swarm.workloads.queues.messages import (
    COUNTED_CHANNEL,
    RecordedSubscription,
)


class SubscriberCounting:
    def __init__(self, run: QueueRun) -> None:
        self._run = run
        self._counts: list[tuple[int, int, int]] = []  # each with its start and its end

    def count(self, _address: str) -> Script:
        run = self._run
        while run.rng.random() > RECONNECTS:
            begun = run.now
            (reply,) = yield [f"PUBSUB NUMSUB {COUNTED_CHANNEL}"]
            match reply:
                case [_, int(count)]:
                    self._counts.append((count, begun, run.now))
                case _ if not run.has_failed(reply):
                    raise HistoryError(f"a count was answered {reply!r}")
            yield PAUSE_US

    def check(self, subscriptions: Iterable[RecordedSubscription]) -> None:
        if self._run.options.upgrade:  # earlier levels do not count by name
            return
        counted = [each for each in subscriptions if each.topic == COUNTED_CHANNEL]
        for count, begun, ended in self._counts:
            least = sum(_is_served(each, begun, ended) for each in counted)
            most = sum(each.begun <= ended for each in counted)
            if not least <= count <= most:
                raise HistoryError(
                    f"{count} subscribers were counted at {ended} us, instead of {least} to {most}"
                )
            self._run.counts["exact counts of subscribers"] += 0 < least == most


def _is_served(subscription: RecordedSubscription, begun: int, ended: int) -> bool:
    return any(
        answered <= begun and ended <= next_answered < sent + LINGER_US
        for (sent, answered), (_, next_answered) in pairwise(subscription.round_trips)
    )
