"""One state of Lua with the libraries in it, and its calls into Python."""

import hashlib
import mmap
from collections.abc import Callable, Sequence
from functools import partial
from importlib import resources
from typing import Any, Final, NamedTuple, NoReturn

from lupa.lua51 import LuaRuntime

from quorate.kv.errors import CommandError
from quorate.kv.lua import compiler, elementary, strings
from quorate.kv.lua.conversion import (
    BYTES_PER_UNIT,
    ITEM_BYTES,
    ITEM_UNITS,
    Converter,
    Tables,
    arguments_of,
    as_line,
    error_text,
    items_of,
    lua_bytes,
    read_result,
)
from quorate.kv.lua.host import Host, LimitError, Rules
from quorate.kv.lua.similar_strings import HASHED_BYTES, MAX_SAMPLED_BYTES, SimilarStrings
from quorate.protocol.replies import OK, ErrorReply, Reply, SimpleString
from quorate.slices import pause_point

_CORE: Final = ("errors", "values", "arguments", "tables", "guards", "base", "loading")
_LIBRARIES: Final = (
    *("bytes", "patterns", "format", "json_encoder", "json_decoder"),
    *("string", "table", "math", "bit", "struct", "cjson", "cmsgpack"),
)
_INTERFACE: Final = ("redis", "registration", "results")


def _check_memory(size: float) -> None:
    """Raises `OSError` unless a script could get this much memory. No page is touched.

    If an allocation fails while lupa hands a value to Lua, the process hangs with the GIL held.
    """
    mmap.mmap(-1, int(size), flags=mmap.MAP_PRIVATE).close()


def _too_much_memory(max_bytes: int) -> bytes:
    return (
        b"memory exceeds maximum allowed for a script (%d bytes): hold less at a time, or raise "
        b"maxmemory" % max_bytes
    )


def _pause_collection() -> None:
    """Makes glibc merge the small blocks that were freed. Else it merges millions at once."""
    bytearray(_MERGING_BYTES)
    pause_point(may_vary=True)  # the collector's steps depend on addresses


_HELPERS: Final[dict[bytes, Callable[..., object]]] = {
    b"pause": pause_point,
    b"pause_collection": _pause_collection,
    b"check_memory": lambda size: _check_memory(_SPARE_BYTES + size),
    b"too_much_memory": _too_much_memory,
    b"call_with_list": lambda call, arguments: call(*arguments.values()),
    b"error_text": error_text,
    b"join": lambda parts: strings.join(items_of(parts)),
    b"reverse": strings.reverse,
    b"sha1hex": strings.sha1hex,
    b"lower": partial(strings.convert, bytes.lower),
    b"upper": partial(strings.convert, bytes.upper),
    b"format_float": strings.format_float,
    b"format_unsigned": strings.format_unsigned,
    b"calculate": elementary.calculate,
}

_RUN_UNITS: Final = 600
_ARGUMENT_UNITS: Final = 20
_MAX_CACHED_STEPS: Final = 4_000_000
_FREE_COMPILE_STEPS: Final = 200_000
_UNTIDY_STEPS: Final = 200_000
_SMALL_BYTES: Final = 64 * 1024
_SPARE_BYTES: Final = 4 * 1024 * 1024
"""From level 7 on, further memory is checked when a script needs it."""
_LEVEL_6_BYTES: Final = 24 * 1024 * 1024
_MERGING_BYTES: Final = 4096
_MAX_SINGLE_ARGUMENTS: Final = 32
_SHORT_STEPS: Final = 5_000
_RUNS_PER_CHECK: Final = 32
"""Checking for spare memory takes a third as long as a short run, which uses hardly any memory."""


class Compiled(NamedTuple):
    """A function of Lua, the steps of compiling it, and the length of its longest code."""

    body: Any
    steps: int
    longest_code: int


def _no_attribute(*_: object) -> NoReturn:
    raise AttributeError("Lua has no access to attributes")


class Runtime:
    """Runs one script at a time."""

    __deletable__ = ("_host",)  # for mypyc
    _host: Host

    def __init__(self, rules: Rules) -> None:
        self._lua = LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            attribute_filter=_no_attribute,
        )
        self._table = self._lua.table_from
        self._tables = Tables(self._table, rules.units_at_once)
        self._units_per_step = rules.units_per_step
        self._counts_memory = rules.counts_memory
        self._cache: dict[tuple[bytes, bool], Compiled] = {}
        self._cached_steps = 0
        self._runs = 0  # short ones in a row
        self._strings = SimilarStrings(counts_huge=rules.counts_memory)
        self._raised: BaseException | None = None
        self._command_units = self._reply_bytes = 0  # of this run
        sandbox = self._table(
            {
                b"python": self._table(self._helpers(rules)),
                b"globals": self._table(),
                b"run": self._table(),
                b"UNITS_PER_STEP": rules.units_per_step,
                b"MAX_SAMPLED_BYTES": MAX_SAMPLED_BYTES,
                b"MAX_WORDS": rules.max_arguments,
                b"MAX_REPETITIONS": rules.max_repetitions,
            }
        )
        for folder, names in (
            ("limits", rules.first_files),
            ("core", _CORE),
            ("libraries", _LIBRARIES),
            ("interface", _INTERFACE),
            ("limits", rules.last_files),
        ):
            for name in names:
                self._load(f"{folder}/{name}", sandbox)
        self._compile, self._run, self._tidy = self._load("interface/running", sandbox)
        self._make_room = sandbox[b"make_room_for_reply"]

    def _helpers(self, rules: Rules) -> dict[bytes, Callable[..., object]]:
        return {
            **_HELPERS,
            b"prepare": partial(compiler.prepare, rules),
            b"finish": partial(compiler.finish, rules),
            b"call": self._call,
            b"may_call": self._may_call,
            b"log": self._log,
            b"seed": self._seed,
            b"checkpoint": self._checkpoint,
            b"add_string": self._strings.add,
            b"add_huge_string": self._strings.add_huge,
            b"note_string": self._strings.note,
            b"clear_strings": self._strings.clear,
        }

    def _load(self, name: str, sandbox: object) -> Any:  # noqa: ANN401  # values of Lua
        source = resources.files(__package__).joinpath(f"{name}.lua").read_bytes()
        return self._lua.execute(source, sandbox, name="=sandbox")

    def compile(self, source: bytes, *, is_library: bool) -> Compiled:
        compiled = self._cache.get((source, is_library))
        if compiled is not None:
            return compiled
        _check_memory(_SPARE_BYTES)
        text = b"".join(source.partition(b"\n")[1:]) if source.startswith(b"#!") else source
        steps, problem, body, longest_code = self._compile(text, is_library)
        if problem is not None:
            subject = "function" if is_library else "script (new function)"
            raise CommandError(f"Error compiling {subject}: {as_line(problem)}")
        steps += (len(source) - len(text)) // BYTES_PER_UNIT
        self._cached_steps += steps
        while self._cached_steps > _MAX_CACHED_STEPS and self._cache:
            self._cached_steps -= self._cache.pop(next(iter(self._cache))).steps
        compiled = self._cache[source, is_library] = Compiled(body, steps, longest_code)
        return compiled

    def run(
        self,
        task: bytes,
        source: bytes,
        name: bytes | None,
        arguments: tuple[Sequence[bytes], Sequence[bytes]],
        host: Host,
    ) -> Reply:
        """Does one of the tasks of `running.lua`, with keys and arguments."""
        body, compile_steps, longest_code = self.compile(source, is_library=task != b"script")
        if self._runs % _RUNS_PER_CHECK == 0:
            _check_memory(_SPARE_BYTES if self._counts_memory else _LEVEL_6_BYTES)
        first_steps = host.steps
        if compile_steps > _FREE_COMPILE_STEPS:  # few such texts fit the cache
            host.steps += compile_steps - _FREE_COMPILE_STEPS
        self._host = host
        try:
            left, limit, long_result, *result = self._run(
                task, body, longest_code, host.max_bytes, name, *self._take_arguments(*arguments)
            )
        finally:
            del self._host
            self._strings.clear()
            raised, self._raised = self._raised, None
        host.steps = host.max_steps - int(left) // self._units_per_step
        steps = host.steps - first_steps
        self._runs = self._runs + 1 if steps < _SHORT_STEPS else 0
        try:
            if raised is not None:
                raise raised
            if limit is not None:
                raise LimitError(as_line(limit))
            return read_result(iter(result) if long_result is None else items_of(long_result))
        finally:
            if steps > _UNTIDY_STEPS:  # arguments and result have outlived the collection in Lua
                del long_result
                self._tidy(True)

    def _take_arguments(
        self, keys: Sequence[bytes], arguments: Sequence[bytes]
    ) -> tuple[object, ...]:
        """Returns the budget that is left, and keys and arguments as `running.lua` takes them."""
        host, texts = self._host, [*keys, *arguments]
        size = sum(map(len, texts))
        budget = units = (host.max_steps - host.steps) * self._units_per_step - _RUN_UNITS
        units -= _ARGUMENT_UNITS * len(texts) + size // BYTES_PER_UNIT
        self._command_units, self._reply_bytes = 0, size + ITEM_BYTES * len(texts)
        if self._reply_bytes > _SMALL_BYTES and self._counts_memory:
            if self._reply_bytes > host.max_bytes:
                raise LimitError(_too_much_memory(host.max_bytes).decode())
            _check_memory(_SPARE_BYTES + self._reply_bytes)
        for text in texts:
            if units >= 0 and len(text) >= HASHED_BYTES:
                units -= self._strings.add(text)
                if self._reply_bytes > _SMALL_BYTES:
                    pause_point()
        if units < 0:  # the run ends at once
            return units, 0
        price, tables = budget - units, self._tables
        if len(texts) <= _MAX_SINGLE_ARGUMENTS and price <= tables.units_at_once:
            return units, len(keys), *texts  # quicker than tables
        return units, tables.make(keys, price), tables.make(arguments, price)

    def _call(
        self, left: float, resp: int, *values: bytes | float
    ) -> tuple[int, bytes | None, object]:
        """Returns the price of a command, the kind of its reply (see `redis.lua`), and a value."""
        host, units_per_step = self._host, self._units_per_step
        host.steps = before = host.max_steps - int(left) // units_per_step
        try:
            reply = host.call(arguments_of(values))
        except BaseException as error:  # the budget may end before Lua has passed it on
            self._raised = error
            raise
        units = (host.steps - before) * units_per_step
        self._command_units += units
        if type(reply) is int:
            return units, None, float(reply)
        if reply is OK or (type(reply) is SimpleString and reply == OK):
            return units, b"ok", b"OK"
        if reply is None:
            return units + ITEM_UNITS, None, None if resp == 3 else False
        size = ITEM_BYTES + len(reply) if type(reply) is bytes else lua_bytes(reply)
        if size > _SMALL_BYTES and self._counts_memory and not self._make_room(size):
            return units, None, None
        self._reply_bytes += size
        if type(reply) is bytes:
            return units + len(reply) // BYTES_PER_UNIT + self._strings.add(reply), None, reply
        converter = Converter(self._tables, self._strings, left - units, resp)
        value = converter.convert(reply)
        self._command_units += converter.units
        return units + converter.units, b"err" if type(reply) is ErrorReply else None, value

    def _may_call(self, left: float, *values: bytes | float) -> tuple[int, bool | None]:
        host = self._host
        host.steps = before = host.max_steps - int(left) // self._units_per_step
        may = host.may_call(arguments_of(values))
        return (host.steps - before) * self._units_per_step, may

    def _checkpoint(self) -> tuple[int, int]:
        """Pauses. Returns the units of the commands so far, and the bytes that Lua was given."""
        pause_point()
        return self._command_units, self._reply_bytes

    def _seed(self) -> int:
        """Returns 48 bits. Without the hash, neighbouring seeds would give related numbers."""
        return int.from_bytes(hashlib.sha256(str(self._host.seed).encode()).digest()[:6])

    def _log(self, severity: int, text: bytes) -> None:
        self._host.log(severity, text)
