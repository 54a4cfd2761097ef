"""One Lua state, with the sandbox's libraries loaded and a cache of compiled scripts."""

from collections.abc import Callable
from functools import partial
from typing import Any, Final, NoReturn

from lupa.lua51 import LuaRuntime

from quorate.kv.errors import RefusedError
from quorate.kv.lua import compiler, elementary, strings
from quorate.kv.lua.bridge import SPARE_BYTES, Bridge, check_memory, too_much_memory
from quorate.kv.lua.codec_prices import CODEC_PRICES
from quorate.kv.lua.conversion import (
    BYTES_PER_UNIT,
    Tables,
    as_line,
    error_text,
    items_of,
    read_result,
)
from quorate.kv.lua.host import Host, LimitError, Rules
from quorate.kv.lua.native.loading import open_native, through_native
from quorate.kv.lua.similar_strings import MAX_SAMPLED_BYTES, SimilarStrings
from quorate.kv.lua.sources import CHUNK_NAME, files_of, source_of
from quorate.protocol.replies import Reply
from quorate.slices import pause_point


def _pause_collection() -> None:
    """Makes glibc coalesce freed small blocks now, rather than millions at once later."""
    bytearray(_MERGING_BYTES)
    pause_point(may_vary=True)  # the collector's steps depend on addresses


_HELPERS: Final[dict[bytes, Callable[..., object]]] = {
    b"pause": pause_point,
    b"pause_collection": _pause_collection,
    b"check_memory": lambda size: check_memory(SPARE_BYTES + size),
    b"too_much_memory": too_much_memory,
    b"call_with_list": lambda call, left, words: call(left, *items_of(words)),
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

_MAX_CACHED_STEPS: Final = 4_000_000
_MAX_CACHED_BYTES: Final = 8 * 1024 * 1024
"""The limit on the total size of cached sources.

Long strings and comments take few steps to compile. Without this limit they would stay cached after
their scripts were evicted. The cache exceeds both limits as far as `Runtime.allowed_bytes` says.
"""
_KEEPING_STEPS: Final = 2_000_000
_KEEPING_BYTES: Final = 16 * 1024 * 1024
"""A function is kept only if its library loads within these limits, which level 11 fixes."""
_FREE_COMPILE_STEPS: Final = 200_000
_UNTIDY_STEPS: Final = 200_000
_LEVEL_6_BYTES: Final = 24 * 1024 * 1024
_MERGING_BYTES: Final = 4096
_SHORT_STEPS: Final = 5_000
_RUNS_PER_CHECK: Final = 32
"""Checking for spare memory takes a third as long as a short run, which uses hardly any memory."""


class Compiled:
    """A compiled Lua function, with its compilation work and the length of its longest code."""

    def __init__(self, body: object, steps: int, longest_code: int) -> None:
        self.body = body
        self.steps = steps
        self.longest_code = longest_code
        self.kept_names: set[bytes] | None = None
        """A library's functions that are kept (`kept_functions.lua`); None until one is called."""


class _KeepingHost(Host):
    """The host for loading a library in order to keep its functions."""

    def __init__(self) -> None:
        self.steps, self.max_steps, self.max_bytes = 0, _KEEPING_STEPS, _KEEPING_BYTES


def _no_attribute(*_: object) -> NoReturn:
    raise AttributeError("Lua has no access to attributes")


class Runtime:
    """Runs one script at a time."""

    def __init__(self, rules: Rules, *, uses_native: bool) -> None:
        self.allowed_bytes = 0
        """Sources of this total length stay compiled, whatever the cache's other limits are."""
        self._lua = LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            attribute_filter=_no_attribute,
        )
        self._table = self._lua.table_from
        self._rules = rules
        self._counts_memory = rules.counts_memory
        self._keeps_bytes = rules.keeps_bytes
        self._cache: dict[tuple[bytes, bool], Compiled] = {}
        self._cached_steps = self._cached_bytes = 0
        self._runs = 0  # consecutive short runs
        self._strings = SimilarStrings(
            counts_huge=rules.counts_memory, prices_prefixes=rules.prices_prefixes
        )
        tables = Tables(self._table, rules.units_at_once)
        self._bridge = Bridge(rules, tables, self._strings, self._make_room)
        sandbox = self._table(
            {
                b"python": self._table(self._helpers(rules)),
                b"null": self._lua.eval("newproxy()"),
                b"PRICES": self._table(CODEC_PRICES),
                b"globals": self._table(),
                b"run": self._table(),
                b"UNITS_PER_STEP": rules.units_per_step,
                b"MAX_SAMPLED_BYTES": MAX_SAMPLED_BYTES,
                b"MAX_REPETITIONS": rules.max_repetitions,
            }
        )
        sandbox[b"native"] = open_native(self._lua, sandbox) if uses_native else self._table()
        loaded = [self._load(name, sandbox) for name in files_of(rules)]
        self._compile, self._run, self._tidy = loaded[-1]  # from `running.lua`
        if uses_native and rules.has_formulas:
            send, add_string = self._bridge.send, self._strings.add
            self._run = through_native(self._lua, sandbox, self._run, send, add_string)
        self._make_room_for_reply = sandbox[b"make_room_for_reply"]
        self._reset_function = sandbox[b"reset_function"]

    def _make_room(self, size: int) -> bool:
        return bool(self._make_room_for_reply(size))

    def _helpers(self, rules: Rules) -> dict[bytes, Callable[..., object]]:
        return {
            **_HELPERS,
            b"prepare": partial(compiler.prepare, rules),
            b"finish": partial(compiler.finish, rules),
            b"call": self._bridge.call,
            b"call_in_resp": self._bridge.call_in_resp,
            b"set_resp": self._bridge.set_resp,
            b"may_call": self._bridge.may_call,
            b"check_call": self._bridge.check_call,
            b"log": self._bridge.log,
            b"seed": self._bridge.seed,
            b"checkpoint": self._bridge.checkpoint,
            b"add_string": self._strings.add,
            b"add_huge_string": self._strings.add_huge,
            b"note_string": self._strings.note,
            b"compared_units": self._strings.compared_units,
            b"keep_strings": self._strings.keep,
            b"forget_new_strings": self._strings.forget_new,
            b"clear_strings": self._strings.clear,
        }

    def _load(self, name: str, sandbox: object) -> Any:  # noqa: ANN401  # values of Lua
        return self._lua.execute(source_of(name, self._rules), sandbox, name=CHUNK_NAME)

    def compile(self, source: bytes, *, is_library: bool) -> Compiled:
        compiled = self._cache.get((source, is_library))
        if compiled is not None:
            return compiled
        check_memory(SPARE_BYTES)
        text = b"".join(source.partition(b"\n")[1:]) if source.startswith(b"#!") else source
        steps, problem, body, longest_code = self._compile(text, is_library)
        if problem is not None:
            subject = "function" if is_library else "script (new function)"
            line = as_line(problem, keeps_bytes=self._keeps_bytes)
            raise RefusedError(f"Error compiling {subject}: {line}")
        steps += (len(source) - len(text)) // BYTES_PER_UNIT
        self._cached_steps += steps
        self._cached_bytes += len(source)
        while (
            self._cache
            and self._cached_bytes > self.allowed_bytes
            and (self._cached_steps > _MAX_CACHED_STEPS or self._cached_bytes > _MAX_CACHED_BYTES)
        ):
            oldest = next(iter(self._cache))
            self._cached_steps -= self._cache.pop(oldest).steps
            self._cached_bytes -= len(oldest[0])
        compiled = self._cache[source, is_library] = Compiled(body, steps, longest_code)
        return compiled

    def call(
        self, source: bytes, name: bytes, keys: list[bytes], arguments: list[bytes], host: Host
    ) -> Reply:
        """Calls a function, and loads its library only if the function cannot be kept."""
        compiled = self.compile(source, is_library=True)
        if compiled.kept_names is None:
            compiled.kept_names = self._keep_functions(source)
        if name not in compiled.kept_names:
            return self.run(b"call", source, name, keys, arguments, host)
        try:
            return self.run(b"call_kept", source, name, keys, arguments, host)
        finally:
            self._reset_function(compiled.body, name)

    def _keep_functions(self, source: bytes) -> set[bytes]:
        try:
            names: Any = self.run(b"keep", source, None, [], [b"%d" % len(source)], _KeepingHost())
        except LimitError:
            return set()
        return set(names) if isinstance(names, list) else set()

    def run(
        self,
        task: bytes,
        source: bytes,
        name: bytes | None,
        keys: list[bytes],
        arguments: list[bytes],
        host: Host,
    ) -> Reply:
        """Does one of the tasks of `running.lua`."""
        compiled, bridge = self.compile(source, is_library=task != b"script"), self._bridge
        if self._runs % _RUNS_PER_CHECK == 0:
            check_memory(SPARE_BYTES if self._counts_memory else _LEVEL_6_BYTES)
        first_steps = host.steps
        is_kept = task == b"call_kept"
        if compiled.steps > _FREE_COMPILE_STEPS and not is_kept:  # it may have left the cache
            host.steps += compiled.steps - _FREE_COMPILE_STEPS
        budget = bridge.open(host)
        try:
            gross_units, max_bytes = budget + len(source) // BYTES_PER_UNIT, host.max_bytes
            values = [task, compiled.body, compiled.longest_code, max_bytes, name, gross_units]
            bridge.add_arguments(values, budget, keys, arguments)
            outcome: tuple[Any, ...] = self._run(*values)
            values.clear()  # it may hold Lua tables that `_tidy` should collect
        finally:
            raised = bridge.close()
        result = iter(outcome)
        left, limit, long_result = next(result), next(result), next(result)
        host.steps = last_steps = bridge.steps_at(int(left))
        steps = last_steps - first_steps
        self._runs = self._runs + 1 if steps < _SHORT_STEPS else 0
        try:
            if raised is not None:
                raise raised
            if limit is not None:
                raise LimitError(as_line(limit))
            return read_result(
                result if long_result is None else items_of(long_result),
                keeps_bytes=self._keeps_bytes,
            )
        finally:
            if steps > _UNTIDY_STEPS:  # the arguments and result survived Lua's own collection
                del outcome, result, long_result
                self._tidy(True)
