"""Reports when the program's garbage collector stops a node for long enough to risk an election.

The collector's settings belong to the program, so the node only gives advice.
"""

import asyncio
import gc
import logging
import math
import time

QUIET_S = 600
"""The least time between two warnings."""

_log = logging.getLogger("quorate")


class PauseWatch:
    """Compares regular readings of the clocks and of the collector's statistics.

    A hook in `gc.callbacks` would be exact, but would run at every small collection of the program.
    """

    def __init__(self, node: int, election_timeout_s: float) -> None:
        self._node = node
        self._election_timeout_s = election_timeout_s
        self._period_s = election_timeout_s / 4
        self._last: tuple[float, float, int] | None = None
        self._quiet_until = -math.inf

    async def run(self) -> None:
        """Takes readings until it is cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            self.note(loop.time(), time.process_time(), gc.get_stats()[-1]["collections"])
            await asyncio.sleep(self._period_s)

    def note(self, now_s: float, processor_s: float, full_collections: int) -> None:
        """Logs a warning if this reading is late, and a full collection can explain that."""
        last, self._last = self._last, (now_s, processor_s, full_collections)
        if last is None or full_collections == last[2] or now_s < self._quiet_until:
            return
        # A process that has only waited for the processor has not used it.
        pause_s = min(now_s - last[0] - self._period_s, processor_s - last[1])
        if pause_s > self._election_timeout_s / 2:
            self._quiet_until = now_s + QUIET_S
            _log.warning(
                "node %d was stopped for %.2f s while Python's garbage collector scanned all "
                "objects, and a leader that stops for %.2f s is replaced. With a large state, call "
                "gc.set_threshold(700, 10, 1_000_000) at the start of the program, or raise "
                "settings.raft.election_timeout_us on all nodes",
                self._node,
                pause_s,
                self._election_timeout_s,
            )
