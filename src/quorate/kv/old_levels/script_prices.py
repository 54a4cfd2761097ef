"""The steps that a command costs a script at level 6, beside the steps that it counts itself.

The numbers follow from the data and the arguments alone. The list is closed: it names commands of
levels up to 6 only.
"""

from typing import Final

from quorate.kv.data.database import Database
from quorate.kv.data.types.collection import Collection
from quorate.kv.data.values import String
from quorate.kv.old_levels.prices import lcs_work
from quorate.kv.table.definition import Command

_OF_GROUPS: Final = {"hash": 20, "list": 20, "set": 30, "sorted-set": 70, "geo": 100}
"""To unpack a small collection."""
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
"""For each argument of a command that does not count its own work."""
_COPIED_PER_STEP: Final = 512
_FREED_PER_STEP: Final = 512
_MOST_FREEING_STEPS: Final = 300
"""A larger value is freed later."""
_LCS_WORK_PER_STEP: Final = 32
_LCS_LETTER_STEPS: Final = 100
_KEY_STEPS: Final = 3

_OVERWRITING: Final = frozenset({"append", "bitfield", "setbit", "setrange"})
_COPYING: Final = frozenset({"decr", "decrby", "incr", "incrby", "incrbyfloat", "move"})


def steps_of(
    command: Command, arguments: list[bytes], database: Database, grown: set[bytes]
) -> int:
    """Returns the cost of a call that has enough arguments.

    Args:
        command: what the script calls.
        arguments: its name and arguments.
        database: the database on which it runs.
        grown: the keys in it that the script has paid to change in place. The first change is
            always paid: whether it copies the string differs between nodes.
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
    """Returns how often each step counts: a write pays for its undo too."""
    if not command.is_write:
        return 1
    return 3 if command.name.startswith("zremrange") else 2  # members come back one by one


def steps_of_growth(added_bytes: int) -> int:
    """Returns the cost of new data, which a few bytes of arguments can ask for."""
    return max(0, added_bytes) // _COPIED_PER_STEP


def _length(database: Database, key: bytes) -> int:
    value = database.get(key)
    return len(value) if isinstance(value, String) else 0
