"""Fencing tokens: numbers that only grow, even if the cluster is restored from older data.

A counter alone would go back with a restore, and the date alone with a correction. So a token is
the greater of the last token plus 1 and the date in microseconds. No cluster issues a million
tokens a second, so tokens are ahead of the real time only if the date once was.
"""

from typing import Final

MAX_LEAST_TOKEN: Final = 10**18
"""No date and no operator raises tokens beyond this, so they always fit a signed 64-bit integer."""


class Tokens:
    """Issues the tokens of a cluster."""

    def __init__(self) -> None:
        self.last = 0
        """No token so far was greater; 0 at first. It is part of the replicated state."""

    def take(self, date_ms: int) -> int:
        """Returns the next token, at the Unix time that clients see."""
        self.last = max(self.last + 1, min(date_ms * 1000, MAX_LEAST_TOKEN))
        return self.last

    def skip(self, *, elapsed_ms: int, least: int) -> None:
        """Skips the tokens that another cluster may have issued from this state on.

        Args:
            elapsed_ms: the age of this state. It matters if tokens are ahead of the date: they then
                only count up, by less than 1 in a microsecond.
            least: all later tokens are greater than this.
        """
        self.last = max(self.last, min(max(self.last + elapsed_ms * 1000, least), MAX_LEAST_TOKEN))
