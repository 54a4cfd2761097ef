"""Connects a running Lua script to the keyspace.

`ScriptHost` executes the script's commands, checks their permissions and sets the work and memory
budgets. It rolls the script back if it reaches a limit.
"""

from collections.abc import Callable
from typing import Final

from quorate.kv.commands.constants import CONSTANTS
from quorate.kv.commands.families import DATA_COMMANDS
from quorate.kv.data.events.records import ScriptLogged, WorkMeasured
from quorate.kv.data.keyspace import DATABASES, LARGEST_VALUE_BYTES
from quorate.kv.data.script_records import ScriptCall
from quorate.kv.definitions.context import Context, Random
from quorate.kv.definitions.definition import Command, Family
from quorate.kv.definitions.parsing import parse_timeout_ms, parse_waitaof
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import (
    NoRoomError,
    RefusedError,
    TooMuchWorkError,
    key_too_long,
    out_of_memory,
)
from quorate.kv.lua.host import Host, LimitError
from quorate.kv.old_levels.scripts import ScriptBudget, check_steps_left
from quorate.kv.work import STEPS_PER_MS, TOO_MUCH_WORK, too_much_work
from quorate.protocol.levels import Since
from quorate.protocol.replies import ErrorReply, Reply
from quorate.protocol.reply_size import reply_bytes

MAX_KEY_BYTES: Final = 64 * 1024
LEAST_SCRIPT_BYTES: Final = 24 * 1024 * 1024
DEFAULT_SCRIPT_BYTES: Final = 256 * 1024 * 1024
MOST_SCRIPT_BYTES: Final = 1024 * 1024 * 1024
"""A script's memory limit is `maxmemory` if that is set, clamped to these bounds."""
_MAX_MEMORY_PER_SCRIPT_BYTE: Final = 4
"""Since level 8, a large `maxmemory` divided by this number replaces the upper bound."""
MAX_LOG_LINE_BYTES: Final = 1_000
_MAX_PENDING_EVENTS: Final = 4_096
"""Lines of `redis.log` are dropped while this many events wait for the node."""
_LOG_NOTICE: Final = 2
"""Lines of `redis.log` below this severity are dropped, as by a Redis with default settings."""
_CALL_STEPS: Final = 20
_UNDO_STEPS: Final = 20
"""The work charged for rolling back a write. The write's own steps are also charged twice."""
_CHECK_STEPS: Final = 10
"""The work charged per argument for checking a restricted user's permissions."""
_NEXT_POSITION: Final = 2**32
"""Each command of a script gets random numbers of its own."""
_AFTER_OVERRUN: Final = (
    "for now, because a long run of this script was undone; CONFIG SET max-work-ms ends that"
)

_SERVER = Family("server")


@_SERVER.command("TIME", "fast", "")
def time(context: Context) -> Reply:
    date_ms = context.keyspace.clock.date_of(context.time_ms)
    return [b"%d" % (date_ms // 1000), b"%d" % (date_ms % 1000 * 1000)]


@_SERVER.command("WAIT numreplicas timeout", "@connection", "", level=Since.CORRECTED_REPLIES)
def wait(_: Context, numreplicas: bytes, timeout: bytes) -> Reply:
    """Replies at once, as in Redis. Returns 0, since an entry cannot know which nodes store it."""
    parse_integer(numreplicas)
    parse_timeout_ms(timeout)
    return 0


@_SERVER.command("WAITAOF numlocal numreplicas timeout", "@connection", "", level=Since.REDIS_7_4)
def waitaof(_: Context, numlocal: bytes, numreplicas: bytes, timeout: bytes) -> Reply:
    parse_waitaof(numlocal, numreplicas, timeout)
    return [0, 0]


_FORBIDDEN: Final = frozenset(
    b"ACL AUTH BGSAVE CLIENT COMMAND CONFIG DEBUG DISCARD EVAL EVAL_RO EVALSHA EVALSHA_RO EXEC "
    b"FCALL FCALL_RO FUNCTION HELLO INFO LASTSAVE MULTI ONCE QUIT RESET ROLE SCRIPT UNWATCH WAIT "
    b"WATCH".split()
)
"""Scripts get "not allowed" for these commands, and "unknown" for other unavailable commands.

A script can store the error text, so adding a name requires a new feature level. That is why the
list is not derived from the `noscript` flag: a new node command must not change what an entry does.
"""
_SUBSCRIBING: Final = b"PSUBSCRIBE PUNSUBSCRIBE SSUBSCRIBE SUBSCRIBE SUNSUBSCRIBE UNSUBSCRIBE"
_FORBIDDEN_SINCE: Final = (
    dict.fromkeys(_FORBIDDEN, 1)
    | dict.fromkeys(_SUBSCRIBING.split(), Since.MESSAGES)
    | {b"RESTORE": DATA_COMMANDS[b"RESTORE"].level}
)
_CALLABLE: Final = {
    name: command
    for name, command in (DATA_COMMANDS | CONSTANTS.commands).items()
    if name not in _FORBIDDEN_SINCE
} | _SERVER.commands
"""The commands that scripts can call. `WAIT` is forbidden only below its level."""
_BY_SPELLING: Final = {
    spelling: (name, command)
    for name, command in _CALLABLE.items()
    for spelling in (name, name.lower())
}
_SELECT: Final = _CALLABLE[b"SELECT"]


class ScriptHost(Host):
    """The sandbox's `Host` for one run. `steps` includes earlier work in the same write.

    Args:
        flags: the script's flags; None if it has no shebang.
        is_read_only: whether the command name ends with `_RO`.

    Raises:
        RefusedError: the flags do not allow this run.
    """

    def __init__(
        self, context: Context, flags: tuple[str, ...] | None, *, is_read_only: bool
    ) -> None:
        spend_on_scripts(context, 1)
        self.steps, self.max_steps = context.steps, context.max_steps
        self._old_budget = ScriptBudget(context) if context.level < Since.WORK_CEILING else None
        if self._old_budget is not None:
            self.steps, self.max_steps = self._old_budget.first_steps, self._old_budget.max_steps
        wanted = context.keyspace.max_memory or DEFAULT_SCRIPT_BYTES
        self.max_bytes = min(max(wanted, LEAST_SCRIPT_BYTES), MOST_SCRIPT_BYTES)
        self._max_reply_bytes = context.keyspace.max_reply_bytes
        if context.level >= Since.SCRIPT_MEMORY:
            self.max_bytes = max(self.max_bytes, wanted // _MAX_MEMORY_PER_SCRIPT_BYTE)
            self._max_reply_bytes = max(self._max_reply_bytes, min(wanted, self.max_bytes))
        self._first_steps = self.steps
        self._refused_steps = 0  # counted but not performed, because a command was rejected first
        self._lowered_ceiling = ""
        self._context = context
        self._position = context.position
        self._database = context.keyspace.databases.index(context.database)
        self._is_read_only = is_read_only
        self._is_full = context.keyspace.is_full and context.level < Since.RESERVE
        if flags is None:
            return
        self._is_read_only = "no-writes" in flags
        if context.admission is not None and "allow-oom" in flags:
            context.admission.note_allow_oom()
        if self._is_full and not self._is_read_only and "allow-oom" not in flags:
            raise out_of_memory()
        if is_read_only and not self._is_read_only:
            raise RefusedError("Can not execute a script with write flag using *_ro command.")
        self._is_full = False

    @property
    def seed(self) -> int:
        """The seed for `math.random`: equal on every node, and different for each run."""
        return Random(self._context.index, self._position).below(2**53)

    @property
    def used_steps(self) -> int:
        return min(self.steps, self.max_steps) - self._first_steps

    def lower_ceiling(self, work_ms: int, reason: str) -> None:
        """Ends the run after this much work, with an error that gives the reason."""
        if (max_steps := self.steps + work_ms * STEPS_PER_MS) < self.max_steps:
            self.max_steps, self._lowered_ceiling = max_steps, f"({work_ms} ms {reason})"

    def cause_of(self, error: RefusedError) -> RefusedError:
        """Returns the work ceiling's error if that stopped the script; otherwise `error`."""
        is_ceiling = isinstance(error, LimitError) and self.steps > self.max_steps
        if is_ceiling and self._lowered_ceiling:
            return TooMuchWorkError(f"{TOO_MUCH_WORK} {self._lowered_ceiling}")
        if is_ceiling and self._old_budget is None:
            return too_much_work(self._context.level, self._context.ceiling_ms)
        return error

    def run(
        self,
        script: Callable[[ScriptHost], Reply],
        cost_key: int,
        name: bytes,
        source: bytes,
        keys: list[bytes],
    ) -> Reply:
        """Runs a script.

        `cost_key` identifies it in `WorkMeasured`. The remaining arguments form its `ScriptCall`.

        Raises:
            RefusedError: the script reached a limit and was rolled back.
        """
        context, keyspace = self._context, self._context.keyspace
        steps, max_reply_bytes = context.steps, context.max_reply_bytes
        overruns, database = keyspace.scripts.overruns, self._database
        if overruns.records:
            work_ms = overruns.ceiling_ms(ScriptCall(name, source, database, keys), keyspace.clock)
            if work_ms is not None:
                self.lower_ceiling(work_ms, _AFTER_OVERRUN)
        context.is_scripted = True
        counts_all = context.level >= Since.REPLY_LIMIT
        context.max_reply_bytes = self._max_reply_bytes if counts_all else LARGEST_VALUE_BYTES
        keyspace.begin_recording()
        try:
            reply = script(self)
            context.max_reply_bytes = max_reply_bytes
            context.check_reply(reply_bytes(reply, counts_all=counts_all))
            if context.admission is not None:
                context.admission.end_script()
        except RefusedError as error:
            keyspace.undo()
            if self._old_budget is not None:
                self._old_budget.charge_undo(self)
            cause = self.cause_of(error)
            if context.level >= Since.HIGH_CEILING:
                overruns.note_undo(
                    ScriptCall(name, source, database, keys),
                    keyspace.clock,
                    (self.used_steps - self._refused_steps) // STEPS_PER_MS,
                    is_ceiling=isinstance(cause, TooMuchWorkError),
                )
            if type(error) is NoRoomError:  # from the admission; libraries match Redis's text
                raise
            raise RefusedError(f"the script was undone: {cause.text}", code=cause.code) from None
        finally:
            keyspace.end_recording()
            keyspace.events.add(WorkMeasured(cost_key, self.used_steps))
            context.is_scripted, context.steps = False, steps + self.used_steps
        return reply

    # ------------------------------------------------------------------ for the sandbox

    def call(self, arguments: list[bytes]) -> Reply:
        """Executes `redis.call`."""
        try:
            return self._execute(self._admitted(arguments), arguments)
        except NoRoomError as error:
            raise LimitError(error.text, code=error.code) from None
        except TooMuchWorkError:
            self._refused_steps = max(0, self.max_steps - self.steps)
            self.steps = 2 * self.max_steps  # so the sandbox ends the script
            return None
        except RefusedError as error:
            return ErrorReply(error.code, error.text)

    def may_call(self, arguments: list[bytes]) -> bool | None:
        """Whether the user has the permissions for a call; None if there is no such command."""
        command = self._find(arguments)
        if command is None:
            return False if self._is_forbidden(arguments[0]) else None
        try:
            self._check_permission(command, arguments)
        except RefusedError:
            return False
        return True

    def log(self, severity: int, text: bytes) -> None:
        events = self._context.keyspace.events
        if severity >= _LOG_NOTICE and len(events) < _MAX_PENDING_EVENTS:
            events.add(ScriptLogged(text[:MAX_LOG_LINE_BYTES]))

    def _find(self, arguments: list[bytes]) -> Command | None:
        found = _BY_SPELLING.get(arguments[0])
        if found is None:
            arguments[0] = arguments[0].upper()
            found = _BY_SPELLING.get(arguments[0])
        if found is None:
            return None
        arguments[0], command = found
        return command if command.level <= self._context.level else None

    def _is_forbidden(self, name: bytes) -> bool:
        return name in _FORBIDDEN_SINCE and _FORBIDDEN_SINCE[name] <= self._context.level

    def _check_permission(self, command: Command, arguments: list[bytes]) -> None:
        check = self._context.check_permission
        if check is not None:
            self.steps += _CHECK_STEPS * len(arguments)
            try:
                check(command, arguments, self._context.keyspace.feeds.table, self._context.level)
            except RefusedError as error:
                raise RefusedError(f"ACL failure in script: {error.text}") from None

    def _admitted(self, arguments: list[bytes]) -> Command:
        """Returns the command of a call, after Redis's checks in Redis's order."""
        command = self._find(arguments)
        if command is None:
            if self._is_forbidden(arguments[0]):
                raise RefusedError("This Redis command is not allowed from script")
            raise RefusedError("Unknown Redis command called from script")
        try:
            command.syntax.check_length(arguments)
        except RefusedError:
            raise RefusedError("Wrong number of args calling Redis command from script") from None
        self._check_permission(command, arguments)
        if command.writes(arguments):
            if self._is_read_only:
                raise RefusedError("Write commands are not allowed from read-only scripts.")
            if self._is_full and command.may_add_data:
                raise out_of_memory()
            self._is_full = False  # a script that has begun to write may finish
            _check_key_sizes(command, arguments)
        return command

    def _execute(self, command: Command, arguments: list[bytes]) -> Reply:
        if command is _SELECT:
            number = parse_integer(arguments[1])
            if not 0 <= number < DATABASES:
                raise RefusedError("DB index is out of range")
            self._database = number
        context = self._context
        context.database = context.keyspace.databases[self._database]
        context.position += _NEXT_POSITION
        if context.keyspace.events.reader:
            command.track_keys(context, arguments, context.keyspace.events.reader)
        if self._old_budget is None:
            reply = self._execute_counted(command, arguments)
        else:
            reply = self._old_budget.execute(context, command, arguments, self)
        if command.writes(arguments):
            context.check_memory(may_add_data=command.may_add_data)
        return reply

    def _execute_counted(self, command: Command, arguments: list[bytes]) -> Reply:
        context, first = self._context, self.steps
        context.steps = first
        try:
            context.spend(_CALL_STEPS)
            return command.execute(context, arguments)
        finally:
            self.steps = context.steps + (
                context.steps - first + _UNDO_STEPS if command.is_write else 0
            )


def _check_key_sizes(command: Command, arguments: list[bytes]) -> None:
    for argument in arguments:
        if len(argument) > MAX_KEY_BYTES:
            if any(len(key) > MAX_KEY_BYTES for key, _ in command.used_keys(arguments)):
                raise key_too_long(MAX_KEY_BYTES)
            return


def spend_on_scripts(context: Context, steps: int) -> None:
    """Charges work on script sources to the command or its transaction."""
    check_steps_left(context, steps)
    context.spend_always(steps)
