"""Keeps the clones of a process from giving their writes the same sequence numbers.

The clones of a virtual machine inherit its sessions, and cannot tell that they are clones. If two
sent the same command with the same number, the cluster would take the second for a retry, and
acknowledge it without executing it. So a client skips a random count of numbers whenever a session
has no write in progress. Each write acknowledges the skipped numbers. A clone that falls behind
therefore gets `STALE`, and opens a session of its own.

The generator must have no state in the process, or the clones would skip alike. The clients use
`random.SystemRandom`, which asks the kernel each time.
"""

import random
from typing import Final

MAX_SEQ: Final = 2**61
"""A session is replaced once it has passed this number, after about a billion skips."""


def numbers_to_skip(rng: random.Random) -> int:
    return int.from_bytes(rng.randbytes(4))
