"""`FUNCTION`, `FCALL` and `FCALL_RO`: the commands that manage and call Lua function libraries."""

from collections.abc import Iterable
from functools import partial
from typing import Final
from zlib import crc32

import msgspec

from quorate.kv.data.script_records import Function, Library
from quorate.kv.data.script_store import MAX_LIBRARIES_BYTES
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.kv.definitions.shebang import FLAGS, library_name
from quorate.kv.definitions.subcommands import SURPLUS, Subcommands
from quorate.kv.errors import RefusedError, out_of_memory, printable
from quorate.kv.glob import glob_matches, glob_steps
from quorate.kv.scripting.host import ScriptHost, spend_on_scripts
from quorate.kv.scripting.scripts import (
    COMPILES,
    compile_source,
    cost_key,
    kill,
    running_command,
    split_keys,
)
from quorate.kv.work import SHORT_WORK_MS
from quorate.protocol.integers import is_integer
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK, Reply, Shape, Shaped, SimpleString

FUNCTIONS = Family("scripting")
_running = partial(running_command, FUNCTIONS)
_FUNCTION = Subcommands[Reply]("FUNCTION", "scripting")
_changing = partial(_FUNCTION.define, flags="write scripting")
_FUNCTION.define("KILL", "Return an error: a function that takes too long ends by itself.")(kill)

_FUNCTION_STEPS: Final = 10
_LISTED_STEPS: Final = 100
_BYTES_PER_STEP: Final = 32
_DUMP_MARK: Final = b"QRF1"
"""A dump is this mark, a CRC-32 of the rest, and the libraries' sources in MessagePack."""
_DUMP_HEAD_BYTES: Final = 8

_dump_decoder = msgspec.msgpack.Decoder(list[bytes])


class _SurplusError(Exception):
    """A subcommand has too many arguments. Only `function_` knows how the client has spelt it."""


def _fcall(
    context: Context, name: bytes, numkeys: bytes, rest: tuple[bytes, ...], *, is_read_only: bool
) -> Reply:
    found = context.keyspace.scripts.functions.get(name.lower())
    if found is None:
        raise RefusedError("Function not found")
    if not is_integer(numkeys):
        raise RefusedError("Bad number of keys provided")
    library, function = found
    keys, arguments = split_keys(int(numkeys), rest)
    run = partial(
        context.sandbox().run_function,
        library.source,
        function.name,
        keys,
        arguments,
        may_keep=context.level >= Since.KEPT_FUNCTIONS,
    )
    host = ScriptHost(context, function.flags, is_read_only=is_read_only)
    return host.run(run, cost_key(name, rest), function.name, library.source, keys)


@_running(
    "FCALL function numkeys [key ...] [argument ...]",
    summary="Runs a library function atomically.",
)
def fcall(context: Context, name: bytes, numkeys: bytes, *arguments: bytes) -> Reply:
    return _fcall(context, name, numkeys, arguments, is_read_only=False)


@_running(
    "FCALL_RO function numkeys [key ...] [argument ...]",
    summary="Like `FCALL`, for a function with the `no-writes` flag.",
)
def fcall_ro(context: Context, name: bytes, numkeys: bytes, *arguments: bytes) -> Reply:
    return _fcall(context, name, numkeys, arguments, is_read_only=True)


@FUNCTIONS.command(
    "FUNCTION subcommand [argument ...]",
    "noscript may_replicate",
    "Manages libraries: `LOAD [REPLACE] code`, `DELETE library`, `FLUSH`, `LIST [LIBRARYNAME "
    "pattern] [WITHCODE]`, `STATS`, `DUMP`, and `RESTORE payload` with APPEND, REPLACE or FLUSH.",
    level=6,
    is_raw=True,
    subcommands=_FUNCTION,
    cost_keys=lambda _: COMPILES,
)
def function_(context: Context, *arguments: bytes) -> Reply:
    spend_on_scripts(context, _FUNCTION_STEPS * len(context.keyspace.scripts.functions))
    try:
        return _FUNCTION.execute(context, arguments)
    except _SurplusError:
        is_as_sent = context.level >= Since.CORRECTED_REPLIES
        raise _FUNCTION.refusal(
            SURPLUS, arguments[0] if is_as_sent else arguments[0].upper()
        ) from None


def _compile(context: Context, source: bytes, taken: Iterable[bytes]) -> Library:
    """Compiles a library's source. Fails if the library's name is in `taken`."""
    name = library_name(source)
    if name in taken:
        raise RefusedError(f"Library '{printable(name)}' already exists")
    compile_source(context, source, is_library=True)
    host = ScriptHost(context, None, is_read_only=True)
    if context.level >= Since.HIGH_CEILING:
        host.lower_ceiling(SHORT_WORK_MS, "for loading a library")
    try:
        registered = context.sandbox().inspect(source, host)
    except RefusedError as error:
        raise host.cause_of(error) from None
    finally:
        context.steps += host.used_steps
    if not registered:
        raise RefusedError("No functions registered")
    functions = [Function(each.name, each.description, each.flags) for each in registered]
    return Library(name, source, tuple(functions))


def _check_size(context: Context, libraries: Iterable[Library]) -> None:
    size = sum(library.size for library in libraries)
    context.check_reply(size)
    spend_on_scripts(context, size // _BYTES_PER_STEP)


@_changing("LOAD [REPLACE] code", "Add a library, and return its name.")
def load(context: Context, *arguments: bytes) -> Reply:
    if context.keyspace.is_full:
        raise out_of_memory()
    *options, source = arguments
    for option in options:
        if option.upper() != b"REPLACE":
            raise RefusedError(f"Unknown option given: {printable(option)}")
    store = context.keyspace.scripts
    library = _compile(context, source, () if options else store.libraries)
    store.set_libraries([*store.libraries.values(), library])
    return library.name


@_changing("DELETE library", "Remove a library.")
def delete(context: Context, name: bytes) -> Reply:
    store = context.keyspace.scripts
    if name not in store.libraries:
        raise RefusedError("Library not found")
    store.set_libraries(each for each in store.libraries.values() if each.name != name)
    return OK


@_changing("FLUSH [ASYNC | SYNC]", "Remove all libraries.")
def flush(context: Context, mode: bytes = b"SYNC", *surplus: bytes) -> Reply:
    if surplus:
        raise _SurplusError
    if mode.upper() not in {b"ASYNC", b"SYNC"}:
        raise RefusedError("FUNCTION FLUSH only supports SYNC|ASYNC option")
    context.keyspace.scripts.set_libraries(())
    return OK


@_FUNCTION.define("LIST [LIBRARYNAME pattern] [WITHCODE]", "Return libraries and their functions.")
def list_(context: Context, *options: bytes) -> Reply:
    pattern, has_code = None, False
    rest = iter(options)
    for option in rest:
        if option.upper() == b"WITHCODE" and not has_code:
            has_code = True
        elif option.upper() != b"LIBRARYNAME" or pattern is not None:
            raise RefusedError(f"Unknown argument {printable(option)}")
        elif (pattern := next(rest, None)) is None:
            raise RefusedError("library name argument was not given")
    store, pattern = context.keyspace.scripts, b"*" if pattern is None else pattern.lower()
    spend_on_scripts(
        context, glob_steps(pattern, [*store.libraries]) + _LISTED_STEPS * len(store.functions)
    )
    found = [each for each in store.libraries.values() if glob_matches(pattern, each.name.lower())]
    _check_size(context, found)
    return [_describe(library, has_code=has_code) for library in found]


def _describe(library: Library, *, has_code: bool) -> Reply:
    functions: list[Reply] = [
        {
            "name": each.name,
            "description": each.description,
            "flags": Shaped(
                Shape.SET, [SimpleString(flag) for flag in FLAGS if flag in each.flags]
            ),
        }
        for each in library.functions
    ]
    code = {"library_code": library.source} if has_code else {}
    return {"library_name": library.name, "engine": "LUA", "functions": functions, **code}


@_FUNCTION.define("STATS", "Return the numbers of libraries and functions.")
def stats(context: Context) -> Reply:
    store = context.keyspace.scripts
    counts = {"libraries_count": len(store.libraries), "functions_count": len(store.functions)}
    return {"running_script": None, "engines": {"LUA": counts}}


def _dump_head(body: bytes) -> bytes:
    return _DUMP_MARK + crc32(body).to_bytes(4)


@_FUNCTION.define("DUMP", "Return all libraries, for FUNCTION RESTORE of a Quorate.")
def dump(context: Context) -> Reply:
    libraries = context.keyspace.scripts.libraries.values()
    _check_size(context, libraries)
    body = msgspec.msgpack.encode([library.source for library in libraries])
    return _dump_head(body) + body


def _sources_in(payload: bytes) -> list[bytes]:
    wrong = RefusedError("DUMP payload version or checksum are wrong")
    body = payload[_DUMP_HEAD_BYTES:]
    if len(body) > 2 * MAX_LIBRARIES_BYTES or not payload.startswith(_dump_head(body)):
        raise wrong
    try:
        return _dump_decoder.decode(body)
    except msgspec.DecodeError:
        raise wrong from None


@_changing("RESTORE payload [APPEND | REPLACE | FLUSH]", "Add the libraries of a dump.")
def restore(context: Context, payload: bytes, policy: bytes = b"APPEND", *surplus: bytes) -> Reply:
    if context.keyspace.is_full:
        raise out_of_memory()
    if surplus:
        raise _SurplusError
    store, policy = context.keyspace.scripts, policy.upper()
    if policy not in {b"APPEND", b"REPLACE", b"FLUSH"}:
        raise RefusedError(
            "Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE."
        )
    context.spend(len(payload) // _BYTES_PER_STEP)
    new: dict[bytes, Library] = {}
    for source in _sources_in(payload):
        library = _compile(context, source, new)
        if policy == b"APPEND" and library.name in store.libraries:
            raise RefusedError(f"Library {printable(library.name)} already exists")
        new[library.name] = library
    store.set_libraries((new if policy == b"FLUSH" else store.libraries | new).values())
    return OK


_FUNCTION.define_help()
