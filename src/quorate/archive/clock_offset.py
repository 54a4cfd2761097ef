"""Unix times for the entries of level 1, which carry only cluster time.

Cluster time pauses between two terms, for an outage of any length, but never within one. So one
offset from the wall clock holds for a whole term.
"""

from collections.abc import Mapping

from quorate.raft.server_state import ServerState

ClockOffsets = Mapping[int, int]
"""The wall clock minus cluster time in milliseconds, for at least one term."""

MAX_TERMS = 100
"""How many offsets a node remembers for entries that are not archived yet."""


def nearest_offset_ms(offsets: ClockOffsets, term: int) -> int:
    """Returns the offset of a term; if it was not measured, that of the next measured term."""
    return offsets[min((each for each in offsets if each >= term), default=max(offsets))]


class ClockComparison:
    """Compares a node's wall clock with cluster time."""

    def __init__(self, raft: ServerState) -> None:
        self._raft = raft
        self._offsets: dict[int, int] = {}
        self._guess_ms = 0

    def measure(self, now: int, date_ms: int) -> None:
        """Records a reading of the wall clock."""
        raft, term = self._raft, self._raft.last_term
        self._guess_ms = date_ms - raft.last_time_ms
        if raft.leader is None or term != raft.current_term:
            return
        if time_ms := raft.time_ms(now):
            self._offsets[term] = date_ms - time_ms
        else:
            # A leader of the first release does not send cluster time. Its last entry was made some
            # time ago, so the smallest estimate is the best.
            self._offsets[term] = min(self._guess_ms, self._offsets.get(term, self._guess_ms))
        if len(self._offsets) > MAX_TERMS:
            del self._offsets[min(self._offsets)]

    def offsets(self, *, first_term: int = 0) -> ClockOffsets:
        """Returns the offsets from a term on; without any, a guess for a later term."""
        known = {term: offset for term, offset in self._offsets.items() if term >= first_term}
        return known or {self._raft.current_term + 1: self._guess_ms}
