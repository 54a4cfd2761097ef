"""What defines a command: its syntax, its flags, a summary, and the function that runs it.

Everything that a node knows of a command comes from here: how its arguments are checked, what
`COMMAND` says of it, its place in the manual, and where it may be used. Each module of commands has
a `Family`:

    @STRINGS.command("GET key", "readonly fast", "The value of a key.")
    def get(context, key):
        return context.database.get(key)

The function gets a `Context` and the arguments, with integers as int. It returns the reply as a
value or raises a `RefusedError`, and then it must not have changed anything. A read runs on one
node, a write on every node when its entry is applied. So a write depends on nothing but its
arguments and what the `Context` holds.

Commands about a connection or a node are defined in the same way; see `node.commands`.
"""

from collections.abc import Callable
from enum import Enum, auto
from typing import Any, Final
from zlib import crc32

from quorate.kv.data.events.records import WorkMeasured
from quorate.kv.data.feed_definition import STREAM_PREFIX
from quorate.kv.data.feeds import APPEND_STEPS
from quorate.kv.errors import RefusedError, printable
from quorate.kv.table.access import CHANNEL_RIGHTS, RIGHTS, WRITE, FindKeys, UsedKeys, categories_of
from quorate.kv.table.context import NO_OPTIONS, Context
from quorate.kv.table.demand import FindDemand
from quorate.kv.table.subcommands import Subcommands
from quorate.kv.table.syntax import Syntax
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

_ON_GROUPS: Final = frozenset(["xack", "xautoclaim", "xclaim", "xgroup", "xreadgroup"])


class Returns(Enum):
    """Which stored data a reply contains. A node estimates the reply's size from it in advance."""

    OTHER = auto()
    """None of the others. Such a write returns little, or data that it removes."""
    VALUES = auto()
    """A read that answers with the whole strings of its keys."""
    OLD_VALUE = auto()
    """A write that answers with the string that its key had."""
    OLD_VALUE_WITH_GET = auto()
    """Like `OLD_VALUE`, if the call has the option `GET`."""
    ELEMENT = auto()
    """A write that moves an element of its first key, and answers with it."""
    MEMBERS = auto()
    """A write that may answer with the members of its first key."""
    ENTRIES = auto()
    """A write that may answer with entries of the streams in its keys."""


class Definition:
    """What commands on the data and node commands have in common.

    Categories and rights decide what an entry does, so they belong to a feature level.

    Args:
        flags: may also name further categories, as in `write @dangerous`.
        keys: the rights needed for the first, second and further keys, as in `rw w`, or a function
            that finds them; see `access.RIGHTS`.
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
        self.syntax = syntax
        self.flags = tuple([flag for flag in flags.split() if not flag.startswith("@")])
        """Redis's flags, such as `readonly`."""
        self.group = group
        """The name of its group in Redis."""
        self.summary = summary
        self.level = level
        """The feature level that adds it."""
        self.categories = categories_of(f"{flags} {group}")
        self.subcommands = subcommands
        self.traits: tuple[Enum, ...] = ()
        """How a node treats it; see `node.traits`. A command on the data has none."""
        self.is_write = False
        """Whether it is a command on the data that goes through the log."""
        self.is_scripting = group == "scripting"
        self.may_take_long = False
        """Whether it is slow, or its time and its reply grow with a collection."""
        self.channel_right = (
            CHANNEL_RIGHTS.get(syntax.text.split()[1], 0) if group == "pubsub" else 0
        )
        """What a user needs for its channels; 0 if it has none."""
        self._find_keys = None if isinstance(keys, str) else keys
        self._rights = [RIGHTS[each] for each in keys.split()] if isinstance(keys, str) else []

    def permission(
        self, arguments: list[bytes], level: int | None = None
    ) -> tuple[str, tuple[str, ...]]:
        """Returns the name of a call in rules, such as `get` or `client|id`, and its categories.

        An entry passes its level, at which the subcommands of later levels have no name.
        """
        subcommands = self.subcommands
        if subcommands is not None and subcommands.has_rules and len(arguments) > 1:
            subcommand = subcommands.find(arguments[1])
            if subcommand is not None and (level is None or subcommand.level <= level):
                return subcommand.name, subcommand.categories
        return self.name, self.categories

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
        """Returns the categories of the subcommands that rules can name, by those names."""
        return {} if self.subcommands is None else self.subcommands.rules()

    def traits_of(self, arguments: list[bytes]) -> tuple[Enum, ...]:
        """Returns the traits of a call: those of the command and of its subcommand."""
        if self.subcommands is not None and len(arguments) > 1:
            subcommand = self.subcommands.find(arguments[1])
            if subcommand is not None:
                return self.traits + subcommand.traits
        return self.traits

    def used_channels(self, arguments: list[bytes]) -> UsedKeys:
        """Returns the channels or patterns of a call that has a `channel_right`, each with it."""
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
    """A command on the data. With the flag `write` or `may_replicate` it goes through the log.

    Args:
        keys: by default `r` for a read and `w` for a write.
        cost_keys: finds the cost keys of a scripting command, which costs what its script costs.
        earlier_syntax: a level that adds options, and the syntax before that level.
        inspects: whether it only looks at its keys, which eviction does not count as a use.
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
    ) -> None:
        is_write = not {"write", "may_replicate"}.isdisjoint(flags.split())
        keys = keys or ("w" if is_write else "r")
        super().__init__(
            syntax, flags, summary, group=group, level=level, keys=keys, subcommands=subcommands
        )
        self.run = run
        self.is_write = is_write
        self.may_add_data = "denyoom" in self.flags
        """Whether `maxmemory` can refuse it."""
        self.is_slow = is_slow
        """Whether it may take some milliseconds."""
        self.counts_own_work = level >= Since.OWN_WORK
        """Whether it counts its work and checks the size of its reply at every level that has it.
        This follows from `level`: only the earliest commands do not."""
        self.may_take_long = is_slow or (self.counts_own_work and "fast" not in self.flags)
        self.returns = returns
        self.is_push = is_push
        """Whether a call adds an element to its first key, for which others may wait."""
        self.waits_for = waits_for
        """Finds what a call of a blocking command waits for; None for other commands."""
        self.has_payload = has_payload
        """Whether a node decodes a reply of `DUMP` in it for the log (`dumps.plain`)."""
        is_estimated = self.may_take_long and cost_keys is None
        self.cost_key = -2 - crc32(self.name.encode()) if is_estimated else 0
        """Names it in `WorkMeasured` if it may take long and is no script; else 0."""
        has_short_reply = returns in {Returns.OTHER, Returns.OLD_VALUE_WITH_GET}
        self.is_cheap = has_short_reply and not self.may_take_long
        """Whether a call without the option `GET` is quick and has a short reply."""
        self._find_cost_keys = cost_keys
        self._syntax_since = 0 if earlier_syntax is None else earlier_syntax[0]
        self._earlier_syntax = syntax if earlier_syntax is None else Syntax(earlier_syntax[1])
        self._uses_keys = not (inspects or self.is_scripting)  # a script's calls use its keys

    def syntax_at(self, level: int) -> Syntax:
        """Returns the syntax with the options that a feature level knows."""
        return self.syntax if level >= self._syntax_since else self._earlier_syntax

    def cost_keys(self, arguments: list[bytes]) -> tuple[int, ...]:
        """Returns the key by which a node estimates the work of a call, if it may take long."""
        if self._find_cost_keys is not None:
            return self._find_cost_keys(arguments)
        return (self.cost_key,) if self.cost_key else ()

    def returned_key(self, arguments: list[bytes], level: int | None = None) -> bytes | None:
        """Returns the key if this write answers with the value that the key had.

        An entry passes its level, at which the options of later levels are errors.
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
        if len(arguments) == self.syntax.plain_length:
            context.options = NO_OPTIONS
            reply = _call(self.run, context, arguments, 1)
        else:
            values, context.options = self.syntax_at(context.level).parse(arguments)
            if len(arguments) > PART_ITEMS:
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
        try:
            used = self.used_keys(arguments)
        except RefusedError:
            return  # the call fails too
        for part in in_parts(used):
            context.keyspace.events.track_keys([key for key, _ in part], reader)

    def execute_in_entry(self, context: Context, arguments: list[bytes]) -> Reply:
        """Does what `execute` does, and notes the work for the node's estimates."""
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
        """The name of their group in Redis."""
        self.commands: dict[bytes, Command] = {}
        """The definitions, by name in capitals."""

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
            )
            self.commands[command.name.upper().encode()] = command
            return run

        return define


def _check_write_with_feeds(
    context: Context, name: str, arguments: list[bytes], find_keys: FindKeys
) -> None:
    """Protects the feeds from a write, before that changes anything.

    It relies on the rights that a command names for its keys, so a new command needs no rule here.

    Raises:
        RefusedError: it would change more of a feed's stream than its groups. The stream's name is
            reserved in the other databases too, since `SWAPDB` can make any the first.
        TooMuchWorkError: the entries for its keys would pass the ceiling. Once a key has changed,
            its entry cannot be refused.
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
    """Passes the values from `first` on. Unpacking would copy them three times."""
    count = len(values) - first
    if count == 1:
        return run(context, values[first])
    if count == 2:
        return run(context, values[first], values[first + 1])
    if count == 3:
        return run(context, values[first], values[first + 1], values[first + 2])
    return run(context, *(values[first:] if first else values))
