"""Scripts at level 6: each has a fixed budget of its own, and pays by `script_prices`."""

from quorate.kv.errors import RefusedError
from quorate.kv.lua.host import MAX_SCRIPT_STEPS, Host
from quorate.kv.old_levels.script_prices import factor_of, steps_of, steps_of_growth
from quorate.kv.table.context import Context
from quorate.kv.table.definition import Command
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.slices import pause_point


class ScriptBudget:
    """The budget of one run.

    Attributes:
        first_steps: above 0 if the script's transaction has less left than the budget.
        max_steps: the end of the budget.
    """

    def __init__(self, context: Context) -> None:
        self.first_steps = max(0, context.steps + MAX_SCRIPT_STEPS - context.max_steps)
        self.max_steps = MAX_SCRIPT_STEPS
        self._grown: set[bytes] = set()

    def execute(
        self, context: Context, command: Command, arguments: list[bytes], host: Host
    ) -> Reply:
        """Executes a command of the script, and adds its price to the steps of the host."""
        pause_point()
        database, factor = context.database, factor_of(command)
        # With this start, the context refuses what the script cannot pay for.
        first = context.max_steps - (MAX_SCRIPT_STEPS - host.steps) // factor
        context.steps = first
        size = database.size
        try:
            context.spend_always(steps_of(command, arguments, database, self._grown))
            return command.execute(context, arguments)
        finally:
            host.steps += factor * (context.steps - first) + steps_of_growth(database.size - size)

    def charge_undo(self, host: Host) -> None:
        """Charges an undone script its whole budget. Raises if its transaction had cut that."""
        host.steps = MAX_SCRIPT_STEPS
        if self.first_steps:
            raise _no_steps_left() from None


def check_steps_left(context: Context, steps: int) -> None:
    """Refuses work on the texts of scripts that a command or transaction cannot pay."""
    if context.level < Since.WORK_CEILING and context.steps + steps > context.max_steps:
        raise _no_steps_left()


def compile_source(context: Context, source: bytes, *, is_library: bool) -> None:
    """Raises `RefusedError` if a text does not compile, which costs a whole budget."""
    steps = MAX_SCRIPT_STEPS
    try:
        steps = context.keyspace.scripts.sandbox(context.level).check(source, is_library=is_library)
    finally:
        context.steps += steps


def _no_steps_left() -> RefusedError:
    return RefusedError(
        "too many scripts for one command or transaction, and nothing of this one took effect: "
        "send fewer together"
    )
