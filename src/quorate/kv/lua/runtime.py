"""One state of Lua with the libraries in it, and its calls into Python."""

import hashlib
import mmap
from collections.abc import Callable, Sequence
from importlib import resources
from typing import Any, Final, NamedTuple, NoReturn

from lupa.lua51 import LuaRuntime

from quorate.kv.errors import CommandError
from quorate.kv.lua import compiler, elementary, printing
from quorate.kv.lua.conversion import (
    BYTES_PER_UNIT,
    Converter,
    as_line,
    error_text,
    read_result,
    word_of,
)
from quorate.kv.lua.host import MAX_SCRIPT_STEPS, UNITS_PER_STEP, Host, LimitError
from quorate.kv.lua.similar_strings import SimilarStrings
from quorate.kv.replies import OK, ErrorReply, Reply

_CORE: Final = ("budget", "errors", "values", "arguments", "tables", "guards", "base", "loading")
_LIBRARIES: Final = (
    *("bytes", "patterns", "format", "json_encoder", "json_decoder"),
    *("string", "table", "math", "bit", "struct", "cjson", "cmsgpack"),
)
_INTERFACE: Final = ("redis", "registration", "results")

_HELPERS: Final[dict[bytes, Callable[..., object]]] = {
    b"prepare": compiler.prepare,
    b"finish": compiler.finish,
    b"error_text": error_text,
    b"sha1hex": lambda text: hashlib.sha1(text, usedforsecurity=False).hexdigest().encode(),
    b"lower": bytes.lower,
    b"upper": bytes.upper,
    b"format_float": printing.format_float,
    b"format_unsigned": printing.format_unsigned,
    b"calculate": elementary.calculate,
}

_RUN_UNITS: Final = 600
_ARGUMENT_UNITS: Final = 20
_MAX_CACHED_STEPS: Final = 4_000_000
_NEEDED_BYTES: Final = 64 * 1024 * 1024
_RUNS_PER_CHECK: Final = 32
"""To check for that memory takes a third of a short run, which uses up hardly any."""


class Compiled(NamedTuple):
    """A function of Lua, the steps of compiling it, and the length of its longest code."""

    body: object
    steps: int
    longest_code: int


def _no_attribute(*_: object) -> NoReturn:
    raise AttributeError("Lua has no access to attributes")


def _check_memory() -> None:
    """Raises `OSError` unless a script could get its memory. No page is touched.

    If an allocation fails while lupa hands a value to Lua, the process hangs with the GIL held.
    """
    mmap.mmap(-1, _NEEDED_BYTES, flags=mmap.MAP_PRIVATE).close()


class Runtime:
    """Runs one script at a time."""

    _host: Host

    def __init__(self) -> None:
        self._lua = LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            attribute_filter=_no_attribute,
        )
        self._table = self._lua.table_from
        self._cache: dict[tuple[bytes, bool], Compiled] = {}
        self._cached_steps = 0
        self._runs = 0  # short ones in a row
        self._strings = SimilarStrings()
        self._raised: BaseException | None = None
        python = {**_HELPERS, b"call": self._call, b"may_call": self._may_call, b"log": self._log}
        python |= {b"seed": self._seed, b"add_string": self._strings.add}
        shared = {b"python": self._table(python), b"globals": self._table(), b"run": self._table()}
        sandbox = self._table({**shared, b"UNITS_PER_STEP": UNITS_PER_STEP})
        for name in (*_CORE, *_LIBRARIES, *_INTERFACE):
            self._load(name, sandbox)
        self._compile, self._run = self._load("running", sandbox)

    def _load(self, name: str, sandbox: object) -> Any:  # noqa: ANN401  # values of Lua
        source = resources.files(__package__).joinpath(f"{name}.lua").read_bytes()
        return self._lua.execute(source, sandbox, name="=sandbox")

    def compile(self, source: bytes, *, is_library: bool) -> Compiled:
        compiled = self._cache.get((source, is_library))
        if compiled is not None:
            return compiled
        _check_memory()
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
        words: tuple[Sequence[bytes], Sequence[bytes]],
        host: Host,
    ) -> Reply:
        """Does one of the tasks of `running.lua`, with keys and arguments."""
        body, _, longest_code = self.compile(source, is_library=task != b"script")
        if self._runs % _RUNS_PER_CHECK == 0:
            _check_memory()
        keys, arguments = words
        units = (MAX_SCRIPT_STEPS - host.steps) * UNITS_PER_STEP - _RUN_UNITS
        units -= _ARGUMENT_UNITS * (len(keys) + len(arguments))
        units -= (sum(map(len, keys)) + sum(map(len, arguments))) // BYTES_PER_UNIT
        for word in (*keys, *arguments):
            units -= self._strings.add(word)
            if units < 0:  # the run ends at once
                keys = arguments = ()
                break
        self._host = host
        try:
            left, limit, long_result, *result = self._run(
                task, body, longest_code, units, name, self._table(keys), self._table(arguments)
            )
        finally:
            del self._host
            self._strings.clear()
            raised, self._raised = self._raised, None
        if raised is not None:
            raise raised
        host.steps = MAX_SCRIPT_STEPS - int(left) // UNITS_PER_STEP
        self._runs = self._runs + 1 if host.steps < MAX_SCRIPT_STEPS // _RUNS_PER_CHECK else 0
        if limit is not None:
            raise LimitError(as_line(limit))
        return read_result(iter(result) if long_result is None else long_result.values())

    def _call(
        self, left: float, resp: int, *values: bytes | float
    ) -> tuple[int, bytes | None, object]:
        """Returns the price of a command, the kind of its reply (see `redis.lua`), and a value."""
        host = self._host
        host.steps = before = MAX_SCRIPT_STEPS - int(left) // UNITS_PER_STEP
        words = [each if isinstance(each, bytes) else word_of(each) for each in values]
        try:
            reply = host.call(words)
        except BaseException as error:  # the budget may end before Lua has passed it on
            self._raised = error
            raise
        units = (host.steps - before) * UNITS_PER_STEP
        if type(reply) is int:
            return units, None, float(reply)
        if type(reply) is bytes:
            return units + len(reply) // BYTES_PER_UNIT + self._strings.add(reply), None, reply
        if reply == OK:
            return units, b"ok", b"OK"
        converter = Converter(self._table, self._strings, left - units, resp)
        value = converter.convert(reply)
        return units + converter.units, b"err" if type(reply) is ErrorReply else None, value

    def _may_call(self, left: float, *values: bytes | float) -> tuple[int, bool | None]:
        host = self._host
        host.steps = before = MAX_SCRIPT_STEPS - int(left) // UNITS_PER_STEP
        may = host.may_call([each if isinstance(each, bytes) else word_of(each) for each in values])
        return (host.steps - before) * UNITS_PER_STEP, may

    def _seed(self) -> int:
        """Returns 48 bits. Without the hash, neighbouring seeds would give related numbers."""
        return int.from_bytes(hashlib.sha256(str(self._host.seed).encode()).digest()[:6])

    def _log(self, level: int, text: bytes) -> None:
        self._host.log(level, text)
