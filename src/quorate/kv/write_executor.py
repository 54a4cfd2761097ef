"""Executes the writes in log entries: commands, transactions, and cluster-wide changes.

Each write follows the rules of the feature level in force at its entry, so that old entries keep
their meaning. The work costs and limits of old levels are in `old_levels`. Before level 8, this
module rejects every command that may add data to a full cluster. Since level 8,
`definitions.full_cluster` decides.
"""

import math
from functools import partial
from typing import Final

import msgspec

from quorate.kv import transactions
from quorate.kv.acl.user_changes import DeleteUsers, SetAdmin, SetUser, UserChange, apply_change
from quorate.kv.acl.user_table import UserTable
from quorate.kv.catalogue import COMMANDS
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.events.records import Attempted
from quorate.kv.data.keyspace import (
    DATABASES,
    Keyspace,
)
from quorate.kv.data.reserve import MAX_SEARCHED
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.definitions.access import categories_of
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.demand import Side
from quorate.kv.definitions.full_cluster import (
    FROM_LISTS,
    POPS,
    REMOVALS_BY_VALUE,
    Admission,
    has_found,
)
from quorate.kv.definitions.settings import with_changes, with_chosen_limit, with_default_limit
from quorate.kv.errors import RefusedError, out_of_memory
from quorate.kv.eviction import Evictor
from quorate.kv.formats import short_writes
from quorate.kv.formats.entries import (
    MALFORMED_REPLY,
    OK_REPLY,
    Attempt,
    ChangeSettings,
    LoggedCommand,
    LoggedTransaction,
    LongTransaction,
    MarkReads,
    ProposeMaxMemory,
    PutBack,
    SetMaxMemory,
    Shrink,
    Watched,
)
from quorate.kv.formats.reply_encoding import encode_reply
from quorate.kv.formats.short_writes import Append, Delete, Put, ShortWrite
from quorate.kv.formats.subscriptions import (
    CountNamedSubscribers,
    CountSubscribers,
    DropSubscribers,
    SubscriberChange,
    change_subscribers,
)
from quorate.kv.old_levels import caps
from quorate.kv.old_levels.transactions import TransactionBudget
from quorate.kv.work import ARGUMENT_STEPS, COMMAND_STEPS, COPIED_PER_STEP, ENTRY_STEPS
from quorate.kv.writes import TOO_LATE, WITHOUT_DATA, AnyWrite, as_request
from quorate.protocol.levels import Since
from quorate.protocol.replies import NULL_ARRAY, ErrorReply, Reply
from quorate.slices import pause_point

_FEW_KEYS_BYTES: Final = 1024
_BYTES_PER_STEP_OF_FEW_KEYS: Final = 2
_WATCHED_STEPS: Final = 5
_SCRIPT_LIMITS: Final = frozenset(("max-work-ms", "maxmemory"))
_ARGUMENTS_FREED_AT_ONCE: Final = 50_000

_ELEMENT_STEPS: Final = 20
_NIL_REPLIES: Final = (encode_reply(None), encode_reply(NULL_ARRAY))


class WriteExecutor:
    """Executes decoded writes, and counts their work."""

    def __init__(self, context: Context, user_table: UserTable) -> None:
        self.position = 0
        """The position of the last command in its entry; random numbers depend on it."""
        self.entry_steps = 0
        """The work of the present entry so far; read-only."""
        self.is_entry_spent = False
        """See `LeveledMachine`; read-only."""
        self._context = context
        self._keyspace: Keyspace = context.keyspace
        self._user_table = user_table
        self._evictor = Evictor(context, self.count_steps)

    def begin_entry(self, steps: int) -> None:
        """Starts the next entry. `steps` is the work already done before its first write."""
        self.position = 0
        self.entry_steps = steps
        self.is_entry_spent = False  # every entry executes at least one write

    def count_steps(self, steps: int) -> None:
        """Adds work to the present entry."""
        self.entry_steps += steps
        self.is_entry_spent = (
            self.entry_steps >= ENTRY_STEPS and self._context.level >= Since.ENTRY_WORK_LIMIT
        )

    def execute(self, write: AnyWrite, size: int) -> bytes:
        """Executes a write whose encoded length was `size`, and returns its encoded reply."""
        keyspace = self._keyspace
        # If `tolerated_bytes` is set, the `Reclaimer` makes room instead of the evictor.
        if not keyspace.evicts or keyspace.tolerated_bytes or isinstance(write, WITHOUT_DATA):
            return self._execute_and_count(write, size)
        self._context.position = self.position  # for the evictor's random numbers
        return self._evictor.run_write(partial(self._execute_and_count, write, size), size)

    def _execute_and_count(self, write: AnyWrite, size: int) -> bytes:
        context, keyspace = self._context, self._keyspace
        context.steps = 0
        keyspace.reset_growth()
        admission = None
        if keyspace.has_reserve and (
            keyspace.is_full or not (keyspace.tolerated_bytes or keyspace.has_room_for(2 * size))
        ):
            is_transaction = isinstance(write, (LoggedTransaction, LongTransaction))
            context.admission = admission = Admission(keyspace, is_transaction=is_transaction)
        try:
            reply = self._dispatch(write, size)
        except RefusedError as error:
            reply = encode_reply(ErrorReply(error.code, error.text))
        if admission is not None:
            admission.settle()
            context.steps += keyspace.reserve.taken.take_steps()
            context.admission = None
        if context.level >= Since.WORK_CEILING:
            context.steps += len(reply) // COPIED_PER_STEP
        self.count_steps(context.steps)
        return reply

    def _dispatch(self, write: AnyWrite, size: int) -> bytes:
        if type(write) is LoggedCommand:
            return self._execute_command(write.database, write.user, write.arguments, size)
        if type(write) is Attempt:
            return self._attempt(write, size)
        if type(write) is LoggedTransaction:
            return self._execute_transaction(write.user, write.watched, write.calls, size)
        if type(write) is Append or type(write) is Delete or type(write) is Put:
            return self._execute_short(write, size)
        if isinstance(write, LongTransaction):
            return self._execute_transaction(write.user, write.watched, write, size)
        if isinstance(write, PutBack):
            return self._put_back(write, size)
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
        return self._execute_short(write, size)

    def _execute_short(self, write: ShortWrite, size: int) -> bytes:
        if self._user_table.trusts_anonymous and self._needs_no_checks(write, size):
            return short_writes.apply(write, self._keyspace)
        request = as_request(write)
        return self._execute_command(request.database, request.user, request.arguments, size)

    def _begin(self, database: int) -> Context:
        """Prepares the execution of the next command in the present entry."""
        context = self._context
        context.database = self._keyspace.databases[database]
        context.time_ms = self._keyspace.clock.now_ms
        context.position = self.position = self.position + 1
        context.counts_uses = self._keyspace.use_counters.has_table
        return context

    # ------------------------------------------------------------------ commands

    def _execute_command(
        self, database: int, user: str, arguments: list[bytes], size: int
    ) -> bytes:
        keyspace, level = self._keyspace, self._context.level
        command = COMMANDS.get(arguments[0]) if arguments else None
        if command is None or command.level > level or level < Since.LOGGED_COMMANDS:
            return MALFORMED_REPLY
        try:
            context = self._begin(database)
        except IndexError:
            return MALFORMED_REPLY
        context.check_permission = None
        if self._user_table.must_check(user, level):
            context.check_permission = check = self._user_table.permissions(user).check
            check(command, arguments, keyspace.feeds.table, level)
        elif self._user_table.must_check_channels(user, level):
            context.check_permission = check = self._user_table.permissions(user).check_channels
            check(command, arguments, keyspace.feeds.table, level)
        if level < Since.RESERVE and command.may_add_data and keyspace.is_full:
            raise out_of_memory()
        context.spend(COMMAND_STEPS + ARGUMENT_STEPS * len(arguments) + size // COPIED_PER_STEP)
        if level >= Since.REPLY_LIMIT:
            context.max_reply_bytes = keyspace.max_reply_bytes
        else:
            context.max_reply_bytes = caps.max_reply_bytes(command)
        old_size = keyspace.written_size
        reply = command.execute_in_entry(context, arguments)
        if self._may_have_taken_jobs(old_size):
            jobs = arguments[2:MAX_SEARCHED] if command.name in REMOVALS_BY_VALUE else reply
            self._remember_jobs(jobs, needs_id=command.name in FROM_LISTS)
        while len(arguments) > _ARGUMENTS_FREED_AT_ONCE:
            del arguments[-_ARGUMENTS_FREED_AT_ONCE:]
            pause_point()
        encoded = encode_reply(reply, cuts_arrays=level >= Since.REPLY_PARTS)
        if command.name in POPS and level >= Since.RESERVE and has_found(reply):
            limit = keyspace.max_memory
            keyspace.reserve.note_pop(len(encoded), max_memory=limit, now_ms=context.time_ms)
        return encoded

    def _may_have_taken_jobs(self, old_size: int) -> bool:
        """Whether a write freed memory. Below half the limit, jobs are not worth tracking."""
        keyspace = self._keyspace
        is_near_limit = 0 < keyspace.max_memory < 2 * old_size
        return is_near_limit and keyspace.has_reserve and keyspace.written_size < old_size

    def _remember_jobs(self, jobs: object, *, needs_id: bool) -> None:
        taken = self._keyspace.reserve.taken
        took_job = taken.add(jobs, needs_id=needs_id)
        self._context.steps += taken.take_steps()
        if self._context.admission is not None:
            self._context.admission.took_job = took_job

    def _needs_no_checks(self, write: ShortWrite, size: int) -> bool:
        """Whether a short write needs no limit checks and no events. If so, counts its work."""
        if self._context.level < Since.WORK_CEILING:
            return not self._keyspace.max_memory
        if size > _FEW_KEYS_BYTES or type(write) is Append or self._keyspace.is_full:
            return False
        if self._keyspace.notifier.is_active or self._keyspace.evicts:
            return False
        self._context.steps = COMMAND_STEPS + size // _BYTES_PER_STEP_OF_FEW_KEYS
        return True

    # ------------------------------------------------------------------ blocked clients

    def _attempt(self, write: Attempt, size: int) -> bytes:
        database, arguments, events = write.database, write.arguments, self._keyspace.events
        if self._context.level < Since.BLOCKING or database >= DATABASES:
            return MALFORMED_REPLY
        if 0 < write.deadline_ms < self._keyspace.clock.now_ms:
            events.add(Attempted(write.ticket, database, [], was_empty=False))
            return encode_reply(TOO_LATE)
        reply = b""
        try:
            reply = self._execute_command(database, write.user, arguments, size)
        finally:
            events.add(Attempted(write.ticket, database, arguments, reply in _NIL_REPLIES))
        return reply

    def _put_back(self, write: PutBack, size: int) -> bytes:
        """Puts popped elements back. Raises `RefusedError` if the key's type has changed."""
        if self._context.level < Since.BLOCKING or write.database >= DATABASES:
            return MALFORMED_REPLY
        context = self._begin(write.database)
        context.steps = COMMAND_STEPS + size // COPIED_PER_STEP
        scored = len(write.elements) if write.side is Side.BY_SCORE else 0
        if len(write.scores) != scored or any(map(math.isnan, write.scores)):
            return MALFORMED_REPLY
        if write.side is Side.BY_SCORE:
            _add_members(context, write)
        else:
            _push_elements(context, write)
        context.steps += _ELEMENT_STEPS * len(write.elements)
        return OK_REPLY

    # ------------------------------------------------------------------ transactions

    def _execute_transaction(
        self, user: str, watched: list[Watched], calls: transactions.Calls, size: int
    ) -> bytes:
        keyspace, level = self._keyspace, self._context.level
        try:
            traits = transactions.traits_of(calls, level)
        except msgspec.DecodeError:
            return MALFORMED_REPLY
        if traits is None or level < Since.TRANSACTIONS:
            return MALFORMED_REPLY
        if any(each.database >= DATABASES for each in watched):
            return MALFORMED_REPLY
        self._context.check_permission = None
        if self._user_table.must_check(user, level) or (
            self._user_table.must_check_channels(user, level)
            and (traits.uses_channels or traits.is_scripting)
        ):
            sender = self._user_table.permissions(user)
            transactions.check(watched, calls, sender, keyspace.feeds.table, level)
            self._context.check_permission = sender.check
        if level < Since.RESERVE and keyspace.is_full and traits.may_add_data:
            raise out_of_memory()
        if level >= Since.WORK_CEILING:
            self._context.steps = _WATCHED_STEPS * len(watched) + size // COPIED_PER_STEP
        if watched and transactions.is_outdated(watched, keyspace):
            if level >= Since.EXACT_RETRY:
                transactions.prepare_retry(watched, keyspace)
            return encode_reply(NULL_ARRAY)
        if level < Since.LONG_TRANSACTIONS:
            return encode_reply(self._execute_in_budget(calls))
        old_size = keyspace.written_size
        reply = self._execute_all(calls, traits)
        if self._may_have_taken_jobs(old_size):
            self._remember_jobs(reply, needs_id=False)
        return encode_reply(reply, cuts_arrays=True)

    def _execute_in_budget(self, calls: transactions.Calls) -> Reply:
        budget, commands = TransactionBudget(), transactions.TRANSACTED
        return [budget.execute(self._begin(db), commands[call[0]], call) for db, call in calls]

    def _execute_all(
        self, calls: transactions.Calls, traits: transactions.TransactionTraits
    ) -> Reply:
        """Executes a transaction's commands, and rolls them all back if a limit is reached."""
        keyspace, commands, has_scripts = self._keyspace, traits.commands, traits.is_scripting
        execution = transactions.Execution(keyspace.max_reply_bytes)
        reply: Reply
        keyspace.begin_recording()
        if has_scripts:
            keyspace.scripts.begin_recording()
        try:
            reply = [
                execution.execute(self._begin(database), commands[at], call, keyspace.events.reader)
                for at, (database, call) in enumerate(calls)
            ]
        except RefusedError as error:
            reply = transactions.aborted(error)
        else:
            admission = self._context.admission
            if admission is not None and not admission.admits_result():
                refusal = out_of_memory()
                plain = ErrorReply(refusal.code, refusal.text)
                reply = plain if admission.was_full else transactions.aborted(refusal)
        if type(reply) is ErrorReply:
            keyspace.undo()
            if has_scripts:
                keyspace.scripts.undo()
        if has_scripts:
            keyspace.scripts.end_recording()
        keyspace.end_recording()
        return reply

    # ------------------------------------------------------------------ the cluster

    def _change_users(self, change: UserChange) -> bytes:
        if self._context.level < Since.USERS:
            return MALFORMED_REPLY
        users, reply = apply_change(self._user_table.users, change)
        if users != self._user_table.users:
            self._user_table.replace(msgspec.structs.replace(users, index=self._context.index))
        return encode_reply(reply)

    def _change_settings(self, change: SetMaxMemory | ChangeSettings) -> bytes:
        level, old = self._context.level, self._keyspace.settings
        settings = None
        if isinstance(change, ChangeSettings):
            if level >= Since.CLUSTER_SETTINGS:
                settings = with_changes(old, change.texts, level)
        elif level >= Since.MAX_MEMORY:
            settings = with_chosen_limit(old, change.size, level)
        if settings is None:
            return MALFORMED_REPLY
        sender = self._user_table.permissions(change.user)
        sender.require("config|set", categories_of("admin"), b"", [])
        self._keyspace.configure(settings)
        if isinstance(change, ChangeSettings) and change.texts.keys() & _SCRIPT_LIMITS:
            self._keyspace.scripts.overruns.records.clear()
        return OK_REPLY

    def _set_default_max_memory(self, proposal: ProposeMaxMemory) -> bytes:
        if self._context.level < Since.FITTED_MEMORY:
            return MALFORMED_REPLY
        old = self._keyspace.settings
        settings = with_default_limit(old, proposal.size, is_fitted=proposal.is_fitted)
        if settings is None:
            return encode_reply(0)
        self._keyspace.configure(settings)
        return encode_reply(1)

    def _keep_up_cache(self, write: MarkReads | Shrink) -> bytes:
        if self._context.level < Since.EVICTION:
            return MALFORMED_REPLY
        self._begin(0)
        if isinstance(write, Shrink):
            return encode_reply(int(self._evictor.shrink()))
        self._evictor.mark_reads(write.key_hashes)
        return OK_REPLY

    def _change_subscribers(self, change: SubscriberChange) -> bytes:
        is_named = isinstance(change, CountNamedSubscribers)
        if self._context.level < (Since.NAMED_SUBSCRIBERS if is_named else Since.MESSAGES):
            return MALFORMED_REPLY
        self._context.steps = change_subscribers(change, self._keyspace, self._context.level)
        return OK_REPLY


def _push_elements(context: Context, write: PutBack) -> None:
    elements, is_left = context.collection(write.key, List), write.side is Side.LEFT
    context.database.prepare_change(write.key, elements)
    elements.push(write.elements, is_left=is_left)
    context.database.update(write.key, elements)
    context.notify(EventClass.LIST, b"lpush" if is_left else b"rpush", write.key)


def _add_members(context: Context, write: PutBack) -> None:
    """Puts members back in a sorted set. A member re-added meanwhile keeps its newer score."""
    members = context.collection(write.key, SortedSet)
    scores = dict(zip(write.elements, write.scores, strict=True))
    missing = [member for member in scores if members.get(member) is None]
    if missing:
        context.database.prepare_change(write.key, members)
        for member in missing:
            members.set(member, scores[member])
        context.database.update(write.key, members)
        context.notify(EventClass.SORTED_SET, b"zadd", write.key)
