"""What the clients of this package share: numbers for their writes, and the meaning of errors."""

import random
from collections import Counter
from collections.abc import Callable
from typing import Any, NamedTuple

from quorate.protocol.replies import ErrorReply
from quorate.testing.simulator.checks.numbered_write import NumberedWrite
from quorate.testing.simulator.cluster import SimulatedCluster
from quorate.testing.simulator.errors import HistoryError
from quorate.testing.simulator.machines.stream import Dial
from quorate.testing.simulator.run import RunOptions

PAUSE_US = 100_000
"""The longest pause between two calls of a client."""
RECONNECTS = 0.1
"""The share of calls after which a client goes to another server."""

_REFUSALS = frozenset({"NOTEXECUTED", "NOTLEADER", "UNAVAILABLE", "OOM"})
_UNKNOWN = frozenset({"UNKNOWN", "EXECUTED"})


class DrawnCall(NamedTuple):
    """A command with blanks between its words, and the function that takes its reply."""

    line: str
    end: Callable[[Any], None]


def error_code(reply: object) -> str:
    """Returns the code of an error from a parser or a client's core; empty for other replies."""
    return str(reply).partition(" ")[0] if isinstance(reply, ErrorReply | Exception) else ""


class QueueRun:
    """The surroundings of the clients in one run.

    Attributes:
        counts: how often each event happened, by name.
        writes: how many numbered writes have begun.
        may_fill_memory: whether all clients of the run expect `OOM`.
    """

    def __init__(self, cluster: SimulatedCluster, dial: Dial, options: RunOptions) -> None:
        self.cluster = cluster
        self.scheduler = cluster.scheduler
        self.dial = dial
        self.rng = random.Random(f"queues of {options.seed}")
        self.counts = Counter[str]()
        self.writes = 0
        self.may_fill_memory = options.may_fill_memory
        self._has_upgrade = options.upgrade

    @property
    def now(self) -> int:
        return self.scheduler.now

    def begin_write(self) -> NumberedWrite:
        self.writes += 1
        return NumberedWrite(self.writes, self.now)

    def end_write(self, write: NumberedWrite, reply: object) -> None:
        if error_code(reply):
            write.is_refused = self.is_refusal(reply)
        else:
            write.ended = min(write.ended, self.now)

    def is_refusal(self, reply: object) -> bool:
        """Whether a reply says that nothing was executed.

        Raises:
            HistoryError: it is an error that no fault explains.
        """
        code = error_code(reply)
        if not code or code in _UNKNOWN:
            return False
        is_too_early = self._has_upgrade and code == "ERR"
        if code in _REFUSALS or is_too_early or "raise maxmemory" in str(reply):
            return True
        raise HistoryError(f"a call was answered {reply!r}")

    def has_failed(self, reply: object) -> bool:
        """Whether a reply is an error; raises like `is_refusal`."""
        return self.is_refusal(reply) or bool(error_code(reply))
