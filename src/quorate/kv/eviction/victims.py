"""Chooses victims by the policy in force, and evicts them."""

from typing import Final
from zlib import crc32

from quorate.kv.data.database import Database
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.keyspace import Keyspace
from quorate.kv.data.settings import EvictionPolicy
from quorate.kv.eviction.sweep import Sweep
from quorate.kv.table.context import Random
from quorate.kv.work import COPIED_PER_STEP
from quorate.slices import pause_point

MAX_PASSED_KEYS: Final = 128
"""If this many keys in a row have a mark, the one with the lowest mark is evicted."""
MAX_SEARCH_STEPS: Final = 250_000
"""A search that has met only protected keys for this long ends without a victim."""

_LOOK_STEPS: Final = 4
_CHOICE_STEPS: Final = 15
"""To choose among several databases."""
_JUMP_STEPS: Final = 40
_EVICT_STEPS: Final = 40
_EVENT_STEPS: Final = 30
_FREED_AT_ONCE_BYTES: Final = 256 * 1024
"""A larger victim costs no more: the members of a large collection are freed later, in steps."""
_EXPIRED_AT_A_TIME: Final = 16


class Victims:
    """One run of evictions. Nothing else may change the keyspace meanwhile.

    Args:
        keyspace: has a policy that evicts.
        random: chooses among the databases, and the victims of `volatile-random`.

    Attributes:
        steps: the work so far.
        is_exhausted: whether the run has found nothing more to evict.
    """

    def __init__(self, keyspace: Keyspace, random: Random) -> None:
        self.steps = 0
        self.is_exhausted = False
        self._keyspace = keyspace
        self._random = random
        self._marks = keyspace.marks
        self._policy = policy = keyspace.settings.eviction_policy
        self._takes_nearest = policy is EvictionPolicy.VOLATILE_TTL
        self._jumps = policy is EvictionPolicy.VOLATILE_RANDOM
        self._sweeps: list[Sweep] = []

    def evict(self, target_bytes: int, max_steps: int) -> None:
        """Removes keys until the data has this size, or the steps are spent. It may pause."""
        keyspace, hands = self._keyspace, self._marks.hands
        self._free_expired(target_bytes, max_steps)
        is_volatile = self._policy.is_volatile
        sweeps = {
            number: Sweep(database, hands[number], is_volatile=is_volatile)
            for number, database in enumerate(keyspace.databases)
            if database.size
        }
        self._sweeps = [sweep for sweep in sweeps.values() if sweep.keys]
        if self._jumps:
            for sweep in self._sweeps:
                self._jump(sweep)
        while keyspace.size > target_bytes and self.steps < max_steps and not self.is_exhausted:
            self._evict_one()
        if not (self._takes_nearest or self._jumps):
            for number, sweep in sweeps.items():
                hands[number] = sweep.hand

    def _free_expired(self, target_bytes: int, max_steps: int) -> None:
        """Frees expired keys first, because their memory costs no live key."""
        keyspace = self._keyspace
        for database in keyspace.databases:
            while database.size and keyspace.size > target_bytes and self.steps < max_steps:
                freed = database.free_expired(_EXPIRED_AT_A_TIME)
                if not freed:
                    break
                keyspace.counts.expired += freed
                self.steps += _EVICT_STEPS * freed + keyspace.notifier.take_steps()
                pause_point()

    def _evict_one(self) -> None:
        """Lowers the marks of the next candidates, and evicts the first one that has none."""
        victim: tuple[Sweep, bytes] | None = None
        lowest = 0
        for _ in range(MAX_PASSED_KEYS):
            sweep = self._next_sweep()
            if sweep is None:
                break
            key = sweep.take()
            self.steps += _LOOK_STEPS
            mark = self._marks.lower(crc32(key))
            if victim is None or mark < lowest:
                victim, lowest = (sweep, key), mark
            if not mark:
                break
        if victim is None:
            self.is_exhausted = True
            return
        self._remove(victim[0].database, victim[1])
        if self._jumps:
            self._jump(victim[0])

    def _next_sweep(self) -> Sweep | None:
        """Returns the sweep that has the next candidate; None if there is none."""
        most_steps = self.steps + MAX_SEARCH_STEPS
        while self._sweeps and self.steps < most_steps:
            sweep = self._sweeps[0] if len(self._sweeps) == 1 else self._choose_sweep()
            while not (sweep.next_position or sweep.is_exhausted) and self.steps < most_steps:
                self.steps += sweep.turn_page()
            if sweep.is_exhausted:
                self._sweeps.remove(sweep)
            elif sweep.next_position and (not self._takes_nearest or sweep is self._nearest()):
                return sweep
        return None

    def _choose_sweep(self) -> Sweep:
        """Gives each key the same chance, so that all hands go round in the same time."""
        self.steps += _CHOICE_STEPS
        if self._takes_nearest:
            return self._nearest()
        rank = self._random.below(sum([sweep.keys for sweep in self._sweeps]))
        for sweep in self._sweeps:
            rank -= sweep.keys
            if rank < 0:
                return sweep
        return self._sweeps[0]  # all databases are empty

    def _nearest(self) -> Sweep:
        """Returns the sweep with the nearest deadline, or one that has to turn its page first."""
        return min(self._sweeps, key=_next_position)

    def _jump(self, sweep: Sweep) -> None:
        self.steps += _JUMP_STEPS
        sweep.jump(self._random.below(sweep.keys))

    def _remove(self, database: Database, key: bytes) -> None:
        keyspace, size = self._keyspace, database.size
        self._marks.clear(crc32(key))
        existed = database.delete(key)  # a page may have been read before its key was evicted
        if existed:
            keyspace.counts.evicted += 1
            if keyspace.notifier.is_active:
                self.steps += _EVENT_STEPS
                keyspace.notifier.notify(EventClass.EVICTED, b"evicted", key, database)
        freed_bytes = min(max(0, size - database.size), _FREED_AT_ONCE_BYTES)  # feeds may grow
        self.steps += _EVICT_STEPS + freed_bytes // COPIED_PER_STEP + keyspace.notifier.take_steps()


def _next_position(sweep: Sweep) -> bytes:
    return sweep.next_position
