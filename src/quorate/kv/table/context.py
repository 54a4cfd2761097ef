"""What a command gets beside its arguments: its database, the time, and its limits."""

from collections.abc import Callable
from typing import Any, Final, TypeVar

from quorate.kv.data.database import Database
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.keyspace import Keyspace
from quorate.kv.data.reserve import reserve_bytes
from quorate.kv.data.types.collection import Collection
from quorate.kv.data.values import wrong_type
from quorate.kv.errors import reply_too_long
from quorate.kv.table.full_cluster import Admission
from quorate.kv.table.syntax import Options
from quorate.kv.work import COPIED_PER_STEP, FIXED_MAX_STEPS, STEPS_PER_MS, too_much_work
from quorate.protocol.levels import Since
from quorate.slices import pause_point

STEPS_PER_PAUSE: Final = 5_000
_EVENT_STEPS: Final = 10
CollectionT = TypeVar("CollectionT", bound=Collection)
_MASK = 2**64 - 1
NO_OPTIONS: Final[Options] = {}


class Random:
    """Random numbers from a command's position in the log, so equal on all nodes (SplitMix64)."""

    def __init__(self, index: int, position: int) -> None:
        self._state = index * 0x9FB21C651E98DF25 + position & _MASK

    def below(self, limit: int) -> int:
        """Returns a number from 0 to `limit - 1`."""
        self._state = state = self._state + 0x9E3779B97F4A7C15 & _MASK
        state = (state ^ state >> 30) * 0xBF58476D1CE4E5B9 & _MASK
        state = (state ^ state >> 27) * 0x94D049BB133111EB & _MASK
        return (state ^ state >> 31) * limit >> 64


class Context:
    """What a command gets beside its arguments; made once, and used for every command."""

    def __init__(self, keyspace: Keyspace, steps_per_pause: int = STEPS_PER_PAUSE) -> None:
        self.keyspace = keyspace
        self.database = keyspace.databases[0]
        """The database that the connection has selected."""
        self.options = NO_OPTIONS
        self.time_ms = 0
        """The present time of `Clock`, which converts it to and from Unix times."""
        self.index = 0
        """The index of the entry being applied."""
        self.position = 0
        """The position of the command in the entry; negative for reads."""
        self.max_reply_bytes = 0
        self.level = 1
        self.steps = 0
        """How much work the command, or its transaction, has done."""
        self._steps_per_pause = steps_per_pause
        self._steps_to_pause = steps_per_pause
        self.counts_uses = False
        """Whether commands raise the counters of their keys, which only entries may do."""
        self.is_scripted = False
        """Whether a script has called the command."""
        self.admission: Admission | None = None
        """Judges the present write, if the cluster is full."""
        self.check_permission: Callable[[Any, list[bytes], int], None] | None = None
        """Checks a further call by the sender, as `User.check` does; None if the sender may do
        everything."""

    def collection(self, key: bytes, kind: type[CollectionT]) -> CollectionT:
        """Returns the collection in a key; a new, empty one if the key does not exist.

        Change it between `Database.prepare_change` and `Database.update`. Two calls for one key may
        return one object or two.

        Raises:
            RefusedError: the key holds another type, or the work would pass the ceiling.
        """
        value = self.database.get(key)
        if value is None:
            value = kind()
        if not isinstance(value, kind):
            raise wrong_type()
        self.spend(value.use_steps())
        return value

    @property
    def ceiling_ms(self) -> int:
        """The value of `max-work-ms`."""
        keyspace = self.keyspace
        return keyspace.ceiling_ms if self.level >= Since.HIGH_CEILING else keyspace.max_work_ms

    @property
    def max_steps(self) -> int:
        """The ceiling on `steps`."""
        if self.level < Since.WORK_CEILING:
            return FIXED_MAX_STEPS
        return self.ceiling_ms * STEPS_PER_MS

    @property
    def batch_steps(self) -> int:
        """The work that is left for a command that can leave the rest to its next call."""
        return min(self.max_steps - self.steps, self.keyspace.max_work_ms * STEPS_PER_MS)

    def spend(self, steps: int) -> None:
        """Counts work before it is done and before anything has changed. It may pause.

        Levels before the ceiling on work do not count it.

        Raises:
            TooMuchWorkError: the work would pass the ceiling; see `work`.
        """
        if self.level >= Since.WORK_CEILING:
            self.spend_always(steps)

    def spend_always(self, steps: int) -> None:
        """Does what `spend` does, for work that old levels count too. Its price cannot change."""
        if self.steps + steps > self.max_steps:
            raise too_much_work(self.level, self.ceiling_ms)
        self.steps += steps
        self._steps_to_pause -= steps
        if self._steps_to_pause < 0:
            self._steps_to_pause = self._steps_per_pause
            pause_point()

    def check_growth(self, size: int) -> None:
        """Refuses a command, before it changes anything, if this many bytes would not fit.

        Old levels look at `maxmemory` only before a command.
        """
        if size > 0:
            if self.level >= Since.MEMORY_MARGIN:
                self.keyspace.require_room(size)
            self.keyspace.free_excess(size)

    def check_memory(self, *, may_add_data: bool) -> None:
        """To be called after each write of a script or transaction, which the error undoes."""
        keyspace = self.keyspace
        if keyspace.has_reserve:
            if may_add_data:
                keyspace.require_room(0)
            keyspace.check_recording()
        elif self.level >= Since.MEMORY_MARGIN:
            keyspace.require_room(0 if may_add_data else -reserve_bytes(keyspace.max_memory))
        keyspace.check_held_messages()
        keyspace.free_excess()

    def check_reply(self, length: int) -> None:
        """Refuses a command if its reply would have this many bytes and that is too many."""
        if length > self.max_reply_bytes:
            raise reply_too_long(self.max_reply_bytes)

    def notify(
        self, event_class: int, event: bytes, key: bytes, database: Database | None = None
    ) -> None:
        """Reports a change of a key, by default in the selected database, as a key-space event.

        Call it once the command can no longer fail: its work is counted, but never refused. The
        database itself reports `new` and `expired`, and this price covers them.
        """
        notifier = self.keyspace.notifier
        if notifier.is_active:
            notifier.notify(
                event_class, event, key, self.database if database is None else database
            )
            self.steps += _EVENT_STEPS + len(key) // COPIED_PER_STEP + notifier.take_steps()

    def notify_removal(self, event_class: int, event: bytes, key: bytes, value: Collection) -> None:
        """Reports that members were removed from a collection, and `del` if none is left."""
        if self.keyspace.notifier.is_active:
            self.notify(event_class, event, key)
            if not len(value):
                self.notify(EventClass.GENERIC, b"del", key)

    def delete(self, key: bytes) -> bool:
        """Removes a key, and reports `del` if it existed. Returns whether it did."""
        existed = self.database.delete(key)
        if existed:
            self.notify(EventClass.GENERIC, b"del", key)
        return existed

    def random(self) -> Random:
        """Returns random numbers that are the same on every node; to be called once."""
        return Random(self.index, self.position)
