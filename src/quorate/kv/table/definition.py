"""What defines a command: its syntax, its flags, a sentence on it, and the function that runs it.

Everything that a server knows of a command comes from here: how its arguments are checked, what
`COMMAND` says of it, its place in the manual, and where it may be used. A family of commands is a
module such as `strings`:

    @strings.command("GET key", "readonly fast", "The value of a key.")
    def get(call, key):
        return call.database.get(key)

The function gets the arguments, with integers as int, and a `Context`. It returns the reply as a
value or raises a `CommandError`, and then it must not have changed anything. A read runs on one
server, a write on every server when its entry is applied. So a write depends on nothing but its
arguments and what the `Context` holds.
"""

from collections.abc import Callable
from zlib import crc32

from quorate.kv.data.events import WorkMeasured
from quorate.kv.errors import CommandError
from quorate.kv.table.access import RIGHTS, FindKeys, UsedKeys, categories_of
from quorate.kv.table.context import NO_OPTIONS, Context
from quorate.kv.table.syntax import Syntax
from quorate.protocol.replies import Reply
from quorate.slices import PART_ITEMS, pause_point

Run = Callable[..., Reply]
"""Takes a `Context` and the arguments."""


ALWAYS = "*"
"""As `Command.value_option`: with or without options."""
_LONGEST_NAME = 32


class Command:
    """One command.

    Its categories and the rights that it needs decide what an entry does, so they belong to a
    level.

    Args:
        syntax: see below, as for most arguments.
        flags: may also name further categories, as in `write @dangerous`.
        keys: the rights needed for the first, second and further keys, as in `rw w`, or a function
            that finds them. By default `r` for a read and `w` for a write; see `access.RIGHTS`.
        subcommands: their flags and categories, by their names with blanks between them.

    Attributes:
        name: in lower case.
        syntax: see `Syntax`.
        flags: as Redis names them; with `write` or `may_replicate` it goes through the log.
        group: the family that it belongs to.
        summary: one sentence for people.
        level: the least level of a cluster that has it.
        run: executes it; None for a command that concerns a connection or a node, not the data.
        is_write: whether it may change the data.
        may_add_data: whether `maxmemory` refuses it.
        is_scripting: whether it runs or keeps scripts.
        is_slow: whether it may take some milliseconds.
        counts_own_work: whether it counts its work and checks the size of its reply at every
            level that has it. The first commands on strings and keys do not.
        may_take_long: whether it is slow, or its time and its reply grow with a collection.
        cost_key: names it in `WorkMeasured` if it may take long and is no script; else 0.
        value_option: with it, a write answers with the value that its only key had.
        categories: for permissions.
        subcommands: the categories of each, by names such as `client|id`.
        position: among the commands of the client protocol, for what a node counts by command.
    """

    def __init__(  # noqa: PLR0913 - one for each trait
        self,
        syntax: Syntax,
        flags: str,
        summary: str,
        *,
        group: str,
        level: int,
        run: Run | None = None,
        is_slow: bool = False,
        counts_own_work: bool = False,
        value_option: str = "",
        keys: str | FindKeys = "",
        subcommands: dict[str, str] | None = None,
    ) -> None:
        self.name = syntax.name
        self.position = 0
        self.syntax = syntax
        self.flags = tuple([flag for flag in flags.split() if not flag.startswith("@")])
        self.group = group
        self.summary = summary
        self.level = level
        self.run = run
        self.is_write = run is not None and not {"write", "may_replicate"}.isdisjoint(self.flags)
        self.may_add_data = "denyoom" in self.flags
        self.is_scripting = group == "scripting"
        self.is_slow = is_slow
        self.counts_own_work = counts_own_work
        self.may_take_long = is_slow or (counts_own_work and "fast" not in self.flags)
        is_estimated = self.may_take_long and not self.is_scripting
        self.cost_key = -2 - crc32(self.name.encode()) if is_estimated else 0
        self.value_option = value_option
        self.categories = categories_of(f"{flags} {group}")
        self.subcommands = {
            f"{self.name}|{name}": categories_of(traits)
            for names, traits in (subcommands or {}).items()
            for name in names.split()
        }
        self._find_keys = None if isinstance(keys, str) else keys
        rights = keys if keys and isinstance(keys, str) else "w" if self.is_write else "r"
        self._rights = [RIGHTS[each] for each in rights.split()]

    def permission(self, arguments: list[bytes]) -> tuple[str, tuple[str, ...]]:
        """Returns the name of a call in rules, such as `get` or `client|id`, and its categories."""
        if self.subcommands and len(arguments) > 1:
            name = f"{self.name}|{arguments[1][:_LONGEST_NAME].lower().decode('latin-1')}"
            if name in self.subcommands:
                return name, self.subcommands[name]
        return self.name, self.categories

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

    def returned_key(self, arguments: list[bytes]) -> bytes | None:
        """Returns the key if this write answers with the value that the key had."""
        if self.value_option == ALWAYS:
            return arguments[1]
        if not self.value_option or len(arguments) == self.syntax.plain_length:
            return None
        try:
            _, options = self.syntax.parse(arguments)
        except CommandError:
            return None
        return arguments[1] if self.value_option in options else None

    def execute(self, context: Context, words: list[bytes]) -> Reply:
        """Runs the command.

        Args:
            context: gets the options.
            words: its name and arguments.

        Raises:
            CommandError: it changed nothing.
        """
        assert self.run is not None
        if len(words) == self.syntax.plain_length:
            context.options = NO_OPTIONS
            return self.run(context, *words[1:])
        arguments, context.options = self.syntax.parse(words)
        if len(words) > PART_ITEMS:
            pause_point()
        return self.run(context, *arguments)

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
    """Commands that belong together.

    Args:
        group: as Redis names them.
        title: for people.

    Attributes:
        commands: by name, in capitals.
    """

    def __init__(self, group: str, title: str = "") -> None:
        self.group = group
        self.title = title
        self.commands: dict[bytes, Command] = {}

    def add(
        self,
        syntax: str,
        flags: str,
        summary: str,
        *,
        level: int = 1,
        keys: str = "",
        subcommands: dict[str, str] | None = None,
    ) -> None:
        """Defines a command that is executed elsewhere."""
        self._add(
            Command(
                Syntax(syntax),
                flags,
                summary,
                group=self.group,
                level=level,
                keys=keys,
                subcommands=subcommands,
            )
        )

    def command(  # noqa: PLR0913 - one for each trait
        self,
        syntax: str,
        flags: str,
        summary: str,
        *,
        level: int = 1,
        unknown_option: str = "syntax error",
        is_raw: bool = False,
        value_option: str = "",
        is_slow: bool = False,
        counts_own_work: bool = False,
        keys: str | FindKeys = "",
        subcommands: dict[str, str] | None = None,
    ) -> Callable[[Run], Run]:
        """Returns a decorator that makes a function the definition of a command.

        Args:
            syntax: see `Syntax`.
            flags: see `Command`.
            summary: see `Command`.
            level: see `Command`.
            unknown_option: the error for one; `{}` stands for what was sent.
            is_raw: see `Syntax`.
            value_option: see `Command`.
            is_slow: see `Command`.
            counts_own_work: see `Command`.
            keys: see `Command`.
            subcommands: see `Command`.
        """

        def define(run: Run) -> Run:
            command = Command(
                Syntax(syntax, unknown_option, is_raw=is_raw),
                flags,
                summary,
                group=self.group,
                level=level,
                run=run,
                is_slow=is_slow,
                counts_own_work=counts_own_work,
                value_option=value_option,
                keys=keys,
                subcommands=subcommands,
            )
            self._add(command)
            return run

        return define

    def _add(self, command: Command) -> None:
        self.commands[command.name.upper().encode()] = command
