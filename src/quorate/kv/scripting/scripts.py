"""The Lua script commands: `EVAL`, `EVALSHA`, their read-only variants, and `SCRIPT`.

All of them go through the log, so every node stores and runs every script.
"""

from collections.abc import Sequence
from functools import partial
from typing import Final
from zlib import crc32

from quorate.kv.data.script_records import SavedScript
from quorate.kv.data.script_store import sha_of
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.parsing import keys_of_script
from quorate.kv.definitions.shebang import script_flags
from quorate.kv.definitions.subcommands import Subcommands
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.kv.lua.host import LEVEL_7, LEVEL_8
from quorate.kv.old_levels import scripts as level6
from quorate.kv.parts import length_of_few
from quorate.kv.scripting.host import ScriptHost, spend_on_scripts
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK, Reply
from quorate.slices import in_parts

SCRIPTS = Family("scripting")
running_command = partial(
    Family.command,
    flags="noscript may_replicate movablekeys",
    level=6,
    is_raw=True,
    keys=keys_of_script,
    cost_keys=lambda arguments: (cost_key(arguments[1], arguments[3:]),),
)
_running = partial(running_command, SCRIPTS)
_SCRIPT = Subcommands[Reply]("SCRIPT", "scripting")

COMPILES: Final = (-1,)
"""The cost keys for a call that compiles source code. Such a call never has a cost estimate."""

_SHA_BYTES: Final = 40
_HASHED_PER_STEP: Final = 32
_LOOKUP_STEPS: Final = 5
_COMPILE_STEPS: Final = 500
_MOST_STEPS_PER_BYTE: Final = 64
_ARGUMENT_BYTES: Final = 32
_SMALL_CALL_BYTES: Final = 1024
_crc32: Final = crc32  # compiled code looks other globals up by name


def cost_key(name: bytes, arguments: Sequence[bytes]) -> int:
    """Returns the `WorkMeasured.cost_key` for a script called with these keys and arguments.

    Each doubling of their total size gives a different cost key, because a quick run with one item
    says nothing about a batch of a thousand.
    """
    size = _ARGUMENT_BYTES * len(arguments) + length_of_few(arguments)
    return _crc32(name, (size // _SMALL_CALL_BYTES).bit_length())


def split_keys(count: int, arguments: tuple[bytes, ...]) -> tuple[list[bytes], list[bytes]]:
    """Returns `KEYS` and `ARGV`."""
    if count > len(arguments):
        raise RefusedError("Number of keys can't be greater than number of args")
    if count < 0:
        raise RefusedError("Number of keys can't be negative")
    words = list(arguments)
    return words[:count], words[count:]


def compile_source(context: Context, source: bytes, *, is_library: bool) -> None:
    """Compiles a source or raises `RefusedError`. A failure costs as much as the slowest source."""
    spend_on_scripts(context, 1)
    if context.level < Since.WORK_CEILING:
        level6.compile_source(context, source, is_library=is_library)
        return
    rules = LEVEL_8 if context.level >= Since.SCRIPT_FORMULAS else LEVEL_7
    most = rules.max_compile_steps + rules.spare_compile_steps
    steps = min(_MOST_STEPS_PER_BYTE * len(source), most)
    try:
        steps = context.sandbox().check(source, is_library=is_library)
    finally:
        context.spend(_COMPILE_STEPS + steps)


def _name_of(context: Context, source: bytes) -> bytes:
    context.spend(len(source) // _HASHED_PER_STEP)
    return sha_of(source)


def _keep(context: Context, sha: bytes, source: bytes, *, is_loaded: bool) -> SavedScript:
    """Adds a script to the store, if it compiles."""
    store = context.keyspace.scripts
    script = store.use(sha)
    if script is not None and (script.is_loaded or not is_loaded):
        return script
    flags = script_flags(source)
    if script is None:
        compile_source(context, source, is_library=False)
    script = SavedScript(source, flags, is_loaded)
    store.add(sha, script)
    if context.level >= Since.SCRIPT_CACHE_MEMORY:
        store.fit(context.keyspace.max_memory)
    return script


def _run(
    context: Context,
    script: SavedScript,
    sha: bytes,
    keys: list[bytes],
    arguments: list[bytes],
    cost: int,
    *,
    is_read_only: bool,
) -> Reply:
    sandbox, source = context.sandbox(), script.source
    return ScriptHost(context, script.flags, is_read_only=is_read_only).run(
        lambda host: sandbox.run_script(source, sha, keys, arguments, host), cost, sha, source, keys
    )


def _eval(
    context: Context, source: bytes, numkeys: bytes, rest: tuple[bytes, ...], *, is_read_only: bool
) -> Reply:
    keys, arguments = split_keys(parse_integer(numkeys), rest)
    sha = _name_of(context, source)
    script = _keep(context, sha, source, is_loaded=False)
    cost = cost_key(source, rest)
    return _run(context, script, sha, keys, arguments, cost, is_read_only=is_read_only)


def _evalsha(
    context: Context, sha: bytes, numkeys: bytes, rest: tuple[bytes, ...], *, is_read_only: bool
) -> Reply:
    if len(sha) == _SHA_BYTES:
        keys, arguments = split_keys(parse_integer(numkeys), rest)
        name = sha.lower()
        script = context.keyspace.scripts.use(name)
        if script is not None:
            cost = cost_key(sha, rest)
            return _run(context, script, name, keys, arguments, cost, is_read_only=is_read_only)
    raise RefusedError("No matching script. Please use EVAL.", code="NOSCRIPT")


@_running(
    "EVAL script numkeys [key ...] [argument ...]",
    summary="Runs a Lua script atomically, and caches it for `EVALSHA`.",
)
def eval_(context: Context, source: bytes, numkeys: bytes, *arguments: bytes) -> Reply:
    return _eval(context, source, numkeys, arguments, is_read_only=False)


@_running(
    "EVAL_RO script numkeys [key ...] [argument ...]",
    summary="Like `EVAL`, but the script cannot write.",
)
def eval_ro(context: Context, source: bytes, numkeys: bytes, *arguments: bytes) -> Reply:
    return _eval(context, source, numkeys, arguments, is_read_only=True)


@_running(
    "EVALSHA sha1 numkeys [key ...] [argument ...]",
    summary="Runs the cached script with this SHA-1, or returns `NOSCRIPT`.",
)
def evalsha(context: Context, sha: bytes, numkeys: bytes, *arguments: bytes) -> Reply:
    return _evalsha(context, sha, numkeys, arguments, is_read_only=False)


@_running(
    "EVALSHA_RO sha1 numkeys [key ...] [argument ...]",
    summary="Like `EVALSHA`, but the script cannot write.",
)
def evalsha_ro(context: Context, sha: bytes, numkeys: bytes, *arguments: bytes) -> Reply:
    return _evalsha(context, sha, numkeys, arguments, is_read_only=True)


@SCRIPTS.command(
    "SCRIPT subcommand [argument ...]",
    "noscript may_replicate",
    "`LOAD script` caches a script and returns its SHA-1. `EXISTS sha1 [sha1 ...]` returns 1 or 0 "
    "for each SHA-1. `FLUSH` removes all scripts. `KILL` returns `NOTBUSY`.",
    level=6,
    is_raw=True,
    subcommands=_SCRIPT,
    cost_keys=lambda arguments: COMPILES if arguments[1].upper() == b"LOAD" else (),
)
def script_(context: Context, *arguments: bytes) -> Reply:
    return _SCRIPT.execute(context, arguments)


@_SCRIPT.define("EXISTS sha1 [sha1 ...]", "Return 1 for each script that is kept, and else 0.")
def exists(context: Context, *shas: bytes) -> Reply:
    context.spend(_LOOKUP_STEPS * len(shas))
    store = context.keyspace.scripts
    return [int(store.use(sha.lower()) is not None) for part in in_parts(shas) for sha in part]


@_SCRIPT.define("FLUSH [ASYNC | SYNC]", "Remove all scripts.")
def flush(context: Context, *mode: bytes) -> Reply:
    if [each.upper() for each in mode] not in ([], [b"ASYNC"], [b"SYNC"]):
        raise RefusedError("SCRIPT FLUSH only support SYNC|ASYNC option")
    context.keyspace.scripts.flush_scripts()
    return OK


@_SCRIPT.define("KILL", "Return an error: a script that takes too long ends by itself.")
def kill(_: Context) -> Reply:
    raise RefusedError("No scripts in execution right now.", code="NOTBUSY")


@_SCRIPT.define("LOAD script", "Keep a script for EVALSHA, and return its SHA-1.")
def load(context: Context, source: bytes) -> Reply:
    sha = _name_of(context, source)
    _keep(context, sha, source, is_loaded=True)
    return sha


_SCRIPT.define_help()
