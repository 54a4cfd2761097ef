"""Work accounting for scripts at level 6, where each script has its own fixed budget.

`script_prices` defines the cost of the commands that a script calls.
"""

from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Command
from quorate.kv.errors import RefusedError
from quorate.kv.lua.host import MAX_SCRIPT_STEPS, Host
from quorate.kv.old_levels.script_prices import factor_of, steps_of, steps_of_growth
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply
from quorate.slices import pause_point


class ScriptBudget:
    """The work budget for one execution of a script.

    Attributes:
        first_steps: the initial step count. It is above 0 if the enclosing transaction has less
            than a full script budget left.
        max_steps: the step count at which the budget is exhausted.
    """

    def __init__(self, context: Context) -> None:
        self.first_steps = max(0, context.steps + MAX_SCRIPT_STEPS - context.max_steps)
        self.max_steps = MAX_SCRIPT_STEPS
        self._grown: set[bytes] = set()

    def execute(
        self, context: Context, command: Command, arguments: list[bytes], host: Host
    ) -> Reply:
        """Executes a command for the script, and adds its cost to `host.steps`."""
        pause_point()
        database, factor = context.database, factor_of(command)
        # Start the count so that the context hits its limit when the script's budget runs out.
        first = context.max_steps - (MAX_SCRIPT_STEPS - host.steps) // factor
        context.steps = first
        size = database.size
        try:
            context.spend_always(steps_of(command, arguments, database, self._grown))
            return command.execute(context, arguments)
        finally:
            host.steps += factor * (context.steps - first) + steps_of_growth(database.size - size)

    def charge_undo(self, host: Host) -> None:
        """Charges a rolled-back script its whole budget.

        Raises `RefusedError` if the enclosing transaction had reduced that budget.
        """
        host.steps = MAX_SCRIPT_STEPS
        if self.first_steps:
            raise _no_steps_left() from None


def check_steps_left(context: Context, steps: int) -> None:
    """Rejects work on script source code that exceeds the command's or transaction's budget."""
    if context.level < Since.WORK_CEILING and context.steps + steps > context.max_steps:
        raise _no_steps_left()


def compile_source(context: Context, source: bytes, *, is_library: bool) -> None:
    """Compiles source code. A failure raises `RefusedError` and costs a whole script budget."""
    steps = MAX_SCRIPT_STEPS
    try:
        steps = context.sandbox().check(source, is_library=is_library)
    finally:
        context.steps += steps


def _no_steps_left() -> RefusedError:
    return RefusedError(
        "too many scripts for one command or transaction, and nothing of this one took effect: "
        "send fewer together"
    )
