"""Detects when a command reads a local input: a value that differs between nodes.

The clock is one example. Comparing nodes would miss most local inputs, because all simulated nodes
see the same `date.today()`. So a profiler hook watches calls to built-in functions, under whatever
name the user's code has imported them.
"""

import contextlib
import datetime as dt
import gc
import os
import random
import sys
import sysconfig
import time
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path
from traceback import walk_stack
from types import FrameType
from typing import NamedTuple

import quorate

_CLOCK = "reads the clock", "Use `self.context.now`."
_RANDOM = "draws a random number", "Use `self.context.random`."
_ADDRESS = "uses the address of an object", "Keep a counter in the state."
_PROCESS = "asks about its process", "Pass the value as an argument."

_TIMERS = ("time", "monotonic", "perf_counter", "process_time", "thread_time", "clock_gettime")
_INPUTS: dict[object, tuple[str, str]] = {
    **{getattr(time, name + unit): _CLOCK for name in _TIMERS for unit in ("", "_ns")},
    **dict.fromkeys((dt.date.today, dt.datetime.today), _CLOCK),
    **dict.fromkeys((dt.datetime.now, dt.datetime.utcnow), _CLOCK),
    **dict.fromkeys((random.random, random.getrandbits, os.urandom), _RANDOM),  # noqa: TID251
    **dict.fromkeys((os.getpid, os.uname), _PROCESS),
    id: _ADDRESS,
}
_CLOCKS_BY_DEFAULT: dict[object, int] = {
    **dict.fromkeys((time.gmtime, time.localtime, time.ctime, time.asctime), 0),
    time.strftime: 1,
}
"""Functions that read the clock if they get only this number of arguments."""
_SEED = random.Random.seed.__code__
_HARMLESS = ("importlib", "logging", "loguru", "structlog", "warnings")
"""Packages whose use of the clock has no effect on the state."""

_STANDARD_LIBRARY = sysconfig.get_path("stdlib") + os.sep
_QUORATE = str(Path(quorate.__file__).parent) + os.sep


class LocalInput(NamedTuple):
    """A use of something that differs between nodes."""

    what: str
    """What the command did, such as "reads the clock"."""
    advice: str
    where: str
    """The function, and the user's line that led to it."""


@contextlib.contextmanager
def watch_local_inputs(found: list[LocalInput]) -> Iterator[None]:
    """Appends the local inputs that the `with` block reads to `found`. Logging is allowed."""

    def note_call(frame: FrameType, event: str, function: object) -> None:
        if event == "c_call":
            if function in _INPUTS or function in _CLOCKS_BY_DEFAULT:
                found.extend(_judge(frame, function))
        elif event == "call" and frame.f_code is _SEED and frame.f_locals["a"] is None:
            found.extend(_judge(frame, os.urandom))  # `Random()` seeds itself from `urandom`

    if sys.getprofile() is not None:  # only one profiler per thread; cProfile cannot be restored
        yield
        return
    was_collecting = gc.isenabled()
    gc.disable()  # a collection would run finalizers and callbacks unrelated to the block
    sys.setprofile(note_call)
    try:
        yield
    finally:
        sys.setprofile(None)
        if was_collecting:
            gc.enable()


def _judge(frame: FrameType, function: object) -> Iterator[LocalInput]:
    path = frame.f_code.co_filename
    if function is id and ("-packages" in path or not is_users_file(path)):
        return  # libraries use `id` to detect cycles
    # A profiler cannot see the arguments, but the call instruction's operand is their count.
    arguments = frame.f_code.co_code[frame.f_lasti + 1]
    if _CLOCKS_BY_DEFAULT.get(function, arguments) != arguments:
        return
    callers = list(takewhile(_is_outside_quorate, (each for each, _ in walk_stack(frame))))
    if any(each.f_globals.get("__name__", "").partition(".")[0] in _HARMLESS for each in callers):
        return
    name = getattr(function, "__name__", "")
    for caller in callers:
        code = caller.f_code
        if is_users_file(code.co_filename):
            place = f"{Path(code.co_filename).name}:{caller.f_lineno}"
            yield LocalInput(*_INPUTS.get(function, _CLOCK), f"{name}() at {place}")
            return
        if code.co_filename.startswith(_STANDARD_LIBRARY):
            name = code.co_qualname.removesuffix(".__init__").rpartition(".")[2]


def _is_outside_quorate(frame: FrameType) -> bool:
    return not frame.f_code.co_filename.startswith(_QUORATE)


def is_users_file(path: str) -> bool:
    """Whether code in this file belongs neither to Python nor to Quorate, nor is generated."""
    is_standard = path.startswith(_STANDARD_LIBRARY) and "site-packages" not in path
    return not (is_standard or path.startswith((_QUORATE, "<")))
