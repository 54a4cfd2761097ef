"""The state machine of a Quorate node: it executes commands on the keyspace.

Its state depends only on the entries that were applied. Each entry is executed by the rules of the
level in force there, so that old entries keep their meaning. The rules that only old levels have
are in `old_levels`.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final
from zlib import crc32

import msgspec

from quorate.kv import blocking, transactions
from quorate.kv.acl.user_changes import DeleteUsers, SetAdmin, SetUser, UserChange, apply_change
from quorate.kv.acl.users import ANONYMOUS, FIRST_USERS, Users, UsersChanged
from quorate.kv.catalogue import COMMANDS
from quorate.kv.data.event_stream import KeyInterest
from quorate.kv.data.events import Event, KeysRead, SettingsChanged
from quorate.kv.data.key_counts import KeyCounts
from quorate.kv.data.keyspace import (
    DATABASES,
    DEFAULT_MAX_VALUE_BYTES,
    LARGEST_VALUE_BYTES,
    Keyspace,
)
from quorate.kv.data.script_store import ScriptFigures
from quorate.kv.errors import CommandError, out_of_memory
from quorate.kv.eviction.evictor import Evictor
from quorate.kv.formats import short_writes
from quorate.kv.formats import snapshot as sections
from quorate.kv.formats.blocking_writes import Attempt, PutBack
from quorate.kv.formats.entries import (
    DROPPED_REPLY,
    LONG_WRITE_BYTES,
    MALFORMED_REPLY,
    OK_REPLY,
    ChangeSettings,
    LoggedCommand,
    LoggedTransaction,
    LongTransaction,
    MarkReads,
    ProposeMaxMemory,
    SetMaxMemory,
    Shrink,
    Watched,
    encode_reply,
)
from quorate.kv.formats.short_writes import Append, Put, ShortWrite
from quorate.kv.formats.subscriptions import (
    CountSubscribers,
    DropSubscribers,
    SubscriberChange,
    change_subscribers,
)
from quorate.kv.hits import count_hits
from quorate.kv.old_levels import caps, level1
from quorate.kv.old_levels.transactions import TransactionBudget
from quorate.kv.query import Figures, Query, TransactionQuery
from quorate.kv.read_transactions import execute_reads
from quorate.kv.table.access import categories_of
from quorate.kv.table.context import STEPS_PER_PAUSE, Context
from quorate.kv.table.definition import Command
from quorate.kv.table.settings import with_changes, with_chosen_limit, with_default_limit
from quorate.kv.work import ARGUMENT_STEPS, COMMAND_STEPS, COPIED_PER_STEP, ENTRY_STEPS
from quorate.kv.writes import WITHOUT_DATA, AnyWrite, as_request, decode_long_write, decode_write
from quorate.protocol.levels import Since
from quorate.protocol.replies import NULL_ARRAY, OK, ErrorReply, Reply
from quorate.slices import pause_point

_encode: Final = msgspec.msgpack.Encoder().encode
_FEW_KEYS_BYTES: Final = 1024
_BYTES_PER_STEP_OF_FEW_KEYS: Final = 2
_WATCHED_STEPS: Final = 5
_ARGUMENTS_FREED_AT_ONCE: Final = 50_000


class KeyValueMachine:
    """Executes commands.

    Args:
        max_value_bytes: the longest value that is accepted. All nodes of a cluster have to begin
            with equal limits; later the limit comes with a snapshot. Level 2 raises the default one
            to `LARGEST_VALUE_BYTES`.
        steps_per_pause: see `Context`.

    Attributes:
        users: as of the last entry; read-only.
        entry_steps: the work of the present entry so far; read-only.
        is_entry_spent: see `LeveledMachine`; read-only.
    """

    def __init__(
        self,
        max_value_bytes: int = DEFAULT_MAX_VALUE_BYTES,
        *,
        steps_per_pause: int = STEPS_PER_PAUSE,
    ) -> None:
        self.dropped_reply = DROPPED_REPLY
        self._keyspace = Keyspace(max_value_bytes)
        self._level = 1
        self._position = 0  # of the last command in its entry
        self.entry_steps = 0
        self.is_entry_spent = False
        self._queries = 0
        self._date_ms = 0
        self._context = Context(self._keyspace, steps_per_pause)
        self._evictor = Evictor(self._context, self._count_steps)
        self._set_users(FIRST_USERS)
        self._noted_counts: dict[int, tuple[int, int, int]] = {}
        self._last_figures = ScriptFigures(), 0
        self._note_figures()

    # ------------------------------------------------------------------ entries

    def enter(self, *, index: int, date_ms: int, level: int) -> None:
        """Begins with the next entry of the log; see `LeveledMachine`."""
        self._note_figures()
        if level >= Since.LOGGED_COMMANDS:
            if level != self._level:
                self._level = self._context.level = level
                if self._keyspace.max_value_bytes == DEFAULT_MAX_VALUE_BYTES:
                    self._keyspace.max_value_bytes = LARGEST_VALUE_BYTES
            self._context.index = self._keyspace.clock.index = index
            self._position = 0
            self.is_entry_spent = False
            self._date_ms = date_ms
            self._keyspace.enter(date_ms)
            self.entry_steps = self._keyspace.notifier.take_steps()

    def shift_dates(self, shift_ms: int, *, index: int) -> None:
        """See `LeveledMachine`."""
        self._keyspace.clock.shift_ms = shift_ms
        self._keyspace.clock.shifted_index = index

    def set_date(self, date_ms: int) -> None:
        """Sets the present Unix time for reads."""
        self._date_ms = date_ms

    @property
    def next_deadline_ms(self) -> int | None:
        """When an entry is needed, because a key expires; None if none does."""
        return self._keyspace.next_deadline_ms

    @property
    def stored_reply_bytes(self) -> int | None:
        """See `LeveledMachine`. The longest reply fits, once older replies are dropped."""
        if self._level < Since.FITTED_MEMORY:
            return None
        return self._keyspace.max_reply_bytes // 4 * 5

    def apply(self, command: bytes) -> bytes:
        """Executes an encoded command and returns its encoded reply. Never raises.

        A command that fails changes nothing. Bytes that are not a command also get a reply, equal
        on all nodes.
        """
        keyspace = self._keyspace
        keyspace.free_excess()
        is_short = len(command) <= LONG_WRITE_BYTES
        try:
            decoded = decode_write(command) if is_short else decode_long_write(command)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            return MALFORMED_REPLY  # not the decoder's text, which may differ between its versions
        if (
            type(decoded) is Put
            and is_short
            and self._trusts_anonymous
            and not keyspace.is_full
            and not keyspace.notifier.reports_sets
            and len(decoded.value) <= keyspace.max_value_bytes
        ):
            # By far the most frequent: this saves a call. It fits into the margin of `maxmemory`.
            keyspace.databases[0].set(decoded.key, decoded.value)
            keyspace.events.writer = 0
            if keyspace.marks.has_table:
                keyspace.marks.note_use(crc32(decoded.key))
            if self._level >= Since.WORK_CEILING:
                self._count_steps(COMMAND_STEPS + len(command) // COPIED_PER_STEP)
            elif keyspace.max_memory:
                self._position += 1  # the random numbers of levels 5 and 6 depend on it
            return OK_REPLY
        if not is_short:
            pause_point()
        if keyspace.evicts and not isinstance(decoded, WITHOUT_DATA):
            self._context.position = self._position  # for the evictor's random numbers
            execute = partial(self._apply_and_count, decoded, len(command))
            reply = self._evictor.run_write(execute, len(command))
        else:
            reply = self._apply_and_count(decoded, len(command))
        keyspace.events.reader = keyspace.events.writer = 0
        return reply

    def _apply_and_count(self, write: AnyWrite, size: int) -> bytes:
        self._context.steps = 0
        try:
            reply = self._apply(write, size)
        except CommandError as error:
            reply = encode_reply(ErrorReply(error.code, error.text))
        if self._level >= Since.WORK_CEILING:
            self._context.steps += len(reply) // COPIED_PER_STEP
        self._count_steps(self._context.steps)
        return reply

    def _apply(self, write: AnyWrite, size: int) -> bytes:
        """Executes a write that had this many bytes."""
        if type(write) is LoggedCommand:
            return self._execute(write, size)
        if type(write) is LoggedTransaction:
            return self._execute_transaction(write.user, write.watched, write.calls, size)
        if isinstance(write, LongTransaction):
            return self._execute_transaction(write.user, write.watched, write, size)
        if isinstance(write, (Attempt, PutBack)):
            return self._serve_blocked(write, size)
        if isinstance(write, (SetUser, DeleteUsers, SetAdmin)):
            return self._change_users(write)
        if isinstance(write, (SetMaxMemory, ChangeSettings)):
            return self._change_settings(write)
        if isinstance(write, ProposeMaxMemory):
            return self._set_default_max_memory(write)
        if isinstance(write, (MarkReads, Shrink)):
            return self._keep_up_cache(write)
        if isinstance(write, (CountSubscribers, DropSubscribers)):
            return self._change_subscribers(write)
        if self._trusts_anonymous and self._needs_no_checks(write, size):
            return short_writes.apply(write, self._keyspace)
        return self._execute(as_request(write), size)

    def _needs_no_checks(self, write: ShortWrite, size: int) -> bool:
        """Whether a short write can reach no limit and publishes no event; if so, counts it."""
        if self._level < Since.WORK_CEILING:
            return not self._keyspace.max_memory
        if size > _FEW_KEYS_BYTES or isinstance(write, Append) or self._keyspace.is_full:
            return False
        if self._keyspace.notifier.classes or self._keyspace.evicts:
            return False
        self._context.steps = COMMAND_STEPS + size // _BYTES_PER_STEP_OF_FEW_KEYS
        return True

    def _serve_blocked(self, write: Attempt | PutBack, size: int) -> bytes:
        if self._level < Since.BLOCKING or write.database >= DATABASES:
            return MALFORMED_REPLY
        if isinstance(write, PutBack):
            return blocking.put_back(self._begin(write.database), write)
        sources, reply = blocking.sources_of(write), b""
        try:
            reply = self._execute(LoggedCommand(write.database, write.user, write.arguments), size)
        finally:
            was_empty = reply in blocking.NIL_REPLIES
            event = blocking.Attempted(write.turn, write.database, sources, was_empty)
            self._keyspace.events.add(event)
        return reply

    def _change_users(self, change: UserChange) -> bytes:
        if self._level < Since.USERS:
            return MALFORMED_REPLY
        users, reply = apply_change(self.users, change)
        if users != self.users:
            self._set_users(msgspec.structs.replace(users, index=self._context.index))
        return encode_reply(reply)

    def _change_settings(self, change: SetMaxMemory | ChangeSettings) -> bytes:
        level, old = self._level, self._keyspace.settings
        settings = None
        if isinstance(change, ChangeSettings):
            if level >= Since.CLUSTER_SETTINGS:
                settings = with_changes(old, change.texts, level)
        elif level >= Since.MAX_MEMORY:
            settings = with_chosen_limit(old, change.size, level)
        if settings is None:
            return MALFORMED_REPLY
        self.users.find(change.user).require("config|set", categories_of("admin"), b"", [])
        self._keyspace.configure(settings)
        return OK_REPLY

    def _set_default_max_memory(self, proposal: ProposeMaxMemory) -> bytes:
        if self._level < Since.FITTED_MEMORY:
            return MALFORMED_REPLY
        old = self._keyspace.settings
        settings = with_default_limit(old, proposal.size, is_fitted=proposal.is_fitted)
        if settings is None:
            return encode_reply(0)
        self._keyspace.configure(settings)
        return encode_reply(1)

    def _keep_up_cache(self, write: MarkReads | Shrink) -> bytes:
        if self._level < Since.EVICTION:
            return MALFORMED_REPLY
        self._begin(0)
        if isinstance(write, Shrink):
            return encode_reply(int(self._evictor.shrink()))
        self._evictor.mark_reads(write.key_hashes)
        return OK_REPLY

    def _change_subscribers(self, change: SubscriberChange) -> bytes:
        if self._level < Since.MESSAGES:
            return MALFORMED_REPLY
        self._context.steps = change_subscribers(change, self._keyspace)
        return OK_REPLY

    def _set_users(self, users: Users) -> None:
        self.users = users
        self._unrestricted = users.unrestricted
        self._limited_in_channels = users.limited_in_channels
        self._trusts_anonymous = ANONYMOUS in self._unrestricted
        self._keyspace.events.add(UsersChanged(users))

    def _must_check(self, user: str) -> bool:
        return user not in self._unrestricted and self._level >= Since.USERS

    def _must_check_channels(self, user: str) -> bool:
        return user in self._limited_in_channels and self._level >= Since.MESSAGES

    def _begin(self, database: int) -> Context:
        """Prepares the execution of the next command in the present entry."""
        context = self._context
        context.database = self._keyspace.databases[database]
        context.time_ms = self._keyspace.clock.now_ms
        context.position = self._position = self._position + 1
        context.marks_uses = self._keyspace.marks.has_table
        return context

    def _execute_transaction(
        self, user: str, watched: list[Watched], calls: transactions.Calls, size: int
    ) -> bytes:
        keyspace = self._keyspace
        try:
            commands = transactions.commands_of(calls, self._level)
        except msgspec.DecodeError:
            return MALFORMED_REPLY
        if commands is None or self._level < Since.TRANSACTIONS:
            return MALFORMED_REPLY
        if any(each.database >= DATABASES for each in watched):
            return MALFORMED_REPLY
        self._context.check_permission = None
        if self._must_check(user) or (
            self._must_check_channels(user)
            and any(command.channel_right or command.is_scripting for command in commands)
        ):
            sender = self.users.find(user)
            transactions.check(watched, calls, sender, self._level)
            self._context.check_permission = sender.check
        if keyspace.is_full and any(command.may_add_data for command in commands):
            raise out_of_memory()
        if self._level >= Since.WORK_CEILING:
            self._context.steps = _WATCHED_STEPS * len(watched) + size // COPIED_PER_STEP
        if watched and transactions.is_outdated(watched, keyspace):
            return encode_reply(NULL_ARRAY)
        if self._level < Since.LONG_TRANSACTIONS:
            return encode_reply(self._execute_in_budget(calls))
        has_scripts = any(command.is_scripting for command in commands)
        return encode_reply(self._execute_all(calls, has_scripts=has_scripts), cuts_arrays=True)

    def _execute_in_budget(self, calls: transactions.Calls) -> Reply:
        budget, commands = TransactionBudget(), transactions.TRANSACTED
        return [budget.execute(self._begin(db), commands[call[0]], call) for db, call in calls]

    def _execute_all(self, calls: transactions.Calls, *, has_scripts: bool) -> Reply:
        """Executes the commands of a transaction, and undoes all of them at a limit."""
        keyspace = self._keyspace
        execution = transactions.Execution(keyspace.max_reply_bytes)
        reply: Reply
        keyspace.begin_recording()
        if has_scripts:
            keyspace.scripts.begin_recording()
        try:
            reply = [
                execution.execute(self._begin(database), arguments, keyspace.events.reader)
                for database, arguments in calls
            ]
        except CommandError as error:
            reply = transactions.aborted(error)
        if isinstance(reply, ErrorReply):
            keyspace.undo()
            if has_scripts:
                keyspace.scripts.undo()
        if has_scripts:
            keyspace.scripts.end_recording()
        keyspace.end_recording()
        return reply

    def _execute(self, request: LoggedCommand, size: int) -> bytes:
        arguments, keyspace = request.arguments, self._keyspace
        command = COMMANDS.get(arguments[0]) if arguments else None
        if command is None or command.level > self._level or self._level < Since.LOGGED_COMMANDS:
            return MALFORMED_REPLY
        try:
            context = self._begin(request.database)
        except IndexError:
            return MALFORMED_REPLY
        context.check_permission = None
        if self._must_check(request.user):
            context.check_permission = check = self.users.find(request.user).check
            check(command, arguments, self._level)
        elif self._must_check_channels(request.user):
            context.check_permission = check = self.users.find(request.user).check_channels
            check(command, arguments, self._level)
        if command.may_add_data and keyspace.is_full:
            raise out_of_memory()
        context.spend(COMMAND_STEPS + ARGUMENT_STEPS * len(arguments) + size // COPIED_PER_STEP)
        if self._level >= Since.REPLY_LIMIT:
            context.max_reply_bytes = keyspace.max_reply_bytes
        else:
            context.max_reply_bytes = caps.max_reply_bytes(command)
        reply = command.execute_in_entry(context, arguments)
        while len(arguments) > _ARGUMENTS_FREED_AT_ONCE:
            del arguments[-_ARGUMENTS_FREED_AT_ONCE:]
            pause_point()
        if type(reply) is int:
            return _encode(reply)
        if reply is OK:  # both shortcuts save a call
            return OK_REPLY
        return encode_reply(reply, cuts_arrays=self._level >= Since.REPLY_PARTS)

    def _count_steps(self, steps: int) -> None:
        """Adds the work of the last command or transaction to the work of its entry."""
        self.entry_steps += steps
        self.is_entry_spent = (
            self.entry_steps >= ENTRY_STEPS and self._level >= Since.ENTRY_WORK_LIMIT
        )

    def query(self, query: Query) -> Reply:
        """Executes a read."""
        context = self._context
        context.database = self._keyspace.databases[query.database]
        context.time_ms = self._date_ms
        context.max_reply_bytes = query.max_reply_bytes
        context.steps = 0
        self._queries -= 1
        # Each read between two entries gets random numbers of its own.
        context.position = self._queries
        context.marks_uses = False
        user = query.user
        try:
            sender = self.users.find(user) if user is not None and self._must_check(user) else None
            if type(query) is TransactionQuery:
                return execute_reads(context, query, sender, self._note_read)
            if sender is not None:
                sender.check(query.command, query.arguments, self._level)
            if query.reader:
                query.command.track_keys(context, query.arguments, query.reader)
            context.spend(COMMAND_STEPS + ARGUMENT_STEPS * len(query.arguments))
            reply = query.command.execute(context, query.arguments)
        except CommandError as error:
            return ErrorReply(error.code, error.text)
        if user is not None:
            self._note_read(query.command, query.arguments, reply, query)
        # A command that returns an array has paid for it.
        if type(reply) is bytes and self._level >= Since.WORK_CEILING:
            context.steps += len(reply) // COPIED_PER_STEP
        return reply

    def _note_read(
        self, command: Command, arguments: list[bytes], reply: Reply, query: Query
    ) -> None:
        """Counts the hits of a client's call in a query, and reports its keys for eviction."""
        keyspace = self._keyspace
        count_hits(keyspace.counts, command, arguments, reply, self._context.database)
        if keyspace.reports_reads and (query.touches or command.name == "touch"):
            key_hashes = command.used_hashes(self._context, arguments)
            if key_hashes:
                keyspace.events.add(KeysRead(key_hashes))

    # ------------------------------------------------------------------ for the node

    def listen(self) -> None:
        """Keeps events from now on. The first ones report the present users and settings."""
        self._keyspace.events.has_listener = True
        self._keyspace.events.add(UsersChanged(self.users))
        self._keyspace.events.add(SettingsChanged(self._keyspace.settings))

    def report_keys(self, interest: KeyInterest) -> None:
        """Reports the changes of these keys from now on, which is after any `restore`."""
        self._keyspace.events.interest = interest

    def count_keys(self, counts: KeyCounts) -> None:
        """Adds to these counters from now on."""
        self._keyspace.counts = counts

    def take_events(self) -> Sequence[Event]:
        """Returns the events since the last call, also while an entry is paused."""
        return self._keyspace.events.take()

    def figures(self, *, is_entry_open: bool) -> Figures:
        """Describes the data. Unlike a query, it may be called while an entry or a read is paused.

        Args:
            is_entry_open: whether an entry is paused; if so, the figures are from before that
                entry. Those of scripts and of freeing are from the last call between two entries.
        """
        keyspace = self._keyspace
        if is_entry_open:
            counts = [self._noted_counts.get(number, (0, 0, 0)) for number in range(DATABASES)]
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

    @property
    def last_steps(self) -> int:
        """How much work the last read has done."""
        return self._context.steps

    # ------------------------------------------------------------------ the whole state

    def snapshot(self) -> Iterator[bytes]:
        """Returns the state as of now in sections, even while further entries are applied."""
        if self._level < Since.LOGGED_COMMANDS:
            return level1.snapshot(self._keyspace)
        return sections.snapshot(
            self._keyspace, self.users, cuts_strings=self._level >= Since.STRING_PARTS
        )

    def restore(self, section: bytes) -> None:
        """Adds one section of a snapshot to a new machine; `enter` has set the level.

        Raises:
            MalformedError: the bytes are not a section. Nothing was added.
        """
        if self._level < Since.LOGGED_COMMANDS:
            level1.restore(section, self._keyspace)
            return
        self._keyspace.suspend_key_events()
        users = sections.restore(section, self._keyspace)
        self._keyspace.resume_key_events()
        if users is not None:
            self._set_users(users)

    def drop_subscribers(self) -> None:
        """Drops the counts of all nodes, because the data begins a new cluster."""
        for node in [*self._keyspace.subscribers.nodes]:
            self._keyspace.subscribers.drop(node)

    def free(self) -> bool:
        """Frees some memory of what was removed. Returns whether there is more."""
        return self._keyspace.free()

    def dismantle(self) -> Iterator[None]:
        """Frees the keys, some with each step. The machine cannot be used afterwards."""
        self._keyspace.abandon()
        while self._keyspace.free():
            yield

    def digest(self) -> bytes:
        """Returns a checksum of the whole state. Equal machines have equal checksums."""
        if self._level < Since.LOGGED_COMMANDS:
            return level1.digest(self._keyspace)
        return sections.digest(self._keyspace, self.users)
