"""Cluster time on one server: the leader stamps entries with it, and followers keep track of it.

Cluster time is counted in milliseconds by monotonic clocks, so no wall clock can move it. A
leader's messages carry the current cluster time. A follower extrapolates from the latest message
that arrived promptly, and reports the result to a candidate with its vote. Cluster time therefore
keeps running across elections, and no server compares its clock with another's.

If no leader is heard for `MAX_SILENCE_US`, cluster time pauses: it later resumes where it stopped.
To make up for the pause, the next leader records the Unix time in its first entry. A cluster time
from before the pause is wrong for a log that has this entry, and one from after the pause is wrong
for a log that lacks the entry.

So a server remembers the terms whose leaders have confirmed its cluster time. That time is valid
only for a log that ends in one of those terms. The leader of any other term may have resumed from a
pause without this server's knowledge.
"""

from typing import Final

MAX_SILENCE_US: Final = 10_000_000
"""Cluster time pauses if no leader is heard for longer than this."""


MAX_DELAY_US: Final = 100_000
"""The time in a message that appears to be older than this is ignored."""
CONSTANT_FOR_US: Final = 1_000_000
"""If all messages appear equally delayed for this long, their time is accepted after all."""
_MAX_TERMS: Final = 16
"""The time is valid for at most this many terms, the latest ones."""


class ClusterClock:
    """Cluster time, as far as this server knows it."""

    def __init__(self) -> None:
        self._time_ms = 0
        self._terms: list[int] = []
        self._at: int | None = None
        self._heard_at = 0
        self._delay_us = 0
        self._delayed_since = 0
        self._is_confirmed = False

    def set(self, time_ms: int, now: int, *, term: int) -> None:
        """Sets cluster time to the value that the leader of `term` has now."""
        self._terms = [term]
        self._confirm(time_ms, now)

    def _confirm(self, time_ms: int, now: int) -> None:
        self._time_ms = time_ms
        self._at = self._heard_at = now
        self._delay_us = 0
        self._is_confirmed = True

    def heard(self, time_ms: int, now: int, *, term: int) -> None:
        """Handles the cluster time at which the leader of `term` sent a message.

        The message may be old: a connection can survive a network failure, and then delivers what
        was sent before the failure.
        """
        delay_us = 0 if self._at is None else (self._extrapolate(now) - time_ms) * 1000
        if self._at is not None and abs(delay_us) <= MAX_DELAY_US:
            if term not in self._terms:  # time has not paused since those terms
                self._terms = [*self._terms, term][-_MAX_TERMS:]
            self._confirm(time_ms, now)
            return
        if delay_us > 0:
            if abs(delay_us - self._delay_us) > MAX_DELAY_US:
                self._delay_us, self._delayed_since = delay_us, now
            if now - self._delayed_since < CONSTANT_FOR_US:
                self._heard_at = max(self._heard_at, now - delay_us)
                return
        self.set(time_ms, now, term=term)

    def read(self, time_ms: int, now: int, *, term: int) -> None:
        """Handles the time in the leader's answer to a read, a lower bound for the current time."""
        if not self._is_confirmed or time_ms > self._extrapolate(now):
            self.set(time_ms, now, term=term)

    def distrust(self) -> None:
        """Treats the time as unknown until a leader confirms or replaces it.

        Either the clock jumped and the time is now ahead, or this process was paused and the queued
        messages are old. The stored time is kept only to recognise such old messages.
        """
        self._is_confirmed = False

    def time_ms(self, now: int, *, last_log_term: int) -> int:
        """Returns the current cluster time; 0 if it is not known or has paused.

        Args:
            now: the current time.
            last_log_term: the last term in the log of the next leader.
        """
        if not self._is_confirmed or now - self._heard_at > MAX_SILENCE_US:
            return 0
        return self._extrapolate(now) if last_log_term in self._terms else 0

    def _extrapolate(self, now: int) -> int:
        assert self._at is not None
        return self._time_ms + (now - self._at) // 1000
