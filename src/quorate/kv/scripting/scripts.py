"""The commands on Lua scripts. All go through the log, so every node has and runs every script."""

from collections.abc import Sequence
from functools import partial
from typing import Final
from zlib import crc32

from quorate.kv.data.script_store import SCRIPTS_LEVEL, SavedScript, sha_of
from quorate.kv.errors import CommandError
from quorate.kv.lua.host import LEVEL_7, MAX_SCRIPT_STEPS
from quorate.kv.scripting.host import ScriptHost, spend
from quorate.kv.table.context import Call
from quorate.kv.table.definition import Family
from quorate.kv.table.parsing import keys_of_script
from quorate.kv.table.shebang import script_flags
from quorate.kv.table.subcommands import Subcommands
from quorate.kv.table.syntax import parse_integer
from quorate.protocol.replies import OK, Reply
from quorate.slices import in_parts

SCRIPTS = Family("scripting", "Scripts")
running_command = partial(
    Family.command,
    flags="noscript may_replicate movablekeys",
    level=SCRIPTS_LEVEL,
    is_raw=True,
    keys=keys_of_script,
)
_running = partial(running_command, SCRIPTS)
_SCRIPT = Subcommands("SCRIPT")

_SHA_BYTES: Final = 40
_HASHED_PER_STEP: Final = 32
_LOOKUP_STEPS: Final = 5
_COMPILE_STEPS: Final = 500
_MOST_STEPS_PER_BYTE: Final = 64
_WORD_BYTES: Final = 32
_SMALL_CALL_BYTES: Final = 1024


def cost_key(name: bytes, words: Sequence[bytes]) -> int:
    """Returns the key in `ScriptNotes.estimates` of a script that gets these keys and arguments.

    Each doubling of their size has a key of its own: that a script was quick with one item says
    nothing about a batch of a thousand.
    """
    size = sum(map(len, words)) + _WORD_BYTES * len(words)
    return crc32(name, (size // _SMALL_CALL_BYTES).bit_length())


def split_keys(count: int, words: tuple[bytes, ...]) -> tuple[list[bytes], list[bytes]]:
    """Returns `KEYS` and `ARGV`."""
    if count > len(words):
        raise CommandError("Number of keys can't be greater than number of args")
    if count < 0:
        raise CommandError("Number of keys can't be negative")
    return [*words[:count]], [*words[count:]]


def compile_source(call: Call, source: bytes, *, is_library: bool) -> None:
    """Raises `CommandError` if a text does not compile, which counts as the slowest one."""
    spend(call, 1)
    steps = MAX_SCRIPT_STEPS
    if call.counts_all_work:
        steps = min(_MOST_STEPS_PER_BYTE * len(source), LEVEL_7.max_compile_steps)
    try:
        steps = call.keyspace.scripts.sandbox(call.level).check(source, is_library=is_library)
    finally:
        if call.counts_all_work:
            call.spend(_COMPILE_STEPS + steps)
        else:
            call.steps += steps


def _name_of(call: Call, source: bytes) -> bytes:
    call.spend_from_level_7(len(source) // _HASHED_PER_STEP)
    return sha_of(source)


def _keep(call: Call, sha: bytes, source: bytes, *, is_loaded: bool) -> SavedScript:
    """Adds a script to the store, if it compiles."""
    store = call.keyspace.scripts
    script = store.use(sha)
    if script is not None and (script.is_loaded or not is_loaded):
        return script
    flags = script_flags(source)
    if script is None:
        compile_source(call, source, is_library=False)
    script = SavedScript(source, flags, is_loaded)
    store.add(sha, script)
    return script


def _eval(
    call: Call, source: bytes, numkeys: bytes, words: tuple[bytes, ...], *, is_read_only: bool
) -> Reply:
    keys, arguments = split_keys(parse_integer(numkeys), words)
    sha = _name_of(call, source)
    script = _keep(call, sha, source, is_loaded=False)
    run = partial(
        call.keyspace.scripts.sandbox(call.level).run_script, script.source, sha, keys, arguments
    )
    host = ScriptHost(call, script.flags, is_read_only=is_read_only)
    return host.run(run, cost_key(source, words))


def _evalsha(
    call: Call, sha: bytes, numkeys: bytes, words: tuple[bytes, ...], *, is_read_only: bool
) -> Reply:
    if len(sha) == _SHA_BYTES:
        keys, arguments = split_keys(parse_integer(numkeys), words)
        script = call.keyspace.scripts.use(sha.lower())
        if script is not None:
            run = partial(
                call.keyspace.scripts.sandbox(call.level).run_script,
                script.source,
                sha.lower(),
                keys,
                arguments,
            )
            host = ScriptHost(call, script.flags, is_read_only=is_read_only)
            return host.run(run, cost_key(sha, words))
    raise CommandError("No matching script. Please use EVAL.", code="NOSCRIPT")


@_running(
    "EVAL script numkeys [key ...] [argument ...]",
    summary="Runs a Lua script at one instant, and keeps it for `EVALSHA`.",
)
def eval_(call: Call, source: bytes, numkeys: bytes, *words: bytes) -> Reply:
    return _eval(call, source, numkeys, words, is_read_only=False)


@_running(
    "EVAL_RO script numkeys [key ...] [argument ...]",
    summary="As `EVAL`, and the script cannot write.",
)
def eval_ro(call: Call, source: bytes, numkeys: bytes, *words: bytes) -> Reply:
    return _eval(call, source, numkeys, words, is_read_only=True)


@_running(
    "EVALSHA sha1 numkeys [key ...] [argument ...]",
    summary="Runs the script that has this SHA-1, or answers `NOSCRIPT`.",
)
def evalsha(call: Call, sha: bytes, numkeys: bytes, *words: bytes) -> Reply:
    return _evalsha(call, sha, numkeys, words, is_read_only=False)


@_running(
    "EVALSHA_RO sha1 numkeys [key ...] [argument ...]",
    summary="As `EVALSHA`, and the script cannot write.",
)
def evalsha_ro(call: Call, sha: bytes, numkeys: bytes, *words: bytes) -> Reply:
    return _evalsha(call, sha, numkeys, words, is_read_only=True)


@SCRIPTS.command(
    "SCRIPT subcommand [argument ...]",
    "noscript may_replicate",
    "`LOAD script` keeps a script and answers its SHA-1. `EXISTS sha1 [sha1 ...]` answers 1 or 0 "
    "for each. `FLUSH` removes all. `KILL` answers `NOTBUSY`.",
    level=SCRIPTS_LEVEL,
    is_raw=True,
    subcommands={"exists flush help kill load": "scripting"},
)
def script_(call: Call, *words: bytes) -> Reply:
    return _SCRIPT.execute(call, words)


@_SCRIPT.define("EXISTS sha1 [sha1 ...]", "Return 1 for each script that is kept, and else 0.")
def exists(call: Call, *shas: bytes) -> Reply:
    call.spend_from_level_7(_LOOKUP_STEPS * len(shas))
    store = call.keyspace.scripts
    return [int(store.use(sha.lower()) is not None) for part in in_parts(shas) for sha in part]


@_SCRIPT.define("FLUSH [ASYNC | SYNC]", "Remove all scripts.")
def flush(call: Call, *mode: bytes) -> Reply:
    if [word.upper() for word in mode] not in ([], [b"ASYNC"], [b"SYNC"]):
        raise CommandError("SCRIPT FLUSH only support SYNC|ASYNC option")
    call.keyspace.scripts.flush_scripts()
    return OK


@_SCRIPT.define("KILL", "Return an error: a script that takes too long ends by itself.")
def kill(_: Call) -> Reply:
    raise CommandError("No scripts in execution right now.", code="NOTBUSY")


@_SCRIPT.define("LOAD script", "Keep a script for EVALSHA, and return its SHA-1.")
def load(call: Call, source: bytes) -> Reply:
    sha = _name_of(call, source)
    _keep(call, sha, source, is_loaded=True)
    return sha
