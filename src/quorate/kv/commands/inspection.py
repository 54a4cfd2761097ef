"""The commands that tell how a value is kept: `OBJECT` and `MEMORY`.

Their replies follow from the values alone, so that they are the same on every server. They are
those of a Redis with default settings, as programs expect them, and not how Quorate keeps values.
"""

from quorate.kv.data.hash_value import Hash
from quorate.kv.data.keyed import Keyed
from quorate.kv.data.list_value import List
from quorate.kv.data.set_value import Set
from quorate.kv.data.sorted_value import SortedSet
from quorate.kv.data.values import String, Value
from quorate.kv.errors import CommandError
from quorate.kv.old_levels.memory_usage import sampled_memory
from quorate.kv.table.access import ANY
from quorate.kv.table.context import Context
from quorate.kv.table.definition import Family
from quorate.kv.table.help import help_on
from quorate.kv.table.syntax import parse_integer
from quorate.protocol.integers import is_integer
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply

INSPECTION = Family("generic", "How values are kept")

_MAX_EMBEDDED = 44
_MAX_LISTPACK = 512
_MAX_LISTPACK_VALUE = 64
_MAX_LISTPACK_BYTES = 8192
_LISTED_BYTES = 2
_MEMBER_STEPS = 6

_OBJECT_HELP = {
    "ENCODING <key>": (
        "Return the kind of internal representation used in order to store the value."
    ),
    "REFCOUNT <key>": "Return the number of references of the value, which is 1.",
}
_MEMORY_HELP = {
    "USAGE <key> [SAMPLES <count>]": "Return about how many bytes a key and its value take up."
}


def _inspected_members(value: Value) -> int:
    """Returns how many members `OBJECT ENCODING` looks at; 0 if the size decides alone."""
    if not isinstance(value, Keyed) or len(value) > _MAX_LISTPACK:
        return 0
    return len(value) if value.content_bytes <= 2 * _MAX_LISTPACK_VALUE * len(value) else 0


def _encoding(value: Value) -> bytes:
    if isinstance(value, String):
        if len(value) <= 20 and is_integer(bytes(value)):
            return b"int"
        return b"embstr" if len(value) <= _MAX_EMBEDDED else b"raw"
    if isinstance(value, List):
        is_small = value.content_bytes + _LISTED_BYTES * len(value) <= _MAX_LISTPACK_BYTES
        return b"listpack" if is_small else b"quicklist"
    assert isinstance(value, Keyed)
    large = b"skiplist" if isinstance(value, SortedSet) else b"hashtable"
    if not _inspected_members(value):
        return large
    arguments = value.names()
    if isinstance(value, Set) and all(map(is_integer, arguments)):
        return b"intset"
    if isinstance(value, Hash):
        arguments += [value.get(field) or b"" for field in arguments]
    elif value.is_hashed:
        return large
    if max(map(len, arguments)) > _MAX_LISTPACK_VALUE:
        return large
    return b"listpackex" if isinstance(value, Hash) and value.deadlines is not None else b"listpack"


def _unknown(command: str, word: bytes) -> CommandError:
    name = word[:128].decode(errors="replace")
    return CommandError(f"unknown subcommand '{name}'. Try {command} HELP.")


@INSPECTION.command(
    "OBJECT subcommand [key]",
    "readonly",
    "`OBJECT ENCODING key` names the encoding that Redis would use. `REFCOUNT` is 1. How often or "
    "when a key was used is not counted.",
    level=3,
    keys="-",
    subcommands={"encoding freq idletime refcount": "readonly generic", "help": "generic"},
)
def object_(context: Context, subcommand: bytes, *keys: bytes) -> Reply:
    name = subcommand.upper()
    if name == b"HELP" and not keys:
        return help_on("OBJECT", _OBJECT_HELP)
    if name not in {b"ENCODING", b"REFCOUNT", b"IDLETIME", b"FREQ"}:
        raise _unknown("OBJECT", subcommand)
    if len(keys) != 1:
        lower = name.decode().lower()
        raise CommandError(f"wrong number of arguments for 'object|{lower}' command")
    value = context.database.get(keys[0])
    if value is None:
        return None
    if name == b"ENCODING":
        context.spend(_MEMBER_STEPS * _inspected_members(value))
        return _encoding(value)
    if name == b"REFCOUNT":
        return 1
    raise CommandError("Quorate does not count when or how often a key is used")


@INSPECTION.command(
    "MEMORY subcommand [argument ...]",
    "readonly",
    "`MEMORY USAGE key [SAMPLES count]` is about how many bytes a key and its value take up.",
    level=3,
    keys=lambda arguments: [(key, ANY) for key in arguments[2:3]],
    subcommands={"usage": "readonly", "help": ""},
)
def memory(context: Context, subcommand: bytes, *arguments: bytes) -> Reply:
    name = subcommand.upper()
    if name == b"HELP" and not arguments:
        return help_on("MEMORY", _MEMORY_HELP)
    if name != b"USAGE":
        raise _unknown("MEMORY", subcommand)
    if not arguments:
        raise CommandError("wrong number of arguments for 'memory|usage' command")
    key, *options = arguments
    samples = None
    if options:
        if len(options) != 2 or options[0].upper() != b"SAMPLES":
            raise CommandError("syntax error")
        samples = parse_integer(options[1])
        if samples < 0:
            raise CommandError("syntax error")
    if context.level < Since.MAX_MEMORY:
        return sampled_memory(context.database, key, samples)
    return context.database.size_of(key)
