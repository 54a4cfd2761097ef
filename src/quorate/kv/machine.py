"""The key/value state machine that Raft replicates. It executes commands on the keyspace.

Its state depends only on the log entries applied so far. `WriteExecutor` executes the writes in
those entries, and `ReadExecutor` executes reads between them.
"""

from collections.abc import Iterator, Sequence
from zlib import crc32

import msgspec

from quorate.defragmentation import Mover
from quorate.kv.acl.user_table import UserTable
from quorate.kv.acl.users import Users, UsersChanged
from quorate.kv.data.database import DatabaseCounts
from quorate.kv.data.events.records import Event, SettingsChanged
from quorate.kv.data.events.stream import KeyInterest
from quorate.kv.data.feeds import FeedTable
from quorate.kv.data.keyspace import (
    DATABASES,
    DEFAULT_MAX_VALUE_BYTES,
    LARGEST_VALUE_BYTES,
    KeyCounts,
    Keyspace,
)
from quorate.kv.data.script_records import ScriptFigures
from quorate.kv.data.script_store import sha_of
from quorate.kv.definitions.context import STEPS_PER_PAUSE, Context
from quorate.kv.errors import printable
from quorate.kv.figures import Figures
from quorate.kv.formats import snapshot as sections
from quorate.kv.formats.entries import (
    DROPPED_REPLY,
    LONG_WRITE_BYTES,
    MALFORMED_REPLY,
    OK_REPLY,
    Attempt,
    LoggedCommand,
    LoggedTransaction,
    LongTransaction,
)
from quorate.kv.formats.short_writes import Put
from quorate.kv.old_levels import level1
from quorate.kv.reads import Query, ReadExecutor, TransactionQuery
from quorate.kv.reclaiming import Reclaimer
from quorate.kv.work import COMMAND_STEPS, COPIED_PER_STEP
from quorate.kv.write_executor import WriteExecutor
from quorate.kv.writes import AnyWrite, decode_long_write, decode_write
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.slices import pause_point


class KeyValueMachine:
    """Implements the interfaces in `replica.state_machine`, which document most of its methods.

    Args:
        max_value_bytes: the maximum value length. All nodes in a cluster must start with the same
            limit; later it is restored from snapshots. Level 2 raises the default limit to
            `LARGEST_VALUE_BYTES`.
    """

    def __init__(
        self,
        max_value_bytes: int = DEFAULT_MAX_VALUE_BYTES,
        *,
        steps_per_pause: int = STEPS_PER_PAUSE,
    ) -> None:
        self.dropped_reply = DROPPED_REPLY
        self._keyspace = Keyspace(max_value_bytes)
        self._context = Context(self._keyspace, steps_per_pause)
        self._user_table = UserTable(self._keyspace.events)
        self._writes = WriteExecutor(self._context, self._user_table)
        self._reclaimer = Reclaimer(self._keyspace, self._writes)
        self._reads = ReadExecutor(self._context, self._user_table)
        self._running: AnyWrite | Query | None = None
        self._noted_counts: dict[int, DatabaseCounts] = {}
        self._last_figures = ScriptFigures(), 0
        self._note_figures()

    # ------------------------------------------------------------------ entries

    def enter(self, *, index: int, date_ms: int, level: int) -> None:
        self._note_figures()
        if level >= Since.LOGGED_COMMANDS:
            if level != self._context.level:
                self._context.level = level
                self._keyspace.set_level(level)
                if self._keyspace.max_value_bytes == DEFAULT_MAX_VALUE_BYTES:
                    self._keyspace.max_value_bytes = LARGEST_VALUE_BYTES
            self._context.index = self._keyspace.clock.index = index
            self._reads.date_ms = date_ms
            self._writes.begin_entry(self._keyspace.enter(date_ms))

    @property
    def entry_steps(self) -> int:
        return self._writes.entry_steps

    @property
    def is_entry_spent(self) -> bool:
        return self._writes.is_entry_spent

    def set_origin(self, date_ms: int) -> None:
        self._keyspace.clock.origin_ms = date_ms

    def shift_dates(self, shift_ms: int, *, index: int) -> None:
        self._keyspace.clock.shift_ms = shift_ms
        self._keyspace.clock.shifted_index = index

    @property
    def next_deadline_ms(self) -> int | None:
        return self._keyspace.next_deadline_ms

    @property
    def stored_reply_bytes(self) -> int | None:
        """The limit on stored replies. The longest reply fits once older ones are dropped."""
        if self._context.level < Since.FITTED_MEMORY:
            return None
        return self._keyspace.max_reply_bytes // 4 * 5

    def apply(self, command: bytes) -> bytes:
        """Executes an encoded command and returns its encoded reply. Never raises.

        A command that fails changes nothing. Bytes that are not a command also get a reply, equal
        on all nodes.
        """
        self._keyspace.free_excess()
        if not self._keyspace.has_expired or self._context.level < Since.PROMPT_FREEING:
            reply = self._decode_and_execute(command)
        elif self._context.level >= Since.BOUNDED_FREEING:
            reply = self._reclaimer.run_write(self._decode_and_execute, command)
        else:
            reply = self._reclaimer.run_level_9_write(self._decode_and_execute, command)
        events = self._keyspace.events
        events.reader = events.writer = 0
        return reply

    def _decode_and_execute(self, command: bytes) -> bytes:
        keyspace, size = self._keyspace, len(command)
        is_short = size <= LONG_WRITE_BYTES
        try:
            write = decode_write(command) if is_short else decode_long_write(command)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            return MALFORMED_REPLY  # not the decoder's text, which may differ between its versions
        if not is_short:
            pause_point()
        elif (
            type(write) is Put
            and self._user_table.trusts_anonymous
            and not keyspace.is_full
            and not keyspace.notifier.reports_sets
            and not (keyspace.has_feeds and keyspace.feeds.table.concerns(write.key))
            and len(write.value) <= keyspace.max_value_bytes
        ):
            # A fast path for the most frequent write, which fits into the margin above `maxmemory`.
            # It counts work differently from the executor, so the condition above must depend only
            # on replicated state.
            keyspace.databases[0].set(write.key, write.value)
            if keyspace.use_counters.has_table:
                keyspace.use_counters.note_use(crc32(write.key))
            if self._context.level >= Since.WORK_CEILING:
                self._writes.count_steps(COMMAND_STEPS + size // COPIED_PER_STEP)
            elif keyspace.max_memory:
                self._writes.position += 1  # the random numbers of levels 5 and 6 depend on it
            return OK_REPLY
        self._running = write
        reply = self._writes.execute(write, size)
        self._running = None
        return reply

    # ------------------------------------------------------------------ reads

    def query(self, query: Query) -> Reply:
        self._running = query
        reply = self._reads.execute(query)
        self._running = None
        return reply

    def is_overdue(self, query: object, date_ms: int) -> bool:
        return isinstance(query, Query) and self._reads.is_overdue(query, date_ms)

    def set_date(self, date_ms: int) -> None:
        self._reads.date_ms = date_ms

    @property
    def last_steps(self) -> int:
        """How much work the last read has done."""
        return self._context.steps

    # ------------------------------------------------------------------ for the node

    @property
    def users(self) -> Users:
        """The users as of the last entry."""
        return self._user_table.users

    @property
    def feeds(self) -> FeedTable:
        return self._keyspace.feeds.table

    def describe_running(self) -> str:
        """Names the command that has paused, with its script and its first key, but no value."""
        running = self._running
        if isinstance(running, LoggedTransaction) and len(running.calls) == 1:
            return f"{_describe_call(running.calls[0][1])} in a transaction"  # a Clerk's script
        if isinstance(running, (LoggedTransaction, LongTransaction, TransactionQuery)):
            return "a transaction"
        if not isinstance(running, (LoggedCommand, Attempt, Query)):
            return ""
        return _describe_call(running.arguments)

    def listen(self) -> None:
        """Starts collecting events. The first ones report the current users and settings."""
        self._keyspace.events.has_listener = True
        self._keyspace.events.add(UsersChanged(self.users))
        self._keyspace.events.add(SettingsChanged(self._keyspace.settings))

    def report_keys(self, interest: KeyInterest) -> None:
        """Starts reporting changes to these keys. Call it after any `restore`."""
        self._keyspace.events.interest = interest

    def count_keys(self, counts: KeyCounts) -> None:
        """Adds to these counters from now on."""
        self._keyspace.counts = counts

    def take_events(self) -> Sequence[Event]:
        """Returns the events since the last call, also while an entry is paused."""
        return self._keyspace.events.take()

    def figures(self, *, is_entry_open: bool) -> Figures:
        """Summarizes the data. Unlike a query, this is safe while an entry or a read is paused.

        Args:
            is_entry_open: whether an entry is paused. If so, the figures are from before that
                entry, and the script and freeing figures are from the last call between entries.
        """
        keyspace = self._keyspace
        if is_entry_open:
            counts = [self._noted_counts.get(number, (0, 0, 0, 0)) for number in range(DATABASES)]
            size, settings = self._noted_size, self._noted_settings
        else:
            counts = [database.counts() for database in keyspace.databases]
            size, settings = keyspace.size, keyspace.settings
            self._last_figures = keyspace.scripts.figures(), keyspace.waiting_to_be_freed
        return Figures(counts, size, settings, *self._last_figures)

    def _note_figures(self) -> None:
        keyspace = self._keyspace
        self._noted_size = keyspace.size
        self._noted_settings = keyspace.settings
        self._noted_counts.clear()
        for number, database in enumerate(keyspace.databases):
            if database.size:
                self._noted_counts[number] = database.quick_counts()

    # ------------------------------------------------------------------ the whole state

    def snapshot(self) -> Iterator[bytes]:
        if self._context.level < Since.LOGGED_COMMANDS:
            return level1.snapshot(self._keyspace)
        return sections.snapshot(
            self._keyspace, self.users, cuts_strings=self._context.level >= Since.STRING_PARTS
        )

    def restore(self, section: bytes) -> None:
        """Adds one section of a snapshot to a new machine; `enter` has set the level.

        Raises:
            MalformedError: the bytes are not a section. Nothing was added.
        """
        if self._context.level < Since.LOGGED_COMMANDS:
            level1.restore(section, self._keyspace)
            return
        self._keyspace.suspend_key_events()
        users = sections.restore(section, self._keyspace)
        self._keyspace.resume_key_events()
        if users is not None:
            self._user_table.replace(users)

    def begin_history(self, *, date_ms: int, least_token: int) -> None:
        tokens, clock = self._keyspace.tokens, self._keyspace.clock
        tokens.skip(elapsed_ms=date_ms - clock.date_of(clock.now_ms), least=least_token)
        tokens.take(date_ms)  # the cluster's Unix time may still lag at the first write
        self._keyspace.feeds.begin_epochs(date_ms)

    @property
    def last_token(self) -> int:
        """An upper bound on all fencing tokens issued so far."""
        return self._keyspace.tokens.last

    def drop_subscribers(self) -> None:
        """Drops all nodes' subscriber counts, when the data is used to start a new cluster."""
        named = self._keyspace.named_subscribers
        for name in [*named.by_name]:
            named.forget(name)
        named.take_displaced()
        named.since.clear()
        for node in [*self._keyspace.subscribers.nodes]:
            self._keyspace.subscribers.drop(node)

    def free(self) -> bool:
        return self._keyspace.free()

    def move(self, mover: Mover) -> Iterator[None]:
        """Defragments the data (`quorate.defragmentation`).

        Do not advance the iterator while an entry or a read is paused.
        """
        keyspace = self._keyspace
        for database in keyspace.databases.copy():
            steps = database.move_in_memory(mover)
            while database in keyspace.databases and next(steps, self) is not self:
                yield

    def dismantle(self) -> Iterator[None]:
        self._keyspace.abandon()
        while self._keyspace.free():
            yield

    def digest(self) -> bytes:
        if self._context.level < Since.LOGGED_COMMANDS:
            return level1.digest(self._keyspace)
        return sections.digest(self._keyspace, self.users)


def _describe_call(arguments: list[bytes]) -> str:
    name = arguments[0].upper()
    text, keys = printable(name), arguments[1:2]
    if name.startswith((b"EVAL", b"FCALL")) and len(arguments) > 2:
        has_source = name in {b"EVAL", b"EVAL_RO"}
        text += " " + printable(sha_of(arguments[1]) if has_source else arguments[1])
        keys = [] if arguments[2] == b"0" else arguments[3:4]
    return f"{text} {printable(keys[0])!r}" if keys else text
