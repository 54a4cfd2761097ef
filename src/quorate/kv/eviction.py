"""Evicts keys at `maxmemory`, using only replicated state so that all nodes evict the same keys.

Each node evicts as it applies the log. If the leader proposed the keys to evict, its proposals
would arrive too late, and caches would get `OOM`.

`Evictor` decides when to evict, and how much. As in Redis, keys are evicted before a write, never
during it. A script therefore never sees a key vanish, and a rollback never has to restore evicted
keys. A write that exceeds `maxmemory` by more than the allowed margin (`Keyspace.greatest_size`)
fails without changing anything. The evictor then makes more room and runs the write again.

`Victims` chooses the keys, with the CLOCK algorithm (`data.use_counters`). Under `allkeys`
policies, a database's clock hand visits keys in hash order. Under `volatile` policies it visits
them in deadline order, so it never encounters a key without a deadline.
"""

from collections.abc import Callable, Sequence
from typing import Final
from zlib import crc32

from quorate.kv.data.database import Database
from quorate.kv.data.deadlines import key_of
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.feed_definition import INTERNAL_PREFIX
from quorate.kv.data.keyspace import MAX_FREED, Keyspace
from quorate.kv.data.settings import EvictionPolicy
from quorate.kv.definitions.context import Context, Random
from quorate.kv.formats.entries import is_failure
from quorate.kv.work import COPIED_PER_STEP
from quorate.slices import pause_point

BATCH_BYTES: Final = 32 * 1024
"""A write evicts up to this much more than it needs, so that the following writes evict nothing."""
WRITE_STEPS: Final = 10_000
"""The work budget for evictions before a write. Each byte of the write adds one step."""
SHRINK_STEPS: Final = 100_000
"""The work budget for one `Shrink`."""
_BATCHES_PER_LIMIT: Final = 256

MAX_PASSED_KEYS: Final = 128
"""If no counter is 0 among this many keys in a row, the key with the lowest is evicted."""
MAX_SEARCH_STEPS: Final = 250_000
"""A search that finds only protected keys gives up after this much work."""


_READ_STEPS: Final = 1
_LOOK_STEPS: Final = 4
_CHOICE_STEPS: Final = 15
"""The work charged for choosing among several databases."""
_JUMP_STEPS: Final = 40
_EVICT_STEPS: Final = 40
_EVENT_STEPS: Final = 30
_FREED_AT_ONCE_BYTES: Final = 256 * 1024
"""Larger victims cost no extra work, because a large collection is freed later, incrementally."""
_EXPIRED_AT_A_TIME: Final = 16
_PAGE_KEYS: Final = 64
_PAGE_OF_HASHES_STEPS: Final = 600
"""The work charged for a page in hash order, which requires hashing and sorting a whole bucket."""
_PAGE_OF_DEADLINES_STEPS: Final = 80
_POSITION_BYTES: Final = 5


class Evictor:
    """Makes room in a keyspace whose policy evicts.

    Args:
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
        """Reruns a write that ran out of room, with about twice the room each time.

        A script's needs are only known up to the point where it stopped, so the extra room is a
        guess. Guesses leave half of `maxmemory` in use, so that an endless script cannot empty the
        cache.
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
        if not keyspace.evicts or not 0 < keyspace.max_memory < keyspace.size:
            return False
        if keyspace.tolerated_bytes:  # expired keys are waiting, and the `Reclaimer` repays them
            freed = keyspace.free_expired(MAX_FREED, repays=False)
            self._count_steps(_EVICT_STEPS * freed + keyspace.notifier.take_steps())
            return keyspace.size > keyspace.max_memory
        return self._evict(self._low_water, SHRINK_STEPS) and keyspace.is_full

    def mark_reads(self, key_hashes: Sequence[int]) -> None:
        """Raises the counters of the keys that a node has read."""
        counters = self._keyspace.use_counters
        if self._keyspace.reports_reads:
            self._fit_counters()
            for key_hash in key_hashes:
                counters.note_use(key_hash)
        self._count_steps(_READ_STEPS * len(key_hashes))

    @property
    def _low_water(self) -> int:
        limit = self._keyspace.max_memory
        return limit - min(BATCH_BYTES, limit // _BATCHES_PER_LIMIT)

    def _fit_counters(self) -> None:
        self._keyspace.use_counters.fit(max(self._keyspace.size, self._keyspace.max_memory))

    def _evict(self, target_bytes: int, max_steps: int) -> bool:
        """Evicts towards a size. Returns False if nothing is left to evict."""
        self._fit_counters()
        victims = Victims(self._keyspace, self._context.random())
        events = self._keyspace.events
        writer, events.writer = events.writer, 0  # the writing client is unaware of evictions
        size = self._keyspace.written_size
        victims.evict(target_bytes, max_steps)
        self._keyspace.repay(size - self._keyspace.written_size, [])
        events.writer = writer
        self._count_steps(victims.steps)
        return not victims.is_exhausted


class _Sweep:
    """Iterates over a database's eviction candidates. Only evictions may change it meanwhile."""

    def __init__(self, database: Database, hand: bytes, *, is_volatile: bool) -> None:
        self.database = database
        self.hand = hand
        """The position just after the last key taken or skipped; empty at the start."""
        self.is_exhausted = False
        """Whether a full cycle found no candidate."""
        self._is_volatile = is_volatile
        self._page: list[tuple[bytes, bytes]] = []  # positions and keys; the next one is last
        self._behind_page = hand
        self._is_round_empty = not hand

    @property
    def keys(self) -> int:
        """The number of keys in a full cycle."""
        return len(self.database.deadlines) if self._is_volatile else self.database.stored[0]

    @property
    def next_position(self) -> bytes:
        """The position of the next candidate; empty if `load_page` must be called first."""
        return self._page[-1][0] if self._page else b""

    def take(self) -> bytes:
        """Returns the next candidate, which `next_position` has announced."""
        self.hand, key = self._page.pop()
        return key

    def jump(self, rank: int) -> None:
        """Moves the clock hand of a volatile sweep in front of the key with this rank."""
        self.hand = self._behind_page = self.database.deadlines.at(rank - 1) if rank else b""
        self._page.clear()
        self._is_round_empty = not rank

    def load_page(self) -> int:
        """Looks for candidates among the next keys. Returns the steps that it took; may pause."""
        pause_point()
        self.hand = self._behind_page
        if self._is_volatile:
            page, steps = self._next_by_deadline(), _PAGE_OF_DEADLINES_STEPS
        else:
            page, steps = self._next_by_hash(), _PAGE_OF_HASHES_STEPS
        self._page = [each for each in reversed(page) if not each[1].startswith(INTERNAL_PREFIX)]
        if self._page:
            self._is_round_empty = False
        elif not self._behind_page:
            self.is_exhausted = self._is_round_empty
            self._is_round_empty = True
        return steps + sum([len(key) for _, key in page]) // COPIED_PER_STEP

    def _next_by_hash(self) -> list[tuple[bytes, bytes]]:
        cursor, keys = self.database.scan(int.from_bytes(self.hand), _PAGE_KEYS)
        self._behind_page = cursor.to_bytes(_POSITION_BYTES) if cursor else b""
        return [((crc32(key) + 1).to_bytes(_POSITION_BYTES), key) for key in keys]

    def _next_by_deadline(self) -> list[tuple[bytes, bytes]]:
        positions = self.database.deadlines.after(self.hand, _PAGE_KEYS)
        self._behind_page = positions[-1] if len(positions) == _PAGE_KEYS else b""
        return [(position, key_of(position)) for position in positions]


class Victims:
    """One run of evictions. Nothing else may change the keyspace meanwhile."""

    def __init__(self, keyspace: Keyspace, random: Random) -> None:
        self.steps = 0
        self.is_exhausted = False
        """Whether the run has found nothing more to evict."""
        self._keyspace = keyspace
        self._random = random
        self._counters = keyspace.use_counters
        self._policy = policy = keyspace.settings.eviction_policy
        self._takes_nearest = policy is EvictionPolicy.VOLATILE_TTL
        self._jumps = policy is EvictionPolicy.VOLATILE_RANDOM
        self._sweeps: list[_Sweep] = []

    def evict(self, target_bytes: int, max_steps: int) -> None:
        """Removes keys until the data has this size, or the steps are spent. It may pause."""
        keyspace, hands = self._keyspace, self._counters.clock_hands
        self._free_expired(target_bytes, max_steps)
        is_volatile = self._policy.is_volatile
        sweeps = {
            number: _Sweep(database, hands[number], is_volatile=is_volatile)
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
        """Frees expired keys first, because that reclaims memory without losing a live key."""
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
        """Lowers the counters of the next candidates, and evicts the first one that was at 0."""
        victim: tuple[_Sweep, bytes] | None = None
        lowest = 0
        for _ in range(MAX_PASSED_KEYS):
            sweep = self._next_sweep()
            if sweep is None:
                break
            key = sweep.take()
            self.steps += _LOOK_STEPS
            counter = self._counters.lower(crc32(key))
            if victim is None or counter < lowest:
                victim, lowest = (sweep, key), counter
            if not counter:
                break
        if victim is None:
            self.is_exhausted = True
            return
        self._remove(victim[0].database, victim[1])
        if self._jumps:
            self._jump(victim[0])

    def _next_sweep(self) -> _Sweep | None:
        """Returns the sweep that has the next candidate; None if there is none."""
        most_steps = self.steps + MAX_SEARCH_STEPS
        while self._sweeps and self.steps < most_steps:
            sweep = self._sweeps[0] if len(self._sweeps) == 1 else self._choose_sweep()
            while not (sweep.next_position or sweep.is_exhausted) and self.steps < most_steps:
                self.steps += sweep.load_page()
            if sweep.is_exhausted:
                self._sweeps.remove(sweep)
            elif sweep.next_position and (not self._takes_nearest or sweep is self._nearest()):
                return sweep
        return None

    def _choose_sweep(self) -> _Sweep:
        """Picks a database weighted by key count, so that all hands take equally long to cycle."""
        self.steps += _CHOICE_STEPS
        if self._takes_nearest:
            return self._nearest()
        rank = self._random.below(sum([sweep.keys for sweep in self._sweeps]))
        for sweep in self._sweeps:
            rank -= sweep.keys
            if rank < 0:
                return sweep
        return self._sweeps[0]  # all databases are empty

    def _nearest(self) -> _Sweep:
        """Returns the sweep with the nearest deadline, or one that needs `load_page` first."""
        return min(self._sweeps, key=_next_position)

    def _jump(self, sweep: _Sweep) -> None:
        self.steps += _JUMP_STEPS
        sweep.jump(self._random.below(sweep.keys))

    def _remove(self, database: Database, key: bytes) -> None:
        keyspace, size = self._keyspace, database.size
        self._counters.clear(crc32(key))
        existed = database.delete(key)  # a page may have been read before its key was evicted
        if existed:
            keyspace.counts.evicted += 1
            if keyspace.notifier.is_active:
                self.steps += _EVENT_STEPS
                keyspace.notifier.notify(EventClass.EVICTED, b"evicted", key, database)
        freed_bytes = min(max(0, size - database.size), _FREED_AT_ONCE_BYTES)  # feeds may grow
        self.steps += _EVICT_STEPS + freed_bytes // COPIED_PER_STEP + keyspace.notifier.take_steps()


def _next_position(sweep: _Sweep) -> bytes:
    return sweep.next_position
