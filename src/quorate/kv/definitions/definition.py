"""Command definitions: the syntax, flags, summary and implementation of each command.

The definition determines how a command's arguments are checked, what `COMMAND` reports, its entry
in the manual, and where it may be used. Each command module registers its commands in a `Family`:

    @STRINGS.command("GET key", "readonly fast", "Returns the value of a key.")
    def get(context, key):
        return context.database.get(key)

The function receives a `Context` and the arguments, with integer arguments converted to int. It
returns the reply, or raises `RefusedError` without having changed anything. A read runs on one
node, but a write runs on every node when its entry is applied. A write must therefore depend only
on its arguments and the `Context`.

Connection and node commands are defined in the same way; see `node.commands`.
"""

from collections.abc import Callable
from enum import Enum, auto
from typing import Any, Final
from zlib import crc32

from quorate.kv.data.events.records import WorkMeasured
from quorate.kv.data.feed_definition import STREAM_PREFIX
from quorate.kv.data.feeds import APPEND_STEPS
from quorate.kv.definitions.access import (
    CHANNEL_RIGHTS,
    RIGHTS,
    WRITE,
    FindKeys,
    UsedKeys,
    categories_of,
)
from quorate.kv.definitions.context import NO_OPTIONS, Context
from quorate.kv.definitions.demand import FindDemand
from quorate.kv.definitions.subcommands import Subcommands
from quorate.kv.definitions.syntax import Syntax
from quorate.kv.errors import RefusedError, printable
from quorate.kv.work import too_much_work
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.slices import PART_ITEMS, in_parts, pause_point

_USE_STEPS: Final = 8
_USES_PER_PAUSE: Final = 128

Run = Callable[..., Reply]
"""Takes a `Context` and the arguments."""
FindCostKeys = Callable[[list[bytes]], tuple[int, ...]]
"""Takes name and arguments of a call; see `Command.cost_keys`."""

_ON_GROUPS: Final = frozenset(
    ["quorate.pending", "xack", "xautoclaim", "xclaim", "xgroup", "xreadgroup"]
)


class Returns(Enum):
    """The kind of stored data in a reply, which lets a node estimate the reply size in advance."""

    OTHER = auto()
    """None of the cases below. Such a write returns either little data or data that it removes."""
    VALUES = auto()
    """A read that returns the complete string values of its keys."""
    OLD_VALUE = auto()
    """A write that returns its key's previous string value."""
    OLD_VALUE_WITH_GET = auto()
    """Like `OLD_VALUE`, if the call has the option `GET`."""
    ELEMENT = auto()
    """A write that moves an element from its first key, and returns that element."""
    MEMBERS = auto()
    """A write that may return the members of its first key."""
    ENTRIES = auto()
    """A write that may return entries from the streams at its keys."""


class Definition:
    """The base class for definitions of data commands and node commands.

    ACL categories and rights affect the result of a log entry, so they are part of a feature level.

    Args:
        flags: Redis's flags, and optionally extra categories, as in `write @dangerous`.
        keys: the rights required for the first, second and later keys, as in `rw w`, or a function
            that returns the keys and their rights; see `access.RIGHTS`.
    """

    def __init__(
        self,
        syntax: Syntax,
        flags: str,
        summary: str,
        *,
        group: str,
        level: int,
        keys: str | FindKeys,
        subcommands: Subcommands[Any] | None,
    ) -> None:
        self.name = syntax.name
        """The command's name, in lower case."""
        self.rule_name = syntax.name
        """The name by which ACL rules allow or deny it."""
        self.syntax = syntax
        self.flags = tuple([flag for flag in flags.split() if not flag.startswith("@")])
        """Redis's flags, such as `readonly`."""
        self.group = group
        """The name of the command's group in Redis."""
        self.summary = summary
        self.level = level
        """The feature level that introduced the command."""
        self.categories = categories_of(f"{flags} {group}")
        self.subcommands = subcommands
        self.traits: tuple[Enum, ...] = ()
        """How a node treats the command; see `node.calls.traits`. Data commands have no traits."""
        self.is_write = False
        """Whether this is a data command that goes through the log."""
        self.is_scripting = group == "scripting"
        self.may_take_long = False
        """Whether the command is slow, or its run time and reply grow with a collection's size."""
        self.channel_right = (
            CHANNEL_RIGHTS.get(syntax.text.split()[1], 0) if group == "pubsub" else 0
        )
        """The right required for the command's channels; 0 if it takes no channels."""
        self.has_key_finder = not isinstance(keys, str)
        """Whether a function finds the keys. If not, the syntax gives their positions."""
        self.reveals: FindKeys | None = None
        """Finds the rights that a call needs besides `used_keys`, because it reveals values."""
        self._find_keys = None if isinstance(keys, str) else keys
        self._rights = [RIGHTS[each] for each in keys.split()] if isinstance(keys, str) else []

    def permission(
        self, arguments: list[bytes], level: int | None = None
    ) -> tuple[str, tuple[str, ...]]:
        """Returns a call's name in ACL rules, such as `get` or `client|id`, and its categories.

        Pass `level` when applying an entry, so that subcommands of later levels are not recognised.
        """
        subcommands = self.subcommands
        if subcommands is not None and subcommands.has_rules and len(arguments) > 1:
            subcommand = subcommands.find(arguments[1])
            if subcommand is not None and (level is None or subcommand.level <= level):
                return subcommand.name, subcommand.categories
        return self.rule_name, self.categories

    def writes(self, arguments: list[bytes]) -> bool:
        """Whether a call goes through the log: `is_write`, unless its subcommand only reads."""
        if not self.is_write or self.subcommands is None:
            return self.is_write
        return "read" not in self.permission(arguments)[1]

    def name_of(self, arguments: list[bytes]) -> str:
        """Returns the name of a call in statistics, such as `get` or `client|id`."""
        if self.subcommands is not None and len(arguments) > 1:
            subcommand = self.subcommands.find(arguments[1])
            if subcommand is not None:
                return subcommand.name
        return self.name

    def subcommand_rules(self) -> dict[str, tuple[str, ...]]:
        """Maps each subcommand name that ACL rules can use to the subcommand's categories."""
        return {} if self.subcommands is None else self.subcommands.rules()

    def traits_of(self, arguments: list[bytes]) -> tuple[Enum, ...]:
        """Returns the traits of a call: those of the command and of its subcommand."""
        if self.subcommands is not None and len(arguments) > 1:
            subcommand = self.subcommands.find(arguments[1])
            if subcommand is not None:
                return self.traits + subcommand.traits
        return self.traits

    def used_channels(self, arguments: list[bytes]) -> UsedKeys:
        """Returns a Pub/Sub call's channels or patterns, each paired with `channel_right`."""
        names = arguments[1:] if self.syntax.arity < 0 else arguments[1:2]
        return [(name, self.channel_right) for part in in_parts(names) for name in part]

    def used_keys(self, arguments: list[bytes]) -> UsedKeys:
        """Returns the keys of a call, each with the rights that it needs."""
        if len(arguments) < abs(self.syntax.arity):
            return []  # the call fails before it touches a key
        if self._find_keys is not None:
            return self._find_keys(arguments)
        rights, last = self._rights, len(self._rights) - 1
        keys = self.syntax.keys_of(arguments)
        used = [(key, rights[min(n, last)]) for n, key in enumerate(keys[:PART_ITEMS])]
        for start in range(PART_ITEMS, len(keys), PART_ITEMS):
            pause_point()
            used += [(key, rights[last]) for key in keys[start : start + PART_ITEMS]]
        return used


class Command(Definition):
    """A data command. It goes through the log if it has the `write` or `may_replicate` flag.

    Args:
        keys: defaults to `r` for a read and `w` for a write.
        cost_keys: finds the cost keys of a scripting command, whose cost is that of its script.
        earlier_syntax: a level that added options, and the syntax before that level.
        inspects: whether the command only inspects its keys. Eviction does not count that as a use.
    """

    def __init__(  # noqa: PLR0913 - one for each trait
        self,
        syntax: Syntax,
        flags: str,
        summary: str,
        run: Run,
        *,
        group: str,
        level: int,
        keys: str | FindKeys,
        subcommands: Subcommands[Reply] | None,
        is_slow: bool,
        returns: Returns,
        cost_keys: FindCostKeys | None,
        earlier_syntax: tuple[int, str] | None,
        inspects: bool,
        is_push: bool,
        waits_for: FindDemand | None,
        has_payload: bool,
        reveals: FindKeys | None,
    ) -> None:
        is_write = not {"write", "may_replicate"}.isdisjoint(flags.split())
        keys = keys or ("w" if is_write else "r")
        super().__init__(
            syntax, flags, summary, group=group, level=level, keys=keys, subcommands=subcommands
        )
        self.run = run
        self.reveals = reveals
        self.is_write = is_write
        self.may_add_data = "denyoom" in self.flags
        """Whether the command can be rejected because of `maxmemory`."""
        self.is_slow = is_slow
        """Whether the command may take several milliseconds."""
        self.counts_own_work = level >= Since.OWN_WORK
        """Whether the command counts its work and checks its reply size at all of its levels.

        This is derived from `level`: only the oldest commands do not.
        """
        self.may_take_long = is_slow or (self.counts_own_work and "fast" not in self.flags)
        self.returns = returns
        self.is_push = is_push
        """Whether a call adds an element to its first key, on which clients may be blocked."""
        self.waits_for = waits_for
        """Finds what a call of a blocking command waits for; None for other commands."""
        self.has_payload = has_payload
        """Whether a node must decode a `DUMP` payload before logging the call (`dumps.plain`)."""
        is_estimated = self.may_take_long and cost_keys is None
        self.cost_key = -2 - crc32(self.name.encode()) if is_estimated else 0
        """Identifies a potentially slow, non-scripting command in `WorkMeasured`; otherwise 0."""
        has_short_reply = returns in {Returns.OTHER, Returns.OLD_VALUE_WITH_GET}
        self.is_cheap = has_short_reply and not self.may_take_long
        """Whether a call without the option `GET` is quick and has a short reply."""
        self._find_cost_keys = cost_keys
        self._syntax_since = 0 if earlier_syntax is None else earlier_syntax[0]
        self._earlier_syntax = syntax if earlier_syntax is None else Syntax(earlier_syntax[1])
        self._uses_keys = not (inspects or self.is_scripting)  # a script's calls count uses

    def syntax_at(self, level: int) -> Syntax:
        """Returns the syntax with the options available at a feature level."""
        return self.syntax if level >= self._syntax_since else self._earlier_syntax

    def cost_keys(self, arguments: list[bytes]) -> tuple[int, ...]:
        """Returns the ids by which a node estimates the work of a potentially slow call."""
        if self._find_cost_keys is not None:
            return self._find_cost_keys(arguments)
        return (self.cost_key,) if self.cost_key else ()

    def returned_key(self, arguments: list[bytes], level: int | None = None) -> bytes | None:
        """Returns the key whose previous value this write replies with, if any.

        Pass `level` when applying an entry, so that options of later levels count as errors.
        """
        if self.returns is Returns.OLD_VALUE:
            return arguments[1]
        has_options = len(arguments) != self.syntax.plain_length
        if not has_options or self.returns is not Returns.OLD_VALUE_WITH_GET:
            return None
        try:
            _, options = (self.syntax if level is None else self.syntax_at(level)).parse(arguments)
        except RefusedError:
            return None
        return arguments[1] if "GET" in options else None

    def execute(self, context: Context, arguments: list[bytes]) -> Reply:
        """Runs a call, given as name and arguments. Sets `context.options` to its options.

        Raises:
            RefusedError: the call has failed, and has changed nothing.
        """
        admission = None
        if self.is_write and not self.is_scripting:
            if context.keyspace.has_feeds:
                _check_write_with_feeds(context, self.name, arguments, self.used_keys)
            admission = context.admission
            if admission is not None:
                admission.begin_call(
                    self.name,
                    arguments,
                    context.database,
                    may_add_data=self.may_add_data,
                    is_scripted=context.is_scripted,
                )
        syntax, count = self.syntax_at(context.level), len(arguments)
        if count == self.syntax.plain_length or (syntax.is_raw and count <= PART_ITEMS):
            self.syntax.check_length(arguments)  # an earlier level's syntax is never raw
            context.options = NO_OPTIONS
            reply = _call(self.run, context, arguments, 1)
        else:
            values, context.options = syntax.parse(arguments)
            if count > PART_ITEMS:
                pause_point()
            reply = _call(self.run, context, values, 0)
        if admission is not None:
            admission.end_call(self.name, reply)
        if context.counts_uses:
            for key_hash in self.used_hashes(context, arguments):
                context.keyspace.use_counters.note_use(key_hash)
        return reply

    def used_hashes(self, context: Context, arguments: list[bytes]) -> list[int]:
        """Returns the hashes of the existing keys that a call has used; counts that work."""
        hashes: list[int] = []
        if self._uses_keys:
            for number, (key, _) in enumerate(self.used_keys(arguments), 1):
                context.steps += _USE_STEPS
                if context.database.size_of(key) is not None:
                    hashes.append(crc32(key))
                if number % _USES_PER_PAUSE == 0:
                    pause_point()
        return hashes

    def track_keys(self, context: Context, arguments: list[bytes], reader: int) -> None:
        """Reports the keys of a call to a tracker (`KeysTracked`), if this command only reads."""
        if self.is_write or "readonly" not in self.flags:
            return
        for part in in_parts(self.used_keys(arguments)):
            context.keyspace.events.track_keys([key for key, _ in part], reader)

    def execute_in_entry(self, context: Context, arguments: list[bytes]) -> Reply:
        """Like `execute`, but also reports the work done, for the node's cost estimates."""
        if not self.cost_key:
            return self.execute(context, arguments)
        steps = context.steps
        try:
            return self.execute(context, arguments)
        finally:
            context.keyspace.events.add(WorkMeasured(self.cost_key, context.steps - steps))


class Family:
    """The commands of one module."""

    def __init__(self, group: str) -> None:
        self.group = group
        """The name of the commands' group in Redis."""
        self.commands: dict[bytes, Command] = {}
        """The definitions, by upper-case name."""

    def command(  # noqa: PLR0913 - one for each trait
        self,
        syntax: str,
        flags: str,
        summary: str,
        *,
        level: int = 1,
        unknown_option: str = "syntax error",
        is_raw: bool = False,
        keys: str | FindKeys = "",
        subcommands: Subcommands[Reply] | None = None,
        is_slow: bool = False,
        returns: Returns = Returns.OTHER,
        cost_keys: FindCostKeys | None = None,
        earlier_syntax: tuple[int, str] | None = None,
        inspects: bool = False,
        is_push: bool = False,
        waits_for: FindDemand | None = None,
        has_payload: bool = False,
        reveals: FindKeys | None = None,
    ) -> Callable[[Run], Run]:
        """Returns a decorator that makes a function the definition of a command.

        `Syntax` explains `syntax`, `unknown_option` and `is_raw`; `Definition` and `Command`
        explain the other arguments.
        """

        def define(run: Run) -> Run:
            command = Command(
                Syntax(syntax, unknown_option, is_raw=is_raw),
                flags,
                summary,
                run,
                group=self.group,
                level=level,
                keys=keys,
                subcommands=subcommands,
                is_slow=is_slow,
                returns=returns,
                cost_keys=cost_keys,
                earlier_syntax=earlier_syntax,
                inspects=inspects,
                is_push=is_push,
                waits_for=waits_for,
                has_payload=has_payload,
                reveals=reveals,
            )
            self.commands[command.name.upper().encode()] = command
            return run

        return define


def _check_write_with_feeds(
    context: Context, name: str, arguments: list[bytes], find_keys: FindKeys
) -> None:
    """Checks a write against the change feeds before the write modifies anything.

    The check uses the key rights that the command declares, so new commands need no rule here.

    Raises:
        RefusedError: the write would modify a feed's stream, other than its consumer groups. The
            stream's name is reserved in all databases, since `SWAPDB` can make any of them database
            0.
        TooMuchWorkError: appending the feed entries would exceed the work limit. This is checked
            first because a feed entry cannot be rejected once its key has changed.
    """
    if len(arguments) <= PART_ITEMS and not any(a.startswith(STREAM_PREFIX) for a in arguments):
        return  # faster than finding the keys
    is_first_database = context.database is context.keyspace.databases[0]
    if name == "quorate.feed" or (name in _ON_GROUPS and is_first_database):
        return
    table, steps = context.keyspace.feeds.table, context.steps
    for part in in_parts(find_keys(arguments)):
        for key, rights in part:
            if not rights & WRITE:
                continue
            if key in table.by_stream:
                where = "" if is_first_database else ", in database 0"
                raise RefusedError(
                    f"'{printable(key)}' is the stream of a feed: only consumer groups can change "
                    f"it{where}; remove it with QUORATE.FEED DEL"
                )
            steps += APPEND_STEPS * len(table.covering(key))
        if steps > context.max_steps:
            raise too_much_work(context.level, context.ceiling_ms)


def _call(run: Run, context: Context, values: list[Any], first: int) -> Reply:
    """Calls `run` with `values[first:]`. Short calls avoid `*`, which copies three times."""
    count = len(values) - first
    if count == 1:
        return run(context, values[first])
    if count == 2:
        return run(context, values[first], values[first + 1])
    if count == 3:
        return run(context, values[first], values[first + 1], values[first + 2])
    if count == 4:
        return run(context, values[first], values[first + 1], values[first + 2], values[first + 3])
    return run(context, *(values[first:] if first else values))
