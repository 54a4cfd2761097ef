"""`OBJECT` and `MEMORY`, which report how a value is stored.

Replies depend only on replicated state, so all nodes agree on them. `OBJECT ENCODING` reports the
encoding that Redis would use with default settings, which is what applications expect, rather than
Quorate's actual storage. `MEMORY` reports Quorate's own estimates of memory use (`data.packing`).
"""

from functools import partial
from zlib import crc32

from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.keyed import MAX_LISTED, Keyed
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.set_value import Set
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.data.values import String, Value
from quorate.kv.definitions.access import ANY
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import syntax_error
from quorate.kv.definitions.subcommands import Subcommands
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.kv.old_levels.memory_usage import sampled_memory
from quorate.protocol.integers import is_integer
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK, Reply

INSPECTION = Family("generic")
_OBJECT = Subcommands[Reply]("OBJECT", "readonly generic")
_MEMORY = Subcommands[Reply]("MEMORY", "readonly")

_MAX_EMBEDDED = 44
_MAX_LISTPACK = 512
_MAX_LISTPACK_VALUE = 64
_MAX_LISTPACK_BYTES = 8192
_LISTED_BYTES = 2
_MEMBER_STEPS = 6
_STATS_STEPS = 200
_NOT_TRACKED = "Quorate does not count when or how often a key is used"


def _inspected_members(value: Value) -> int:
    """Returns how many members `OBJECT ENCODING` must inspect; 0 if the size alone decides."""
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
    if isinstance(value, Stream):
        return b"stream"
    assert isinstance(value, Keyed)
    large = b"skiplist" if isinstance(value, SortedSet) else b"hashtable"
    if not _inspected_members(value):
        return large
    arguments = value.names()
    if isinstance(value, Set) and all(map(is_integer, arguments)):
        return b"intset"
    if isinstance(value, Hash):
        arguments += [value.get(field) or b"" for field in arguments]
    elif value.is_hashed or len(value) > MAX_LISTED:
        return large
    if max(map(len, arguments)) > _MAX_LISTPACK_VALUE:
        return large
    return b"listpackex" if isinstance(value, Hash) and value.has_deadlines else b"listpack"


@INSPECTION.command(
    "OBJECT subcommand [key]",
    "readonly",
    "`OBJECT ENCODING key` returns the encoding that Redis would use. `REFCOUNT` is 1. `FREQ` "
    "ranges from 0 to 15 under an `lfu` policy. A key's last access time is not tracked.",
    level=3,
    is_raw=True,
    keys="-",
    subcommands=_OBJECT,
    inspects=True,
)
def object_(context: Context, *arguments: bytes) -> Reply:
    if len(arguments) > 2 and context.level < Since.CORRECTED_REPLIES:
        raise RefusedError("wrong number of arguments for 'object' command")
    return _OBJECT.execute(context, arguments)


@_OBJECT.define(
    "ENCODING <key>", "Return the kind of internal representation used in order to store the value."
)
def encoding(context: Context, key: bytes) -> Reply:
    value = context.database.get(key)
    if value is None:
        return None
    context.spend(_MEMBER_STEPS * _inspected_members(value))
    return _encoding(value)


@_OBJECT.define("REFCOUNT <key>", "Return the number of references of the value, which is 1.")
def refcount(context: Context, key: bytes) -> Reply:
    return None if context.database.get(key) is None else 1


@_OBJECT.define("IDLETIME <key>", "Return an error: the last use is not kept.", is_listed=False)
def idletime(context: Context, key: bytes) -> Reply:
    if context.database.get(key) is None:
        return None
    if context.keyspace.settings.eviction_policy.is_lfu:
        raise _wrong_policy(context, "is selected, idle time not tracked")
    raise RefusedError(_NOT_TRACKED)


@_OBJECT.define("FREQ <key>", "Return how often a key was used of late.", is_listed=False)
def freq(context: Context, key: bytes) -> Reply:
    keyspace = context.keyspace
    if keyspace.settings.eviction_policy.is_lfu and context.database.get(key) is not None:
        return keyspace.use_counters.get(crc32(key))
    if context.database.get(key) is None:
        return None
    raise _wrong_policy(context, "is not selected, access frequency not tracked")


def _wrong_policy(context: Context, reason: str) -> RefusedError:
    if context.level < Since.LFU_ERRORS:
        return RefusedError(_NOT_TRACKED)
    return RefusedError(
        f"An LFU maxmemory policy {reason}. Please note that when switching between policies at "
        "runtime LRU and LFU data will take some time to adjust."
    )


_OBJECT.define_help(flags="generic", was_unknown=True)


@INSPECTION.command(
    "MEMORY subcommand [argument ...]",
    "readonly",
    "`MEMORY USAGE key [SAMPLES count]` estimates the bytes used by a key and its value. `STATS` "
    "and `DOCTOR` describe all data.",
    level=3,
    keys=lambda arguments: [(key, ANY) for key in arguments[2:3]],
    subcommands=_MEMORY,
    inspects=True,
)
def memory(context: Context, *arguments: bytes) -> Reply:
    return _MEMORY.execute(context, arguments)


@_MEMORY.define(
    "USAGE <key> [SAMPLES <count>]", "Return about how many bytes a key and its value take up."
)
def usage(context: Context, key: bytes, *options: bytes) -> Reply:
    samples = None
    if options:
        if len(options) != 2 or options[0].upper() != b"SAMPLES":
            raise syntax_error()
        samples = parse_integer(options[1])
        if samples < 0:
            raise syntax_error()
    if context.level < Since.MAX_MEMORY:
        return sampled_memory(context.database, key, samples)
    return context.database.size_of(key)


_of_all_data = partial(_MEMORY.define, flags="", level=7)


@_of_all_data("STATS", "Return the computed memory of data and scripts. INFO has the process's.")
def stats(context: Context) -> Reply:
    keyspace = context.keyspace
    context.spend(_STATS_STEPS + len(keyspace.scripts.functions))
    scripts, keys = keyspace.scripts.figures(), sum(map(len, keyspace.databases))
    return {
        "lua.caches": scripts.script_bytes,
        "functions.caches": scripts.library_bytes,
        "keys.count": keys,
        "keys.bytes-per-key": keyspace.size // keys if keys else 0,
        "dataset.bytes": keyspace.size,
    }


@_of_all_data("DOCTOR", "Return a report on the size of the data and its limit.")
def doctor(context: Context) -> Reply:
    size, limit = context.keyspace.size, context.keyspace.max_memory
    share = f"{100 * size // limit} % of maxmemory" if limit else "and maxmemory sets no limit"
    return (
        f"The data takes {size} bytes, {share}. "
        "`quorate explain` reports any problem with the memory of a node.\n"
    )


@_of_all_data("MALLOC-STATS", "Return that there are no statistics of the allocator.")
def malloc_stats(_: Context) -> Reply:
    return "Stats not supported for the current allocator"


@_of_all_data(
    "PURGE",
    "Begin to return unused memory of this node to the system.",
    old_summary="Do nothing: removed data is freed in the background.",
)
def purge(context: Context) -> Reply:
    context.keyspace.counts.purges += 1
    return OK


_MEMORY.define_help(flags="", was_unknown=True)
