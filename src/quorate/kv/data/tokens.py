"""Fencing tokens: numbers that only increase, even if the cluster is restored from older data.

A plain counter would go backwards after a restore, and the cluster's Unix time could go backwards
after a correction. A token is therefore the greater of the last token plus 1 and the cluster's Unix
time in microseconds. No cluster issues a million tokens a second, so tokens are ahead of real time
only if the cluster's Unix time was once ahead.
"""

from typing import Final

MAX_LEAST_TOKEN: Final = 10**18
"""Neither the clock nor an operator raises tokens above this, so they fit in 64 signed bits."""


class Tokens:
    """Issues the tokens of a cluster."""

    def __init__(self) -> None:
        self.last = 0
        """An upper bound on all tokens issued so far, initially 0. Part of the replicated state."""

    def take(self, date_ms: int) -> int:
        """Returns the next token, at the Unix time that clients see."""
        self.last = max(self.last + 1, min(date_ms * 1000, MAX_LEAST_TOKEN))
        return self.last

    def skip(self, *, elapsed_ms: int, least: int) -> None:
        """Skips the tokens that another cluster may have issued after this state.

        Args:
            elapsed_ms: the age of this state. It matters if tokens are ahead of the cluster's Unix
                time, because they then simply count up, by less than 1 per microsecond.
            least: all later tokens are greater than this.
        """
        self.last = max(self.last, min(max(self.last + elapsed_ms * 1000, least), MAX_LEAST_TOKEN))
