"""How the leader finds out that a learner has caught up with its log (dissertation §4.2.1).

"Each round replicates all the log entries present in the leader's log at the start of the round to
the new server's log. The algorithm waits a fixed number of rounds [...]. If the last round lasts
less than an election timeout, then the leader adds the new server to the cluster, under the
assumption that there are not enough unreplicated entries to create a significant availability gap."

Here the number of rounds is not limited: the operator can see how far behind a learner is, and
remove it.
"""


class CatchingUp:
    """The rounds of one learner.

    Args:
        last_index: the leader's last index at the start of the first round.
        now: the current time in microseconds.
    """

    def __init__(self, *, last_index: int, now: int) -> None:
        self._round_end = last_index
        self._begun_at = now
        self.is_done = False
        """Whether the last round lasted less than an election timeout."""

    def has_caught_up(self, now: int, limit_us: int) -> bool:
        """Whether the last round was short enough, and the current one is not too long already.

        The current round is too long if the learner is or was unreachable. An earlier short round
        then says nothing about how much it lacks now.
        """
        return self.is_done and now - self._begun_at < limit_us

    def advance(self, match_index: int, *, last_index: int, now: int, limit_us: int) -> None:
        """Records that the learner's log matches the leader's up to `match_index`.

        Args:
            match_index: the last index that the learner has acknowledged.
            last_index: the leader's last index, where the next round would end.
            now: the current time in microseconds.
            limit_us: how long a round may last; an election timeout.
        """
        if match_index < self._round_end:
            return
        self.is_done = now - self._begun_at < limit_us
        self._round_end, self._begun_at = last_index, now
