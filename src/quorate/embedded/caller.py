"""Type variables and timeout validation for calls to a replicated class.

Both `handle` and `client` use them. They are defined here so that a client need not import a node.
"""

import math


def check_timeout(seconds: float | None) -> float | None:
    if seconds is not None and not seconds > 0:  # also NaN
        raise ValueError(f"a timeout is a positive number of seconds, or None; got {seconds!r}")
    return None if seconds == math.inf else seconds
