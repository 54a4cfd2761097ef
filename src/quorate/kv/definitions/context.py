"""The `Context` passed to every data command: its database, the time, and its limits.

Commands also use it to count their work, check memory and reply sizes, and emit keyspace events.
"""

from collections.abc import Callable
from typing import Any, Final

from mypy_extensions import i64

from quorate.kv.data.database import PACKING_STEPS, Database
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.keyspace import Keyspace
from quorate.kv.data.reserve import reserve_bytes
from quorate.kv.data.types.collection import Collection
from quorate.kv.data.types.packed import fits
from quorate.kv.data.values import wrong_type
from quorate.kv.definitions.full_cluster import Admission
from quorate.kv.definitions.syntax import Options
from quorate.kv.errors import reply_too_long
from quorate.kv.lua.sandbox import Sandbox
from quorate.kv.work import COPIED_PER_STEP, FIXED_MAX_STEPS, STEPS_PER_MS, too_much_work
from quorate.protocol.levels import Since
from quorate.slices import pause_point

STEPS_PER_PAUSE: Final = 5_000
_EVENT_STEPS: Final = 10
_MASK = 2**64 - 1
NO_OPTIONS: Final[Options] = {}


class Random:
    """A SplitMix64 generator, seeded with a command's log position so that all nodes agree."""

    def __init__(self, index: int, position: int) -> None:
        self._state = index * 0x9FB21C651E98DF25 + position & _MASK

    def below(self, limit: int) -> int:
        """Returns a number from 0 to `limit - 1`."""
        self._state = state = self._state + 0x9E3779B97F4A7C15 & _MASK
        state = (state ^ state >> 30) * 0xBF58476D1CE4E5B9 & _MASK
        state = (state ^ state >> 27) * 0x94D049BB133111EB & _MASK
        return (state ^ state >> 31) * limit >> 64


class Context:
    """The environment in which a command runs. It is created once and reused for every command."""

    def __init__(self, keyspace: Keyspace, steps_per_pause: int = STEPS_PER_PAUSE) -> None:
        self.keyspace = keyspace
        self.database = keyspace.databases[0]
        """The database that the connection has selected."""
        self.options = NO_OPTIONS
        self.time_ms = 0
        """The current `Clock` time. `Clock` converts it to and from Unix time."""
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
        """Whether commands increment their keys' use counters. Only log entries may do so."""
        self.is_scripted = False
        """Whether a script has called the command."""
        self.admission: Admission | None = None
        """Decides whether the current write is allowed, if the cluster is full."""
        self.check_permission: Callable[[Any, list[bytes], Any, int], None] | None = None
        """Checks another call by this user, like `Permissions.check`; None if unrestricted."""

    def collection[CollectionT: Collection](
        self, key: bytes, kind: type[CollectionT]
    ) -> CollectionT:
        """Returns the collection stored at a key, or a new empty one if the key does not exist.

        Modify it only between `Database.prepare_change` and `Database.update`. Two calls for the
        same key may or may not return the same object.

        Raises:
            RefusedError: the key holds another type, or the work limit would be exceeded.
        """
        value = self.database.get(key)
        if value is None:
            value = kind()
            value.is_temporary = self.level >= Since.PACKED_COLLECTIONS and value.can_be_packed
        if not isinstance(value, kind):
            raise wrong_type()
        value.level = self.level
        self.spend(value.use_steps())
        return value

    def sandbox(self) -> Sandbox:
        """Returns the sandbox that runs scripts at this level."""
        return self.keyspace.scripts.sandbox(self.level, self.keyspace.max_memory)

    @property
    def ceiling_ms(self) -> int:
        """The value of `max-work-ms`."""
        keyspace = self.keyspace
        return keyspace.ceiling_ms if self.level >= Since.HIGH_CEILING else keyspace.max_work_ms

    @property
    def max_steps(self) -> int:
        """The work limit: the maximum value of `steps`."""
        if self.level < Since.WORK_CEILING:
            return FIXED_MAX_STEPS
        ceiling_ms: i64 = self.ceiling_ms  # compiled, this makes the multiplication fast
        return ceiling_ms * STEPS_PER_MS

    @property
    def batch_steps(self) -> int:
        """The steps available to a command that can defer remaining work to its next call."""
        return min(self.max_steps - self.steps, self.keyspace.max_work_ms * STEPS_PER_MS)

    def spend(self, steps: int) -> None:
        """Charges for work. Call it before doing the work or changing anything. It may pause.

        It does nothing at levels before `Since.WORK_CEILING`.

        Raises:
            TooMuchWorkError: the work limit would be exceeded; see `work`.
        """
        if self.level >= Since.WORK_CEILING:
            self.spend_always(steps)

    def spend_always(self, steps: int) -> None:
        """Like `spend`, but also charges at old levels, so these costs must never change."""
        if self.steps + steps > self.max_steps:
            raise too_much_work(self.level, self.ceiling_ms)
        self.steps += steps
        self._steps_to_pause -= steps
        if self._steps_to_pause < 0:
            self._steps_to_pause = self._steps_per_pause
            pause_point()

    def check_growth(self, size: int) -> None:
        """Rejects the command if `size` more bytes would not fit. Call it before any change.

        Old levels check `maxmemory` only before a command starts.
        """
        if size > 0:
            if self.level >= Since.MEMORY_MARGIN:
                self.keyspace.require_room(size)
            self.keyspace.free_excess(size)

    def check_unpacking(self, value: Collection) -> None:
        """Rejects the command if a packed collection would not fit once it is unpacked.

        Commands that a full cluster otherwise never rejects must call this before they unpack one.
        """
        if value.is_temporary and len(value):
            self.spend(PACKING_STEPS * len(value))
            self.check_conversion(value.size - value.content_bytes)

    def check_conversion(self, growth: int) -> None:
        """Rejects the command if a collection would not fit in a form that is this much larger."""
        if self.admission is not None:
            self.admission.check_unpacking(growth)
        self.check_growth(growth)

    def check_move(self, target: Collection, member: bytes) -> None:
        """Calls `check_unpacking` if one more member is too much for a packed collection."""
        if not fits(len(target) + 1, target.content_bytes + len(member)):
            self.check_unpacking(target)

    def check_memory(self, *, may_add_data: bool) -> None:
        """Checks the memory limits. Call it after each write in a script or transaction.

        An error rolls back the script or transaction.
        """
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
        """Rejects the command if a reply of `length` bytes would exceed the size limit."""
        if length > self.max_reply_bytes:
            raise reply_too_long(self.max_reply_bytes)

    def notify(
        self, event_class: int, event: bytes, key: bytes, database: Database | None = None
    ) -> None:
        """Emits a keyspace event for a changed key, by default in the selected database.

        Call it once the command can no longer fail. The work is counted, but never rejected. The
        database itself emits `new` and `expired`, and the cost charged here covers those events.
        """
        notifier = self.keyspace.notifier
        if notifier.is_active:
            notifier.notify(
                event_class, event, key, self.database if database is None else database
            )
            self.steps += _EVENT_STEPS + len(key) // COPIED_PER_STEP + notifier.take_steps()

    def notify_removal(self, event_class: int, event: bytes, key: bytes, value: Collection) -> None:
        """Emits an event for removed members, followed by `del` if the collection is now empty."""
        if self.keyspace.notifier.is_active:
            self.notify(event_class, event, key)
            if not len(value):
                self.notify(EventClass.GENERIC, b"del", key)

    def delete(self, key: bytes) -> bool:
        """Deletes a key, and emits `del` if it existed. Returns whether it existed."""
        existed = self.database.delete(key)
        if existed:
            self.notify(EventClass.GENERIC, b"del", key)
        return existed

    def random(self) -> Random:
        """Returns a random generator that is the same on every node. Call it once per command."""
        return Random(self.index, self.position)
