"""The commands that tell how a value is kept: `OBJECT` and `MEMORY`.

Their replies follow from the values alone, so that they are the same on every server. They are
those of a Redis with default settings, as programs expect them, and not how Quorate keeps values.
"""

from collections.abc import Iterable
from itertools import islice
from zlib import crc32

from quorate.kv.access import ANY
from quorate.kv.definition import Family
from quorate.kv.errors import CommandError
from quorate.kv.help import help_on
from quorate.kv.keyspace import Call
from quorate.kv.replies import Reply
from quorate.kv.syntax import parse_integer
from quorate.kv.values import Hash, String, Value

INSPECTION = Family("generic", "How values are kept")

_MAX_EMBEDDED = 44
_MAX_LISTPACK = 512
_MAX_LISTPACK_VALUE = 64
_KEY_BYTES = 120
"""Measured memory of a key with a string, without their own bytes."""
_FIELD_BYTES = 110
"""The same of a field of a hash."""
_SAMPLES = 5
MAX_SAMPLES = 1_000
"""`MEMORY USAGE` looks at no more fields, for others wait meanwhile."""

_OBJECT_HELP = {
    "ENCODING <key>": (
        "Return the kind of internal representation used in order to store the value."
    ),
    "REFCOUNT <key>": "Return the number of references of the value, which is 1.",
}
_MEMORY_HELP = {
    "USAGE <key> [SAMPLES <count>]": "Return about how many bytes a key and its value take up."
}


def _encoding(value: Value) -> bytes:
    if isinstance(value, String):
        if len(value) <= 20:
            try:
                parse_integer(bytes(value))
            except CommandError:
                return b"embstr"
            return b"int"
        return b"embstr" if len(value) <= _MAX_EMBEDDED else b"raw"
    is_small = len(value) <= _MAX_LISTPACK and not any(
        len(word) > _MAX_LISTPACK_VALUE for pair in _pairs(value) for word in pair
    )
    return b"listpack" if is_small else b"hashtable"


def _pairs(value: Hash) -> list[tuple[bytes, bytes]]:
    if isinstance(value, dict):
        return [*value.items()]
    return [(field, content) for _, field, content in value.items()]


def memory_of(key: bytes, value: Value, samples: int = _SAMPLES) -> int:
    """Returns about how many bytes a key takes up, by some fields if it is a hash."""
    if isinstance(value, String):
        return _KEY_BYTES + len(key) + len(value)
    if isinstance(value, dict):  # in the order that it would have as a large one
        fields = sorted(value, key=lambda field: (crc32(field), field))
        pairs: Iterable[tuple[bytes, bytes]] = ((field, value[field]) for field in fields)
    else:
        pairs = ((field, content) for _, field, content in value.items())
    sizes = [len(field) + len(content) for field, content in islice(pairs, samples)]
    return _KEY_BYTES + len(key) + len(value) * (_FIELD_BYTES + sum(sizes) // len(sizes))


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
def object_(call: Call, subcommand: bytes, *keys: bytes) -> Reply:
    name = subcommand.upper()
    if name == b"HELP" and not keys:
        return help_on("OBJECT", _OBJECT_HELP)
    if name not in {b"ENCODING", b"REFCOUNT", b"IDLETIME", b"FREQ"}:
        raise _unknown("OBJECT", subcommand)
    if len(keys) != 1:
        lower = name.decode().lower()
        raise CommandError(f"wrong number of arguments for 'object|{lower}' command")
    value = call.database.get(keys[0])
    if value is None:
        return None
    if name == b"ENCODING":
        return _encoding(value)
    if name == b"REFCOUNT":
        return 1
    raise CommandError("Quorate does not count when or how often a key is used")


@INSPECTION.command(
    "MEMORY subcommand [argument ...]",
    "readonly",
    "`MEMORY USAGE key [SAMPLES count]` is about how many bytes a key and its value take up.",
    level=3,
    keys=lambda words: [(key, ANY) for key in words[2:3]],
    subcommands={"usage": "readonly", "help": ""},
)
def memory(call: Call, subcommand: bytes, *arguments: bytes) -> Reply:
    name = subcommand.upper()
    if name == b"HELP" and not arguments:
        return help_on("MEMORY", _MEMORY_HELP)
    if name != b"USAGE":
        raise _unknown("MEMORY", subcommand)
    if not arguments:
        raise CommandError("wrong number of arguments for 'memory|usage' command")
    key, *options = arguments
    samples = _SAMPLES
    if options:
        if len(options) != 2 or options[0].upper() != b"SAMPLES":
            raise CommandError("syntax error")
        samples = parse_integer(options[1])
        if samples < 0:
            raise CommandError("syntax error")
        samples = min(samples or MAX_SAMPLES, MAX_SAMPLES)
    value = call.database.get(key)
    return None if value is None else memory_of(key, value, samples)
