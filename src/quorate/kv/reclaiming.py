"""Makes writes free expired keys, so that expired keys never fill the memory (since level 9).

Entries free expired keys at a fixed rate (`Keyspace.enter`), but clients can write faster than
that. While expired keys are waiting, each write therefore frees as much memory as it adds. A write
that would be rejected at `maxmemory` first frees as much as it needs. If the write still runs out
of room, all expired keys are freed, and the write runs again. Such a write needs more than an
eighth of `maxmemory`, so the freeing is still in proportion to the write.

As with eviction, nothing is freed during a write, so a rollback never restores an expired key.
"""

from collections.abc import Callable
from typing import Final

from quorate.kv.data.keyspace import Keyspace
from quorate.kv.formats.entries import is_failure
from quorate.slices import pause_point

_FREED_AT_A_TIME: Final = 4
_KEY_STEPS: Final = 20


class Reclaimer:
    """Frees expired keys before and after a write.

    Args:
        count_steps: adds work to the present entry, but not to the write's own work.
    """

    def __init__(self, keyspace: Keyspace, count_steps: Callable[[int], None]) -> None:
        self._keyspace = keyspace
        self._count_steps = count_steps

    def run_write(self, execute: Callable[[bytes], bytes], write: bytes) -> bytes:
        """Executes an encoded write, and returns its reply."""
        keyspace = self._keyspace
        self._make_room(2 * len(write))
        size, keyspace.refused_bytes = keyspace.size, 0
        reply = execute(write)
        # A write that ran out of room has changed nothing. Its full needs are unknown.
        if keyspace.refused_bytes and is_failure(reply) and self._make_room(keyspace.max_memory):
            return execute(write)
        target = keyspace.written_size - (keyspace.size - size)
        while keyspace.written_size > target and self._free_some():
            pause_point()
        return reply

    def _make_room(self, size: int) -> bool:
        """Frees keys until `size` more bytes fit below the limit. Returns whether it freed any."""
        keyspace, has_freed = self._keyspace, False
        # Eviction admits writes above a lowered limit, so a write needs only its own room.
        limit = max(keyspace.max_memory, keyspace.size if keyspace.evicts else 0)
        while 0 < limit < keyspace.size + size and self._free_some():
            has_freed = True
            pause_point()
        return has_freed

    def _free_some(self) -> bool:
        keyspace, events = self._keyspace, self._keyspace.events
        writer, events.writer = events.writer, 0  # the writing client is unaware of these keys
        freed = keyspace.free_expired(_FREED_AT_A_TIME)
        events.writer = writer
        self._count_steps(_KEY_STEPS * freed + keyspace.notifier.take_steps())
        return freed > 0
