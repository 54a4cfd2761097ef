"""Cluster time on one server: the leader stamps entries with it, and every follower could go on.

It is counted in milliseconds by monotonic clocks, so no wall clock can move it. A leader's messages
carry it. A follower counts on from the latest one that came in time, and tells a candidate in its
vote. So cluster time goes on while leaders change, and no server compares its clock with another's.

After a longer silence there was no leader for a while. Cluster time then goes on from where it was,
as if the silence had not been. The leader after it tells the date in its first entry, to make up
for that. So the time from before the silence must not be combined with a log that has this entry,
nor the time from after it with a log that lacks it: a server knows for which logs its time counts.
"""

MAX_SILENCE_US = 10_000_000
"""If no leader was heard for longer, cluster time has stood still."""


MAX_DELAY_US = 100_000
"""A message that seems to have been under way for longer does not tell the present time."""
CONSTANT_FOR_US = 1_000_000
"""Unless all messages seem to be delayed by as much for this time: then the time has changed."""


class ClusterClock:
    """Cluster time, as far as this server knows it."""

    def __init__(self) -> None:
        self._time_ms = 0
        self._first_term = 0
        self._last_term = 0
        self._at: int | None = None
        self._heard_at = 0
        self._delay_us = 0
        self._delayed_since = 0

    def set(self, time_ms: int, now: int, *, term: int) -> None:
        """Takes in the present cluster time, as the leader of a term has it."""
        self._time_ms = time_ms
        self._first_term = self._last_term = term
        self._at = self._heard_at = now
        self._delay_us = 0

    def heard(self, time_ms: int, now: int, *, term: int) -> None:
        """Takes in the time when the leader of a term has sent a message.

        That may be long ago: a connection outlives a failure of the network, and then delivers what
        was sent before.
        """
        first_term = term
        delay_us = 0 if self._at is None else (self._extrapolate(now) - time_ms) * 1000
        if self._at is not None and abs(delay_us) <= MAX_DELAY_US:
            first_term = self._first_term  # time has gone on through all terms since
        elif delay_us > 0:
            if abs(delay_us - self._delay_us) > MAX_DELAY_US:
                self._delay_us, self._delayed_since = delay_us, now
            if now - self._delayed_since < CONSTANT_FOR_US:
                self._heard_at = max(self._heard_at, now - delay_us)
                return
        self.set(time_ms, now, term=term)
        self._first_term = first_term

    def read(self, time_ms: int, now: int, *, term: int) -> None:
        """Takes in the time of the leader's answer to a read: the present time is not before it."""
        if self._at is None or time_ms > self._extrapolate(now):
            self.set(time_ms, now, term=term)

    def forget(self) -> None:
        """Takes in that this process has stood still, or its clock has jumped."""
        self._at = None

    def time_ms(self, now: int, *, last_log_term: int) -> int:
        """Returns the present cluster time; 0 if it is not known or has stood still.

        Args:
            now: the present time.
            last_log_term: of the log on which the next leader goes on.
        """
        if self._at is None or now - self._heard_at > MAX_SILENCE_US:
            return 0
        counts = self._first_term <= last_log_term <= self._last_term
        return self._extrapolate(now) if counts else 0

    def _extrapolate(self, now: int) -> int:
        assert self._at is not None
        return self._time_ms + (now - self._at) // 1000
