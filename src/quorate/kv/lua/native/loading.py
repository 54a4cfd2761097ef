"""Checks whether this directory's C extension is usable, and loads it into a Lua state."""

import os
from collections.abc import Callable
from functools import cache, partial
from importlib.machinery import EXTENSION_SUFFIXES
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import Any

import lupa.lua51

from quorate.compilation import reason_not_to_load

_BINARY = Path(__file__).with_name(f"extension{EXTENSION_SUFFIXES[0]}")
_FIND = b"return assert(package.loadlib(..., 'open_native'))"
_RAISE_HANDED = b"local shared = ... return function() error(shared[1], 0) end"


def open_native(lua: Any, sandbox: object) -> object:  # noqa: ANN401  # lupa has no types
    """Returns a table of the C functions. Requires `HAS_NATIVE`."""
    return lua.execute(_FIND, os.fsencode(_BINARY))(sandbox)


def through_native(
    lua: Any,  # noqa: ANN401
    sandbox: Any,  # noqa: ANN401
    run: object,
    send: Callable[[float, int, list[bytes]], tuple[object, ...]],
    add_string: Callable[[bytes], int],
) -> Callable[..., object]:
    """Returns a function that calls Lua's `run` from C, which the level 8 twins require."""
    address, shared = sandbox[b"native"][b"connect"](sandbox, run), sandbox[b"shared"]
    raise_handed = lua.execute(_RAISE_HANDED, shared)
    return partial(_extension().run, address, send, add_string, shared, raise_handed)


@cache
def _extension() -> ModuleType:
    # `import` finds no binaries in this package while the core runs from its source.
    spec = spec_from_file_location(f"{__package__}.extension", _BINARY)
    assert spec is not None
    return module_from_spec(spec)


def _bind() -> str:
    """Links the extension to lupa's Lua. Returns why that failed, or "" on success."""
    if reason := reason_not_to_load(_BINARY):
        return reason
    try:
        _extension().bind(os.fsencode(lupa.lua51.__file__))
        lupa.lua51.LuaRuntime().execute(_FIND, os.fsencode(_BINARY))
    except (ImportError, lupa.lua51.LuaError) as error:
        return f"it does not work with this build of lupa: {str(error).splitlines()[0]}"
    return ""


REASON_FOR_NO_NATIVE = _bind()
HAS_NATIVE = not REASON_FOR_NO_NATIVE
