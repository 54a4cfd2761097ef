"""The cost of calling a command from a script at level 6, on top of the command's own steps.

Costs depend only on the data and the arguments. The table is frozen: it lists only commands up to
level 6.
"""

from typing import Final

from quorate.kv.data.database import Database
from quorate.kv.data.types.collection import Collection
from quorate.kv.data.values import String
from quorate.kv.definitions.definition import Command
from quorate.kv.old_levels.prices import lcs_work

_OF_GROUPS: Final = {"hash": 20, "list": 20, "set": 30, "sorted-set": 70, "geo": 100}
"""The cost of unpacking a small collection, by command group."""
_OF_COMMANDS: Final = {
    "flushall": 300,
    "flushdb": 100,
    "hincrbyfloat": 300,
    "incrbyfloat": 300,
    "lmove": 60,
    "object": 1_500,
    "randomkey": 3_000,
    "rpoplpush": 60,
    "scan": 1_000,
    "smove": 60,
}
_ARGUMENT_STEPS: Final = 10
"""The cost per argument for a command that does not count its own work."""
_COPIED_PER_STEP: Final = 512
_FREED_PER_STEP: Final = 512
_MOST_FREEING_STEPS: Final = 300
"""The maximum cost of freeing a value. Larger values are freed later."""
_LCS_WORK_PER_STEP: Final = 32
_LCS_LETTER_STEPS: Final = 100
_KEY_STEPS: Final = 3

_OVERWRITING: Final = frozenset({"append", "bitfield", "setbit", "setrange"})
_COPYING: Final = frozenset({"decr", "decrby", "incr", "incrby", "incrbyfloat", "move"})


def steps_of(
    command: Command, arguments: list[bytes], database: Database, grown: set[bytes]
) -> int:
    """Returns the cost of a call, which must have enough arguments.

    Args:
        command: the command that the script calls.
        arguments: the command's name and arguments.
        database: the database on which the command runs.
        grown: the keys that the script has already been charged for changing in place. The first
            change is always charged, because whether it copies the string differs between nodes.
    """
    name = command.name
    steps = _OF_GROUPS.get(command.group, 0) + _OF_COMMANDS.get(name, 0)
    if not command.counts_own_work:
        steps += _ARGUMENT_STEPS * (len(arguments) - 1)
    if name in _COPYING:
        return steps + _length(database, arguments[1]) // _COPIED_PER_STEP
    if name in _OVERWRITING and arguments[1] not in grown:
        grown.add(arguments[1])
        return steps + _length(database, arguments[1]) // _COPIED_PER_STEP // 2
    match name:
        case "del" | "unlink":
            for key in arguments[1:]:
                steps += _KEY_STEPS + min(
                    (database.size_of(key) or 0) // _FREED_PER_STEP, _MOST_FREEING_STEPS
                )
        case "copy":
            value = database.get(arguments[1])
            is_collection = isinstance(value, Collection)
            steps += len(value or b"") // (1 if is_collection else _COPIED_PER_STEP)
        case "keys":
            steps += _KEY_STEPS * len(database)
        case "lcs":
            work = lcs_work(_length(database, arguments[1]), _length(database, arguments[2]))
            steps += work // _LCS_WORK_PER_STEP + _LCS_LETTER_STEPS * min(
                256, _length(database, arguments[1])
            )
        case "rename" | "renamenx":
            grown.discard(arguments[2])
        case "select" | "swapdb":
            grown.clear()
    return steps


def factor_of(command: Command) -> int:
    """Returns the multiplier for a command's steps. A write also pays for a possible rollback."""
    if not command.is_write:
        return 1
    return 3 if command.name.startswith("zremrange") else 2  # members are restored one by one


def steps_of_growth(added_bytes: int) -> int:
    """Returns the cost of added data, which can be much larger than the arguments."""
    return max(0, added_bytes) // _COPIED_PER_STEP


def _length(database: Database, key: bytes) -> int:
    value = database.get(key)
    return len(value) if isinstance(value, String) else 0
