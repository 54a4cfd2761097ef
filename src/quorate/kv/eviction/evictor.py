"""Decides when keys are evicted, and how many: in the write that needs the room.

As in Redis, keys are evicted before a write, never in its middle. So a script sees no key vanish,
and undo has no evictions to cover. A write that outgrows the margin above `maxmemory` has changed
nothing; it gets more room and runs again.
"""

from collections.abc import Callable, Sequence
from typing import Final

from quorate.kv.data.keyspace import Keyspace
from quorate.kv.eviction.victims import Victims
from quorate.kv.formats.entries import is_failure
from quorate.kv.table.context import Context

BATCH_BYTES: Final = 32 * 1024
"""A write evicts up to this much more than it needs, so that the following writes evict nothing."""
WRITE_STEPS: Final = 10_000
"""The work of the evictions before a write, plus one step for each of its bytes."""
SHRINK_STEPS: Final = 100_000
"""The work of one `Shrink`."""
_BATCHES_PER_LIMIT: Final = 256
_MARK_STEPS: Final = 1


class Evictor:
    """Makes room in a keyspace whose policy evicts.

    Args:
        context: has the keyspace, the random numbers and the ceiling on work.
        count_steps: adds work to the present entry. Evictions do not count towards the ceiling of
            the write that they precede.
    """

    def __init__(self, context: Context, count_steps: Callable[[int], None]) -> None:
        self._context = context
        self._keyspace: Keyspace = context.keyspace
        self._count_steps = count_steps

    def run_write(self, execute: Callable[[], bytes], length: int) -> bytes:
        """Executes a write of this encoded length after making room for it; returns its reply.

        While there are keys to evict, the data counts as not full, even far above a limit that was
        just lowered. The write may then use only the room that was made for it.
        """
        keyspace = self._keyspace
        size, limit = keyspace.size, keyspace.max_memory
        if size > limit:
            target = max(self._low_water, size - BATCH_BYTES - 2 * length)
            if not self._evict(target, WRITE_STEPS + length) and keyspace.size > limit:
                return execute()
        keyspace.tolerated_bytes = max(size, limit)
        try:
            return self._run_until_it_fits(execute)
        finally:
            keyspace.tolerated_bytes = 0

    def _run_until_it_fits(self, execute: Callable[[], bytes]) -> bytes:
        """Repeats a write that lacked room, each time with about twice the room.

        The needs of a script are only known as far as it has run. So that one that never ends does
        not empty the cache, such guesses leave half of `maxmemory` in use.
        """
        keyspace, context = self._keyspace, self._context
        half, steps, is_last = keyspace.max_memory // 2, 0, False
        while True:
            keyspace.refused_bytes = 0
            reply = execute()
            if is_last or not keyspace.refused_bytes or not is_failure(reply):
                return reply
            steps += context.steps
            growth = keyspace.refused_bytes - keyspace.size
            fitting = keyspace.greatest_size - growth
            if fitting < 0 or steps > context.max_steps:
                return reply
            target = min(fitting, max(fitting - max(growth, BATCH_BYTES), half))
            is_last = keyspace.size <= half
            self._evict(target, context.max_steps)
            if keyspace.size > fitting:
                return reply

    def shrink(self) -> bool:
        """Evicts without a write. Returns whether the data is still too large, and can shrink."""
        keyspace = self._keyspace
        if not keyspace.evicts or not keyspace.is_full:
            return False
        return self._evict(self._low_water, SHRINK_STEPS) and keyspace.is_full

    def mark_reads(self, key_hashes: Sequence[int]) -> None:
        """Raises the marks of the keys that a node has read."""
        marks = self._keyspace.marks
        if self._keyspace.reports_reads:
            self._fit_marks()
            for key_hash in key_hashes:
                marks.note_use(key_hash)
        self._count_steps(_MARK_STEPS * len(key_hashes))

    @property
    def _low_water(self) -> int:
        limit = self._keyspace.max_memory
        return limit - min(BATCH_BYTES, limit // _BATCHES_PER_LIMIT)

    def _fit_marks(self) -> None:
        self._keyspace.marks.fit(max(self._keyspace.size, self._keyspace.max_memory))

    def _evict(self, target_bytes: int, max_steps: int) -> bool:
        """Evicts towards a size. Returns False if nothing is left to evict."""
        self._fit_marks()
        victims = Victims(self._keyspace, self._context.random())
        events = self._keyspace.events
        writer, events.writer = events.writer, 0  # the write's own client does not know of these
        size = self._keyspace.written_size
        victims.evict(target_bytes, max_steps)
        self._keyspace.repay(size - self._keyspace.written_size, [])
        events.writer = writer
        self._count_steps(victims.steps)
        return not victims.is_exhausted
