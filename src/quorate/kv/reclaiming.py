"""Makes writes free expired keys, so that expired keys never fill the memory (since level 9).

Entries free expired keys at a fixed rate (`Keyspace.enter`), but clients can write faster than
that. While expired keys are waiting, each write therefore frees as much memory as it adds.

Since level 10, that freeing is limited by the write's own work. Only a write that runs out of room
frees more, and then runs again. The size of the live data is unknown until all expired keys are
freed. Until then, the cluster does not count as full and evicts nothing. A write may use the margin
above `maxmemory`, or else the memory that it has freed, even far above a lowered limit.

As with eviction, nothing is freed during a write, so a rollback never restores an expired key.
"""

from collections.abc import Callable
from typing import Final, Protocol

from quorate.kv.data.keyspace import Keyspace
from quorate.kv.data.reserve import reserve_bytes
from quorate.kv.formats.entries import is_failure
from quorate.slices import pause_point

_FREED_AT_A_TIME: Final = 4
_KEY_STEPS: Final = 20
_MAX_KEYS: Final = 1_000
"""The most keys freed before a write. The limit after a write also grows with the write's work.

This many keys make room for any short `SET`, which does not check its own growth.
"""


class WorkCounter(Protocol):
    """The interface of `WriteExecutor` that the reclaimer uses."""

    entry_steps: int

    def count_steps(self, steps: int) -> None: ...


class Reclaimer:
    """Frees expired keys before and after a write. The work counts for the entry, not the write."""

    def __init__(self, keyspace: Keyspace, writes: WorkCounter) -> None:
        self._keyspace = keyspace
        self._writes = writes

    def run_write(self, execute: Callable[[bytes], bytes], write: bytes) -> bytes:
        """Executes an encoded write, and returns its reply."""
        keyspace, writes, limit = self._keyspace, self._writes, self._keyspace.max_memory
        most_growth = max(keyspace.greatest_size, reserve_bytes(limit))
        # Feeds may grow by more than is freed, so the freed bytes alone are not a safe limit.
        most_size = keyspace.size + keyspace.greatest_size - limit
        freed, is_rerun = 0, False
        if limit:
            freed = self._free(2 * len(write) - max(0, limit - keyspace.size), max_keys=_MAX_KEYS)
        while keyspace.has_expired:
            size, steps, keyspace.refused_bytes = keyspace.size, writes.entry_steps, 0
            keyspace.tolerated_bytes = max(limit, min(size + freed, most_size))
            reply = execute(write)
            missing = keyspace.refused_bytes - keyspace.greatest_size
            keyspace.tolerated_bytes = 0
            steps, growth = writes.entry_steps - steps, keyspace.refused_bytes - size
            if missing <= 0 or not is_failure(reply) or growth > most_growth:
                added = keyspace.size - size
                freed += self._free(added - freed, max_keys=_MAX_KEYS + steps // _KEY_STEPS)
                keyspace.repay(freed - added, [])  # the reserve must not lend reused bytes again
                return reply
            # The write has changed nothing. A command has reported all that it needs, but a script
            # only its needs so far. Doubling, and a byte for each wasted step, keep the reruns few.
            missing += max(steps, growth if is_rerun else 0)
            freed += self._free(missing, max_keys=missing)
            is_rerun = True
        keyspace.repay(freed, [])
        return execute(write)

    def _free(self, size: int, *, max_keys: int) -> int:
        """Tries to free `size` bytes, ignoring the growth of feeds. Returns the bytes freed."""
        keyspace, old_size = self._keyspace, self._keyspace.written_size
        for _ in range(0, max_keys, _FREED_AT_A_TIME):
            if old_size - keyspace.written_size >= size or not self._free_some(repays=False):
                break
            pause_point()
        return old_size - keyspace.written_size

    def _free_some(self, *, repays: bool) -> bool:
        keyspace, events = self._keyspace, self._keyspace.events
        writer, events.writer = events.writer, 0  # the writing client is unaware of these keys
        freed = keyspace.free_expired(_FREED_AT_A_TIME, repays=repays)
        events.writer = writer
        self._writes.count_steps(_KEY_STEPS * freed + keyspace.notifier.take_steps())
        return freed > 0

    # ------------------------------------------------------------------ level 9

    def run_level_9_write(self, execute: Callable[[bytes], bytes], write: bytes) -> bytes:
        """Like `run_write`, but frees down to `maxmemory`, and everything if that is too little."""
        keyspace = self._keyspace
        self._make_room(2 * len(write))
        size, keyspace.refused_bytes = keyspace.size, 0
        reply = execute(write)
        # A write that ran out of room has changed nothing. Its full needs are unknown.
        if keyspace.refused_bytes and is_failure(reply) and self._make_room(keyspace.max_memory):
            return execute(write)
        target = keyspace.written_size - (keyspace.size - size)
        while keyspace.written_size > target and self._free_some(repays=True):
            pause_point()
        return reply

    def _make_room(self, size: int) -> bool:
        """Frees keys until `size` more bytes fit below the limit. Returns whether it freed any."""
        keyspace, has_freed = self._keyspace, False
        # Eviction admits writes above a lowered limit, so a write needs only its own room.
        limit = max(keyspace.max_memory, keyspace.size if keyspace.evicts else 0)
        while 0 < limit < keyspace.size + size and self._free_some(repays=True):
            has_freed = True
            pause_point()
        return has_freed
