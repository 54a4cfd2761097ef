"""Dates for the entries of level 1, which carry only cluster time."""

from quorate.raft.server_state import ServerState


class ClockOffset:
    """Compares a node's wall clock with cluster time.

    Attributes:
        offset_ms: the wall clock minus cluster time, as of the last `measure`.
    """

    def __init__(self, raft: ServerState) -> None:
        self._raft = raft
        self._term: int | None = None
        self.offset_ms = 0

    def measure(self, now: int, date_ms: int) -> None:
        """Takes in what the wall clock shows."""
        raft = self._raft
        if time_ms := raft.time_ms(now):
            self.offset_ms = date_ms - time_ms
        else:
            # A leader of the first release does not tell the time. Its last entry was made some
            # time ago, and within a term cluster time never stands still: so the least is best.
            at_most_ms = date_ms - raft.last_time_ms
            is_same_term = self._term == raft.last_term
            self.offset_ms = min(self.offset_ms, at_most_ms) if is_same_term else at_most_ms
        self._term = raft.last_term
