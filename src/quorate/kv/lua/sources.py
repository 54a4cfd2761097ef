"""Provides the text of the `.lua` files as each feature level loads it.

Levels 6 and 7 count every instruction, so their code must not change. They load a file from
`frozen/` if it is there, and otherwise share the current file with the later levels.
"""

import functools
from importlib import resources
from typing import Final

from quorate.kv.lua.host import Rules

CHUNK_NAME: Final = "=sandbox"
"""The name under which every file is loaded. `core/errors.lua` recognises our own code by it."""

_CORE: Final = ("errors", "values", "arguments", "tables", "guards", "base", "loading")
_LIBRARIES: Final = (
    *("bytes", "patterns", "format"),
    *("string", "table", "math", "bit", "struct", "cjson"),
)


def files_of(rules: Rules) -> list[str]:
    """Returns the names of a level's Lua files, such as `core/base`, in the order of loading."""
    return [
        *(f"limits/{name}" for name in rules.first_files),
        *(f"core/{name}" for name in _CORE),
        *(f"libraries/{name}" for name in _LIBRARIES + rules.codec_files),
        *(f"interface/{name}" for name in ("redis", "registration", *rules.interface_files)),
        *(f"limits/{name}" for name in rules.last_files),
        "interface/running",
    ]


@functools.cache
def source_of(name: str, rules: Rules) -> bytes:
    """Returns the text of a Lua file at the level with these rules."""
    current = resources.files(__package__) / f"{name}.lua"
    frozen = resources.files(__package__) / f"frozen/{name}.lua"
    return (frozen if not rules.has_formulas and frozen.is_file() else current).read_bytes()
